//! What `waybill partner list` says about bundles whose files on disk differ from what is served, and stopping a host while
//! it compiles its first bundle.

use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::Context as _;
use uuid::Uuid;
use waybill_tests::in_process_host::{DESTINATION, plugins};
use waybill_tests::{InProcessHost, Plan, Sshd, wait};

use super::partners::waybill;

fn edit(file: &Path, from: &str, to: &str) -> anyhow::Result<()> {
    let text = std::fs::read_to_string(file)?;
    anyhow::ensure!(text.contains(from), "{from:?} is not in {text}");
    Ok(std::fs::write(file, text.replace(from, to))?)
}

/// The status of a bundle's destinations, and the reason for it.
async fn stands(host: &InProcessHost, bundle: &str) -> anyhow::Result<(String, String)> {
    let listed = waybill(host, &["partner", "list", "--json"]).await?.only_json()?;
    let bundles = listed.as_array().context("no list")?;
    let one = bundles.iter().find(|one| one["bundle"] == bundle).context("it is not listed")?;
    let text = |key: &str| {
        let value = one.pointer("/destinations/0").and_then(|one| one.get(key));
        value.and_then(serde_json::Value::as_str).unwrap_or_default().to_owned()
    };
    Ok((text("stands"), text("why")))
}

#[tokio::test]
async fn plg_02_the_list_reports_a_bundle_whose_files_differ_from_what_is_served() -> anyhow::Result<()> {
    let server = Sshd::start().await?;
    let host = InProcessHost::openssh(&server, Plan::default()).await?;
    let acme = host.partners().join("acme");
    let (manifest, destinations) = (acme.join("partner.toml"), acme.join("destinations.toml"));
    let good = [std::fs::read(&manifest)?, std::fs::read(&destinations)?];
    let mend = || anyhow::Ok((std::fs::write(&manifest, &good[0])?, std::fs::write(&destinations, &good[1])?));
    let said = async |how: &str, part: &str| -> anyhow::Result<()> {
        let (stands, why) = stands(&host, "acme").await?;
        assert!(stands == how && why.contains(part), "{how}, {part:?}: it says {stands:?} because {why:?}");
        mend()?;
        Ok(())
    };
    said("ready", "").await?;
    edit(&manifest, "revision = 1", "revision = 2")?;
    said("older version serves", "revision 1, not 2").await?;
    edit(&manifest, "publishes_whole = true\n", "")?;
    said("refused", "different partner.toml").await?;
    edit(&manifest, "revision = 1", "revision = 0")?;
    let listed = waybill(&host, &["partner", "list"]).await?;
    listed.says(0, &["refused", "partner.toml line 2"]);
    mend()?;
    edit(&destinations, "directory = '.'", "directory = 'in'")?;
    said("not joined", "destinations.toml").await?;
    edit(&destinations, "name = 'acme'", "name = 'other'")?;
    said("not joined", "destinations.toml").await?;
    std::fs::write(acme.join("builder.wasm"), "#!/bin/sh\n")?;
    said("refused", "builder.wasm is not WebAssembly").await?;
    std::fs::copy(plugins()?.join("csv-builder.wasm"), acme.join("builder.wasm"))?;
    edit(&destinations, &DESTINATION.to_string(), &Uuid::from_u128(9).to_string())?;
    said("refused", "named \"acme\"").await?;
    edit(&manifest, "partner = 'acme'", "partner = 'beta'")?;
    said("refused", "another tenant or partner").await?;
    sqlx::query("UPDATE destinations SET revision = 7").execute(&host.admin).await?;
    said("older than the database's", "revision 7").await?;
    sqlx::query("UPDATE destinations SET revision = 1").execute(&host.admin).await?;

    // The bundle is removed.
    let aside = host.partners().join(".acme");
    std::fs::rename(&acme, &aside)?;
    let none = waybill(&host, &["partner", "list"]).await?;
    none.says(0, &["none", &DESTINATION.to_string(), "no bundle here", "jobs wait"]);
    let job = host.create().await?.to_string();
    let explained = waybill(&host, &["job", "explain", &job, "--full"]).await?;
    explained.says(0, &["serves acme", "waybill partner list"]);
    std::fs::rename(&aside, &acme)?;

    // A second bundle uses the same names.
    let twin = host.partners().join("twin");
    std::fs::create_dir(&twin)?;
    for entry in std::fs::read_dir(&acme)? {
        let entry = entry?;
        std::fs::copy(entry.path(), twin.join(entry.file_name()))?;
    }
    said("ready", "").await?;
    let (how, why) = stands(&host, "twin").await?;
    assert!(how == "refused" && why.contains("used by bundle acme"), "{how}: {why}");
    let problems = waybill(&host, &["partner", "show", "twin", "--json"]).await?;
    assert_eq!(problems.code, Some(4), "{}", problems.said);
    edit(&twin.join("partner.toml"), "partner = 'acme'", "partner = 'twin'")?;
    let (how, why) = stands(&host, "twin").await?;
    assert!(how == "refused" && why.contains("served by bundle acme"), "{how}: {why}");
    Ok(())
}

