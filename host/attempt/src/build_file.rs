//! The first step of an attempt: puts the job's file into the spool, the host's temporary storage.
//!
//! The builder plugin writes the file, unless the job sends a kept file, which is one that was built and stored
//! earlier.

use std::sync::Arc;

use waybill_plugin::{BuiltDelivery, OutgoingFile, RedactionSet, SourceWatch, Wanted, build_delivery};
use waybill_rules::export_size::Size;
use waybill_rules::job::contract::SmallExportRule;
use waybill_rules::job::status::FailureReason;
use waybill_rules::period_wait::PeriodWait;
use waybill_rules::schedule::PERIOD;
use waybill_spool::SpoolFile;

use super::context::AttemptContext;
use super::early_end::{failed, stopped};
use super::record::{AttemptEnd, AttemptRecord, FilePlan, SetMember};
use super::{calendar_end, earlier_files, file_names, leftovers};

/// The file that this attempt sends.
pub(super) struct ReadyFile {
    pub file: SpoolFile,
    /// The final name, if the file has one already.
    pub name: Option<String>,
    /// The number of rows. It is `None` for a file that was uploaded with the job, and for a file that only lists the
    /// members of a set.
    pub rows: Option<u64>,
    /// The values that the builder received, which must be redacted from what a plugin reports.
    pub handed: Arc<RedactionSet>,
}

/// Gets the file and checks that it may be sent. The returned context includes the job's inputs.
pub(super) async fn prepare(
    context: &AttemptContext,
    record: &dyn AttemptRecord,
) -> Result<(AttemptContext, ReadyFile), AttemptEnd> {
    let mut context = context.clone();
    if let Some(inputs) = unless_stopped(&context, record.inputs(&context.resources.spool)).await? {
        context.destination = context.destination.for_job(inputs).into();
    }
    let ready = match unless_stopped(&context, record.plan(&context.resources.spool)).await? {
        FilePlan::SendKept { file, name, rows } => {
            leftovers::check(&context, record, &record.begins_set()).await?;
            ReadyFile { file, name: Some(name), rows, handed: Arc::default() }
        }
        FilePlan::Build { compares_content, may_keep } => {
            calendar_end::check_settings(&context)?;
            unless_stopped(&context, Box::pin(earlier_files::check(&context, record))).await?;
            let wanted = Wanted { digest: compares_content, row_tables: may_keep, clear_text: may_keep };
            let built = build(&context, record, wanted).await?;
            admit_and_keep(&context, record, built, may_keep).await?
        }
    };
    // A file that only lists the members of a set has 0 rows, and its auxiliary files can state that. The row count of
    // an uploaded file is unknown.
    if let Some(rows) = ready.rows.or((!context.bundle.manifest.members().is_empty()).then_some(0)) {
        context.destination = context.destination.for_file(rows).into();
    }
    Ok((context, ready))
}

async fn build(
    context: &AttemptContext,
    record: &dyn AttemptRecord,
    wanted: Wanted,
) -> Result<BuiltDelivery, AttemptEnd> {
    let AttemptContext { bundle, destination, job, stop, resources } = context;
    let filter = unless_stopped(context, record.begin_rows(destination, &job.scope, &resources.spool)).await?;
    let [start, _] = PERIOD;
    let has_period = destination.version().query_parameters.values().flatten().any(|name| name == start);
    let wait = if has_period { unless_stopped(context, record.period_wait()).await? } else { PeriodWait::default() };
    let watch = SourceWatch::after(wait);
    let watched = watch.apply(destination, job.created_at);
    let build = |from| {
        Box::pin(async move { build_delivery(bundle, &from, job, &resources.spool, wanted, stop.token()).await })
    };
    let built = match &filter {
        Some(filter) => {
            Box::pin(unless_stopped(context, async {
                Ok(filter.build(&watched, bundle.manifest.limits.build(), build).await)
            }))
            .await?
        }
        None => build(watched).await,
    };
    record.note_sources(&watch.seen(), built.is_ok()).await?;
    let built = built.map_err(|error| calendar_end::build_failed(context, error))?;
    let merges_rows = bundle.manifest.merges_rows();
    record
        .finish_rows(built.files.iter().filter_map(|one| one.rows).reduce(u64::saturating_add).filter(|_| !merges_rows))
        .await?;
    for one in built.files.iter().filter(|one| one.piece.is_none()) {
        tracing::info!(job = %job.id, attempt = %job.attempt, rows = one.rows.unwrap_or(0), bytes = one.file.bytes(), "file built");
    }
    Ok(built)
}

