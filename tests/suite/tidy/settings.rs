//! The plugins' settings are described in their sources and in `docs/reference/settings.md`, and the conclusions in their
//! sources and in `docs/reference/conclusions.md`. The texts must be identical, so that neither copy is forgotten.

use std::path::Path;

use waybill_rules::job::verdict::{NotDeliveredProof, Proof, WhyUnknown};

const SOURCES: [&str; 10] = [
    "builders/csv-builder/src/options.rs",
    "builders/fixed-width-builder/src/options.rs",
    "builders/json-lines-builder/src/options.rs",
    "builders/xml-builder/src/options.rs",
    "builders/xlsx-builder/src/options.rs",
    "builders/template-builder/src/lib.rs",
    "destinations/sftp-destination/src/lib.rs",
    "destinations/sftp-destination/src/names.rs",
    "destinations/sftp-destination/src/done.rs",
    "destinations/https-destination/src/lib.rs",
];

/// The rows of the tables in a module's own comment.
fn rows(source: &str) -> Vec<&str> {
    let comment = source.lines().map_while(|line| line.strip_prefix("//!"));
    comment.map(str::trim).filter(|line| line.starts_with('|')).collect()
}

/// Rows that the document lacks.
fn missing<'a>(document: &str, source: &'a str) -> Vec<&'a str> {
    let written: Vec<&str> = document.lines().collect();
    rows(source).into_iter().filter(|row| !written.contains(row)).collect()
}

#[test]
fn every_setting_of_a_plugin_is_in_the_guide_as_its_source_has_it() -> anyhow::Result<()> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let document = std::fs::read_to_string(root.join("docs/reference/settings.md"))?;
    for source in SOURCES {
        let text = std::fs::read_to_string(root.join("plugins").join(source))?;
        assert!(rows(&text).len() > 2, "{source} has no table");
        assert_eq!(
            missing(&document, &text),
            Vec::<&str>::new(),
            "docs/reference/settings.md lacks rows of plugins/{source}"
        );
    }
    Ok(())
}

#[test]
fn every_setting_of_a_reader_is_in_its_page_as_its_source_has_it() -> anyhow::Result<()> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let document = std::fs::read_to_string(root.join("docs/reference/readers.md"))?;
    for source in [
        "readers/pain002-answers/src/lib.rs",
        "readers/x12-answers/src/lib.rs",
        "readers/csv-answers/src/options.rs",
        "readers/answer-fields/src/options.rs",
        "readers/fixed-width-answers/src/layout.rs",
    ] {
        let text = std::fs::read_to_string(root.join("plugins").join(source))?;
        assert!(rows(&text).len() > 2, "{source} has no table");
        assert_eq!(missing(&document, &text), Vec::<&str>::new(), "plugins/{source}");
    }
    Ok(())
}

#[test]
fn every_conclusion_is_in_its_page() -> anyhow::Result<()> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let document = std::fs::read_to_string(root.join("docs/reference/conclusions.md"))?;
    let proofs = Proof::ALL.iter().map(|one| (one.as_str(), one.sentence()));
    let not_delivered = NotDeliveredProof::ALL.iter().map(|one| (one.as_str(), one.sentence()));
    let unknown = WhyUnknown::ALL.iter().map(|one| (one.as_str(), one.sentence()));
    let rows: Vec<String> =
        proofs.chain(not_delivered).chain(unknown).map(|(code, why)| format!("| `{code}` | {why} |")).collect();
    let written: Vec<&str> = document.lines().filter(|line| line.starts_with("| `")).collect();
    assert_eq!(written, rows);
    Ok(())
}

#[test]
fn a_setting_that_differs_from_the_document_is_found() {
    let source =
        "//! The settings.\n//!\n//! | setting | default |\n//! | `a` | 1 |\n\nfn code() {}\n//! | `not` | this |\n";
    assert_eq!(missing("| setting | default |\n| `a` | 2 |\n", source), ["| `a` | 1 |"]);
}
