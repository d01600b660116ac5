//! The adapter for 0.1.0, whose jobs lack `created` and whose calls lack `auxiliary`. Its imports need no conversion.

use async_trait::async_trait;
use wasmtime::Store;
use wasmtime::component::Resource;
use waybill_remote::{Reader, Writer};

pub(super) use self::builder::BuilderPre;
use self::builder::waybill::partner::types as earlier;
pub(super) use self::destination::DestinationPre;
use super::{BuilderWorld, CallResult, DeliverCall, DestinationWorld};
use crate::sandbox::bindings::evidence::{Listing, Observation, Receipt};
use crate::sandbox::bindings::types;
use crate::sandbox::resources::OutputFile;
use crate::sandbox::worlds::State;

mod builder {
    wasmtime::component::bindgen!({
        path: "../../wit/0.1.0",
        world: "builder",
        imports: { default: async | trappable },
        exports: { default: async },
        with: {
            "waybill:partner/source": crate::sandbox::bindings::builder::waybill::partner::source,
            "waybill:partner/output": crate::sandbox::bindings::builder::waybill::partner::output,
            "waybill:partner/entropy": crate::sandbox::bindings::builder::waybill::partner::entropy,
            "waybill:partner/log": crate::sandbox::bindings::builder::waybill::partner::log,
        },
    });
}

mod destination {
    wasmtime::component::bindgen!({
        path: "../../wit/0.1.0",
        world: "destination",
        imports: { default: async | trappable },
        exports: { default: async },
        with: {
            "waybill:partner/types": super::builder::waybill::partner::types,
            "waybill:partner/log": crate::sandbox::bindings::builder::waybill::partner::log,
            "waybill:partner/remote": crate::sandbox::bindings::destination::waybill::partner::remote,
            "waybill:partner/evidence": crate::sandbox::bindings::destination::waybill::partner::evidence,
        },
    });
}

#[async_trait]
impl BuilderWorld for BuilderPre<State> {
    async fn build(&self, store: &mut Store<State>, job: &types::Job, file: Resource<OutputFile>) -> CallResult<u64> {
        let built = self.instantiate_async(&mut *store).await?.call_build(store, &earlier_job(job), file).await?;
        Ok(built.map(|built| built.rows).map_err(failure))
    }
}

#[async_trait]
impl DestinationWorld for DestinationPre<State> {
    async fn final_name(&self, store: &mut Store<State>, job: &types::Job) -> CallResult<String> {
        let name = self.instantiate_async(&mut *store).await?.call_final_name(store, &earlier_job(job)).await?;
        Ok(name.map_err(failure))
    }

    async fn baseline(
        &self,
        store: &mut Store<State>,
        job: &types::Job,
        name: &str,
        reader: Resource<Reader>,
    ) -> CallResult<Listing> {
        let listing =
            self.instantiate_async(&mut *store).await?.call_baseline(store, &earlier_job(job), name, reader).await?;
        Ok(listing.map_err(failure))
    }

    async fn deliver(
        &self,
        store: &mut Store<State>,
        delivery: &DeliverCall,
        before: &Listing,
        reader: Resource<Reader>,
        writer: Resource<Writer>,
    ) -> CallResult<Receipt> {
        let (instance, expected) = (self.instantiate_async(&mut *store).await?, facts(&delivery.expected));
        Ok(instance
            .call_deliver(store, &earlier_job(&delivery.job), &expected, before, reader, writer)
            .await?
            .map_err(failure))
    }

    async fn observe(
        &self,
        store: &mut Store<State>,
        delivery: &DeliverCall,
        before: Option<&Listing>,
        reader: Resource<Reader>,
    ) -> CallResult<Observation> {
        let (instance, expected) = (self.instantiate_async(&mut *store).await?, facts(&delivery.expected));
        Ok(instance.call_observe(store, &earlier_job(&delivery.job), &expected, before, reader).await?.map_err(failure))
    }
}

fn earlier_job(job: &types::Job) -> earlier::Job {
    let settings = |settings: &[types::Setting]| {
        let convert = |one: &types::Setting| earlier::Setting { name: one.name.clone(), value: one.value.clone() };
        settings.iter().map(convert).collect()
    };
    earlier::Job {
        id: job.id.clone(),
        tenant: job.tenant.clone(),
        attempt: job.attempt.clone(),
        destination: job.destination.clone(),
        delivery_key: job.delivery_key.clone(),
        created_at: job.created_at.clone(),
        version: job.version,
        replacement: job.replacement.as_ref().map(|replacement| earlier::Replacement {
            original_job: replacement.original_job.clone(),
            overwrite_agreed: replacement.overwrite_agreed,
            original_expected: replacement.original_expected.as_ref().map(facts),
        }),
        scope: settings(&job.scope),
        settings: settings(&job.settings),
        extra: settings(&job.extra),
    }
}

fn facts(facts: &types::FileFacts) -> earlier::FileFacts {
    earlier::FileFacts { name: facts.name.clone(), bytes: facts.bytes, sha256: facts.sha256.clone() }
}

fn failure(failure: earlier::Failure) -> types::Failure {
    use earlier::Failure as Earlier;
    match failure {
        Earlier::Stopped => types::Failure::Stopped,
        Earlier::Forbidden(text) => types::Failure::Forbidden(text),
        Earlier::Refused(text) => types::Failure::Refused(text),
        Earlier::Unknown(text) => types::Failure::Unknown(text),
        Earlier::Invalid(text) => types::Failure::Invalid(text),
        Earlier::Other(text) => types::Failure::Other(text),
    }
}

impl super::Configurable for BuilderPre<State> {}
impl super::Configurable for DestinationPre<State> {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plg_01_a_job_has_the_same_values_in_an_earlier_version() {
        let setting = |name: &str| types::Setting { name: name.to_owned(), value: format!("{name}'s") };
        let now = types::Job {
            id: "id".to_owned(),
            tenant: "tenant".to_owned(),
            attempt: "attempt".to_owned(),
            destination: "destination".to_owned(),
            delivery_key: "key".to_owned(),
            created_at: "2026-03-02T08:15:00Z".to_owned(),
            created: types::Moment { year: 2026, month: 3, day: 2, hour: 8, minute: 15, second: 0 },
            version: 7,
            replacement: Some(types::Replacement {
                original_job: "original".to_owned(),
                overwrite_agreed: true,
                original_expected: Some(types::FileFacts { name: "name".to_owned(), bytes: 5, sha256: vec![1; 32] }),
            }),
            scope: vec![setting("scope")],
            settings: vec![setting("setting")],
            extra: vec![setting("extra")],
        };
        let earlier = earlier_job(&now);
        // The two records differ only in the field that the later version added.
        let without_created = format!("{now:?}").replace(&format!("created: {:?}, ", now.created), "");
        assert_eq!(format!("{earlier:?}"), without_created);
    }

    #[test]
    fn plg_01_a_failure_of_an_earlier_version_stays_what_it_was() {
        use earlier::Failure as Earlier;
        let why = || "why".to_owned();
        for (earlier, now) in [
            (Earlier::Stopped, types::Failure::Stopped),
            (Earlier::Forbidden(why()), types::Failure::Forbidden(why())),
            (Earlier::Refused(why()), types::Failure::Refused(why())),
            (Earlier::Unknown(why()), types::Failure::Unknown(why())),
            (Earlier::Invalid(why()), types::Failure::Invalid(why())),
            (Earlier::Other(why()), types::Failure::Other(why())),
        ] {
            assert_eq!(format!("{:?}", failure(earlier)), format!("{now:?}"));
        }
    }
}
