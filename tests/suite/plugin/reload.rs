//! PLG-01 and PLG-02 while the host runs: what is dropped in, replaced, broken, or taken away.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Context;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;
use waybill_rules::job::model::Digests;
use waybill_rules::job::status::{EventKind, Status};
use waybill_service::app::Host;
use waybill_service::config::Config;
use waybill_store::{self as store, NewJob};
use waybill_tests::files::copy;
use waybill_tests::in_process_host::{DESTINATION, TENANT};
use waybill_tests::{InProcessHost, Plan, Sshd, wait};
use waybill_upkeep::{BundleChange, Registrar};

use super::fixture::guest;
use super::refused::{component_importing, patched};
use crate::delivery::HeldBuilds;

pub(super) fn acme(host: &InProcessHost) -> PathBuf {
    host.partners().join("acme")
}

/// Rewrites a file of a bundle.
pub(super) fn edit(bundle: &Path, file: &str, change: impl Fn(&str) -> String) -> anyhow::Result<()> {
    let path = bundle.join(file);
    let text = std::fs::read_to_string(&path)?;
    let changed = change(&text);
    anyhow::ensure!(changed != text, "{file} has nothing to change");
    Ok(std::fs::write(path, changed)?)
}

/// Runs the registrar twice: the first scan notices the change, and the second finds it stable.
pub(super) async fn settled(registrar: &Registrar) -> anyhow::Result<Vec<BundleChange>> {
    assert_eq!(registrar.run_once().await?, [], "it was taken in before it was settled");
    Ok(registrar.run_once().await?)
}

pub(super) fn added(bundle: &str) -> BundleChange {
    BundleChange::Added { bundle: bundle.to_owned(), revision: 1 }
}

pub(super) fn replaced(bundle: &str, revision: u32) -> BundleChange {
    BundleChange::Replaced { bundle: bundle.to_owned(), revision }
}

pub(super) fn removed(bundle: &str) -> BundleChange {
    BundleChange::Removed { bundle: bundle.to_owned() }
}

/// A host whose registrar has loaded its bundle.
pub(super) async fn host(server: &Sshd) -> anyhow::Result<(InProcessHost, Registrar)> {
    let host = InProcessHost::openssh(server, Plan::default()).await?;
    let registrar = host.registrar().await?;
    assert_eq!(settled(&registrar).await?, [added("acme")]);
    Ok((host, registrar))
}

/// The digests that the claim of a job's first attempt recorded.
pub(super) async fn claimed_with(host: &InProcessHost, job: Uuid) -> anyhow::Result<Digests> {
    let events = host.events(job).await?;
    let claim = events.into_iter().find(|event| event.kind == EventKind::Claimed).context("no claim")?;
    Ok(serde_json::from_value(claim.detail.context("no detail")?)?)
}

#[tokio::test]
async fn plg_01_a_bundle_dropped_into_a_running_host_is_served_without_a_restart() -> anyhow::Result<()> {
    let server = Sshd::start().await?;
    let host = InProcessHost::openssh(&server, Plan::default()).await?;
    let directory = tempfile::tempdir()?;
    let mut config = Config::default();
    config.database.url = Some(host.database.url());
    config.directories.partners = directory.path().join("partners");
    config.directories.data = directory.path().join("data");
    config.plugins.every_seconds = 1;
    std::fs::create_dir(&config.directories.partners)?;
    let shutdown = CancellationToken::new();
    let served = Host::start(&config, shutdown.clone()).await?;
    assert!(served.summary().contains("add a bundle there to start delivering"), "{}", served.summary());
    let told = async {
        let told = onboarded(&host, &config.directories.partners).await;
        shutdown.cancel();
        told
    };
    let (ended, told) = tokio::join!(served.run(), told);
    assert!(ended, "something was under way");
    told
}

