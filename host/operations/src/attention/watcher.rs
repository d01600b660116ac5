//! The watcher notices expected files that have no job, and announces problems, findings and their ends.
//!
//! It changes no job. Any number of hosts can run it: each of its writes repeats what was checked, so everything is
//! announced once. Pages, the doctor and the metrics do not depend on it to know that a delivery has gone wrong.

use std::time::Duration;

use serde_json::json;
use waybill_rules::ids::{JobId, TenantId};
use waybill_rules::job::model::Job;
use waybill_rules::job::status::Status;
use waybill_rules::stored_text::without_particulars;
use waybill_rules::zone::Zone;
use waybill_store::attention::problems::{self, FileState, Unannounced};
use waybill_store::attention::{conditions, expected_files, findings, incidents};
use waybill_store::{self as store, Pool, StoreError};

use super::states::{general_cause, label, no_job_for};
use crate::answers::standing::Standings;
use crate::doctor::Examination;
use crate::error::OperationError;
use crate::explain::{self, Cause, CauseKind};

/// The most problems that one run announces, so that a large outage does not delay a shutdown.
const MOST_PROBLEMS: u16 = 500;
/// An incident that keeps growing is announced after this many times [`Watcher::quiet`], and so is a finding that lasts
/// that long.
const LONGEST_WAIT: u32 = 4;
const NOT_AGAIN: &str = "Do not send the file again: they may have processed some of its rows.";

#[derive(Clone)]
pub struct Watcher {
    /// The pool of the database role for recovery.
    pub pool: Pool,
    /// An incident is announced once no problem has joined it for this long.
    pub quiet: Duration,
    /// An unknown outcome, or a retry whose failure was never announced, is announced once it has lasted for this long.
    pub unknown_for: Duration,
}

impl Watcher {
    pub async fn run_once(&self) -> Result<(), StoreError> {
        self.sync_expected_files().await?;
        for problem in problems::unannounced(&self.pool, self.unknown_for, MOST_PROBLEMS).await? {
            self.announce(&problem).await?;
        }
        incidents::announce(&self.pool, self.quiet, self.quiet.saturating_mul(LONGEST_WAIT)).await
    }

    /// Runs the doctor's checks, and records what they find.
    pub async fn examine(&self) -> Result<(), OperationError> {
        // The limit keeps a long history from delaying the checks after an upgrade.
        const MOST_STEPS: usize = 500;
        for _ in 0..MOST_STEPS {
            if !conditions::mark_overdue_answers(&self.pool).await? {
                break;
            }
        }
        let mut examination = Examination::read(&self.pool).await?;
        let old_snoozes = examination.snoozed_by_wording();
        if !old_snoozes.is_empty() {
            findings::store_by_identity(&self.pool, &old_snoozes).await?;
            examination = Examination::read(&self.pool).await?;
        }
        Ok(findings::record(&self.pool, &examination.findings_to_announce(&self.pool).await?).await?)
    }

    async fn sync_expected_files(&self) -> Result<(), StoreError> {
        // After an outage many due times have passed, and each round takes one for each destination.
        const MOST_ROUNDS: usize = 100;
        for _ in 0..MOST_ROUNDS {
            let mut has_moved = false;
            for passed in expected_files::passed(&self.pool).await? {
                let Some(next) = passed.definition.next_after(passed.due_at.unwrap_or(passed.since)) else { continue };
                expected_files::advance(&self.pool, &passed, next).await?;
                has_moved = true;
            }
            if !has_moved {
                break;
            }
        }
        expected_files::match_jobs(&self.pool).await
    }

    async fn announce(&self, problem: &Unannounced) -> Result<(), StoreError> {
        let job = match problem.job {
            Some(job) => store::find_tenant_job(&self.pool, TenantId(problem.tenant), JobId(job)).await?,
            None => None,
        };
        let masks = store::piece_content::Masks::read(&self.pool, problem.job.as_slice()).await?;
        let state = problem.state.0;
        let general = || (general_cause(state).unwrap_or("No cause is recorded.").to_owned(), String::new());
        let (why, kind) = self.cause(problem, job.as_ref()).await?.unwrap_or_else(general);
        let cause = match state {
            // A missing file becomes an overdue one when its job is created late.
            FileState::Missing | FileState::Overdue => "overdue".to_owned(),
            _ => format!("{}: {}", state.code(), masks.apply(&kind)),
        };
        let why = masks.apply(&why);
        if problems::announce(&self.pool, problem, &why, &cause).await? {
            let (job, state) = (problem.job.map(tracing::field::display), label(state));
            tracing::warn!(problem = %problem.id, job, state, why, "a delivery needs attention (waybill status)");
        }
        Ok(())
    }

    /// The cause of a problem in words, and what tells it from the other causes of that state. The words are sent by mail
    /// and chat, so they quote no value of a row, and no person except an approver.
    async fn cause(&self, problem: &Unannounced, job: Option<&Job>) -> Result<Option<(String, String)>, StoreError> {
        let state = problem.state.0;
        let Some(job) = job else {
            let zone = problem.time_zone.clone().and_then(|name| Zone::try_from(name).ok()).unwrap_or_default();
            return Ok(problem.due_at.map(|due_at| (no_job_for(due_at.0, &zone), String::new())));
        };
        let stored = |error: String| {
            let names = [job.expected.as_ref().map(|file| file.name.as_str()), Some(&job.delivery_key)];
            let pattern = without_particulars(&error, &Vec::from_iter(names.into_iter().flatten()));
            (error, pattern)
        };
        Ok(match state {
            FileState::Overdue | FileState::Replacing => None,
            FileState::RowsRefused => Standings::read(&self.pool, &[job.id]).await?.of(job.id).map(|standing| {
                let kind = json!({ "returns": standing.returned_rows > 0, "refusals": standing.refused_rows > standing.returned_rows });
                (format!("The partner's answer: {}. {NOT_AGAIN}", standing.summary), kind.to_string())
            }),
            FileState::RowsOwed => {
                let owed = store::rows::of_job::read(&self.pool, job.id).await?.owed;
                let kind = json!({ "owed": Vec::from_iter(owed.counts.keys()), "dropped": owed.dropped > 0 });
                Some((explain::owed_by_delivery(&owed).join(" "), kind.to_string())).filter(|(why, _)| !why.is_empty())
            }
            FileState::Rejected if job.status == Status::Canceled => {
                let conditions = store::job_conditions(&self.pool, job.id).await?;
                conditions.refusal().map(|refusal| (refusal.sentence("it"), "not_approved".to_owned()))
            }
            _ => {
                let of_job = Cause::of(job, &store::events_of(&self.pool, job.id).await?).map(|cause| match cause.kind {
                    CauseKind::StoredError => stored(cause.without_values),
                    kind => (cause.without_values, json!(kind).to_string()),
                });
                let against = problem.contradiction.clone().filter(|_| state == FileState::Contradicted).map(stored);
                // If evidence contradicts a failure, report that evidence and not the cause of the failure.
                if job.failure_reason.is_some() { against.or(of_job) } else { of_job.or(against) }
            }
        })
    }
}
