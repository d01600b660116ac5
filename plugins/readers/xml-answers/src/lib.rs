//! A reader of XML. The crate `answer-fields` has its settings and makes its findings.

#[cfg(test)]
mod fuzz;
#[cfg(test)]
mod tests;

use answer_fields::Options;
use answer_fields::tree::{Tree, XmlParser};
use waybill_guest::answers::{Answer, AnswerReader, FileKind, Findings, Meaning, Settings};
use waybill_guest::{Declaration, Failure};

struct XmlAnswers;

impl AnswerReader for XmlAnswers {
    fn settings() -> Option<Vec<Declaration>> {
        Some(Options::declared())
    }

    fn meanings(settings: &Settings) -> Result<Vec<Meaning>, Failure> {
        Tree::<XmlParser>::meanings(&Options::read_with_paths(settings)?)
    }

    fn read(answer: &mut Answer, settings: &Settings, findings: &mut Findings) -> Result<FileKind, Failure> {
        let options = Options::read_with_paths(settings)?;
        answer_fields::read(&Tree::<XmlParser>::new(answer, &options), &options, findings)
    }
}

waybill_guest::export_answers!(XmlAnswers);
