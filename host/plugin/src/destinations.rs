//! `destinations.toml`: what the operator says of a partner's destinations. Secrets are references, never values.
//!
//! No message about this document repeats a value: someone may have put a secret where none belongs.

use std::collections::{BTreeMap, HashMap};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use uuid::Uuid;
use waybill_remote::Endpoint;
use waybill_rules::job::model::Digests;
use waybill_rules::policy::DestinationRules;
use waybill_source::{Database, Described, Queries, Query, SourceError, check_query};

use super::check_digest::canonical_digest;
use super::component_file::builtin_of;
use super::destination_entry::{At, WrittenDestination, WrittenQuery};
use super::document::{Document, DocumentError};
use super::error::PluginError;
use super::manifest::Manifest;
use super::measure::Meter;
use super::open_query::OpenQuery;
use super::scan::bundle_directories;
use super::{check_digest, endpoint, files};
use crate::destination_entry::Signing;
use crate::destination_version::{Shared, Version};
use crate::job_inputs::JobInputs;

pub(super) const FILE: &str = "destinations.toml";

/// One destination, joined from manifest and `destinations.toml`.
#[derive(Clone)]
pub struct Destination {
    pub id: Uuid,
    /// For people.
    pub name: String,
    pub tenant: Uuid,
    /// What people type in place of the tenant's id.
    pub tenant_name: Option<String>,
    pub endpoint: Endpoint,
    pub access: waybill_remote::Access,
    pub(super) password_methods: waybill_remote::PasswordMethods,
    /// Other accounts of its server see the same files under the same paths.
    pub(super) shared_names: bool,
    /// What both plugins see: the manifest's options, overridden by the operator's settings.
    pub settings: Vec<(String, String)>,
    /// What policy asks of its jobs: windows, rate, allowed scope.
    pub rules: DestinationRules,
    /// Names of its queries, in order.
    pub queries: Vec<String>,
    /// What an attempt works with; its claim records them.
    pub digests: Digests,
    pub(super) source: Arc<dyn OpenQuery>,
    /// On a rehearsed destination.
    pub(super) meter: Option<Meter>,
    /// On a rehearsed one of a bundle without a builder: the file to deliver.
    pub(super) ready: Option<Arc<[u8]>>,
    pub(super) signing: Option<Signing>,
    /// Set in the copy that one attempt works with.
    pub(super) inputs: JobInputs,
    pub(super) manifest_spellings: Vec<String>,
    pub(super) version: Arc<Version>,
}

/// The destination as one job's plugins see it.
pub fn for_job(destination: &Destination, inputs: JobInputs) -> Destination {
    Destination { inputs, ..destination.clone() }
}

/// True if the job has a file, and no builder reads it.
pub fn sends_unchanged(destination: &Destination) -> bool {
    destination.inputs.file.is_some() && !destination.says("upload", "input")
}

impl Destination {
    pub(crate) fn setting(&self, name: &str) -> Option<&str> {
        self.settings.iter().find(|(its, _)| its == name).map(|(_, value)| value.as_str())
    }

    pub(crate) fn says(&self, name: &str, word: &str) -> bool {
        self.setting(name).is_some_and(|value| value.trim().eq_ignore_ascii_case(word))
    }

    /// Within this, a final name is given once.
    pub fn name_space(&self) -> String {
        match &self.endpoint {
            Endpoint::Sftp(account) if !self.shared_names => format!("{}@{}", account.user, self.endpoint.server()),
            Endpoint::Sftp(_) | Endpoint::Directory(_) | Endpoint::Objects(_) => self.endpoint.server(),
        }
    }

    /// True if it sees the files that were delivered into this name space.
    pub fn sees(&self, name_space: &str) -> bool {
        let name_space = &match &self.endpoint {
            // Earlier releases recorded the address as it was spelt.
            Endpoint::Sftp(account) => {
                name_space.replace(&format!("{}:{}", account.host, account.port), &self.endpoint.server())
            }
            Endpoint::Directory(_) | Endpoint::Objects(_) => name_space.to_owned(),
        };
        let server = name_space.rsplit('@').next().filter(|_| self.shared_names).unwrap_or(name_space);
        self.name_space().eq_ignore_ascii_case(name_space) || self.endpoint.server().eq_ignore_ascii_case(server)
    }

    /// What the databases say of its queries, each within this time.
    pub async fn describe_queries(&self, within: Duration) -> Vec<Described> {
        self.source.describe(within).await
    }

