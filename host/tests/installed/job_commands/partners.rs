//! `waybill partner` and `waybill plugin inspect`, before real servers.

use std::path::Path;

use anyhow::Context as _;
use serde_json::Value;
use waybill_rules::job::status::Status;
use waybill_tests::in_process_host::{DESTINATION, TENANT};
use waybill_tests::object_store::{ACCESS_KEY, Manners, SECRET_KEY};
use waybill_tests::sftp_server::{Behaviour, HardLink, RenameOver};
use waybill_tests::{CommandOutput, InProcessHost, ObjectStore, Plan, Reach, SftpServer, Sshd, wait};

/// Runs the program as rosa, on the host's database and partners directory.
pub async fn waybill(host: &InProcessHost, arguments: &[&str]) -> anyhow::Result<CommandOutput> {
    let mut command = waybill_tests::program::operator(&host.database, TENANT);
    command.env("WAYBILL_PARTNERS", host.partners()).env("CRM_URL", host.database.url()).args(arguments);
    // The partner's server may live in this process.
    Ok(tokio::task::spawn_blocking(move || command.output()).await??.into())
}

pub async fn check(host: &InProcessHost) -> anyhow::Result<CommandOutput> {
    waybill(host, &["partner", "check", &DESTINATION.to_string()]).await
}

/// Disables the destination and resumes it, which enables it only if its last server check allows that. No new check is
/// made.
pub async fn enable(host: &InProcessHost) -> anyhow::Result<CommandOutput> {
    let id = DESTINATION.to_string();
    waybill(host, &["partner", "disable", &id, "--reason", "not yet"]).await?.says(0, &[]);
    waybill(host, &["partner", "resume", &id, "--anyway", "--reason", "the partner confirmed", "--json"]).await
}

/// A host that delivers to the in-process server. The server's password file is in `directory`.
pub async fn before(server: &SftpServer, directory: &Path, contract: &str) -> anyhow::Result<InProcessHost> {
    let manifest = format!("[names]\nfinal = 'contacts-{{key}}.csv'\n[contract]\n{contract}\n");
    InProcessHost::before(&Reach::in_process(server, directory)?, Plan { manifest, ..Plan::default() }).await
}

/// The subjects of the findings that contradict the contract.
pub fn against(report: &Value) -> Vec<String> {
    let findings = report.get("findings").and_then(Value::as_array).cloned().unwrap_or_default();
    let against =
        findings.into_iter().filter(|finding| finding.get("stands").is_some_and(|stands| stands == "contradicts"));
    against.filter_map(|finding| Some(finding.get("about")?.as_str()?.to_owned())).collect()
}

#[tokio::test]
async fn plg_01_a_partner_is_checked_shown_and_enabled() -> anyhow::Result<()> {
    let server = Sshd::start().await?;
    let host = InProcessHost::openssh(&server, Plan::default()).await?;
    enable(&host).await?.says(0, &["Enabled"]);
    waybill(&host, &["partner", "list"]).await?.says(0, &["acme", &DESTINATION.to_string(), "ready", "not checked"]);

    let checked = check(&host).await?;
    checked.says(
        0,
        &[
            "Agrees:",
            "SSH-2.0-OpenSSH",
            "hardlink@openssh.com",
            "free space",
            "0 entries",
            "agrees       publish:",
            "name by a hard link",
            "agrees       publishes_whole",
            "agrees       may_remove_temporaries",
            "agrees       reading back",
            "unverified   rename_one_step",
        ],
    );
    assert_eq!(std::fs::read_dir(server.files())?.count(), 0, "scratch files are left");
    let created: Vec<String> =
        server.operations()?.iter().filter_map(|done| done.operation.creates().map(str::to_owned)).collect();
    assert!(created.len() > 5, "{created:?}");
    for path in &created {
        let name = path.rsplit('/').next().unwrap_or_default();
        assert!(
            name.strip_prefix('.').and_then(|name| name.strip_suffix(".part")).is_some(),
            "not a temporary name: {path}"
        );
    }
    let row: (String, Value, Value, Value, Option<String>) = sqlx::query_as(
        "SELECT requested_by, server, proof, seen, problem FROM server_checks WHERE finished_at IS NOT NULL",
    )
    .fetch_one(&host.admin)
    .await?;
    assert_eq!((row.0.as_str(), row.4), ("rosa", None));
    assert!(row.1["banner"].as_str().is_some_and(|banner| banner.starts_with("SSH-2.0-OpenSSH")), "{}", row.1);
    assert_eq!(
        (&row.2["link_refuses"]["shown"], &row.3["reads_back"]["shown"]),
        (&Value::Bool(true), &Value::Bool(true))
    );

    waybill(&host, &["partner", "list"]).await?.says(0, &["agrees ("]);
    let shown = waybill(&host, &["partner", "show", "acme", "--full"]).await?;
    shown.says(
        0,
        &["acme, revision 1", "only on complete files", "builder.wasm", "key in the file", "agrees (", "rows"],
    );
    let json = waybill(&host, &["partner", "show", "acme", "--json"]).await?.only_json()?;
    assert_eq!(
        json["destinations"][0]["stands"]["checked"].as_str().map(|text| text.starts_with("agrees")),
        Some(true)
    );
    waybill(&host, &["partner", "show", "nobody"]).await?.says(3, &["NotFound", "waybill partner list"]);
    waybill(&host, &["partner", "check", "nobody"]).await?.says(3, &["NotFound", "waybill partner list"]);
    Ok(())
}

