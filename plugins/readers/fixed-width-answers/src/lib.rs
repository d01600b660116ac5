//! A reader of fixed-width records of several types. The crate `answer-fields` has most of its settings and makes its findings.
//!
//! `layout` has its own settings, `records` cuts the file into records, and `fields` cuts those into values.

mod fields;
#[cfg(test)]
mod fuzz;
mod layout;
mod records;
#[cfg(test)]
mod tests;

use answer_fields::Options;
use waybill_guest::answers::{Answer, AnswerReader, FileKind, Findings, Meaning, Settings};
use waybill_guest::{Declaration, Failure};

use crate::fields::FixedWidthFile;
use crate::layout::Layout;

struct FixedWidthAnswers;

impl AnswerReader for FixedWidthAnswers {
    fn settings() -> Option<Vec<Declaration>> {
        Some(Options::declared().into_iter().chain(Layout::declared()).collect())
    }

    fn meanings(settings: &Settings) -> Result<Vec<Meaning>, Failure> {
        Layout::read(settings, &Options::read(settings)?).map(|_| answer_fields::meanings())
    }

    fn read(answer: &mut Answer, settings: &Settings, findings: &mut Findings) -> Result<FileKind, Failure> {
        let options = Options::read(settings)?;
        answer_fields::read(&FixedWidthFile { answer, layout: Layout::read(settings, &options)? }, &options, findings)
    }
}

waybill_guest::export_answers!(FixedWidthAnswers);