/// Adds the host's bundle to a running host, and then a newer revision of it.
async fn onboarded(host: &InProcessHost, partners: &Path) -> anyhow::Result<()> {
    let first = host.create().await?;
    copy(&acme(host), &partners.join("acme"))?;
    host.until(first, Status::Completed).await?;
    edit(&partners.join("acme"), "partner.toml", |text| text.replace("revision = 1", "revision = 2"))?;
    wait::until("the new revision", async || {
        let state = store::destination_state(&host.api, DESTINATION).await?;
        Ok(state.filter(|state| state.revision == 2))
    })
    .await?;
    let second = host.create().await?;
    host.until(second, Status::Completed).await?;
    assert_ne!(claimed_with(host, first).await?.manifest, claimed_with(host, second).await?.manifest);
    Ok(())
}

#[tokio::test]
async fn plg_01_a_replaced_bundle_applies_to_new_attempts_and_a_running_one_keeps_the_old_bundle() -> anyhow::Result<()>
{
    let server = Sshd::start().await?;
    let (host, registrar) = host(&server).await?;
    let (_worker, _dispatcher) = (host.worker().await?, host.dispatcher().await?);
    let held = HeldBuilds::hold(&host).await?;
    let first = host.create().await?;
    held.reached_by(1).await?;

    edit(&acme(&host), "partner.toml", |text| {
        text.replace("revision = 1", "revision = 2").replace("'contacts-{key}.csv'", "'second-{key}.csv'")
    })?;
    edit(&acme(&host), "destinations.toml", |text| {
        text.replace("name = 'contacts-{key}.csv'", "name = 'second-{key}.csv'")
    })?;
    assert_eq!(settled(&registrar).await?, [replaced("acme", 2)]);
    let now = host.registry.find(DESTINATION).context("it is not served")?;
    assert_eq!((now.bundle.manifest.revision, host.job(first).await?.status), (2, Status::Running));
    held.let_go().await?;

    host.until(first, Status::Completed).await?;
    let second = host.create().await?;
    host.until(second, Status::Completed).await?;
    let (old, new) = (host.bundle.destinations[0].digests.clone(), now.destination.digests.clone());
    assert_eq!((claimed_with(&host, first).await?, claimed_with(&host, second).await?), (old, new));
    assert_eq!(
        server.times_created(&InProcessHost::final_name(first))?,
        1,
        "its name is of the bundle that it started with"
    );
    assert_eq!(server.times_created(&format!("second-{}.csv", second.simple()))?, 1);
    Ok(())
}

#[tokio::test]
async fn plg_01_a_removed_bundle_leaves_its_jobs_queued_and_they_run_when_it_is_back() -> anyhow::Result<()> {
    const OTHER: Uuid = Uuid::from_u128(0xde57_0002);
    let server = Sshd::start().await?;
    let (host, registrar) = host(&server).await?;
    let other = host.partners().join("beta");
    copy(&acme(&host), &other)?;
    edit(&other, "partner.toml", |text| text.replace("'acme'", "'beta'"))?;
    edit(&other, "destinations.toml", |text| {
        text.replace("'acme'", "'beta'").replace(&DESTINATION.to_string(), &OTHER.to_string())
    })?;
    assert_eq!(settled(&registrar).await?, [added("beta")]);
    let aside = host.partners().join(".acme");
    std::fs::rename(acme(&host), &aside)?;
    assert_eq!(settled(&registrar).await?, [removed("acme")]);

    let (_worker, _dispatcher) = (host.worker().await?, host.dispatcher().await?);
    let waiting = host.create().await?;
    let woken = async || -> anyhow::Result<Option<i32>> {
        let row = sqlx::query_scalar("SELECT deliveries FROM wakeups WHERE job_id = $1").bind(waiting);
        Ok(row.fetch_optional(&host.admin).await?)
    };
    wait::until("its wake-up", async || woken().await).await?;
    // A later job of a bundle that is served runs past it.
    let id = host.create_job(NewJob { destination: OTHER, ..InProcessHost::new_job() }).await?;
    host.until(id, Status::Completed).await?;
    let left = host.job(waiting).await?;
    assert_eq!((left.status, left.attempt_count), (Status::Queued, 0));
    assert_eq!(woken().await?, Some(0), "a host received what it does not serve");

    std::fs::rename(&aside, acme(&host))?;
    assert_eq!(settled(&registrar).await?, [added("acme")]);
    host.until(waiting, Status::Completed).await?;
    Ok(())
}

