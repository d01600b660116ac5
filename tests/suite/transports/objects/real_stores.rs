//! Single requests to Azurite and MinIO. Whole deliveries to them are in `host/tests/installed/partners/stores.rs`.
//!
//! The "promises" are the behaviours that Waybill needs of every transport. `keeps_every_promise` in
//! `transports/behaviours.rs` checks each of them.

use tokio_util::sync::CancellationToken;
use waybill_remote::{Session, SessionLimits};
use waybill_spool::Spool;
use waybill_tests::RealStore;

use crate::transports::behaviours::{account, keeps_every_promise};

#[tokio::test]
async fn azurite_keeps_every_promise() -> anyhow::Result<()> {
    keeps_every_promise(&RealStore::azurite().await?).await
}

/// Checks the eight behaviours of a transport against a real `MinIO`: a server check leaves nothing behind, a missing
/// name is absent, a file arrives and is read back, a listing has the wanted names, renaming works or is not offered, a
/// lost job sends no whole file, a closed session sends nothing, and a kept session serves the next job.
#[tokio::test]
#[ignore = "make test-all"]
async fn minio_keeps_every_promise() -> anyhow::Result<()> {
    keeps_every_promise(&RealStore::minio().await?).await
}

#[tokio::test]
#[ignore = "make large-object-check runs it"]
async fn a_file_past_5_gib_arrives_in_parts() -> anyhow::Result<()> {
    const MIB: u64 = 5 * 1024 + 1;
    let (store, spool) = (RealStore::minio().await?, tempfile::tempdir()?);
    let (mut draft, mut block) = (Spool::open(spool.path())?.create(MIB << 20)?, vec![0; 1 << 20]);
    for index in 0..MIB {
        // No two blocks are equal, so that parts in the wrong order change the digest.
        block[..8].copy_from_slice(&index.to_be_bytes());
        draft.write(&block).await?;
    }
    let file = draft.finish().await?;
    let session = Session::open(&account(&store.place())?, &SessionLimits::default()).await?;
    assert!(session.capabilities().sends_in_parts(file.bytes()) && !session.capabilities().sends_in_parts(5 << 30));
    session.upload("large", &file, &CancellationToken::new()).await?;
    assert_eq!(session.read_digest("large", file.bytes()).await?, (file.sha256(), MIB << 20));
    assert_eq!(store.names()?, ["large"]);
    Ok(())
}
