//! How one file of a bundle has changed, as its signers are shown it.

use serde::Serialize;
use waybill_bundle::{Outline, Section, signatures};

use crate::plan::lines::{self, Line};

#[derive(Debug, Serialize)]
pub struct Change {
    pub file: String,
    /// Each line begins with `- ` if it is removed, and with `+ ` if it is added.
    pub lines: Vec<String>,
    /// The same lines in their context. Before them, a line that begins with `@ ` has their number and destination.
    pub diff: Vec<String>,
}

/// One version of a file.
struct Text {
    lines: Vec<String>,
    outline: Outline,
}

impl Change {
    /// A file that is added or removed has only one version.
    pub(super) fn of(file: &str, before: Option<&[u8]>, after: Option<&[u8]>) -> Self {
        let [old, new] = [before, after].map(Text::of);
        let (old_ids, new_ids) = (old.outline.ids(), new.outline.ids());
        let section = |line: Line<'_>| match line {
            Line::Removed(number, _) => old.outline.section_at(number),
            Line::Added(number, _) | Line::Same(number, _) => new.outline.section_at(number),
        };
        let id = |line| section(line).map(|section| section.id.as_str());
        let heading = |line: Line<'_>| {
            let (Line::Removed(number, _) | Line::Added(number, _) | Line::Same(number, _)) = line;
            let Some(Section { id, title }) = section(line) else { return format!("@ line {number}") };
            let fate = match (old_ids.contains(id.as_str()), new_ids.contains(id.as_str())) {
                (true, false) => " (REMOVED from this file)",
                (false, true) if before.is_some() => " (NEW in this file)",
                _ => "",
            };
            format!("@ line {number}, {title}{fate}")
        };
        let (mut changed, mut diff) = (Vec::new(), Vec::new());
        let [old_keyed, new_keyed] = [&old, &new].map(Text::keyed);
        for hunk in lines::hunks(&old_keyed, &new_keyed) {
            // Context from a destination that has not changed would suggest that it has.
            let parts = hunk.chunk_by(|one, other| id(*one) == id(*other));
            for part in parts.filter(|part| part.iter().any(|line| line.is_changed())) {
                diff.extend(part.first().copied().map(heading));
                for line in part {
                    let marked =
                        line.with_text(|keyed| keyed.split_once('\n').map_or(keyed, |(_, text)| text)).marked();
                    changed.extend(line.is_changed().then(|| marked.clone()));
                    diff.push(marked);
                }
            }
        }
        if diff.is_empty() {
            let what = match (before, after) {
                (None, _) => "@ added, and empty",
                (_, None) => "@ removed; it was empty",
                _ => "@ only its encoding or its line ends have changed",
            };
            diff.push(what.to_owned());
        }
        Self { file: file.to_owned(), lines: changed, diff }
    }
}

impl Text {
    fn of(bytes: Option<&[u8]>) -> Self {
        let bytes = bytes.unwrap_or_default();
        let text = waybill_rules::text::decode(bytes)
            .unwrap_or_else(|_| format!("(a binary file with the SHA-256 {})", signatures::digest_of(bytes)));
        Self { lines: text.lines().map(str::to_owned).collect(), outline: Outline::of(&text) }
    }

    /// Each line after the id of its destination and a line feed, so that it never matches a line of another one.
    fn keyed(&self) -> Vec<String> {
        let id = |number| self.outline.section_at(number).map(|section| &section.id);
        (1..).zip(&self.lines).map(|(number, line)| format!("{:?}\n{line}", id(number))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(ids: &[u8]) -> String {
        let one = "[[destination]]\nid = '#'\nname = 'shop#'\nrules.approval = true\n";
        ids.iter().map(|id| one.replace('#', &id.to_string())).collect()
    }

    fn diff(before: &str, after: &str) -> Vec<String> {
        Change::of("destinations.toml", Some(before.as_bytes()), Some(after.as_bytes())).diff
    }

    #[test]
    fn only_the_destinations_that_change_are_named() {
        let all = file(&[1, 2, 3]);
        let removed = ["- [[destination]]", "- id = '2'", "- name = 'shop2'", "- rules.approval = true"];
        assert_eq!(
            diff(&all, &file(&[1, 3])),
            [&["@ line 5, destination shop2 (REMOVED from this file)"], &removed[..]].concat()
        );
        let renamed = [
            "@ line 5, destination two",
            "  [[destination]]",
            "  id = '2'",
            "- name = 'shop2'",
            "+ name = 'two'",
            "  rules.approval = true",
        ];
        assert_eq!(diff(&all, &all.replace("shop2", "two")), renamed);
        assert_eq!(diff(&all, &format!("\u{feff}{all}")), ["@ only its encoding or its line ends have changed"]);
    }
}
