//! Mail and chat notifications. A third-party mail server receives the mails.

use serde_json::Value;
use waybill_tests::api_host::{documents, receiver};
use waybill_tests::certificates::Authority;
use waybill_tests::services::free_port;
use waybill_tests::sftp_partner::KEEPS;
use waybill_tests::{ApiHost, Installation, Process, SftpPartner, repository};

use super::daily_at_once;
use crate::http::console::browse;
use crate::rows::with_payments;

/// A partner whose export divides by zero until its table is corrected.
pub(super) async fn with_broken_export() -> anyhow::Result<SftpPartner> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    acme.frequent_checks();
    acme.ok("psql $DB -c \"CREATE TABLE orders AS SELECT 'Ann Canary' AS name, 0 AS quantity\"");
    acme.set_query("SELECT name, 100 / quantity AS price FROM orders");
    // The tests' database runs without fsync, which would cause a notification too.
    acme.ok("waybill doctor snooze database_settings --for 1h --reason tests");
    Ok(acme)
}

/// Starts a mail server, and returns it with the channel `ops` that writes to it.
pub(crate) async fn mail_server(acme: &Installation) -> anyhow::Result<(Process, String)> {
    let (root, port, authority) = (repository().display().to_string(), free_port()?, Authority::new("mail")?);
    let identity = authority.signed(&["localhost"])?;
    std::fs::write(acme.path("mail.pem"), identity.key_pem() + &identity.pem())?;
    std::fs::write(acme.path("authority.pem"), authority.pem())?;
    std::fs::write(acme.path("mail-password"), "open sesame\n")?;
    let server = acme
        .start(&format!("exec {root}/target/servers/python/bin/python {root}/tests/servers/mail_server.py {port}"))?;
    server.logs("ready").await?;
    let channel = format!(
        "[[notify]]\nname = 'ops'\nkind = 'mail'\nsmtp_url = 'smtp://waybill@localhost:{port}'\nsecret_file = 'mail-password'\n\
         ca_file = 'authority.pem'\nfrom = 'Waybill <waybill@example.com>'\nto = ['ops@example.com']\n"
    );
    Ok((server, channel))
}

