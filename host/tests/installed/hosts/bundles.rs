//! Which bundle is served.

use std::time::Duration;

use waybill_tests::sftp_partner::KEEPS;
use waybill_tests::{SftpPartner, repository};

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_bundle_that_was_loaded_while_half_copied_stops_delivering_until_the_copy_is_complete() -> anyhow::Result<()>
{
    let acme = SftpPartner::new(&[KEEPS]).await?;
    let (manifest, plugins) = ("partners/acme/partner.toml", repository().join("target/plugins"));
    let copy = |plugin: &str| std::fs::copy(plugins.join(plugin), acme.path("partners/acme/builder.wasm"));
    acme.edit(manifest, "builtin = \"csv\"", "file = 'builder.wasm'");
    acme.ok("sed -i '1i revision = 1' partners/acme/partner.toml");
    copy("csv-builder.wasm")?;
    let host = acme.host().await?;
    copy("json-lines-builder.wasm")?;
    host.logs("already in use").await?;
    let job = acme.create("a");
    acme.edit(manifest, "revision = 1", "revision = 2");
    acme.becomes(&job, "Completed").await?;
    assert_eq!((acme.server.read("/a.csv").unwrap()[0], acme.publishes("a")), (b'{', 1));
    host.logs("has no `sha256`").await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_host_that_starts_waits_for_a_bundle_that_is_being_edited() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    // This first run caches the plugins, so that only the edits delay the next start.
    acme.host().await?.stop();
    acme.edit("waybill.toml", "plugins = { every_seconds = 1 }", "plugins = { every_seconds = 2 }");
    let edit = async || loop {
        acme.edit("partners/acme/partner.toml", "[options]", "[options] ");
        tokio::time::sleep(Duration::from_millis(400)).await;
    };
    let host = acme.start("exec waybill serve")?;
    let a_moment_after_the_start = async {
        host.logs("serving 0 partners").await?;
        tokio::time::sleep(Duration::from_secs(1)).await;
        anyhow::Ok(())
    };
    tokio::select! { () = edit() => {}, waited = a_moment_after_the_start => waited? }
    assert!(!host.log().contains("the bundle is served"), "{}", host.log());
    host.logs("the bundle is served").await?;
    acme.delivered("a").await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn of_two_bundles_with_one_name_the_known_one_wins_after_a_restart() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    acme.ok("cp -r partners/acme old");
    acme.edit("old/partner.toml", "{key}.csv", "old-{key}.csv");
    acme.host().await?.stop();
    acme.ok("mv old partners/Acme");
    acme.run("waybill partner show Acme").says(4, &[]);
    let _host = acme.host().await?;
    acme.delivered("a").await?;
    assert_eq!((acme.publishes("a"), acme.publishes("old-a")), (1, 0));
    Ok(())
}
