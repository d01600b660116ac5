//! PLG-01 and PLG-02 for several bundles at once: while one is compiled, while one fails, and when names move between them.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use sha2::Digest as _;
use uuid::Uuid;
use waybill_plugin::{PluginSettings, Plugins, Registry};
use waybill_rules::job::facts::Sha256;
use waybill_rules::job::status::{Role, Status};
use waybill_service::app::Host;
use waybill_service::config::Config;
use waybill_store::{self as store, NewJob};
use waybill_tests::files::copy;
use waybill_tests::in_process_host::{DESTINATION, plugins};
use waybill_tests::{InProcessHost, Sshd, wait};
use waybill_upkeep::{BundleChange, Registrar};

use super::fixture::guest;
use super::reload::{acme, added, claimed_with, edit, host, removed, replaced, settled};
use crate::delivery::HeldBuilds;

const OTHER: Uuid = Uuid::from_u128(0xde57_0002);

/// A copy of the host's bundle that another partner could have, with a destination of its own.
fn another(host: &InProcessHost, partner: &str, destination: Uuid) -> anyhow::Result<()> {
    let to = host.partners().join(partner);
    copy(&acme(host), &to)?;
    edit(&to, "partner.toml", |text| text.replace("'acme'", &format!("'{partner}'")))?;
    edit(&to, "destinations.toml", |text| {
        text.replace("'acme'", &format!("'{partner}'")).replace(&DESTINATION.to_string(), &destination.to_string())
    })
}

fn raise(bundle: &Path, from: u32) -> anyhow::Result<()> {
    let (from, to) = (format!("revision = {from}"), format!("revision = {}", from + 1));
    edit(bundle, "partner.toml", |text| text.replace(&from, &to))
}

/// Waits until this process has so many handles of a file.
async fn opened(file: &Path, times: usize) -> anyhow::Result<()> {
    wait::until("the file to be opened", async || {
        let mut found = 0;
        for entry in std::fs::read_dir("/proc/self/fd")? {
            // A descriptor may be closed between listing it and reading its link.
            found += usize::from(std::fs::read_link(entry?.path()).is_ok_and(|target| target == file));
        }
        Ok((found == times).then_some(()))
    })
    .await
}

#[tokio::test]
async fn plg_01_while_a_version_is_compiled_the_old_one_delivers_and_others_come_and_go() -> anyhow::Result<()> {
    let server = Sshd::start().await?;
    let (host, _) = host(&server).await?;
    let directory = tempfile::tempdir()?;
    let cache_dir = directory.path().canonicalize()?.join("compiled");
    let compiler = Plugins::open(&PluginSettings::new(cache_dir.clone()))?;
    let pool = host.database.store(Role::Worker).await?;
    let registrar = Registrar::new(pool, compiler, host.partners(), host.registry.clone())
        .scanning_every(Duration::from_millis(20));
    assert_eq!(settled(&registrar).await?, [added("acme")]);

    // Nothing is compiled while another process holds this lock.
    let turn = std::fs::File::create(cache_dir.join("lock"))?;
    turn.lock()?;
    std::fs::write(acme(&host).join("builder.wasm"), guest("json-lines-builder"))?;
    raise(&acme(&host), 1)?;
    assert_eq!(registrar.run_once().await?, []);
    let registrar = Arc::new(registrar);
    let running = tokio::spawn({
        let registrar = Arc::clone(&registrar);
        async move { registrar.run_once().await }
    });
    opened(&cache_dir.join("lock"), 2).await?;

    let (_worker, _dispatcher) = (host.worker().await?, host.dispatcher().await?);
    let job = host.create().await?;
    host.until(job, Status::Completed).await?;
    let served = |destination| host.registry.find(destination).map(|served| served.bundle.manifest.revision);
    assert_eq!(served(DESTINATION), Some(1));
    // The builder that the earlier versions used is in the cache, so this bundle needs no compilation.
    let beta = host.partners().join("beta");
    another(&host, "beta", OTHER)?;
    std::fs::copy(plugins()?.join("csv-builder.wasm"), beta.join("builder.wasm"))?;
    wait::until("the other bundle", async || Ok(served(OTHER))).await?;
    std::fs::remove_dir_all(&beta)?;
    wait::until("the other bundle to be gone", async || Ok(served(OTHER).is_none().then_some(()))).await?;

    // The bundle changes again between being read and being compiled.
    raise(&acme(&host), 2)?;
    drop(turn);
    let mut changes = running.await??;
    wait::until("the newest version", async || {
        changes.extend(registrar.run_once().await?);
        Ok((served(DESTINATION) == Some(3)).then_some(()))
    })
    .await?;
    let beta = BundleChange::Added { bundle: "beta".to_owned(), revision: 2 };
    assert_eq!(changes, [beta, removed("beta"), replaced("acme", 3)], "a version was served that is not there");
    Ok(())
}

