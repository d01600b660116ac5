//! A reader of the returns in a bank's notification, ISO 20022 camt.054. The crate `bank-returns` has its settings and reads the file.

#[cfg(test)]
mod fuzz;
#[cfg(test)]
mod tests;

use bank_returns::camt054::Camt054;
use waybill_guest::answers::{Answer, AnswerReader, FileKind, Findings, Meaning, Settings, Verdict};
use waybill_guest::{Declaration, Failure};

struct Camt054Answers;

impl AnswerReader for Camt054Answers {
    fn settings() -> Option<Vec<Declaration>> {
        Some(Camt054::declared())
    }

    fn meanings(settings: &Settings) -> Result<Vec<Meaning>, Failure> {
        Camt054::new(settings).map(|_| Meaning::list(&[(Verdict::Refused, &["*"])]))
    }

    fn read(answer: &mut Answer, settings: &Settings, findings: &mut Findings) -> Result<FileKind, Failure> {
        Camt054::new(settings)?.read(answer, findings)
    }
}

waybill_guest::export_answers!(Camt054Answers);
