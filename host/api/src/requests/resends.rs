//! A person's decision to send a delivered file once more.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use waybill_operations::jobs;
use waybill_rules::access::AccessRole;

use super::fields::{Done, Words};
use crate::operation::{Context, Operation, Result};
use crate::route::Route;

/// Send the stored bytes of a delivered file once more, as a new delivery.
///
/// The first job stays Completed, and no new serial number is used. It overwrites nothing, so it fails if the partner
/// still has a file of that name. For a set, all files are sent again unless `file` names one.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ResendJob {
    /// The job's delivery key, id or id prefix.
    pub job: String,
    /// The reason, including why a second copy does no harm.
    pub reason: Words,
    /// Another name for the file. One without a folder stays in the folder of the first.
    pub name: Option<String>,
    /// The name of the one file of a set that is sent again.
    pub file: Option<String>,
    /// Send it although the partner has accepted a part of the first copy, and may process those rows twice.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub anyway: bool,
}

impl Operation for ResendJob {
    type Answer = Done<jobs::CreatedResend>;
    const ROUTE: Route =
        Route { status: 201, ..Route::post("job.resend", "/jobs/{job}/resends", AccessRole::Replacer) };

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        let job = context.job(&self.job).await?;
        let (created, sentence) = Box::pin(jobs::resend(&context.pool, job, self.terms(context))).await?;
        Ok(Done::new("Created", sentence, created))
    }
}

impl ResendJob {
    pub(crate) fn terms(&self, context: &Context) -> jobs::ResendRequest {
        let Self { reason, name, file, anyway, .. } = self;
        jobs::ResendRequest {
            by: context.by(),
            reason: reason.0.clone(),
            name: name.clone(),
            file: file.clone(),
            anyway: *anyway,
        }
    }
}