#[tokio::test]
async fn plg_01_a_replaced_component_is_for_new_attempts_and_one_under_way_keeps_the_first() -> anyhow::Result<()> {
    let server = Sshd::start().await?;
    let (host, registrar) = host(&server).await?;
    let (_worker, _dispatcher) = (host.worker().await?, host.dispatcher().await?);
    let held = HeldBuilds::hold(&host).await?;
    let first = host.create().await?;
    held.reached_by(1).await?;
    std::fs::write(acme(&host).join("builder.wasm"), guest("json-lines-builder"))?;
    raise(&acme(&host), 1)?;
    assert_eq!(settled(&registrar).await?, [replaced("acme", 2)]);
    held.let_go().await?;
    host.until(first, Status::Completed).await?;
    let second = host.create().await?;
    host.until(second, Status::Completed).await?;
    let begin = |job| -> anyhow::Result<Vec<u8>> {
        let file = std::fs::read(server.files().join(InProcessHost::final_name(job)))?;
        Ok(file.into_iter().take(2).collect())
    };
    assert_eq!((begin(first)?.as_slice(), begin(second)?.as_slice()), (b"id".as_slice(), b"{\"".as_slice()));
    Ok(())
}

#[tokio::test]
async fn plg_01_a_shared_component_is_updated_by_one_pin_and_no_revision() -> anyhow::Result<()> {
    let server = Sshd::start().await?;
    let (host, registrar) = host(&server).await?;
    let shared = host.partners().join("components/rows.wasm");
    let pin = || -> anyhow::Result<String> {
        let digest = Sha256(sha2::Sha256::digest(std::fs::read(&shared)?).into());
        std::fs::write(shared.with_file_name("SHA256SUMS"), format!("{digest}  rows.wasm\n"))?;
        Ok(digest.to_string())
    };
    std::fs::create_dir(host.partners().join("components"))?;
    std::fs::rename(acme(&host).join("builder.wasm"), &shared)?;
    pin()?;
    edit(&acme(&host), "partner.toml", |text| format!("{text}\n[builder]\nfile = '../components/rows.wasm'\n"))?;
    raise(&acme(&host), 1)?;
    another(&host, "beta", OTHER)?;
    assert_eq!(settled(&registrar).await?.len(), 2);
    let version = || host.registry.find(OTHER).map(|served| served.destination.version().digest.clone());
    let before = version().context("beta is not served")?;

    std::fs::write(&shared, guest("json-lines-builder"))?;
    let changes = settled(&registrar).await?;
    let [_, BundleChange::Refused { why, serving: true, .. }] = changes.as_slice() else { panic!("{changes:?}") };
    assert!(why.contains("differs from its pin"), "{why}");
    let digest = pin()?;
    assert_eq!(settled(&registrar).await?, [replaced("acme", 2), replaced("beta", 2)]);
    assert_ne!(version(), Some(before));
    let (_worker, _dispatcher) = (host.worker().await?, host.dispatcher().await?);
    let job = host.create().await?;
    host.until(job, Status::Completed).await?;
    assert_eq!(claimed_with(&host, job).await?.builder, digest);
    Ok(())
}

/// The host's worker makes four attempts at once.
#[tokio::test]
async fn plg_03_a_partner_whose_builds_do_not_end_leaves_a_worker_slot_for_another() -> anyhow::Result<()> {
    let server = Sshd::start().await?;
    let (host, registrar) = host(&server).await?;
    another(&host, "beta", OTHER)?;
    // This query does not read the locked table for which the other builds wait.
    let one = "(select 1 as id, current_user::text as name, current_user::text as email) as one";
    edit(&host.partners().join("beta"), "destinations.toml", |text| {
        text.replace("crm.contacts", one).replace("tenant_id = :tenant::uuid", ":tenant::uuid is not null")
    })?;
    assert_eq!(settled(&registrar).await?, [added("beta")]);
    let held = HeldBuilds::hold(&host).await?;
    let (_worker, _dispatcher) = (host.worker().await?, host.dispatcher().await?);
    let mut slow = Vec::new();
    for _ in 0..6 {
        slow.push(host.create().await?);
    }
    held.reached_by(3).await?;
    let other = host.create_job(NewJob { destination: OTHER, ..InProcessHost::new_job() }).await?;
    host.until(other, Status::Completed).await?;
    held.let_go().await?;
    for job in slow {
        host.until(job, Status::Completed).await?;
    }
    Ok(())
}

