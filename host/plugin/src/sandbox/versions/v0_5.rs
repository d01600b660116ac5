//! The adapter for destination plugins of 0.3.0 to 0.5.0, which lack `sign`. It uses the newest version's types.

use async_trait::async_trait;
use wasmtime::Store;
use wasmtime::component::Resource;
use waybill_remote::{Reader, Writer};

pub(super) use self::destination::DestinationPre;
use super::{CallResult, Configurable, DeliverCall, DestinationWorld};
use crate::sandbox::bindings::evidence::{Listing, Observation, Receipt};
use crate::sandbox::bindings::settings::Declaration;
use crate::sandbox::bindings::types::Job;
use crate::sandbox::worlds::State;

#[expect(clippy::too_many_arguments, reason = "generated code")]
mod destination {
    wasmtime::component::bindgen!({
        path: "../../wit/0.5.0",
        world: "destination",
        imports: { default: async | trappable },
        exports: { default: async },
        with: {
            "waybill:partner/types": crate::sandbox::bindings::builder::waybill::partner::types,
            "waybill:partner/settings": crate::sandbox::bindings::builder::waybill::partner::settings,
            "waybill:partner/log": crate::sandbox::bindings::builder::waybill::partner::log,
            "waybill:partner/remote": crate::sandbox::bindings::destination::waybill::partner::remote,
            "waybill:partner/evidence": crate::sandbox::bindings::destination::waybill::partner::evidence,
        },
    });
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

#[async_trait]
impl Configurable for DestinationPre<State> {
    async fn settings(&self, store: &mut Store<State>) -> wasmtime::Result<Option<Vec<Declaration>>> {
        self.instantiate_async(&mut *store).await?.call_declare(store).await
    }

    async fn check(&self, store: &mut Store<State>, job: &Job) -> CallResult<()> {
        self.instantiate_async(&mut *store).await?.call_check(store, job).await
    }
}
