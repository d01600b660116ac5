//! A program that embeds the released library delivers a file.

#![expect(deprecated, reason = "this test is a caller of the released internals")]

use tokio_util::sync::CancellationToken;
use waybill::app::Host;
use waybill::config::Config;
use waybill::plugin::{PluginSettings, Plugins, Registry};
use waybill_tests::SftpPartner;
use waybill_tests::in_process_host::compiled;
use waybill_tests::installation::CSV;
use waybill_tests::sftp_partner::KEEPS;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_released_host_delivers_a_file() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    let url = acme.database.url();
    acme.edit("partners/acme/destinations.toml", "url_env = \"DB\"", &format!("url = '{url}'"));
    let [partners, data, cache] =
        [acme.path("partners"), acme.path("data"), compiled()].map(|path| path.display().to_string());
    let settings = format!(
        "database.url = '{url}'\n[directories]\npartners = '{partners}'\ndata = '{data}'\ncompiled = '{cache}'"
    );
    std::fs::write(acme.path("embedding.toml"), settings)?;
    let stop = CancellationToken::new();
    let host = Host::start(&Config::load(Some(&acme.path("embedding.toml")))?, stop.clone()).await?;
    host.serve_all().await?;
    let (ended_well, delivered) = tokio::join!(host.run(), async {
        let _stops = stop.drop_guard();
        acme.delivered("embedded").await
    });
    delivered?;
    assert!(ended_well);
    assert_eq!((acme.publishes("embedded"), acme.server.read("/embedded.csv").unwrap()), (1, CSV.into()));

    // What a caller assigns to a released field reaches the host's own types.
    let mut bundle = Plugins::open(&PluginSettings::new(compiled()))?.load_one(&acme.path("partners/acme")).await?;
    bundle.manifest.revision = 7;
    let id = bundle.destinations[0].id;
    assert_eq!(Registry::new(vec![bundle.into()]).find(id).unwrap().bundle.manifest.revision, 7);
    Ok(())
}
