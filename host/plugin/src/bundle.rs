//! A loaded bundle and the calls into its plugins. A bundle is immutable, so an attempt keeps what it started with.
//!
//! Each call creates a `State`, which decides what the plugin can reach, runs the plugin, and checks the result. Only
//! `deliver` gets a writer. A stop request ends neither `deliver` nor `observe`.

mod build;
mod sign;

use std::collections::BTreeMap;
use std::sync::Arc;

use tokio_util::sync::CancellationToken;
use wasmtime::component::Resource;
use wasmtime::{Engine, Store};
use waybill_remote::{Reader, Writer};
use waybill_rules::job::facts::{FileFacts, Listing, Sha256};
use waybill_rules::job::model::ClaimedJob;
use waybill_rules::job::names::{Parts, check_name};
use waybill_spool::SpoolFile;

use crate::destination::Destination;
use crate::destination::sealing::Origin;
use crate::sandbox::baseline::BaselineTrial;
use crate::sandbox::bindings::types;
use crate::sandbox::call;
use crate::sandbox::call::{Bounds, run};
use crate::sandbox::call_error::CallError;
use crate::sandbox::declarations::Declarations;
use crate::sandbox::exports::{AnswersWorld, BuilderWorld, DeliverCall, DestinationWorld};
use crate::sandbox::meanings::Meanings;
use crate::sandbox::measure::Usage;
use crate::sandbox::reported::{PluginReport, bounded_name};
use crate::sandbox::source_wait::SourceWait;
use crate::sandbox::worlds::{self, CallIdentity, RedactionSet, State};
use waybill_bundle::signatures::Signed;
use waybill_bundle::{ComponentFile, DataMember, Manifest, Member, RefusedDestination};

#[derive(Clone)]
pub struct Bundle {
    /// The name of its directory.
    pub directory: String,
    pub partner: String,
    pub manifest: Manifest,
    pub destinations: Vec<Arc<Destination>>,
    /// The destinations that were refused because of an error. Those of other environments are in neither list.
    pub refused: Vec<RefusedDestination>,
    pub(crate) prepared: Arc<Prepared>,
}

/// A bundle's compiled and linked components. One is missing if the manifest sets `part`.
pub(crate) struct Prepared {
    pub engine: Engine,
    /// Set if the engine has the baseline compiler.
    pub trial: Option<BaselineTrial>,
    pub declarations: Declarations,
    /// Warnings about the components that do not prevent serving them.
    pub warnings: Vec<String>,
    pub signed: Option<Signed>,
    pub builder: Option<Arc<BuilderWorld>>,
    pub destination: Option<Arc<DestinationWorld>>,
    /// The plugin that signs requests, if `destination` is a built-in one.
    pub signer: Option<Arc<DestinationWorld>>,
    /// The builders that members use, by their files.
    pub member_builders: BTreeMap<String, MemberBuilder>,
    pub readers: Vec<LoadedReader>,
}

pub(crate) struct LoadedReader {
    pub world: Arc<AnswersWorld>,
    pub sha256: Sha256,
    pub meanings: Arc<Meanings>,
}

pub(crate) struct MemberBuilder {
    pub world: Arc<BuilderWorld>,
    pub declarations: Declarations,
}

/// The builder of one call: the bundle's own, or that of a member.
pub(crate) struct ChosenBuilder<'a> {
    world: Arc<BuilderWorld>,
    component: &'a ComponentFile,
    declarations: &'a Declarations,
    reads_all: bool,
    source_wait: SourceWait,
}

impl ChosenBuilder<'_> {
    pub fn origin(&self) -> Origin {
        origin_of(self.declarations)
    }
}

fn origin_of(declarations: &Declarations) -> Origin {
    let may_read = |setting| declarations.builder_may_read(setting);
    Origin::Builder { may_encrypt: may_read("recipients"), may_compress: may_read("compress") }
}

