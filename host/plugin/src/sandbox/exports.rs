//! Calls the functions that a linked component exports. Each call gets a new instance.

use std::sync::Arc;

use wasmtime::Store;
use wasmtime::component::Resource;
use waybill_remote::{Reader, Writer};

use crate::sandbox::bindings::answers::AnswersPre;
use crate::sandbox::bindings::builder::BuilderPre;
use crate::sandbox::bindings::destination::DestinationPre;
use crate::sandbox::bindings::evidence::{Listing, Observation, Receipt};
use crate::sandbox::bindings::findings::{FileKind, Meaning};
use crate::sandbox::bindings::settings::Declaration;
use crate::sandbox::bindings::signing::{Request, Sealed};
use crate::sandbox::bindings::types::{Failure, FileFacts, Job, Setting};
use crate::sandbox::resources::OutputFile;
use crate::sandbox::worlds::State;

/// The outer error is a trap. The inner error is a failure that the plugin returned.
type CallResult<T> = wasmtime::Result<Result<T, Failure>>;

pub(crate) struct BuilderWorld(pub BuilderPre<State>);
pub(crate) struct DestinationWorld(pub DestinationPre<State>);
pub(crate) struct AnswersWorld(pub AnswersPre<State>);

/// A plugin that gets a destination's settings.
pub(crate) enum Configurable {
    Builder(Arc<BuilderWorld>),
    Destination(Arc<DestinationWorld>),
}

/// The arguments that `deliver` and `observe` share.
pub(crate) struct DeliverCall {
    pub job: Job,
    pub expected: FileFacts,
    /// The names of the auxiliary files, with placeholders filled in, in the manifest's order.
    pub auxiliary: Vec<String>,
}

impl Configurable {
    pub async fn settings(&self, store: &mut Store<State>) -> wasmtime::Result<Option<Vec<Declaration>>> {
        match self {
            Self::Builder(world) => world.0.instantiate_async(&mut *store).await?.call_declare(store).await,
            Self::Destination(world) => world.0.instantiate_async(&mut *store).await?.call_declare(store).await,
        }
    }

    pub async fn check(&self, store: &mut Store<State>, job: &Job) -> CallResult<()> {
        match self {
            Self::Builder(world) => world.0.instantiate_async(&mut *store).await?.call_check(store, job).await,
            Self::Destination(world) => world.0.instantiate_async(&mut *store).await?.call_check(store, job).await,
        }
    }
}

impl BuilderWorld {
    /// Returns the number of rows that the builder counted.
    pub async fn build(&self, store: &mut Store<State>, job: &Job, file: Resource<OutputFile>) -> CallResult<u64> {
        let built = self.0.instantiate_async(&mut *store).await?.call_build(store, job, file).await?;
        Ok(built.map(|built| built.rows))
    }
}

impl DestinationWorld {
    pub async fn final_name(&self, store: &mut Store<State>, job: &Job) -> CallResult<String> {
        self.0.instantiate_async(&mut *store).await?.call_final_name(store, job).await
    }

    pub async fn baseline(
        &self,
        store: &mut Store<State>,
        job: &Job,
        name: &str,
        reader: Resource<Reader>,
    ) -> CallResult<Listing> {
        self.0.instantiate_async(&mut *store).await?.call_baseline(store, job, name, reader).await
    }

    pub async fn deliver(
        &self,
        store: &mut Store<State>,
        delivery: &DeliverCall,
        before: &Listing,
        reader: Resource<Reader>,
        writer: Resource<Writer>,
    ) -> CallResult<Receipt> {
        let instance = self.0.instantiate_async(&mut *store).await?;
        instance
            .call_deliver(store, &delivery.job, &delivery.expected, before, &delivery.auxiliary, reader, writer)
            .await
    }

    pub async fn observe(
        &self,
        store: &mut Store<State>,
        delivery: &DeliverCall,
        before: Option<&Listing>,
        reader: Resource<Reader>,
    ) -> CallResult<Observation> {
        let instance = self.0.instantiate_async(&mut *store).await?;
        instance.call_observe(store, &delivery.job, &delivery.expected, before, &delivery.auxiliary, reader).await
    }

    pub async fn sign(
        &self,
        store: &mut Store<State>,
        settings: &[Setting],
        request: &Request,
    ) -> CallResult<Vec<(String, Resource<Sealed>)>> {
        self.0.instantiate_async(&mut *store).await?.call_sign(store, settings, request).await
    }
}

impl AnswersWorld {
    pub async fn settings(&self, store: &mut Store<State>) -> wasmtime::Result<Option<Vec<Declaration>>> {
        self.0.instantiate_async(&mut *store).await?.call_declare(store).await
    }

    pub async fn meanings(&self, store: &mut Store<State>, settings: &[Setting]) -> CallResult<Vec<Meaning>> {
        self.0.instantiate_async(&mut *store).await?.call_meanings(store, settings).await
    }

    pub async fn read_answer(
        &self,
        store: &mut Store<State>,
        name: &str,
        settings: &[Setting],
    ) -> CallResult<FileKind> {
        self.0.instantiate_async(&mut *store).await?.call_read_answer(store, name, settings).await
    }
}
