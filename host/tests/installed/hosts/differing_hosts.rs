//! Hosts whose bundles differ from each other or from the database, and the audit of changes to a bundle.

use waybill_tests::sftp_partner::KEEPS;
use waybill_tests::{Process, SftpPartner};

use crate::files::openpgp::{gpg, seal};
use crate::schedules::periods::{BY_PERIOD, DESTINATIONS, OFTEN, assert_one_chain, files, more_files};

const DIFFERS: &str = "differs from the active";
const IN_FORCE: &str = "destination is now active";

/// Starts a host with the partners directory `old`.
async fn outdated_host(acme: &SftpPartner) -> anyhow::Result<Process> {
    let host = acme.start("WAYBILL_PARTNERS=old exec waybill serve")?;
    host.logs("the bundle is served").await.map(|()| host)
}

fn has_an_active_schedule(acme: &SftpPartner) -> bool {
    acme.ok("waybill partner show acme --json").json()["destination"]["schedules"][0]["removed"] == false
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_host_that_starts_with_an_older_file_does_not_change_the_active_version_but_an_edit_does()
-> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    acme.allow_uploads("acme");
    acme.set_query(BY_PERIOD);
    acme.ok("cp -r partners old");
    let current = acme.host().await?;
    acme.edit(DESTINATIONS, "files = true\n# A job with any other parameter is rejected.\nscope = []", OFTEN);
    current.logs(IN_FORCE).await?;
    // No host has served this text, so nothing shows that it is the older one.
    acme.edit("old/acme/destinations.toml", "scope = []", "scope = ['unseen']");
    let outdated = outdated_host(&acme).await?;
    outdated.logs(DIFFERS).await?;
    acme.run("waybill doctor").says(4, &["hosts_disagree", "schedule.often.cron removed"]);
    acme.run("waybill audit --target acme").says(0, &["destination.serve_other_version"]);
    acme.run("waybill job create --destination acme --file waybill.toml").says(4, &[]);
    outdated.stop();
    more_files(&acme, 2).await?;

    // With all hosts stopped, the earlier file becomes the active version. The edited file becomes active again when its host
    // starts, even though the other host is running.
    current.stop();
    acme.ok("mv old unseen; cp -r unseen old");
    acme.edit("old/acme/destinations.toml", "scope = ['unseen']", "scope = []");
    let outdated = outdated_host(&acme).await?;
    assert!(!has_an_active_schedule(&acme));
    let current = acme.serve(&["acme"]).await?;
    assert!(has_an_active_schedule(&acme));
    outdated.logs(DIFFERS).await?;
    more_files(&acme, 2).await?;
    outdated.stop();

    // An edit under a running host takes effect. The schedule's last jobs are still sent, although the rules no longer list
    // their scope.
    acme.ok("waybill partner disable acme --reason test");
    acme.until("waybill job list --status queued", "often-").await?;
    acme.ok("cp old/acme/destinations.toml partners/acme/");
    current.logs("the schedule was removed").await?;
    acme.ok("waybill partner resume acme --reason test");
    assert_one_chain(&acme, &[]).await?;
    assert_eq!(acme.count("export_jobs WHERE status <> 'Completed'"), 0);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn neither_an_error_nor_an_outdated_copy_undoes_encryption_but_an_edit_does() -> anyhow::Result<()> {
    const MANIFEST: &str = "partners/acme/partner.toml";
    let acme = SftpPartner::new(&[KEEPS]).await?;
    let active = || acme.ok("waybill partner show acme --json").json()["destination"]["protection"].to_string();
    gpg(&acme, "key bank future-default default never; gpg -a --export >bank.asc");
    acme.ok(&format!("cp -r partners old; sed -i '1i revision = 3' {MANIFEST}; cp -r partners numbered"));
    let current = acme.host().await?;
    acme.edit(MANIFEST, "revision = 3\n", "");
    current.logs("partner.toml.revision changed from 3").await?;

    acme.edit(MANIFEST, "[names]", "[names]\nfinal = '{key}.txt'");
    acme.until("waybill partner list --tenant main", "still sent").await?.says(0, &["refused"]);
    acme.run("waybill config check").says(4, &["{key}.csv", "{key}.txt", "`final`"]);
    acme.edit(MANIFEST, "[names]\nfinal = '{key}.txt'", "[files]\nrecipients = 'bank.asc'\n[names]");
    current.logs("jobs wait, because the change asks for encryption").await?;
    let job = acme.create("a");
    acme.tells(&job, "until you fix the bundle").await?;
    let shown = acme.run("waybill partner show acme").says(4, &["its jobs wait", "no encryption"]);
    assert!(shown.stdout.starts_with("This directory's version of acme is refused"), "{}", shown.stdout);
    let outdated = outdated_host(&acme).await?;
    acme.tells(&job, "need encryption").await?;
    acme.edit(MANIFEST, "{key}.csv", "{key}.csv.pgp");
    acme.ok("cp bank.asc partners/acme/");
    acme.becomes(&job, "Completed").await?;
    outdated.stop();
    current.stop();

    // Each copy runs alone, and one has its destinations.toml edited.
    let numbered = acme.start("WAYBILL_PARTNERS=numbered exec waybill serve")?;
    numbered.logs(DIFFERS).await?;
    let job = acme.create("b");
    acme.tells(&job, "need encryption").await?;
    acme.run("waybill partner show acme").says(0, &["jobs wait", "need encryption"]);
    numbered.stop();
    let outdated = outdated_host(&acme).await?;
    acme.edit("old/acme/destinations.toml", "scope = []", "scope = ['new']");
    outdated.logs("the changed bundle is served").await?;
    assert_eq!(active(), r#"["encryption"]"#);
    outdated.stop();
    let current = acme.serve(&["acme"]).await?;
    acme.becomes(&job, "Completed").await?;
    assert!(acme.server.read("/a.csv.pgp").is_some() && acme.server.read("/b.csv.pgp").is_some());
    current.stop();

    // Reverting counts as deliberate in a directory that had the active version, with or without a running host.
    acme.ok(&format!("cp {MANIFEST} encrypted.toml; cp old/acme/partner.toml {MANIFEST}"));
    let current = acme.serve(&["acme"]).await?;
    assert_eq!(active(), "[]");
    acme.ok(&format!("cp encrypted.toml {MANIFEST}"));
    current.logs("partner.toml.options.recipients added").await?;

    // The database does not know this version, as after a restore. It adds protection, so it does not wait for the other host.
    acme.ok("rm -r old; cp -r partners old; cp -r partners unknown");
    acme.edit("unknown/acme/destinations.toml", "scope = []", "scope = []\napproval = true");
    let unknown = acme.start("WAYBILL_PARTNERS=unknown exec waybill serve")?;
    unknown.logs(IN_FORCE).await?;
    current.stop();
    acme.edit("unknown/acme/destinations.toml", "scope = []", "scope = ['edited']");
    unknown.logs("rules.scope changed").await?;
    unknown.stop();
    let outdated = outdated_host(&acme).await?;
    outdated.logs(DIFFERS).await?;
    assert_eq!(active(), r#"["encryption","approval"]"#);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_schedule_that_a_failover_lost_is_registered_again_and_waits() -> anyhow::Result<()> {
    let (acme, postgres) = SftpPartner::with_postgres(&[KEEPS]).await?;
    let host = acme.serve(&["acme"]).await?;
    let standby = postgres.copy().await?;
    acme.rule("acme", "[[destination.schedule]]\nname = 'daily'\ncron = '0 6 * * *'");
    host.logs(IN_FORCE).await?;
    let _postgres = postgres.restore(standby, true).await?;
    host.logs("the database had lost it").await?;
    acme.ok("waybill database accept --all --lost a-minute");
    acme.run("waybill partner show acme").says(0, &["acme daily", "--last-run"]);
    acme.run("waybill doctor").says(4, &["schedule_stuck"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn sch_03_a_scheduled_job_never_runs_with_the_query_of_a_revision_that_was_rolled_back_to() -> anyhow::Result<()>
{
    let acme = SftpPartner::new(&[KEEPS]).await?;
    acme.ok("sed -i '1i revision = 1' partners/acme/partner.toml");
    acme.ok("cp -r partners old");
    acme.edit("partners/acme/partner.toml", "revision = 1", "revision = 2");
    acme.set_query(&format!("{BY_PERIOD}, 1 / 0 AS broken"));
    acme.rule("acme", OFTEN);
    let host = acme.host().await?;
    let oldest = |status: &str| {
        let jobs = acme.ok(&format!("waybill job list --status {status} --json")).json();
        jobs.as_array().unwrap().last().unwrap()["job"].as_str().unwrap().to_owned()
    };
    acme.until("waybill job list --status failed", "often-").await?;
    acme.ok("waybill partner disable acme --reason broken");
    acme.until("waybill job list --status running --json", "[]").await?;
    acme.until("waybill job list --status queued", "often-").await?;
    let (failed, queued) = (oldest("failed"), oldest("queued"));
    host.stop();

    // Revision 1 has no schedule, and exports a whole table.
    let rolled_back = outdated_host(&acme).await?;
    let jobs = acme.count("export_jobs");
    acme.ok("waybill partner resume acme --reason test");
    let replacement = acme.retry(&failed, "");
    acme.delivered("by-hand").await?;
    for job in [&queued, &replacement] {
        acme.tells(job, "host has the earlier query").await?.says(0, &["not filter by period", "waybill job approve"]);
    }
    acme.run("waybill doctor").says(4, &["query_changed", "has revision 1, and the database has revision 2"]);
    acme.run("waybill partner resume acme --schedule often --new-query --reason r").says(4, &["Removed"]);
    assert!(acme.server.collect("/by-hand.csv"));
    assert_eq!((acme.count("export_jobs"), files(&acme).len()), (jobs + 2, 0));
    rolled_back.stop();

    // The corrected query is used for new runs, for a person's replacements, and for queued jobs once it is approved.
    acme.edit(DESTINATIONS, ", 1 / 0 AS broken", "");
    let host = acme.serve(&["acme"]).await?;
    more_files(&acme, 1).await?;
    acme.explain(&queued).says(0, &["Queued", "host has the earlier query"]);
    acme.ok(&format!("waybill job cancel {replacement} --reason test"));
    acme.becomes(&acme.retry(&failed, ""), "Completed").await?;
    acme.ok("waybill partner resume acme --schedule often --new-query --reason corrected");
    acme.becomes(&queued, "Completed").await?;
    acme.ok("waybill job retry --destination acme --reason corrected");
    acme.edit(DESTINATIONS, OFTEN, "");
    host.logs("the schedule was removed").await?;
    assert_one_chain(&acme, &[]).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_audit_says_what_changed_in_a_bundle_and_has_no_secret() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    acme.rule("acme", "[[destination.schedule]]\nname = 'daily'\ncron = '0 6 * * *'");
    let host = acme.serve(&["acme"]).await?;
    let new_key = acme.ok("ssh-keygen -q -t ed25519 -N '' -C '' -f new; cat new.pub").stdout;
    let mut text = acme.read(DESTINATIONS)?.replace("0 6 * * *", "0 7 * * *").replace("'Ann'", "'hunter2'");
    for (key, line) in [
        ("host_keys", format!("host_keys = ['{}']", new_key.trim())),
        ("password_file", "password_env = 'ACME_PASSWORD'".to_owned()),
        ("directory", "directory = 'elsewhere'".to_owned()),
        ("[destination.rules]", "[destination.rules]\nin_order = true".to_owned()),
    ] {
        let old = text.lines().find(|old| old.starts_with(key)).expect(key).to_owned();
        text = text.replace(&old, &line);
    }
    std::fs::write(acme.path(DESTINATIONS), text)?;
    host.logs(IN_FORCE).await?;
    acme.ok(r#"sed -i 's/"csv"/"json-lines"/' partners/acme/partner.toml"#);
    host.logs("partner.toml.revision changed").await?;
    acme.ok("rm -r partners/acme");
    acme.until("waybill audit --target acme", "destination.withdraw").await?;

    let audit = acme.run("waybill audit --target acme").says(
        0,
        &[
            "destination.register",
            r#"schedule.daily.cron changed from "0 6 * * *" to "0 7 * * *""#,
            new_key.trim(),
            r#"password_env added: "ACME_PASSWORD""#,
            r#"to "elsewhere""#,
            "queries.rows.sql changed from (digest",
            "rules.in_order added: true",
            r#"partner.toml.builder.file changed from "builtin:csv" to "builtin:json-lines""#,
        ],
    );
    assert!(!(audit.said + &host.log() + &acme.ok("pg_dump $DB").stdout).contains("hunter2"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_lower_revision_sends_no_clear_text_after_all_hosts_were_replaced() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    acme.ok("sed -i '1i revision = 1' partners/acme/partner.toml; cp -r partners old");
    outdated_host(&acme).await?.stop();
    seal(&acme);
    acme.edit("partners/acme/partner.toml", "revision = 1", "revision = 2");
    acme.host().await?.stop();

    let outdated = outdated_host(&acme).await?;
    let job = acme.create("a");
    acme.tells(&job, "need encryption and signing, which no running host provides").await?;
    assert_eq!(acme.publishes("a"), 0);

    // A higher revision turns the protection off on purpose.
    outdated.stop();
    acme.edit("old/acme/partner.toml", "revision = 1", "revision = 3");
    let _host = outdated_host(&acme).await?;
    acme.becomes(&job, "Completed").await
}
