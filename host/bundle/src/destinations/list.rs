//! Finds the destinations in a bundle's files, and reads each separately, so that an error in one does not affect the
//! others.

use std::collections::{BTreeSet, HashMap};
use std::path::Path;

use uuid::Uuid;
use waybill_rules::environment::Environment;

use super::refused::RefusedDestination;
use super::shared::{self, SharedKeys};
use super::texts::{DestinationTexts, FOLDER, fault_in};
use super::version::BundleFacts;
use super::written::Position;
use super::{DestinationEntry, FILE};
use crate::document::{Document, DocumentError, SHARED_OFFSET, unknown_key};
use crate::error::BundleFault;

const SOURCE_KEYS: [&str; 3] = ["url", "url_file", "url_env"];

/// The facts from Waybill's database that decide which destinations of a bundle are loaded.
#[derive(Debug, Clone, Default)]
pub struct DatabaseFacts {
    pub environment: Option<Environment>,
    /// The stored tenant and name of each destination. They distinguish an original from a copy with the same id.
    pub names: HashMap<Uuid, (Uuid, String)>,
}

/// The destinations of a bundle. Those of other environments are in neither list.
#[derive(Debug, Default)]
pub struct DestinationList {
    pub entries: Vec<DestinationEntry>,
    pub refused: Vec<RefusedDestination>,
}

/// Reads the destinations of the environment of `database`, or those of all environments if it is `None`. It fails only if
/// `destinations.toml` as a whole cannot be read.
pub fn parse(
    texts: &DestinationTexts,
    bundle: &BundleFacts<'_>,
    database: Option<&DatabaseFacts>,
) -> Result<DestinationList, DocumentError> {
    let FoundEntries { mut all, mut refused, shared_tenant } = find(texts)?;
    let here = database.and_then(|database| database.environment);
    all.retain(|one| one.environment().ok().flatten().zip(here).is_none_or(|(own, here)| own == here));
    let mut by_id: HashMap<Uuid, Vec<&FoundEntry<'_>>> = HashMap::new();
    let mut tenants: HashMap<_, BTreeSet<Uuid>> = HashMap::new();
    for one in &all {
        if let Some(id) = one.uuid("id") {
            by_id.entry(id).or_default().push(one);
        }
        for query in one.shared_unfiltered_queries() {
            tenants.entry((one.counts_for(), query)).or_default().extend(one.uuid("tenant"));
        }
    }
    let read = |one: &FoundEntry<'_>| {
        let environment = one.environment()?;
        let mut entry = super::read(&one.document, bundle)?;
        one.file.clone_into(&mut entry.version.file);
        database.map_or(Ok(()), |database| one.check_environment(environment, database.environment))?;
        one.check_id(entry.id, by_id.get(&entry.id).map_or(&[], Vec::as_slice), database)?;
        for query in one.shared_unfiltered_queries() {
            let has_rival = tenants.get(&(one.counts_for(), query)).is_some_and(|all| all.len() > 1);
            let is_another_tenants = shared_tenant.is_some() && !one.has_own_source(query.0);
            if shared_tenant != Some(entry.tenant) && (has_rival || is_another_tenants) {
                return Err(one.rows_of_another_tenant(query.0));
            }
        }
        Ok(entry)
    };
    let mut entries = Vec::new();
    for one in &all {
        match read(one) {
            Ok(entry) => entries.push(entry),
            Err(error) => refused.push(one.refused(error)),
        }
    }
    Ok(DestinationList { entries, refused })
}

/// The id and name of the tenant of each destination in a bundle, as far as they can be read.
pub fn declared_tenants(directory: &Path) -> Vec<(Uuid, Option<String>)> {
    let Ok(texts) = DestinationTexts::read(directory) else { return Vec::new() };
    let all = find(&texts).into_iter().flat_map(|found| found.all);
    all.filter_map(|one| Some((one.uuid("tenant")?, one.text("tenant_name").map(str::to_owned)))).collect()
}

struct FoundEntries<'t> {
    all: Vec<FoundEntry<'t>>,
    /// The files that cannot be read.
    refused: Vec<RefusedDestination>,
    shared_tenant: Option<Uuid>,
}

/// One `[[destination]]` with the shared keys, not yet checked.
struct FoundEntry<'t> {
    file: &'t str,
    document: Document<'t>,
}

fn find(texts: &DestinationTexts) -> Result<FoundEntries<'_>, DocumentError> {
    let main = Document::parse(FILE, &texts.main, false)?;
    let shared = SharedKeys::read(&main, &texts.main)?;
    let (mut all, mut refused) = (entries_of(FILE, &main, &shared, !texts.others.is_empty())?, Vec::new());
    for (file, text) in &texts.others {
        let entries = text.as_ref().map_err(BundleFault::clone).and_then(|text| {
            let document = Document::parse(FOLDER, text, false);
            document.and_then(|one| entries_of(file, &one, &shared, false)).map_err(|error| fault_in(file, error))
        });
        match entries {
            Ok(entries) => all.extend(entries),
            Err(fault) => {
                refused.push(RefusedDestination { id: None, tenant: None, name: None, file: file.clone(), fault });
            }
        }
    }
    Ok(FoundEntries { all, refused, shared_tenant: shared.tenant() })
}

