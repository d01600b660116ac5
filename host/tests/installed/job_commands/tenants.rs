//! Tenants by name, and the only one without any.

use waybill_tests::api_host::listen;
use waybill_tests::installation::ROWS;
use waybill_tests::{Database, Installation};

#[tokio::test]
async fn cli_01_one_tenant_is_never_typed_and_one_of_two_is_never_guessed() -> anyhow::Result<()> {
    let database = Database::fresh().await?;
    let installation = Installation::on(&database)?;
    let add =
        |more: &str| installation.run(&format!("mkdir -p out; waybill partner add {more} --to out {ROWS} --json"));
    installation.run("waybill job list").says(2, &["no tenant", "partner add"]);
    let alder = add("first --tenant alder").json()["tenant"].clone();
    assert_eq!(add("second").json()["tenant"], alder);
    let host = installation.serve(&["first", "second"]).await?;
    let job = installation.ok("waybill job create --destination first --json").json()["job"].clone();

    assert_ne!(add("third --tenant birch").json()["tenant"], alder);
    host.logs("served bundle=\"third\"").await?;
    installation.run("waybill partner list").says(0, &["first of alder", "third of birch"]);
    installation.run("waybill partner list --json").says(0, &["third"]).omits(&["third of"]);
    add("fourth").says(2, &["alder", "birch", "--tenant"]);
    installation.run("waybill job create --destination first").says(2, &["alder", "birch", "--tenant"]);
    installation.run("waybill job list --tenant cedar").says(2, &["\"cedar\"", "alder"]);
    installation.ok(&format!("waybill job explain {job} --tenant alder; waybill job explain {job} --tenant {alder}"));
    installation
        .run(&format!("waybill job explain {job} --tenant birch"))
        .says(3, &["NotFound", "`waybill job list --tenant birch`"]);
    installation.run(&format!("waybill job explain {job}")).says(0, &["first"]);
    installation.run(&format!("waybill job cancel {job} --reason r --dry-run")).says(0, &["1 job"]);
    installation
        .run("waybill partner disable third --tenant birch --reason r; waybill partner resume third --tenant birch")
        .says(4, &["waybill partner resume third --tenant birch --reason WHY"]);
    // The console's first tenant is one of these two, and each job's address works without naming one.
    let other = installation.ok("waybill job create --destination third --tenant birch --json").json()["job"].clone();
    installation.ok(": >waybill.toml");
    let api = listen(&installation, "api.toml", "")?;
    let console = installation.start("exec waybill serve --config api.toml --roles api")?;
    console.logs("listening on").await?;
    for (job, tenant) in [(&job, "Tenant: alder"), (&other, "Tenant: birch")] {
        api.get(&format!("/jobs/{}", job.as_str().unwrap())).is(200, &[tenant]);
    }
    // Bundles span tenants, even for a profile that has a default tenant.
    installation.ok(&format!("echo {} | waybill login {} --profile own --tenant alder", api.token, api.url));
    installation.run("waybill partner list --profile own").says(0, &["first of alder", "third of birch"]);

    installation.ok("sed -i s/birch/cedar/ partners/third/destinations.toml");
    host.logs("the changed bundle is served").await?;
    installation.run("waybill tenant list").says(0, &[&format!("{}  alder\n", alder.as_str().unwrap()), "  cedar\n"]);

    installation
        .ok("mkdir other; waybill partner add first --tenant cedar --bundle first --to other --from-env DB --all-rows");
    for option in ["--tenant alder", "--profile own"] {
        installation
            .run(&format!("waybill partner show first {option}"))
            .says(0, &["first of alder:", "first of cedar:"]);
    }
    Ok(())
}
