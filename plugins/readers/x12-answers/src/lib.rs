//! A reader of the X12 acknowledgments TA1, 997 and 999, and of the application advice 824.
//!
//! | setting | meaning | default |
//! | --- | --- | --- |
//! | `sets` | what one of our transaction sets is: `groups` of rows, or `rows`, if each row is a set of its own and its key is the set's control number (`ST02`) | `groups` |
//! | `advice` | where an 824 names a row: `rows` for `OTI03`, a qualifier such as `REF*EJ`, or `sets` if it has only control numbers | an 824 is not read |
//!
//! `segments` cuts the file into segments, `envelopes` checks that none is cut off, and `acknowledgment` and `advice`
//! make findings.

mod acknowledgment;
mod advice;
mod envelopes;
#[cfg(test)]
mod fuzz;
mod segments;
#[cfg(test)]
mod tests;

use waybill_guest::answers::{Answer, AnswerReader, FileKind, Findings, Meaning, Notation, Settings, Verdict};
use waybill_guest::{Declaration, Failure};

use crate::acknowledgment::Sets;
use crate::advice::RowPlace;

struct X12;

impl AnswerReader for X12 {
    fn settings() -> Option<Vec<Declaration>> {
        Some(vec![Declaration::choice("sets", &["groups", "rows"]), Declaration::text("advice")])
    }

    fn meanings(settings: &Settings) -> Result<Vec<Meaning>, Failure> {
        Sets::read(settings)?;
        RowPlace::read(settings)?;
        Ok(Meaning::list(&[
            (Verdict::Received, &["TA1"]),
            (Verdict::Accepted, &["A", "E", "GA", "GC", "GE", "TA", "TC", "TE", "BA", "BC", "BE", "IA", "IC", "IE"]),
            (Verdict::PartlyAccepted, &["P", "GP", "TP", "BP", "IP"]),
            (Verdict::Refused, &["R", "M", "W", "X", "GR", "TR", "BR", "IR"]),
        ]))
    }

    fn read(answer: &mut Answer, settings: &Settings, findings: &mut Findings) -> Result<FileKind, Failure> {
        findings.set_notation(Notation::Wrapped)?;
        envelopes::read(answer, Sets::read(settings)?, RowPlace::read(settings)?.as_ref(), findings)
    }
}

waybill_guest::export_answers!(X12);
