//! The adapter for 0.2.0, which lacks declarations, input and packed rows. It uses the newest version's types.

use async_trait::async_trait;

pub(super) use self::builder::BuilderPre;
pub(super) use self::destination::DestinationPre;
use super::{Answer, BuilderWorld, Delivery, DestinationWorld, File, In, Look, Put};
use crate::sandbox::bindings::evidence::{Listing, Observation, Receipt};
use crate::sandbox::bindings::types::Job;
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

impl super::Configurable for BuilderPre<State> {}
impl super::Configurable for DestinationPre<State> {}
