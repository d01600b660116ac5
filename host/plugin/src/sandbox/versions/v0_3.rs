//! The adapter for 0.3.0, the newest version. It converts nothing.

use async_trait::async_trait;
use wasmtime::Store;
use wasmtime::component::Resource;
use waybill_remote::{Reader, Writer};

use super::{BuilderWorld, CallResult, Configurable, Delivery, DestinationWorld};
pub(super) use crate::sandbox::bindings::builder::BuilderPre;
pub(super) use crate::sandbox::bindings::destination::DestinationPre;
use crate::sandbox::bindings::evidence::{Listing, Observation, Receipt};
use crate::sandbox::bindings::settings::Declaration;
use crate::sandbox::bindings::types::Job;
use crate::sandbox::resources::OutputFile;
use crate::sandbox::worlds::State;

#[async_trait]
impl BuilderWorld for BuilderPre<State> {
    async fn build(&self, store: &mut Store<State>, job: &Job, file: Resource<OutputFile>) -> CallResult<u64> {
        let built = self.instantiate_async(&mut *store).await?.call_build(store, job, file).await?;
        Ok(built.map(|built| built.rows))
    }
}

#[async_trait]
impl DestinationWorld for DestinationPre<State> {
    async fn final_name(&self, store: &mut Store<State>, job: &Job) -> CallResult<String> {
        self.instantiate_async(&mut *store).await?.call_final_name(store, job).await
    }

    async fn baseline(
        &self,
        store: &mut Store<State>,
        job: &Job,
        name: &str,
        reader: Resource<Reader>,
    ) -> CallResult<Listing> {
        self.instantiate_async(&mut *store).await?.call_baseline(store, job, name, reader).await
    }

    async fn deliver(
        &self,
        store: &mut Store<State>,
        delivery: &Delivery,
        before: &Listing,
        reader: Resource<Reader>,
        writer: Resource<Writer>,
    ) -> CallResult<Receipt> {
        let instance = self.instantiate_async(&mut *store).await?;
        instance
            .call_deliver(store, &delivery.job, &delivery.expected, before, &delivery.auxiliary, reader, writer)
            .await
    }

    async fn observe(
        &self,
        store: &mut Store<State>,
        delivery: &Delivery,
        before: Option<&Listing>,
        reader: Resource<Reader>,
    ) -> CallResult<Observation> {
        let instance = self.instantiate_async(&mut *store).await?;
        instance.call_observe(store, &delivery.job, &delivery.expected, before, &delivery.auxiliary, reader).await
    }
}

#[async_trait]
impl Configurable for BuilderPre<State> {
    async fn settings(&self, store: &mut Store<State>) -> wasmtime::Result<Option<Vec<Declaration>>> {
        self.instantiate_async(&mut *store).await?.call_declare(store).await
    }

    async fn check(&self, store: &mut Store<State>, job: &Job) -> CallResult<()> {
        self.instantiate_async(&mut *store).await?.call_check(store, job).await
    }
}

#[async_trait]
impl Configurable for DestinationPre<State> {
    async fn settings(&self, store: &mut Store<State>) -> wasmtime::Result<Option<Vec<Declaration>>> {
        self.instantiate_async(&mut *store).await?.call_declare(store).await
    }

    async fn check(&self, store: &mut Store<State>, job: &Job) -> CallResult<()> {
        self.instantiate_async(&mut *store).await?.call_check(store, job).await
    }
}
