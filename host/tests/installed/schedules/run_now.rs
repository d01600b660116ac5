//! Previews, runs that a person starts, and the parameters that a new job needs.

use serde_json::json;
use waybill_tests::sftp_partner::{KEEPS, REUSED};
use waybill_tests::{ApiHost, SftpPartner, wait};

use super::periods::{BY_PERIOD, DESTINATIONS, OFTEN, assert_one_chain, files, more_files, schedules_with};

const YEARLY: &str = "[[destination.schedule]]\nname = 'often'\ncron = '0 0 1 1 *'\n";

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_preview_changes_nothing_and_an_early_run_takes_its_place_among_the_periods() -> anyhow::Result<()> {
    wait::clear_of_new_year().await;
    let acme = SftpPartner::new(&[KEEPS]).await?;
    acme.set_query(BY_PERIOD);
    acme.rule("acme", &format!("serial = {{ first = 41 }}\n{YEARLY}"));
    acme.edit("partners/acme/partner.toml", "{key}.csv", "{serial}.csv");
    acme.ok("waybill partner add daily --to . --from-env DB --sql 'SELECT :tenant' --file-name 'd{date:%Y}.csv' --schedule '0 0 1 1 *' --no-check");
    let api_host = ApiHost::of(acme, "").await?;
    let (acme, api) = (&api_host.acme, &api_host.admin);
    schedules_with(acme, "daily", r#""name":"main""#).await?;

    acme.run("waybill partner preview acme --output saved; waybill audit")
        .says(0, &["41.csv: 1 row", "since,until", "-01-01T00:00:00+00:00", "destination.preview"]);
    assert!(acme.read("saved")?.starts_with("since,until\r\n"));
    api.post("/v1/destinations/acme/previews", &json!({ "lines": 1 })).is(200, &["\"41.csv\"", "\"has_more\":true"]);
    acme.run("waybill partner preview acme --rows 10").says(0, &["-01-01T00:00:00+00:00"]);
    let plan = api.post("/v1/destinations/acme/runs", &json!({ "dry_run": true }));
    let shown = json!({ "period_start": plan.at("/period_start") });
    plan.is(200, &["until now", "come later"]);
    assert_eq!((acme.count("export_jobs"), files(acme).len()), (0, 0));

    acme.ok("waybill partner run acme");
    api.post("/v1/destinations/acme/runs", &shown).is(409, &["ScheduleMoved"]);
    acme.completes(1).await?;
    assert_eq!(acme.server.names_in("/"), ["41.csv"]);
    acme.edit(DESTINATIONS, YEARLY, OFTEN);
    more_files(acme, 1).await?;
    acme.edit(DESTINATIONS, OFTEN, YEARLY);
    acme.until("waybill partner show acme", "0 0 1 1 *").await?;
    acme.until("waybill partner run acme", "Created").await?;
    assert_one_chain(acme, &[]).await?;

    // This partner's names differ only by the year, and its query has no period.
    acme.run("waybill partner run daily --wait").says(0, &["including rows sent"]);
    acme.run("waybill partner run daily").says(4, &["NameTaken"]);
    acme.edit("partners/daily/partner.toml", "d{date:%Y}.csv", "e{date:%Y}.csv");
    acme.until("waybill partner run daily", "Created").await?;
    acme.run("waybill partner run daily").says(4, &["NameTaken"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_early_run_is_neither_overwritten_by_the_next_nor_repeated_after_a_restore() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS, REUSED]).await?;
    acme.set_query(BY_PERIOD);
    acme.rule("acme", YEARLY);
    acme.serve(&["acme"]).await?.stop();
    acme.run("waybill partner run acme").says(4, &["WouldBeOverwritten"]);
    assert_eq!(acme.count("export_jobs"), 0);

    // The database cannot know whether a run that was lost in the restore ended at the stated time.
    acme.ok("waybill database restored --reason snapshot; waybill database accept --all --lost asked");
    let schedule = acme.ok("waybill partner show acme --json").json()["destination"]["schedules"][0]["name"].clone();
    let resume = format!(
        "waybill partner resume acme --schedule {schedule} --reason asked --last-run $(/usr/bin/date -u +%FT%TZ)"
    );
    acme.run(&resume).refuses(4, "NotARun").says(4, &["Run now"]);
    acme.run(&format!("{resume} --exactly")).says(0, &[]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_job_needs_the_parameters_of_its_query_unless_the_builder_may_supply_them() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    acme.set_query("SELECT :city AS city, 1 / :parts::integer AS share, :period_end AS until");
    acme.rule("acme", "scope = ['city', 'parts', 'period_end', 'unused']");
    acme.allow_uploads("acme");
    acme.ok(
        "waybill partner add own --to . --from-env DB --sql 'SELECT :tenant, :city' --finished-files --no-check; echo finished >file",
    );
    acme.edit("partners/own/partner.toml", "\"csv\"", "'template'");
    acme.edit("partners/own/partner.toml", "[options]", "[options]\nformat = 'text'\ntemplate = 'no rows'");
    let api_host = ApiHost::of(acme, "").await?;
    let (acme, api) = (&api_host.acme, &api_host.admin);
    acme.until("waybill partner list --tenant main", "own").await?;

    let create = |more: &str| acme.run(&format!("waybill job create --destination acme --scope period_end=x {more}"));
    create("--key a --scope town=Köln --scope parts=1")
        .refuses(4, "ParameterMissing")
        .says(4, &["not use town", "--scope", "city=VALUE"]);
    create("--key a --scope city=Köln --scope parts=").says(4, &["ParameterMissing", "parts=VALUE"]);
    api.post("/v1/jobs", &json!({ "destination": "acme" }))
        .is(409, &["ParameterMissing", "city, parts, period_end", "`scope`"]);
    acme.run("waybill partner run acme").says(4, &["ParameterMissing"]);
    acme.run("waybill partner preview acme --scope city=a --scope parts=0 --scope period_end=x")
        .says(4, &["division by zero"]);
    assert_eq!(acme.count("export_jobs"), 0);
    // An empty text can be meant, a finished file needs no query, and a template may not even open it.
    create("--key a --scope city= --scope parts=1 --wait").says(0, &[]);
    create("--file file").says(0, &[]);
    acme.ok("waybill job create --destination own --not-before 2999-01-01Z");
    let queued = acme.create("b --scope city=a --scope parts=1 --scope period_end=x --not-before 2999-01-01Z");
    acme.run(&format!("waybill job edit {queued} --version 1 --scope city=b")).says(4, &["ParameterMissing"]);

    let form = api
        .get("/new?destination=acme")
        .is(200, &["scope.city\" required", "scope.period_end\" type=\"datetime-local\""]);
    assert!(!form.text.contains("unused") && !form.text.contains("period_start"));
    let (file, sql) = ("partners/acme/destinations.toml", "AS share");
    api.get("/partners/acme?tab=setup").is(200, &["SHA256:", file, sql]);
    let page = api_host.client("visitor --role reader").get("/partners/acme?tab=setup").is(200, &["SHA256:"]).text;
    assert!(!page.contains(file) && !page.contains(sql), "{page}");
    Ok(())
}