#[tokio::test]
async fn plg_01_a_job_that_the_old_rules_deferred_starts_as_soon_as_the_new_ones_allow_it() -> anyhow::Result<()> {
    let server = Sshd::start().await?;
    let rules = "rules = { rate = { jobs = 1, seconds = 86400 } }\n";
    let plan = Plan { destination: Plan::default().destination + rules, ..Plan::default() };
    let host = InProcessHost::openssh(&server, plan).await?;
    let registrar = host.registrar().await?;
    assert_eq!(settled(&registrar).await?, [added("acme")]);
    let (_worker, _dispatcher) = (host.worker().await?, host.dispatcher().await?);
    let first = host.create().await?;
    host.until(first, Status::Completed).await?;
    let second = host.create().await?;
    wait::until("the second job to be put off", async || {
        let later = sqlx::query_scalar(
            "SELECT ready_at > clock_timestamp() + interval '1 minute' FROM wakeups WHERE job_id = $1",
        );
        let later: Option<bool> = later.bind(second).fetch_optional(&host.admin).await?;
        Ok(later.filter(|later| *later))
    })
    .await?;

    edit(&acme(&host), "destinations.toml", |text| text.replace("jobs = 1", "jobs = 2"))?;
    assert_eq!(settled(&registrar).await?, [replaced("acme", 1)]);
    host.until(second, Status::Completed).await?;
    Ok(())
}

#[tokio::test]
async fn plg_01_a_changed_file_is_loaded_only_once_it_has_stopped_changing() -> anyhow::Result<()> {
    let server = Sshd::start().await?;
    let (host, registrar) = host(&server).await?;
    for revision in 2..5 {
        edit(&acme(&host), "partner.toml", |text| {
            text.replace(&format!("revision = {}", revision - 1), &format!("revision = {revision}"))
        })?;
        assert_eq!(registrar.run_once().await?, [], "revision {revision} was taken in at once");
    }
    assert_eq!(registrar.run_once().await?, [replaced("acme", 4)]);
    assert_eq!(host.registry.bundles()[0].manifest.revision, 4);
    assert_eq!(registrar.run_once().await?, []);
    // If the directory cannot be read, as with a missing mount, no bundle is removed.
    let aside = host.partners().with_file_name("aside");
    std::fs::rename(host.partners(), &aside)?;
    for _ in 0..3 {
        assert!(registrar.run_once().await.is_err());
    }
    assert_eq!(host.registry.destinations(), [DESTINATION]);
    std::fs::rename(&aside, host.partners())?;
    assert_eq!(registrar.run_once().await?, []);
    Ok(())
}

