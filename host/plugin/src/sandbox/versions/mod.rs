//! The adapters: a component that is linked, called in the words of the version of the contract that it was built for.
//!
//! Calls and answers are in the newest version's types; an earlier version's are converted in its own file and nowhere else. A
//! later version is one more file here, with a line in [`builder`] and one in [`destination`].

mod v0_1;
mod v0_2;
mod v0_3;

use std::sync::Arc;

use async_trait::async_trait;
use wasmtime::Store;
use wasmtime::component::{InstancePre, Resource};
use waybill_remote::{Reader, Writer};

use crate::sandbox::bindings::evidence::{Listing, Observation, Receipt};
use crate::sandbox::bindings::settings::Declaration;
use crate::sandbox::bindings::types::{Failure, FileFacts, Job};
use crate::sandbox::component::InterfaceVersion;
use crate::sandbox::resources::OutputFile;
use crate::sandbox::worlds::State;

/// A call's end: a trap, the plugin's failure, or what it returned.
type Answer<T> = wasmtime::Result<Result<T, Failure>>;
/// What a call runs in.
type In<'a> = &'a mut Store<State>;
/// What a call is lent.
type File = Resource<OutputFile>;
type Look = Resource<Reader>;
type Put = Resource<Writer>;

/// Before 0.3.0, a plugin says nothing of its settings.
#[async_trait]
pub(crate) trait Configurable: Send + Sync {
    async fn settings(&self, _: In<'_>) -> wasmtime::Result<Option<Vec<Declaration>>> {
        Ok(None)
    }

    async fn check(&self, _: In<'_>, _: &Job) -> Answer<()> {
        Ok(Ok(()))
    }
}

/// A builder that is ready to be called.
#[async_trait]
pub(crate) trait BuilderWorld: Configurable {
    /// The rows that the builder counted.
    async fn build(&self, store: In<'_>, job: &Job, file: File) -> Answer<u64>;
}

/// A destination plugin that is ready to be called.
#[async_trait]
pub(crate) trait DestinationWorld: Configurable {
    async fn final_name(&self, store: In<'_>, job: &Job) -> Answer<String>;
    async fn baseline(&self, store: In<'_>, job: &Job, name: &str, look: Look) -> Answer<Listing>;
    async fn deliver(&self, store: In<'_>, of: &Delivery, before: &Listing, look: Look, send: Put) -> Answer<Receipt>;
    async fn observe(&self, store: In<'_>, of: &Delivery, before: Option<&Listing>, look: Look) -> Answer<Observation>;
}

/// What `deliver` and `observe` are told of their delivery.
pub(crate) struct Delivery {
    pub job: Job,
    pub expected: FileFacts,
    /// The names of the files beside it, filled, in the manifest's order.
    pub auxiliary: Vec<String>,
}

/// Compares every import's type with what it was linked with.
pub(crate) fn builder(version: InterfaceVersion, of: InstancePre<State>) -> wasmtime::Result<Arc<dyn BuilderWorld>> {
    Ok(match version {
        InterfaceVersion::V0_1_0 => Arc::new(v0_1::BuilderPre::new(of)?),
        InterfaceVersion::V0_2_0 => Arc::new(v0_2::BuilderPre::new(of)?),
        InterfaceVersion::V0_3_0 => Arc::new(v0_3::BuilderPre::new(of)?),
    })
}

/// The same for a destination plugin.
pub(crate) fn destination(
    version: InterfaceVersion,
    of: InstancePre<State>,
) -> wasmtime::Result<Arc<dyn DestinationWorld>> {
    Ok(match version {
        InterfaceVersion::V0_1_0 => Arc::new(v0_1::DestinationPre::new(of)?),
        InterfaceVersion::V0_2_0 => Arc::new(v0_2::DestinationPre::new(of)?),
        InterfaceVersion::V0_3_0 => Arc::new(v0_3::DestinationPre::new(of)?),
    })
}
