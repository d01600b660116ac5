//! The adapter for 0.6.0, the newest version. It converts nothing, and also serves the builders and readers of 0.3.0 to
//! 0.5.0, whose exports are the same.

use async_trait::async_trait;
use wasmtime::Store;
use wasmtime::component::Resource;
use waybill_remote::{Reader, Writer};

use super::{AnswersWorld, BuilderWorld, CallResult, Configurable, DeliverCall, DestinationWorld, SealedHeaders};
pub(super) use crate::sandbox::bindings::answers::AnswersPre;
pub(super) use crate::sandbox::bindings::builder::BuilderPre;
pub(super) use crate::sandbox::bindings::destination::DestinationPre;
use crate::sandbox::bindings::evidence::{Listing, Observation, Receipt};
use crate::sandbox::bindings::findings::{FileKind, Meaning};
use crate::sandbox::bindings::settings::Declaration;
use crate::sandbox::bindings::signing::Request;
use crate::sandbox::bindings::types::{Job, Setting};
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
        delivery: &DeliverCall,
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
        delivery: &DeliverCall,
        before: Option<&Listing>,
        reader: Resource<Reader>,
    ) -> CallResult<Observation> {
        let instance = self.instantiate_async(&mut *store).await?;
        instance.call_observe(store, &delivery.job, &delivery.expected, before, &delivery.auxiliary, reader).await
    }

    fn can_sign(&self) -> bool {
        true
    }

    async fn sign(
        &self,
        store: &mut Store<State>,
        settings: &[Setting],
        request: &Request,
    ) -> CallResult<SealedHeaders> {
        self.instantiate_async(&mut *store).await?.call_sign(store, settings, request).await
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

#[async_trait]
impl AnswersWorld for AnswersPre<State> {
    async fn settings(&self, store: &mut Store<State>) -> wasmtime::Result<Option<Vec<Declaration>>> {
        self.instantiate_async(&mut *store).await?.call_declare(store).await
    }

    async fn meanings(&self, store: &mut Store<State>, settings: &[Setting]) -> CallResult<Vec<Meaning>> {
        self.instantiate_async(&mut *store).await?.call_meanings(store, settings).await
    }

    async fn read_answer(&self, store: &mut Store<State>, name: &str, settings: &[Setting]) -> CallResult<FileKind> {
        self.instantiate_async(&mut *store).await?.call_read_answer(store, name, settings).await
    }
}
