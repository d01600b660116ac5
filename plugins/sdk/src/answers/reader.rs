//! The answers world as a trait, and the adapter from the generated trait to it.

use std::marker::PhantomData;
use std::rc::Rc;

use super::findings::Call;
use super::{Answer, FileKind, Findings, Meaning, Settings};
use crate::bindings::answers::waybill::partner::{findings, input};
use crate::panics::report_panics;
use crate::{Declaration, Failure, Setting, bindings};

/// Reads one of the partner's answers.
pub trait AnswerReader {
    /// The settings that it reads from `[answers.options]`. The host refuses a bundle with others.
    fn settings() -> Option<Vec<Declaration>> {
        Some(Vec::new())
    }

    /// The format's words for its results. It is called when the bundle is loaded, so it also judges the settings.
    fn meanings(settings: &Settings) -> Result<Vec<Meaning>, Failure>;

    /// Reads the whole answer, and reports every statement in it. After a failure nothing of it counts.
    fn read(answer: &mut Answer, settings: &Settings, findings: &mut Findings) -> Result<FileKind, Failure>;
}

/// The generated trait of the answers world, over [`AnswerReader`].
pub struct AnswersExport<R>(PhantomData<R>);

impl<R: AnswerReader> bindings::answers::Guest for AnswersExport<R> {
    fn declare() -> Option<Vec<Declaration>> {
        report_panics();
        R::settings()
    }

    fn meanings(settings: Vec<Setting>) -> Result<Vec<Meaning>, Failure> {
        report_panics();
        R::meanings(&Settings::from(settings))
    }

    fn read_answer(name: String, settings: Vec<Setting>) -> Result<FileKind, Failure> {
        report_panics();
        let answer = Answer::new(name, input::size().unwrap_or_default(), Rc::new(input::read));
        let sink = |call: Call<'_>| match call {
            Call::Report(found) => findings::report(found),
            Call::KeepText(text) => findings::keep_text(text),
            Call::StopAt { offset, is_after_trailer } => findings::stop_at(offset, is_after_trailer),
        };
        let findings = Findings::new(&answer, Box::new(sink));
        run::<R>(answer, &Settings::from(settings), findings)
    }
}

pub(super) fn run<R: AnswerReader>(
    mut answer: Answer,
    settings: &Settings,
    mut findings: Findings,
) -> Result<FileKind, Failure> {
    let kind = R::read(&mut answer, settings, &mut findings);
    let first_unread = answer.first_unread();
    // The host's own failure says more than what a parser made of it, and a parser may have taken it for the file's end.
    let kind = answer.into_failure().map_or(kind, Err)?;
    findings.finish(first_unread).map(|()| kind)
}
