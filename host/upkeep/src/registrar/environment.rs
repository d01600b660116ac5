//! Follows the environment that the database is assigned to, which decides which destinations of a bundle are served.
//!
//! The environment can be set while a host runs. All bundles are then loaded again.

use std::sync::Arc;

use waybill_bundle::DatabaseFacts;
use waybill_plugin::Plugins;
use waybill_rules::environment::Environment;
use waybill_rules::job::facts::Sha256;
use waybill_store::{self as store, Pool, StoreError};

use super::Registrar;
use super::joining::with_only;
use super::state::State;

/// Reads what decides which of a bundle's destinations this database takes.
pub async fn database_facts(pool: &Pool) -> Result<Arc<DatabaseFacts>, StoreError> {
    let environment = store::environment::read(pool).await?;
    let names = store::all_destinations(pool).await?.into_iter().map(|one| (one.id, (one.tenant, one.name))).collect();
    Ok(Arc::new(DatabaseFacts { environment, names }))
}

impl Registrar {
    pub(super) fn loader(&self, state: &State) -> Plugins {
        self.plugins.for_database(Arc::clone(&state.database))
    }

    /// If the environment has changed, stops serving what the database no longer takes, and has every bundle read again.
    pub(super) async fn follow_database(&self, state: &mut State, has_to_load: bool) -> Result<(), StoreError> {
        let before = state.database.environment;
        if has_to_load || store::environment::read(&self.pool).await? != before {
            state.database = database_facts(&self.pool).await?;
        }
        let now = state.database.environment;
        if now == before {
            return Ok(());
        }
        tracing::info!(
            environment = now.map_or("none", Environment::name),
            "this host uses its database's environment"
        );
        if let Some(compiling) = state.compiling.take() {
            state.abandoned = Some(compiling.task);
        }
        let taken = |bundle: &_| with_only(bundle, |one| Environment::takes(now, one.version().environment));
        for known in state.known.values_mut() {
            known.served = known.served.as_ref().and_then(taken);
            known.kept = known.kept.iter().filter_map(taken).collect();
            // No directory has this digest, so the next scan sees a change and loads the bundle again.
            (known.contents, known.blocked) = (Sha256([0; 32]), None);
        }
        self.update_registry(state);
        Ok(())
    }
}
