//! Gives a destination's account the plugin's export `sign`, so that every session that is opened with it signs.

use std::sync::Arc;

use async_trait::async_trait;
use uuid::Uuid;
use wasmtime::Engine;
use waybill_bundle::Limits;
use waybill_remote::{Recipe, SigningError, SigningMode, SigningPlugin, UnsignedRequest};
use waybill_spool::FileHasher;

use super::Bundle;
use crate::destination::Destination;
use crate::sandbox::bindings::types::Setting;
use crate::sandbox::call::{self, Bounds, run};
use crate::sandbox::call_error::CallError;
use crate::sandbox::exports::DestinationWorld;
use crate::sandbox::measure::{Meter, Usage};
use crate::sandbox::worlds::{CallIdentity, State, signing};

struct SignExport {
    engine: Engine,
    world: Arc<DestinationWorld>,
    partner: Arc<str>,
    limits: Limits,
    settings: Vec<Setting>,
    meter: Option<Meter>,
    identity: String,
}

impl Bundle {
    /// The same destination, whose requests are signed if the manifest has `[api.signing]`.
    pub fn with_signing(&self, destination: Destination) -> Destination {
        let mode = if destination.is_rehearsed() { SigningMode::Rehearsal } else { SigningMode::Real };
        self.signing_in(mode, destination)
    }

    /// Like [`Self::with_signing`], for a person's command. An error about refused credentials has the signed texts.
    pub fn with_diagnosed_signing(&self, destination: Destination) -> Destination {
        self.signing_in(SigningMode::Diagnosis, destination)
    }

    fn signing_in(&self, mode: SigningMode, destination: Destination) -> Destination {
        let world = self.prepared.signer.as_ref().or(self.prepared.destination.as_ref());
        let Some(world) = world.cloned().filter(|_| self.manifest.signs_requests()) else {
            return destination;
        };
        let (limits, settings) = (self.manifest.limits, &destination.settings);
        let decisive = format!("{:?}", (&destination.digests.destination, settings, limits));
        let export = SignExport {
            engine: self.prepared.engine.clone(),
            world,
            partner: self.partner.as_str().into(),
            limits,
            settings: settings.iter().cloned().map(|(name, value)| Setting { name, value }).collect(),
            meter: destination.meter.clone(),
            identity: FileHasher::digest(decisive.as_bytes()).to_string(),
        };
        let account = destination.account().with_signing(Arc::new(export), mode);
        destination.with_account(account)
    }
}

#[async_trait]
impl SigningPlugin for SignExport {
    fn identity(&self) -> &str {
        &self.identity
    }

    async fn recipe(&self, request: UnsignedRequest) -> Result<Recipe, SigningError> {
        let identity =
            CallIdentity { partner: Arc::clone(&self.partner), call: "sign", job: Uuid::nil(), attempt: Uuid::nil() };
        let usage = Usage::new("sign", self.meter.clone());
        let mut state = State::new(identity, request.time, self.limits.memory_bytes(), usage);
        state.recipe = Some(Recipe::default());
        let request = signing::request(request).map_err(SigningError::Temporary)?;
        let bounds = Bounds { timeout: self.limits.call(), limit: "call_seconds", stop: None };
        let called = run(call::store(&self.engine, state), bounds, |mut store| async move {
            let outcome = self.world.sign(&mut store, &self.settings, &request).await;
            (store, outcome)
        });
        let (mut state, outputs) = called.await.map_err(|error| match error {
            CallError::Host { .. } | CallError::TimedOut { .. } => SigningError::Temporary(error.to_string()),
            _ if self.meter.is_some() => SigningError::Permanent(error.with_places()),
            _ => SigningError::Permanent(error.to_string()),
        })?;
        let mut recipe = state.recipe.take().unwrap_or_default();
        recipe.outputs = outputs.into_iter().map(|(name, value)| (name, signing::step_of(&value))).collect();
        Ok(recipe)
    }
}
