//! `config plan` says what a change would do, and a host reports a query that cannot run.

use waybill_tests::sftp_partner::KEEPS;
use waybill_tests::{CommandOutput, SftpPartner};

use crate::rows::{lines, payments, sql};

const DESTINATIONS: &str = "partners/acme/destinations.toml";

/// Plans a fresh copy of the bundles, after a script of sed has edited its two documents.
fn plan(acme: &SftpPartner, edit: &str, options: &str) -> CommandOutput {
    acme.ok(&format!("rm -rf new; cp -a partners new; sed -i \"{edit}\" new/acme/*.toml"));
    acme.run(&format!("waybill config plan new {options}"))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_plan_changes_nothing_and_the_host_then_does_what_it_said() -> anyhow::Result<()> {
    let acme = payments(&[KEEPS], "changes", "").await?;
    acme.ok("sed -i '1i revision = 1' partners/acme/partner.toml");
    plan(&acme, "", "--fail-on change").says(4, &["+ acme ", "2 rows"]);
    assert_eq!(acme.count("destinations"), 0);
    let _host = acme.host().await?;
    acme.delivered("a").await?;
    let stored = || acme.ok("psql $DB -c 'TABLE destination_versions' -c 'TABLE ledgers' -c 'TABLE audit'").stdout;
    let before = stored();
    plan(&acme, "", "--fail-on change").says(0, &["No changes"]);
    for (edit, code, words) in [
        ("s/id, amount/id, amuont/", 4, "\"amuont\" does not exist"),
        ("s/keeps_seconds = 3600/keeps_seconds = 7200/", 4, "raise `revision`"),
        ("s/^url.*/url_env = 'UNSET'/", 5, "UNSET is not set"),
        ("s/^user = .*/user = 'other'/", 0, "2 rows would be sent again, if the answer is no"),
        ("s/SELECT id,/SELECT id::text,/", 0, "changed its type"),
        ("s/SELECT id,/SELECT id + 10 AS id,/", 0, "2 rows under new keys"),
        ("s/^row_key = .*/row_key = ['id', 'amount']/", 0, "2 rows would be sent again, unless"),
        ("/^row_key =/d; /^send =/d", 0, "2 rows would be sent again, because the query \"rows\" would no longer"),
    ] {
        plan(&acme, edit, "").says(code, &[words, "0 to remove"]);
    }
    acme.run("mkdir none; waybill config plan none").says(0, &["- acme ", "partner retire"]);
    acme.run("waybill config plan new/acme").says(2, &["is one bundle"]);

    let wider = "s/id, amount/id, amount, amount * 7 AS more/";
    let planned = &plan(&acme, wider, "--json").json()["destinations"][0];
    assert_eq!(
        (&planned["effects"][0]["code"], &planned["effects"][0]["count"]),
        (&"rows_leave_again".into(), &2.into())
    );
    assert!(!planned.to_string().contains("1,10,70"), "{planned}");
    plan(&acme, wider, "--content --fail-on warning").says(4, &["- SELECT id, amount FROM", "+ 1,10,70"]);
    assert_eq!(stored(), before);

    acme.ok("cp -a partners old; sed -i 's/^revision = 1/revision = 2/' new/acme/partner.toml; cp -a new/. partners");
    acme.until("waybill config plan new --no-sources", "No changes").await?;
    acme.delivered("b").await?;
    assert_eq!(lines(&acme, "b"), ["1,10,70", "2,10,70"]);
    acme.run("waybill config plan old").says(4, &["set `revision = 3`"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_plan_says_what_becomes_of_runs_and_waiting_jobs() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    acme.set_query("SELECT 1 AS id, :period_start AS since, :period_end AS till");
    acme.ok(&format!("sed -i '/^scope =/d' {DESTINATIONS}"));
    acme.ok(&format!(
        "printf '[[destination.schedule]]\\nname = \"yearly\"\\ncron = \"0 6 1 3 *\"\\n' >>{DESTINATIONS}"
    ));
    acme.host().await?.stop();
    acme.ok("waybill partner run acme");
    acme.ok("waybill job create --destination acme --key own --scope period_start=a --scope period_end=b --scope x=1");
    plan(&acme, "s/0 6 1 3/30 7 1 3/", "").says(0, &["07:30 UTC, instead of", "2 waiting jobs", "0 warnings"]);
    plan(&acme, "s/1 AS id/2 AS id/", "").says(0, &["--new-query", "1 waiting job (own) would run"]);
    plan(&acme, "/^.destination.rules/a scope = ['period_start', 'period_end']", "")
        .says(0, &["(own) would be rejected"]);
    plan(&acme, "/^..destination.schedule/,+2d", "").says(0, &["No job", "yearly would cover"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_query_that_cannot_run_is_reported_without_a_job_until_it_can() -> anyhow::Result<()> {
    let acme = payments(&[KEEPS], "once", "").await?;
    acme.edit(DESTINATIONS, "id, amount", "id, fee");
    let host = acme.serve(&["acme"]).await?;
    acme.until("waybill partner list", "query fails").await?;
    acme.run("waybill doctor").says(4, &["query_fails", "\"fee\" does not exist"]);
    acme.run("waybill status").says(4, &["Query fails: acme"]);
    acme.becomes(&acme.create("broken"), "Failed/BuildFailed").await?;
    acme.run("waybill status").says(4, &["Failed: acme", "\"fee\" does not exist"]).omits(&["Query fails"]);
    sql(&acme, "ALTER TABLE source.payments ADD fee integer");
    acme.until("waybill partner list", "ready").await?;

    // This table exists only while its job runs, which no check sees.
    host.stop();
    acme.edit(DESTINATIONS, "source.payments", "source.nightly");
    acme.edit("waybill.toml", "watcher = { every_seconds = 1,", "watcher = { every_seconds = 600,");
    let _host = acme.serve(&["acme"]).await?;
    acme.until("waybill partner show acme", "query fails").await?;
    sql(&acme, "CREATE TABLE source.nightly AS TABLE source.payments");
    acme.delivered("a").await?;
    acme.run("waybill partner list").says(0, &["ready"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_plan_warns_of_each_protection_that_it_removes() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    crate::files::openpgp::seal(&acme);
    acme.rule("acme", "approval = true");
    let _host = acme.host().await?;
    for (key, lost) in [("approval", "approval"), ("recipients", "encryption"), ("signing_", "signing")] {
        plan(&acme, &format!("/^{key}/d"), "--no-sources --fail-on warning")
            .says(4, &[&format!("no longer get {lost}.")]);
    }
    plan(&acme, "s/^approval.*/&\\nin_order = true/", "--no-sources --fail-on warning").says(0, &["in_order"]);
    Ok(())
}
