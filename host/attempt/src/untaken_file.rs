//! Makes a job wait until the partner has collected our previous file, where a file name is reused and may not be
//! overwritten.
//!
//! Waiting sends nothing and replaces nothing. Its one danger is that the file on the server is this delivery's own:
//! the job would send it a second time once the partner has collected it. Wherever that is possible, the job fails
//! instead.

use waybill_remote::{Names, Session};
use waybill_rules::job::facts::{FileFacts, Found, Listing};
use waybill_rules::job::on_record::KeyHistory;
use waybill_rules::job::verdict::{Compared, Likeness, compare};
use waybill_rules::policy::UntakenFile;

use super::context::AttemptContext;
use super::record::{AttemptEnd, AttemptRecord, ReleaseReason};

/// True if this job waits for a name that is taken, and does not overwrite it or fail.
pub(super) fn applies(context: &AttemptContext, record: &dyn AttemptRecord) -> bool {
    let contract = &context.bundle.manifest.contract;
    contract.names_reused && contract.overwrites_last.is_none() && record.can_wait_for_name()
}

/// Ends the attempt if an older delivery must use the same name first, even if the name is free.
pub(super) async fn let_older_jobs_pass(
    context: &AttemptContext,
    record: &dyn AttemptRecord,
    name: &str,
) -> Result<(), AttemptEnd> {
    if context.bundle.manifest.contract.names_reused && record.can_wait_for_name() && record.is_behind(name).await? {
        record.wait_for_name(name, None).await?;
        let why = format!("An older delivery must use the file name {name:?} first.");
        return Err(AttemptEnd::Released(ReleaseReason::Withheld { why }));
    }
    Ok(())
}

/// Ends the attempt if the observation `look` shows the file that we delivered last. `own` is the file that the attempt
/// would send under that name, if it is known.
pub(super) async fn wait_for_previous(
    context: &AttemptContext,
    record: &dyn AttemptRecord,
    look: &Listing,
    history: &KeyHistory,
    own: Option<&FileFacts>,
) -> Result<(), AttemptEnd> {
    let Some(last) = history.last.as_ref().filter(|_| applies(context, record)) else { return Ok(()) };
    let could_be = |file: &FileFacts| {
        let Likeness { size, checksum } = compare::likeness(file, look);
        size != Compared::Different && checksum != Compared::Different
    };
    let like_last = compare::likeness(last, look);
    // A file that cannot be read back is known by its size alone, which is enough for waiting.
    if !could_be(last) || like_last == Likeness::NOTHING {
        return Ok(());
    }
    // After a database restore, an earlier attempt of this very job may be missing from the history.
    let is_history_lost = history.others.contains(&None);
    if is_history_lost && own.is_none_or(|own| like_last.checksum != Compared::Same || could_be(own)) {
        return Ok(());
    }
    if context.job.replacement.is_some() {
        let earlier = record.earlier_arrivals(false).await?;
        if earlier.iter().filter_map(|one| one.expected.as_ref()).filter(|file| file.name == look.at).any(could_be) {
            return Ok(());
        }
    }
    let why = if like_last.identifies(context.bundle.manifest.contract.name_and_size_identify) {
        format!("The partner has not collected our previous file {:?} yet.", look.at)
    } else {
        format!("The partner still has a file {:?}, with the same size as our previous one.", look.at)
    };
    wait(context, record, &look.at, look, why).await
}

/// Ends the attempt if the partner has collected our previous file, but not yet a trigger or checksum that followed it.
pub(super) async fn wait_for_auxiliary_files(
    context: &AttemptContext,
    record: &dyn AttemptRecord,
    session: &Session,
    names: &Names,
    history: &KeyHistory,
) -> Result<(), AttemptEnd> {
    // A replacement does not wait, because the files that it finds could be those of its own delivery key.
    if !applies(context, record)
        || history.last.is_none()
        || context.job.replacement.is_some()
        || history.others.contains(&None)
    {
        return Ok(());
    }
    for follows in names.auxiliary.iter().filter(|file| !file.before_publish) {
        let look = session.observe(&follows.name, 0).await;
        let why = format!("The partner still has {:?}, which goes with our previous file.", follows.name);
        wait(context, record, &names.final_name, &look, why).await?;
    }
    Ok(())
}

/// Ends the attempt if the observation `look` shows a file, and queues the job for `name`.
async fn wait(
    context: &AttemptContext,
    record: &dyn AttemptRecord,
    name: &str,
    look: &Listing,
    why: String,
) -> Result<(), AttemptEnd> {
    let Found::Present(seen) = &look.found else { return Ok(()) };
    let version = context.destination.version().digest.clone();
    let file = UntakenFile { name: look.at.clone(), seen: seen.clone(), why, version };
    record.wait_for_name(name, Some(&file)).await?;
    Err(AttemptEnd::Released(ReleaseReason::Withheld { why: file.why }))
}
