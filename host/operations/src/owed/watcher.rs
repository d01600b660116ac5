//! The watcher notices expected files that have no job, and announces problems, findings and their ends.
//!
//! It changes no job. Any number of hosts can run it: each of its writes repeats what was checked, so everything is
//! announced once. Pages, the doctor and the metrics do not depend on it to know that a delivery has gone wrong.

use std::time::Duration;

use waybill_rules::ids::{JobId, TenantId};
use waybill_rules::job::model::Job;
use waybill_rules::job::status::Status;
use waybill_rules::zone::Zone;
use waybill_store::owed::problems::{self, FileState, Unannounced};
use waybill_store::owed::{conditions, expected_files, findings, incidents};
use waybill_store::{self as store, Pool, StoreError};

use super::states::{general_cause, label, no_job_for};
use crate::answers::standing::Standings;
use crate::doctor::Examination;
use crate::error::OperationError;
use crate::explain;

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
        let why = masks.apply(&self.cause(problem, job.as_ref()).await?);
        if problems::announce(&self.pool, problem, &why, &common_cause(problem.state.0, &why, job.as_ref())).await? {
            let (job, state) = (problem.job.map(tracing::field::display), label(problem.state.0));
            tracing::warn!(problem = %problem.id, job, state, why, "a delivery needs attention (waybill status)");
        }
        Ok(())
    }

    /// The cause of a problem, for its announcement. It is sent by mail and chat, so it quotes no value of a row, and
    /// no person except an approver.
    async fn cause(&self, problem: &Unannounced, job: Option<&Job>) -> Result<String, StoreError> {
        let own = match (job, problem.due_at) {
            (Some(_), _) if matches!(problem.state.0, FileState::Overdue | FileState::Replacing) => None,
            (Some(job), _) if problem.state.0 == FileState::RowsRefused => {
                let standing = Standings::read(&self.pool, &[job.id]).await?.of(job.id);
                standing.map(|standing| format!("The partner's answer: {}. {NOT_AGAIN}", standing.summary))
            }
            (Some(job), _) if problem.state.0 == FileState::RowsOwed => {
                super::day::owed_rows(&self.pool, problem.state.0, Some(job.id)).await?
            }
            (Some(job), _) if job.status == Status::Canceled && problem.state.0 == FileState::Rejected => {
                store::job_conditions(&self.pool, job.id).await?.refusal().map(|refusal| refusal.sentence("it"))
            }
            (Some(job), _) => {
                let of_job = explain::cause_without_values(job, &store::events_of(&self.pool, job.id).await?);
                let against = problem.contradiction.clone().filter(|_| problem.state.0 == FileState::Contradicted);
                // If evidence contradicts a failure, report that evidence and not the cause of the failure.
                if job.failure_reason.is_some() { against.or(of_job) } else { of_job.or(against) }
            }
            (None, due_at) => {
                let zone = problem.time_zone.clone().and_then(|name| Zone::try_from(name).ok()).unwrap_or_default();
                due_at.map(|due_at| no_job_for(due_at.0, &zone))
            }
        };
        Ok(own.unwrap_or_else(|| general_cause(problem.state.0).unwrap_or("No cause is recorded.").to_owned()))
    }
}

/// What problems of one cause have in common: their sentence, without the names and numbers of the one file.
fn common_cause(state: FileState, why: &str, job: Option<&Job>) -> String {
    // A missing file becomes an overdue one when its job is created late.
    if matches!(state, FileState::Missing | FileState::Overdue) {
        return "overdue".to_owned();
    }
    let names = job.into_iter().flat_map(|job| [job.expected.as_ref().map(|file| &file.name), Some(&job.delivery_key)]);
    let names: Vec<_> = names.flatten().collect();
    // A key such as `a` also occurs within ordinary words, so it counts only where no letter is next to it.
    let has_name = |word: &str, name: &str| {
        word.split_once(name).is_some_and(|(before, after)| {
            !before.ends_with(char::is_alphabetic) && !after.starts_with(char::is_alphabetic)
        })
    };
    // Counts, times and ids differ from file to file. The code of a database's error is the cause itself.
    let is_figure =
        |word: &str| word.starts_with(char::is_numeric) || word.chars().filter(char::is_ascii_digit).count() >= 4;
    let is_own = |word: &str, before: &str| {
        (is_figure(word) && before != "SQLSTATE") || names.iter().any(|name| has_name(word, name))
    };
    let with_word_before = why.split_whitespace().zip(std::iter::once("").chain(why.split_whitespace()));
    let words: Vec<_> = with_word_before.filter(|(word, before)| !is_own(word, before)).map(|(word, _)| word).collect();
    format!("{}: {}", state.code(), words.join(" "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn causes_differ_by_their_codes_and_names_but_not_by_counts_and_times() {
        let is_same =
            |one, other| common_cause(FileState::Failed, one, None) == common_cause(FileState::Failed, other, None);
        assert!(is_same(
            "Row 17 is too late at 06:00:01Z for a-20261224.csv.",
            "Row 3 is too late at 06:10:00Z for a-20261225.csv."
        ));
        assert!(!is_same("It failed with SQLSTATE 42P01.", "It failed with SQLSTATE 42704."));
        assert!(!is_same("The column line1 is missing.", "The column line2 is missing."));
    }
}
