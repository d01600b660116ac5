//! With `sessions`, a warehouse gets the files of several orders at once.

use waybill_tests::sftp_server::{Action, Fault, Gate, When};
use waybill_tests::{Process, SftpPartner, wait};

use super::pieces::{arrivals, warehouse};
use super::{DESTINATIONS, lines, sql};

/// It has five orders.
async fn parallel_warehouse(sessions: u8) -> anyhow::Result<SftpPartner> {
    let acme = warehouse().await?;
    sql(&acme, "INSERT INTO source.payments VALUES (4), (5)");
    acme.edit(DESTINATIONS, "[destination.rules]", &format!("[destination.rules]\nsessions = {sessions}"));
    Ok(acme)
}

/// Takes a lock that makes the query wait, until `release_lock`.
async fn hold_lock(acme: &SftpPartner, statement: &str) -> anyhow::Result<Process> {
    let holder = acme.start(&format!(
        "exec psql $DB -c 'BEGIN; {statement}' -c \"SELECT 'is' || ' locked'\" -c 'SELECT pg_sleep(600)'"
    ))?;
    holder.logs("is locked").await.map(|()| holder)
}

fn release_lock(acme: &SftpPartner) {
    let holder = "pg_stat_activity WHERE wait_event = 'PgSleep' AND datname = current_database()";
    sql(acme, &format!("SELECT pg_cancel_backend(pid) FROM {holder}"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_crash_leaves_as_many_outcomes_unknown_as_there_are_sessions_and_no_order_is_sent_twice() -> anyhow::Result<()>
{
    let acme = parallel_warehouse(3).await?;
    acme.short_leases();
    let host = acme.host().await?;
    // The server publishes each file, but holds back its reply.
    let gate = Gate::default();
    let held = gate.clone();
    acme.server.hook(move |event| {
        ((event.when, event.action) == (When::After, Action::Link)).then(|| Fault::Wait(held.clone()))
    });
    acme.create("mon");
    let arrived = || arrivals(&acme, [1, 2, 3, 4, 5]).iter().sum::<usize>();
    wait::until("three files at once", async || Ok((arrived() >= 3).then_some(()))).await?;
    acme.until("waybill job explain mon-p4; waybill job explain mon-p5; waybill job explain mon-p1", "The limit is 3")
        .await?;
    assert_eq!(arrived(), 3);

    drop(host);
    gate.open();
    let _host = acme.serve(&["acme"]).await?;
    acme.becomes("mon", "Completed").await?;
    assert_eq!(acme.count("export_attempt_events WHERE kind = 'ResolvedByRecovery'"), 3);
    assert_eq!(arrivals(&acme, [1, 2, 3, 4, 5]), [1; 5]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn two_runs_build_one_after_the_other_so_that_no_order_is_split() -> anyhow::Result<()> {
    let acme = parallel_warehouse(4).await?;
    let _host = acme.host().await?;
    let _lock = hold_lock(&acme, "LOCK source.payments").await?;
    acme.create("mon");
    acme.becomes("mon", "Running").await?;
    acme.create("tue");
    acme.tells("tue", "until another run of its destination has built its pieces").await?;
    // A worker has received the second run, and has handed it back.
    wait::until("a refused claim", async || Ok((acme.count("wakeups WHERE deliveries > 1") > 0).then_some(()))).await?;
    assert_eq!(acme.count("export_jobs WHERE status = 'Running'"), 1);

    release_lock(&acme);
    acme.becomes("mon", "Completed").await?;
    acme.becomes("tue", "Rejected").await?;
    assert_eq!((arrivals(&acme, [1, 2, 3, 4, 5]), lines(&acme, "order-2").len()), ([1; 5], 2));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_order_that_becomes_due_in_the_middle_of_a_build_is_sent_whole() -> anyhow::Result<()> {
    // The order is longer than the ledger's usual chunk of 32,768 rows, and the query waits for a lock after those.
    const LINES: usize = 45_000;
    let acme = warehouse().await?;
    let query = format!(
        "SELECT 1 AS id, amount FROM (SELECT generate_series(1, {LINES}) AS amount) AS lines \
         WHERE CASE WHEN amount = 44000 THEN pg_advisory_xact_lock_shared(7) IS NOT NULL ELSE true END"
    );
    acme.edit(DESTINATIONS, "SELECT id, amount FROM source.payments ORDER BY id, amount", &query);
    let _host = acme.host().await?;
    acme.server.once(When::Before, Action::Write, Fault::Cut);
    acme.run("waybill job create --destination acme --wait --timeout 2min --key mon").says(4, &["1 failed"]);

    let _lock = hold_lock(&acme, "SELECT pg_advisory_xact_lock(7)").await?;
    acme.create("tue");
    let waiting = "pg_locks JOIN pg_database ON pg_database.oid = database \
                   WHERE datname = current_database() AND locktype = 'advisory' AND objid = 7 AND NOT granted";
    wait::until("the query to reach the lock", async || Ok((acme.count(waiting) > 0).then_some(()))).await?;
    acme.ok("waybill job give-up mon --rows owed --reason corrected");
    release_lock(&acme);
    acme.becomes("tue", "Completed").await?;
    assert_eq!((arrivals(&acme, [1]), lines(&acme, "order-1").len()), ([1], LINES));
    acme.run("waybill row owed acme").omits(&["no longer returned"]);
    Ok(())
}
