//! Every relative link in the repository's Markdown leads somewhere, and the manual's index lists every page.

use std::path::Path;

use regex::Regex;

use super::sources;

#[test]
fn every_relative_link_and_anchor_resolves() -> anyhow::Result<()> {
    let mut broken = Vec::new();
    for page in sources::files("", "md")? {
        // The pages of installed packages are not ours.
        if page.path.iter().any(|folder| folder == "node_modules" || folder.as_encoded_bytes().starts_with(b".")) {
            continue;
        }
        let path = sources::repository().join(&page.path);
        for link in relative_links(&page.text) {
            if !resolves(&path, &link) {
                broken.push(format!("{}: {link}", page.path.display()));
            }
        }
    }
    assert!(broken.is_empty(), "these links lead nowhere:\n{}", broken.join("\n"));
    Ok(())
}

#[test]
fn the_index_lists_every_page_of_the_manual() -> anyhow::Result<()> {
    let listed = relative_links(&std::fs::read_to_string(sources::repository().join("docs/README.md"))?);
    for page in sources::files("docs", "md")? {
        let name = page.path.strip_prefix("docs")?.display().to_string();
        assert!(name == "README.md" || listed.contains(&name), "docs/README.md does not list {name}");
    }
    Ok(())
}

#[test]
fn a_broken_link_is_found() {
    assert_eq!(relative_links("[a](a.md#b) [c](https://c.example)\n```\n[d](d)\n```\n"), ["a.md#b"]);
    let index = sources::repository().join("docs/README.md");
    assert!(resolves(&index, "concepts.md#glossary"));
    assert!(!resolves(&index, "concepts.md#missing") && !resolves(&index, "missing.md"));
}

fn relative_links(text: &str) -> Vec<String> {
    let link = Regex::new(r#"(?:\]\(|src=")([^):"\s]+)[)"]"#).unwrap();
    prose(text).flat_map(|line| link.captures_iter(line)).map(|found| found[1].to_owned()).collect()
}

fn resolves(page: &Path, link: &str) -> bool {
    let (file, wanted) = link.split_once('#').unwrap_or((link, ""));
    let target = if file.is_empty() { page.to_owned() } else { page.parent().unwrap().join(file) };
    if wanted.is_empty() {
        return target.exists();
    }
    let text = std::fs::read_to_string(target).unwrap_or_default();
    prose(&text).filter(|line| line.starts_with('#')).any(|heading| anchor(heading) == wanted)
}

/// The anchor that GitHub gives to a heading.
fn anchor(heading: &str) -> String {
    let words = heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
    words.chars().filter(|letter| letter.is_alphanumeric() || ['-', '_'].contains(letter)).collect()
}

/// The lines outside code blocks.
fn prose(text: &str) -> impl Iterator<Item = &str> {
    text.split("```").step_by(2).flat_map(str::lines)
}
