//! Destinations that share one bundle: for several customers, and for test and production.

use waybill_tests::SftpPartner;
use waybill_tests::installation::CSV;
use waybill_tests::sftp_partner::KEEPS;

const ADD: &str = "waybill partner add --bundle acme";

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_further_destination_shares_the_query_and_is_refused_by_itself() -> anyhow::Result<()> {
    const BIRCH: &str = "partners/acme/destinations/birch.toml";
    let acme = SftpPartner::new(&[KEEPS]).await?;
    acme.frequent_checks();
    let host = acme.serve(&["acme"]).await?;
    acme.ok("mkdir out");
    acme.run(&format!("{ADD} birch --to $PWD/out --format xml")).says(2, &["--bundle"]);
    acme.run(&format!("{ADD} birch --to $PWD/out --tenant other")).says(2, &["several tenants", "`all_rows = true`"]);
    acme.ok(&format!("{ADD} birch --to $PWD/out"));
    assert!(!acme.read(BIRCH)?.contains("SELECT"));
    host.logs("the changed bundle is served").await?;
    assert_eq!(acme.count("destination_versions"), 2, "the first destination has kept its version");

    acme.edit(BIRCH, "path =", "settings.delimitter = ';'\npath =");
    let fault = "destinations/birch.toml line 8";
    host.logs("the previous version stays in service").await?;
    acme.becomes(&acme.create_at("birch", "kept"), "Completed").await?;
    assert_eq!(acme.read("out/kept.csv")?, CSV);
    acme.run("waybill config check").says(4, &[fault]);
    host.stop();

    let _host = acme.serve(&["acme"]).await?;
    let waiting = acme.create_at("birch", "later");
    acme.delivered("other").await?;
    acme.until("waybill doctor", fault).await?.says(4, &["unserved"]);
    acme.until("waybill status", fault).await?;
    acme.run("waybill partner list").says(0, &["ready", &format!("refused: {fault}")]);
    acme.edit(BIRCH, "delimitter", "delimiter");
    acme.becomes(&waiting, "Completed").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_database_takes_only_its_environments_destinations_also_as_a_copy() -> anyhow::Result<()> {
    const NAME: &str = "waybill migrate --admin-url $DB --environment";
    let acme = SftpPartner::new(&[KEEPS]).await?;
    let add = format!("mkdir -p live; {ADD} acme --environment production --to $PWD/live");
    acme.run(&add).says(4, &["EnvironmentUnclear"]);
    acme.edit("partners/acme/destinations.toml", "[[destination]]", "[[destination]]\nenvironment = 'test'");
    acme.ok(&format!("{add}; waybill config check"));
    let host = acme.start("exec waybill serve")?;
    host.logs("waybill migrate --environment").await?;
    acme.run(&format!("{NAME} prod")).says(2, &["--environment", "staging", "production"]);
    acme.ok(&format!("{NAME} production"));
    host.logs("the bundle is served").await?;
    acme.delivered("real").await?;
    assert_eq!((acme.read("live/real.csv")?.as_str(), acme.count("destinations")), (CSV, 1));
    // The doctor learns of the host's bundles from its heartbeat.
    let is_current = async || Ok((!acme.run("waybill doctor").said.contains("refused")).then_some(()));
    waybill_tests::wait::until("the doctor to drop the refusal", is_current).await?;
    acme.ok("waybill partner list").omits(&["refused"]);
    acme.run(&format!("{NAME} test")).says(4, &["OtherEnvironment", "production"]);
    host.stop();

    acme.create("queued");
    acme.ok("pg_dump --clean $DB >dump.sql; psql -q -v ON_ERROR_STOP=1 $DB -f dump.sql");
    acme.run(&format!("{NAME} test; waybill database show")).says(0, &["are disabled", "the environment test"]);
    acme.ok("waybill database accept --all --lost a-copy");
    let _host = acme.serve(&["acme"]).await?;
    acme.delivered("trial").await?;
    assert_eq!((acme.publishes("trial"), acme.count("export_jobs WHERE status = 'Queued'")), (1, 1));
    Ok(())
}