#[tokio::test]
async fn plg_02_a_destination_whose_name_is_taken_is_refused_by_itself_until_that_is_free() -> anyhow::Result<()> {
    const SECOND: Uuid = Uuid::from_u128(u128::MAX);
    let server = Sshd::start().await?;
    let (host, registrar) = host(&server).await?;
    another(&host, "beta", OTHER)?;
    assert_eq!(settled(&registrar).await?, [added("beta")]);
    let destinations = std::fs::read_to_string(acme(&host).join("destinations.toml"))?;
    let second = |name: &str| {
        let more = destinations.replace("'acme'", &format!("'{name}'"));
        format!("{destinations}{}", more.replace(&DESTINATION.to_string(), &SECOND.to_string()))
    };
    raise(&acme(&host), 1)?;
    std::fs::write(acme(&host).join("destinations.toml"), second("beta"))?;
    let changes = settled(&registrar).await?;
    let [served, BundleChange::Refused { why, serving: false, .. }] = changes.as_slice() else { panic!("{changes:?}") };
    assert!(*served == replaced("acme", 2) && why.contains("a destination named \"beta\""), "{why}");
    let revision = async |id| anyhow::Ok(store::destination_state(&host.api, id).await?.map(|state| state.revision));
    assert_eq!((revision(DESTINATION).await?, revision(SECOND).await?), (Some(2), None));

    edit(&host.partners().join("beta"), "destinations.toml", |text| text.replace("'beta'", "'gamma'"))?;
    assert_eq!(settled(&registrar).await?, [replaced("beta", 1), replaced("acme", 2)]);
    assert_eq!((revision(SECOND).await?, registrar.refusals().borrow().len()), (Some(2), 0));

    // Within a bundle, the name stays with the one that had it. The other keeps its earlier manifest too.
    raise(&acme(&host), 2)?;
    std::fs::write(acme(&host).join("destinations.toml"), second("acme"))?;
    let changes = settled(&registrar).await?;
    assert!(matches!(changes[..], [_, BundleChange::Refused { serving: true, .. }]), "{changes:?}");
    let served = |id| host.registry.find(id).map(|served| served.bundle.manifest.revision);
    assert_eq!((served(DESTINATION), served(SECOND)), (Some(3), Some(2)));
    std::fs::write(acme(&host).join("destinations.toml"), &destinations)?;
    assert_eq!((settled(&registrar).await?, served(SECOND)), (vec![replaced("acme", 3)], None));
    Ok(())
}

#[tokio::test]
async fn plg_02_a_transient_error_postpones_one_bundle_and_the_others_are_served() -> anyhow::Result<()> {
    let server = Sshd::start().await?;
    let (host, registrar) = host(&server).await?;
    for statement in [
        "CREATE FUNCTION fail() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
             RAISE EXCEPTION 'a moment' USING ERRCODE = '55P03'; END $$",
        "CREATE TRIGGER fails BEFORE INSERT ON destinations FOR EACH ROW WHEN (new.partner = 'aaa') EXECUTE FUNCTION fail()",
    ] {
        sqlx::query(statement).execute(&host.admin).await?;
    }
    another(&host, "aaa", OTHER)?;
    another(&host, "beta", Uuid::from_u128(0xde57_0003))?;
    assert_eq!(registrar.run_once().await?, []);
    for _ in 0..2 {
        assert!(registrar.run_once().await.is_err());
        let served = host.registry.bundles();
        assert_eq!(served.iter().map(|bundle| bundle.partner.as_str()).collect::<Vec<_>>(), ["acme", "beta"]);
    }
    sqlx::query("DROP TRIGGER fails ON destinations").execute(&host.admin).await?;
    assert_eq!(registrar.run_once().await?, [added("aaa")]);
    Ok(())
}