/// Checks the size of the export, and stores its files if they must be kept.
///
/// It only ever returns a single file. For a larger set or a run of pieces, [`AttemptRecord::keep`] requeues the job,
/// and the files are then sent one by one.
async fn admit_and_keep(
    context: &AttemptContext,
    record: &dyn AttemptRecord,
    mut built: BuiltDelivery,
    may_keep: bool,
) -> Result<ReadyFile, AttemptEnd> {
    let size = measure(context, &mut built);
    let overwrites = context.bundle.manifest.contract.overwrites_last.is_some()
        || context.job.replacement.as_ref().is_some_and(|one| one.overwrite_agreed);
    let is_run = context.bundle.manifest.pieces().is_some();
    if !is_run {
        record.admit(size, built.member_sizes.clone(), overwrites).await?;
    }
    unless_stopped(context, record.note_references(&built)).await?;
    if may_keep || is_run || built.files.iter().any(|one| one.member.is_some()) {
        // A name that cannot be used fails the job now, before a person approves it or the first file of a set is sent.
        for one in &mut built.files {
            let name = file_names::final_name(context, record, one.name.take()).await?;
            one.name = Some(file_names::mint(context, &name)?.final_name);
        }
        // A set of one file is sent in this attempt. A larger one is checked by the attempt that sends its first file.
        if let [OutgoingFile { name: Some(name), member: Some(member), .. }] = &built.files[..] {
            let own = SetMember {
                name: name.clone(),
                member: member.clone(),
                delivery_key: context.job.delivery_key.clone(),
            };
            leftovers::check(context, record, &[own]).await?;
        }
        unless_stopped(context, record.keep(&built)).await?;
    }
    match <[_; 1]>::try_from(built.files) {
        Ok([one]) => Ok(ReadyFile { file: one.file, name: one.name, rows: one.rows, handed: built.handed }),
        Err(_) => Err(failed(
            FailureReason::BuildFailed,
            "a set of files can be sent only by a host that stores them".to_owned(),
        )),
    }
}

/// The size of the export. If its builder has read rows and written bytes but reported no rows, the rows that it read
/// count instead.
fn measure(context: &AttemptContext, built: &mut BuiltDelivery) -> Size {
    let manifest = &context.bundle.manifest;
    let rows = built.files.iter().filter_map(|one| one.rows).reduce(u64::saturating_add);
    let bytes = built.files.iter().map(|one| one.content_bytes).sum();
    // A builder that filters rows may be right to report none, so its count stands where the file is sent anyway.
    let would_be_held_back = manifest.contract.empty.is_some_and(|rule| rule != SmallExportRule::Deliver);
    if rows != Some(0) || bytes == 0 || !(manifest.merges_rows() || would_be_held_back) {
        return Size { rows, bytes };
    }
    if let [only] = &mut built.files[..] {
        only.rows = Some(built.content_rows);
    }
    Size { rows: Some(built.content_rows), bytes }
}

async fn unless_stopped<T>(
    context: &AttemptContext,
    step: impl Future<Output = Result<T, AttemptEnd>>,
) -> Result<T, AttemptEnd> {
    context.stop.token().run_until_cancelled(step).await.ok_or_else(|| stopped(context, "building"))?
}
