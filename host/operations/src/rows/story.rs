//! The timeline ("story") of one row: its files, the partner's answers and people's decisions in order, and then the
//! next step.

use std::collections::HashMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;
use waybill_rules::answers::AnswerResult;
use waybill_rules::answers::codes::{self, ReasonCode};
use waybill_rules::answers::mentions::MENTIONED;
use waybill_rules::stored_text::split_remark_on_amounts;
use waybill_store::Timestamp;
use waybill_store::answers::read::VerdictOfRow;
use waybill_store::answers::summaries::{SilenceState, Standing};
use waybill_store::decisions::{Decision, DecisionKind};
use waybill_store::rows::ledgers::JobWithRow;
use waybill_store::rows::owed::{RowStanding, WhyOwed};
use waybill_store::rows::search::{RowFacts, RowFinding};

use super::history::{RowEvent, RowState, doubt_in_words, result_in_words};
use super::problems::allows_decision_by_row;
use crate::answers::standing::Standings;
use crate::explain::RowPlans;
use crate::text::decisions::{self, with_reason};
use crate::text::row_words::{ADVICE_ON_MISSING_ROWS, why_owed};
use crate::text::words::bounded;
use crate::verbs::wording;

const WRITTEN_OFF_AND_ACCEPTED: &str = "It was written off, but the partner has also accepted it. Ask them whether they \
    processed it. If you settled it another way, they may have it twice.";

/// One thing that happened to a row.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct StoryEntry {
    pub kind: StoryKind,
    pub at: Timestamp,
    /// The entry in words, without its time.
    pub sentence: String,
    pub job: Option<Uuid>,
    /// The partner's answer that says this.
    pub answer: Option<Uuid>,
    /// The words of the partner, or of the builder that fails on the row. Only the role downloader gets them and the code.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub quoted: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason_code: Option<ReasonCode>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum StoryKind {
    File,
    Answer,
    Refusal,
    Return,
    /// A record that may be about the row, such as a possible return.
    Unmatched,
    Decision,
    /// It was found, and left out of the file.
    LeftOut,
}

/// The one thing to do about a row.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "RowNextStep")]
pub struct NextStep {
    pub advice: String,
    /// The job at which it is done.
    pub job: Option<Uuid>,
    /// The answer that must be matched or dismissed.
    pub answer: Option<Uuid>,
    /// The job's retry and give-up take this row's id in `row_ids`.
    pub can_retry: bool,
    pub can_give_up: bool,
}

impl StoryEntry {
    fn new(kind: StoryKind, at: Timestamp, job: Option<Uuid>, sentence: String) -> Self {
        Self { kind, at, sentence, job, answer: None, quoted: None, reason_code: None }
    }

    /// The meaning of the partner's code, and the words that came with it.
    pub fn details(&self) -> Option<String> {
        let meaning = self.reason_code.as_ref().map(|known| format!("{}: {}", known.code, known.meaning));
        let (theirs, ours) = split_remark_on_amounts(self.quoted.as_deref().unwrap_or_default());
        let quoted = Some(codes::without_code(theirs, self.reason_code.as_ref())).filter(|words| !words.is_empty());
        let ours = ours.map(|remark| crate::text::words::sentence(&bounded(remark, 800)));
        let by = if self.kind == StoryKind::LeftOut { "The error" } else { "Their words" };
        let quoted = quoted.map(|words| format!("{by}: “{}”", bounded(words, 800)));
        meaning.into_iter().chain(quoted).chain(ours).reduce(|meaning, quoted| format!("{meaning} {quoted}"))
    }
}

/// Everything that is known about one row.
pub(super) struct Sources<'a> {
    pub standing: RowStanding,
    /// The job that has the row's latest version.
    pub job: Option<Uuid>,
    /// What has become of that job's file.
    pub carrier: Option<&'a JobWithRow>,
    pub facts: &'a RowFacts,
    /// Its files, and the decisions to skip it or send it again, without the partner's answers.
    pub history: &'a [RowEvent],
    pub verdicts: &'a HashMap<Uuid, VerdictOfRow>,
    pub standings: &'a Standings,
    pub decisions: &'a [Decision],
}

