//! How the next file would differ. Both versions are built from the rows that exist now.

use serde::Serialize;

use super::lines::changed_lines;
use crate::partners::Preview;
use crate::text::words::counted;

/// How many removed lines are shown, and how many added ones.
const SHOWN: usize = 10;
/// A run may have thousands of pieces.
const NAMED_FILES: usize = 10;

#[derive(Debug, Serialize)]
pub(super) struct NextFile {
    /// The file without the change, or the files of its set. Null if that could not be built.
    before: Option<Vec<File>>,
    after: Vec<File>,
    /// Whether the first lines differ. Null if there is nothing to compare, or the content is not text.
    first_lines_differ: Option<bool>,
    /// The first lines that differ, each after `- ` or `+ `. Null unless content was asked for.
    lines: Option<Vec<String>>,
}

#[derive(Debug, PartialEq, Eq, Serialize)]
struct File {
    name: String,
    rows: u64,
    bytes: u64,
}

impl NextFile {
    pub fn of(before: Option<&Preview>, after: &Preview, shows_content: bool) -> Self {
        let files = |preview: &Preview| {
            preview
                .files()
                .iter()
                .map(|one| File {
                    name: one.name_without_value.as_ref().filter(|_| !shows_content).unwrap_or(&one.name).clone(),
                    rows: one.rows,
                    bytes: one.bytes,
                })
                .collect()
        };
        let text = |preview: &Preview| {
            preview.files().iter().filter_map(|one| one.lines.clone()).reduce(|all, more| [all, more].concat())
        };
        let (old, new) = (before.and_then(text), text(after));
        Self {
            before: before.map(files),
            after: files(after),
            first_lines_differ: old.as_ref().zip(new.as_ref()).map(|(old, new)| old != new),
            lines: shows_content.then(|| first_of(changed_lines(&old.unwrap_or_default(), &new.unwrap_or_default()))),
        }
    }

    pub fn in_words(&self) -> Vec<String> {
        let listed = |files: &[File]| {
            let each =
                |one: &File| format!("{} ({}, {})", one.name, counted(one.rows, "row"), counted(one.bytes, "byte"));
            let more = (files.len() > NAMED_FILES)
                .then(|| format!("and {}", counted((files.len() - NAMED_FILES) as u64, "more file")));
            files.iter().take(NAMED_FILES).map(each).chain(more).collect::<Vec<_>>().join(", ")
        };
        let compared = match &self.before {
            Some(before) if *before == self.after => ", with the same name and size".to_owned(),
            Some(before) => format!(", instead of {}", listed(before)),
            None => String::new(),
        };
        let content = match (self.first_lines_differ, &self.lines) {
            (Some(true), None) => " Its lines differ; --content shows them.",
            (Some(true), Some(_)) => " These are the first lines that differ:",
            (Some(false), _) => " Its first lines are the same.",
            (None, _) => "",
        };
        let first = format!("The next file would be {}{compared}.{content}", listed(&self.after));
        [first].into_iter().chain(self.lines.iter().flatten().map(|line| format!("  {line}"))).collect()
    }
}

fn first_of(mut lines: Vec<String>) -> Vec<String> {
    let (mut removed, mut added) = (0, 0);
    lines.retain(|line| {
        let count = if line.starts_with('-') { &mut removed } else { &mut added };
        *count += 1;
        *count <= SHOWN
    });
    lines
}
