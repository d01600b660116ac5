//! A snooze applies to a finding whatever its wording, and covers only the jobs and rows that the person saw.

use waybill_tests::installation::ROWS;
use waybill_tests::sftp_partner::{ANSWERS, KEEPS};
use waybill_tests::{Database, Installation, SftpPartner, released_dump, wait};

const GREEN: &str = "Nothing needs attention";
const SNOOZE_FSYNC: &str = "waybill doctor snooze database_settings --for 1d --reason tests";

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_snooze_clears_the_status_too_and_outlasts_a_change_of_wording() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    acme.set_query("SELECT nothing FROM pg_class");
    let _host = acme.serve(&["acme"]).await?;
    acme.until("waybill status", "Query fails: acme").await?;
    acme.ok(&format!("{SNOOZE_FSYNC}; waybill doctor snooze query_fails --for 30d --reason 'next week'"));
    acme.run("waybill status").says(0, &[GREEN]);

    acme.ok(&format!("waybill partner add birch-bank --tenant birch --to . {ROWS} --no-check"));
    acme.until("waybill doctor", "acme of main").await?.says(0, &["ACKNOWLEDGED query_fails"]);
    acme.run("waybill status --tenant main").says(0, &[GREEN]);
    acme.ok("waybill doctor snooze query_fails --withdraw --reason now");
    acme.run("waybill status --tenant main").says(4, &["Query fails: acme"]);

    acme.ok("waybill doctor snooze query_fails --for 30d --reason 'next week'");
    acme.ok("waybill job create --tenant main --destination acme --key a");
    acme.run("waybill doctor").says(4, &["PROBLEM query_fails"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_job_that_comes_after_a_snooze_is_reported() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS, &ANSWERS.replace("{final}", "acks/{final}")]).await?;
    let _host = acme.serve(&["acme"]).await?;
    acme.create("a");
    acme.until("waybill status", "Needs attention: acme").await?;
    acme.ok(&format!("{SNOOZE_FSYNC}; waybill doctor snooze needs_attention --for 30d --reason 'they will fix it'"));
    acme.run("waybill status").says(0, &[GREEN]);

    acme.create("b");
    acme.run("waybill status").says(4, &["Needs attention: acme"]);
    acme.run("waybill doctor").says(4, &["PROBLEM needs_attention"]);
    acme.ok("waybill doctor snooze needs_attention --for 30d --reason 'this one too'");
    acme.run("waybill status").says(0, &[GREEN]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_snooze_of_0_5_0_still_holds_after_the_upgrade() -> anyhow::Result<()> {
    let database = Database::empty("UTF8").await?;
    let installation = Installation::on(&database)?;
    let dump = released_dump("0.5.0");
    // The dump's snooze must not run out while this test exists.
    installation.ok(&format!(
        "{dump} | sed '/^query_fails\\t/s/2028-/2128-/' | psql -q -v ON_ERROR_STOP=1 $DB; waybill migrate --admin-url $DB"
    ));
    installation.ok("mkdir partners");
    let _host = installation.serve(&[]).await?;
    let is_snoozed =
        async || Ok(installation.run("waybill doctor").stdout.contains("ACKNOWLEDGED query_fails").then_some(()));
    wait::until("the snooze to be converted", is_snoozed).await?;
    installation.run("waybill doctor").says(4, &["the column comes next week"]);
    installation.run("waybill status").says(4, &["dues"]).omits(&["Query fails"]);
    Ok(())
}
