//! Builds the file of a case, in the form in which it is compared.

use std::collections::BTreeMap;
use std::sync::Arc;

use tokio_util::sync::CancellationToken;
use uuid::Uuid;
use waybill_bundle::{ComponentFile, Member};
use waybill_plugin::{BuiltFile, CallError, Destination, Meter, RowLabels};
use waybill_source::FileRows;
use waybill_spool::SpoolFile;

use super::rows::RowFiles;
use super::runner::{self, CaseRunner};
use super::{RehearsalError, set_checks};

pub(super) async fn build(
    runner: &CaseRunner,
    destination: &Destination,
    attempt: Uuid,
) -> Result<Result<BuiltFile, CallError>, RehearsalError> {
    let draft = runner.spool.create(runner.bundle.manifest.limits.output_bytes())?;
    let job = runner::job(&runner.case, attempt);
    // Encrypted bytes differ every time, and nobody can review an archive, so the content is compared instead.
    if destination.zips() || destination.envelope().is_ok_and(|envelope| envelope.is_openpgp()) {
        return Ok(runner.bundle.build_content(destination, &job, draft).await.map(|(built, _)| built));
    }
    Ok(runner.bundle.build(destination, &job, draft, &CancellationToken::new()).await)
}

/// What a builder has written and reported.
pub(super) struct Content {
    /// Only a file of a set is named while it is built.
    pub name: Option<String>,
    pub file: SpoolFile,
    pub rows: u64,
    pub labels: Vec<RowLabels>,
}

/// Builds the file or the set of a case from these rows.
pub(super) async fn contents(
    runner: &CaseRunner,
    rows: BTreeMap<String, FileRows>,
    meter: Meter,
) -> Result<Result<Vec<Content>, CallError>, RehearsalError> {
    let source = RowFiles { rows, needed: Arc::clone(&runner.needed) };
    let destination = runner.destination(0, "", meter).with_source(Arc::new(source));
    if runner.bundle.manifest.members().is_empty() {
        let draft = runner.spool.create(runner.bundle.manifest.limits.output_bytes())?;
        let job = runner::job(&runner.case, runner::FIRST_ATTEMPT);
        let built = Box::pin(runner.bundle.build_content(&destination, &job, draft)).await;
        return Ok(built.map(|(BuiltFile { file, rows, .. }, labels)| vec![Content { name: None, file, rows, labels }]));
    }
    Ok(set_checks::build(runner, &destination, runner::FIRST_ATTEMPT).await.map(|set| {
        let files = set.members.into_iter().filter_map(|one| {
            Some(Content { labels: one.row_labels(), rows: one.rows?, name: one.name, file: one.content })
        });
        files.collect()
    }))
}

/// The builders that write the bundle's files.
pub(super) fn builders(runner: &CaseRunner) -> Vec<&ComponentFile> {
    let manifest = &runner.bundle.manifest;
    if manifest.members().is_empty() { vec![&manifest.builder] } else { manifest.member_builders() }
}

/// True if the bundle's author has written a builder or a template.
pub(super) fn has_own_code(runner: &CaseRunner) -> bool {
    builders(runner).iter().any(|one| one.builtin().is_none_or(|builtin| builtin.name == "template"))
}

/// True if the rows are divided into parts or pieces.
pub(super) fn is_divided(runner: &CaseRunner) -> bool {
    runner.bundle.manifest.members().iter().filter_map(Member::data).any(|data| data.split.is_some())
}
