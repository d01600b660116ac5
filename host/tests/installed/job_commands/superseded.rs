//! The superseded commands that no other test runs to their end. `docs/reference/stability.md` promises that they work.
//!
//! Other tests in this folder run `job show`, `job replace`, `job reconcile`, `job correct` and `destination list`.
//! `job files` is in `http/kept_files.rs`, `job release` in `outcomes/order.rs`, and `job dismiss` in `owed/messages.rs`.

use serde_json::Value;
use waybill_tests::sftp_partner::KEEPS;
use waybill_tests::{SftpPartner, wait};

use crate::rows::payments;

const TIMED: &str = "partners/timed/destinations.toml";

/// Runs a command that must succeed with this outcome, and returns what it printed.
#[track_caller]
fn done(acme: &SftpPartner, command: &str, outcome: &str) -> Value {
    let printed = acme.ok(&format!("waybill {command} --json")).json();
    assert_eq!(printed["outcome"], outcome, "{command}: {printed}");
    printed
}

/// Waits until the only schedule has a value at this place that is not zero, and returns it.
async fn of_schedule(acme: &SftpPartner, pointer: &str) -> anyhow::Result<Value> {
    wait::until(pointer, async || {
        tokio::time::sleep(std::time::Duration::from_millis(300)).await;
        let listed = acme.ok("waybill schedule list --json").json();
        Ok(listed[0].pointer(pointer).filter(|value| **value != 0).cloned())
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn superseded_commands_still_do_their_work() -> anyhow::Result<()> {
    let acme = payments(&[KEEPS], "once", "serial = { first = 1 }").await?;
    acme.edit("partners/acme/partner.toml", "{key}.csv", "{key}-{serial}.csv");
    let host = acme.host().await?;
    jobs_and_rows(&acme).await?;
    destinations(&acme);
    schedules(&acme).await?;
    host.stop();

    acme.run("waybill doctor acknowledge database_settings --for 1h --reason known").says(0, &["fsync"]);
    acme.run("waybill doctor").says(4, &["ACKNOWLEDGED database_settings"]);

    // After a restore, the ledger, the counter and the schedule each wait for a confirmation.
    acme.ok("waybill database restored --reason snapshot; waybill database accept --all --lost asked");
    done(&acme, "row confirm acme --reason compared", "Confirmed");
    done(&acme, "destination serial acme --last 41 --reason asked", "Counting");
    acme.run("waybill partner serial acme").says(0, &["42"]);
    done(&acme, "schedule resume timed often --last $(/usr/bin/date -u +%FT%TZ) --exactly --reason asked", "Resumed");
    Ok(())
}

async fn jobs_and_rows(acme: &SftpPartner) -> anyhow::Result<()> {
    let failed = acme.unsent("a").await?;
    acme.run("waybill job dismiss --destination acme --reason old").says(2, &["--yes"]);
    acme.run("waybill job dismiss --destination acme --reason old --dry-run").says(0, &["DryRun", "1 file"]);
    acme.run("waybill job dismiss mistyped --reason gone").says(3, &[]);
    acme.run("waybill job replace-unsent --destination acme --reason fixed").says(0, &["Created: 1 job"]);
    acme.completes(1).await?;

    for (superseded, current, value) in [
        (format!("job history {failed}"), format!("job explain {failed} --history"), failed.as_str()),
        ("row balance acme".to_owned(), "partner balance acme".to_owned(), "2 delivered"),
    ] {
        for command in [superseded, current] {
            acme.run(&format!("waybill {command}")).says(0, &[value]);
        }
    }

    acme.ok("waybill row release acme 2 --reason lost");
    acme.run("waybill destination preview acme").says(0, &["2,10"]).omits(&["1,10"]);
    acme.run("waybill destination sample acme").says(0, &["amount", "10"]);
    let run = done(acme, "destination run acme", "Created");
    acme.becomes(run["job"].as_str().unwrap(), "Completed").await?;

    for key in ["b", "c"] {
        acme.create(&format!("{key} --not-before 2999-01-01Z"));
    }
    acme.ok("waybill job cancel-many b c --reason unwanted");
    assert_eq!(["b", "c"].map(|key| acme.listed(key)["state"].clone()), ["Canceled"; 2]);
    Ok(())
}

fn destinations(acme: &SftpPartner) {
    let status = || acme.ok("waybill partner list --tenant main --json").json()[0]["stands"].clone();
    for (disable, enable) in [("destination disable", "destination enable"), ("destination pause", "partner enable")] {
        done(acme, &format!("{disable} acme --reason moving"), "Disabled");
        acme.run("waybill destination resume acme --reason early").says(4, &["disabled"]);
        acme.run(&format!("waybill {enable} acme")).says(2, &["--reason"]);
        assert_eq!(status(), "disabled");
        done(acme, &format!("{enable} acme --reason moved"), "Enabled");
        assert_eq!(status(), "ready");
    }
    acme.ok("psql $DB -c \"UPDATE destinations SET attention_since = now(), attention_why = 'our key was refused'\"");
    assert_eq!(status(), "needs attention");
    done(acme, "destination resume acme", "Resumed");
    assert_eq!(status(), "ready");

    done(acme, "destination standing-order acme", "NoOrder");
    done(acme, "destination standing-order acme --times 2 --reason flaky", "InForce");
    acme.run("waybill destination show acme").says(0, &["source.payments", "flaky"]);
}

/// Two runs of a schedule find their delivery keys taken. The jobs of its other runs stay queued.
async fn schedules(acme: &SftpPartner) -> anyhow::Result<()> {
    acme.ok("waybill partner add timed --to . --from-env DB --sql 'SELECT :tenant, :period_start, :period_end, 1 AS n' --no-check");
    acme.until("waybill partner disable timed --reason waiting", "Disabled").await?;
    let schedule = "[[destination.schedule]]\nname = 'often'\ncron = '*/2 * * * * *'\nkey = 'K-%s'\n";
    std::fs::write(acme.path(TIMED), format!("{}\n{schedule}", acme.read(TIMED)?))?;

    acme.until("waybill job list --destination timed", "K-").await?;
    let soon = acme.ok("/usr/bin/date +%s").stdout.trim().parse::<u64>()? / 2 * 2 + 8;
    for second in [soon, soon + 2] {
        acme.create_at("timed", &format!("K-{second} --scope period_start=a --scope period_end=b"));
    }
    let second = of_schedule(acme, "/open_periods/1/start").await?;
    let first = of_schedule(acme, "/open_periods/0/start").await?;
    done(acme, &format!("schedule send-period timed often --start {first} --key other --reason taken"), "Created");
    assert_eq!(acme.listed("other")["state"], "Queued");
    done(acme, &format!("schedule skip-period timed often --start {second} --reason unwanted"), "Skipped");
    assert_eq!(of_schedule(acme, "/open_periods").await?, serde_json::json!([]));

    acme.edit(TIMED, "1 AS n", "2 AS n");
    of_schedule(acme, "/jobs_with_changed_query").await?;
    done(acme, "schedule approve-query timed often --reason corrected", "Approved");
    assert_eq!(acme.ok("waybill schedule list --json").json()[0]["jobs_with_changed_query"], 0);
    Ok(())
}
