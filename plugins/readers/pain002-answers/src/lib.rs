//! A reader of a bank's status report on payments, ISO 20022 pain.002, from version 03 on.
//!
//! | setting | meaning | default |
//! | --- | --- | --- |
//! | `row_id` | which id of a payment is the row's key: `end_to_end` (`OrgnlEndToEndId`) or `instruction` (`OrgnlInstrId`) | `end_to_end` |
//! | `one_block` | `yes` or `no`: each of our files has only one `PmtInf`, so that its status is the file's | `no` |
//!
//! `document` walks the XML, and `report` decides which findings they make.
//! `counts` chooses among the bank's counts of payments.

mod counts;
mod document;
#[cfg(test)]
mod fuzz;
mod report;
#[cfg(test)]
mod tests;

use waybill_guest::answers::{Answer, AnswerReader, FileKind, Findings, Meaning, Settings, Verdict};
use waybill_guest::{Declaration, Failure};

use crate::report::Options;

struct Pain002;

impl AnswerReader for Pain002 {
    fn settings() -> Option<Vec<Declaration>> {
        Some(vec![Declaration::choice("row_id", &["end_to_end", "instruction"]), Declaration::flag("one_block")])
    }

    fn meanings(settings: &Settings) -> Result<Vec<Meaning>, Failure> {
        Options::read(settings)?;
        Ok(Meaning::list(&[
            (Verdict::Received, &["RCVD", "RCVC", "ACTC", "PDNG", "PATC"]),
            // A verification of the payee comes before the decision to pay.
            (Verdict::Received, &["RVNM", "RVMC", "RVNA", "RVCM", "RVNC"]),
            (Verdict::Accepted, &["ACCP", "ACSP", "ACSC", "ACCC", "ACWC", "ACWP", "ACFC"]),
            (Verdict::PartlyAccepted, &["PART"]),
            (Verdict::Refused, &["RJCT", "CANC"]),
        ]))
    }

    fn read(answer: &mut Answer, settings: &Settings, findings: &mut Findings) -> Result<FileKind, Failure> {
        document::read(answer, Options::read(settings)?, findings)
    }
}

waybill_guest::export_answers!(Pain002);
