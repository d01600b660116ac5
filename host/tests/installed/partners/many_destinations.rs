//! Destinations that share one bundle: for several customers, and for test and production.

use waybill_tests::installation::CSV;
use waybill_tests::sftp_partner::KEEPS;
use waybill_tests::{ApiHost, SftpPartner};

use crate::files::openpgp::gpg;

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

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_partners_page_has_pages_and_begins_with_what_needs_attention() -> anyhow::Result<()> {
    let acme = ApiHost::of(SftpPartner::new(&[KEEPS]).await?, "").await?;
    acme.ok("psql $DB -v ON_ERROR_STOP=1 -c \"
        INSERT INTO destinations (id, tenant_id, name, partner, revision, manifest, contract, endpoint)
        SELECT gen_random_uuid(), tenant_id, 'shop-' || n, 'shops', 1, manifest, contract, endpoint
        FROM destinations, generate_series(10, 69) AS n\"");
    acme.ok("waybill partner disable shop-69 --reason moving");
    let first = acme.admin.get("/partners").is(200, &["61 partners", "moving", ">shop-57<", "cursor=50"]);
    let second = acme.admin.get("/partners?cursor=50").is(200, &[">shop-58<", ">shop-68<", "First page"]);
    assert_eq!([&first, &second].map(|page| page.text.matches("class=\"strip\"").count()), [50, 11]);
    let found = acme.admin.get("/partners?name=SHOP-6").is(200, &[">shop-60<"]);
    assert!(!found.text.contains("shop-59") && !found.text.contains("Next page"));
    acme.admin.get("/partners?cursor=x").is(400, &[]);
    assert_eq!(acme.admin.get("/partners?format=csv").text.matches("No file needs attention.").count(), 61);

    acme.ok("mkdir partners/broken; echo = >partners/broken/partner.toml");
    let is_shown = async || Ok(acme.admin.get("/partners").text.contains("could not be loaded").then_some(()));
    waybill_tests::wait::until("the page to show the bundle's error", is_shown).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_further_destination_gets_neither_the_first_ones_key_nor_its_bank_account() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    gpg(
        &acme,
        "for name in test live; do key $name future-default default never; gpg -a --export $key >$name.asc; done",
    );
    acme.ok("mkdir out; cp test.asc partners/acme");
    acme.edit("partners/acme/partner.toml", "[options]", "[files]\nrecipients = 'test.asc'\n[options]");
    acme.run(&format!("{ADD} live --to $PWD/out")).says(2, &["--encrypt-to"]);
    acme.ok(&format!("{ADD} live --to $PWD/out --encrypt-to live.asc"));
    let _host = acme.serve(&["acme"]).await?;
    acme.becomes(&acme.create_at("live", "a"), "Completed").await?;
    gpg(&acme, "gpg -d out/a.csv").says(0, &["\"live\"", "Jürg"]).omits(&["\"test\""]);

    acme.ok("waybill partner add bank --to out --example sepa --option sender=B --option iban=DE89370400440532013000 \
         --option bic=COBADEFF --option answers=none --from-env DB --all-rows --row-key id --no-check \
         --sql 'SELECT 1 AS id, 1 AS name, 1 AS iban, 1 AS amount, 1 AS purpose'");
    acme.run("waybill partner add second --bundle bank --tenant other --to $PWD/out --all-rows --no-check")
        .says(4, &["another tenant's bank account"]);
    Ok(())
}
