//! `waybill plugin new`: a bundle to start from, which builds and passes its test without changes.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail};
use waybill_bundle::World;

use super::sdk;
use super::template::{self, Language, Parts};
use crate::cli::output::{Ended, Output};

pub(super) const HELP: &str = "\
Examples:
  waybill plugin new acme --language python
  waybill plugin new partners/acme --language rust --part destination --partner acme
  waybill plugin new acme --language rust --part answers
  waybill plugin new acme --language typescript --part api
  mkdir acme && cd acme && waybill plugin new . --language rust

Then: waybill plugin build acme && waybill plugin test acme

Exit code 0: created; 1: it could not be written; 4: DIR is not empty, or the partner's name is not valid.";

#[derive(Debug, clap::Args)]
pub(in crate::cli) struct New {
    /// The new bundle's directory. It must be empty or not exist yet.
    #[arg(value_name = "DIR")]
    directory: PathBuf,
    /// The language of its plugins.
    #[arg(long, value_enum)]
    language: Language,
    /// The plugin that you want to write. Built-in plugins do the rest.
    #[arg(long, value_enum, default_value_t = Parts::Builder)]
    part: Parts,
    /// The partner's name: lower-case letters, digits and hyphens. Default: DIR's name.
    #[arg(long, value_name = "NAME")]
    partner: Option<String>,
}

impl New {
    pub fn run(self, output: Output) -> anyhow::Result<Ended> {
        let directory = self.directory;
        let parts = self.part.worlds();
        let partner = self.partner.or_else(|| name_of(&directory)).unwrap_or_default();
        let refused = if is_usable(&partner) {
            occupied(&directory)?
        } else {
            Some(format!(
                "{partner:?} is not a valid partner name: use up to 40 lower-case letters, digits and hyphens, starting with a letter (--partner NAME)"
            ))
        };
        if let Some(why) = refused {
            let document = serde_json::json!({ "bundle": directory, "outcome": "Refused", "why": why });
            output.answer(&document, || format!("Refused: {why}"))?;
            return Ok(Ended::Refused);
        }
        let files = template::files(&partner, self.language, self.part)?;
        write_whole(&directory, &files)?;
        let authors: Vec<_> = files.keys().filter(|path| !path.starts_with(sdk::FOLDER)).collect();
        let document = serde_json::json!({
            "bundle": directory, "outcome": "Created", "partner": partner, "language": self.language, "parts": parts,
            "files": authors,
        });
        output.answer(&document, || told(&directory, authors.len(), self.language, parts))?;
        Ok(Ended::Done)
    }
}

/// The directory's own name, also if it was given as `.`.
fn name_of(directory: &Path) -> Option<String> {
    let name = |path: &Path| path.file_name().map(|name| name.to_string_lossy().into_owned());
    // The name of `..` is known only once the path is resolved. A directory that does not exist yet has the name that was given.
    name(directory).or_else(|| name(&directory.canonicalize().ok()?))
}

fn told(directory: &Path, files: usize, language: Language, parts: &[World]) -> String {
    let shown = directory.display();
    let mut text = format!("Created: {shown}, {files} files, described in its README.md.\n");
    for part in parts {
        text += &format!("Your {} is {}.\n", part.noun(), directory.join(template::source(language, *part)).display());
    }
    text + &format!("Next:\n  waybill plugin build {shown}\n  waybill plugin test {shown}")
}

/// True if the name is valid in file names, crate names and host names alike.
fn is_usable(partner: &str) -> bool {
    partner.len() <= 40
        && partner.starts_with(|first: char| first.is_ascii_lowercase())
        && !partner.ends_with('-')
        && partner.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-')
}