#[tokio::test]
async fn plg_02_a_broken_replacement_is_reported_in_one_sentence_and_the_old_version_is_still_served()
-> anyhow::Result<()> {
    let server = Sshd::start().await?;
    let (host, registrar) = host(&server).await?;
    let no_tenant = "[destination.queries.all]\nsql = 'select 1'\nurl_env = 'URL'\n";
    let manifest = std::fs::read_to_string(acme(&host).join("partner.toml"))?;
    let destinations = std::fs::read_to_string(acme(&host).join("destinations.toml"))?;
    let (good_builder, destination) = (guest("csv-builder"), DESTINATION.to_string());
    let foreign = [destination.as_str(), "belongs to another tenant"];
    let broken: Vec<(&str, Vec<u8>, &[&str])> = vec![
        ("partner.toml", b"partner = ".to_vec(), &["partner.toml line 1", "not valid TOML"]),
        ("partner.toml", format!("{manifest}publishes_hole = true\n").into(), &["did you mean `publishes_whole`"]),
        ("builder.wasm", b"#!/bin/sh\n".to_vec(), &["builder.wasm", "not WebAssembly"]),
        ("builder.wasm", guest("sftp-destination"), &["builder.wasm", "is a destination plugin"]),
        ("destination.wasm", b"\0asm\x0d\0\x01\0".to_vec(), &["destination.wasm", "does not export `final-name`"]),
        ("destination.wasm", component_importing("wasi:http/types@0.2.0"), &["destination.wasm", "WASI"]),
        ("builder.wasm", patched(&good_builder, "@0.6.0", "@0.9.0"), &["builder.wasm", "0.9.0", "only 0.6.0"]),
        (
            "partner.toml",
            format!("{manifest}[builder]\nfile = 'builder.wasm'\nsha256 = '{}'\n", "0".repeat(64)).into(),
            &["builder.wasm", "pins 0000"],
        ),
        ("destinations.toml", format!("{destinations}{no_tenant}").into(), &["destinations.toml line", ":tenant"]),
        // This manifest is valid, but differs from what the database has under the same revision.
        (
            "partner.toml",
            format!("{manifest}collects = true\n").into(),
            &["revision 1 of acme", "a different partner.toml", "raise `revision`"],
        ),
        (
            "destinations.toml",
            destinations.replace(&TENANT.to_string(), &Uuid::from_u128(9).to_string()).into(),
            &foreign,
        ),
    ];
    for (file, bytes, parts) in &broken {
        let path = acme(&host).join(file);
        let good = std::fs::read(&path)?;
        std::fs::write(&path, bytes)?;
        let changes = settled(&registrar).await?;
        let [BundleChange::Refused { bundle, why, serving: true }] = changes.as_slice() else { panic!("{changes:?}") };
        assert_eq!((bundle.as_str(), why.lines().count()), ("acme", 1), "{why}");
        for part in *parts {
            assert!(why.contains(part), "{part:?} is not in: {why}");
        }
        let served = host.registry.find(DESTINATION).context("the old version is gone")?;
        assert_eq!(served.destination.digests, host.bundle.destinations[0].digests, "{why}");
        assert_eq!(registrar.run_once().await?, [], "told again and again");
        std::fs::write(&path, good)?;
        assert_eq!(settled(&registrar).await?, [replaced("acme", 1)]);
    }
    std::fs::remove_file(acme(&host).join("destination.wasm"))?;
    let changes = settled(&registrar).await?;
    assert!(matches!(changes.as_slice(), [BundleChange::Refused { serving: true, .. }]), "{changes:?}");
    // The old version still delivers, although its files are gone.
    let (_worker, _dispatcher) = (host.worker().await?, host.dispatcher().await?);
    let job = host.create().await?;
    host.until(job, Status::Completed).await?;
    Ok(())
}

#[tokio::test]
async fn plg_01_what_the_operator_writes_takes_effect_under_the_same_revision() -> anyhow::Result<()> {
    let server = Sshd::start().await?;
    let (host, registrar) = host(&server).await?;
    std::fs::create_dir(server.files().join("elsewhere"))?;
    edit(&acme(&host), "destinations.toml", |text| {
        text.replace("directory = '.'", "directory = 'elsewhere'").replace("name = 'acme'", "name = 'acme, moved'")
    })?;
    assert_eq!(settled(&registrar).await?, [replaced("acme", 1)]);
    let state = store::destination_state(&host.api, DESTINATION).await?.context("it is gone")?;
    assert_eq!((state.name.as_str(), state.revision), ("acme, moved", 1));
    let (_worker, _dispatcher) = (host.worker().await?, host.dispatcher().await?);
    let job = host.create().await?;
    host.until(job, Status::Completed).await?;
    assert_eq!(server.times_created(&format!("elsewhere/{}", InProcessHost::final_name(job)))?, 1);
    Ok(())
}