#[tokio::test]
async fn plg_02_a_bundle_that_hosts_refuse_is_neither_shown_nor_checked_as_if_it_were_active() -> anyhow::Result<()> {
    let server = Sshd::start().await?;
    let host = InProcessHost::openssh(&server, Plan::default()).await?;
    let acme = host.partners().join("acme");
    let goes_on = "previous version (revision 1";
    let contract = "publishes_whole = true";
    for (file, from, to, problem) in [
        ("partner.toml", contract, "publishes_whole = false", "raise `revision`"),
        ("partner.toml", "partner = 'acme'", "partner = ", "partner.toml line 1"),
        ("destinations.toml", "[[destination]]", "[[destination]", "destinations.toml line 1"),
    ] {
        let good = std::fs::read(acme.join(file))?;
        edit(&acme.join(file), from, to)?;
        let (how, why) = stands(&host, "acme").await?;
        assert!(how == "refused" && why.contains(problem) && why.contains(goes_on), "{how}: {why}");
        let listed = waybill(&host, &["partner", "list"]).await?;
        assert!(!listed.said.contains("no bundle here"), "{}", listed.said);
        waybill(&host, &["partner", "show", "acme"]).await?.says(4, &["REFUSED", problem, goes_on]);
        for asked in [DESTINATION.to_string(), "acme".to_owned()] {
            let checked = waybill(&host, &["partner", "check", &asked]).await?;
            let again = "then repeat the request";
            checked.says(4, &["Refused: ", problem, goes_on, again]);
            assert!(!checked.said.contains("Agrees") && !checked.said.contains("NotFound"), "{}", checked.said);
        }
        let json = waybill(&host, &["partner", "check", "acme", "--json"]).await?.only_json()?;
        assert_eq!((&json["outcome"], &json["recorded"]), (&"Refused".into(), &false.into()), "{json}");
        waybill(&host, &["partner", "check", "nobody"]).await?.says(3, &["NotFound"]);
        std::fs::write(acme.join(file), good)?;
    }
    let recorded: i64 = sqlx::query_scalar("SELECT count(*) FROM server_checks").fetch_one(&host.admin).await?;
    assert_eq!(recorded, 0);
    waybill(&host, &["partner", "check", "acme"]).await?.says(0, &["Agrees"]);
    Ok(())
}

#[tokio::test]
async fn plg_01_an_older_revision_put_back_is_reported_with_the_revision_in_the_database() -> anyhow::Result<()> {
    let server = Sshd::start().await?;
    let host = InProcessHost::openssh(&server, Plan::default()).await?;
    sqlx::query("UPDATE destinations SET revision = 3").execute(&host.admin).await?;
    let (how, why) = stands(&host, "acme").await?;
    assert_eq!(how, "older than the database's");
    assert!(why.contains("contract, revision 1"), "{why}");
    let shown = waybill(&host, &["partner", "show", "acme", "--full"]).await?;
    shown.says(0, &["acme, revision 1", "in database  revision 3", "`revision`"]);
    let checked = waybill(&host, &["partner", "check", "acme"]).await?;
    checked.says(0, &["used revision 1", "has revision 3"]);
    Ok(())
}

#[tokio::test]
async fn plg_01_a_long_reason_is_shortened_in_the_list_and_complete_in_partner_show() -> anyhow::Result<()> {
    let server = Sshd::start().await?;
    let host = InProcessHost::openssh(&server, Plan::default()).await?;
    let command = "waybill partner resume acme";
    let why = format!(
        "{}its end. Fix it, then resume the destination",
        "the partner's server refused with status 2. ".repeat(12)
    );
    sqlx::query("UPDATE destinations SET attention_since = clock_timestamp(), attention_why = $1")
        .bind(&why)
        .execute(&host.admin)
        .await?;
    let listed = waybill(&host, &["partner", "list"]).await?;
    listed.says(0, &["needs attention", " …", "`waybill partner show BUNDLE --full`", command]);
    let longest = listed.said.lines().map(|line| line.chars().count()).max();
    assert!(longest.is_some_and(|longest| longest < 260), "{longest:?}: {}", listed.said);
    let shown = waybill(&host, &["partner", "show", "acme", "--full"]).await?;
    shown.says(0, &["its end. Fix it, then resume the destination", command]);
    let times = |said: &str| said.matches("waybill partner resume").count();
    // `partner show --full` has the destination, and then its bundle.
    assert_eq!((times(&listed.said), times(&shown.said)), (1, 2), "{}\n{}", listed.said, shown.said);
    assert!(stands(&host, "acme").await?.1.contains(&why));
    Ok(())
}

#[tokio::test]
async fn plg_01_a_host_that_is_stopped_while_it_compiles_exits_gracefully() -> anyhow::Result<()> {
    let server = Sshd::start().await?;
    let host = InProcessHost::openssh(&server, Plan::default()).await?;
    let directory = tempfile::tempdir()?;
    let data = directory.path().canonicalize()?.join("data");
    let compiled = data.join("compiled");
    std::os::unix::fs::DirBuilderExt::mode(&mut std::fs::DirBuilder::new(), 0o700).recursive(true).create(&compiled)?;
    // The host's compiler waits for this lock, which is never released.
    let turn = std::fs::File::create(compiled.join("lock"))?;
    turn.lock()?;
    let mut serving = waybill_tests::program::command()
        .env("WAYBILL_DATABASE_URL", host.database.url())
        .env("WAYBILL_PARTNERS", host.partners())
        .env("WAYBILL_DATA", &data)
        .arg("serve")
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()?;
    let handles = format!("/proc/{}/fd", serving.id());
    let reached = wait::until("the compiler", async || {
        let mut targets = std::fs::read_dir(&handles)?.filter_map(|entry| std::fs::read_link(entry.ok()?.path()).ok());
        Ok(targets.any(|target| target == compiled.join("lock")).then_some(()))
    })
    .await;
    let told = Command::new("kill").args(["-TERM", &serving.id().to_string()]).status()?;
    if reached.is_err() || !told.success() {
        serving.kill()?;
    }
    let output = tokio::task::spawn_blocking(move || serving.wait_with_output()).await??;
    reached?;
    let said = String::from_utf8(output.stdout)?;
    assert!(said.contains("acme is still compiling"), "{said}");
    assert!(output.status.success() && said.ends_with("no work in progress\n"), "{said}");
    drop(turn);
    Ok(())
}