#[tokio::test]
async fn plg_01_a_directory_is_checked_shown_and_enabled_as_a_server_is() -> anyhow::Result<()> {
    let around = tempfile::tempdir()?;
    let outbox = around.path().join("outbox");
    let host =
        InProcessHost::at(&format!("path = '{}'\nmarker = '.mounted'", outbox.display()), Plan::default()).await?;
    check(&host).await?.says(4, &["NotPossible", "outbox", "does not exist"]);
    std::fs::create_dir(&outbox)?;
    check(&host).await?.says(5, &["NotPossible", "outbox", ".mounted"]);
    enable(&host).await?.refuses(4, "Refused").says(4, &["is not mounted"]);
    std::fs::write(outbox.join(".mounted"), b"")?;
    let checked = check(&host).await?;
    checked.says(
        0,
        &[
            "Agrees:",
            "a directory on ",
            "free space",
            "1 entry",
            "agrees       publish:",
            "name by RENAME",
            "agrees       may_remove_temporaries",
            "agrees       reading back",
        ],
    );
    assert!(!checked.said.contains("extensions"), "{}", checked.said);
    assert_eq!(std::fs::read_dir(&outbox)?.count(), 1, "scratch files are left");
    enable(&host).await?.says(0, &["Enabled"]);
    let shown = waybill(&host, &["partner", "show", "acme", "--full"]).await?;
    shown.says(0, &["acme, revision 1", &format!("{}", outbox.display()), "agrees (", "rows"]);
    assert!(!shown.said.contains("login  "), "{}", shown.said);
    let json = waybill(&host, &["partner", "show", "acme", "--json"]).await?.only_json()?;
    assert_eq!(json["destinations"][0]["secret"], Value::Null);
    Ok(())
}

#[tokio::test]
async fn del_05_a_store_that_overwrites_despite_the_condition_is_detected_and_one_that_refuses_is_enabled()
-> anyhow::Result<()> {
    let store = ObjectStore::start().await?;
    let host = InProcessHost::at(&store.place(), Plan::default()).await?;
    store.set_manners(Manners { keeps_condition: false, ..Manners::default() });
    let replaces = check(&host).await?;
    replaces.says(4, &["CONTRADICTS  publish:", "If-None-Match"]);
    assert!(!replaces.said.contains("exclusive_create"), "{}", replaces.said);
    enable(&host).await?.refuses(4, "Refused").says(4, &["CONTRADICTS  publish:"]);
    store.set_manners(Manners { has_bucket: false, ..Manners::default() });
    check(&host).await?.says(4, &["NotPossible", "no bucket", "`bucket`"]);

    store.set_manners(Manners::default());
    let checked = check(&host).await?;
    checked.says(
        0,
        &[
            "Agrees:",
            "an S3 store (waybill-test)",
            "agrees       publish: one request",
            "agrees       publishes_whole",
            "agrees       may_remove_temporaries",
            "agrees       reading back",
        ],
    );
    assert_eq!(store.keys(), [""; 0], "scratch objects are left");
    enable(&host).await?.says(0, &["Enabled"]);
    let shown = waybill(&host, &["partner", "show", "acme", "--json"]).await?;
    assert!(shown.said.contains("/deliveries/in"), "{}", shown.said);
    for said in [replaces.said, checked.said, shown.said] {
        assert!(!said.contains(ACCESS_KEY) && !said.contains(SECRET_KEY), "{said}");
    }
    Ok(())
}

