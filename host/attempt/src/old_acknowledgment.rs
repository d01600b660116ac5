//! Detects acknowledgments that are left over from an earlier delivery.
//!
//! An acknowledgment that existed before the upload says nothing about this attempt, unless the partner has rewritten
//! it since.

use waybill_remote::{Names, Session};
use waybill_rules::job::contract::Contract;
use waybill_rules::job::facts::Listing;
use waybill_rules::job::names::Parts;

/// A larger acknowledgment is compared by its size and time, not by its checksum.
const HASHED_UP_TO: u64 = 16 << 20;

/// Observes the file that will hold this delivery's acknowledgment, if it is among those that are already `there`.
pub(super) async fn observe(
    session: &Session,
    contract: &Contract,
    names: &Names,
    there: &[String],
) -> Option<Listing> {
    let parts = name_parts(names);
    let name = contract.acknowledgment.as_ref()?.name.as_ref()?.mint(parts).ok().filter(|name| there.contains(name))?;
    Some(session.observe(&name, HASHED_UP_TO).await)
}

/// Returns the baseline's acknowledgments that the partner has not rewritten since, or `None` if that is not known.
pub(super) async fn still_old(
    session: &Session,
    there: Option<&[String]>,
    old: Option<&Listing>,
) -> Option<Vec<String>> {
    let mut there = there?.to_vec();
    if let Some(old) = old {
        let now = session.observe(&old.at, HASHED_UP_TO).await;
        match (old.sha256, now.sha256) {
            (Some(then), Some(now)) if then == now => {}
            (Some(_), Some(_)) => there.retain(|name| *name != old.at),
            _ if old.found == now.found => {}
            // The file may or may not have been rewritten, so only a refusal in it counts.
            _ => return None,
        }
    }
    Some(there)
}

/// Returns the values that fill the placeholders of an acknowledgment's name.
pub(super) fn name_parts(names: &Names) -> Parts<'_> {
    Parts { key: &names.key, attempt: &names.attempt, final_name: &names.final_name }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_old_answer_of_more_than_16_mib_is_compared_by_size_and_time() {
        let directory = tempfile::tempdir().unwrap();
        let endpoint = waybill_remote::Endpoint::Directory(waybill_remote::DirectoryEndpoint {
            path: directory.path().to_owned(),
            marker: None,
        });
        let session = Session::connect(&endpoint, &waybill_remote::SessionLimits::default()).await.unwrap();
        let there = ["a.ack".to_owned()];
        for (bytes, left) in [(HASHED_UP_TO, 0), (HASHED_UP_TO + 1, 1)] {
            // Both versions have the same size and time.
            let write = |beginning: &str| {
                let path = directory.path().join("a.ack");
                std::fs::write(&path, beginning).unwrap();
                let file = std::fs::File::options().write(true).open(path).unwrap();
                file.set_len(bytes).unwrap();
                file.set_modified(std::time::UNIX_EPOCH).unwrap();
            };
            write("OK");
            let old = session.observe("a.ack", HASHED_UP_TO).await;
            write("NO");
            let still = still_old(&session, Some(there.as_slice()), Some(&old)).await;
            assert_eq!(still.map(|names| names.len()), Some(left), "{bytes} bytes");
        }
    }
}
