//! Adapters that call a linked component in the version of the plugin interface for which it was built.
//!
//! The traits use the newest version's types, and each earlier version converts them in its own file. A new version
//! needs one more file here, and a line each in [`builder`] and [`destination`].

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

/// The outer error is a trap. The inner error is a failure that the plugin returned.
type Answer<T> = wasmtime::Result<Result<T, Failure>>;
type In<'a> = &'a mut Store<State>;
type File = Resource<OutputFile>;
type Look = Resource<Reader>;
type Put = Resource<Writer>;

/// The calls about settings. The defaults serve plugins before 0.3.0, which declare none.
#[async_trait]
pub(crate) trait Configurable: Send + Sync {
    async fn settings(&self, _: In<'_>) -> wasmtime::Result<Option<Vec<Declaration>>> {
        Ok(None)
    }

    async fn check(&self, _: In<'_>, _: &Job) -> Answer<()> {
        Ok(Ok(()))
    }
}

#[async_trait]
pub(crate) trait BuilderWorld: Configurable {
    /// Returns the number of rows that the builder counted.
    async fn build(&self, store: In<'_>, job: &Job, file: File) -> Answer<u64>;
}

#[async_trait]
pub(crate) trait DestinationWorld: Configurable {
    async fn final_name(&self, store: In<'_>, job: &Job) -> Answer<String>;
    async fn baseline(&self, store: In<'_>, job: &Job, name: &str, look: Look) -> Answer<Listing>;
    async fn deliver(&self, store: In<'_>, of: &Delivery, before: &Listing, look: Look, send: Put) -> Answer<Receipt>;
    async fn observe(&self, store: In<'_>, of: &Delivery, before: Option<&Listing>, look: Look) -> Answer<Observation>;
}

/// The arguments that `deliver` and `observe` share.
pub(crate) struct Delivery {
    pub job: Job,
    pub expected: FileFacts,
    /// The names of the auxiliary files, with placeholders filled in, in the manifest's order.
    pub auxiliary: Vec<String>,
}

/// Wraps a linked builder in its version's adapter. Fails if the types of its exports differ.
pub(crate) fn builder(version: InterfaceVersion, of: InstancePre<State>) -> wasmtime::Result<Arc<dyn BuilderWorld>> {
    Ok(match version {
        InterfaceVersion::V0_1_0 => Arc::new(v0_1::BuilderPre::new(of)?),
        InterfaceVersion::V0_2_0 => Arc::new(v0_2::BuilderPre::new(of)?),
        InterfaceVersion::V0_3_0 => Arc::new(v0_3::BuilderPre::new(of)?),
    })
}

/// Wraps a linked destination plugin in its version's adapter. Fails if the types of its exports differ.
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
