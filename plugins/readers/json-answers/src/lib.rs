//! A reader of JSON and of JSON lines. The crate `answer-fields` has its settings and makes its findings.

#[cfg(test)]
mod fuzz;
mod lexer;
mod parser;
#[cfg(test)]
mod tests;

use answer_fields::Options;
use answer_fields::tree::Tree;
use waybill_guest::answers::{Answer, AnswerReader, FileKind, Findings, Meaning, Notation, Settings};
use waybill_guest::{Declaration, Failure};

use crate::parser::JsonParser;

struct JsonAnswers;

impl AnswerReader for JsonAnswers {
    fn settings() -> Option<Vec<Declaration>> {
        Some(Options::declared())
    }

    fn meanings(settings: &Settings) -> Result<Vec<Meaning>, Failure> {
        Tree::<JsonParser>::meanings(&Options::read_with_paths(settings)?)
    }

    fn read(answer: &mut Answer, settings: &Settings, findings: &mut Findings) -> Result<FileKind, Failure> {
        let options = Options::read_with_paths(settings)?;
        findings.set_notation(Notation::Json)?;
        answer_fields::read(&Tree::<JsonParser>::new(answer, &options), &options, findings)
    }
}

waybill_guest::export_answers!(JsonAnswers);