#[derive(Debug, Clone)]
pub struct BuiltFile {
    pub file: SpoolFile,
    /// The number of rows that the builder reported.
    pub rows: u64,
    /// The values that the builder received, to be redacted from the destination plugin's texts.
    pub handed: Arc<RedactionSet>,
}

impl std::fmt::Debug for Bundle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Bundle")
            .field("directory", &self.directory)
            .field("partner", &self.partner)
            .field("revision", &self.manifest.revision)
            .finish_non_exhaustive()
    }
}

impl Bundle {
    /// Who has signed it, and when. It is set only where signatures are required.
    pub fn signed(&self) -> Option<&Signed> {
        self.prepared.signed.as_ref()
    }

    #[expect(clippy::expect_used, reason = "the loader checks a bundle before it hands out any copy")]
    pub(crate) fn prepared_mut(&mut self) -> &mut Prepared {
        Arc::get_mut(&mut self.prepared).expect("a bundle that is being loaded has one owner")
    }

    pub fn destination(&self, id: uuid::Uuid) -> Option<&Arc<Destination>> {
        self.destinations.iter().find(|destination| destination.id == id)
    }

    /// True if the builder or the final name implies that the file must be encrypted.
    pub(crate) fn must_encrypt(&self, destination: &Destination) -> bool {
        let is_named_so =
            is_openpgp_name(&self.manifest.names.final_name.to_string()) && !destination.queries.is_empty();
        let is_builtin = self.manifest.builder.builtin().map(|builtin| builtin.name);
        is_builtin == Some("openpgp") || (is_builtin.is_some() && is_named_so && destination.signing_key.is_none())
    }

    /// True if a member's builder or name implies that it must be encrypted. `destination` is the member's own copy. If the
    /// member goes into an archive, the `openpgp` builder alone does not require it, because the archive may be encrypted
    /// instead.
    pub(crate) fn must_encrypt_member(member: &Member, destination: &Destination, is_archive: bool) -> bool {
        // A member that lists the other files is written by the host, so it is treated as if it had a built-in builder.
        let builtin = member.data().map_or(Some("list"), |data| data.builder.builtin().map(|builtin| builtin.name));
        let is_named_so = is_openpgp_name(member.name.as_str()) && destination.signing_key.is_none();
        (builtin == Some("openpgp") && !is_archive) || (builtin.is_some() && is_named_so)
    }

    pub(crate) fn require_recipients(&self, destination: &Destination) -> Result<(), CallError> {
        if self.must_encrypt(destination) { has_recipients(destination) } else { Ok(()) }
    }

