//! A schedule does not send a table's history merely because the ledger is new.

use waybill_tests::sftp_partner::KEEPS;
use waybill_tests::{ApiHost, SftpPartner, wait};

use super::sets::split_into_set;
use super::{DESTINATIONS, MANIFEST, add, dump_while_stopped, sql, with_payments};
use crate::database::recoveries::{recover, restore};
use crate::schedules::periods::files;

const SEND: &str = "waybill partner resume acme --rows-complete --reason wanted";
const SKIP: &str = "waybill row skip acme --all --reason 'the old tool has sent them'";

/// A partner with a daily schedule, and the rows 1 and 2.
#[expect(clippy::disallowed_methods, reason = "the test and the database share this machine's clock")]
async fn scheduled(send: &str, rules: &str) -> anyhow::Result<SftpPartner> {
    let hour = (time::OffsetDateTime::now_utc().hour() + 23) % 24;
    let rules = format!("{rules}\n[[destination.schedule]]\nname = 'daily'\ncron = '0 {hour} * * *'");
    Ok(with_payments(SftpPartner::with_clock(&[KEEPS]).await?, send, &rules))
}

/// Lets the first run become due, whose job must wait.
async fn first_run_waits(acme: &SftpPartner, rows: &str) -> anyhow::Result<()> {
    acme.database.pass("1 day").await?;
    acme.until("waybill partner show acme", rows).await?.says(0, &["--rows-complete", "row skip", "--all"]);
    acme.run("waybill status").says(4, &["first scheduled file", rows]);
    let waiting = acme.ok("waybill job list --status queued --json").json()[0]["job"].clone();
    acme.run(&format!("waybill job explain {waiting}")).says(0, &["Next: First skip", "resume acme --rows-complete"]);
    assert_eq!(received(acme), [0; 0]);
    Ok(())
}

/// The ids in all files that the partner has.
fn received(acme: &SftpPartner) -> Vec<u32> {
    let files = files(acme);
    let lines = files.iter().flat_map(|file| file.lines());
    let mut ids: Vec<_> = lines.filter_map(|line| line.split(',').next()?.parse().ok()).collect();
    ids.sort_unstable();
    ids
}

async fn finishes(acme: &SftpPartner, runs: usize) -> anyhow::Result<()> {
    let ended = format!(
        "SELECT 'ended', count(occurrence) >= {runs} AND bool_and(status NOT IN ('Queued', 'Running', 'Delivering')) \
         FROM export_jobs"
    );
    acme.until(&format!("psql $DB -Atc \"{ended}\""), "ended|t").await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_first_scheduled_set_waits_until_a_person_sends_its_rows_and_no_restore_asks_again() -> anyhow::Result<()> {
    let acme = split_into_set(scheduled("once", "").await?);
    let host = acme.host().await?;
    first_run_waits(&acme, "4 rows").await?;
    add(&acme, 9);
    acme.ok(&format!("{SKIP} --dry-run")).says(0, &["1 more than the waiting job has found"]);
    super::sql(&acme, "DELETE FROM source.payments WHERE id = 9");
    let host = dump_while_stopped(&acme, host).await?;
    acme.ok(SEND);
    finishes(&acme, 1).await?;
    assert_eq!(received(&acme), [1, 2, 3, 4]);
    host.stop();

    let _host = restore(&acme).await?;
    recover(&acme).says(0, &[]);
    add(&acme, 5);
    acme.database.pass("1 day").await?;
    finishes(&acme, 2).await?;
    assert_eq!(received(&acme), [1, 2, 3, 4, 5]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_skip_ends_the_wait_of_first_pieces_and_covers_the_period_of_the_waiting_job() -> anyhow::Result<()> {
    let acme = scheduled("once", "").await?;
    let period = "WHERE at >= :period_start::timestamptz AND at < :period_end::timestamptz ORDER BY id";
    acme.edit(DESTINATIONS, "ORDER BY id", period);
    let pieces = "[[member]]\nquery = 'rows'\nname = 'order-{value}.csv'\npieces = { by = 'id' }\n[contract]";
    acme.edit(MANIFEST, "[contract]", pieces);
    let _host = acme.host().await?;
    first_run_waits(&acme, "2 rows").await?;
    acme.ok(SKIP).says(0, &["2 rows"]).omits(&["--rows-complete"]);
    finishes(&acme, 1).await?;
    add(&acme, 3);
    acme.database.pass("1 day").await?;
    finishes(&acme, 2).await?;
    assert_eq!(received(&acme), [3]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn each_query_of_a_first_set_needs_its_own_skip() -> anyhow::Result<()> {
    let acme = scheduled("once", "").await?;
    let url = acme.database.url();
    let lines = format!(
        "[destination.queries.lines]\nurl = '{url}'\nsql = 'SELECT 7 AS id'\nall_rows = true\nrow_key = ['id']\nsend = 'once'\n\
         [destination.queries.rows]"
    );
    acme.edit(DESTINATIONS, "[destination.queries.rows]", &lines);
    let members = ["rows", "lines"].map(|name| format!("[[member]]\nname = '{{key}}-{name}.csv'\nquery = '{name}'\n"));
    acme.edit(MANIFEST, "[options]", &format!("{}[options]", members.concat()));
    let _host = acme.host().await?;
    first_run_waits(&acme, "first build has found").await?;
    acme.ok(&format!("{SKIP} --query rows")).says(0, &["still wait", "--query"]);
    acme.ok(&format!("{SKIP} --query lines")).says(0, &["1 row"]).omits(&["wait"]);
    finishes(&acme, 1).await?;
    assert_eq!(received(&acme), [0; 0]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_persons_run_ends_the_wait_of_the_first_file_before_it_which_still_needs_its_approval() -> anyhow::Result<()>
{
    let acme = ApiHost::of(scheduled("once", "in_order = true\napproval = true").await?, "").await?;
    first_run_waits(&acme, "2 rows").await?;
    let job = acme.ok("psql $DB -Atc 'SELECT id FROM export_jobs'").stdout.trim().to_owned();
    acme.ok("waybill partner run acme");
    let anna = acme.client("anna --role approver");
    let kept = || anna.get(&format!("/v1/jobs/{job}/files")).json;
    let checksum =
        wait::until("the checksum", async || Ok(kept()["checksum_to_approve"].as_str().map(str::to_owned))).await?;
    assert_eq!(received(&acme), [0; 0]);
    acme.ok(&format!("{} waybill job approve {job} --checksum {checksum} --reason right --wait", anna.environment()));
    assert_eq!(received(&acme), [1, 2]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn nobody_is_asked_after_an_empty_first_build_or_where_all_rows_are_sent() -> anyhow::Result<()> {
    for (send, kept, expected) in [("once", 0, vec![3]), ("all", 1, vec![1, 1, 3])] {
        let acme = scheduled(send, "").await?;
        sql(&acme, &format!("DELETE FROM source.payments WHERE id > {kept}"));
        let _host = acme.host().await?;
        acme.database.pass("1 day").await?;
        finishes(&acme, 1).await?;
        add(&acme, 3);
        acme.database.pass("1 day").await?;
        finishes(&acme, 2).await?;
        assert_eq!(received(&acme), expected, "{send}");
    }
    Ok(())
}