/// The reason why no bundle can be created in the directory, if there is one.
fn occupied(directory: &Path) -> anyhow::Result<Option<String>> {
    let shown = directory.display();
    match std::fs::read_dir(directory) {
        Ok(mut entries) => Ok(entries
            .next()
            .is_some()
            .then(|| format!("{shown} is not empty; choose a directory that is empty or does not exist yet"))),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
        Err(error) if error.kind() == std::io::ErrorKind::NotADirectory => Ok(Some(format!("{shown} is a file"))),
        Err(error) => Err(error).with_context(|| format!("{shown} cannot be read")),
    }
}

/// Writes the files into a temporary directory and renames it, so that the bundle is complete or absent. An existing empty
/// directory may be a mount or somebody's working directory, so it stays and the files are moved into it.
fn write_whole(directory: &Path, files: &BTreeMap<PathBuf, String>) -> anyhow::Result<()> {
    let absolute = std::path::absolute(directory).context("the directory's path cannot be determined")?;
    let parent = absolute.parent().context("the file system's root cannot be a bundle")?;
    std::fs::create_dir_all(parent).with_context(|| format!("{} cannot be created", parent.display()))?;
    let beside = tempfile::Builder::new()
        .prefix(".waybill-new-")
        .tempdir_in(parent)
        .with_context(|| format!("{} is not writable", parent.display()))?;
    let bundle = beside.path().join("bundle");
    for (path, text) in files {
        let path = bundle.join(path);
        let failed = || format!("{} cannot be written", path.display());
        std::fs::create_dir_all(path.parent().unwrap_or(&bundle)).with_context(failed)?;
        std::fs::write(&path, text).with_context(failed)?;
    }
    let failed = || format!("the bundle cannot be moved to {}", absolute.display());
    if !absolute.exists() {
        return std::fs::rename(&bundle, &absolute).with_context(failed);
    }
    if let Some(why) = occupied(&absolute)? {
        bail!(why);
    }
    for entry in std::fs::read_dir(&bundle).with_context(failed)? {
        let entry = entry.with_context(failed)?;
        std::fs::rename(entry.path(), absolute.join(entry.file_name())).with_context(failed)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_partners_name_is_a_plain_word() {
        for (name, usable) in [
            ("acme", true),
            ("acme-2", true),
            ("", false),
            ("Acme", false),
            ("2acme", false),
            ("a/b", false),
            ("acme-", false),
        ] {
            assert_eq!(is_usable(name), usable, "{name}");
        }
    }

    #[test]
    fn what_cannot_be_finished_leaves_nothing_behind() {
        let parent = tempfile::tempdir().unwrap();
        let directory = parent.path().join("acme");
        std::fs::create_dir(&directory).unwrap();
        std::fs::write(directory.join("kept"), "kept").unwrap();
        let files = BTreeMap::from([(PathBuf::from("partner.toml"), "new".to_owned())]);
        assert!(write_whole(&directory, &files).is_err(), "a directory that filled meanwhile is not replaced");
        assert_eq!(std::fs::read(directory.join("kept")).unwrap(), b"kept");
        assert_eq!(std::fs::read_dir(parent.path()).unwrap().count(), 1, "what was written beside is gone");
    }

    #[test]
    fn an_empty_directory_stays_the_one_it_was() {
        use std::os::unix::fs::MetadataExt as _;
        let parent = tempfile::tempdir().unwrap();
        let directory = parent.path().join("acme");
        std::fs::create_dir(&directory).unwrap();
        let inode = std::fs::metadata(&directory).unwrap().ino();
        let files = [("partner.toml", "new"), ("tests/case.toml", "case")]
            .map(|(path, text)| (PathBuf::from(path), text.to_owned()));
        write_whole(&directory, &BTreeMap::from(files)).unwrap();
        assert_eq!(
            std::fs::metadata(&directory).unwrap().ino(),
            inode,
            "a shell that stands in it goes on standing there"
        );
        assert_eq!(std::fs::read(directory.join("tests/case.toml")).unwrap(), b"case");
        assert_eq!(std::fs::read_dir(parent.path()).unwrap().count(), 1);
    }
}
