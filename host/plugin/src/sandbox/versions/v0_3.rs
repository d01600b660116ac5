//! The adapter for 0.3.0, the newest version. It converts nothing.

use async_trait::async_trait;

use super::{Answer, BuilderWorld, Configurable, Delivery, DestinationWorld, File, In, Look, Put};
pub(super) use crate::sandbox::bindings::builder::BuilderPre;
pub(super) use crate::sandbox::bindings::destination::DestinationPre;
use crate::sandbox::bindings::evidence::{Listing, Observation, Receipt};
use crate::sandbox::bindings::settings::Declaration;
use crate::sandbox::bindings::types::Job;
use crate::sandbox::worlds::State;

#[async_trait]
impl BuilderWorld for BuilderPre<State> {
    async fn build(&self, store: In<'_>, job: &Job, file: File) -> Answer<u64> {
        let built = self.instantiate_async(&mut *store).await?.call_build(store, job, file).await?;
        Ok(built.map(|built| built.rows))
    }
}

#[async_trait]
impl DestinationWorld for DestinationPre<State> {
    async fn final_name(&self, store: In<'_>, job: &Job) -> Answer<String> {
        self.instantiate_async(&mut *store).await?.call_final_name(store, job).await
    }

    async fn baseline(&self, store: In<'_>, job: &Job, name: &str, look: Look) -> Answer<Listing> {
        self.instantiate_async(&mut *store).await?.call_baseline(store, job, name, look).await
    }

    async fn deliver(&self, store: In<'_>, of: &Delivery, before: &Listing, look: Look, send: Put) -> Answer<Receipt> {
        let instance = self.instantiate_async(&mut *store).await?;
        instance.call_deliver(store, &of.job, &of.expected, before, &of.auxiliary, look, send).await
    }

    async fn observe(&self, store: In<'_>, of: &Delivery, before: Option<&Listing>, look: Look) -> Answer<Observation> {
        let instance = self.instantiate_async(&mut *store).await?;
        instance.call_observe(store, &of.job, &of.expected, before, &of.auxiliary, look).await
    }
}

#[async_trait]
impl Configurable for BuilderPre<State> {
    async fn settings(&self, store: In<'_>) -> wasmtime::Result<Option<Vec<Declaration>>> {
        self.instantiate_async(&mut *store).await?.call_declare(store).await
    }

    async fn check(&self, store: In<'_>, job: &Job) -> Answer<()> {
        self.instantiate_async(&mut *store).await?.call_check(store, job).await
    }
}

#[async_trait]
impl Configurable for DestinationPre<State> {
    async fn settings(&self, store: In<'_>) -> wasmtime::Result<Option<Vec<Declaration>>> {
        self.instantiate_async(&mut *store).await?.call_declare(store).await
    }

    async fn check(&self, store: In<'_>, job: &Job) -> Answer<()> {
        self.instantiate_async(&mut *store).await?.call_check(store, job).await
    }
}
