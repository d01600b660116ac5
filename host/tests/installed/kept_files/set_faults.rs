//! A set of files under faults: the partner gets one snapshot, each file once, and no manifest while a file is missing.

use rustix::process::Signal;
use waybill_tests::SftpPartner;
use waybill_tests::sftp_partner::{DECIDED, KEEPS, REUSED};
use waybill_tests::sftp_server::{Action, Fault, Gate, When};

use super::resends::{ONE_ROW, add_row, found, resend, with_table};
use super::statements::zone_at_noon;

const FILES: [&str; 4] = ["customers", "orders", "items", "manifest"];

/// A partner who gets `KEY-customers.csv`, two more files with the same rows, and a manifest.
pub(crate) async fn with_members(rules: &str) -> anyhow::Result<SftpPartner> {
    let acme = with_table(&[KEEPS], rules).await?;
    let members = FILES.map(|file| {
        let content = if file == "manifest" { "list = { line = '{name},{rows}' }" } else { "query = 'rows'" };
        format!("[[member]]\nname = '{{key}}-{file}.csv'\n{content}\n")
    });
    set_members(&acme, &members.concat());
    Ok(acme)
}

fn set_members(acme: &SftpPartner, members: &str) {
    acme.ok("sed -i '/^name = /d' partners/acme/partner.toml");
    acme.edit("partners/acme/partner.toml", "[options]", &format!("{members}\n[options]"));
}

fn publishes(acme: &SftpPartner, key: &str) -> [usize; 4] {
    FILES.map(|file| acme.publishes(&format!("{key}-{file}")))
}

/// The code by which a script decides whether it may send the data again.
pub(crate) fn delivery_state(acme: &SftpPartner, job: &str) -> serde_json::Value {
    acme.ok(&format!("waybill job explain {job} --json")).json()["delivery"]["state"].clone()
}

