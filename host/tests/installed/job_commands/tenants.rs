//! Tenants by name, and the only one without any.

use waybill_tests::Database;

use crate::site::{ROWS, Site};

#[tokio::test]
async fn cli_01_one_tenant_is_never_typed_and_one_of_two_is_never_guessed() -> anyhow::Result<()> {
    let database = Database::fresh().await?;
    let site = Site::on(&database)?;
    let add = |more: &str| site.run(&format!("mkdir -p out; waybill partner add {more} --to out {ROWS} --json"));
    site.run("waybill job list").says(2, &["no tenant yet", "partner add"]);
    let alder = add("first --tenant alder").json()["tenant"].clone();
    assert_eq!(add("second").json()["tenant"], alder);
    let host = site.serve(&["first", "second"]).await?;
    let job = site.ok("waybill job create --destination first --json").json()["job"].clone();

    assert_ne!(add("third --tenant birch").json()["tenant"], alder);
    host.logs("served bundle=\"third\"").await?;
    add("fourth").says(2, &["alder", "birch", "--tenant"]);
    site.run("waybill job create --destination first").says(2, &["alder", "birch", "--tenant"]);
    site.run("waybill job list --tenant cedar").says(2, &["no tenant named \"cedar\"", "alder"]);
    site.ok(&format!("waybill job show {job} --tenant alder; waybill job show {job} --tenant {alder}"));
    site.run(&format!("waybill job show {job} --tenant birch")).says(3, &["NotFound"]);

    site.ok("sed -i s/birch/cedar/ partners/third/destinations.toml");
    host.logs("the changed bundle is served").await?;
    site.run("waybill tenant list").says(0, &[&format!("{}  alder\n", alder.as_str().unwrap()), "  cedar\n"]);
    Ok(())
}
