//! An answer that was there before says nothing of this attempt, unless the partner has rewritten it since.

use waybill_remote::{self as remote, Names, Session};
use waybill_rules::job::contract::Contract;
use waybill_rules::job::facts::Listing;
use waybill_rules::job::names::Parts;

/// Beyond this an answer is compared by its size and time.
const HASHED_UP_TO: u64 = 16 << 20;

/// Looks at the file that will carry this delivery's answer, if it is among those that are `there` already.
pub(super) async fn look(session: &Session, contract: &Contract, names: &Names, there: &[String]) -> Option<Listing> {
    let parts = Parts { key: &names.key, attempt: &names.attempt, final_name: &names.final_name };
    let name = contract.acknowledgment.as_ref()?.name.as_ref()?.mint(parts).ok().filter(|name| there.contains(name))?;
    Some(remote::look(session, &name, HASHED_UP_TO).await)
}

/// Those of the baseline's answers that are still old.
pub(super) async fn still_old(
    session: &Session,
    there: Option<&[String]>,
    old: Option<&Listing>,
) -> Option<Vec<String>> {
    let mut there = there?.to_vec();
    if let Some(old) = old {
        let now = remote::look(session, &old.at, HASHED_UP_TO).await;
        match (old.sha256, now.sha256) {
            (Some(then), Some(now)) if then == now => {}
            (Some(_), Some(_)) => there.retain(|name| *name != old.at),
            _ if old.found == now.found => {}
            // It cannot be told, so only a refusal in it counts.
            _ => return None,
        }
    }
    Some(there)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_old_answer_of_more_than_16_mib_is_compared_by_size_and_time() {
        let directory = tempfile::tempdir().unwrap();
        let endpoint =
            remote::Endpoint::Directory(remote::DirectoryEndpoint { path: directory.path().to_owned(), marker: None });
        let session = Session::connect(&endpoint, &remote::SessionLimits::default()).await.unwrap();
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
            let old = remote::look(&session, "a.ack", HASHED_UP_TO).await;
            write("NO");
            let still = still_old(&session, Some(there.as_slice()), Some(&old)).await;
            assert_eq!(still.map(|names| names.len()), Some(left), "{bytes} bytes");
        }
    }
}
