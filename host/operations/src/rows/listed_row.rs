//! One line of the table of rows.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;
use waybill_rules::answers::AnswerResult;
use waybill_rules::answers::codes::without_code;
use waybill_rules::answers::mentions::MENTIONED;
use waybill_store::Timestamp;
use waybill_store::answers::read::{RefusalDecision, RowVerdict, VerdictSubject};
use waybill_store::rows::lists::{RowInLedger, WriteOff};
use waybill_store::rows::owed::{RowStanding, WhyOwed};
use waybill_store::rows::search::InvalidRow;

use super::keys::Key;
use crate::answers::{doubts_about, verdict_in_words};
use crate::text::row_words::why_owed;

/// What has become of a row.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum RowOutcome {
    Accepted,
    Delivered,
    DeliveredTwice,
    Refused,
    Returned,
    /// The partner has its file, and has not decided on the row.
    Pending,
    /// An answer that may be about it waits for a person.
    NeedsDecision,
    Owed,
    OnItsWay,
    Unconfirmed,
    /// A person has skipped it or written it off.
    WrittenOff,
    #[default]
    NotSent,
}

impl RowOutcome {
    pub(super) fn of(standing: RowStanding, verdict: Option<AnswerResult>) -> Self {
        match standing {
            RowStanding::Delivered if verdict == Some(AnswerResult::Accepted) => Self::Accepted,
            RowStanding::Delivered => Self::Delivered,
            RowStanding::OnItsWay => Self::OnItsWay,
            RowStanding::InDoubt => Self::Unconfirmed,
            RowStanding::Refused => Self::Refused,
            RowStanding::Owed => Self::Owed,
            RowStanding::WrittenOff => Self::WrittenOff,
            RowStanding::NotOnRecord => Self::NotSent,
        }
    }

    pub(super) const fn was_sent(self) -> bool {
        !matches!(self, Self::Owed | Self::OnItsWay | Self::Unconfirmed | Self::WrittenOff | Self::NotSent)
    }

    pub const fn in_words(self) -> &'static str {
        match self {
            Self::Accepted => "accepted",
            Self::Delivered => "delivered",
            Self::DeliveredTwice => "delivered twice",
            Self::Refused => "refused",
            Self::Returned => "returned",
            Self::Pending => "pending",
            Self::NeedsDecision => "needs a decision",
            Self::Owed => "owed",
            Self::OnItsWay => "on the way",
            Self::Unconfirmed => "unconfirmed",
            Self::WrittenOff => "written off",
            Self::NotSent => "not sent",
        }
    }
}

/// A row, or one refusal of a row. Only the role downloader gets its amount and its reason.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts for clients")]
pub struct ListedRow {
    /// Its id in the ledger. Null for a whole file, a group of rows, and a row that the ledger does not know.
    pub id: Option<Uuid>,
    /// False for a whole file or a group of rows.
    pub is_row: bool,
    pub destination: Uuid,
    pub query: String,
    /// The job that had it in its file, or else found it. Retry and give-up take its `id` at this job.
    pub job: Option<Uuid>,
    /// When it was refused, in a list of refusals, or written off, in a list of write-offs. Otherwise when it was sent or found.
    pub at: Option<Timestamp>,
    /// The values of its row key, if they are known without asking the source.
    pub key: Vec<String>,
    /// Its key, or else what the partner calls it.
    pub name: String,
    /// An exact decimal.
    pub amount: Option<String>,
    pub currency: String,
    pub outcome: RowOutcome,
    /// What has become of its refusal.
    pub decision: Option<RefusalDecision>,
    pub why_owed: Option<WhyOwed>,
    pub write_off: Option<WriteOff>,
    /// All that in a few words, such as `refused (RJCT), written off`.
    pub status: String,
    /// What speaks against the outcome, such as `also accepted`. The status ends with these.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub doubts: Vec<String>,
    pub code: String,
    /// Empty unless the code is a known one.
    pub meaning: String,
    /// The words of the partner or the builder.
    pub reason: String,
    pub can_retry: bool,
    pub can_give_up: bool,
    /// The partner says that it already has the row.
    pub is_duplicate: bool,
}

