//! Records sessions in a directory, and replays them.

use tokio_util::sync::CancellationToken;
use waybill_rules::job::facts::{Entry, Found};
use waybill_spool::{Spool, SpoolFile};

use super::*;
use crate::{DirectoryEndpoint, Endpoint, SessionLimits};

async fn recording(directory: &std::path::Path) -> (Session, crate::Session) {
    let endpoint = Endpoint::Directory(DirectoryEndpoint { path: directory.to_owned(), marker: None });
    let server = crate::Session::connect(&endpoint, &SessionLimits::default()).await.unwrap();
    let session = Session::recording(server);
    (session.clone(), crate::Session::from(session))
}

async fn file(spool: &Spool, content: &[u8]) -> SpoolFile {
    let mut draft = spool.create(1 << 20).unwrap();
    draft.write(content).await.unwrap();
    draft.finish().await.unwrap()
}

async fn bytes(remote: &crate::Session, name: &str) -> Option<u64> {
    match remote.stat(name).await.unwrap() {
        Found::Present(Entry { bytes, .. }) => bytes,
        other => panic!("{name}: {other:?}"),
    }
}

#[tokio::test]
async fn plg_06_a_recording_keeps_only_a_marker_for_the_built_file() {
    let (directory, spools) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let spool = Spool::open(spools.path()).unwrap();
    let (first, lost) = (file(&spool, b"number;name\n1;Ada Lovelace\n").await, CancellationToken::new());
    let (session, remote) = recording(directory.path()).await;
    remote.upload("t", &first, &lost).await.unwrap();
    remote.hardlink("t", "final").await.unwrap();
    assert_eq!(bytes(&remote, "final").await, Some(first.bytes()));
    // This file has the length of the built file, but other content.
    remote.create("small", vec![b'x'; usize::try_from(first.bytes()).unwrap()]).await.unwrap();
    assert_eq!(bytes(&remote, "small").await, Some(first.bytes()));
    remote.read("final", 12, 100).await.unwrap();
    remote.read_digest("final", first.bytes()).await.unwrap();
    remote.read("small", 0, 3).await.unwrap();
    let steps = session.recorded().unwrap();
    let text = serde_json::to_string(&steps).unwrap();
    assert!(!text.contains("Ada") && !text.contains(&first.sha256().to_string()), "{text}");
    assert_eq!((first_invalid_step(&steps), steps.len()), (None, 8));

    let other = file(&spool, b"number;name\n1;Grace Hopper, of the navy\n").await;
    let again = Session::replaying(session.described(), steps);
    let remote = crate::Session::from(again.clone());
    remote.upload("t", &other, &lost).await.unwrap();
    remote.hardlink("t", "final").await.unwrap();
    assert_eq!(bytes(&remote, "final").await, Some(other.bytes()));
    remote.create("small", vec![b'x'; usize::try_from(first.bytes()).unwrap()]).await.unwrap();
    assert_eq!(bytes(&remote, "small").await, Some(first.bytes()));
    assert_eq!(remote.read("final", 12, 100).await.unwrap(), b"1;Grace Hopper, of the navy\n");
    assert_eq!(remote.read_digest("final", other.bytes()).await.unwrap(), (other.sha256(), other.bytes()));
    let left = again.difference().unwrap();
    assert_eq!((left.number, left.asked), (8, None));
    assert_eq!(remote.read("small", 0, 3).await.unwrap(), b"xxx");
    assert_eq!(again.difference(), None);

    assert!(remote.remove("small").await.is_err() && !remote.is_usable());
    let one_more = again.difference().unwrap();
    assert_eq!((one_more.number, one_more.recorded), (9, None));
}

#[tokio::test]
async fn plg_06_overlapping_or_abandoned_requests_invalidate_the_recording() {
    let directory = tempfile::tempdir().unwrap();
    let (session, remote) = recording(directory.path()).await;
    assert_eq!(remote.stat("a").await, Ok(Found::Absent));
    assert_eq!(session.recorded().map(|steps| steps.len()), Ok(1));
    let (_, _) = tokio::join!(remote.stat("a"), remote.stat("b"));
    assert!(session.recorded().unwrap_err().contains("request 3 was made before an earlier one"));

    let (session, remote) = recording(directory.path()).await;
    let mut given_up = Box::pin(remote.stat("a"));
    assert!(futures::poll!(given_up.as_mut()).is_pending());
    drop(given_up);
    assert_eq!(session.recorded(), Err("a request was not waited for".to_owned()));
}

#[tokio::test]
async fn plg_06_a_recording_keeps_at_most_64_kib_of_a_file_that_is_not_ours() {
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("theirs"), "x".repeat(65_537)).unwrap();
    let (session, remote) = recording(directory.path()).await;
    remote.read("theirs", 0, 65_536).await.unwrap();
    assert_eq!(session.recorded().map(|steps| steps.len()), Ok(1));
    remote.read("theirs", 0, 65_537).await.unwrap();
    let why = session.recorded().map(|steps| steps.len()).unwrap_err();
    assert!(why.contains("65537 bytes were read") && why.contains("at most 65536"), "{why}");
}