/// The mails about acme's files. A slow machine may cause others, such as of a host that was silent for a while.
fn mails(server: &Process) -> Vec<Value> {
    documents(server)
        .into_iter()
        .filter(|mail| mail["subject"].as_str().is_some_and(|subject| subject.contains("for acme")))
        .collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn con_01_a_broken_nightly_export_sends_one_mail_that_leads_to_the_cause_and_to_a_one_click_retry()
-> anyhow::Result<()> {
    let acme = with_broken_export().await?;
    let (server, channel) = mail_server(&acme).await?;
    let api_host = ApiHost::of(acme, &channel).await?;
    api_host
        .rule("acme", "scope = []\n[[destination.schedule]]\nname = 'nightly'\nkey = 'orders-%s'\ncron = '0 0 1 1 *'");
    let key = format!("orders-{}", daily_at_once(&api_host).await?.unix_timestamp());

    server.logs("was not delivered").await?;
    let mail = mails(&server).remove(0);
    assert_eq!(mail["subject"], format!("[Waybill] {key} for acme was not delivered"));
    let text = mail["text"].as_str().unwrap();
    assert!(text.contains("division by zero"), "{text}");
    api_host.ok("psql $DB -c 'UPDATE orders SET quantity = 4'");
    let link = text.split_whitespace().find(|word| word.starts_with("http")).unwrap();
    browse(&api_host, link, &api_host.admin.token, "missedFile");

    assert_eq!(api_host.server.read(&format!("/{key}.csv")), Some("name,price\r\nAnn Canary,25\r\n".into()));
    assert_eq!(api_host.publishes(&key), 1);
    // The delay counts from the scheduled time, although the job of the retry is younger.
    let delay = "SELECT extract(epoch FROM max(publish_intended_at) - min(occurrence)) FROM export_jobs";
    let delay: f64 = api_host.ok(&format!("psql $DB -Atc '{delay}'")).stdout.trim().parse()?;
    let month = api_host.admin.get("/v1/statistics?period=month&time_zone=Asia/Kolkata");
    let day = &month.json["destinations"][0]["intervals"][0];
    assert!(day["rows"] == 1 && (day["longest_seconds"].as_f64().unwrap() - delay).abs() < 0.001, "{day}");
    assert!(month.at("/intervals/29/start").contains("T18:30:00"));
    server.logs("1 file was delivered").await?;
    let subjects: Vec<_> = mails(&server).into_iter().skip(1).map(|mail| mail["subject"].clone()).collect();
    assert_eq!(subjects, [format!("[Waybill] Resolved: {key} for acme is delivered")]);
    api_host.run(&format!("waybill job receipt {key}.csv")).says(0, &["1 row"]);
    api_host.run(&format!("waybill job cancel {key}.csv")).says(4, &["SeveralJobs"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_approver_gets_one_request_however_long_the_file_waits() -> anyhow::Result<()> {
    let acme =
        with_payments(SftpPartner::with_clock(&[KEEPS]).await?, "once", "approval = true\nserial = { first = 1 }");
    acme.edit("partners/acme/destinations.toml", "row_key =", "amount = 'amount'\ncurrency = 'EUR'\nrow_key =");
    acme.frequent_checks();
    let (server, channel) = mail_server(&acme).await?;
    let channels = format!("{channel}only = 'problems'\n{}only = 'approvals'\n", channel.replace("'ops", "'finance"));
    let api_host = ApiHost::of(acme, &channels).await?;
    let job = api_host.create("pay");
    let behind = api_host.create("behind");
    server.logs("Please approve").await?;
    let mail = mails(&server).remove(0);
    assert_eq!(mail["subject"], "[Waybill] Please approve pay for acme: 20 EUR in 2 rows");
    assert_eq!(mail["to"][0], "finance@example.com");
    // The tests' database runs without fsync. Only the operators' channel must be told of that problem.
    server.logs("fsync").await?;
    assert_eq!(api_host.count("outbox_claims WHERE channel = 'notify:finance'"), 1);
    assert!(mail["text"].as_str().unwrap().contains(&format!("/jobs/{job}")), "{mail}");

    api_host.database.pass("2 hours").await?;
    api_host.run("waybill doctor").says(4, &["PROBLEM approval"]).omits(&["PROBLEM oldest_queued"]);
    api_host.ok(&format!("waybill job cancel {behind} --reason tests"));
    let bob = api_host.client("bob --role approver");
    let checksum = bob.get("/v1/jobs/pay/files").at("/checksum_to_approve");
    api_host.ok(&format!("{} waybill job approve pay --checksum {checksum} --reason right", bob.environment()));
    let events = "events WHERE detail #>> '{incident,check}' = 'approval'";
    api_host.until(&format!("psql $DB -Atc \"SELECT type FROM {events}\""), "incident.closed").await?;
    assert_eq!(api_host.count(&format!("outbox WHERE event_id IN (SELECT id FROM {events})")), 1);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_hundred_failures_with_one_cause_send_one_message_and_their_resolution_sends_one_more() -> anyhow::Result<()>
{
    const HOSTILE: &str = "<!channel> [x](y) *z* Jürg";
    let acme = with_broken_export().await?;
    acme.edit("partners/acme/partner.toml", "[contract]", "[contract]\nany_names = true");
    let ((server, mail), (chats, url)) = (mail_server(&acme).await?, receiver(&acme).await?);
    let chat = |kind| {
        acme.ok(&format!("echo {url}/{kind} >{kind}"));
        format!("[[notify]]\nname = '{kind}'\nkind = '{kind}'\nsecret_file = '{kind}'\n")
    };
    let channels = ["public_url = 'URL'\n".to_owned(), mail, chat("slack"), chat("teams")].concat();
    let api_host = ApiHost::of(acme, &channels).await?;
    // Two hosts watch, and each message is still sent once.
    api_host.ok("sed '/^listen/d' waybill.toml >upkeep.toml");
    let _second = api_host.start("exec waybill serve --roles upkeep --config upkeep.toml")?;
    let first = api_host.create(&format!("'{HOSTILE}'"));
    api_host.becomes(&first, "Failed/BuildFailed").await?;
    api_host.ok(&api_host.admin.creating("acme", 99));
    api_host.until("waybill status", "100 files went wrong").await?;
    api_host
        .until("psql $DB -Atc \"SELECT count(*) || ' told' FROM events WHERE type = 'problem.opened'\"", "100 told")
        .await?;
    server.logs("not delivered").await?;
    let all = serde_json::json!({ "destination": "acme", "reason": "tests" });
    api_host.admin.post("/v1/dismissals", &all).is(200, &["100 of 100"]);
    server.logs("100 files were dismissed").await?;

    let mails = mails(&server);
    assert_eq!(mails.len(), 2, "{mails:?}");
    assert!(mails[1]["subject"].to_string().contains("Closed: 100 files for acme"), "{mails:?}");
    assert!(mails[0]["type"] == "text/plain" && mails[0]["text"].as_str().unwrap().contains(HOSTILE), "{mails:?}");
    for (chat, runs, kind) in [
        ("slack", "/document/blocks/0/elements/2/elements/0", "text"),
        ("teams", "/document/attachments/0/content/body/2/inlines/0", "TextRun"),
    ] {
        let own = || {
            documents(&chats)
                .into_iter()
                .filter(|one| one["chat"] == chat && one.to_string().contains("for acme"))
                .collect::<Vec<_>>()
        };
        let sent = waybill_tests::wait::until(chat, async || Ok(Some(own()).filter(|sent| sent.len() >= 2))).await?;
        let run = sent[0].pointer(runs).unwrap();
        assert_eq!((sent.len(), &run["type"], &run["text"]), (2, &kind.into(), &format!("{HOSTILE} for acme").into()));
        assert!(!sent[0]["document"]["text"].to_string().contains('<'));
    }
    assert!(!(server.log() + &chats.log()).contains("Canary"));

    // A problem that is not about a file is announced too, and so is its end.
    api_host.edit("partners/acme/partner.toml", "[contract]", "[contrct]");
    server.logs("[Waybill] A host could not load").await?;
    api_host.edit("partners/acme/partner.toml", "[contrct]", "[contract]");
    server.logs("Cleared: A host could not load").await?;

    api_host.run("waybill notify test").says(0, &["ops accepted", "slack accepted", "teams accepted"]);
    api_host
        .run(&format!("{} unset WAYBILL_CONFIG; waybill notify test ops", api_host.admin.environment()))
        .says(0, &["Sent"]);
    api_host.run("echo >oauth-only; waybill notify test ops").says(4, &["OAuth"]);
    api_host.run("rm oauth-only; echo wrong >mail-password; waybill notify test ops").says(4, &["535"]);
    api_host
        .run("sed /ca_file/d waybill.toml >other.toml; waybill notify test ops --config other.toml")
        .says(4, &["certificate"]);
    api_host
        .run("sed 's/^ca_file.*/unencrypted = true/' waybill.toml >other.toml; waybill notify test ops --config other.toml")
        .says(1, &["remove secret_file"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_new_channel_is_told_of_an_open_incident_and_gets_its_opening_before_its_closing() -> anyhow::Result<()> {
    let acme = with_broken_export().await?;
    let announced = async |event: &str| {
        acme.until("psql $DB -Atc \"SELECT type FROM events WHERE detail #>> '{incident,state}' = 'failed'\"", event)
            .await
    };
    let host = acme.host().await?;
    acme.create("before");
    announced("incident.opened").await?;
    host.stop();

    // The chat server refuses the opening message until the incident has ended.
    let (chats, url) = receiver(&acme).await?;
    acme.ok(&format!("echo {url}/slack >slack; echo >down"));
    acme.ok("printf \"[[notify]]\\nname = 'chat'\\nkind = 'slack'\\nsecret_file = 'slack'\\n\" >>waybill.toml");
    let _host = acme.serve(&["acme"]).await?;
    acme.until("waybill outbox list --retrying", "notify:chat").await?;
    acme.run("waybill notify test").says(4, &["rollup_error"]);
    acme.ok("waybill job give-up before --reason old");
    announced("incident.closed").await?;
    acme.ok("rm down");
    chats.logs("Closed: before for acme").await?;
    let titles: Vec<_> =
        documents(&chats).iter().filter_map(|one| Some(one["document"]["text"].as_str()?.to_owned())).collect();
    let [first, last] = &titles[..] else { panic!("{titles:?}") };
    assert!(first.starts_with("before for acme") && last.starts_with("Closed: before for acme"), "{titles:?}");
    Ok(())
}
