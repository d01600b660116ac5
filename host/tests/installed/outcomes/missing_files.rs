//! A delivered file that a check finds gone, what a person may decide about it, and what follows if it reappears.

use waybill_tests::SftpPartner;
use waybill_tests::sftp_partner::KEEPS;

use crate::database::recoveries::{recover, restore};
use crate::rows::{add, dump_while_stopped, ids, payments, sets};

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
async fn a_lost_file_that_reappears_after_its_rows_were_sent_again_shows_that_they_arrived_twice() -> anyhow::Result<()>
{
    let acme = payments(&[KEEPS], "once", "").await?;
    let _host = acme.host().await?;
    let content = resend_lost_file(&acme, "a").await?;
    acme.delivered("b").await?;
    acme.server.put("a.csv", content)?;
    acme.ok("waybill job look a");
    acme.run("waybill status").says(4, &["Disputed: acme, a"]);
    acme.explain("b").says(0, &["2 rows arrived twice"]);
    add(&acme, 3);
    acme.delivered("c").await?;
    assert_eq!(ids(&acme, "c"), [3]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_file_that_was_on_the_server_when_it_was_settled_as_not_delivered_is_no_new_evidence() -> anyhow::Result<()> {
    let acme = payments(&[KEEPS], "once", "").await?;
    let _host = acme.host().await?;
    let settle = |key: &str| {
        acme.ok(&format!("waybill job settle {key} --anyway --outcome not-delivered --reason unread --evidence call"))
    };
    acme.delivered("a").await?;
    // This check takes no checksum, and the one after the settlement does.
    acme.ok("waybill job look a");
    settle("a");
    acme.ok("waybill job look a").omits(&["ALERT"]);
    acme.server.collect("a.csv");
    acme.ok("waybill job retry a --file-removed --reason unread --wait");
    assert_eq!((ids(&acme, "a"), acme.publishes("a")), (vec![1, 2], 2));

    // This person knew only of another file with the name.
    add(&acme, 3);
    acme.delivered("b").await?;
    let content = acme.server.read("b.csv").unwrap();
    acme.server.put("b.csv", "another file")?;
    acme.ok("waybill job look b");
    settle("b");
    acme.server.put("b.csv", content)?;
    acme.run("waybill job look b").says(0, &["ALERT", "its file is on the server"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_set_shows_the_dispute_of_any_of_its_files_and_announces_the_reappearance() -> anyhow::Result<()> {
    let acme = sets::with_manifest("once", "").await?;
    let _host = acme.host().await?;
    acme.delivered("a").await?;
    let content = acme.server.read("a-2.csv").unwrap();
    acme.server.collect("a-2.csv");
    acme.ok("waybill job look a/2");
    acme.until("waybill status", "Disputed: acme, a. The delivered file is gone").await?;
    let story = acme.ok("waybill job explain a --json").json();
    assert!(story["to_the_partner"].as_str().unwrap().contains("a-2.csv was sent, but"), "{story}");
    acme.explain("a").says(0, &["a-2.csv", "The file is gone"]);
    acme.ok(story["recommended"]["command"].as_str().unwrap()).says(0, &["/a-2.csv", "add their answer by hand"]);

    acme.ok("waybill job resend a --build-anew --reason lost");
    acme.server.put("a-2.csv", content)?;
    acme.ok("waybill job look a/2");
    acme.until("waybill status", "Disputed: acme, a. The lost file is back").await?;
    assert_eq!(acme.count("events WHERE type = 'problem.opened'"), 2);
    add(&acme, 5);
    acme.delivered("b").await?;
    assert_eq!(ids(&acme, "b-1"), [5]);

    acme.ok("waybill answer add --job a/2 --result accepted --reason phoned; waybill job give-up a/2 --reason phoned");
    acme.run("waybill partner balance acme").says(0, &["5 delivered"]).omits(&["unconfirmed"]);
    acme.until("waybill status", "Nothing needs attention").await?;
    acme.explain("a").omits(&["disputed", "Next:"]);
    Ok(())
}
