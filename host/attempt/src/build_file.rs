//! The first step: the builder plugin writes the file into the spool.

use waybill_plugin::Built;
use waybill_rules::job::remedy::Remedy;

use super::context::AttemptContext;
use super::early_end::call_failed;
use super::record::{End, Release};

pub(super) async fn build(context: &AttemptContext) -> Result<Built, End> {
    let limit_bytes = context.bundle.manifest.limits.output_bytes();
    let draft = context
        .means
        .spool
        .create(limit_bytes)
        .map_err(|error| End::Released(Release::Host { why: error.to_string(), remedy: Remedy::AnotherAttempt }))?;
    match context.bundle.build(&context.destination, &context.job, draft, context.stop.token()).await {
        Ok(built) => {
            tracing::info!(job = %context.job.id, attempt = %context.job.attempt, rows = built.rows, bytes = built.file.bytes(), "file built");
            Ok(built)
        }
        Err(error) => Err(call_failed(context, "building", error)),
    }
}