#[tokio::test]
async fn plg_01_bundles_that_change_names_all_at_once_are_served_under_the_new_ones() -> anyhow::Result<()> {
    let server = Sshd::start().await?;
    let (host, registrar) = host(&server).await?;
    another(&host, "beta", OTHER)?;
    another(&host, "gamma", Uuid::from_u128(0xde57_0003))?;
    assert_eq!(settled(&registrar).await?, [added("beta"), added("gamma")]);
    // Each directory becomes its neighbour.
    let at = |name: &str| host.partners().join(name);
    for (from, to) in [("acme", ".aside"), ("beta", "acme"), ("gamma", "beta"), (".aside", "gamma")] {
        std::fs::rename(at(from), at(to))?;
    }
    assert_eq!(settled(&registrar).await?, ["acme", "beta", "gamma"].map(|bundle| replaced(bundle, 1)));
    let served = || -> BTreeMap<String, String> {
        let bundles = host.registry.bundles();
        bundles.iter().map(|bundle| (bundle.directory.clone(), bundle.partner.clone())).collect()
    };
    let named = |pairs: [(&str, &str); 3]| -> BTreeMap<String, String> {
        pairs.map(|(at, partner)| (at.to_owned(), partner.to_owned())).into()
    };
    assert_eq!(served(), named([("acme", "beta"), ("beta", "gamma"), ("gamma", "acme")]));

    // A chain of renames, against the order of names: the first needs the name that the second gives up, and the second needs
    // that of the removed bundle.
    for (from, to) in [("acme", ".away"), ("beta", "acme"), ("gamma", "beta")] {
        std::fs::rename(at(from), at(to))?;
    }
    assert_eq!(settled(&registrar).await?, [removed("gamma"), replaced("beta", 1), replaced("acme", 1)]);
    std::fs::rename(at(".away"), at("gamma"))?;
    assert_eq!(settled(&registrar).await?, [added("gamma")]);
    assert_eq!(served(), named([("acme", "gamma"), ("beta", "acme"), ("gamma", "beta")]));
    Ok(())
}

#[tokio::test]
async fn plg_01_a_graceful_stop_does_not_wait_for_a_compiler() -> anyhow::Result<()> {
    let server = Sshd::start().await?;
    let (host, _) = host(&server).await?;
    let directory = tempfile::tempdir()?;
    let mut config = Config::default();
    config.database.url = Some(host.database.url());
    config.directories.partners = directory.path().join("partners");
    config.directories.data = directory.path().join("data");
    config.plugins.every_seconds = 1;
    // Longer than the test waits.
    config.worker.shutdown_seconds = 3600;
    std::fs::create_dir(&config.directories.partners)?;
    let shutdown = tokio_util::sync::CancellationToken::new();
    let served = Host::start(&config, shutdown.clone()).await?;
    let data = config.directories.data.canonicalize()?;
    let told = async {
        // The host's compiler waits for this lock, which is never released.
        let turn = std::fs::File::create(data.join("compiled/lock"))?;
        turn.lock()?;
        copy(&acme(&host), &config.directories.partners.join("acme"))?;
        let waiting = opened(&data.join("compiled/lock"), 2).await;
        shutdown.cancel();
        anyhow::Ok((waiting?, turn))
    };
    let bounded = tokio::time::timeout(wait::BOUND, async { tokio::join!(served.run(), told) });
    let (ended, told) = bounded.await.context("the host waits for its compiler")?;
    let ((), turn) = told?;
    drop(turn);
    assert!(ended, "it said that something was under way");
    Ok(())
}

#[tokio::test]
async fn plg_01_a_host_starts_without_what_is_not_compiled_and_serves_it_when_it_is() -> anyhow::Result<()> {
    let server = Sshd::start().await?;
    let (host, _) = host(&server).await?;
    let directory = tempfile::tempdir()?;
    let mut config = Config::default();
    config.database.url = Some(host.database.url());
    config.directories.partners = host.partners();
    config.directories.data = directory.path().join("data");
    config.plugins.every_seconds = 1;
    let compiled = config.directories.data.join("compiled");
    std::os::unix::fs::DirBuilderExt::mode(&mut std::fs::DirBuilder::new(), 0o700).recursive(true).create(&compiled)?;
    let turn = std::fs::File::create(compiled.join("lock"))?;
    turn.lock()?;
    let shutdown = tokio_util::sync::CancellationToken::new();
    let starting = tokio::time::timeout(wait::BOUND, Host::start(&config, shutdown.clone()));
    let served = starting.await.context("the start waits for a compiler")??;
    let summary = served.summary();
    assert!(summary.contains("serving 0 partners") && summary.contains("bundle acme is still compiling"), "{summary}");
    let told = async {
        let job = host.create().await?;
        drop(turn);
        let completed = host.until(job, Status::Completed).await;
        shutdown.cancel();
        completed
    };
    let (ended, told) = tokio::join!(served.run(), told);
    told?;
    assert!(ended, "something was under way");
    Ok(())
}