    pub(crate) fn builder_of<'a>(
        &'a self,
        data: &'a DataMember,
        source_wait: SourceWait,
    ) -> Result<ChosenBuilder<'a>, CallError> {
        let MemberBuilder { world, declarations } = (self.prepared.member_builders.get(&data.builder.file))
            .ok_or_else(|| CallError::host("the member's builder is not loaded"))?;
        Ok(ChosenBuilder {
            world: Arc::clone(world),
            component: &data.builder,
            declarations,
            reads_all: data.reads_all,
            source_wait,
        })
    }

    /// The final name for a job, checked against the manifest's pattern.
    pub async fn final_name(
        &self,
        destination: &Destination,
        job: &ClaimedJob,
        stop: &CancellationToken,
    ) -> Result<String, CallError> {
        let plugin_job = plugin_job(destination, job)?;
        let bounds = Bounds { timeout: self.manifest.limits.call(), limit: "call_seconds", stop: Some(stop) };
        let world = self.destination_world()?;
        let (_, name) = run(self.store(self.state("final-name", destination, job)), bounds, |mut store| async move {
            let outcome = world.final_name(&mut store, &plugin_job).await;
            (store, outcome)
        })
        .await?;
        self.check_final_name(&name, job)?;
        Ok(name)
    }

    /// Asks the plugin what is under the final name, with read access only. Its texts are redacted.
    pub async fn baseline(
        &self,
        destination: &Destination,
        job: &ClaimedJob,
        final_name: &str,
        reader: Reader,
        handed: &Arc<RedactionSet>,
        stop: &CancellationToken,
    ) -> Result<Listing, CallError> {
        let plugin_job = plugin_job(destination, job)?;
        let bounds = Bounds { timeout: self.manifest.limits.call(), limit: "call_seconds", stop: Some(stop) };
        let world = self.destination_world()?;
        let asked = final_name.to_owned();
        let state = self.state("baseline", destination, job).with_redaction(handed, reader.names());
        let (state, listing) = run(self.store(state), bounds, |mut store| async move {
            let outcome = async {
                let reader = store.data_mut().lend(reader)?;
                world.baseline(&mut store, &plugin_job, &asked, reader).await
            };
            let outcome = outcome.await;
            (store, outcome)
        })
        .await?;
        let listing = worlds::baseline(&state, listing);
        if listing.at == final_name {
            return Ok(listing);
        }
        Err(CallError::Broke { what: format!("it was asked to list {final_name:?} but listed {:?}", listing.at) })
    }

    /// Sends and publishes the file, after cutoff 2. A stop request does not end this call. The plugin's texts are
    /// redacted, because a partner's acknowledgment may quote the data.
    #[expect(clippy::too_many_arguments, reason = "the one call that brings everything of an attempt together")]
    pub async fn deliver(
        &self,
        destination: &Destination,
        job: &ClaimedJob,
        expected: &FileFacts,
        before: &Listing,
        reader: Reader,
        writer: Writer,
        handed: &Arc<RedactionSet>,
    ) -> Result<PluginReport, CallError> {
        let delivery = delivery(destination, job, expected, &reader)?;
        let before = worlds::plugin_listing(before);
        let bounds = Bounds { timeout: self.manifest.limits.deliver(), limit: "deliver_seconds", stop: None };
        let world = self.destination_world()?;
        let state = self.state("deliver", destination, job).with_redaction(handed, reader.names());
        let (state, receipt) = run(self.store(state), bounds, |mut store| async move {
            let outcome = async {
                let reader = store.data_mut().lend(reader)?;
                let writer: Resource<Writer> = store.data_mut().lend(writer)?;
                world.deliver(&mut store, &delivery, &before, reader, writer).await
            };
            let outcome = outcome.await;
            (store, outcome)
        })
        .await?;
        Ok(worlds::receipt(&state, receipt))
    }

    /// Asks the plugin what the partner's server shows during a later check. Nothing is redacted, because the values that
    /// the builder received are no longer in memory.
    pub async fn observe(
        &self,
        destination: &Destination,
        job: &ClaimedJob,
        expected: &FileFacts,
        before: Option<&Listing>,
        reader: Reader,
    ) -> Result<PluginReport, CallError> {
        let delivery = delivery(destination, job, expected, &reader)?;
        let before = before.map(worlds::plugin_listing);
        let bounds = Bounds { timeout: self.manifest.limits.call(), limit: "call_seconds", stop: None };
        let world = self.destination_world()?;
        let (state, observation) =
            run(self.store(self.state("observe", destination, job)), bounds, |mut store| async move {
                let outcome = async {
                    let reader = store.data_mut().lend(reader)?;
                    world.observe(&mut store, &delivery, before.as_ref(), reader).await
                };
                let outcome = outcome.await;
                (store, outcome)
            })
            .await?;
        Ok(worlds::observation(&state, observation))
    }

    fn destination_world(&self) -> Result<Arc<DestinationWorld>, CallError> {
        let none = || CallError::host("the bundle has only a builder");
        self.prepared.destination.clone().ok_or_else(none)
    }

    fn state(&self, call: &'static str, destination: &Destination, job: &ClaimedJob) -> State {
        let identity = CallIdentity { partner: self.partner.as_str().into(), call, job: job.id, attempt: job.attempt };
        State::new(
            identity,
            job.created_at,
            self.manifest.limits.memory_bytes(),
            Usage::new(call, destination.meter.clone()),
        )
    }

    pub(crate) fn store(&self, mut state: State) -> Store<State> {
        state.usage.trial.clone_from(&self.prepared.trial);
        call::store(&self.prepared.engine, state)
    }

    fn check_final_name(&self, name: &str, job: &ClaimedJob) -> Result<(), CallError> {
        let shown = bounded_name(name);
        check_name(name).map_err(|error| CallError::Broke {
            what: format!("its final name cannot be used: {}", bounded_name(&error.to_string())),
        })?;
        let pattern = &self.manifest.names.final_name;
        let attempt = job.attempt.to_string();
        let parts = Parts { key: &job.delivery_key, attempt: &attempt, final_name: name };
        if pattern.matches(name, parts) {
            return Ok(());
        }
        Err(CallError::Broke {
            what: format!(
                "its final name {shown:?} does not match names.final of partner.toml, {:?}, for this delivery key",
                pattern.to_string()
            ),
        })
    }
}