    /// The same destination with rows from elsewhere: for rehearsals and tests.
    #[must_use]
    pub fn with_source(mut self, source: Arc<dyn OpenQuery>) -> Self {
        self.source = source;
        self
    }
}

impl std::fmt::Debug for Destination {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Destination").field("id", &self.id).field("name", &self.name).finish_non_exhaustive()
    }
}

/// The digests that one revision of a bundle stands for. A built-in plugin is in them by its name: its bytes belong to
/// the program, and change with an upgrade. A claim records the digest of the bytes.
pub fn revision_digests(manifest: &Manifest, destination: &Destination) -> RevisionDigests {
    let mut digests = destination.digests.clone();
    for (component, digest) in
        [(&manifest.builder, &mut digests.builder), (&manifest.destination, &mut digests.destination)]
    {
        if builtin_of(component).is_some() {
            digest.clone_from(&component.file);
        }
    }
    RevisionDigests { digests, manifest_spellings: destination.manifest_spellings.clone() }
}

#[derive(Serialize)]
pub struct RevisionDigests {
    #[serde(flatten)]
    digests: Digests,
    /// A manifest with one of these digests differs only in its line ends.
    manifest_spellings: Vec<String>,
}

/// The tenant of each destination in a partners directory, with its name. Files that cannot be read have none.
pub fn declared_tenants(partners: &Path) -> Result<Vec<(Uuid, Option<String>)>, PluginError> {
    let read = |bundle: PathBuf| -> Option<Written> {
        let bytes = files::read(&bundle.join(FILE), files::DOCUMENT_BYTES).ok()?;
        Document::parse(FILE, &waybill_rules::text::decode(bytes).ok()?, false).ok()?.read().ok()
    };
    let entries = bundle_directories(partners)?.into_iter().filter_map(read).flat_map(|file| file.destinations);
    Ok(entries.map(|entry| (entry.tenant, entry.tenant_name)).collect())
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Written {
    #[serde(rename = "destination")]
    destinations: Vec<WrittenDestination>,
}

/// The same file without types, so that a destination's version covers every key.
#[derive(Deserialize)]
struct Entries {
    destination: Vec<toml::Table>,
}

/// Reads and checks the destinations of a bundle.
pub(super) fn parse(text: &str, shared: &Shared<'_>) -> Result<Vec<Destination>, DocumentError> {
    let text = text.replace("\r\n", "\n");
    let document = Document::parse(FILE, &text, false)?;
    refuse_inline_secrets(&document)?;
    refuse_lists(&document)?;
    let written: Written = document.read()?;
    let mut seen: HashMap<Uuid, usize> = HashMap::new();
    let mut destinations = Vec::new();
    let entries: Entries = document.read()?;
    for (index, (one, entry)) in written.destinations.into_iter().zip(&entries.destination).enumerate() {
        let at = At { document: &document, index: index.to_string(), table: None };
        if let Some(first) = seen.insert(one.id, index + 1) {
            let what = format!(
                "the id {} is already used by destination number {first} in this file; give each its own",
                one.id
            );
            return Err(at.fault(&["id"], what));
        }
        destinations.push(destination(one, entry, &at, shared)?);
    }
    if destinations.is_empty() {
        return Err(document.fault(&["destination"], "there are no destinations; add a [[destination]]"));
    }
    Ok(destinations)
}

/// Keys under which people put a secret itself.
const INLINE_SECRETS: [&str; 11] = [
    "password",
    "passphrase",
    "passwd",
    "private_key",
    "key",
    "secret",
    "token",
    "access_key",
    "access_key_id",
    "secret_key",
    "secret_access_key",
];

fn refuse_inline_secrets(document: &Document<'_>) -> Result<(), DocumentError> {
    let Some(list) = document.table().iter().find(|(key, _)| key.get_ref().as_ref() == "destination") else {
        return Ok(());
    };
    for (index, entry) in list.1.get_ref().as_array().into_iter().flatten().enumerate() {
        let at = At { document, index: index.to_string(), table: None };
        for (key, _) in entry.get_ref().as_table().into_iter().flatten() {
            let key: &str = key.get_ref().as_ref();
            if INLINE_SECRETS.contains(&key) {
                let what = format!(
                    "`{key}` would put a secret into this file: put it into a separate file that only the service can read, and set key_file or password_file (for a key's passphrase, passphrase_file; for an object store, access_key_file and secret_key_file); or use an environment variable with key_env or password_env (access_key_env and secret_key_env)"
                );
                return Err(at.fault(&[key], what));
            }
        }
    }
    Ok(())
}

fn refuse_lists(document: &Document<'_>) -> Result<(), DocumentError> {
    let destinations = document.table().iter().find(|(key, _)| key.get_ref().as_ref() == "destination");
    let count = destinations.and_then(|(_, list)| list.get_ref().as_array()).map_or(0, |list| list.len());
    for index in 0..count {
        let index = index.to_string();
        for table in ["settings", "queries", "rules"] {
            document.is_one_table(&["destination", &index, table], "")?;
        }
    }
    Ok(())
}

fn destination(
    one: WrittenDestination,
    entry: &toml::Table,
    at: &At<'_>,
    shared: &Shared<'_>,
) -> Result<Destination, DocumentError> {
    if one.name.trim().is_empty() || one.name.chars().any(char::is_control) {
        return Err(at.fault(&["name"], "`name` must be a single line without tabs, and not empty"));
    }
    let usable = |name: &str| {
        (1..=64).contains(&name.chars().count()) && name.trim() == name && !name.contains(char::is_control)
    };
    if one.tenant_name.as_ref().is_some_and(|name| !usable(name) || name.parse::<Uuid>().is_ok()) {
        return Err(at.fault(
            &["tenant_name"],
            "`tenant_name` must have 1 to 64 characters in one line, no blanks around them, and be no UUID",
        ));
    }
    let (signing, rules) = (one.signing(at, shared.directory)?, one.all_rules(at, shared.manifest.names.key.as_ref())?);
    let time_zone = one.time_zone.clone().map(String::from);
    let endpoint = endpoint::endpoint(&one, at, shared.directory)?;
    let access = crate::access::access(&one, at, shared.directory)?;
    let password_methods = crate::access::password_methods(&one);
    let unfiltered = one.queries.iter().filter(|(_, query)| query.all_rows).map(|(name, _)| name.clone()).collect();
    let mut queries = BTreeMap::new();
    for (name, query) in one.queries {
        let path = ["queries", name.as_str()];
        if let Err(error) = check_query(&query.sql)
            && !(query.all_rows && matches!(error, SourceError::NoTenant))
        {
            return Err(at.fault(&["queries", &name, "sql"], format!("query {name:?}: {error}")));
        }
        let database =
            database(&query, shared.directory).map_err(|what| at.fault(&path, format!("query {name:?} {what}")))?;
        queries.insert(name, Query { sql: query.sql, database });
    }
    let mut settings = shared.manifest.options.clone();
    settings.extend(one.settings);
    // Only then is it certain that every job runs this query with its scope.
    if queries.len() == 1 && builtin_of(&shared.manifest.builder).is_some() && !settings.contains_key("parameters") {
        for (index, schedule) in rules.schedules.iter().enumerate() {
            let mut needed = queries.values().flat_map(|query| waybill_source::parameters(&query.sql));
            if let Some(name) = needed.find(|name| schedule.parameters().all(|given| given != *name)) {
                return Err(at.fault(
                    &["schedule", &index.to_string(), "name"],
                    format!(
                        "the query needs :{name}, but this schedule gives only period_start, period_end and its `scope`"
                    ),
                ));
            }
        }
    }
    let digests = digests(shared, &one.name, one.tenant, &endpoint, &settings, &queries, time_zone.as_deref())
        .map_err(|error| at.fault(&[], format!("its digest could not be computed: {error}")))?;
    let version = Version::of(shared, entry, &settings, &queries)
        .map_err(|error| at.fault(&[], format!("its digest could not be computed: {error}")))?;
    Ok(Destination {
        version: Arc::new(version),
        id: one.id,
        name: one.name,
        tenant: one.tenant,
        tenant_name: one.tenant_name,
        shared_names: one.shared_names,
        access,
        password_methods,
        endpoint,
        settings: settings.into_iter().collect(),
        rules,
        signing,
        inputs: JobInputs::default(),
        manifest_spellings: shared.spellings.clone(),
        queries: queries.keys().cloned().collect(),
        digests,
        source: Arc::new(
            waybill_source::in_time_zone(
                waybill_source::one_for_each_build(Queries::new(one.tenant, queries), opens_one_query(shared.manifest)),
                time_zone,
            )
            .without_tenant(unfiltered)
            .within(shared.manifest.limits.build()),
        ),
        meter: None,
        ready: None,
    })
}

fn database(query: &WrittenQuery, directory: &Path) -> Result<Database, String> {
    let given = [
        query.url.clone().map(Database::Url),
        query.url_file.as_ref().map(|path| Database::UrlFile(directory.join(path))),
        query.url_env.clone().map(Database::UrlEnv),
    ];
    let mut given = given.into_iter().flatten();
    match (given.next(), given.next()) {
        (Some(Database::Url(url)), None) if carries_password(&url) => Err(
            "has a password in its url: move the url into a file that only the service can read and set url_file, or use an environment variable with url_env".to_owned(),
        ),
        (Some(Database::Url(url)), None) if !["postgres://", "postgresql://"].iter().any(|scheme| url.trim().starts_with(scheme)) => Err("has a url that does not begin with postgres://; only PostgreSQL can be queried".to_owned()),
        (Some(database), None) => Ok(database),
        (None, _) => Err("has no database: set one of url_env, url_file, url".to_owned()),
        (Some(_), Some(_)) => Err("has more than one database: keep one of url_env, url_file, url".to_owned()),
    }
}

/// True if a database's address has a password in it.
pub fn carries_password(url: &str) -> bool {
    let after_scheme = url.split_once("://").map_or(url, |(_, rest)| rest);
    let authority = after_scheme.split(['/', '?']).next().unwrap_or("");
    let in_user = authority.rsplit_once('@').is_some_and(|(user, _)| user.contains(':'));
    in_user || url.contains("password=")
}

/// What the settings digest covers. Secrets are references and stay out: a rotated key is not another destination.
#[derive(Serialize)]
struct Digested<'a> {
    name: &'a str,
    tenant: Uuid,
    #[serde(flatten)]
    endpoint: endpoint::Digested<'a>,
    names: [String; 2],
    settings: &'a BTreeMap<String, String>,
    queries: BTreeMap<&'a str, &'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    time_zone: Option<&'a str>,
}