/// Two hosts share a database, and one of them has the newer bundle. The other continues with the bundle that it has, and the
/// active version does not change.
#[tokio::test]
async fn plg_01_a_host_with_an_older_manifest_serves_it_and_leaves_the_newer_one_active() -> anyhow::Result<()> {
    let server = Sshd::start().await?;
    let (host, registrar) = host(&server).await?;
    let aside = host.partners().join(".older");
    copy(&acme(&host), &aside)?;
    edit(&acme(&host), "partner.toml", |text| {
        format!("{}collects = true\n", text.replace("revision = 1", "revision = 2"))
    })?;
    assert_eq!(settled(&registrar).await?, [replaced("acme", 2)]);
    let row = async || -> anyhow::Result<serde_json::Value> {
        let row = sqlx::query_scalar("SELECT to_jsonb(one) FROM destinations AS one WHERE id = $1").bind(DESTINATION);
        Ok(row.fetch_one(&host.admin).await?)
    };
    let active = row().await?;
    let contract = serde_json::to_value(&host.registry.bundles()[0].manifest.contract)?;
    assert_eq!((&active["revision"], &active["contract"]), (&2.into(), &contract));
    assert_ne!(serde_json::to_value(&host.bundle.manifest.contract)?, contract, "the new contract is the old one");

    // From here on, this host plays the other one. Its bundle has the first revision, with an edit by its operator.
    std::fs::remove_dir_all(acme(&host))?;
    std::fs::rename(&aside, acme(&host))?;
    edit(&acme(&host), "destinations.toml", |text| text.replace("name = 'acme'", "name = 'acme, older'"))?;
    let older = BundleChange::Older { bundle: "acme".to_owned(), revision: 1, in_database: 2 };
    assert_eq!(settled(&registrar).await?, [older], "it was refused, or called newer than it is");
    let served = host.registry.find(DESTINATION).context("it is not served")?;
    assert_eq!((served.bundle.manifest.revision, served.destination.name.as_str()), (1, "acme, older"));
    assert_eq!(row().await?, active, "what is in force was changed by an older bundle");
    let (_worker, _dispatcher) = (host.worker().await?, host.dispatcher().await?);
    let job = host.create().await?;
    host.until(job, Status::Completed).await?;
    assert_eq!(claimed_with(&host, job).await?, served.destination.digests);
    // The file was delivered under the older contract, and the attempt records that.
    let events = host.events(job).await?;
    let baseline =
        events.iter().filter_map(|event| event.detail.as_ref()).find(|detail| detail["evidence"] == "baseline");
    let own = serde_json::to_value(&served.bundle.manifest.contract)?;
    assert_eq!(baseline.context("no baseline")?["contract"], own);
    Ok(())
}

#[tokio::test]
async fn plg_02_a_bundle_refused_because_another_has_its_destination_is_served_once_the_other_is_gone()
-> anyhow::Result<()> {
    let server = Sshd::start().await?;
    let (host, registrar) = host(&server).await?;
    // This bundle sorts first by name, but is added second.
    copy(&acme(&host), &host.partners().join("aaa"))?;
    let changes = settled(&registrar).await?;
    let [BundleChange::Refused { bundle, why, serving: false }] = changes.as_slice() else { panic!("{changes:?}") };
    assert!(bundle == "aaa" && why.contains("already used by bundle acme"), "{why}");
    let served = host.registry.bundles();
    assert_eq!(served.iter().map(|bundle| bundle.directory.as_str()).collect::<Vec<_>>(), ["acme"]);
    std::fs::remove_dir_all(acme(&host))?;
    assert_eq!(settled(&registrar).await?, [removed("acme"), added("aaa")]);
    assert_eq!(Arc::strong_count(&served[0]), 1, "the old bundle is held by nobody but this test");
    Ok(())
}
