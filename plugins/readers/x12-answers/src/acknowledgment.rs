//! The findings of a TA1, which is about our interchange, and of a 997 or 999, which is about our group and its sets.

use waybill_guest::Failure;
use waybill_guest::answers::{Count, Finding, Findings, Settings, Word};

use crate::segments::Segment;

/// A finding has room for eight reasons, of which one is the segment with the result.
pub const MOST_ERRORS: usize = 7;

/// What one of our transaction sets is.
#[derive(Clone, Copy)]
pub enum Sets {
    Groups,
    Rows,
}

impl Sets {
    pub fn read(settings: &Settings) -> Result<Self, Failure> {
        settings.one_of("sets", &[("groups", Self::Groups), ("rows", Self::Rows)])
    }
}

/// A TA1 that accepts has only checked the envelope. Its `A` must not mean what that of an AK9 does, so the finding
/// points to the word `TA1` instead.
pub fn of_interchange(segment: &Segment) -> Result<Finding, Failure> {
    let code = segment.word(4)?;
    let finding = Finding::file(&if is_acceptance(&code) { segment.word(0)? } else { code.clone() });
    Ok(explained(finding.of(&segment.control_number(1)?), &code, segment))
}

/// A 997 or a 999.
pub struct Acknowledgment {
    sets: Sets,
    /// Our group's functional identifier and control number, from AK1 until AK9.
    delivery: Option<Word>,
    /// A set's control number, from its AK2 until its result.
    set: Option<Word>,
    errors: Vec<Word>,
    /// The word with which a set was refused.
    refusal: Option<Word>,
    has_accepted_set: bool,
    has_result: bool,
}

impl Acknowledgment {
    pub const fn new(sets: Sets) -> Self {
        Self {
            sets,
            delivery: None,
            set: None,
            errors: Vec::new(),
            refusal: None,
            has_accepted_set: false,
            has_result: false,
        }
    }

    /// Takes a segment between ST and SE.
    pub fn take(&mut self, segment: &Segment, findings: &mut Findings) -> Result<(), Failure> {
        match (segment.id.as_str(), &self.delivery, &self.set) {
            ("AK1", None, None) if !self.has_result => self.delivery = Some(acknowledged_group(segment)?),
            ("AK2", Some(_), None) => self.set = Some(segment.word(2)?),
            ("AK3" | "AK4" | "IK3" | "IK4" | "CTX", Some(_), Some(_)) => {
                if self.errors.len() < MOST_ERRORS {
                    self.errors.push(segment.whole.clone());
                }
            }
            ("AK5" | "IK5", Some(delivery), Some(set)) => {
                let code = segment.word(1)?;
                let finding = match self.sets {
                    Sets::Groups => Finding::group(set, &code),
                    Sets::Rows => Finding::row([set], &code),
                };
                let finding = explained(finding.of(delivery), &code, segment);
                findings.report(self.errors.iter().fold(finding, Finding::because))?;
                if is_acceptance(&code) {
                    self.has_accepted_set = true;
                } else {
                    self.refusal = Some(code);
                }
                self.errors.clear();
                self.set = None;
            }
            ("AK9", Some(delivery), None) => {
                let code = segment.word(1)?;
                let [included, accepted] = [2, 4].map(|index| segment.text(index).parse::<u64>().ok());
                let lacks_sets = accepted.zip(included).is_some_and(|(accepted, included)| accepted < included);
                if is_acceptance(&code) && lacks_sets && self.refusal.is_none() {
                    return Err(
                        "AK9 accepts the group, but counts fewer accepted sets than it had: ask the partner".into()
                    );
                }
                let accepts_some = is_acceptance(&code) || code.is("P");
                let code = match &self.refusal {
                    // Some partners accept the group's envelope although they refuse each of its sets.
                    Some(refusal) if accepts_some && accepted == Some(0) && !self.has_accepted_set => refusal.clone(),
                    _ if accepts_some && accepted.is_some() && matches!(self.sets, Sets::Rows) => {
                        findings.count(Count::with_result(&segment.word(4)?, &code).of(delivery))?;
                        code
                    }
                    _ => code,
                };
                findings.report(explained(Finding::file(&code).of(delivery), &code, segment))?;
                (self.delivery, self.has_result) = (None, true);
            }
            _ => return Err("this segment is out of place in a 997 or 999, or one before it is missing".into()),
        }
        Ok(())
    }

    pub fn finish(self) -> Result<(), Failure> {
        if self.has_result { Ok(()) } else { Err("the acknowledgment ends without its result, AK9".into()) }
    }
}

/// The text from AK101 to AK102, such as `SH*17`, which the host splits. If they are malformed, it is only AK102.
fn acknowledged_group(segment: &Segment) -> Result<Word, Failure> {
    let (code, number) = (segment.text(1), segment.text(2));
    let is_code = code.len() == 2 && code.starts_with(|first: char| first.is_ascii_alphabetic());
    if !is_code || !number.bytes().all(|byte| byte.is_ascii_digit()) {
        return segment.control_number(2);
    }
    let offset = |word: &Word| usize::try_from(word.span().at - segment.whole.span().at).unwrap_or_default();
    let (first, last) = (segment.word(1)?, segment.word(2)?);
    Ok(segment.whole.slice(offset(&first)..offset(&last) + last.bytes().len()))
}

fn is_acceptance(code: &Word) -> bool {
    code.is("A") || code.is("E")
}

/// The segment with the result has the codes of its errors. A plain acceptance needs no reason.
fn explained(finding: Finding, code: &Word, segment: &Segment) -> Finding {
    if code.is("A") { finding } else { finding.because(&segment.whole) }
}