fn digests(
    shared: &Shared<'_>,
    name: &str,
    tenant: Uuid,
    endpoint: &Endpoint,
    settings: &BTreeMap<String, String>,
    queries: &BTreeMap<String, Query>,
    time_zone: Option<&str>,
) -> Result<Digests, serde_json::Error> {
    let manifest = shared.manifest;
    let digested = Digested {
        time_zone,
        name,
        tenant,
        endpoint: endpoint::Digested::of(endpoint),
        names: [manifest.names.final_name.to_string(), manifest.names.temporary.to_string()],
        settings,
        queries: queries.iter().map(|(name, query)| (name.as_str(), query.sql.as_str())).collect(),
    };
    Ok(Digests {
        builder: shared.builder.to_string(),
        destination: shared.destination.to_string(),
        manifest: manifest.sha256.to_string(),
        settings: canonical_digest(&digested)?,
        contract: canonical_digest(&manifest.contract)?,
        checked: check_digest::digest(manifest, endpoint)?,
    })
}

/// Runs one of a destination's queries, as a builder would.
pub async fn open_query(
    destination: &Destination,
    name: &str,
    parameters: &[(String, String)],
) -> Result<Box<dyn waybill_source::Rows>, waybill_source::SourceError> {
    destination.source.open(name, parameters).await
}

