//! A scheduled run whose file name is taken by our own earlier file.

use waybill_tests::SftpPartner;
use waybill_tests::sftp_partner::KEEPS;

use super::periods::{BY_PERIOD, DESTINATIONS, assert_one_chain, schedules_with};

const MANIFEST: &str = "partners/acme/partner.toml";

/// A partner with this name for its files, and a daily run at six. It is five o'clock.
async fn daily(name: &str) -> anyhow::Result<SftpPartner> {
    let acme = SftpPartner::with_clock(&[KEEPS]).await?;
    acme.set_query(BY_PERIOD);
    acme.edit(MANIFEST, "{key}.csv", name);
    acme.rule("acme", "[[destination.schedule]]\nname = 'daily'\ncron = '0 6 * * *'\n");
    let until_five = acme.ok("psql $DB -Atc \"SELECT date_trunc('day', now()) + '29 h' - now()\"").stdout;
    acme.database.pass(&until_five).await?;
    Ok(acme)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_period_whose_file_name_is_taken_joins_the_next_run_and_needs_attention_only_if_that_recurs()
-> anyhow::Result<()> {
    let acme = daily("orders-{date}.csv").await?;
    let _host = acme.host().await?;
    acme.database.pass("2 hours").await?;
    acme.completes(1).await?;
    acme.edit(DESTINATIONS, "0 6 * * *", "35 12 * * *");
    acme.until("waybill partner show acme", "12:35:00+00:00 is skipped").await?;
    acme.database.pass("30 hours").await?;
    acme.completes(2).await?;
    acme.run("waybill doctor").omits(&["schedule_stuck", "undelivered"]);

    // The run at 18:35 now clashes on every day.
    acme.edit(DESTINATIONS, "35 12 * * *", "35 12,18 * * *");
    acme.until("waybill status", "{time}").await?.says(4, &[]);
    acme.database.pass("48 hours").await?;
    acme.completes(4).await?;
    acme.run("waybill doctor").says(4, &["schedule_stuck"]);
    acme.edit(MANIFEST, "orders-{date}.csv", "orders-{date}-{time}.csv");
    schedules_with(&acme, "acme", "\"problem\":null").await?;
    acme.database.pass("6 hours").await?;
    acme.completes(5).await?;
    assert_eq!(acme.count("export_jobs"), 5);
    assert_one_chain(&acme, &[]).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_name_that_never_changes_fails_and_the_advice_delivers_the_period() -> anyhow::Result<()> {
    let acme = daily("orders-{scope.region}.csv").await?;
    acme.edit(DESTINATIONS, "name = 'daily'", "name = 'daily'\nscope.region = 'north'");
    let host = acme.host().await?;
    acme.database.pass("2 hours").await?;
    acme.completes(1).await?;
    acme.database.pass("1 day").await?;
    let failed = acme.until("waybill job list --status failed --json", "FinalNameOccupied").await?.json();
    let advice = acme.ok(&format!("waybill job explain {}", failed[0]["job"])).stdout;
    assert!(advice.contains("Another delivery") && !advice.contains("came from"), "{advice}");
    host.stop();
    acme.edit(MANIFEST, "{scope.region}.csv", "{key}.csv");
    let _host = acme.serve(&["acme"]).await?;
    let command = advice.lines().find(|line| line.trim().starts_with("waybill job create")).expect(&advice);
    acme.ok(&format!("{} --wait", command.replace("YOU", "ada")));
    assert_one_chain(&acme, &[]).await
}
