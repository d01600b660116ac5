//! What a delivery costs, counted and not timed. docs/reference/sizing.md has the same numbers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use waybill_tests::api_host::backlog;
use waybill_tests::sftp_partner::{ANSWERS, KEEPS};
use waybill_tests::sftp_server::{Action, When};
use waybill_tests::{Operation, Proxy, SftpPartner, wait};

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_job_costs_a_known_number_of_logins_connections_requests_statements_and_commits() -> anyhow::Result<()> {
    const JOBS: usize = 100;
    let (acme, _postgres) = SftpPartner::with_postgres(&[KEEPS]).await?;
    acme.set_query("SELECT pg_backend_pid() AS connection");
    // The dispatcher polls only once an hour, so in this test it runs only when it is notified.
    std::fs::write(acme.path("waybill.toml"), "dispatcher.poll_milliseconds = 3600000")?;
    let host = acme.host().await?;
    acme.delivered("first").await?;
    host.stop();
    backlog(&acme, "acme", JOBS).await?;
    let requests = Arc::new(Mutex::new(Vec::new()));
    let seen = Arc::clone(&requests);
    acme.server.hook(move |event| {
        seen.lock().unwrap().extend((event.when == When::Before).then_some((event.connection, event.action)));
        None
    });
    let proxy = Proxy::before(&acme.database)?;
    let commits = || acme.ok("psql $DB -Atc 'SELECT pg_current_xact_id()'").stdout.trim().parse::<usize>();
    let (before, host) = (
        commits()?,
        acme.start(&format!("WAYBILL_DATABASE_URL={} exec waybill serve", proxy.address().url("any", "acme")))?,
    );
    acme.completes(JOBS + 1).await?;

    let (commits, mut counts) = (commits()? - before, BTreeMap::<_, usize>::new());
    for statement in proxy.executed() {
        *counts.entry(statement).or_default() += 1;
    }
    println!("{commits} commits; {counts:#?}");
    let each = [
        ("policy_facts", 1),
        ("claim", 1),
        ("find_check", 1),
        ("authorize_delivery", 1),
        ("append_evidence", 2),
        ("intend_publish", 1),
        ("finish_delivery", 1),
    ];
    for (statement, times) in each {
        assert_eq!(counts.remove(statement), Some(times * JOBS), "{statement}");
    }
    assert_eq!((counts["publish_wakeups"], counts["complete_outbox"]), (JOBS / 10, JOBS / 10));
    let receives = counts.remove("receive_wakeups").unwrap();
    assert!(counts.values().all(|count| *count < JOBS), "another statement for each job");
    // For each job the worker commits six times, and for each page of ten jobs the dispatcher commits twice. The host's start
    // adds a few. A job's seventh commit, its creation, came before the count began.
    assert!(commits <= JOBS * 62 / 10 + receives.min(JOBS) + 40);
    assert!(counts["SET"] <= 8 + 31, "connections to our database");
    // A connection to the tenant's database is reused for only ten seconds, so a slow machine opens more than eight.
    let sources: BTreeSet<_> = (1..=JOBS).map(|key| acme.server.read(&format!("/acme{key}.csv")).unwrap()).collect();
    assert!(sources.len() < JOBS / 2, "{} connections to the tenant's database", sources.len());

    let requests = requests.lock().unwrap().clone();
    let logins = requests.iter().map(|(connection, _)| connection).collect::<BTreeSet<_>>().len();
    assert!(logins <= 2 * 8, "{logins} logins");
    let stats = requests.iter().filter(|(_, action)| *action == Action::Stat).count();
    let pings = requests.iter().filter(|(_, action)| *action == Action::RealPath).count();
    // Each login also resolves the directory and makes one stat request for it. tests/suite/delivery/pipelined.rs tests the
    // requests that OpenSSH gets.
    assert_eq!((requests.len() - pings - logins, stats - logins), (21 * JOBS, 8 * JOBS));
    assert!(pings < JOBS, "each job has pinged its session");

    // A query plan that was made for empty tables must not read the whole backlog for each job. A PostgreSQL session reports
    // its statistics when it ends, so the host is stopped first.
    host.stop();
    acme.until("psql $DB -c \"SELECT pid FROM pg_stat_activity WHERE usename = 'waybill_worker'\"", "(0 rows)").await?;
    let fetched = acme.count("pg_stat_user_indexes, generate_series(1, idx_tup_fetch) WHERE relname = 'export_jobs'");
    let by_index = acme.ok("psql $DB -Atc \"SELECT indexrelname, idx_scan, idx_tup_fetch FROM pg_stat_user_indexes WHERE relname = 'export_jobs'\"").stdout;
    println!("{by_index}");
    // The journal reads the job twice, and up to ten earlier ones.
    assert!(fetched < (30 + 12) * JOBS, "{fetched} rows of export_jobs were fetched");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn checks_of_deliveries_that_are_due_together_share_their_logins() -> anyhow::Result<()> {
    const JOBS: usize = 24;
    let acme = SftpPartner::new(&[KEEPS, ANSWERS]).await?;
    backlog(&acme, "acme", JOBS).await?;
    let host = acme.host().await?;
    acme.completes(JOBS).await?;
    host.stop();
    let all_due = "looks WHERE next_at <= now()";
    wait::until("the looks to be due", async || Ok((acme.count(all_due) == JOBS).then_some(()))).await?;
    for key in 1..=JOBS {
        acme.server.put(&format!("/acme{key}.csv.ack"), format!("OK acme{key}"))?;
    }
    let before = acme.server.log().len();

    let _host = acme.serve(&["acme"]).await?;
    let first_reads = wait::until("the acknowledgments", async || {
        let mut reads = BTreeMap::new();
        for logged in acme.server.log().into_iter().skip(before) {
            if let Operation::Open { path, .. } = logged.operation {
                reads.entry(path).or_insert(logged.connection);
            }
        }
        Ok((1..=JOBS).all(|key| reads.contains_key(&format!("/acme{key}.csv.ack"))).then_some(reads))
    });
    let logins: BTreeSet<_> = first_reads.await?.into_values().collect();
    assert!(logins.len() <= JOBS / 2, "{} logins", logins.len());
    Ok(())
}