/// What a check of the destination's server has to try.
pub fn check_plan(manifest: &Manifest, destination: &Destination) -> waybill_remote::CheckPlan {
    let fixed_folder = |name: &str| {
        Some(name.rsplit_once('/').unwrap_or_default().0.to_owned()).filter(|folder| !folder.contains(['{', '*']))
    };
    let (final_name, contract) = (manifest.names.final_name.to_string(), &manifest.contract);
    let may_make = ["yes", "true"].into_iter().any(|word| destination.says("make_directories", word));
    let folders = waybill_remote::Folders {
        of_temporaries: fixed_folder(&manifest.names.temporary.to_string().replace("{final}", &final_name)),
        of_finals: fixed_folder(&final_name)
            .filter(|_| !contract.exclusive_create && contract.whole_at_close.is_none()),
        may_make,
        // Another plugin may make it without any setting.
        must_exist: !may_make && !contract.is_hidden() && builtin_of(&manifest.destination).is_some(),
    };
    waybill_remote::CheckPlan {
        answers: manifest.answers_folders(),
        folders,
        wait_before_publish: contract.wait_before_publish.unwrap_or_default(),
    }
}

fn opens_one_query(manifest: &Manifest) -> bool {
    crate::builtin_of(&manifest.builder)
        .is_some_and(|builtin| ["csv", "xml", "json-lines", "fixed-width", "openpgp"].contains(&builtin.name))
}

#[cfg(test)]
mod tests;
