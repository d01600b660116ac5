//! Renders actions and inputs as requests and fields of the HTTP API.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::actions::action::{Action, Input, JobRef};
use crate::actions::message::{Message, Segment};

/// A message with requests for its actions, and fields for its inputs.
pub fn message(message: &Message) -> String {
    let shown = message.0.iter().map(|segment| match segment {
        Segment::Text(text) | Segment::Explanation(text) => text.clone(),
        Segment::Action(action) | Segment::NamedAction(action, _) => request(action),
        Segment::Input(input) => format!("`{}`", field(*input)),
    });
    shown.collect()
}

/// The method and path of an action.
pub fn request(action: &Action) -> String {
    let on =
        |method: &str, job: &JobRef, rest: &str| format!("{method} /v1/jobs/{}{rest}?tenant={}", job.id, job.tenant);
    match action {
        Action::Show(job) => on("GET", job, ""),
        Action::Explain(job) => on("GET", job, "/explanation"),
        Action::Watch(job) => on("GET", job, "/events"),
        Action::Look(job) => on("POST", job, "/looks"),
        Action::Dismiss(job) => format!("POST /v1/dismissals?tenant={}", job.tenant),
        Action::Approve { job, .. } => on("POST", job, "/approvals"),
        Action::ReleasePosition { job, .. } => on("POST", job, "/releases"),
        Action::GiveUp { job, .. } => on("POST", job, "/give-up"),
        Action::RunNow { tenant, destination } => format!("POST /v1/destinations/{destination}/runs?tenant={tenant}"),
        Action::ListOwedRows { tenant, destination } => {
            format!("GET /v1/destinations/{destination}/owed-rows?tenant={tenant}")
        }
        Action::AnswerQuestion { tenant, destination } | Action::ConfirmLedger { tenant, destination } => {
            format!("POST /v1/destinations/{destination}/row-confirmations?tenant={tenant}")
        }
        Action::Retry(job) => on("POST", job, "/actions/retry"),
        Action::Adopt(job) => on("POST", job, "/adoptions"),
        Action::Resend(job) => on("POST", job, "/resends"),
        Action::ResendRows(job) => on("POST", job, "/actions/resend"),
        Action::ReleaseRows { job, destination } | Action::ReleaseRefusedRows { job, destination } => {
            format!("POST /v1/destinations/{destination}/row-releases?tenant={}", job.tenant)
        }
        Action::Cancel(job) => on("POST", job, "/cancellations"),
        Action::StartNow { job, .. } | Action::Edit { job, .. } => on("PATCH", job, "/terms"),
        Action::Reconcile { job, .. } => on("POST", job, "/reconciliations"),
        Action::Correct { job, .. } => on("POST", job, "/corrections"),
        Action::Replace { job, .. } => on("POST", job, "/replacements"),
        Action::Create { tenant, .. } => format!("POST /v1/jobs?tenant={tenant}"),
        Action::ListJobs { tenant } => format!("GET /v1/jobs?tenant={tenant}"),
        Action::ListDestinations { tenant } => format!("GET /v1/destinations?tenant={tenant}"),
        Action::CheckServer { destination, .. } => format!("POST /v1/destinations/{destination}/checks"),
        Action::EnableDestination { tenant, destination } => {
            format!("POST /v1/destinations/{destination}/enable?tenant={tenant}")
        }
        Action::ResumeDestination { tenant, destination } => {
            format!("POST /v1/destinations/{destination}/resume?tenant={tenant}")
        }
        Action::AcceptLoss => "POST /v1/database/acceptances".to_owned(),
    }
}

/// The request of a verb. Post it with `dry_run` to get its plan.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct VerbRequest {
    pub path: String,
    #[schemars(with = "serde_json::Map<String, Value>")]
    pub body: Value,
    /// The fields that the person must add to the body.
    pub asks_for: Vec<String>,
}

/// `None` unless the action is a retry, a resend, a settlement, giving up or resuming.
pub fn verb_request(action: &Action) -> Option<VerbRequest> {
    let on = |job: &JobRef, verb: &str| format!("/v1/jobs/{}/actions/{verb}?tenant={}", job.id, job.tenant);
    let resume = |tenant, destination| format!("/v1/destinations/{destination}/actions/resume?tenant={tenant}");
    let (path, body) = match action {
        Action::Retry(job) | Action::ReleaseRows { job, .. } | Action::ReleaseRefusedRows { job, .. } => {
            (on(job, "retry"), json!({}))
        }
        Action::Replace { job, file_removed, is_unknown: false } => {
            (on(job, "retry"), json!({ "file_removed": file_removed }))
        }
        Action::Replace { job, file_removed, .. } => {
            (on(job, "resend"), json!({ "file_removed": file_removed, "anyway": true }))
        }
        Action::Resend(job) => (on(job, "resend"), json!({})),
        Action::ResendRows(job) => (on(job, "resend"), json!({ "build_anew": true })),
        Action::Reconcile { job, attempt, outcome } => {
            (on(job, "settle"), json!({ "outcome": outcome, "attempt": attempt }))
        }
        Action::Correct { job, attempt, to, is_refused } => {
            (on(job, "settle"), json!({ "outcome": to, "attempt": attempt, "anyway": !is_refused }))
        }
        Action::GiveUp { job, .. } | Action::Dismiss(job) | Action::ReleasePosition { job, is_unknown: false } => {
            (on(job, "give-up"), json!({}))
        }
        Action::ReleasePosition { job, .. } => (on(job, "give-up"), json!({ "anyway": true })),
        Action::ConfirmLedger { tenant, destination } => {
            (resume(tenant, destination), json!({ "rows_complete": true }))
        }
        Action::AnswerQuestion { tenant, destination }
        | Action::EnableDestination { tenant, destination }
        | Action::ResumeDestination { tenant, destination } => (resume(tenant, destination), json!({})),
        _ => return None,
    };
    let answer = matches!(action, Action::AnswerQuestion { .. }).then_some("answer");
    let fields = action.asks_for().into_iter().filter(|input| *input != Input::Actor).map(field).chain(answer);
    Some(VerbRequest { path, body, asks_for: fields.map(str::to_owned).collect() })
}

const fn field(input: Input) -> &'static str {
    match input {
        Input::Tenant => "?tenant=",
        Input::Destination => "destination",
        Input::Scope => "scope",
        Input::DeliveryKey => "delivery_key",
        Input::IdempotencyKey => "Idempotency-Key",
        Input::RequestId => "request_id",
        Input::Reason => "reason",
        Input::Evidence => "evidence",
        Input::RecordedOutcome => "If-Match",
        Input::CannotUpload => "cannot_upload",
        Input::OverwriteAgreement => "overwrite_agreement",
        Input::FileRemoved => "file_removed",
        Input::Checksum => "checksum",
        Input::FileOfSet => "file",
        Input::Rows => "rows",
        Input::Anyway => "anyway",
        Input::DryRun => "dry_run",
        Input::PlanCode => "confirm",
        Input::Keys => "keys",
        Input::BuildAnew => "build_anew",
        Input::Actor => "Authorization",
    }
}