fn is_openpgp_name(name: &str) -> bool {
    matches!(name.to_lowercase().rsplit('.').next(), Some("pgp" | "gpg"))
}

pub(crate) fn has_recipients(destination: &Destination) -> Result<(), CallError> {
    let missing = || CallError::Failed {
        kind: crate::FailureKind::Invalid,
        text: "the setting \"recipients\" is missing".to_owned(),
    };
    destination.setting("recipients").map(drop).ok_or_else(missing)
}

pub(crate) fn plugin_job(destination: &Destination, job: &ClaimedJob) -> Result<types::Job, CallError> {
    let zone = destination.rules.time_zone.clone().unwrap_or_default();
    let extra = [
        ("local-time", Some(zone.rfc_3339(job.created_at))),
        ("time-zone", Some(zone.name().to_owned())),
        ("serial", destination.inputs.serial.map(|serial| serial.to_string())),
        ("day-serial", destination.inputs.serial.map(|_| destination.inputs.counts.day_serial.to_string())),
        ("rows-before", destination.inputs.serial.map(|_| destination.inputs.counts.rows_before.to_string())),
        (
            "days-off",
            destination.version().calendar.as_ref().map(|one| one.days_off.days_off().collect::<Vec<_>>().join(" ")),
        ),
        ("part", destination.part.map(|part| part.to_string())),
    ];
    let extra = extra
        .into_iter()
        .filter_map(|(name, value)| Some(types::Setting { name: name.to_owned(), value: value? }))
        .collect();
    Ok(types::Job { extra, ..worlds::job(job, &destination.settings).map_err(CallError::host)? })
}

/// Only a builder learns where the calendar ends. Later calls must not fail for that, because their job can no longer wait.
fn job_to_build(destination: &Destination, job: &ClaimedJob) -> Result<types::Job, CallError> {
    let mut job = plugin_job(destination, job)?;
    let last_year = destination.version().calendar.as_ref().and_then(|calendar| calendar.last_year);
    job.extra.extend(
        last_year.map(|year| types::Setting { name: "calendar-last-year".to_owned(), value: year.to_string() }),
    );
    Ok(job)
}

fn delivery(
    destination: &Destination,
    job: &ClaimedJob,
    expected: &FileFacts,
    reader: &Reader,
) -> Result<DeliverCall, CallError> {
    let auxiliary = reader.names().auxiliary.iter().map(|declared| declared.name.clone()).collect();
    let mut job = plugin_job(destination, job)?;
    job.extra.extend(destination.rows.map(|rows| types::Setting { name: "rows".to_owned(), value: rows.to_string() }));
    Ok(DeliverCall { job, expected: worlds::file_facts(expected), auxiliary })
}