impl Sources<'_> {
    pub fn story(&self) -> Vec<StoryEntry> {
        let mut story: Vec<_> = self.history.iter().map(entry_of).collect();
        story.extend(self.facts.findings.iter().filter(|one| self.verdicts.contains_key(&one.job)).map(finding));
        for job in self.history.iter().filter_map(|event| event.job) {
            story.extend(self.acceptance_before_return(job));
            story.extend(self.answer_to_file(job));
            story.extend(self.unmatched(job));
        }
        if let Some(owed) = self.facts.owed.as_ref().filter(|owed| owed.why == WhyOwed::Bad || story.is_empty()) {
            // A row that was to be sent again and is invalid now keeps the batch of its first file, whose time would be
            // too early.
            let at = story.iter().map(|entry| entry.at).fold(owed.found_at, Timestamp::max);
            let sentence = format!("It was found, but not sent, because it is {}.", why_owed(owed.why));
            story.push(StoryEntry {
                quoted: owed.cause.clone(),
                ..StoryEntry::new(StoryKind::LeftOut, at, owed.job, sentence)
            });
        }
        story.sort_by_key(|entry| entry.at);
        for decision in self.decisions {
            if let Some(sentence) = self.decision_in_words(decision, &story) {
                let place = story.partition_point(|entry| entry.at <= decision.at);
                story.insert(place, StoryEntry::new(StoryKind::Decision, decision.at, Some(decision.job), sentence));
            }
        }
        story
    }

    /// What the answers say of the row without naming it, or in a notice.
    fn answer_to_file(&self, job: Uuid) -> Option<StoryEntry> {
        let verdict = self.verdicts.get(&job)?;
        let is_named = |one: &RowFinding| one.job == job && Some(one.result) == verdict.result;
        if self.facts.findings.iter().any(is_named) && !verdict.has_notice {
            return None;
        }
        let silence = verdict.silence.filter(|one| one.state == SilenceState::Accepted).map(|one| one.until);
        let latest = self.standings.of_file(job)?.answered_at;
        let at = match verdict.result {
            Some(AnswerResult::Accepted) => verdict.accepted_at.or(silence).or(latest)?,
            Some(AnswerResult::Refused) => latest?,
            _ => silence.or(latest)?,
        };
        let kind = if verdict.result == Some(AnswerResult::Refused) { StoryKind::Refusal } else { StoryKind::Answer };
        Some(StoryEntry {
            quoted: verdict.reason.clone(),
            ..StoryEntry::new(kind, at, Some(job), result_in_words(verdict)?)
        })
    }

    /// The acceptance of a payment that was returned later, unless a finding about the row already tells of it.
    fn acceptance_before_return(&self, job: Uuid) -> Option<StoryEntry> {
        let findings = || self.facts.findings.iter().filter(|one| one.job == job);
        let is_untold = findings().any(|one| one.is_return && one.result == AnswerResult::Refused)
            && !findings().any(|one| one.result == AnswerResult::Accepted);
        let at = self.verdicts.get(&job)?.accepted_at.filter(|_| is_untold)?;
        Some(StoryEntry::new(StoryKind::Answer, at, Some(job), "The partner accepted it.".to_owned()))
    }

    fn unmatched(&self, job: Uuid) -> Option<StoryEntry> {
        let verdict = self.verdicts.get(&job)?;
        let record = verdict.unmatched.as_ref()?;
        let entry = StoryEntry::new(StoryKind::Unmatched, record.seen_at?, Some(job), doubt_in_words(verdict)?);
        let names = record.quoted.iter().filter(|names| !names.is_empty()).map(|names| names.join(", "));
        let quoted = names.chain(record.reason.clone()).reduce(|names, reason| format!("{names}: {reason}"));
        Some(StoryEntry { answer: Some(record.answer), quoted, ..entry })
    }

    /// `None` if the decision was about other rows of the job. `story` has everything that happened before it.
    fn decision_in_words(&self, decision: &Decision, story: &[StoryEntry]) -> Option<String> {
        let is_delivered = |event: &RowEvent| event.job == Some(decision.job) && event.state == RowState::Delivered;
        match decision.kind {
            // The ledger has these decisions for exactly the rows that they covered.
            DecisionKind::RetriedRows
            | DecisionKind::ResentRows
            | DecisionKind::WroteOffRows
            | DecisionKind::Checked => None,
            // The partner may have this row after all, so the decision is told as one about the delivery.
            DecisionKind::GaveUp if self.standing == RowStanding::InDoubt => Some(decisions::in_words(decision)),
            DecisionKind::GaveUp if self.history.iter().any(is_delivered) => {
                let earlier = story.iter().rev().filter(|entry| entry.at < decision.at);
                let mut relevant = earlier
                    .filter(|entry| matches!(entry.kind, StoryKind::Refusal | StoryKind::Return | StoryKind::Decision));
                let is_second_copy = self.standing == RowStanding::Delivered && self.job == Some(decision.job);
                let was_open = relevant.next().is_some_and(|last| {
                    last.kind != StoryKind::Decision && last.job == Some(decision.job) && !is_second_copy
                });
                was_open.then(|| with_reason(&decision.by, "wrote it off", decision.reason.as_deref()))
            }
            DecisionKind::Approved
            | DecisionKind::Refused
            | DecisionKind::Canceled
            | DecisionKind::GaveUp
            | DecisionKind::Settled
            | DecisionKind::Retried
            | DecisionKind::Resent => Some(decisions::in_words(decision)),
        }
    }

    /// The job at which a person can retry or give up this row alone.
    pub fn job_to_decide_at(&self) -> Option<Uuid> {
        let owed = self.facts.owed.as_ref().filter(|owed| owed.why.needs_person());
        if self.standing == RowStanding::Refused { self.job } else { owed?.job }
    }

    /// `None` if the row needs nobody, and nothing more is going to happen. `plans` are those at [`Self::job_to_decide_at`].
    pub fn next_step(&self, plans: Option<&RowPlans>) -> Option<NextStep> {
        let can_give_up = plans.is_some_and(|plans| plans.can_write_off);
        let step = |advice: &str, job| Some(NextStep { advice: advice.to_owned(), job, ..NextStep::default() });
        if let Some(record) = self.verdicts.values().find_map(|verdict| verdict.unmatched.as_ref()) {
            let advice = "Review the partner's answer, and match it if it is about this row. Otherwise dismiss it.";
            return Some(NextStep { answer: Some(record.answer), ..step(advice, None)? });
        }
        let last_job = self.history.iter().rev().find_map(|event| event.job);
        match (self.standing, &self.facts.owed) {
            (RowStanding::Refused, _) => Some(self.after_refusal(self.job?, plans?)),
            (RowStanding::Owed, Some(owed)) if owed.why == WhyOwed::Bad => {
                let advice = "Correct the row in your database, and it goes into the next file. If it must not be sent, give it up.";
                Some(NextStep { can_give_up, ..step(advice, owed.job)? })
            }
            (RowStanding::Owed, Some(owed)) if owed.why == WhyOwed::Missing && owed.job.is_some() => {
                step(&format!("It is {}. {ADVICE_ON_MISSING_ROWS}", why_owed(owed.why)), owed.job)
            }
            (RowStanding::Owed | RowStanding::InDoubt, Some(owed)) if owed.why.needs_person() => {
                let place = if owed.job.is_some() { "its job" } else { "the partner's balance" };
                let or_else = if can_give_up { " If only this row must not be sent, give it up." } else { "" };
                let advice =
                    format!("It is {}, so it is not sent until you decide. See {place}.{or_else}", why_owed(owed.why));
                Some(NextStep { can_give_up, ..step(&advice, owed.job)? })
            }
            (RowStanding::Owed, _) => step(
                "Wait for the next file, which has the row if the query returns it and no row that it belongs to needs \
                 a decision. Do not send it another way: the partner would get it twice.",
                last_job,
            ),
            (RowStanding::OnItsWay, _) => {
                step("Its file has not arrived yet. Its job shows what it is waiting for.", self.job)
            }
            (RowStanding::InDoubt, _) if self.was_given_up_before_acceptance() => {
                step(WRITTEN_OFF_AND_ACCEPTED, self.job)
            }
            (RowStanding::InDoubt, _) => step(
                &format!("{} Until you know, do not send it another way: they could get it twice.", self.question()),
                self.job,
            ),
            (RowStanding::NotOnRecord, _) if self.facts.is_withdrawn => {
                step("It is sent if the query returns it again. Skip it before you settle it another way.", None)
            }
            (RowStanding::WrittenOff, _) if self.verdicts.values().any(|verdict| verdict.is_disputed) => {
                step(WRITTEN_OFF_AND_ACCEPTED, last_job)
            }
            (RowStanding::Delivered | RowStanding::WrittenOff | RowStanding::NotOnRecord, _) => None,
        }
    }

    fn was_given_up_before_acceptance(&self) -> bool {
        let Some((job, verdict)) = self.job.and_then(|job| self.verdicts.get_key_value(&job)) else { return false };
        let is_earlier = |one: &Decision| verdict.accepted_at.is_some_and(|accepted_at| one.at < accepted_at);
        self.decisions.iter().any(|one| one.job == *job && one.kind == DecisionKind::GaveUp && is_earlier(one))
    }

    /// What to ask about a row that is in doubt, and what to do with the reply. Only a job whose outcome is unknown can
    /// be settled.
    fn question(&self) -> String {
        match self.carrier {
            Some(file) if file.is_unconfirmed => format!(
                "Ask the partner whether they have processed this file without the rest of its set. If they have, \
                 record that with `waybill answer add --job {} --result accepted --reason WHY`. Otherwise see its job.",
                file.job
            ),
            Some(file) if file.status == "Completed" => {
                "Ask the partner whether they have processed it. If they have not, send it again with `waybill row \
                 resend`."
                    .to_owned()
            }
            _ => "Ask the partner whether they have it, and record the answer at its job.".to_owned(),
        }
    }

    fn after_refusal(&self, job: Uuid, plans: &RowPlans) -> NextStep {
        let file = self.standings.of_file(job);
        let advice = match &plans.retry {
            _ if !file.is_some_and(Standing::can_decide_by_row) => "Decide at its job, which says what to check first.",
            Err(why) => wording::obstacle(*why),
            Ok(plan) if plan.duplicates > 0 => {
                "The partner calls it a duplicate, so ask whether they have processed it before. If they have, give it \
                 up. Retry it only if they have not."
            }
            Ok(_) => "Correct the row in your database, then retry it. If it is no longer needed, give it up.",
        };
        let can_decide = allows_decision_by_row(file);
        NextStep {
            advice: advice.to_owned(),
            job: Some(job),
            answer: None,
            can_retry: can_decide && plans.retry.as_ref().is_ok_and(|plan| !plan.steps.is_empty()),
            can_give_up: can_decide && plans.can_write_off,
        }
    }
}

