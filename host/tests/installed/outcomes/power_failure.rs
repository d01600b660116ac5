//! The flush that makes a publish survive a power failure of the partner's server, and what a later check says without it.

use std::sync::{Arc, Mutex};

use waybill_tests::sftp_partner::{KEEPS, flushes_folder, like_openssh};
use waybill_tests::sftp_server::{Action, Behaviour, Fault, Gate, HardLink, When};
use waybill_tests::{Process, SftpPartner};

use crate::database::recoveries::{recover, restore};
use crate::rows::dump_while_stopped;

const ANSWERED: &str = "export_attempt_events WHERE detail ->> 'evidence' = 'publish'";
const SEEN: &str = "export_attempt_events WHERE detail ->> 'evidence' = 'receipt'";

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_folder_is_flushed_after_the_reply_is_recorded_and_before_the_file_is_recorded_as_seen()
-> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    let _host = acme.host().await?;
    let flush = Gate::default();
    let held = flush.clone();
    acme.server.hook(move |event| {
        let is_the_flush = (event.when, event.action) == (When::Before, Action::Fsync) && flushes_folder(event);
        is_the_flush.then(|| Fault::Wait(held.clone()))
    });
    let job = acme.create("a");
    flush.reached().await?;
    assert_eq!((acme.publishes("a"), acme.count(ANSWERED), acme.count(SEEN)), (1, 1, 0));
    flush.open();
    acme.becomes(&job, "Completed").await?;
    assert_ne!(acme.count(SEEN), 0);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_flush_that_fails_leaves_the_file_delivered_even_if_it_is_collected_at_once() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&["collects = true\npublishes_whole = true\none_name_space = true"]).await?;
    let _host = acme.host().await?;
    let mut keys = 0..;
    for behaviour in [Behaviour::default(), like_openssh()] {
        let renames = Behaviour { hard_link: HardLink::NotOffered, ..behaviour };
        acme.server.set_behaviour(renames.collecting(|name| name.contains(".csv")));
        for action in [Action::Open, Action::Fsync, Action::Close] {
            for fault in [Fault::refuse(4, "no"), Fault::Cut] {
                let (key, fault) = (format!("k{}", keys.next().unwrap()), Arc::new(Mutex::new(Some(fault))));
                let pending = Arc::clone(&fault);
                acme.server.clear_hooks();
                acme.server.hook(move |event| {
                    let is_it = (event.when, event.action) == (When::Before, action) && flushes_folder(event);
                    pending.lock().unwrap().take_if(|_| is_it)
                });
                acme.becomes(&acme.create(&key), "Completed").await?;
                assert!(fault.lock().unwrap().is_none() && acme.publishes(&key) == 1, "{action:?} for {key}");
            }
        }
    }
    Ok(())
}

/// Returns the partner, its host, the job and the temporary name.
async fn delivered_with_temporary_name_back() -> anyhow::Result<(SftpPartner, Process, String, String)> {
    // This partner has not promised to keep files, so a missing file alone contradicts nothing.
    let acme =
        SftpPartner::new(&["publishes_whole = true\none_name_space = true\nmay_remove_temporaries = true"]).await?;
    let host = acme.host().await?;
    let upload = acme.hold_close(".part");
    let job = acme.create("a");
    upload.reached().await?;
    let temporary = acme.server.names_in("/").remove(0);
    upload.open();
    acme.becomes(&job, "Completed").await?;

    acme.server.put(&temporary, acme.server.read("a.csv").unwrap())?;
    Ok((acme, host, job, temporary))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_later_check_that_finds_the_temporary_name_again_names_the_power_failure() -> anyhow::Result<()> {
    let (acme, _host, job, temporary) = delivered_with_temporary_name_back().await?;
    acme.server.collect("a.csv");
    acme.ok(&format!("waybill job look {job}"));
    acme.tells(&job, "lost power").await?.omits(&["read_back_mib"]);
    acme.run("waybill status").says(4, &["Disputed: acme, a"]);
    assert_eq!(acme.server.names_in("/"), [temporary]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_file_that_was_seen_beside_its_temporary_name_may_be_collected() -> anyhow::Result<()> {
    let (acme, _host, job, temporary) = delivered_with_temporary_name_back().await?;
    // A check that sees both names would otherwise remove the temporary one.
    acme.server.hook(|event| {
        ((event.when, event.action) == (When::Before, Action::Remove)).then(|| Fault::refuse(3, "Permission denied"))
    });
    acme.ok(&format!("waybill job look {job}")).omits(&["ALERT"]);
    acme.server.collect("a.csv");
    assert_eq!(acme.server.names_in("/"), [temporary]);
    acme.ok(&format!("waybill job look {job}")).omits(&["ALERT"]);
    acme.run("waybill status").says(4, &["The only file due is delivered"]).omits(&["Disputed"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_server_check_notes_a_folder_that_cannot_be_flushed() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    let _host = acme.host().await?;
    acme.ok("waybill partner check acme").omits(&["flushing"]);
    acme.server.hook(|event| {
        (event.when == When::Before && flushes_folder(event)).then(|| Fault::refuse(3, "Permission denied"))
    });
    acme.run("waybill partner check acme").says(0, &["note         flushing", "Permission denied"]);
    acme.server.clear_hooks();
    acme.server.hook(|event| (event.when == When::Before && flushes_folder(event)).then_some(Fault::Cut));
    acme.run("waybill partner check acme").says(0, &["unverified   flushing"]).omits(&["cannot be flushed"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_restore_keeps_the_dispute_of_a_lost_file() -> anyhow::Result<()> {
    let (acme, host, job, _) = delivered_with_temporary_name_back().await?;
    let host = dump_while_stopped(&acme, host).await?;
    acme.server.collect("a.csv");
    acme.ok(&format!("waybill job look {job}"));
    acme.until("cat data/journal-*/*.jsonl", "dispute_outcome").await?;
    host.stop();

    let _host = restore(&acme).await?;
    recover(&acme);
    acme.run("waybill status").says(4, &["Disputed: acme, a"]);
    acme.tells(&job, "An earlier check found the file gone").await?;
    Ok(())
}
