//! A destination as the database knows it, so that a host without its bundle can show it.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use uuid::Uuid;
use waybill_bundle::NamePatterns;
use waybill_rules::job::contract::Contract;
use waybill_rules::policy::DestinationRules;
use waybill_rules::zone::Zone;
use waybill_store::{self as store, Pool};

use crate::destinations::{self, DestinationSummary};
use crate::error::OperationError;
use crate::server_check::{self, CheckSummary};

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct DestinationProfile {
    #[serde(flatten)]
    pub summary: DestinationSummary,
    pub revision: i32,
    /// In sentences.
    pub contract: Vec<String>,
    /// The latest since its server or contract changed.
    pub check: Option<CheckSummary>,
    pub server: String,
    pub final_name: String,
    pub builder: String,
    pub time_zone: Option<String>,
    /// The names that a job's scope may have; null if the rules do not say.
    pub parameters: Option<Vec<String>>,
    /// The names that its queries use.
    #[serde(default)]
    pub query_parameters: Vec<String>,
    /// The names without which a job is refused; null if the builder may supply parameters itself.
    pub required_parameters: Option<Vec<String>>,
    /// A plugin of the bundle names and sends its files, and not the built-in one.
    #[serde(default)]
    pub has_own_destination_plugin: bool,
    pub output_mib: u64,
    pub takes_files: bool,
    pub numbered: bool,
    /// When it expects a file from another program, in a sentence.
    pub expected: Option<String>,
}

impl DestinationProfile {
    /// False if it gets only finished files.
    pub fn builds_files(&self) -> bool {
        self.builder != "builtin:file"
    }

    pub fn zone(&self) -> Option<Zone> {
        self.time_zone.clone()?.try_into().ok()
    }
}

pub async fn read(pool: &Pool, tenant: Uuid, typed: &str) -> Result<DestinationProfile, OperationError> {
    let absent = || destinations::not_found(tenant, typed);
    let id = destinations::resolve(pool, tenant, typed).await?.ok_or_else(absent)?;
    let terms = store::registered_terms(pool, tenant, id).await?.ok_or_else(absent)?;
    let state = store::destination_state(pool, id).await?.ok_or_else(absent)?;
    let manifest = |pointer| terms.manifest.pointer(pointer).unwrap_or(&Value::Null);
    let (contract, rules) = (Contract::deserialize(&terms.contract)?, DestinationRules::from_stored(&terms.rules)?);
    let names = NamePatterns::deserialize(manifest("/names"))?;
    let limits = server_check::limits_of(&terms.manifest)?;
    let check = store::latest_check(pool, id, terms.checked.as_deref().unwrap_or_default()).await?;
    Ok(DestinationProfile {
        summary: destinations::summarize(pool, state).await?,
        revision: terms.revision,
        contract: crate::partners::contract_in_words(&contract),
        check: check.map(|check| server_check::summarize(&check, &contract, &names, &limits)),
        server: terms.endpoint,
        final_name: names.final_name.to_string(),
        builder: manifest("/builder/file").as_str().unwrap_or_default().to_owned(),
        time_zone: rules.time_zone.map(String::from),
        parameters: rules.scope.map(Vec::from_iter),
        query_parameters: terms.parameters,
        required_parameters: terms.required_parameters,
        has_own_destination_plugin: manifest("/destination/file")
            .as_str()
            .is_some_and(|file| !file.starts_with("builtin:")),
        output_mib: manifest("/limits/output_mib").as_u64().unwrap_or_default(),
        takes_files: rules.files != Some(false),
        numbered: rules.serial.is_some(),
        expected: store::owed::expected_files::of_destination(pool, id).await?.map(|expected| {
            let (cron, zone) = (expected.cron, expected.time_zone.unwrap_or_default());
            format!("Another program creates its jobs. A file is due by the times of `{cron}` in {}.", zone.name())
        }),
    })
}
