//! The last step of loading: asks the plugins which settings they read, and has them check those of each destination.

use std::sync::Arc;
use std::time::Duration;

use uuid::Uuid;
use waybill_rules::job::model::ClaimedJob;

use crate::bundle::{Bundle, plugin_job};
use crate::destination::Destination;
use crate::destination::job_inputs::JobInputs;
use crate::destination::sealing::entry_name;
use crate::sandbox::bindings::settings::Declaration;
use crate::sandbox::call::{Bounds, run};
use crate::sandbox::call_error::CallError;
use crate::sandbox::measure::Usage;
use crate::sandbox::versions::Configurable;
use crate::sandbox::worlds::{CallIdentity, State};
use waybill_bundle::Part;
use waybill_bundle::{BundleFault, DocumentTexts};

/// The timeout is short, because other bundles wait to be loaded.
const BOUNDS: Bounds<'static> =
    Bounds { timeout: Duration::from_secs(20), limit: "at load, whatever call_seconds says", stop: None };

pub(crate) async fn check(mut bundle: Bundle, texts: &DocumentTexts) -> Result<Bundle, BundleFault> {
    bundle.prepared.declarations.builder = declared(&bundle, Part::Builder).await?;
    bundle.prepared.declarations.destination = declared(&bundle, Part::Destination).await?;
    for (name, value) in bundle.manifest.options.iter().filter(|_| bundle.destinations.is_empty()) {
        if let Some(what) = bundle.setting_fault(name, value) {
            return Err(texts.setting_fault(0, name, what));
        }
    }
    for (index, destination) in bundle.destinations.iter().enumerate() {
        try_settings(&bundle, destination).await.map_err(|(name, what)| texts.setting_fault(index, name, what))?;
    }
    Ok(bundle)
}

impl Bundle {
    /// What is wrong with a setting's name or type.
    pub fn setting_fault(&self, name: &str, value: &str) -> Option<String> {
        self.prepared.declarations.fault(name, value)
    }

    /// A sentence for each plugin whose settings cannot be checked, or that should be built again.
    pub fn warnings(&self) -> Vec<String> {
        let (declared, manifest) = (&self.prepared.declarations, &self.manifest);
        [(Part::Builder, &declared.builder), (Part::Destination, &declared.destination)]
        .into_iter()
        .filter(|(part, declared)| manifest.has(*part) && declared.is_none())
        .map(|(part, _)| format!("{} does not declare its settings, so a misspelt one goes unnoticed; plugins for the interface 0.3.0 can", file(self, part)))
        .chain(self.prepared.warnings.iter().cloned())
        .collect()
    }
}

async fn declared(bundle: &Bundle, part: Part) -> Result<Option<Vec<Declaration>>, BundleFault> {
    let Some(plugin) = plugin(bundle, part) else { return Ok(None) };
    let called = run(store(bundle, "settings"), BOUNDS, |mut store| async move {
        let answer = plugin.settings(&mut store).await;
        (store, answer.map(Ok))
    });
    let fault = |error| BundleFault::Component {
        file: file(bundle, part).to_owned(),
        what: format!("could not declare its settings: {error}"),
    };
    Ok(called.await.map_err(fault)?.1)
}

/// Checks a destination's settings. The error holds the setting's name and what is wrong with it.
async fn try_settings<'a>(bundle: &'a Bundle, destination: &'a Destination) -> Result<(), (&'a str, String)> {
    for (name, value) in &destination.settings {
        bundle.setting_fault(name, value).map_or(Ok(()), |what| Err((name.as_str(), what)))?;
    }
    if destination.zips() {
        entry_name(destination.setting("zip_entry"), "name").map_err(|what| ("zip_entry", what))?;
    }
    let mut required =
        bundle.prepared.declarations.required().chain(bundle.must_encrypt(destination).then_some("recipients"));
    if let Some(name) = required.find(|name| destination.setting(name).is_none_or(str::is_empty)) {
        return Err((
            name,
            format!(
                "the setting {name:?} is missing: set it in the manifest's [options] or in the destination's settings"
            ),
        ));
    }
    let numbered = destination
        .for_job(JobInputs { serial: destination.rules.serial.map(|serial| serial.first.into()), file: None });
    for plugin in Part::ALL.into_iter().filter_map(|part| plugin(bundle, part)) {
        let job = plugin_job(&numbered, &sample_job(destination)).map_err(|error| ("", error.to_string()))?;
        let called = run(store(bundle, "check"), BOUNDS, |mut store| async move {
            let answer = plugin.check(&mut store, &job).await;
            (store, answer)
        });
        called.await.map_err(|error| {
            let what = if let CallError::Failed { text, .. } = error { text } else { error.to_string() };
            let named = destination
                .settings
                .iter()
                .filter_map(|(name, _)| Some((what.find(&format!("{name:?}"))?, name.as_str())));
            (named.min().map_or("", |(_, name)| name), what)
        })?;
    }
    Ok(())
}

fn plugin(bundle: &Bundle, part: Part) -> Option<Arc<dyn Configurable>> {
    match part {
        Part::Builder => Some(bundle.prepared.builder.clone()?),
        Part::Destination => Some(bundle.prepared.destination.clone()?),
    }
}

fn file(bundle: &Bundle, part: Part) -> &str {
    match part {
        Part::Builder => &bundle.manifest.builder.file,
        Part::Destination => &bundle.manifest.destination.file,
    }
}

fn store(bundle: &Bundle, call: &'static str) -> wasmtime::Store<State> {
    let identity =
        CallIdentity { partner: bundle.partner.as_str().into(), call, job: Uuid::nil(), attempt: Uuid::nil() };
    bundle.store(State::new(
        identity,
        time::OffsetDateTime::UNIX_EPOCH,
        bundle.manifest.limits.memory_bytes(),
        Usage::new(call, None),
    ))
}

fn sample_job(destination: &Destination) -> ClaimedJob {
    ClaimedJob {
        id: Uuid::nil(),
        tenant: destination.tenant,
        attempt: Uuid::nil(),
        attempt_count: 1,
        destination: destination.id,
        delivery_key: "1".to_owned(),
        created_at: time::OffsetDateTime::UNIX_EPOCH,
        version: 1,
        scope: serde_json::Value::Null,
        replacement: None,
    }
}
