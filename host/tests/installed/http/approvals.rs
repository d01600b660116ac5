//! Who counts as a second person, and what they approve.

use serde_json::json;
use waybill_tests::api_host::ApiClient;
use waybill_tests::sftp_partner::KEEPS;
use waybill_tests::{ApiHost, SftpPartner, wait};

use super::console::browse;
use crate::kept_files::statements::zone_at_noon;

async fn with_rules(rules: &str) -> anyhow::Result<ApiHost> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    acme.rule("acme", rules);
    ApiHost::of(acme, "").await
}

/// Waits until the job's file needs an approval, and returns its checksum.
async fn waiting(api_host: &ApiHost, key: &str) -> anyhow::Result<String> {
    let files = || api_host.admin.get(&format!("/v1/jobs/{key}/files")).json;
    wait::until("the checksum to approve", async || Ok(files()["checksum_to_approve"].as_str().map(str::to_owned)))
        .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn apr_01_only_an_authenticated_second_person_with_the_role_and_the_checksum_can_approve() -> anyhow::Result<()> {
    let api_host = with_rules("approval = true").await?;
    api_host.create("pay --as 'Ada Byron'");
    let checksum = waiting(&api_host, "pay").await?;
    let command = format!("waybill job approve pay --checksum {checksum} --reason");
    api_host.run("waybill job explain pay").says(0, &[&format!("{command} WHY\n")]);
    api_host.run("waybill doctor").says(4, &["PROBLEM approval", "acme: pay"]);
    api_host.run("waybill status").says(4, &["pay"]);
    api_host.admin.get("/").is(200, &["Needs approval"]);
    api_host
        .until(
            &format!("curl -s --oauth2-bearer {} {}/metrics", api_host.admin.token, api_host.admin.url),
            "waybill_doctor_findings{check=\"approval\"} 1",
        )
        .await?;
    api_host.admin.get("/v1/events?cursor=start").is(200, &["job.awaits_approval"]);

    let approve = |client: &ApiClient, checksum: Option<&str>| {
        client.post("/v1/jobs/pay/approvals", &json!({ "reason": "the totals agree", "checksum": checksum }))
    };
    let by_link = |script: &str| {
        let cookie = api_host.ok(&format!(r#"curl -si "$({script})" | sed -n 's/.*waybill_session=\([^;]*\).*/\1/p'"#));
        ApiClient { token: cookie.stdout.trim().to_owned(), ..api_host.admin.clone() }
    };
    api_host
        .run(&format!("{command} fine --as bob"))
        .refuses(4, "NotIdentified")
        .says(4, &["token create", "waybill login"]);
    let typed = by_link("waybill console --as bob");
    approve(&typed, Some(&checksum)).is(403, &["NotIdentified"]);
    typed.get("/jobs/pay").is(200, &["sign-in link does not"]);
    approve(&by_link(&format!("{} waybill console", typed.environment())), Some(&checksum)).is(403, &["NotIdentified"]);
    approve(&api_host.client("otto --role operator"), Some(&checksum))
        .refuses(403, "Forbidden")
        .is(403, &["role approver"]);
    for spelling in ["ADA.BYRON", "ada_byron+pay@example.com", "'A. B. <ada.byron@example.com>'", r"'CORP\adabyron'"] {
        approve(&api_host.client(&format!("{spelling} --role approver")), Some(&checksum)).is(403, &["SamePerson"]);
    }
    // A sign-in link carries the authenticated identity of the token that requested it.
    let rosa = by_link(&format!("{} waybill console", api_host.admin.environment()));
    approve(&rosa, None).is(409, &["ChecksumMissing"]);
    approve(&rosa, Some(&"0".repeat(64))).is(409, &["OtherChecksum"]);
    approve(&rosa, Some(&checksum[..12])).is(400, &["SHA-256"]);
    assert_eq!(api_host.publishes("pay"), 0);

    let bob = api_host.client("bob --role approver");
    api_host.run(&format!("{} {command} fine", bob.environment())).says(0, &["Approved", &checksum]);
    api_host.becomes("pay", "Completed").await?;
    let job = bob.get("/v1/jobs/pay");
    assert_eq!([job.at("/sha256"), job.at("/kept_files/0/approved_by")], [checksum.as_str(), "bob"]);
    api_host.run("waybill audit --by bob").says(0, &["job.approve", &checksum]);
    approve(&bob, Some(&checksum)).is(409, &["NotWaiting"]);
    assert_eq!(api_host.publishes("pay"), 1);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_operator_approves_a_small_kept_file_under_any_name() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS, "min_rows = 3"]).await?;
    acme.rule("acme", "keep_files = '1d'");
    let api_host = ApiHost::of(acme, "").await?;
    api_host.create("few");
    let checksum = waiting(&api_host, "few").await?;
    api_host
        .run(&format!("waybill job approve few --reason holiday --checksum {}", "0".repeat(64)))
        .says(4, &["OtherChecksum"]);
    let operator = api_host.client("rosa --role operator");
    operator.post("/v1/jobs/few/approvals", &json!({ "reason": "holiday" })).is(200, &[&checksum]);
    api_host.becomes("few", "Completed").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn con_01_a_payment_file_is_approved_by_a_second_person_deleted_and_sent_again() -> anyhow::Result<()> {
    let api_host = with_rules("approval = true\nkeep_files = '30d'").await?;
    let (url, bob) = (&api_host.admin.url, api_host.client("bob --role approver").token);
    api_host.create("pay");
    let checksum = waiting(&api_host, "pay").await?;
    browse(&api_host, url, &bob, "approval");
    api_host.admin.get("/v1/jobs/pay").is(200, &[r#""approved_by":"bob""#, r#""token_issued_by":"rosa""#]);
    let first = api_host.server.read("/pay.csv").unwrap();

    assert!(api_host.server.collect("/pay.csv"));
    std::fs::write(api_host.path("approver.token"), bob)?;
    browse(&api_host, url, &api_host.admin.token, "resend");
    assert_eq!((api_host.server.read("/pay.csv"), api_host.publishes("pay")), (Some(first), 2));
    assert_eq!(api_host.admin.get("/v1/jobs/pay%2Fresend-1").is(200, &["\"resends\":\""]).at("/sha256"), checksum);
    api_host.admin.get("/v1/events?cursor=start").is(200, &["\"resends\":\""]);
    // These are two clicks, and three visits to a file that waits. A page's refreshes read no rows.
    assert_eq!(api_host.count("audit WHERE action IN ('job.preview', 'job.download')"), 5);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_set_is_seen_approved_downloaded_and_removed_as_a_whole() -> anyhow::Result<()> {
    let (acme, manifest) = (SftpPartner::new(&[KEEPS]).await?, "partners/acme/partner.toml");
    acme.rule("acme", "approval = true\nkeep_files = '1d'");
    let members = "[[member]]\nname = 'rows-{key}.csv'\nquery = 'rows'\n[[member]]\nname = 'list-{key}.txt'\nlist = { line = '{name}' }";
    std::fs::write(acme.path(manifest), format!("{}\n{members}\n", acme.read(manifest)?))?;
    let api_host = ApiHost::of(acme, "").await?;
    let bob = api_host.client("bob --role approver");
    api_host.create("s");
    let checksum = waiting(&api_host, "s").await?;

    bob.get("/jobs/s").is(200, &["0 of 2 delivered", "rows-s.csv", "list-s.txt", "Preview all", &checksum]);
    bob.get("/v1/jobs/s/preview").is(200, &["2,Jürg", "\"lines\":[\"rows-s.csv\"]", r#"["2","Jürg"]"#]);
    bob.get("/v1/jobs/s/download").is(409, &["SeveralFiles"]);
    api_host.ok(&format!("{} waybill job download s --output all", bob.environment()));
    api_host.run("cd all; /usr/bin/sha256sum rows-s.csv list-s.txt | /usr/bin/sha256sum").says(0, &[&checksum]);
    let approve = |job: &str| {
        bob.post(&format!("/v1/jobs/{job}/approvals"), &json!({ "reason": "complete", "checksum": checksum }))
    };
    approve("s%2F1").refuses(409, "NotWaiting").is(409, &["with its set"]);
    approve("s").is(200, &["Approved"]);
    api_host.becomes("s", "Completed").await?;
    assert_eq!(api_host.read("all/rows-s.csv")?.into_bytes(), api_host.server.read("/rows-s.csv").unwrap());
    api_host.admin.get("/jobs/s").is(200, &["2 of 2 delivered", "Resend…", "Resend all"]);
    api_host.run("waybill job receipt s").says(0, &["as 2 files", "rows-s.csv: 2 rows", "list-s.txt: ", "by bob"]);
    let statement =
        api_host.ok(&format!("waybill partner statement acme --csv --time-zone {}", zone_at_noon(&api_host)));
    assert_eq!(statement.says(0, &[r#""s","Delivered","rows-s.csv; list-s.txt","",2,"#]).stdout.lines().count(), 2);
    api_host.until("waybill job remove-file s --reason done", "Removed:").await?;
    // The table of the rows goes with the files.
    assert_eq!([api_host.count("uploads"), api_host.count("uploads WHERE removed_at IS NULL")], [3, 0]);
    bob.get("/v1/jobs/s/download?file=rows-s.csv").refuses(409, "Removed");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn apr_02_the_need_for_an_independent_approval_follows_a_job_to_another_destination() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    acme.rule("acme", "approval = true\nindependent_approver = true");
    acme.ok("mkdir elsewhere");
    acme.add("lax", "--to elsewhere", &[]);
    let api_host = ApiHost::of(acme, "").await?;
    api_host.create("pay");
    waiting(&api_host, "pay").await?;
    api_host.until("waybill job edit pay --version 1 --destination lax --as otto && echo moved", "moved\n").await?;
    let approval = json!({ "reason": "fine", "checksum": waiting(&api_host, "pay").await? });

    // Rosa has created the job. Her token for Carl makes one for Bob.
    let carl = api_host.client("carl --role admin --all-tenants");
    let token = carl.post("/v1/tokens", &json!({ "name": "bob", "roles": ["approver"] })).at("/token");
    for client in [carl.clone(), ApiClient { token, ..carl }] {
        client.post("/v1/jobs/pay/approvals", &approval).is(403, &["TokenFromAuthor"]);
    }
    assert!(!api_host.path("elsewhere/pay.csv").exists());
    api_host.client("bob --role approver --as eve").post("/v1/jobs/pay/approvals", &approval).is(200, &[]);
    api_host.becomes("pay", "Completed").await?;
    let job = api_host.admin.get("/v1/jobs/pay").is(200, &[r#""approved_by":"bob""#]);
    assert!(!job.text.contains(r#""token_issued_by":""#), "{}", job.text);
    assert!(api_host.path("elsewhere/pay.csv").exists());
    Ok(())
}
