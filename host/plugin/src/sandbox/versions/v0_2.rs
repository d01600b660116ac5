//! The adapter for 0.2.0, which lacks declarations, input and packed rows. It uses the newest version's types.

use async_trait::async_trait;
use wasmtime::Store;
use wasmtime::component::Resource;
use waybill_remote::{Reader, Writer};

pub(super) use self::builder::BuilderPre;
pub(super) use self::destination::DestinationPre;
use super::{BuilderWorld, CallResult, DeliverCall, DestinationWorld};
use crate::sandbox::bindings::evidence::{Listing, Observation, Receipt};
use crate::sandbox::bindings::types::Job;
use crate::sandbox::resources::OutputFile;
use crate::sandbox::worlds::State;

mod builder {
    wasmtime::component::bindgen!({
        path: "../../wit/0.2.0",
        world: "builder",
        imports: { default: async | trappable },
        exports: { default: async },
        with: {
            "waybill:partner/types": crate::sandbox::bindings::builder::waybill::partner::types,
            "waybill:partner/source": crate::sandbox::bindings::builder::waybill::partner::source,
            "waybill:partner/output": crate::sandbox::bindings::builder::waybill::partner::output,
            "waybill:partner/entropy": crate::sandbox::bindings::builder::waybill::partner::entropy,
            "waybill:partner/log": crate::sandbox::bindings::builder::waybill::partner::log,
        },
    });
}

#[expect(clippy::too_many_arguments, reason = "generated code")]
mod destination {
    wasmtime::component::bindgen!({
        path: "../../wit/0.2.0",
        world: "destination",
        imports: { default: async | trappable },
        exports: { default: async },
        with: {
            "waybill:partner/types": crate::sandbox::bindings::builder::waybill::partner::types,
            "waybill:partner/log": crate::sandbox::bindings::builder::waybill::partner::log,
            "waybill:partner/remote": crate::sandbox::bindings::destination::waybill::partner::remote,
            "waybill:partner/evidence": crate::sandbox::bindings::destination::waybill::partner::evidence,
        },
    });
}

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
}

impl super::Configurable for BuilderPre<State> {}
impl super::Configurable for DestinationPre<State> {}
