//! What the checks found: a row for each job, and the statements that were tested.

use serde::Serialize;
use waybill_operations::explain::Line;
use waybill_operations::words;
use waybill_rules::job::model::Job;

/// One job's line in the table.
#[derive(Debug, Serialize)]
pub(super) struct Row {
    pub job: String,
    pub id: String,
    pub case: String,
    pub state: String,
    pub attempts: i32,
    pub file: Option<String>,
    pub bytes: Option<usize>,
    pub rows: Option<u64>,
    /// Of what OpenSSH's client fetched.
    pub sha256: Option<String>,
    pub evidence: String,
    #[serde(skip)]
    pub claims: Claims,
}

impl Row {
    /// A job as it stands, with nothing found at the partner yet.
    pub fn begin(key: String, case: String, job: &Job) -> Self {
        Self {
            job: key,
            id: job.id.to_string(),
            case,
            state: words::state(job.status, job.failure_reason),
            attempts: job.attempt_count,
            file: None,
            bytes: None,
            rows: None,
            sha256: None,
            evidence: String::new(),
            claims: Claims::default(),
        }
    }
}

/// Statements about one thing, and those that do not hold.
#[derive(Debug, Default)]
pub(super) struct Claims {
    pub made: usize,
    pub wrong: Vec<String>,
}

impl Claims {
    pub fn claim(&mut self, holds: bool, otherwise: impl FnOnce() -> String) {
        self.made += 1;
        if !holds {
            self.wrong.push(otherwise());
        }
    }
}

/// One job's history.
#[derive(Debug, Serialize)]
pub(super) struct Recounted {
    pub job: String,
    pub case: String,
    pub state: String,
    pub told: Vec<Line>,
}
