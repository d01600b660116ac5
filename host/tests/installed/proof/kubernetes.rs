//! A host that has only what the Helm chart gives it goes through the ordinary events of a cluster under a steady load.

use std::os::unix::fs::MetadataExt as _;
use std::time::Duration;

use anyhow::Context as _;
use rustix::process::Signal;
use serde_json::{Value, json};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use waybill_tests::api_host::{ApiClient, receiver};
use waybill_tests::helm_release::HelmRelease;
use waybill_tests::services::free_port;
use waybill_tests::sftp_partner::KEEPS;
use waybill_tests::{Process, SftpPartner, wait};

use super::api::{Api, text};

const LOGINS: [&str; 7] = ["api", "worker", "dispatcher", "recovery", "reconciler", "corrector", "reader"];
/// Shorter waits for a job whose query or wake-up was interrupted. Its lease is the usual one.
const CONFIG: &str = "
worker = { first_backoff_seconds = 1, longest_backoff_seconds = 1 }
dispatcher = { lease_seconds = 6 }
sweeper = { every_seconds = 1, threshold_seconds = 10 }
";
const WEBHOOK_SECRET: &str = "whsec_MDEyMzQ1Njc4OTAxMjM0NTY3ODkwMTIz";
/// A new pod has compiled no plugin yet, and compiles at a low priority.
const PATIENCE: Duration = Duration::from_mins(4);

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "make test-all"]
async fn the_charts_host_delivers_each_file_once_through_a_switchover_new_passwords_and_a_reload() -> anyhow::Result<()>
{
    let (acme, pair) = Box::pin(SftpPartner::with_standby(&[KEEPS])).await?;
    acme.ok("psql $DB -c 'CREATE DATABASE pods'");
    let logins = LOGINS.map(|login| format!("waybill_{login}"));
    pair.require_passwords(&logins.each_ref().map(String::as_str)).await?;
    let (database, port) = (pair.url("pods"), free_port()?);

    // The guide's installation.
    let release = HelmRelease::new(&acme)?;
    release.put("secret/waybill-admin/WAYBILL_ADMIN_URL", &database)?;
    release.put("secret/queries/DB", &pair.url("acme"))?;
    release.put("secret/webhook/secret", WEBHOOK_SECRET)?;
    put_passwords(&release, "old")?;
    put_bundle(&release, &acme)?;
    // Only the servers' own account can reach their sockets.
    let user = std::fs::metadata(acme.ok("psql $DB -Atc 'SHOW data_directory'").stdout.trim())?.uid();
    let mut values = json!({
        "image": { "repository": "waybill" },
        "database": { "url": database },
        "http": { "address": "127.0.0.1", "port": port, "trustedProxies": ["10.0.0.0/8"] },
        "config": CONFIG,
        "restartOnConfigChange": false,
        "bundles": { "partners": { "acme": { "configMap": "acme", "secret": "acme" } } },
        "secrets": ["webhook"],
        "envFrom": [{ "secretRef": { "name": "queries" } }],
        "podSecurityContext": { "runAsUser": user },
    });
    let pods = release.upgrade(&values)?;
    let mut host = ready(&release).await?;
    release
        .exec("database accept --all --standing --fences-intact --lost 'nothing: the standby is synchronous' --as rosa")
        .says(0, &[]);
    let token = release.exec("token create shop --role creator --all-tenants --as rosa").says(0, &[]).stdout;
    let client = ApiClient { url: format!("http://127.0.0.1:{port}"), token: token.trim().to_owned() };
    client.get("/readyz").is(200, &["ok"]);
    let cursor = client.get("/v1/events").is(200, &[]).at("/next");

    // From here on, nobody gives Waybill a command.
    let stop = CancellationToken::new();
    let (load, stop) = (start_load(Api::new(vec![client.clone()])?, stop.clone()), stop.drop_guard());
    more_files_arrive(&acme, &host).await?;

    let _pair = Box::pin(pair.switch_over()).await?;
    more_files_arrive(&acme, &host).await?;

    put_passwords(&release, "new")?;
    assert_eq!(release.upgrade(&values)?, pods);
    acme.ok(
        "psql $DB -c 'SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity WHERE usename <> current_user'",
    );
    more_files_arrive(&acme, &host).await?;
    acme.run("PGPASSWORD=old-worker psql -d $DB'&user=waybill_worker' -c ''").says(2, &["password authentication"]);

    std::fs::write(acme.path("secret"), WEBHOOK_SECRET)?;
    let (webhook, url) = receiver(&acme).await?;
    let secret = release.path("/etc/waybill/secrets/webhook/secret");
    values["config"] =
        format!("{CONFIG}webhook = [{{ name = 'shop', url = '{url}', secret_file = '{secret}' }}]").into();
    assert_eq!(release.upgrade(&values)?, pods);
    host.signal(Signal::HUP);
    host.logs("configuration reloaded").await?;
    webhook.logs("job.ended").await?;
    more_files_arrive(&acme, &host).await?;

    drop(stop);
    let keys = load.await??;
    let api = Api::new(vec![client.clone()])?;
    let ended = wait::until_within(PATIENCE, "the end of all jobs", async || {
        tokio::time::sleep(Duration::from_millis(200)).await;
        let jobs = api.all_jobs("").await?;
        let is_open =
            |job: &Value| ["Queued", "Running", "Delivering", "OutcomeUnknown"].contains(&text(&job["state"]));
        Ok((!jobs.iter().any(is_open)).then_some(jobs))
    });
    let jobs = ended.await.with_context(|| host.log())?;
    let mut states: Vec<_> = jobs.iter().map(|job| (text(&job["delivery_key"]), text(&job["state"]))).collect();
    states.sort_unstable();
    assert_eq!(states, keys.iter().map(|key| (key.as_str(), "Completed")).collect::<Vec<_>>(), "{}", host.log());

    // The partner's server was asked once for each name, and has nothing else.
    assert_eq!(files(&acme), keys.len());
    for key in &keys {
        let name = format!("/{key}.csv");
        assert_eq!((acme.server.times_created(&name), acme.server.times_written(&name)), (1, 1), "{key}");
        assert_eq!(acme.server.read(&name), Some(format!("tag\r\n{key}\r\n").into_bytes()));
    }
    client.get(&format!("/v1/events?cursor={cursor}")).is(200, &["order-00000"]);
    release.exec("database show").says(0, &["timeline   2", "  no jobs"]);
    assert!(!host.log().contains("recovery mode"), "{}", host.log());
    host.still_runs()?;

    // The pod's successor accepts the volume as the kubelet hands it over.
    host.stop();
    release.upgrade(&values)?;
    let _successor = ready(&release).await?;
    acme.ok(&format!("cat {}/witness-*.json", release.path("/var/lib/waybill"))).says(0, &["attempt"]);
    Ok(())
}

