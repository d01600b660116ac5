//! A reader of ACH returns and notices of change. The crate `bank-returns` has its settings and reads the file.

#[cfg(test)]
mod fuzz;
#[cfg(test)]
mod tests;

use bank_returns::nacha::Nacha;
use waybill_guest::answers::{Answer, AnswerReader, FileKind, Findings, Meaning, Settings, Verdict};
use waybill_guest::{Declaration, Failure};

struct NachaAnswers;

impl AnswerReader for NachaAnswers {
    fn settings() -> Option<Vec<Declaration>> {
        Some(Nacha::declared())
    }

    fn meanings(settings: &Settings) -> Result<Vec<Meaning>, Failure> {
        Nacha::new(settings).map(|_| Meaning::list(&[(Verdict::Refused, &["*"])]))
    }

    fn read(answer: &mut Answer, settings: &Settings, findings: &mut Findings) -> Result<FileKind, Failure> {
        Nacha::new(settings)?.read(answer, findings)
    }
}

waybill_guest::export_answers!(NachaAnswers);