#[tokio::test]
async fn plg_01_disabling_and_enabling_a_destination_is_audited_with_who_and_why() -> anyhow::Result<()> {
    let server = Sshd::start().await?;
    let host = InProcessHost::openssh(&server, Plan::default()).await?;
    let id = DESTINATION.to_string();
    let disabled = waybill(&host, &["partner", "disable", &id, "--reason", "they move their server"]).await?;
    disabled.says(0, &["Disabled"]);
    waybill(&host, &["partner", "list"]).await?.says(0, &["disabled", "by rosa at ", "they move their server"]);
    let whole = "waybill partner resume acme --reason WHY";
    waybill(&host, &["partner", "resume", &id]).await?.says(4, &["is disabled", whole]);
    check(&host).await?.says(0, &["Agrees", whole]);
    enable(&host).await?.says(0, &["Enabled"]);
    waybill(&host, &["partner", "list"]).await?.says(0, &["ready"]);
    let rows: Vec<(String, String, String, Value)> =
        sqlx::query_as("SELECT actor, action, target, detail FROM audit WHERE origin IS NULL ORDER BY id")
            .fetch_all(&host.admin)
            .await?;
    let [off, .., on] = rows.as_slice() else { panic!("{rows:?}") };
    assert_eq!((off.0.as_str(), off.1.as_str(), off.2.as_str()), ("rosa", "disable_destination", id.as_str()));
    assert_eq!((&off.3["reason"], &off.3["was_enabled"]), (&Value::from("they move their server"), &Value::Bool(true)));
    assert_eq!((on.1.as_str(), &on.3["was_enabled"]), ("enable_destination", &Value::Bool(false)));
    for command in ["resume", "disable"] {
        let other = uuid::Uuid::nil().to_string();
        waybill(&host, &["partner", command, &other, "--reason", "why"]).await?.says(3, &["NotFound"]);
        waybill(&host, &["partner", command, &id, "--reason", " "]).await?.says(2, &["empty"]);
    }
    waybill(&host, &["partner", "disable", &id]).await?.says(2, &["--reason"]);
    Ok(())
}

#[tokio::test]
async fn cli_01_a_destination_that_needs_attention_is_shown_with_the_command_that_resumes_it() -> anyhow::Result<()> {
    let server = Sshd::start().await?;
    let host = InProcessHost::openssh(&server, Plan::default()).await?;
    let command = "waybill partner resume acme\n";
    let silent = check(&host).await?;
    assert!(!silent.said.contains(command), "{}", silent.said);
    sqlx::query("UPDATE destinations SET attention_since = clock_timestamp(), attention_why = 'our key was refused'")
        .execute(&host.admin)
        .await?;
    check(&host).await?.says(0, &["Agrees", "still needs attention", command]);
    waybill(&host, &["partner", "list"]).await?.says(0, &["our key was refused", command]);
    waybill(&host, &["partner", "show", "acme"]).await?.says(0, &[command]);
    Ok(())
}

