//! The first step: the builder plugin writes the file into the spool.

use waybill_plugin::BuiltFile;
use waybill_rules::export_size::Size;
use waybill_rules::job::remedy::Remedy;

use super::context::AttemptContext;
use super::early_end::{call_failed, stopped};
use super::record::{AttemptEnd, AttemptRecord, ReleaseReason};

/// Builds the file and checks that it may be sent. The returned context includes the job's inputs.
pub(super) async fn prepare(
    context: &AttemptContext,
    record: &dyn AttemptRecord,
) -> Result<(AttemptContext, BuiltFile), AttemptEnd> {
    let inputs = context.stop.token().run_until_cancelled(record.inputs(&context.resources.spool)).await;
    let inputs = inputs.ok_or_else(|| stopped(context, "building"))??;
    let mut context = context.clone();
    if let Some(inputs) = inputs {
        context.destination = context.destination.for_job(inputs).into();
    }
    let (built, content_bytes) = build(&context).await?;
    let rows = (!context.destination.sends_unchanged()).then_some(built.rows);
    let size = Size { rows, bytes: content_bytes };
    let overwrites = context.bundle.manifest.contract.overwrites_last.is_some()
        || context.job.replacement.as_ref().is_some_and(|one| one.overwrite_agreed);
    record.admit(size, overwrites).await?;
    Ok((context, built))
}

/// Returns the file as it will be sent, and the size of its content in bytes.
async fn build(context: &AttemptContext) -> Result<(BuiltFile, u64), AttemptEnd> {
    let limit_bytes = context.bundle.manifest.limits.output_bytes();
    let draft = context.resources.spool.create(limit_bytes).map_err(|error| {
        AttemptEnd::Released(ReleaseReason::Host { why: error.to_string(), remedy: Remedy::AnotherAttempt })
    })?;
    let AttemptContext { bundle, destination, job, stop, .. } = context;
    match bundle.build_measured(destination, job, draft, stop.token()).await {
        Ok((built, content_bytes)) => {
            tracing::info!(job = %context.job.id, attempt = %context.job.attempt, rows = built.rows, bytes = built.file.bytes(), "file built");
            Ok((built, content_bytes))
        }
        Err(error) => Err(call_failed(context, "building", error)),
    }
}
