//! The table of error codes lists every code that the host's sources have, and no other.

use std::collections::BTreeSet;

use regex::Regex;

use super::sources;

const LIST: &str = "host/docs/error-codes.md";

/// Words that look like codes in the files that refuse requests. Most are the outcomes of requests that succeeded.
const NOT_ERRORS: &str = "Agrees AlreadyCanceled Answered Approved Bearer Canceled CanceledWhileQueued Completed \
    Confirmed Continuing Corrected Counting Created Delivering Dismissed Done DryRun Found GivenUp Looked NotSentYet \
    NothingToDismiss Problem Query Queued Reconciled Recorded Released Replayed Resumed Revoked Running Sent Skipped \
    StopAlreadyRequested StopRequested Token WrittenOff";

#[test]
fn every_error_code_is_listed_and_every_listed_code_exists() -> anyhow::Result<()> {
    let page = std::fs::read_to_string(sources::repository().join(LIST))?;
    let scanner = Scanner::new()?;
    let mut listed = Vec::new();
    for row in page.lines().filter(|line| line.starts_with("| `")) {
        // The page `/v1/docs` splits a row at every bar.
        assert_eq!(row.matches('|').count(), 4, "a row of {LIST} needs a code, its meaning and what to do: {row}");
        listed.extend(row.split('`').nth(1));
    }
    assert!(listed.is_sorted_by(|one, next| one < next), "{LIST} must be sorted, with each code once");

    let (mut words, mut missing) = (BTreeSet::new(), BTreeSet::new());
    for source in sources::product()? {
        let text = source.text.split("#[cfg(test)]\nmod tests {").next().unwrap();
        words.extend(captured(&scanner.word, text).map(str::to_owned));
        let handles_requests = ["host/api", "host/operations", "host/web"].iter().any(|it| source.path.starts_with(it));
        let unlisted = scanner.codes(text, handles_requests).into_iter().filter(|code| !listed.contains(code));
        missing.extend(unlisted.map(|code| format!("{code} in {}", source.path.display())));
    }
    assert!(missing.is_empty(), "add these to {LIST}, or to NOT_ERRORS if they are no error codes: {missing:#?}");
    let unused: Vec<_> = listed.iter().filter(|code| !words.contains(**code)).collect();
    assert!(unused.is_empty(), "{LIST} has codes that the host does not: {unused:?}");
    Ok(())
}

#[test]
fn a_new_error_code_is_found() -> anyhow::Result<()> {
    let scanner = Scanner::new()?;
    let direct = "OperationError::refused(\n RefusalKind::Invalid,\n \"New\", heading(\"Rows\"))";
    assert_eq!(scanner.codes(direct, false), ["New"]);
    let indirect = r#"let code = if done { "Done" } else { "New" }; OperationError::conflict(code, message)"#;
    assert_eq!(scanner.codes(indirect, true), ["New"]);
    assert!(scanner.codes(r#"heading("Rows")"#, true).is_empty());
    Ok(())
}

struct Scanner {
    /// A string that has the form of a code.
    word: Regex,
    /// A code that is written in the call that makes the refusal.
    direct: Regex,
    /// Shows that a file makes refusals.
    refusal: Regex,
}

impl Scanner {
    fn new() -> anyhow::Result<Self> {
        let word = r#""((?:[A-Z][a-z]*)+[a-z])""#;
        let call = r"OperationError::(?:conflict|try_again|not_found|refused)\b|Problem::new|\bforbidden\(";
        Ok(Self {
            word: Regex::new(word)?,
            direct: Regex::new(&format!(r"(?:{call})\(?\s*(?:(?:RefusalKind::\w+|\d+),\s*)?{word}"))?,
            refusal: Regex::new(&format!("{call}|RefusalKind::|Places::new"))?,
        })
    }

    /// The crates that handle requests also pass codes through variables and helpers. So in their files that make
    /// refusals, every string of that form counts, unless it is known to be something else.
    fn codes<'a>(&self, text: &'a str, handles_requests: bool) -> Vec<&'a str> {
        let mut codes: Vec<_> = captured(&self.direct, text).collect();
        if handles_requests && self.refusal.is_match(text) {
            codes.extend(captured(&self.word, text).filter(|word| !NOT_ERRORS.split(' ').any(|other| other == *word)));
        }
        codes
    }
}

fn captured<'a>(pattern: &Regex, text: &'a str) -> impl Iterator<Item = &'a str> {
    pattern.captures_iter(text).map(|found| found.get(1).unwrap().as_str())
}