fn entries_of<'t>(
    file: &'t str,
    document: &Document<'t>,
    shared: &SharedKeys<'t>,
    may_be_empty: bool,
) -> Result<Vec<FoundEntry<'t>>, DocumentError> {
    if document.has(&["id"]) {
        return Err(document.fault(&["id"], "a destination's keys belong below the line `[[destination]]`; add it"));
    }
    for key in document.table().keys() {
        let key: &str = key.get_ref();
        match key {
            shared::TABLE if file != FILE => return Err(document.fault(&[key], format!("[shared] belongs in {FILE}"))),
            shared::TABLE | "destination" => {}
            _ => return Err(document.fault(&[key], unknown_key(key, &["destination", shared::TABLE]))),
        }
    }
    let fault = |what: &str| Err(document.fault(&["destination"], what));
    match document.table().get("destination").map(|list| list.get_ref().as_array()) {
        Some(Some(list)) if !list.is_empty() => {
            Ok(list.iter().map(|entry| FoundEntry { file, document: shared.complete(document, entry) }).collect())
        }
        Some(None) => fault("each destination begins with `[[destination]]`, in double brackets"),
        _ if may_be_empty => Ok(Vec::new()),
        Some(Some(_)) => fault("there are no destinations; add a [[destination]]"),
        None => fault("the key `destination` is missing; add a [[destination]]"),
    }
}

impl FoundEntry<'_> {
    fn text(&self, key: &str) -> Option<&str> {
        self.document.text_at(&["destination", "0", key])
    }

    fn uuid(&self, key: &str) -> Option<Uuid> {
        self.text(key)?.parse().ok()
    }

    fn fault(&self, key: &str, what: String) -> DocumentError {
        Position { document: &self.document }.fault(&[key], what)
    }

    fn environment(&self) -> Result<Option<Environment>, DocumentError> {
        let named = self.text("environment").map(str::parse::<Environment>).transpose();
        named.map_err(|unknown| self.fault("environment", unknown.to_string()))
    }

    fn counts_for(&self) -> Environment {
        Environment::or_production(self.environment().ok().flatten())
    }

    fn check_environment(&self, own: Option<Environment>, here: Option<Environment>) -> Result<(), DocumentError> {
        let what = match here {
            _ if Environment::takes(here, own) => return Ok(()),
            Some(here) => format!(
                "this database is for {here}, and a destination without an `environment` may be a real partner; add `environment = \"production\"` if it is, and otherwise `environment = \"{here}\"`"
            ),
            None => "this destination has an `environment`, but the database has none; set it with `waybill migrate \
                --environment NAME`"
                .to_owned(),
        };
        Err(self.fault("environment", what))
    }

    /// Refuses an entry that shares its id with others, unless it is the only one with the tenant and name that the
    /// database has for that id. The order of the files must not decide who gets a destination's rows.
    fn check_id(&self, id: Uuid, holders: &[&Self], database: Option<&DatabaseFacts>) -> Result<(), DocumentError> {
        let mut others = holders.iter().filter(|other| !std::ptr::eq(**other, self)).peekable();
        let Some(file) = others.peek().map(|other| other.file) else { return Ok(()) };
        let on_record = database.and_then(|database| database.names.get(&id));
        let is_on_record = |one: &Self| {
            on_record
                .is_some_and(|(tenant, name)| one.uuid("tenant") == Some(*tenant) && one.text("name") == Some(name))
        };
        if is_on_record(self) && !others.any(|other| is_on_record(other)) {
            return Ok(());
        }
        let what = format!(
            "the id {id} is already used by another destination, in {file}; give each its own, and leave this id to the older one"
        );
        Err(self.fault("id", what))
    }

    /// The name and the database of each query that has its `all_rows` and its text from `[shared]`.
    fn shared_unfiltered_queries(&self) -> Vec<(&str, [Option<&str>; 3])> {
        let queries = self.document.value_at(&["destination", "0", "queries"]).and_then(|all| all.get_ref().as_table());
        let unfiltered = queries.into_iter().flatten().filter(|(_, query)| {
            let shared = |key: &str| query.get_ref().get(key).filter(|value| value.span().start >= SHARED_OFFSET);
            shared("sql").is_some() && shared("all_rows").is_some_and(|all| all.get_ref().as_bool() == Some(true))
        });
        let source =
            |name: &str| SOURCE_KEYS.map(|key| self.document.text_at(&["destination", "0", "queries", name, key]));
        unfiltered.map(|(name, _)| (&**name.get_ref(), source(name.get_ref()))).collect()
    }

    fn has_own_source(&self, query: &str) -> bool {
        let mut values =
            SOURCE_KEYS.iter().filter_map(|key| self.document.value_at(&["destination", "0", "queries", query, key]));
        values.any(|value| value.span().start < SHARED_OFFSET)
    }

    /// The error for a second tenant that inherits `all_rows`. That setting states that all rows belong to one tenant.
    fn rows_of_another_tenant(&self, query: &str) -> DocumentError {
        let what = format!(
            "the shared query {query:?} has `all_rows`, so several tenants would get the same rows; let it use :tenant instead, or give this destination its own database. If this tenant may see all those rows, write `all_rows = true` under [destination.queries.{query}]"
        );
        self.fault("tenant", what)
    }

    fn refused(&self, error: DocumentError) -> RefusedDestination {
        RefusedDestination {
            id: self.uuid("id"),
            tenant: self.uuid("tenant"),
            name: self.text("name").map(|name| name.chars().take(200).collect()),
            file: self.file.to_owned(),
            fault: fault_in(self.file, error),
        }
    }
}

#[cfg(test)]
mod tests;