#[tokio::test]
async fn plg_01_a_destination_is_named_by_its_id_or_by_its_name() -> anyhow::Result<()> {
    let server = Sshd::start().await?;
    let host = InProcessHost::openssh(&server, Plan::default()).await?;
    let name = "acme";
    waybill(&host, &["partner", "check", name]).await?.says(0, &["Agrees"]);
    for (command, outcome) in [("disable", "Disabled"), ("resume", "Enabled")] {
        waybill(&host, &["partner", command, name, "--reason", "why", "--json"]).await?.says(0, &[outcome]);
        let nobodys = waybill(&host, &["partner", command, "nobody's", "--reason", "why", "--json"]).await?;
        nobodys.says(3, &["NotFound", "nobody's", "waybill partner list"]);
    }
    waybill(&host, &["partner", "resume", name]).await?.says(0, &["already ready"]);
    waybill(&host, &["partner", "resume", "nobody's"]).await?.says(3, &["NotFound", "nobody's"]);
    let created = waybill(&host, &["job", "create", "--destination", name, "--json"]).await?;
    created.says(0, &["delivery_key"]);
    let job = created.only_json()?["job"].as_str().context("it has no id")?.to_owned();
    waybill(&host, &["job", "create", "--destination", "nobody's"])
        .await?
        .says(3, &["NoSuchDestination", "nobody's", "waybill partner list", "start a host"]);
    waybill(&host, &["job", "list", "--wide", "--destination", name]).await?.says(0, &[&job]);
    waybill(&host, &["job", "list", "--destination", "nobody's"]).await?.says(3, &["NoSuchDestination", "nobody's"]);
    waybill(&host, &["partner", "resume", name, "--as", " "]).await?.says(2, &["empty"]);
    let edit = async |to: &str| waybill(&host, &["job", "edit", &job, "--version", "1", "--destination", to]).await;
    edit("nobody's").await?.says(4, &["NoSuchDestination", "nobody's"]);
    edit(name).await?.says(0, &["Changed", "destination  acme"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn plg_01_a_check_of_a_different_server_does_not_allow_enabling_the_destination() -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    let here = SftpServer::start(Behaviour::default()).await?;
    let replaces =
        Behaviour { rename_over: RenameOver::Replaces, hard_link: HardLink::NotOffered, ..Behaviour::default() };
    let there = SftpServer::start(replaces).await?;
    let host = before(&here, directory.path(), "publishes_whole = true").await?;
    let registrar = host.registrar().await?;
    registrar.run_once().await?;
    let id = DESTINATION.to_string();
    waybill(&host, &["partner", "disable", &id, "--reason", "they move their server"]).await?.says(0, &["Disabled"]);
    check(&host).await?.says(0, &["Agrees"]);

    let entry = host.partners().join("acme/destinations.toml");
    let first = std::fs::read_to_string(&entry)?;
    let port = |server: &SftpServer| format!("port = {}", server.port());
    let moved = first.replace(&port(&here), &port(&there)).replace(here.host_key(), there.host_key());
    // The registrar loads changed files only once two scans have found the same content.
    let join = async |text: &str| -> anyhow::Result<()> {
        std::fs::write(&entry, text)?;
        registrar.run_once().await?;
        anyhow::ensure!(!registrar.run_once().await?.is_empty(), "the change was not taken in");
        Ok(())
    };
    join(&moved).await?;
    waybill(&host, &["partner", "list"]).await?.says(0, &["disabled", "not checked"]);
    enable(&host).await?.refuses(4, "Refused").says(4, &["not been checked", "waybill partner check"]);
    check(&host).await?.says(4, &["CONTRADICTS  publish:", "RENAME replaces"]);
    enable(&host).await?.refuses(4, "Refused").says(4, &["RENAME replaces"]);

    join(&first).await?;
    waybill(&host, &["partner", "list"]).await?.says(0, &["agrees (", ", by rosa)"]);
    enable(&host).await?.says(0, &["Enabled"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn plg_08_a_check_that_is_not_possible_says_why_and_reveals_no_secret() -> anyhow::Result<()> {
    use std::os::unix::fs::PermissionsExt as _;
    let directory = tempfile::tempdir()?;
    let server = SftpServer::start(Behaviour::default()).await?;
    let reach = Reach::in_process(&server, directory.path())?;
    let host = InProcessHost::before(&reach, Plan::default()).await?;
    let password = directory.path().join("password");
    std::fs::write(&password, "canary-password-4711")?;
    std::fs::set_permissions(&password, std::fs::Permissions::from_mode(0o600))?;
    let refused = check(&host).await?;
    refused.says(4, &["NotPossible", "rejects the login", &password.display().to_string()]);
    drop(server);
    let unreachable = check(&host).await?;
    unreachable.says(5, &["NotPossible", "cannot be reached"]);
    let problems: Vec<String> =
        sqlx::query_scalar("SELECT problem FROM server_checks ORDER BY finished_at").fetch_all(&host.admin).await?;
    assert_eq!(problems.len(), 2, "{problems:?}");
    enable(&host).await?.refuses(4, "Refused").says(4, &["last check", "cannot be reached"]);
    for said in [&refused.said, &unreachable.said].into_iter().chain(&problems) {
        assert!(!said.contains("canary"), "a secret was told: {said}");
    }
    Ok(())
}

#[tokio::test]
async fn plg_02_inspect_describes_a_bundle_and_lists_everything_that_is_wrong_with_it() -> anyhow::Result<()> {
    let server = Sshd::start().await?;
    let manifest = Plan::default().manifest.replace("[contract]", "key = '[0-9]{6}'\n[contract]");
    let host = InProcessHost::openssh(&server, Plan { manifest, ..Plan::default() }).await?;
    let bundle = host.partners().join("acme");
    let path = bundle.display().to_string();
    let inspect = |more: &'static [&'static str]| {
        let output = waybill_tests::program::command().args(["plugin", "inspect", &path]).args(more).output()?;
        anyhow::Ok(CommandOutput::from(output))
    };
    inspect(&[])?.says(
        0,
        &[
            "bundle acme",
            "acme, revision 1",
            "[0-9]{6}",
            "waybill:partner 0.6.0",
            "waybill:partner/remote@0.6.0",
            "memory 256 MiB",
            "Sound",
            "Not checked",
            "`waybill plugin test`",
        ],
    );
    // A bundle's author has no `destinations.toml`.
    std::fs::remove_file(bundle.join("destinations.toml"))?;
    inspect(&[])?.says(0, &["Sound"]);
    std::fs::write(bundle.join("builder.wasm"), "#!/bin/sh\n")?;
    std::fs::write(bundle.join("destination.wasm"), b"\0asm\x0d\0\x01\0")?;
    let broken = inspect(&["--json"])?;
    let problems = broken.only_json()?["bundle"]["problems"].clone();
    assert_eq!((broken.code, problems.as_array().map(Vec::len)), (Some(4), Some(2)), "{}", broken.said);
    broken.says(4, &["builder.wasm is not WebAssembly", "`final-name`", "Refused"]);
    waybill(&host, &["partner", "list"]).await?.says(0, &["acme", "refused", "destinations.toml cannot be read"]);
    waybill(&host, &["partner", "show", "acme"]).await?.says(4, &["problems"]);
    std::fs::write(bundle.join("partner.toml"), "partner = 'acme'\nrevision = 0\n")?;
    inspect(&[])?.says(4, &["partner.toml line 1", "`final` under [names]"]);
    Ok(())
}

/// Policy has deferred the job's wake-up by minutes, so enabling must wake the job.
#[tokio::test]
async fn clm_06_a_job_that_waits_at_a_disabled_destination_runs_once_that_is_enabled() -> anyhow::Result<()> {
    let server = Sshd::start().await?;
    let host = InProcessHost::openssh(&server, Plan::default()).await?;
    let id = DESTINATION.to_string();
    assert_eq!(check(&host).await?.code, Some(0));
    waybill(&host, &["partner", "disable", &id, "--reason", "they move"]).await?.says(0, &["Disabled"]);
    let (_worker, _dispatcher) = (host.worker().await?, host.dispatcher().await?);
    let job = host.create().await?;
    wait::until("the wake-up to be deferred by policy", async || {
        let row: Option<(bool,)> =
            sqlx::query_as("SELECT ready_at > clock_timestamp() + interval '1 minute' FROM wakeups WHERE job_id = $1")
                .bind(job)
                .fetch_optional(&host.admin)
                .await?;
        Ok(row.filter(|(deferred,)| *deferred))
    })
    .await?;
    let resumed = waybill(&host, &["partner", "resume", &id]).await?;
    resumed.says(4, &["is disabled"]);
    waybill(&host, &["partner", "resume", &id, "--reason", "they have moved"]).await?.says(0, &["1 waiting job"]);
    assert_eq!(host.until_ended(job).await?.status, Status::Completed);
    Ok(())
}
