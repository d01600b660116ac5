//! Builds the file of a case, in the form in which it is compared.

use tokio_util::sync::CancellationToken;
use uuid::Uuid;
use waybill_plugin::{BuiltFile, CallError, Destination};

use super::RehearsalError;
use super::runner::{self, CaseRunner};

pub(super) async fn build(
    runner: &CaseRunner,
    destination: &Destination,
    attempt: Uuid,
) -> Result<Result<BuiltFile, CallError>, RehearsalError> {
    let draft = runner.spool.create(runner.bundle.manifest.limits.output_bytes())?;
    let job = runner::job(&runner.case, attempt);
    // Encrypted bytes differ every time, and nobody can review an archive, so the content is compared instead.
    if destination.zips() || destination.envelope().is_ok_and(|envelope| envelope.is_openpgp()) {
        return Ok(runner.bundle.build_content(destination, &job, draft).await);
    }
    Ok(runner.bundle.build(destination, &job, draft, &CancellationToken::new()).await)
}
