//! Compares two texts line by line.

/// The lines that only one of the texts has, each after `- ` or `+ `.
pub(crate) fn changed_lines<T: AsRef<str>>(before: &[T], after: &[T]) -> Vec<String> {
    let (mut lines, mut rest) = (Vec::new(), after);
    let as_added = |line: &T| format!("+ {}", line.as_ref());
    for line in before.iter().map(AsRef::as_ref) {
        match rest.iter().position(|other| other.as_ref() == line) {
            Some(at) => {
                lines.extend(rest.iter().take(at).map(as_added));
                rest = rest.get(at + 1..).unwrap_or_default();
            }
            None => lines.push(format!("- {line}")),
        }
    }
    lines.extend(rest.iter().map(as_added));
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_lines_that_differ_are_shown_and_a_moved_line_is_one_of_them() {
        assert_eq!(changed_lines(&["a", "b", "c"], &["a", "x", "c", "d"]), ["- b", "+ x", "+ d"]);
        assert_eq!(changed_lines(&["a", "b"], &["b", "a"]), ["+ b", "- b"]);
        assert_eq!(changed_lines(&["a", "a"], &["a", "a"]), [""; 0]);
    }
}
