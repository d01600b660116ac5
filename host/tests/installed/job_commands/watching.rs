//! `waybill job watch`.

use std::io::{BufRead as _, BufReader};
use std::process::Command;

use anyhow::Context as _;
use serde_json::Value;
use uuid::Uuid;
use waybill_store::DeliveryOutcome;
use waybill_tests::sftp_partner::KEEPS;
use waybill_tests::{SeededDatabase, SftpPartner};

#[tokio::test(flavor = "multi_thread")]
async fn cli_01_watch_follows_a_job_until_it_is_settled() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let job = db.queued().await?;
    let mut watching = db.start(&["watch", &job.to_string(), "--json"])?;
    let mut lines = BufReader::new(watching.stdout.take().context("no output")?).lines();
    let mut next = || -> anyhow::Result<Value> { Ok(serde_json::from_str(&lines.next().context("it ended")??)?) };
    assert_eq!(next()?["kind"], "Created");
    let stands = next()?;
    assert_eq!(
        (&stands["kind"], &stands["state"], &stands["settled"]),
        (&"Stands".into(), &"Queued".into(), &false.into())
    );
    let of = db.attempt(job).await?;
    let claimed = next()?;
    assert_eq!((&claimed["kind"], &claimed["attempt"]), (&"Claimed".into(), &of.attempt.to_string().into()));
    assert_eq!(db.authorize(of).await?, waybill_store::Authorization::Authorized);
    assert_eq!(next()?["kind"], "DeliveryAuthorized");
    assert!(db.intend(of).await?.is_written());
    assert_eq!(next()?["kind"], "PublishIntended");
    assert!(db.finish(of, DeliveryOutcome::Completed).await?.is_written());
    assert_eq!(next()?["kind"], "Finished");
    let last = next()?;
    assert_eq!((&last["state"], &last["settled"]), (&"Completed".into(), &true.into()));
    assert_eq!(watching.wait()?.code(), Some(0));
    assert!(lines.next().is_none());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn cli_01_an_interrupt_ends_the_watch_of_an_unsettled_job() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let unknown = db.unknown(true).await?;
    let mut watching = db.start(&["watch", &unknown.job.to_string()])?;
    let mut lines = BufReader::new(watching.stdout.take().context("no output")?).lines();
    // An unknown outcome does not count as settled, so the command reports it and keeps watching.
    while !lines.next().context("it ended")??.starts_with("Outcome unknown:") {}
    assert!(Command::new("kill").args(["-INT", &watching.id().to_string()]).status()?.success());
    assert_eq!(watching.wait()?.code(), Some(5));
    db.waybill(&["watch", &Uuid::new_v4().to_string()])?.says(3, &["NotFound"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn only_a_terminal_shows_progress_and_an_interrupted_wait_says_that_the_job_goes_on() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    let _host = acme.serve(&["acme"]).await?;
    let on_terminal =
        |command: &str| format!("unset WAYBILL_CONFIG; TERM=xterm exec script -qefc '{command}' /dev/null");
    let for_people = ["Building the file", "waybill.toml in this"];
    acme.run(&on_terminal("waybill partner preview acme")).says(0, &for_people);
    acme.run(&on_terminal("waybill partner preview acme --json")).says(0, &[]).omits(&for_people);
    acme.ok("unset WAYBILL_CONFIG; waybill partner preview acme").omits(&for_people);

    // The first delivery tests the server with uploads of its own.
    acme.delivered("first").await?;
    let _upload = acme.hold_close(".part");
    let terminal =
        acme.start(&on_terminal("echo $$ >pid; exec waybill job create --destination acme --key slow --wait"))?;
    terminal.logs("Sending the file").await?;
    acme.ok("kill -INT $(cat pid)");
    terminal.logs("continues: waybill job watch").await?;
    Ok(())
}
