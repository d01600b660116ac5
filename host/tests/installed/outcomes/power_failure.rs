//! The flush that makes a publish survive a power failure of the partner's server, and what a later check says without it.

use std::sync::{Arc, Mutex};

use waybill_tests::SftpPartner;
use waybill_tests::sftp_partner::{KEEPS, flushes_folder, like_openssh};
use waybill_tests::sftp_server::{Action, Behaviour, Fault, Gate, HardLink, When};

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

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_later_check_that_finds_the_temporary_name_again_names_the_power_failure() -> anyhow::Result<()> {
    // This partner has not promised to keep files, so a missing file alone contradicts nothing.
    let acme =
        SftpPartner::new(&["publishes_whole = true\none_name_space = true\nmay_remove_temporaries = true"]).await?;
    let _host = acme.host().await?;
    let upload = acme.hold_close(".part");
    let job = acme.create("a");
    upload.reached().await?;
    let temporary = acme.server.names_in("/").remove(0);
    upload.open();
    acme.becomes(&job, "Completed").await?;

    acme.server.put(&temporary, acme.server.read("a.csv").unwrap())?;
    acme.server.collect("a.csv");
    acme.ok(&format!("waybill job look {job}"));
    acme.tells(&job, "lost power").await?.omits(&["read_back_mib"]);
    acme.run("waybill status").says(4, &["Disputed: acme, a"]);
    assert_eq!(acme.server.names_in("/"), [temporary]);
    Ok(())
}
