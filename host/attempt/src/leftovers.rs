//! Under reused names, a file of the last set that this set lacks would be taken for a part of this one. The host never
//! deletes a final name, so the set waits until that file is gone.

use waybill_rules::job::facts::Found;

use super::connect;
use super::context::AttemptContext;
use super::record::{AttemptEnd, AttemptRecord, ReleaseReason, SetMember};

/// Runs before the first file of a set leaves. `own` has the files of that set.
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
    if unneeded.is_empty() {
        return Ok(());
    }
    let session = connect::connect(context).await?;
    for one in unneeded {
        let found = session.observe(&one.name, 0).await.found;
        let reason = match found {
            // A partner who hides their folder has taken its files.
            Found::Absent | Found::NotVisible { .. } => continue,
            Found::Unknown { why } => ReleaseReason::LookFailed { why },
            Found::Present(_) => ReleaseReason::Attention {
                why: format!(
                    "{:?} of the delivery {:?} is still at the partner, and the new set has no such file, so they would take it \
                     for a part of the new set. Nothing was sent. Have them remove it",
                    one.name, one.delivery_key
                ),
            },
        };
        connect::give_back(context, session).await;
        return Err(AttemptEnd::Released(reason));
    }
    connect::give_back(context, session).await;
    Ok(())
}

/// True if the new set lacks this file. A member whose name changes with each delivery leaves nothing behind.
fn is_unneeded(file: &SetMember, earlier: &[SetMember], own: &[SetMember]) -> bool {
    let has_name = |name: &str| own.iter().any(|one| one.name == name);
    let has_member = own.iter().any(|one| one.member == file.member);
    !has_name(&file.name)
        && (!has_member || earlier.iter().any(|other| other.member == file.member && has_name(&other.name)))
}
