//! What every transport promises about single requests. The tests check the place's own view of its files.
//!
//! A behaviour asks the session's capabilities, and never which transport it has.

use std::path::Path;
use std::time::Duration;

use sha2::Digest as _;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;
use waybill_remote::{
    Account, Refusal, RemoteError, ScratchNames, Session, SessionCache, SessionLimits, Support, prove,
};
use waybill_rules::job::facts::{Found, Sha256};
use waybill_rules::job::names::NamePattern;

use super::Place;
use crate::sftp_sessions::built;

/// Runs every behaviour against an empty place.
pub async fn keeps_every_promise(place: &impl Place) -> anyhow::Result<()> {
    let account = account(&place.lines())?;
    let session = Session::open(&account, &SessionLimits::default()).await?;
    a_check_leaves_nothing_behind(place, &session).await?;
    a_missing_name_is_absent(&session).await?;
    a_file_arrives_and_is_read_back(place, &session).await?;
    a_listing_has_the_wanted_names(place, &session).await?;
    a_new_name_is_given_or_not_offered(place, &session).await?;
    a_lost_job_sends_no_whole_file(place, &account).await?;
    a_closed_session_sends_nothing(place, &session).await?;
    a_kept_session_serves_the_next_job(&account).await
}

/// The account that these lines of `destinations.toml` describe.
pub fn account(lines: &str) -> anyhow::Result<Account> {
    Ok(Account::read(toml::de::DeTable::parse(lines)?, Path::new(""))?)
}

async fn a_check_leaves_nothing_behind(place: &impl Place, session: &Session) -> anyhow::Result<()> {
    let proof = prove(session, &ScratchNames::mint(&NamePattern::parse(".{attempt}.part")?, "k.csv")?).await?;
    assert!(proof.size_after_close.shown && proof.left_behind.is_empty(), "{proof:#?}");
    assert_eq!(proof.creates_whole, session.capabilities().creates_whole);
    assert_eq!(place.names()?, [""; 0]);
    Ok(())
}

async fn a_missing_name_is_absent(session: &Session) -> anyhow::Result<()> {
    for name in ["missing.csv", ".missing.part", "no/such/folder.csv"] {
        assert_eq!(session.stat(name).await?, Found::Absent, "{name}");
        let (read, digest) = (session.read(name, 0, 10).await.map(drop), session.read_digest(name, 10).await.map(drop));
        for result in [read, digest, downloaded(session, name).await.map(drop), session.remove(name).await] {
            assert_eq!(result.as_ref().map_err(RemoteError::refusal), Err(Some(Refusal::Absent)), "{name}: {result:?}");
        }
    }
    assert!(session.is_usable(), "a refusal ended the session");
    Ok(())
}

async fn a_file_arrives_and_is_read_back(place: &impl Place, session: &Session) -> anyhow::Result<()> {
    let spool = tempfile::tempdir()?;
    // It has several blocks, and every byte that a text mode would change.
    let large: Vec<u8> = (0..=u8::MAX).chain(*b"\r\n\n").cycle().take(300_001).collect();
    for (name, content) in [("große datei+1%.bin", &large[..]), (".hidden.part", &b"0123456789"[..]), ("empty", &[])] {
        let length = content.len() as u64;
        session.upload(name, &built(&spool, content).await?, &CancellationToken::new()).await?;
        assert!(place.read(name)?.as_deref() == Some(content), "{name} has other bytes");
        let found = session.stat(name).await?;
        assert!(matches!(&found, Found::Present(one) if one.name == name && one.bytes == Some(length)), "{found:?}");
        assert_eq!(session.read_digest(name, length).await?, (Sha256(sha2::Sha256::digest(content).into()), length));
        assert!(downloaded(session, name).await? == content, "{name} was downloaded with other bytes");
        if length > 0 {
            assert_eq!(session.read(name, 4, 3).await?, content[4..7]);
            assert_eq!(session.read(name, length - 2, 100).await?, content[content.len() - 2..]);
            assert!(matches!(session.read_digest(name, length - 1).await, Err(RemoteError::Invalid { .. })), "{name}");
        }
        assert_eq!(session.read(name, length, 100).await?, b"");
        session.remove(name).await?;
        assert_eq!((session.stat(name).await?, place.names()?), (Found::Absent, Vec::new()));
    }
    Ok(())
}

