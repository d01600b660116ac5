//! Alerts from the latest check of the partner's server, which a person should read before a job's status and advice.

use waybill_rules::job::facts::Listing;
use waybill_rules::job::model::Job;
use waybill_rules::job::read_back::{REMEDY, unconfirmed_read};
use waybill_rules::job::status::Status;
use waybill_rules::job::verdict::{ANOTHER_FILE, GONE_EARLY, PUBLISH_UNDONE, REAPPEARED};
use waybill_store::AttemptEvent;
use waybill_store::attention::problems::ProblemOfDelivery;

use super::evidence::evidence;
use super::step::Step;
use crate::text::words::{bounded, stopped};

/// The most characters that are quoted from a server.
const WORDS: usize = 400;
/// Replaces [`GONE_EARLY`] if the host read the file back, because a server may remove a file some time after it was read.
const GONE_AFTER_READ_BACK: &str = "The delivered file is gone, although the partner agreed to keep it for longer. Waybill had read it back: if their server removes a file some time after its download, that is the cause, and `read_back_mib = 0` prevents it.";
const CHANGES: [&str; 4] = [ANOTHER_FILE, GONE_EARLY, PUBLISH_UNDONE, REAPPEARED];
const CHANGED_EARLIER: &str = "An earlier check found the file gone or changed, so the delivery is disputed.";

#[derive(Debug, Clone)]
pub enum Alert {
    /// The file of a Completed job is not as it was delivered.
    FileChanged(&'static str),
    /// An earlier check found that, and its dispute is still open. Since then the file has come back, or a restore has
    /// lost the evidence.
    FileChangedEarlier,
    /// The file was there until we read it back.
    VanishedOnRead,
    /// The partner may have sent an acknowledgment. The text says why the host cannot tell.
    AnswerUnknown(String),
}

/// True if the problem is an open dispute about a file that a check found gone, changed or back.
pub(super) fn is_about_changed_file(problem: &ProblemOfDelivery) -> bool {
    problem.contradiction.as_deref().is_some_and(|why| CHANGES.contains(&why))
}

impl Alert {
    /// `overdue` says whether the final check for an acknowledgment is past its time and has not happened. It is `None`
    /// if no acknowledgment is awaited.
    pub(crate) fn of(job: &Job, events: &[AttemptEvent], overdue: Option<bool>) -> Option<Self> {
        let own = events.iter().filter(|event| Some(event.attempt) == job.attempt);
        let mut receipts: Vec<_> = own.filter_map(|event| evidence(event)?.look().cloned()).collect();
        let looks = || receipts.iter().filter_map(|receipt| receipt.look.as_ref());
        if job.status == Status::OutcomeUnknown && unconfirmed_read(looks()).is_some_and(Listing::vanished_on_read) {
            return Some(Self::VanishedOnRead);
        }
        let was_read_back = looks().any(|look| look.sha256.is_some());
        let latest = receipts.pop()?;
        let changed = CHANGES.into_iter().find(|text| latest.differences.iter().any(|one| one == text));
        if let Some(text) = changed.filter(|_| job.status == Status::Completed) {
            return Some(Self::FileChanged(if text == GONE_EARLY && was_read_back {
                GONE_AFTER_READ_BACK
            } else {
                text
            }));
        }
        let overdue = overdue?;
        let why = latest.unread.or(latest.not_understood.into_iter().next());
        let why = why.or(overdue.then(|| "the answer is due, but Waybill has not checked for it yet".to_owned()))?;
        Some(Self::AnswerUnknown(stopped(&bounded(&why, WORDS))))
    }

    /// The alert for an open dispute that the latest check does not explain.
    pub(super) fn of_dispute(job: &Job, problem: &ProblemOfDelivery) -> Option<Self> {
        (job.status == Status::Completed && is_about_changed_file(problem)).then_some(Self::FileChangedEarlier)
    }

    pub(crate) fn sentence(&self) -> String {
        match self {
            Self::FileChangedEarlier => format!("ALERT: {CHANGED_EARLIER}"),
            Self::FileChanged(text) => format!("ALERT: {text}"),
            Self::VanishedOnRead => "ALERT: The file was there, and vanished when Waybill read it back. The server may have counted our read as the partner's download.".to_owned(),
            Self::AnswerUnknown(why) => format!("ALERT: The partner's answer is not known: {why}"),
        }
    }

    /// Like [`Self::sentence`], without the details.
    pub(super) fn in_short(&self) -> String {
        match self {
            Self::FileChanged(text) if *text == ANOTHER_FILE => {
                "The partner's server now has a different file with the same name."
            }
            Self::FileChanged(text) if *text == PUBLISH_UNDONE => {
                "The file is gone, and the partner's server has probably lost power just after the delivery."
            }
            Self::FileChanged(text) if *text == REAPPEARED => REAPPEARED,
            Self::FileChanged(_) => "The file is gone, although the partner agreed to keep it for longer.",
            Self::FileChangedEarlier => CHANGED_EARLIER,
            Self::VanishedOnRead => {
                "The file disappeared when Waybill downloaded it for verification. The server \
                 may have counted that as the partner's download."
            }
            Self::AnswerUnknown(_) => "The partner's answer is not known, and may be a refusal.",
        }
        .to_owned()
    }

    /// `after_loss` says what is left to do once the file is settled as lost, if it cannot be retried then.
    pub(super) fn step(&self, after_loss: Option<&str>) -> Step {
        match self {
            Self::FileChanged(_) | Self::FileChangedEarlier => Step::elsewhere(&format!(
                "Ask the partner whether they received the whole file. If they did, add their answer by hand. If they \
                 did not, settle the job as not delivered. {}",
                after_loss.unwrap_or("It can then be sent again. Giving it up sends nothing.")
            )),
            Self::VanishedOnRead => Step::elsewhere(&format!(
                "If their server removes a file once it is downloaded, {REMEDY}, before anything else is sent."
            )),
            Self::AnswerUnknown(_) => {
                Step::elsewhere("Read their answer yourself, or ask them for it: it may be a refusal.")
            }
        }
    }
}
