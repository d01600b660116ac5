//! Every command gives the same reason for a job's wait.

use waybill_tests::sftp_partner::KEEPS;
use waybill_tests::{ApiHost, SftpPartner};

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn server_limits_and_recovery_mode_are_shown_as_the_reason_for_a_wait_everywhere() -> anyhow::Result<()> {
    const RATE: &str = "1 jobs in 9000 seconds";
    let acme = SftpPartner::with_clock(&[KEEPS]).await?;
    acme.rule("acme", "endpoint_rate = { jobs = 1, seconds = 9000 }\nsessions = 1");
    let acme = ApiHost::of(acme, "").await?;
    acme.delivered("first").await?;
    let second = acme.create("second");
    acme.database.pass("2 hours").await?;
    for command in ["job explain second", "job list", "doctor"] {
        let said = acme.run(&format!("waybill {command} --json")).said;
        assert!(said.contains(RATE), "{command}: {said}");
    }
    acme.admin.get("/v1/jobs/second").is(200, &[RATE]);
    acme.admin
        .get(&format!("/v1/jobs/{second}/events"))
        .is(200, &["rate_limited", "\"until\"", "\"ended_by\":\"waybill\""]);
    acme.database.pass("1 hour").await?;
    acme.becomes(&second, "Completed").await?;

    acme.edit("partners/acme/destinations.toml", "jobs = 1,", "jobs = 99,");
    let upload = acme.hold_close(".part");
    acme.create("third");
    upload.reached().await?;
    acme.create("fourth");
    acme.explain("fourth").says(0, &["All sessions"]);
    acme.ok("waybill database restored --reason backup");
    let listed = acme.ok("waybill job list --key fourth --json").json();
    assert!(listed[0]["reason"].as_str().is_some_and(|reason| reason.contains("recovery mode")), "{listed}");
    Ok(())
}