async fn downloaded(session: &Session, name: &str) -> Result<Vec<u8>, RemoteError> {
    let (blocks, mut arriving) = tokio::sync::mpsc::channel(1);
    let mut content = Vec::new();
    let (sent, ()) = tokio::join!(session.download(name, 0, blocks), async {
        while let Some(block) = arriving.recv().await {
            content.extend(block);
        }
    });
    sent.map(|()| content)
}

async fn a_listing_has_the_wanted_names(place: &impl Place, session: &Session) -> anyhow::Result<()> {
    place.write("k 1.ack", b"yes")?;
    session.make_directory("in").await?;
    for name in ["in/k1.csv", "in/k2.csv", "in/k3.sum", "in/.k4.csv", "in/other.csv"] {
        session.create(name, b"row".to_vec()).await?;
    }
    let listed = async |directory: &str, prefix: &str, most: usize| -> anyhow::Result<Vec<String>> {
        let entries = session.list(directory, prefix, most, |name| !name.contains("sum")).await?;
        assert!(entries.iter().all(|entry| entry.bytes.is_none_or(|bytes| bytes == 3)), "{entries:?}");
        let mut names: Vec<_> = entries.into_iter().map(|entry| entry.name).collect();
        names.sort();
        Ok(names)
    };
    assert_eq!(listed("in", "k", 10).await?, ["in/k1.csv", "in/k2.csv"]);
    assert_eq!(listed("in", "k1.csv", 10).await?, ["in/k1.csv"]);
    assert_eq!(listed("in", ".", 10).await?, ["in/.k4.csv"]);
    assert_eq!(listed("in", "", 2).await?.len(), 2);
    assert_eq!(listed(".", "k", 10).await?, ["k 1.ack"]);
    Ok(())
}

async fn a_new_name_is_given_or_not_offered(place: &impl Place, session: &Session) -> anyhow::Result<()> {
    let can = session.capabilities();
    for name in ["a", "b", "c"] {
        session.create(name, name.into()).await?;
    }
    for (from, support, result, keeps_old_name) in [
        ("a", can.hard_links, session.hardlink("a", "a2").await, true),
        ("b", can.renames, session.rename("b", "b2").await, false),
        ("c", can.posix_renames, session.posix_rename("c", "c2").await, false),
    ] {
        let is_offered = support == Support::Offered;
        assert_eq!(result.is_ok(), is_offered, "{from}: {result:?}");
        let names = place.names()?;
        assert_eq!(names.contains(&format!("{from}2")), is_offered, "{names:?}");
        assert_eq!(names.contains(&from.to_owned()), keeps_old_name || !is_offered, "{names:?}");
    }
    Ok(())
}

async fn a_lost_job_sends_no_whole_file(place: &impl Place, account: &Account) -> anyhow::Result<()> {
    let (spool, lost) = (tempfile::tempdir()?, CancellationToken::new());
    let session = Session::open(account, &SessionLimits::default()).await?;
    lost.cancel();
    let failed = session.upload("lost", &built(&spool, b"rows").await?, &lost).await.expect_err("the job was lost");
    if place.names()?.contains(&"lost".to_owned()) {
        assert!(failed.may_exist && !session.capabilities().creates_whole, "{failed:?}");
        assert_eq!(place.read("lost")?, Some(Vec::new()));
    }
    Ok(())
}

async fn a_closed_session_sends_nothing(place: &impl Place, session: &Session) -> anyhow::Result<()> {
    session.close().await;
    let failed = session.create("late", b"row".to_vec()).await.expect_err("the session is closed");
    assert!(!failed.may_exist && matches!(failed.error, RemoteError::NotSent { .. }), "{failed:?}");
    assert!(!session.is_usable() && !place.names()?.contains(&"late".to_owned()));
    Ok(())
}

async fn a_kept_session_serves_the_next_job(account: &Account) -> anyhow::Result<()> {
    let (sessions, destination) =
        (SessionCache::new(SessionLimits::default(), Duration::from_secs(60)), Uuid::new_v4());
    sessions.give_back(destination, sessions.checkout(destination, account).await?).await;
    let again = sessions.checkout(destination, account).await?;
    assert!(matches!(again.stat("k 1.ack").await?, Found::Present(_)));
    Ok(())
}
