//! Keeps the files of two sets from being mixed up on the partner's server, where a contract reuses file names.
//!
//! If the previous set had a file that the new set lacks, the partner would take it for a part of the new set. The host
//! never deletes a file under its final name, so the new set waits until that file is gone. Where nothing may be
//! overwritten, it also waits for the files whose names it needs, so that the partner never has parts of both sets.

use waybill_remote::Session;
use waybill_rules::job::facts::Found;

use super::context::AttemptContext;
use super::record::{AttemptEnd, AttemptRecord, ReleaseReason, SetMember};
use super::{connect, file_names, untaken_file};

/// Runs before the first file of a set is sent. `own` lists the files of that set.
pub(super) async fn check(
    context: &AttemptContext,
    record: &dyn AttemptRecord,
    own: &[SetMember],
) -> Result<(), AttemptEnd> {
    if !context.bundle.manifest.contract.names_reused || own.is_empty() {
        return Ok(());
    }
    let earlier = record.last_set().await?;
    let unneeded: Vec<_> = earlier.iter().filter(|one| is_unneeded(one, &earlier, own)).collect();
    // The first file is skipped here, because its name is checked like that of any delivery.
    let is_needed_later = |one: &&SetMember| own.iter().skip(1).any(|later| later.name == one.name);
    let needed: Vec<_> =
        earlier.iter().filter(is_needed_later).filter(|_| untaken_file::applies(context, record)).collect();
    if unneeded.is_empty() && needed.is_empty() {
        return Ok(());
    }
    let session = connect::connect(context, record.job_age()).await?;
    let checked = async {
        for one in needed {
            is_in_the_way(context, record, &session, one).await?;
        }
        for one in unneeded {
            if is_in_the_way(context, record, &session, one).await? {
                let why = format!(
                    "{:?} of the delivery {:?} is still on the partner's server, and would be mistaken for part of \
                     the new set. Nothing was sent. Ask the partner to remove it",
                    one.name, one.delivery_key
                );
                return Err(AttemptEnd::Released(ReleaseReason::Attention { why }));
            }
        }
        Ok(())
    };
    let checked = checked.await;
    connect::give_back(context, session).await;
    checked
}

/// True if the server still has this file. If the job can wait for the partner to collect it, the attempt ends instead.
async fn is_in_the_way(
    context: &AttemptContext,
    record: &dyn AttemptRecord,
    session: &Session,
    file: &SetMember,
) -> Result<bool, AttemptEnd> {
    let look = session.observe(&file.name, 0).await;
    match &look.found {
        // If the partner's folder is hidden from us, its files are assumed to have been collected.
        Found::Absent | Found::NotVisible { .. } => Ok(false),
        Found::Unknown { why } => Err(AttemptEnd::Released(ReleaseReason::LookFailed { why: why.clone() })),
        Found::Present(_) => {
            let history = record.history(&file_names::locate(context, session, &file.name)?).await?;
            untaken_file::wait_for_previous(context, record, &look, &history, None).await.map(|()| true)
        }
    }
}

/// True if `file`, of the earlier set, has no counterpart in the new set `own`. The old file of a member whose name
/// changes with each delivery does not count.
fn is_unneeded(file: &SetMember, earlier: &[SetMember], own: &[SetMember]) -> bool {
    let has_name = |name: &str| own.iter().any(|one| one.name == name);
    let has_member = own.iter().any(|one| one.member == file.member);
    !has_name(&file.name)
        && (!has_member || earlier.iter().any(|other| other.member == file.member && has_name(&other.name)))
}
