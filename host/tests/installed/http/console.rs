//! The console in Chromium. The flows are in `tests/tools/flows.js`.

use waybill_tests::services::free_port;
use waybill_tests::sftp_partner::KEEPS;
use waybill_tests::{ApiHost, Installation, SftpPartner, extra_tool, repository};

#[track_caller]
#[expect(clippy::disallowed_methods, reason = "a switch of the tests; the host never reads it")]
pub fn browse(installation: &Installation, address: &str, token: &str, flows: &str) {
    let tools = extra_tool("target/tools/node");
    let pictures = std::env::var("SCREENSHOTS").unwrap_or_default();
    installation.ok(&format!("SCREENSHOTS='{pictures}' {tools}/node {tools}/browser.js '{address}' {token} {flows}"));
}

#[track_caller]
fn as_admin(api_host: &ApiHost, flows: &str) {
    browse(api_host, &api_host.admin.url, &api_host.admin.token, flows);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn con_01_a_phone_call_is_answered_at_the_address_that_an_embedded_host_prints() -> anyhow::Result<()> {
    let mut installation = Installation::new()?;
    installation.environment.extend([("WAYBILL_EMBEDDED", "1".to_owned()), ("WAYBILL_AS", "shop".to_owned())]);
    installation
        .ok("mkdir inbox; waybill partner add harbor --to inbox --from embedded --all-rows --no-input --no-check \
             --sql 'SELECT 1 AS one FROM pg_sleep(:seconds::integer)'");
    std::fs::copy(repository().join("host/demo/src/harbor.toml"), installation.path("partners/harbor/partner.toml"))?;
    let file = "partners/harbor/destinations.toml";
    std::fs::write(
        installation.path(file),
        installation.read(file)?.replace("[[destination]]", "[[destination]]\ntime_zone = 'America/New_York'"),
    )?;
    let host = installation.serve(&["harbor"]).await?;
    host.logs("/login/link").await?;
    installation.ok("waybill job create --destination harbor --key PO-4712 --scope seconds=600");
    installation.ok("waybill job create --destination harbor --key PO-4711 --scope seconds=0");
    browse(
        &installation,
        host.log().split_whitespace().find(|word| word.contains("/login/link")).unwrap(),
        "-",
        "phoneCall",
    );
    assert_eq!(installation.ok("echo inbox/*").stdout.trim(), "inbox/orders-PO-4711.csv");
    host.stop();
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn con_01_canceling_one_job_or_many_reports_the_outcome_for_each() -> anyhow::Result<()> {
    let api_host = ApiHost::start().await?;
    // The flow creates the job that this gate blocks as late as it can, because a worker waits only a minute for a reply.
    let gate = api_host.hold_close(".part");
    as_admin(&api_host, "cancellations");
    gate.open();
    api_host.becomes("leaving", "Completed").await?;
    assert_eq!(api_host.server.names_in("/"), ["leaving.csv"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn con_01_a_job_is_replaced_and_another_corrected() -> anyhow::Result<()> {
    let api_host = ApiHost::start().await?;
    api_host.delivered("sent").await?;
    api_host.unsent("unsent").await?;
    let late = api_host.create("late --not-after 2020-01-01T00:00Z");
    api_host.becomes(&late, "Rejected").await?;
    as_admin(&api_host, "decisions");
    assert_eq!(["sent", "unsent", "late", "late-again"].map(|key| api_host.publishes(key)), [1, 1, 0, 1]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn con_01_jobs_are_searched_by_keyboard_paged_downloaded_and_live() -> anyhow::Result<()> {
    let api_host = ApiHost::start().await?;
    as_admin(&api_host, "searches selections times");
    api_host.run("waybill job list --search 'partner:acme LIVE'").says(0, &["arrives-live"]);
    api_host.admin.get("/v1/jobs?search=state:queued&status=Failed").is(200, &["\"items\":[]"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn con_01_partners_new_jobs_dead_letters_and_tokens() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    acme.allow_uploads("acme");
    acme.ok("echo whsec_YSBzZWNyZXQgb2YgdGhlIHRlc3RzLCBsb25nIGVub3VnaA== >secret");
    let hook = format!(
        "[[webhook]]\nname = 'shop'\nurl = 'http://127.0.0.1:{}'\nsecret_file = 'secret'\nmax_failures = 1",
        free_port()?
    );
    let api_host = ApiHost::of(acme, &hook).await?;
    as_admin(&api_host, "partners deadLetters tokens");
    assert_eq!(
        (api_host.publishes("built"), api_host.server.read("/uploaded.csv")),
        (1, Some("from a browser".into()))
    );

    // Signing out has not revoked the token. Another site's form neither signs in nor acts.
    let api = &api_host.admin;
    api.get("/v1/me").is(200, &[]);
    api.send("POST", "/login/token", &format!("token={}", api.token), &["Origin: https://other.example"]).is(403, &[]);
    api.send("POST", "/actions/destination.pause", "known={}", &[]).is(400, &["IdempotencyKeyMissing"]);
    assert!(api.get("/").header("content-security-policy").contains("script-src 'self';"));
    Ok(())
}