#[tokio::test]
async fn plg_02_a_host_reports_a_refusal_and_its_end_while_another_bundle_compiles() -> anyhow::Result<()> {
    let server = Sshd::start().await?;
    let (host, _) = host(&server).await?;
    let directory = tempfile::tempdir()?;
    let mut config = Config::default();
    config.database.url = Some(host.database.url());
    config.directories.partners = host.partners();
    config.directories.data = directory.path().canonicalize()?;
    config.plugins.every_seconds = 1;
    let cache = config.partners_directory().compiled;
    Plugins::open(&PluginSettings::new(cache.clone()))?;
    // The compilation waits for this lock, so the registrar's first run never ends.
    let lock = std::fs::File::create(cache.join("lock"))?;
    lock.lock()?;
    let stop = tokio_util::sync::CancellationToken::new();
    let running = tokio::spawn(Host::start(&config, stop.clone()).await?.run());
    opened(&cache.join("lock"), 2).await?;

    let pool = host.database.store(Role::Reader).await?;
    let reports = async |refusals: usize| {
        let hosts = store::hosts::list(&pool).await?;
        anyhow::Ok(hosts.iter().any(|host| host.report.refused_bundles.len() == refusals).then_some(()))
    };
    let broken = host.partners().join("broken");
    std::fs::create_dir(&broken)?;
    std::fs::write(broken.join("partner.toml"), "partner =")?;
    wait::until("the refusal", async || reports(1).await).await?;
    std::fs::remove_dir_all(&broken)?;
    wait::until("the end of the refusal", async || reports(0).await).await?;
    stop.cancel();
    assert!(running.await?);
    Ok(())
}

#[tokio::test]
async fn plg_01_a_compile_is_not_waited_for_once_its_bundle_is_gone() -> anyhow::Result<()> {
    let server = Sshd::start().await?;
    let (host, _) = host(&server).await?;
    let cache = tempfile::tempdir()?;
    let compiler = Plugins::open(&PluginSettings::new(cache.path().join("compiled")))?;
    let turn = std::fs::File::create(cache.path().join("compiled/lock"))?;
    turn.lock()?;
    let pool = host.database.store(Role::Worker).await?;
    let registrar =
        Registrar::new(pool, compiler, host.partners(), Registry::default()).scanning_every(Duration::from_millis(20));
    assert_eq!(registrar.run_once().await?, []);
    let gone = async {
        opened(&cache.path().canonicalize()?.join("compiled/lock"), 2).await?;
        anyhow::Ok(std::fs::remove_dir_all(acme(&host))?)
    };
    let both = async { tokio::join!(registrar.run_once(), gone) };
    let (changes, gone) = tokio::time::timeout(wait::BOUND, both).await.context("the compile is waited for")?;
    gone?;
    assert_eq!((changes?, registrar.uncompiled().await), (Vec::new(), Vec::new()));
    drop(turn);
    Ok(())
}

#[tokio::test]
async fn plg_02_a_bundle_refused_for_a_destinations_name_is_served_once_that_is_given_up() -> anyhow::Result<()> {
    let server = Sshd::start().await?;
    let (host, registrar) = host(&server).await?;
    another(&host, "beta", OTHER)?;
    edit(&host.partners().join("beta"), "destinations.toml", |text| text.replace("'beta'", "'acme'"))?;
    let changes = settled(&registrar).await?;
    let [BundleChange::Refused { bundle, why, serving: false }] = changes.as_slice() else { panic!("{changes:?}") };
    assert!(bundle == "beta" && why.contains("a destination named \"acme\""), "{why}");
    assert_eq!(registrar.run_once().await?, [], "told again and again");
    edit(&acme(&host), "destinations.toml", |text| text.replace("'acme'", "'acme, moved'"))?;
    assert_eq!(settled(&registrar).await?, [replaced("acme", 1), added("beta")]);

    // Each of the two takes the other's.
    edit(&acme(&host), "destinations.toml", |text| text.replace("'acme, moved'", "'acme'"))?;
    edit(&host.partners().join("beta"), "destinations.toml", |text| text.replace("'acme'", "'acme, moved'"))?;
    assert_eq!(settled(&registrar).await?, [replaced("acme", 1), replaced("beta", 1)]);
    Ok(())
}
