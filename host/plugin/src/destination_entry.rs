//! One `[[destination]]` of `destinations.toml`, as it is written.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::Deserialize;
use uuid::Uuid;
use waybill_rules::policy::DestinationRules;

use super::document::{Document, DocumentError};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct WrittenDestination {
    pub id: Uuid,
    pub name: String,
    pub tenant: Uuid,
    pub tenant_name: Option<String>,
    pub time_zone: Option<String>,
    // Where it lies; not a table of its own, so that unknown keys are still found out.
    pub host: Option<String>,
    pub port: Option<u16>,
    pub user: Option<String>,
    #[serde(default)]
    pub shared_names: bool,
    pub directory: Option<String>,
    pub host_keys: Option<Vec<String>>,
    pub key_file: Option<PathBuf>,
    pub key_env: Option<String>,
    pub password_file: Option<PathBuf>,
    pub password_env: Option<String>,
    pub path: Option<PathBuf>,
    pub marker: Option<String>,
    pub bucket: Option<String>,
    pub region: Option<String>,
    pub store: Option<String>,
    pub prefix: Option<String>,
    pub access_key_file: Option<PathBuf>,
    pub access_key_env: Option<String>,
    pub secret_key_file: Option<PathBuf>,
    pub secret_key_env: Option<String>,
    pub ca_file: Option<PathBuf>,
    #[serde(default)]
    pub settings: BTreeMap<String, String>,
    #[serde(default)]
    pub queries: BTreeMap<String, WrittenQuery>,
    #[serde(default)]
    pub rules: DestinationRules,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct WrittenQuery {
    pub sql: String,
    /// All rows that the query reads are the tenant's, so it need not use `:tenant`.
    #[serde(default)]
    pub all_rows: bool,
    pub url: Option<String>,
    pub url_file: Option<PathBuf>,
    pub url_env: Option<String>,
}

/// Where in the document a destination stands.
pub(super) struct At<'a> {
    pub document: &'a Document<'a>,
    pub index: String,
}

impl At<'_> {
    pub(super) fn fault(&self, path: &[&str], what: impl Into<String>) -> DocumentError {
        let whole: Vec<&str> = ["destination", self.index.as_str()].into_iter().chain(path.iter().copied()).collect();
        self.document.fault(&whole, what)
    }
}
