//! Adapters that call a linked component in the version of the plugin interface for which it was built.
//!
//! The traits use the newest version's types, and each earlier version converts them in its own file. A new version
//! needs one more file here, and a line each in [`builder`] and [`destination`].

mod v0_1;
mod v0_2;
mod v0_5;
mod v0_6;

use std::sync::Arc;

use async_trait::async_trait;
use wasmtime::Store;
use wasmtime::component::{InstancePre, Resource};
use waybill_remote::{Reader, Writer};

use crate::sandbox::bindings::evidence::{Listing, Observation, Receipt};
use crate::sandbox::bindings::findings::{FileKind, Meaning};
use crate::sandbox::bindings::settings::Declaration;
use crate::sandbox::bindings::signing::{Request, Sealed};
use crate::sandbox::bindings::types::{Failure, FileFacts, Job, Setting};
use crate::sandbox::component::InterfaceVersion;
use crate::sandbox::resources::OutputFile;
use crate::sandbox::worlds::State;

/// The outer error is a trap. The inner error is a failure that the plugin returned.
type CallResult<T> = wasmtime::Result<Result<T, Failure>>;
type SealedHeaders = Vec<(String, Resource<Sealed>)>;

/// The calls about settings. The defaults serve plugins before 0.3.0, which declare none.
#[async_trait]
pub(crate) trait Configurable: Send + Sync {
    async fn settings(&self, _: &mut Store<State>) -> wasmtime::Result<Option<Vec<Declaration>>> {
        Ok(None)
    }

    async fn check(&self, _: &mut Store<State>, _: &Job) -> CallResult<()> {
        Ok(Ok(()))
    }
}

#[async_trait]
pub(crate) trait BuilderWorld: Configurable {
    /// Returns the number of rows that the builder counted.
    async fn build(&self, store: &mut Store<State>, job: &Job, file: Resource<OutputFile>) -> CallResult<u64>;
}

#[async_trait]
pub(crate) trait DestinationWorld: Configurable {
    async fn final_name(&self, store: &mut Store<State>, job: &Job) -> CallResult<String>;
    async fn baseline(
        &self,
        store: &mut Store<State>,
        job: &Job,
        name: &str,
        reader: Resource<Reader>,
    ) -> CallResult<Listing>;
    async fn deliver(
        &self,
        store: &mut Store<State>,
        delivery: &DeliverCall,
        before: &Listing,
        reader: Resource<Reader>,
        writer: Resource<Writer>,
    ) -> CallResult<Receipt>;
    async fn observe(
        &self,
        store: &mut Store<State>,
        delivery: &DeliverCall,
        before: Option<&Listing>,
        reader: Resource<Reader>,
    ) -> CallResult<Observation>;

    /// False before 0.6.0. The loader then refuses a manifest that needs `sign`.
    fn can_sign(&self) -> bool {
        false
    }

    async fn sign(&self, _: &mut Store<State>, _: &[Setting], _: &Request) -> CallResult<SealedHeaders> {
        Err(wasmtime::Error::msg("it does not export `sign`"))
    }
}

#[async_trait]
pub(crate) trait AnswersWorld: Send + Sync {
    async fn settings(&self, store: &mut Store<State>) -> wasmtime::Result<Option<Vec<Declaration>>>;
    async fn meanings(&self, store: &mut Store<State>, settings: &[Setting]) -> CallResult<Vec<Meaning>>;
    async fn read_answer(&self, store: &mut Store<State>, name: &str, settings: &[Setting]) -> CallResult<FileKind>;
}

/// The arguments that `deliver` and `observe` share.
pub(crate) struct DeliverCall {
    pub job: Job,
    pub expected: FileFacts,
    /// The names of the auxiliary files, with placeholders filled in, in the manifest's order.
    pub auxiliary: Vec<String>,
}

/// Wraps a linked builder in its version's adapter. Fails if the types of its exports differ.
pub(crate) fn builder(
    version: InterfaceVersion,
    linked: InstancePre<State>,
) -> wasmtime::Result<Arc<dyn BuilderWorld>> {
    Ok(match version {
        InterfaceVersion::V0_1_0 => Arc::new(v0_1::BuilderPre::new(linked)?),
        InterfaceVersion::V0_2_0 => Arc::new(v0_2::BuilderPre::new(linked)?),
        InterfaceVersion::V0_3_0 | InterfaceVersion::V0_4_0 | InterfaceVersion::V0_5_0 | InterfaceVersion::V0_6_0 => {
            Arc::new(v0_6::BuilderPre::new(linked)?)
        }
    })
}

/// Wraps a linked destination plugin in its version's adapter. Fails if the types of its exports differ.
pub(crate) fn destination(
    version: InterfaceVersion,
    linked: InstancePre<State>,
) -> wasmtime::Result<Arc<dyn DestinationWorld>> {
    Ok(match version {
        InterfaceVersion::V0_1_0 => Arc::new(v0_1::DestinationPre::new(linked)?),
        InterfaceVersion::V0_2_0 => Arc::new(v0_2::DestinationPre::new(linked)?),
        InterfaceVersion::V0_3_0 | InterfaceVersion::V0_4_0 | InterfaceVersion::V0_5_0 => {
            Arc::new(v0_5::DestinationPre::new(linked)?)
        }
        InterfaceVersion::V0_6_0 => Arc::new(v0_6::DestinationPre::new(linked)?),
    })
}

/// Wraps a linked reader. Its exports are the same in all versions that have readers.
pub(crate) fn answers(linked: InstancePre<State>) -> wasmtime::Result<Arc<dyn AnswersWorld>> {
    Ok(Arc::new(v0_6::AnswersPre::new(linked)?))
}
