//! The end of the report, which people read first: every distinct failure in full, and whether the bundle passed.

use waybill_operations::text::words::counted;
use waybill_rehearsal::{CaseReport, Report, Wrong};

/// A line width that fits every terminal.
const WIDTH: usize = 80;
/// How many places are named for a failure that was found in many.
const NAMED: usize = 3;
/// Points from the summary to the failures.
pub(super) const END: &str = "explained below";

pub(super) fn report(report: &Report) -> String {
    let mut found: Vec<(&str, Vec<Wrong<'_>>)> = Vec::new();
    for wrong in report.cases.iter().flat_map(CaseReport::wrong) {
        match found.iter_mut().find(|(says, _)| *says == wrong.says) {
            Some((_, places)) => places.push(wrong),
            None => found.push((wrong.says, vec![wrong])),
        }
    }
    let mut text = String::new();
    for (says, places) in found {
        text += &format!("\nFAIL  {}\n{}", in_places(&places), indented(&format!("      {says}"), 6));
    }
    let deliveries: usize = report.cases.iter().map(|case| case.placed().count() + case.sessions.len()).sum();
    let cases = report.cases.len();
    let warnings = report.cases.iter().flat_map(|case| &case.checks).filter(|check| check.is_warning()).count();
    text + &format!(
        "\n{}{}: {}, {}, {} in {:.1} s{}\n",
        report.partner,
        if report.revision == 0 { String::new() } else { format!(", revision {}", report.revision) },
        if report.passed { "passed" } else { "FAILED" },
        counted(cases as u64, "case"),
        if deliveries == 1 { "1 delivery".to_owned() } else { format!("{deliveries} deliveries") },
        report.seconds,
        if warnings == 0 { String::new() } else { format!(", with {}", counted(warnings as u64, "warning")) }
    )
}

/// `contacts: plain, name-taken, disk-full and 66 more`.
fn in_places(places: &[Wrong<'_>]) -> String {
    let mut text = String::new();
    let mut case = "";
    for place in places.iter().take(NAMED) {
        let before = match case {
            "" => format!("{}: ", place.case),
            same if same == place.case => ", ".to_owned(),
            _ => format!("; {}: ", place.case),
        };
        text += &format!("{before}{}", place.found_in);
        case = place.case;
    }
    match places.len().checked_sub(NAMED) {
        None | Some(0) => text,
        Some(more) => format!("{text} and {more} more"),
    }
}

/// Wraps text between words, and indents the continuation lines by `spaces`.
pub(super) fn indented(text: &str, spaces: usize) -> String {
    let mut broken = String::new();
    for (index, whole) in text.lines().enumerate() {
        let own = whole.len() - whole.trim_start().len();
        let begin = if index == 0 { own } else { own + spaces };
        let mut line = " ".repeat(begin);
        let mut first = true;
        for word in whole.trim_start().split(' ') {
            if !first && line.chars().count() + 1 + word.chars().count() > WIDTH {
                broken += line.trim_end();
                broken.push('\n');
                line = " ".repeat(spaces.max(begin));
                first = true;
            }
            if !first {
                line.push(' ');
            }
            line += word;
            first = false;
        }
        broken += line.trim_end();
        broken.push('\n');
    }
    broken
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_broken_between_words_and_go_on_below_the_first() {
        let word = "x".repeat(30);
        let broken = indented(&format!("  ok   {word} {word} {word}\n  at a"), 7);
        assert_eq!(broken, format!("  ok   {word} {word}\n       {word}\n         at a\n"));
        let long = "y".repeat(2 * WIDTH);
        assert_eq!(indented(&long, 4), format!("{long}\n"), "a name stays whole");
    }

    #[test]
    fn a_failure_that_was_found_often_names_a_few_places() {
        let found = |case, found_in| Wrong { case, found_in, says: "" };
        let all = [found("a", "build"), found("b", "build"), found("b", "plain"), found("c", "build")];
        assert_eq!(in_places(&all[..1]), "a: build");
        assert_eq!(in_places(&all), "a: build; b: build, plain and 1 more");
    }
}