fn put_passwords(release: &HelmRelease<'_>, age: &str) -> anyhow::Result<()> {
    LOGINS.iter().try_for_each(|login| {
        let key = format!("secret/waybill-passwords/WAYBILL_PASSWORD_{}", login.to_uppercase());
        release.put(&key, &format!("{age}-{login}"))
    })
}

/// The documents go into a `ConfigMap`, and the partner's password into a Secret.
fn put_bundle(release: &HelmRelease<'_>, acme: &SftpPartner) -> anyhow::Result<()> {
    acme.set_query("SELECT :tag AS tag");
    acme.rule("acme", "scope = ['tag']");
    acme.edit("partners/acme/destinations.toml", &acme.path("password").display().to_string(), "password");
    for file in ["partner.toml", "destinations.toml"] {
        release.put(&format!("configMap/acme/{file}"), &acme.read(&format!("partners/acme/{file}"))?)?;
    }
    release.put("secret/acme/password", &acme.read("password")?)
}

async fn ready(release: &HelmRelease<'_>) -> anyhow::Result<Process> {
    let mut host = release.start()?;
    let served = wait::until_within(PATIENCE, "the bundle", async || {
        host.still_runs()?;
        Ok(["the bundle is served", "listening on"].iter().all(|line| host.log().contains(line)).then_some(()))
    });
    served.await.with_context(|| host.log())?;
    Ok(host)
}

/// Creates about twenty jobs a second until it is stopped, and returns their keys. It repeats a request that got no
/// answer, as any client must. It has its own thread, because the test's blocks while a command runs.
fn start_load(api: Api, stop: CancellationToken) -> JoinHandle<anyhow::Result<Vec<String>>> {
    let runtime = tokio::runtime::Handle::current();
    tokio::task::spawn_blocking(move || {
        let mut keys = Vec::new();
        while !stop.is_cancelled() {
            let key = format!("order-{:05}", keys.len());
            runtime.block_on(api.create("acme", &key))?;
            keys.push(key);
            std::thread::sleep(Duration::from_millis(50));
        }
        Ok(keys)
    })
}

fn files(acme: &SftpPartner) -> usize {
    acme.server.names_in("/").iter().filter(|name| name.strip_suffix(".csv").is_some()).count()
}

async fn more_files_arrive(acme: &SftpPartner, host: &Process) -> anyhow::Result<()> {
    let enough = files(acme) + 20;
    let arrived = wait::until_within(PATIENCE, "more files", async || Ok((files(acme) >= enough).then_some(())));
    arrived.await.with_context(|| host.log())
}
