//! Reads the combined result of all answers to a job, as it is shown to people. It has none of an answer's content, so
//! every database role may read it.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use sqlx::types::Json;
use uuid::Uuid;
use waybill_rules::answers::AnswerResult;

use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::statement::run;
use crate::database::timestamp::Timestamp;

/// The status of a file, or a set of files, according to the partner's answers.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts for clients")]
pub struct Standing {
    /// In a few words, such as `1,998 of 2,000 accepted`.
    pub summary: String,
    /// Null until the partner has answered.
    pub result: Option<AnswerResult>,
    /// The rows that were sent, if a builder has counted them.
    pub rows: Option<u64>,
    /// Null if the answers do not show how many.
    pub accepted_rows: Option<u64>,
    /// The rows that the answers name and refuse.
    pub refused_rows: u64,
    /// How many of the refused rows are payments that the bank has returned.
    pub returned_rows: u64,
    /// The refused groups, such as blocks of payments, whose rows the answers do not name.
    pub refused_groups: u64,
    /// How many of the refused rows are marked to be sent again, or were sent again.
    pub released_rows: u64,
    /// How many of the refused rows a person has written off.
    pub written_off_rows: u64,
    /// How many of the refused rows still count as sent by this file, and are not disputed.
    pub undecided_rows: u64,
    /// Some refused rows still count as sent, and a person can have them sent again.
    pub has_rows_to_release: bool,
    /// The partner names the refused rows by labels or numbers that may point to other rows, so only a person can resend them, by key.
    pub has_doubtful_labels: bool,
    /// That doubt comes from a change of the setting `row_numbers`. Otherwise only some rows of the file have a label.
    pub is_numbered_differently: bool,
    /// The database has lost commits since the file was sent, so it cannot tell whether the refused rows were sent
    /// again.
    pub may_have_left_again: bool,
    /// An answer has accepted the whole file, whatever later ones say.
    pub was_accepted: bool,
    /// The answers name something that is refused, or not decided yet.
    pub has_rows_to_list: bool,
    /// The partner has both refused and accepted the file, or a row in it.
    pub is_disputed: bool,
    /// The partner counts fewer rows than the file had, or more refusals than it names.
    pub counts_disagree: bool,
    /// The result is `partly_accepted` only because a part is refused. No answer says that the rest was accepted.
    pub shows_no_acceptance: bool,
    /// The file is partly accepted, and what was refused is neither marked to be sent again nor written off.
    pub needs_person: bool,
    /// The name of the latest answer that changed this status.
    pub answer: Option<String>,
    pub answered_at: Option<Timestamp>,
    /// The people who have uploaded or recorded some of its answers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub added_by: Option<String>,
    /// The end of the agreed period. Null once the partner has decided.
    pub awaited_until: Option<Timestamp>,
    pub period_seconds: Option<u64>,
    /// That period has ended without a decision.
    pub is_overdue: bool,
    /// Present where silence is agreed to mean acceptance, and nothing else leaves the unnamed rows in doubt. `result` and
    /// `accepted_rows` have only what the partner has said.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub silence: Option<Silence>,
    /// The number of notices: remarks that refuse nothing, but ask a person to review the file or a row.
    pub notices: u64,
    /// The first answer with such a notice that nobody has dismissed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub answer_with_notices: Option<Uuid>,
    /// An answer that a changed reader has read differently. No refused row is sent again until it is dismissed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub answer_with_differences: Option<Uuid>,
    /// The job's history may have answers as an earlier reading understood them, which no longer count.
    pub was_read_differently: bool,
    /// An answer has something unclear that may be about any row, so the rows that it does not name stay undecided.
    pub has_unplaced_doubts: bool,
    /// How many of the refusals quote an identifier that no row of the file has.
    pub unknown_rows: u64,
    /// How many parts of answers may be about this file, and wait for a person to match or dismiss them. The other counts
    /// do not include them.
    pub unmatched_parts: u64,
    /// How many of those parts may be returned payments.
    pub possible_returns: u64,
    /// How many rows those parts list because the answer mentions them, although its reader has reported nothing about them.
    pub unreported_rows: u64,
    /// The first answer with such a part.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unmatched_answer: Option<Uuid>,
}

/// What the partner's silence means for the rows that no answer names.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub struct Silence {
    pub state: SilenceState,
    /// The end of the period for refusals.
    pub until: Timestamp,
}

/// Whether silence counts as acceptance. If the files of a set differ, the set has the state that is listed last.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum SilenceState {
    /// The rows count as accepted, until an answer refuses them.
    Accepted,
    /// The period has ended, but not all answers have been fetched, read and matched since.
    Unconfirmed,
    /// The period has not ended.
    Open,
    /// Silence will never count, because a restore or a failover may have lost a refusal.
    Lost,
}

impl Standing {
    /// True if refused rows can be retried, and it is certain which rows they are.
    pub const fn can_decide_by_row(&self) -> bool {
        self.has_rows_to_release && !self.has_doubtful_labels
    }

    /// What the partner has done with the rows that `refused_rows` counts, as a past participle.
    pub const fn refused_or_returned(&self) -> &'static str {
        match self.returned_rows {
            0 => "refused",
            returned if returned >= self.refused_rows => "returned",
            _ => "refused or returned",
        }
    }

    pub fn is_accepted_by_silence(&self) -> bool {
        self.silence.is_some_and(|silence| silence.state == SilenceState::Accepted)
    }

    /// True if there is something to report other than that an answer is still awaited.
    pub const fn has_news(&self) -> bool {
        self.result.is_some() || self.silence.is_some() || self.unmatched_parts > 0
    }
}

/// The status of one file according to the partner's answers.
#[derive(Debug, Deserialize)]
pub struct FileStanding {
    /// The job that was asked about.
    pub asked: Uuid,
    /// That job, or another of its set.
    pub job: Uuid,
    pub standing: Standing,
}

/// Reads the answer status of each job's file, or of each file of its set. A file that has no answer and awaits none is
/// left out.
///
/// The caller must have checked that the jobs belong to its tenant, and fills in each `summary`.
pub async fn read(pool: &Pool, jobs: &[Uuid]) -> Result<Vec<FileStanding>, StoreError> {
    let query = sqlx::query_file_scalar!("src/answers/summaries.sql", jobs);
    Ok(run!(pool, "standings", query.fetch_all)?.into_iter().map(|Json(file)| file).collect())
}
