//! Retry, settle, resend, give-up and resume do the right thing in every state, or say why they cannot. The tests check what
//! the partner's server has received.

use waybill_tests::SftpPartner;
use waybill_tests::sftp_partner::{DECIDED, KEEPS};

use crate::rows::{ids, payments};

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn retry_sends_only_what_has_not_arrived_and_give_up_sends_nothing() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    let _host = acme.host().await?;
    acme.unsent("a").await?;
    acme.run("waybill job retry a --dry-run").says(0, &["--confirm"]);
    acme.ok("waybill job retry a --reason fixed --wait");
    acme.run("waybill job retry a --reason again").says(4, &["AlreadyDelivered", "job resend"]);
    assert_eq!(acme.publishes("a"), 1);

    for key in ["b", "c"] {
        acme.unsent(key).await?;
    }
    acme.run(&format!("waybill job settle b --outcome not-delivered {DECIDED}")).says(4, &["AlreadySettled"]);
    acme.ok("waybill job give-up b --reason withdrawn");
    acme.run("waybill job retry --destination acme --reason fixed --wait").says(0, &["Created: 1 job "]);
    assert_eq!((acme.publishes("b"), acme.publishes("c")), (0, 1));

    acme.unsent("d").await?;
    acme.run("waybill job give-up --destination acme --reason tests").says(2, &["--yes"]);
    acme.ok("waybill job give-up --destination acme --reason tests --yes");
    acme.run("waybill job give-up --destination acme --dry-run").says(0, &[]).omits(&["d: "]);
    acme.run("waybill job explain d").says(0, &["tests"]).omits(&["Next:"]);

    acme.ok("waybill job create --destination acme --key e --not-before 2999-01-01T00:00:00Z");
    acme.run("waybill job retry e --reason early").says(4, &["NotReplaceable"]);
    acme.ok("waybill job give-up e --reason withdrawn");
    acme.run("waybill job retry e --reason late").says(4, &["NotReplaceable", "job create"]);

    acme.ok("waybill job retry --destination acme --automatically 2 --reason flaky");
    acme.run("waybill partner show acme").says(0, &["2 times", "Server"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_unknown_outcome_is_settled_or_resent_on_purpose_and_never_retried() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    acme.collects(".csv");
    let _host = acme.host().await?;
    for key in ["a", "b"] {
        acme.becomes(&acme.create(key), "OutcomeUnknown").await?;
    }
    acme.run("waybill job retry a --reason r").says(4, &["OutcomeUnknown", "job settle"]);
    acme.run("waybill job give-up a --reason r").says(4, &["OutcomeUnknown:"]);
    acme.run("waybill job resend a --reason r").says(4, &[]);
    assert_eq!(acme.publishes("a"), 1);

    acme.ok(&format!("waybill job settle a --outcome delivered {DECIDED}"));
    let opposite = format!("waybill job settle a --outcome not-delivered {DECIDED}");
    acme.run(&opposite).says(4, &["AlreadySettled", "--anyway"]);
    acme.run(&format!("{opposite} --anyway")).says(0, &["now recorded as not delivered"]);

    let resend = "waybill job resend b --anyway --reason 'they ignore copies' --cannot-upload 'its session has ended'";
    let replacement = acme.ok(&format!("{resend} --json")).json();
    acme.becomes(replacement["replacement"].as_str().unwrap(), "OutcomeUnknown").await?;
    assert_eq!((acme.publishes("a"), acme.publishes("b")), (1, 2));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn later_jobs_pass_an_unknown_outcome_only_after_give_up_with_anyway() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    acme.rule("acme", "in_order = true");
    acme.collects("a.csv");
    let _host = acme.host().await?;
    acme.becomes(&acme.create("a"), "OutcomeUnknown").await?;
    acme.create("b");
    for option in ["--dry-run", "--reason late"] {
        acme.run(&format!("waybill job give-up a {option}")).says(4, &["OutcomeUnknown:", "--anyway"]);
    }
    acme.run("waybill job give-up a --reason late --anyway").says(0, &["settle"]);
    acme.becomes("b", "Completed").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn resume_says_what_the_jobs_wait_for_and_ends_only_the_wait_that_is_meant() -> anyhow::Result<()> {
    let acme = payments(&[KEEPS], "once", "").await?;
    let host = acme.host().await?;
    acme.ok("waybill partner run acme --key a --wait");
    host.stop();
    acme.ok("waybill database restored --reason drill");
    acme.ok("waybill database accept --all --lost nothing");
    let _host = acme.host().await?;
    acme.ok("waybill partner disable acme --reason maintenance");
    crate::rows::add(&acme, 3);
    acme.create("b");

    acme.run("waybill partner resume acme").says(4, &["disabled", "--reason"]);
    acme.run("waybill partner resume acme --reason back").says(4, &["Still waiting", "--rows-complete"]);
    acme.run("waybill partner resume acme --rows-complete --reason compared").says(0, &[]).omits(&["Still waiting"]);
    acme.becomes("b", "Completed").await?;
    assert_eq!(ids(&acme, "b"), [3]);
    Ok(())
}
