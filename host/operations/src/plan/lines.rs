//! Compares two texts line by line, for `partner sign` and `config plan`.

use std::time::Duration;

use similar::{Algorithm, ChangeTag, TextDiff};

/// How many unchanged lines are shown before and after a change.
const CONTEXT: usize = 3;
/// After this time the comparison is still true, but may show unchanged lines as removed and added again.
const LONGEST_SEARCH: Duration = Duration::from_secs(5);

/// A line of a comparison, with its number in the text that has it. A line that both have gets that of the later text.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Line<'a> {
    Same(usize, &'a str),
    Removed(usize, &'a str),
    Added(usize, &'a str),
}

impl<'a> Line<'a> {
    pub fn with_text(self, change: impl FnOnce(&'a str) -> &'a str) -> Self {
        match self {
            Self::Same(number, text) => Self::Same(number, change(text)),
            Self::Removed(number, text) => Self::Removed(number, change(text)),
            Self::Added(number, text) => Self::Added(number, change(text)),
        }
    }

    pub const fn is_changed(self) -> bool {
        !matches!(self, Self::Same(..))
    }

    pub fn marked(self) -> String {
        match self {
            Self::Same(_, text) => format!("  {text}"),
            Self::Removed(_, text) => format!("- {text}"),
            Self::Added(_, text) => format!("+ {text}"),
        }
    }
}

/// Each group of changed lines, with the unchanged ones around it.
pub(crate) fn hunks<'a, T: AsRef<str>>(before: &'a [T], after: &'a [T]) -> Vec<Vec<Line<'a>>> {
    let [before, after] = [before, after].map(|lines| lines.iter().map(AsRef::as_ref).collect::<Vec<&'a str>>());
    // This algorithm starts from the lines that occur once, such as a destination's id, and so keeps similar ones apart.
    let diff =
        TextDiff::configure().algorithm(Algorithm::Patience).timeout(LONGEST_SEARCH).diff_slices(&before, &after);
    let line = |change: similar::Change<&str>| {
        let (old, new) = (change.old_index().unwrap_or_default(), change.new_index().unwrap_or_default());
        Some(match change.tag() {
            ChangeTag::Equal => Line::Same(new + 1, after.get(new)?),
            ChangeTag::Delete => Line::Removed(old + 1, before.get(old)?),
            ChangeTag::Insert => Line::Added(new + 1, after.get(new)?),
        })
    };
    let groups = diff.grouped_ops(CONTEXT).into_iter();
    groups.map(|group| group.iter().flat_map(|part| diff.iter_changes(part)).filter_map(line).collect()).collect()
}

/// The lines that only one of the texts has, each after `- ` or `+ `.
pub(crate) fn changed_lines<T: AsRef<str>>(before: &[T], after: &[T]) -> Vec<String> {
    hunks(before, after).into_iter().flatten().filter(|line| line.is_changed()).map(Line::marked).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_lines_that_differ_are_shown_even_if_equal_ones_follow() {
        assert_eq!(changed_lines(&["a", "b", "c"], &["a", "x", "c", "d"]), ["- b", "+ x", "+ d"]);
        assert_eq!(changed_lines(&["1", "on", "2", "on", "3", "on"], &["1", "2", "on", "3", "on"]), ["- on"]);
        assert_eq!(changed_lines(&["a", "a"], &["a", "a"]), [""; 0]);
    }
}