fn entry_of(event: &RowEvent) -> StoryEntry {
    let kind = if event.job.is_some() { StoryKind::File } else { StoryKind::Decision };
    StoryEntry::new(kind, event.at, event.job, event.sentence.clone())
}

fn finding(said: &RowFinding) -> StoryEntry {
    let (kind, what) = match said.result {
        AnswerResult::Refused if said.is_return => (StoryKind::Return, "returned it"),
        AnswerResult::Refused => (StoryKind::Refusal, "refused it"),
        AnswerResult::Accepted => (StoryKind::Answer, "accepted it"),
        _ if said.code == MENTIONED => (StoryKind::Answer, "mentioned it without a result"),
        AnswerResult::Received | AnswerResult::PartlyAccepted => {
            (StoryKind::Answer, "received it, and had not decided yet")
        }
    };
    let is_plain = said.code.is_empty() || said.code == MENTIONED || what.starts_with(&said.code.to_lowercase());
    let code = if is_plain { String::new() } else { format!(" ({})", bounded(&said.code, 100)) };
    let sentence = format!("In the answer {}, the partner {what}{code}.", bounded(&said.answer_name, 200));
    StoryEntry {
        answer: Some(said.answer),
        quoted: said.reason.clone(),
        reason_code: codes::explain(said.reader.as_deref(), &said.code, said.reason.as_deref()),
        ..StoryEntry::new(kind, said.at, Some(said.job), sentence)
    }
}
