//! An approver's refusal is a decision that everyone sees, and the rebuilt file belongs to the same delivery.

use waybill_tests::sftp_partner::KEEPS;
use waybill_tests::{ApiHost, SftpPartner, wait};

use super::resends::{add_row, with_table};
use super::set_faults::{delivery_state, with_members};
use crate::attention::messages::mail_server;
use crate::database::recoveries::{recover, restore};
use crate::rows::dump_while_stopped;

const REASON: &str = "the total is wrong";

/// Waits until the delivery's latest job needs an approval, and returns the checksum to approve.
async fn waiting(acme: &SftpPartner, key: &str) -> anyhow::Result<String> {
    wait::until("the checksum to approve", async || {
        let story = acme.ok(&format!("waybill job explain {key} --json")).json();
        Ok(story["recommended"]["action"]["checksum"].as_str().map(str::to_owned))
    })
    .await
}

async fn refuse(acme: &SftpPartner, approver: &str, key: &str) -> anyhow::Result<()> {
    waiting(acme, key).await?;
    acme.ok(&format!("{approver} waybill job give-up {key} --reason '{REASON}'"));
    Ok(())
}

async fn approve(acme: &SftpPartner, approver: &str, key: &str) -> anyhow::Result<()> {
    let checksum = waiting(acme, key).await?;
    acme.ok(&format!("{approver} waybill job approve {key} --checksum {checksum} --reason right --wait"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn apr_01_a_refusal_needs_attention_until_its_file_is_rebuilt_under_the_same_key() -> anyhow::Result<()> {
    let acme = with_table(&[KEEPS], "approval = true\nserial = { first = 1 }").await?;
    acme.frequent_checks();
    acme.ok("waybill doctor snooze database_settings --for 1h --reason tests");
    let (mail, channel) = mail_server(&acme).await?;
    let acme = ApiHost::of(acme, &channel).await?;
    let [anna, bob] = ["anna", "bob"].map(|name| acme.client(&format!("{name} --role approver")));
    let refused = acme.create("june");
    refuse(&acme, &anna.environment(), "june").await?;
    acme.run("waybill status").says(4, &["anna refused", REASON]);
    let story = acme.ok("waybill job explain june --json").json();
    assert!(story["headline"].as_str().unwrap().contains(REASON), "{story}");
    assert_eq!(story["recommended"]["action"]["kind"], "retry");
    mail.logs("anna refused it").await?;

    // The file is rebuilt unchanged. The preview, the console and the mail all warn the next approver of that.
    acme.ok("waybill job retry june --reason again");
    waiting(&acme, "june").await?;
    let warning = ["anna refused", REASON, "has not changed"];
    acme.run(&format!("{} waybill job preview june", bob.environment())).says(0, &warning);
    bob.get("/jobs/june").is(200, &warning);
    mail.logs("has not changed").await?;

    // Like the first refusal, a second one does not block later jobs.
    refuse(&acme, &bob.environment(), "june").await?;
    acme.create("july");
    approve(&acme, &anna.environment(), "july").await?;
    acme.run("waybill status").says(4, &["bob refused"]);

    add_row(&acme);
    acme.ok("waybill job retry june --reason corrected");
    acme.tells("june", "content has changed").await?;
    approve(&acme, &anna.environment(), "june").await?;
    assert_eq!((acme.publishes("june"), acme.details("june")["serial"].as_i64()), (1, Some(2)));
    assert_eq!(delivery_state(&acme, &refused), "delivered");
    acme.explain(&refused).omits(&["job create", "job retry"]);
    acme.run(&format!("waybill job retry {refused} --reason again")).says(4, &["AlreadyDelivered"]);
    acme.until("waybill status", "Nothing needs attention").await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_operator_closes_a_waiting_or_refused_delivery() -> anyhow::Result<()> {
    let acme = with_table(&[KEEPS], "approval = true").await?;
    acme.ok("waybill doctor snooze database_settings --for 1h --reason tests");
    let acme = ApiHost::of(acme, "").await?;
    let [anna, otto, both] = ["anna --role approver", "otto --role operator", "bea --role approver --role operator"]
        .map(|options| acme.client(options).environment());
    for (key, person, state) in [("a", &otto, "canceled"), ("b", &anna, "rejected"), ("c", &both, "rejected")] {
        acme.create(key);
        refuse(&acme, person, key).await?;
        assert_eq!(acme.listed(key)["file_state"], state);
    }
    // Files that were canceled or not approved are not late.
    assert_eq!(acme.run("waybill status --destination acme --json").json()["last_days"]["punctuality"]["files"], 0);
    acme.run(&format!("{anna} waybill job give-up b --reason withdrawn")).says(4, &["Forbidden"]);
    acme.ok(&format!("{otto} waybill job give-up b --reason withdrawn"));
    acme.ok(&format!("{both} waybill job give-up c --reason withdrawn"));
    acme.until("waybill status", "Nothing needs attention").await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_refused_set_is_rebuilt_with_new_members_and_a_recovery_sends_none_of_the_old_ones() -> anyhow::Result<()> {
    let acme = with_members("approval = true").await?;
    let mut anna = waybill_tests::api_host::listen(&acme, "waybill.toml", "")?;
    let host = acme.host().await?;
    anna.token = acme.ok("waybill token create anna --role approver").stdout.trim().to_owned();
    acme.create("a");
    waiting(&acme, "a").await?;
    let host = dump_while_stopped(&acme, host).await?;
    refuse(&acme, &anna.environment(), "a").await?;
    acme.run("waybill job explain a/1").says(0, &["See the set"]).omits(&["job create"]);

    add_row(&acme);
    acme.ok("waybill job retry a --reason corrected");
    approve(&acme, &anna.environment(), "a").await?;
    acme.run("waybill job receipt a").says(0, &["as 4 files", "a-items.csv: 2 rows"]);
    assert_eq!(delivery_state(&acme, "a/1"), "partial");
    host.stop();

    let _host = restore(&acme).await?;
    recover(&acme).says(0, &["a-manifest.csv"]);
    acme.until("waybill job explain a", "All 4 files were delivered").await?;
    assert_eq!(acme.count("export_jobs WHERE status = 'Queued'"), 0);
    assert_eq!(["customers", "orders", "items", "manifest"].map(|file| acme.publishes(&format!("a-{file}"))), [1; 4]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_file_that_was_already_rebuilt_under_another_key_is_not_built_once_more() -> anyhow::Result<()> {
    let acme = ApiHost::of(with_table(&[KEEPS], "approval = true").await?, "").await?;
    // This is how version 0.5.0 recorded a refusal and its retry.
    acme.create("june");
    waiting(&acme, "june").await?;
    acme.ok("waybill job cancel june --reason wrong");
    acme.create("june-retry");
    approve(&acme, &acme.client("anna --role approver").environment(), "june-retry").await?;

    assert_eq!(
        (delivery_state(&acme, "june"), acme.listed("june")["file_state"].clone()),
        ("partial".into(), "canceled".into())
    );
    acme.explain("june").omits(&["job create", "job retry"]);
    acme.run("waybill job retry june --reason again").says(4, &["NotReplaceable"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn nobody_is_advised_to_repeat_data_that_a_script_has_sent_under_a_new_key() -> anyhow::Result<()> {
    let acme = ApiHost::of(with_table(&[KEEPS], "approval = true").await?, "").await?;
    let anna = acme.client("anna --role approver").environment();
    acme.create("a");
    refuse(&acme, &anna, "a").await?;
    assert_eq!(delivery_state(&acme, "a"), "not_delivered");
    acme.create("again");
    approve(&acme, &anna, "again").await?;

    let advice = || acme.ok("waybill job explain a --json").json()["recommended"]["command"].to_string();
    assert!(advice().contains("job give-up"), "{}", advice());
    acme.run("waybill job retry a --reason anyway").says(0, &["“again” had the same parameters"]);
    acme.until("waybill job explain a", "the same content twice").await?;
    assert!(advice().contains("job give-up"), "{}", advice());
    Ok(())
}
