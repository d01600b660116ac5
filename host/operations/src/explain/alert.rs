//! What the latest look found that a person should hear first. It leads the status and the advice.

use waybill_rules::job::model::Job;
use waybill_rules::job::status::Status;
use waybill_rules::job::verdict::{ANOTHER_FILE, GONE_EARLY};
use waybill_store::AttemptEvent;

use super::evidence::evidence;
use super::step::Step;
use crate::words::{bounded, stopped};

/// Most characters of a server's words.
const WORDS: usize = 400;

#[derive(Debug, Clone)]
pub enum Alert {
    /// The file of a Completed job is not as it was delivered.
    FileChanged(&'static str),
    /// The partner may have answered; why we do not know.
    AnswerUnknown(String),
}

impl Alert {
    /// `overdue`: whether the last check for an answer is still due after its time; none where no answer is awaited.
    pub(crate) fn of(job: &Job, events: &[AttemptEvent], overdue: Option<bool>) -> Option<Self> {
        let mut own = events.iter().rev().filter(|event| Some(event.attempt) == job.attempt);
        let latest = own.find_map(|event| evidence(event)?.look().cloned())?;
        let changed =
            [ANOTHER_FILE, GONE_EARLY].into_iter().find(|text| latest.differences.iter().any(|one| one == text));
        if let Some(text) = changed.filter(|_| job.status == Status::Completed) {
            return Some(Self::FileChanged(text));
        }
        let overdue = overdue?;
        let why = latest.unread.or(latest.not_understood.into_iter().next());
        let why = why.or(overdue.then(|| "its time is over, and the check for it is still due".to_owned()))?;
        Some(Self::AnswerUnknown(stopped(&bounded(&why, WORDS))))
    }

    pub(crate) fn sentence(&self) -> String {
        match self {
            Self::FileChanged(text) => format!("ALERT: {text}"),
            Self::AnswerUnknown(why) => format!("ALERT: The partner's answer is not known: {why}"),
        }
    }

    pub(super) fn step(&self) -> Step {
        Step::elsewhere(match self {
            Self::FileChanged(_) => {
                "Ask the partner whether they received the whole file, and what happened to it since."
            }
            Self::AnswerUnknown(_) => "Read their answer yourself, or ask them for it: it may be a refusal.",
        })
    }
}
