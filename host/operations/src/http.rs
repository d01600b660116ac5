//! Renders actions and inputs as requests and fields of the HTTP API.

use crate::action::{Action, Input, JobRef};
use crate::message::{Message, Segment};

/// A message with requests for its actions, and fields for its inputs.
pub fn message(message: &Message) -> String {
    let shown = message.0.iter().map(|segment| match segment {
        Segment::Text(text) => text.clone(),
        Segment::Action(action) => request(action),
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
        Action::ReleaseTurn(job) => on("POST", job, "/releases"),
        Action::GiveUp { job, .. } => on("POST", job, "/give-up"),
        Action::RunNow { tenant, destination } => format!("POST /v1/destinations/{destination}/runs?tenant={tenant}"),
        Action::ListOwedRows { tenant, destination } => {
            format!("GET /v1/destinations/{destination}/owed-rows?tenant={tenant}")
        }
        Action::AnswerQuestion { tenant, destination } => {
            format!("POST /v1/destinations/{destination}/row-confirmations?tenant={tenant}")
        }
        Action::Adopt(job) => on("POST", job, "/adoptions"),
        Action::Resend(job) => on("POST", job, "/resends"),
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
        Input::Actor => "Authorization",
    }
}