impl ListedRow {
    /// `keys` has the keys that are known, by the ids of their rows.
    pub(super) fn refused(row: &RowVerdict, destination: Uuid, keys: &BTreeMap<Uuid, Key>) -> Self {
        let (name, status) = verdict_in_words(row);
        let (code, meaning) = row.reason_code.clone().map_or_else(
            || (if row.code == MENTIONED { String::new() } else { row.code.clone() }, String::new()),
            |known| (known.code, known.meaning),
        );
        let is_unnamed = row.id.is_some() && row.key.is_none() && row.row_key.is_none();
        Self {
            id: row.id,
            is_row: row.about == VerdictSubject::Row,
            destination,
            query: row.query.clone().unwrap_or_default(),
            job: Some(row.job),
            at: row.seen_at,
            key: row.id.and_then(|id| keys.get(&id)).cloned().unwrap_or_default(),
            name: if is_unnamed { String::new() } else { name },
            amount: row.amount.clone(),
            currency: row.currency.clone().unwrap_or_default(),
            outcome: match row.result {
                AnswerResult::Refused if row.is_return => RowOutcome::Returned,
                AnswerResult::Refused | AnswerResult::PartlyAccepted => RowOutcome::Refused,
                AnswerResult::Received | AnswerResult::Accepted => RowOutcome::Pending,
            },
            decision: row.decision,
            why_owed: None,
            write_off: row.write_off.clone(),
            status,
            doubts: doubts_about(row).map(str::to_owned).collect(),
            reason: without_code(row.reason.as_deref().unwrap_or_default(), row.reason_code.as_ref()).to_owned(),
            code,
            meaning,
            can_retry: row.awaits_decision,
            can_give_up: row.awaits_decision,
            is_duplicate: row.is_duplicate,
        }
    }

    pub(super) fn invalid(row: &InvalidRow, destination: Uuid) -> Self {
        let key = row.key.clone().unwrap_or_default();
        Self {
            id: Some(row.id),
            is_row: true,
            destination,
            name: key.join(", "),
            key,
            status: owed_in_words(WhyOwed::Bad),
            reason: row.cause.clone().unwrap_or_default(),
            ..Self::default()
        }
    }

    pub(super) fn in_ledger(row: RowInLedger) -> Self {
        let (key, outcome) = (row.key.unwrap_or_default(), RowOutcome::of(row.standing, row.verdict));
        Self {
            id: Some(row.id),
            is_row: true,
            destination: row.destination,
            query: row.query,
            job: row.job,
            at: Some(row.found_at),
            name: key.join(", "),
            key,
            amount: row.amount,
            currency: row.currency.unwrap_or_default(),
            outcome,
            why_owed: row.why,
            write_off: row.write_off,
            status: row.why.map_or_else(|| outcome.in_words().to_owned(), owed_in_words),
            reason: row.cause.unwrap_or_default(),
            can_give_up: row.job.is_some() && row.why.is_some_and(WhyOwed::needs_person),
            ..Self::default()
        }
    }

    /// The ledger stores no keys, so a row may have no name.
    pub fn shown_name(&self) -> &str {
        if self.name.is_empty() { "(key not known)" } else { &self.name }
    }

    /// True if it waits for a person.
    pub fn is_open(&self) -> bool {
        self.decision == Some(RefusalDecision::Open) || self.why_owed.is_some_and(WhyOwed::needs_person)
    }

    /// The partner's code, or else why the row is owed. It may be empty.
    pub(super) fn cause(&self) -> &str {
        self.why_owed.map_or(self.code.as_str(), |why| why_owed(why))
    }

    /// Removes what only the role downloader may see.
    pub(super) fn remove_content(&mut self) {
        (self.key, self.amount, self.is_duplicate) = (Vec::new(), None, false);
        for text in [&mut self.name, &mut self.currency, &mut self.code, &mut self.meaning, &mut self.reason] {
            text.clear();
        }
        self.doubts.clear();
        self.outcome.in_words().clone_into(&mut self.status);
    }
}

fn owed_in_words(why: WhyOwed) -> String {
    if why == WhyOwed::Bad { "invalid, and not sent".to_owned() } else { why_owed(why).to_owned() }
}
