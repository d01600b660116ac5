//! The plugins that are part of the program.

use waybill_tests::installation::{CSV, ROWS};
use waybill_tests::{Database, Installation};

#[tokio::test]
async fn clm_04_an_upgraded_builtin_needs_no_new_revision_and_each_claim_records_its_digest() -> anyhow::Result<()> {
    let database = Database::fresh().await?;
    let installation = Installation::on(&database)?;
    installation.ok(&format!("mkdir out; waybill partner add acme --to out --file-name '{{key}}.csv' {ROWS}"));
    let mut listed = Vec::new();
    for key in ["before", "after"] {
        if key == "after" {
            // Another release: the same program, with one letter changed in a message of its builders.
            installation.ok("sed -i 's/one ASCII character/one ASCII characteR/g' bin/waybill");
        }
        listed.push(installation.ok("waybill plugin list --json").json()[0]["sha256"].as_str().unwrap().to_owned());
        let host = installation.serve(&["acme"]).await?;
        installation.ok(&format!("waybill job create --destination acme --key {key} --wait"));
        assert_eq!(installation.read(&format!("out/{key}.csv"))?, CSV);
        assert_eq!(installation.ok("waybill partner list --json").json()[0]["destinations"][0]["stands"], "ready");
        host.stop();
    }
    assert_ne!(listed[0], listed[1]);
    let claims = "SELECT detail ->> 'builder' FROM export_attempt_events WHERE kind = 'Claimed' ORDER BY id";
    assert_eq!(sqlx::query_scalar::<_, String>(claims).fetch_all(&database.admin().await?).await?, listed);
    Ok(())
}

#[test]
fn plg_02_a_wrong_builtin_is_refused_with_its_line() -> anyhow::Result<()> {
    let installation = Installation::new()?;
    installation.ok("mkdir acme");
    for (table, says) in [
        ("builtin = 'cvs'", "line 4: there is no built-in builder \"cvs\"; this program has: csv, fixed-width"),
        ("builtin = 'sftp'", "no built-in builder \"sftp\""),
        ("builtin = 'csv'\nfile = 'b.wasm'", "line 5: there are two plugins"),
        (&format!("builtin = 'csv'\nsha256 = '{}'", "a".repeat(64)), "remove `sha256`"),
        ("file = 'builtin:csv'", "not a .wasm"),
    ] {
        let manifest = format!("partner = 'acme'\nrevision = 1\n[builder]\n{table}\n[names]\nfinal = '{{key}}.csv'");
        std::fs::write(installation.path("acme/partner.toml"), manifest)?;
        installation.run("waybill plugin inspect acme").says(4, &[says]);
    }
    Ok(())
}
