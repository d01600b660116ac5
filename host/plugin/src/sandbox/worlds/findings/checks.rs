//! Validates one finding of a reader, and looks up what its result code means.

use waybill_rules::answers::identifiers::mentioned_in;
use waybill_rules::answers::returns::{Amount, BankEntry, EntryKind};
use waybill_rules::answers::x12::split_functional_group;
use waybill_rules::answers::{
    AnswerResult, Finding, MOST_REASON_CHARACTERS, MOST_WORD_BYTES, RecordKind, Subject, means_warning,
};

use super::values::{cleaned, whole_number};
use crate::sandbox::bindings::findings::{self as reported, Place, Review, Verdict};
use crate::sandbox::meanings::{Meanings, result_of};

pub(super) const MOST_KEY_COLUMNS: usize = 16;
/// A longer result code is not quoted in a message, because it could be arbitrary content from the file.
const SHOWN_CODE_CHARACTERS: usize = 12;

pub(super) fn by_the_reader(what: &str) -> String {
    format!("the reader reported {what}; correct the reader")
}

/// The position of a finding. It appears in messages, so it contains no text from the reader.
#[derive(Clone, Copy)]
pub(super) enum Location {
    Reported(Place),
    /// The finding's number, from 1.
    Finding(u64),
}

impl std::fmt::Display for Location {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Reported(Place::Byte(offset)) => write!(f, "byte {offset}"),
            Self::Reported(Place::Line(number)) => write!(f, "line {number}"),
            Self::Finding(number) => write!(f, "finding {number}"),
        }
    }
}

impl Location {
    pub fn word(self, text: String, what: &str) -> Result<String, String> {
        match cleaned(text) {
            word if word.is_empty() => Err(self.invalid_word(what, "is empty")),
            word if word.len() > MOST_WORD_BYTES => Err(self.too_long(what)),
            word => Ok(word),
        }
    }

    pub fn number(self, text: String, what: &str) -> Result<u64, String> {
        let number = whole_number(&self.word(text, what)?);
        number.map(u64::from).ok_or_else(|| self.invalid_word(what, "is not a whole number"))
    }

    pub fn too_long(self, what: &str) -> String {
        self.invalid_word(what, &format!("has more than {MOST_WORD_BYTES} bytes"))
    }

    fn optional_word(self, text: Option<String>, what: &str) -> Result<Option<String>, String> {
        text.map(|text| self.word(text, what)).transpose()
    }

    fn invalid_word(self, what: &str, why: &str) -> String {
        format!("the value for {what} at {self} {why}; ask the partner, or check the reader's settings")
    }
}

/// Returns `None` for a skipped record that is known to refuse nothing.
pub(super) fn check(mut found: reported::Finding, number: u64, meanings: &Meanings) -> Result<Option<Finding>, String> {
    let at = found.place.map_or(Location::Finding(number), Location::Reported);
    let unclear = |reason| Some(Finding::unclear(at.to_string(), reason));
    Ok(match found.review.take() {
        None => Some(statement(found, false, at, meanings)?),
        Some(Review::Notice) => Some(statement(found, true, at, meanings)?),
        Some(Review::Unclear) => unclear(reason(found.reason)),
        Some(Review::Skipped) => skipped(found, at, meanings).unwrap_or_else(|why| unclear(Some(why))),
        Some(Review::Entry(entry)) => bank_entry(found, entry, at, meanings).unwrap_or_else(|why| unclear(Some(why))),
    })
}

fn statement(found: reported::Finding, is_notice: bool, at: Location, meanings: &Meanings) -> Result<Finding, String> {
    let delivery = at.optional_word(found.delivery, "the delivery")?;
    let subject = subject(found.subject, at)?;
    let code = match found.code {
        Some(code) if code.trim().is_empty() && meanings.of_listed_word("").is_some() => Some(String::new()),
        code => at.optional_word(code, "the result")?,
    };
    let (meaning, is_notice) = match (&code, found.verdict, &subject) {
        (Some(code), verdict, _) => meanings.of_statement(code, verdict, is_notice),
        (None, Some(verdict), _) => (Some(result_of(verdict)), is_notice && verdict != Verdict::Refused),
        (None, None, Subject::Count(rows)) => {
            return Ok(Finding::implied(delivery, Subject::Total(*rows), AnswerResult::Received));
        }
        (None, None, _) => return Err(by_the_reader(&format!("neither a code nor a verdict at {at}"))),
    };
    let code = code.unwrap_or_default();
    let about_code = |what: &str| {
        let is_shown = (1..=SHOWN_CODE_CHARACTERS).contains(&code.chars().count());
        let shown = if is_shown { format!(" {code:?}") } else { String::new() };
        format!("the result{shown} at {at} {what} under [answers] in partner.toml")
    };
    let result = match (meaning, &subject) {
        (None, _) => {
            return Err(about_code(
                "has no known meaning; ask the partner, and add it to `accepted`, `received`, `partly_accepted` or `refused`",
            ));
        }
        (Some(AnswerResult::PartlyAccepted), Subject::Row(_) | Subject::Line(_) | Subject::Position { .. }) => {
            return Err(about_code(
                "means partly accepted, which a single row cannot be; ask the partner, and give it another meaning",
            ));
        }
        // The answer does not say which of its rows were refused, so the group needs a person.
        (Some(AnswerResult::PartlyAccepted), Subject::Group(_)) => AnswerResult::Refused,
        (Some(AnswerResult::PartlyAccepted), Subject::Count(_)) => AnswerResult::Accepted,
        (Some(result), _) => result,
    };
    let is_notice = is_notice && !matches!(subject, Subject::Count(_));
    let split = delivery.as_deref().filter(|_| meanings.names_functional_groups).and_then(split_functional_group);
    let (functional_group, number) = split.unzip();
    Ok(Finding {
        delivery: number.or(delivery),
        functional_group,
        subject,
        code,
        result,
        is_notice,
        reason: reason(found.reason),
        kind: RecordKind::Statement,
    })
}

