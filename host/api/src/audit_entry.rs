//! Builds the audit log's entry for a request.

use std::collections::BTreeMap;

use serde_json::{Map, Value};
use waybill_operations::OperationError;
use waybill_store::audit::{self, NewEntry};
use waybill_store::{Pool, StoreError};

use crate::idempotency;
use crate::operation::Caller;
use crate::requests::fields::MOST_WORDS;
use crate::route::Route;

/// The fields in which a person states something besides the reason, by operation. None of them holds a tenant's data.
const STATEMENTS: [(&str, &[&str]); 22] = [
    ("job.give_up", &["rows"]),
    ("row.confirm", &["answer"]),
    ("database.recover", &["confirm", "host_missing", "anyway"]),
    ("job.approve", &["checksum"]),
    ("job.download", &["file", "clear_text"]),
    ("job.preview", &["file"]),
    ("job.reconcile", &["outcome", "evidence"]),
    ("job.correct", &["to", "evidence"]),
    ("job.replace", &["cannot_upload", "overwrite_agreement", "file_removed", "only_if_unsent"]),
    ("destination.state_serial", &["last", "date", "started_again", "jobs"]),
    ("destination.give_standing_order", &["times"]),
    ("row.skip", &["query"]),
    ("row.release", &["query", "job", "refused"]),
    ("answer.hand_in", &["file_name", "answer"]),
    ("answer.record", &["result", "answer"]),
    ("answer.tie", &["job", "part"]),
    ("schedule.resume", &["schedule", "last", "exactly"]),
    ("schedule.allow_overlap", &["schedule"]),
    ("schedule.send_period", &["schedule", "start"]),
    ("schedule.skip_period", &["schedule", "start"]),
    ("schedule.approve_query", &["schedule"]),
    ("access.export_audit", &["target", "actor", "action", "on", "since", "before"]),
];

pub(crate) struct Entry {
    pub request: NewEntry,
    stated: BTreeMap<String, String>,
}

impl Entry {
    pub fn of(route: &Route, caller: &Caller, input: &Map<String, Value>) -> Self {
        let text = |field: &str| input.get(field)?.as_str().filter(|text| !text.is_empty()).map(str::to_owned);
        // A text that is too long is refused later, and that refusal gets an entry too, so shorten it here.
        let bounded = |words: String| words.chars().take(MOST_WORDS).collect::<String>();
        let statement = |field: &&str| {
            let words = match input.get(*field)? {
                Value::Null | Value::Bool(false) => return None,
                Value::Object(members) if members.is_empty() => return None,
                Value::String(words) => words.clone(),
                other => other.to_string(),
            };
            Some(((*field).to_owned(), bounded(words)))
        };
        let fields = STATEMENTS.iter().filter(|(name, _)| *name == route.name).flat_map(|(_, fields)| *fields);
        let request = NewEntry {
            tenant: None,
            actor: caller.name.clone(),
            action: route.name,
            target: route
                .path_fields()
                .chain(["job", "destination", "name", "channel", "check"])
                .find_map(text)
                .filter(|text| !crate::secret::is_token(text))
                .unwrap_or_else(|| "all".to_owned()),
            reason: text("reason").or_else(|| text("lost")).map(bounded),
            origin: caller.origin.clone(),
            request_id: caller.request_id.clone(),
        };
        Self { request, stated: fields.filter_map(statement).collect() }
    }

    pub async fn record(&self, pool: &Pool, outcome: Option<&str>) -> Result<i64, StoreError> {
        audit::record_with_statements(pool, &self.request, &self.stated, outcome).await
    }
}

pub(crate) fn outcome_of(result: &Result<Value, OperationError>) -> &str {
    match result {
        Ok(answer) => answer.get("outcome").and_then(Value::as_str).unwrap_or("Done"),
        Err(error) if idempotency::may_have_happened(error) => "NotKnown",
        Err(OperationError::Refused(refusal)) => &refusal.code,
        Err(_) => "Failed",
    }
}