/// Injects a fault into the upload of this file, once. The upload is recognized by the check of the final name that the host
/// makes just before it.
fn at_upload_of(acme: &SftpPartner, name: &'static str, fault: Fault) {
    let (mut is_next, mut fault) = (false, Some(fault));
    acme.server.hook(move |event| {
        is_next |= event.path.ends_with(name);
        fault.take_if(|_| is_next && (event.when, event.action) == (When::Before, Action::Write))
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn set_01_one_command_completes_a_set_whose_worker_was_killed_while_the_source_changed() -> anyhow::Result<()> {
    let acme = with_members("serial = { first = 1 }\nkeep_files = '1h'").await?;
    acme.ok("sed -i '1i revision = 1' partners/acme/partner.toml");
    acme.short_leases();
    let mut host = acme.host().await?;
    let upload = Gate::default();
    at_upload_of(&acme, "a-items.csv", Fault::Wait(upload.clone()));
    let (set, next) = (acme.create("a"), acme.create("b"));
    upload.reached().await?;
    host.end_with(Signal::KILL);
    upload.open();
    add_row(&acme);

    let _host = acme.serve(&["acme"]).await?;
    acme.until("waybill job explain a", "a-items.csv was not delivered").await?.says(0, &["2 of 4 files"]);
    acme.explain("a").says(0, &["not complete", "Delivered: a-customers.csv, a-orders.csv."]);
    assert_eq!([publishes(&acme, "a"), publishes(&acme, "b")], [[1, 1, 0, 0], [0; 4]]);
    assert_eq!(acme.ok("waybill job list --json").json().as_array().unwrap().len(), 2);
    acme.run("waybill job retry a --reason died --build-anew").says(4, &["NotReplaceable", "rebuilt"]);
    acme.run("waybill job retry a --reason died").says(0, &["replaces a-items.csv"]);
    acme.becomes(&next, "Completed").await?;

    assert_eq!([publishes(&acme, "a"), publishes(&acme, "b")], [[1; 4]; 2]);
    assert_eq!(acme.server.read("/a-items.csv").unwrap(), ONE_ROW);
    let manifest = String::from_utf8(acme.server.read("/a-manifest.csv").unwrap())?;
    assert_eq!(manifest.lines().collect::<Vec<_>>(), ["a-customers.csv,1", "a-orders.csv,1", "a-items.csv,1"]);
    assert_eq!([&set, &next].map(|job| acme.details(job)["serial"].as_i64()), [Some(1), Some(2)]);
    acme.until(&format!("waybill status --time-zone {}", zone_at_noon(&acme)), "All 2 files are delivered").await?;

    for file in FILES {
        acme.server.collect(&format!("/a-{file}.csv"));
    }
    acme.becomes(&resend(&acme, "a"), "Completed").await?;
    acme.server.collect("/a-orders.csv");
    acme.becomes(&resend(&acme, "a --file a-orders.csv"), "Completed").await?;
    assert_eq!(publishes(&acme, "a"), [2, 3, 2, 2]);
    assert_eq!(["revision:1", "revision:1 key:a/3"].map(|search| found(&acme, search)), [4, 2]);
    assert_eq!(acme.server.read("/a-orders.csv").unwrap(), ONE_ROW);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn set_02_a_cancellation_stops_a_whole_set_or_none_of_it() -> anyhow::Result<()> {
    let acme = with_members("serial = { first = 1 }").await?;
    let _host = acme.host().await?;

    // The first member is running, and has not been authorized.
    let look = Gate::default();
    let mut wait = Some(Fault::Wait(look.clone()));
    acme.server.hook(move |event| wait.take_if(|_| event.path.ends_with("early-customers.csv")));
    let early = acme.create("early");
    look.reached().await?;
    acme.run("waybill job cancel early/2").says(0, &["None of the 4 files"]);
    look.open();
    acme.becomes(&early, "Canceled").await?;
    assert_eq!(delivery_state(&acme, "early"), "not_delivered");

    let upload = Gate::default();
    at_upload_of(&acme, "late-customers.csv", Fault::Wait(upload.clone()));
    let late = acme.create("late");
    upload.reached().await?;
    acme.run("waybill job cancel late").says(4, &["TooLate", "The others follow"]);
    upload.open();
    acme.becomes(&late, "Completed").await?;
    assert_eq!(acme.details(&late)["serial"], 1);

    at_upload_of(&acme, "half-orders.csv", Fault::Cut);
    let (half, next) = (acme.create("half"), acme.create("next"));
    acme.until("waybill job explain half", "half-orders.csv was not delivered").await?;
    acme.run("waybill job explain half --full").says(0, &["job give-up"]).omits(&["job cancel"]);
    acme.run("waybill job cancel half").says(4, &["TooLate", "1 of 4 files", "only a part"]);
    acme.becomes(&half, "Rejected").await?;
    assert_eq!(["half", "half/1", "half/2"].map(|key| delivery_state(&acme, key)), ["partial", "delivered", "partial"]);
    acme.run("waybill job create --destination acme --key half").says(4, &["KeyTaken", "only for other data"]);
    let said =
        acme.run("waybill job explain half; waybill status").says(4, &["1 of 4 files", "only part of the set"]).said;
    assert!(!said.contains("half was canceled"), "{said}");
    acme.run("waybill job retry half --reason again")
        .refuses(4, "NotReplaceable")
        .says(4, &["set of files has ended", "a second time"]);
    acme.run("waybill job give-up half --reason 'they removed it'").says(0, &["is not used again"]);
    acme.becomes(&next, "Completed").await?;

    assert_eq!(["early", "late", "half"].map(|key| publishes(&acme, key)), [[0; 4], [1; 4], [1, 0, 0, 0]]);
    acme.until("psql $DB -Atc \"SELECT 'stored: ' || count(*) FROM upload_chunks\"", "stored: 0").await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_set_whose_last_file_has_failed_does_not_tell_a_script_to_send_it_again() -> anyhow::Result<()> {
    let acme = with_members("").await?;
    let _host = acme.host().await?;
    acme.server.put("/a-manifest.csv", "theirs")?;
    acme.run("waybill job create --destination acme --key a --wait --timeout 2min").says(4, &["3 of 4 files"]);
    assert_eq!(publishes(&acme, "a")[..3], [1; 3]);
    assert_eq!(delivery_state(&acme, "a"), "partial");

    acme.server.collect("/a-manifest.csv");
    acme.ok("waybill job retry a --file-removed --reason removed --wait --timeout 2min");
    assert_eq!(delivery_state(&acme, "a"), "delivered");
    assert_eq!(publishes(&acme, "a")[..3], [1; 3]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_partly_delivered_set_can_be_given_up_once_its_partner_is_retired() -> anyhow::Result<()> {
    let acme = with_members("").await?;
    let _host = acme.host().await?;
    let upload = Gate::default();
    at_upload_of(&acme, "a-customers.csv", Fault::Wait(upload.clone()));
    let set = acme.create("a");
    upload.reached().await?;
    acme.ok("waybill partner disable acme --reason leaving");
    upload.open();
    acme.becomes("a/1", "Completed").await?;

    acme.run("waybill job give-up a --reason leaving").says(4, &["TooLate", "retire"]);
    acme.ok("waybill partner retire acme --reason left; waybill job give-up a --reason left");
    acme.becomes(&set, "Rejected").await?;
    assert_eq!(publishes(&acme, "a"), [1, 0, 0, 0]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_automatic_retry_completes_a_set_and_recovery_mode_covers_each_of_its_files() -> anyhow::Result<()> {
    let acme = with_members("keep_files = '1h'").await?;
    let host = acme.host().await?;
    acme.ok("waybill job retry --destination acme --automatically 1 --reason flaky");
    at_upload_of(&acme, "a-orders.csv", Fault::Cut);
    acme.delivered("a").await?;

    // A foreign file has one of the names, and the backup is made while the set waits.
    acme.server.put("/b-orders.csv", "theirs")?;
    let set = acme.create("b");
    acme.until("waybill job explain b", "--file-removed").await?;
    acme.server.collect("/b-orders.csv");
    acme.ok("waybill partner disable acme --reason backup");
    let orders = acme.retry("b", "--file-removed");
    acme.ok("pg_dump --clean $DB >dump.sql");
    let look = Gate::default();
    let mut wait = Some(Fault::Wait(look.clone()));
    acme.server.hook(move |event| wait.take_if(|_| event.path.ends_with("b-items.csv")));
    acme.ok("waybill partner resume acme --reason backup");
    look.reached().await?;
    host.stop();
    look.open();

    acme.ok("psql -q -v ON_ERROR_STOP=1 $DB -f dump.sql");
    let _host = acme.host().await?;
    acme.ok("waybill partner resume acme --reason restored");
    acme.run("waybill database show").says(0, &[&orders, &set]);
    acme.run(&format!("waybill job look {orders}")).says(0, &["b-orders.csv"]);
    acme.ok(&format!("waybill job settle {orders} --outcome delivered {DECIDED}"));
    acme.ok("waybill database accept --all --lost a-minute");
    acme.becomes(&set, "Completed").await?;
    assert_eq!(publishes(&acme, "a"), [1; 4]);
    assert_eq!(publishes(&acme, "b"), [1; 4]);

    // In recovery mode, a person settles a whole set as delivered. None of its files is sent, but they stay stored for a resend.
    acme.server.put("/c-customers.csv", "theirs")?;
    let closed = acme.create("c");
    acme.until("waybill job explain c", "--file-removed").await?;
    acme.ok(&format!(
        "waybill database restored --reason backup; waybill job settle {closed} --outcome delivered {DECIDED}"
    ));
    acme.ok("waybill database accept --all --lost a-minute");
    acme.becomes("c/3", "Rejected").await?;
    acme.becomes(&resend(&acme, "c --file c-items.csv"), "Completed").await?;
    assert_eq!(publishes(&acme, "c")[1..], [0, 1, 0]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_set_waits_while_the_partner_still_has_a_surplus_part_of_the_previous_set() -> anyhow::Result<()> {
    let acme = with_table(&[KEEPS, REUSED], "keep_files = '1h'").await?;
    set_members(
        &acme,
        "[[member]]\nname = 'part-{part}.csv'\nquery = 'rows'\nsplit = { rows = 1 }\n[[member]]\nname = 'done.csv'\nlist = {}",
    );
    add_row(&acme);
    let _host = acme.host().await?;
    acme.delivered("two").await?;
    acme.ok("psql $DB -c 'DELETE FROM source.rows WHERE n = 2'");
    let one = acme.create("one");
    acme.tells(&one, "\"part-2.csv\" of the delivery \"two\" is still").await?;
    assert_eq!([acme.publishes("part-1"), acme.publishes("done")], [1, 1]);
    acme.server.collect("/part-2.csv");
    acme.ok("waybill partner resume acme");
    acme.becomes(&one, "Completed").await?;
    assert_eq!([acme.publishes("part-1"), acme.publishes("done")], [2, 2]);

    // The same check applies to the resend of a smaller set.
    add_row(&acme);
    acme.delivered("two-again").await?;
    for name in ["/part-1.csv", "/done.csv"] {
        acme.server.collect(name);
    }
    acme.tells(&resend(&acme, "one"), "of the delivery \"two-again\" is still").await?;
    assert_eq!([acme.publishes("part-1"), acme.publishes("done")], [3, 3]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_set_that_may_not_overwrite_waits_until_the_partner_has_collected_all_of_the_previous_set()
-> anyhow::Result<()> {
    let acme = with_table(&[KEEPS, "names_reused = true"], "").await?;
    set_members(
        &acme,
        "[[member]]\nname = 'part-{part}.csv'\nquery = 'rows'\nsplit = { rows = 1 }\n[[member]]\nname = 'done.csv'\nlist = {}",
    );
    add_row(&acme);
    let _host = acme.host().await?;
    acme.delivered("two").await?;
    acme.ok("psql $DB -c 'DELETE FROM source.rows WHERE n = 2'");
    let one = acme.create("one");
    for name in ["done.csv", "part-2.csv", "part-1.csv"] {
        acme.until("waybill job list --json", &format!("\\\"{name}\\\""))
            .await?
            .says(0, &["once the partner collects"]);
        assert_eq!(acme.publishes("part-1"), 1);
        assert!(acme.server.collect(&format!("/{name}")));
    }
    acme.becomes(&one, "Completed").await?;
    assert_eq!(["part-1", "part-2", "done"].map(|name| acme.publishes(name)), [2, 1, 2]);
    Ok(())
}