fn subject(subject: reported::Subject, at: Location) -> Result<Subject, String> {
    Ok(match subject {
        reported::Subject::File => Subject::File,
        reported::Subject::Row(key) if (1..=MOST_KEY_COLUMNS).contains(&key.len()) => {
            Subject::Row(key.into_iter().map(|word| at.word(word, "a row")).collect::<Result<_, _>>()?)
        }
        reported::Subject::Row(_) => return Err(by_the_reader("a row whose key has no values, or more than 16")),
        reported::Subject::Line(number) => Subject::Line(at.number(number, "a line")?),
        reported::Subject::Position((row, of)) if (1..=of).contains(&row) => {
            Subject::Position { row: row.into(), of: of.into() }
        }
        reported::Subject::Position(_) => return Err(by_the_reader("a position outside of its list")),
        reported::Subject::Group(name) => Subject::Group(at.word(name, "a group")?),
        reported::Subject::Count(rows) => Subject::Count(at.number(rows, "a count")?),
    })
}

fn reason(texts: Vec<String>) -> Option<String> {
    let reason = texts.into_iter().map(cleaned).filter(|text| !text.is_empty()).reduce(|all, one| all + " " + &one)?;
    if reason.chars().count() <= MOST_REASON_CHARACTERS {
        return Some(reason);
    }
    Some(reason.chars().take(MOST_REASON_CHARACTERS - 1).chain(['…']).collect())
}

fn skipped(found: reported::Finding, at: Location, meanings: &Meanings) -> Result<Option<Finding>, String> {
    if found.verdict == Some(Verdict::Accepted) && !meanings.reads_returns {
        return Ok(None);
    }
    let code = at.word(found.code.clone().unwrap_or_default(), "the result")?;
    let meaning = meanings.of_listed_word(&code);
    if meaning == Some(AnswerResult::Accepted) || means_warning(&code) {
        return Ok(None);
    }
    let finding = statement(reported::Finding { verdict: Some(Verdict::Received), ..found }, false, at, meanings)?;
    if matches!(finding.subject, Subject::File | Subject::Count(_)) {
        return Err(by_the_reader("a skipped record that does not refer to a row"));
    }
    Ok(Some(Finding { kind: RecordKind::Skipped, result: meaning.unwrap_or(AnswerResult::Accepted), ..finding }))
}

/// Returns `None` for an entry that names no row, and whose text cannot quote one.
fn bank_entry(
    found: reported::Finding,
    entry: reported::BankEntry,
    at: Location,
    meanings: &Meanings,
) -> Result<Option<Finding>, String> {
    let is_notice = found.verdict == Some(Verdict::Accepted);
    let is_only_text = matches!(found.subject, reported::Subject::File)
        && matches!(entry.kind, reported::EntryKind::Possible | reported::EntryKind::Other);
    // The whole text is searched, although only its beginning is kept as the reason.
    let mentions = if is_only_text { Vec::from_iter(mentioned_in(&found.reason)) } else { Vec::new() };
    if is_only_text && mentions.is_empty() {
        return Ok(None);
    }
    let mut finding = statement(found, is_notice, at, meanings)?;
    if is_only_text {
        finding.subject = Subject::Row(Vec::new());
    } else if !matches!(finding.subject, Subject::Row(_)) {
        return Err(by_the_reader("a bank entry that does not refer to a row"));
    }
    let amount = |reported::Amount { value, implied_decimals, currency }| -> Result<Amount, String> {
        let (value, currency) = (at.word(value, "an amount")?, at.optional_word(currency, "a currency")?);
        Ok(Amount::new(&value, implied_decimals.into(), currency))
    };
    let entry = BankEntry {
        kind: match entry.kind {
            reported::EntryKind::Returned => EntryKind::Returned,
            reported::EntryKind::Doubtful => EntryKind::Doubtful,
            reported::EntryKind::Possible => EntryKind::Possible,
            reported::EntryKind::Other => EntryKind::Other,
        },
        key: at.optional_word(entry.key, "a row")?,
        names_us: entry.names_us,
        amount: entry.amount.map(amount).transpose()?,
        original_amount: entry.original_amount.map(amount).transpose()?,
        mentions,
    };
    Ok(Some(Finding { kind: RecordKind::Entry(Box::new(entry)), ..finding }))
}
