//! With `sessions`, a warehouse gets the files of several orders at once.

use waybill_tests::sftp_server::{Action, Fault, Gate, When};
use waybill_tests::{SftpPartner, wait};

use super::pieces::{arrivals, warehouse};
use super::{DESTINATIONS, lines, sql};

/// It has five orders.
async fn parallel_warehouse(sessions: u8) -> anyhow::Result<SftpPartner> {
    let acme = warehouse().await?;
    sql(&acme, "INSERT INTO source.payments VALUES (4), (5)");
    acme.edit(DESTINATIONS, "[destination.rules]", &format!("[destination.rules]\nsessions = {sessions}"));
    Ok(acme)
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
    let lock = acme.start(
        "exec psql $DB -c 'BEGIN; LOCK source.payments' -c \"SELECT 'is' || ' locked'\" -c 'SELECT pg_sleep(600)'",
    )?;
    lock.logs("is locked").await?;
    acme.create("mon");
    acme.becomes("mon", "Running").await?;
    acme.create("tue");
    acme.tells("tue", "until another run of its destination has built its pieces").await?;
    // A worker has received the second run, and has handed it back.
    wait::until("a refused claim", async || Ok((acme.count("wakeups WHERE deliveries > 1") > 0).then_some(()))).await?;
    assert_eq!(acme.count("export_jobs WHERE status = 'Running'"), 1);

    sql(
        &acme,
        "SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE wait_event = 'PgSleep' AND datname = current_database()",
    );
    acme.becomes("mon", "Completed").await?;
    acme.becomes("tue", "Rejected").await?;
    assert_eq!((arrivals(&acme, [1, 2, 3, 4, 5]), lines(&acme, "order-2").len()), ([1; 5], 2));
    Ok(())
}
