//! The command line over the API, and what people type.

use uuid::Uuid;
use waybill_tests::api_host::ApiClient;
use waybill_tests::sftp_partner::{DECIDED, KEEPS};
use waybill_tests::{ApiHost, Installation, SftpPartner, is_current, repository};

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn cli_01_commands_print_the_same_over_the_api() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    acme.no_later_checks();
    let api_host = ApiHost::of(acme, "corrections = true").await?;
    let ApiClient { url, token } = &api_host.admin;
    api_host.run(&format!("echo wrong | waybill login {url}")).says(1, &["no valid token"]);
    api_host.ok(&format!("echo {token} | waybill login {url} --profile there"));
    api_host.run(&format!("WAYBILL_TOKEN={token} waybill token list")).says(1, &["WAYBILL_SERVER is not"]);
    api_host.run("waybill partner disable acme --reason r; waybill partner list --tenant main").says(0, &["disabled"]);
    api_host.ok("waybill partner resume acme --reason r");
    let (done, failed, queued) = (api_host.delivered("a").await?, api_host.unsent("b").await?, api_host.admin.queued());
    let same = format!(
        "job list --wide|job list --status failed --limit 1|job explain {done} --full|job explain {failed}|job watch {done}|job explain {0}
         |job create --destination acme --key a|job create --destination none|job create --destination acme --idempotency-key ü --not-before 2999-01-01Z
         |job cancel {done} --request-id {0}|job edit {queued} --version 9 --no-not-before|job look {queued}
         |job settle {done} --outcome delivered {DECIDED}|job settle {done} --outcome not-delivered {DECIDED} --dry-run
         |job retry --destination acme --reason r --dry-run|partner list --tenant main|partner preview acme --rows 5
         |partner list|partner show acme|partner check 'a/b c'|partner resume acme --reason r|tenant list
         |job explain {done} --history|job retry {done} --reason r|job give-up {failed} --dry-run|partner resume acme --dry-run
        |database show|database accept --all --lost none --dry-run|outbox list|audit|job list --tenant nobody|doctor",
        Uuid::new_v4()
    );
    for command in
        same.split('|').flat_map(|command| ["", "--json"].map(|json| format!("waybill {} {json}", command.trim())))
    {
        let (direct, remote) =
            (api_host.run(&command), api_host.run(&format!("WAYBILL_DATABASE_URL= {command} --profile there")));
        // A receipt has the time at which it was asked for.
        let lasting =
            |said: &str| said.lines().filter(|line| !line.contains("\"issued_at\"")).collect::<Vec<_>>().join("\n");
        assert_eq!((direct.code, lasting(&direct.said)), (remote.code, lasting(&remote.said)), "{command}");
        assert!(direct.code != Some(1) && !direct.said.contains("Usage"), "{command}: {}", direct.said);
    }
    let remote = |command: &str| api_host.run(&format!("{} waybill {command}", api_host.admin.environment()));
    remote("job create --destination acme --key c --wait --as mallory").says(0, &["c.csv"]);
    remote("job watch c").says(0, &["rosa"]).omits(&["mallory"]);
    remote(&format!("job edit {queued} --version 1 --scope a=b")).says(0, &["version 2"]);
    remote(&format!("job retry {failed} --reason again --json")).says(0, &["Created"]);
    remote(&format!("job settle {done} --outcome not-delivered --anyway {DECIDED} --json")).says(0, &["Corrected"]);
    remote("job retry --destination acme --automatically 2 --reason flaky").says(0, &["rosa"]);
    assert!(!api_host.run("waybill profiles --json").says(0, &[url]).said.contains(token));
    api_host.run("waybill logout --profile there; waybill job list --profile there").says(2, &["no profile"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn cli_01_times_states_and_ids_are_taken_as_people_type_them() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    acme.host().await?.stop();
    let create = |time: &str| acme.run(&format!("waybill job create --destination acme --not-before '{time}' --json"));
    for time in [
        "2027-01-04T06:00Z",
        "2027-01-04 06:00:00Z",
        " 2027-01-04 6:00 utc",
        "2027-01-04 07:00:00+01",
        "2027-01-04t00:30:00,0−0530",
    ] {
        let job = create(time).json()["job"].as_str().unwrap().to_uppercase();
        let explained = acme.ok(&format!("waybill job explain '{}…' --json", &job[..18])).json();
        let newest = acme.ok("waybill job list --limit 1 --json").json()[0].clone();
        assert_eq!([&explained["job"], &newest["job"]], [job.to_lowercase().as_str(); 2]);
        assert_eq!(newest["not_before"], "2027-01-04 06:00:00Z", "{time}");
    }
    for (time, cause) in [
        ("9999-12-31T23:59:59-12:00", "out of range"),
        ("2027-01-04 06:00", "no time zone"),
        ("04/01/2027", "2026-12-01T06:00Z"),
        ("2027-02-30T06:00Z", "day"),
    ] {
        create(time).says(2, &[cause]);
    }
    let job = acme.create(&"k".repeat(150));
    acme.run(&format!("waybill job cancel {}", &job[..4])).says(2, &["ambiguous"]);
    acme.ok(&format!("waybill job cancel '{{{job}}}'"));
    let list = acme.run("waybill job list --status cancelled --status outcome-unknown").says(0, &[&job]).stdout;
    assert!(!list.contains("Waiting") && list.lines().all(|line| line.chars().count() <= 100), "{list}");
    acme.run("waybill job list --status lost").says(2, &["Queued, Running"]);
    Ok(())
}

#[test]
fn cli_01_every_command_has_a_man_page_with_an_example_and_completes() -> anyhow::Result<()> {
    let installation = Installation::new()?;
    installation.ok("waybill man pages");
    installation.run("cat pages/waybill-job-create.1").says(0, &["idempotency"]);
    for page in std::fs::read_dir(installation.path("pages"))? {
        let text = std::fs::read_to_string(page?.path())?;
        assert!(text.contains("Example") || text.contains("SUBCOMMANDS"), "{text}");
    }
    let complete = "set +eu; source <(waybill completions bash); COMP_WORDS=(waybill job expl) COMP_CWORD=2; _waybill waybill expl job; echo $COMPREPLY";
    assert_eq!(installation.ok(complete).stdout, "explain\n");
    installation
        .run("waybill completions zsh; waybill completions fish")
        .says(0, &["#compdef waybill", "complete -c waybill"]);
    Ok(())
}

#[test]
fn the_guide_has_the_reference_of_the_configuration() -> anyhow::Result<()> {
    let table = Installation::new()?.ok("waybill config-reference").stdout;
    assert!(!table.contains("|  |"), "a key has no comment: {table}");
    let guide = std::fs::read_to_string(repository().join("docs/reference/configuration.md"))?;
    let old = guide.split("\n\n").find(|block| block.starts_with("| key |")).unwrap();
    is_current("docs/reference/configuration.md", &guide.replace(old, table.trim_end()));
    Ok(())
}
