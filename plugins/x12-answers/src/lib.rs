//! A reader of the X12 acknowledgments TA1, 997 and 999.
//!
//! | setting | meaning | default |
//! | --- | --- | --- |
//! | `sets` | what one of our transaction sets is: `groups` of rows, or `rows`, if each row is a set of its own and its key is the set's control number (`ST02`) | `groups` |
//!
//! `segments` cuts the file into segments, `envelopes` checks that none is cut off, and `acknowledgment` makes findings.

mod acknowledgment;
mod envelopes;
#[cfg(test)]
mod fuzz;
mod segments;
#[cfg(test)]
mod tests;

use waybill_guest::answers::{Answer, AnswerReader, FileKind, Findings, Meaning, Settings, Verdict};
use waybill_guest::{Declaration, Failure};

use crate::acknowledgment::Sets;

struct X12;

impl AnswerReader for X12 {
    fn settings() -> Option<Vec<Declaration>> {
        Some(vec![Declaration::choice("sets", &["groups", "rows"])])
    }

    fn meanings(settings: &Settings) -> Result<Vec<Meaning>, Failure> {
        Sets::read(settings)?;
        Ok(Meaning::list(&[
            (Verdict::Received, &["TA1"]),
            (Verdict::Accepted, &["A", "E"]),
            (Verdict::PartlyAccepted, &["P"]),
            (Verdict::Refused, &["R", "M", "W", "X"]),
        ]))
    }

    fn read(answer: &mut Answer, settings: &Settings, findings: &mut Findings) -> Result<FileKind, Failure> {
        envelopes::read(answer, Sets::read(settings)?, findings)
    }
}

waybill_guest::export_answers!(X12);
