//! The flush that makes a publish survive a power failure of the partner's server, and what a later check says without it.

use std::sync::{Arc, Mutex};

use waybill_tests::sftp_partner::{KEEPS, flushes_folder, like_openssh};
use waybill_tests::sftp_server::{Action, Behaviour, Fault, Gate, HardLink, When};
use waybill_tests::{Process, SftpPartner};

use crate::database::recoveries::{recover, restore};
use crate::rows::{add, dump_while_stopped, ids, payments};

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

fn is_disputed_in_statement(acme: &SftpPartner) -> bool {
    acme.ok("waybill partner statement acme --json").json()["deliveries"][0]["is_disputed"] == true
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_missing_file_that_was_given_up_stays_in_doubt_until_the_partner_accepts_it() -> anyhow::Result<()> {
    let acme = payments(&[KEEPS], "once", "").await?;
    let _host = acme.host().await?;
    acme.delivered("a").await?;
    acme.server.collect("a.csv");
    acme.ok("waybill job look a");
    acme.ok("waybill job give-up a --reason unanswered");
    acme.run("waybill partner balance acme").says(0, &["0 delivered", "2 unconfirmed"]);
    acme.run("waybill status").says(4, &["given up"]);
    assert!(is_disputed_in_statement(&acme));

    acme.ok("waybill answer add --job a --result accepted --reason phoned");
    acme.run("waybill partner balance acme").says(0, &["2 delivered"]).omits(&["unconfirmed"]);
    acme.run("waybill status").says(4, &["The only file due is delivered"]).omits(&["given up"]);
    assert!(!is_disputed_in_statement(&acme));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_advice_for_a_missing_file_confirms_its_rows_or_sends_them_once_more() -> anyhow::Result<()> {
    let acme = payments(&[KEEPS], "once", "").await?;
    let _host = acme.host().await?;
    acme.delivered("a").await?;
    acme.server.collect("a.csv");
    acme.ok("waybill job look a");
    acme.run("waybill job explain a").says(0, &["add their answer by hand", "settle the job as not delivered"]);
    acme.run("waybill partner balance acme").says(0, &["0 delivered", "2 unconfirmed"]);
    acme.ok("waybill answer add --job a --result accepted --reason phoned");
    acme.run("waybill partner balance acme").says(0, &["2 delivered"]).omits(&["unconfirmed"]);
    acme.run("waybill job explain a").says(0, &["waybill job give-up a"]);
    acme.ok("waybill job give-up a --reason phoned");
    acme.run("waybill status").says(4, &["The only file due is delivered"]).omits(&["given up", "Disputed"]);
    assert!(!is_disputed_in_statement(&acme));

    add(&acme, 3);
    let lost = acme.create("b");
    acme.becomes(&lost, "Completed").await?;
    acme.server.collect("b.csv");
    acme.ok("waybill job look b");
    acme.run("waybill job settle b --outcome not-delivered --reason lost --evidence call").says(4, &["--anyway"]);
    acme.ok("waybill job settle b --anyway --outcome not-delivered --reason lost --evidence call");
    acme.ok("waybill job retry b --reason lost --wait");
    assert_eq!(ids(&acme, "b"), [3]);
    // The retry's file must not be taken for the return of the first one.
    acme.ok(&format!("waybill job look {lost}"));
    acme.run("waybill status").omits(&["Disputed"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_file_that_returns_after_it_was_settled_as_not_delivered_is_disputed_and_its_rows_are_not_sent_again()
-> anyhow::Result<()> {
    let acme = payments(&[KEEPS], "once", "").await?;
    let _host = acme.host().await?;
    acme.delivered("a").await?;
    let content = acme.server.read("a.csv").unwrap();
    acme.server.collect("a.csv");
    acme.ok("waybill job look a");
    acme.ok("waybill job settle a --anyway --outcome not-delivered --reason lost --evidence call");
    acme.ok("waybill job look a");
    acme.run("waybill status").omits(&["Disputed"]);

    acme.server.put("a.csv", content)?;
    acme.ok("waybill job look a");
    add(&acme, 3);
    acme.delivered("b").await?;
    assert_eq!(ids(&acme, "b"), [3]);
    acme.run("waybill status").says(4, &["Disputed: acme, a"]);
    Ok(())
}

/// Delivers a file, lets a check find it gone, and decides to send its rows again. Returns its content.
async fn resend_lost_file(acme: &SftpPartner, key: &str) -> anyhow::Result<Vec<u8>> {
    let name = format!("{key}.csv");
    acme.delivered(key).await?;
    let content = acme.server.read(&name).unwrap();
    acme.server.collect(&name);
    acme.ok(&format!("waybill job look {key}; waybill job resend {key} --build-anew --reason lost"));
    Ok(content)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_lost_file_that_reappears_withdraws_the_resend_of_its_rows() -> anyhow::Result<()> {
    let acme = payments(&[KEEPS], "once", "").await?;
    let _host = acme.host().await?;
    acme.server.put("a.csv", resend_lost_file(&acme, "a").await?)?;
    acme.ok("waybill job look a");
    add(&acme, 3);
    acme.delivered("b").await?;
    assert_eq!(ids(&acme, "b"), [3]);
    acme.run("waybill status").says(4, &["Disputed: acme, a"]);
    acme.run("waybill job explain a").says(0, &["is back on the partner's server", "add their answer by hand"]);
    acme.ok("waybill answer add --job a --result accepted --reason phoned; waybill job give-up a --reason phoned");
    acme.run("waybill partner balance acme").says(0, &["3 delivered"]).omits(&["unconfirmed"]);

    // A person who has seen the file again may still resend it.
    add(&acme, 4);
    acme.server.put("c.csv", resend_lost_file(&acme, "c").await?)?;
    acme.ok("waybill job look c; waybill job resend c --build-anew --reason unreadable; waybill job look c");
    acme.delivered("d").await?;
    assert_eq!(ids(&acme, "d"), [4]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_restore_does_not_revive_a_resend_that_the_reappeared_file_has_withdrawn() -> anyhow::Result<()> {
    let acme = payments(&[KEEPS], "once", "").await?;
    let host = acme.host().await?;
    let content = resend_lost_file(&acme, "a").await?;
    let host = dump_while_stopped(&acme, host).await?;
    acme.server.put("a.csv", content)?;
    acme.ok("waybill job look a");
    acme.until("cat data/journal-*/*.jsonl", "The lost file is back").await?;
    host.stop();

    let _host = restore(&acme).await?;
    recover(&acme);
    add(&acme, 3);
    acme.delivered("b").await?;
    assert_eq!(ids(&acme, "b"), [3]);
    acme.run("waybill status").says(4, &["Disputed: acme, a"]);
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
