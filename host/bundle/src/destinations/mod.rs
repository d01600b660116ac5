//! Reads `destinations.toml`, in which the operator lists a partner's destinations. It only refers to secrets.
//!
//! `texts` reads the files, `list` finds the destinations in them, `shared` completes each, and this file checks it.
//!
//! No message about this document repeats a value, because someone may have pasted a secret into it.

mod answers;
pub(crate) mod calendar;
mod check_digest;
mod counting;
pub(crate) mod list;
mod members;
mod name_parameters;
pub(crate) mod outline;
mod pieces;
pub(crate) mod refused;
mod row_keys;
mod shared;
pub(crate) mod sharing;
pub(crate) mod texts;
mod transport_keys;
pub(crate) mod version;
pub(crate) mod written;
mod written_rules;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use serde::{Deserialize, Serialize};
use uuid::Uuid;
use waybill_remote::Account;
use waybill_rules::job::model::Digests;
use waybill_rules::placeholders::Calendar;
use waybill_rules::policy::DestinationRules;
use waybill_rules::rows::DELIVERED_UNTIL;
use waybill_source::{Database, Dialect, Query, SourceError};

use self::check_digest::canonical_digest;
use self::transport_keys::TransportKeys;
use self::version::{BundleFacts, DestinationVersion};
use self::written::{Position, PrivateKey, WrittenDestination, WrittenQuery};
use crate::document::{Document, DocumentError};

pub const FILE: &str = "destinations.toml";

/// One checked `[[destination]]`, joined with what the manifest says about all destinations.
#[derive(Debug, Clone)]
pub struct DestinationEntry {
    pub id: Uuid,
    pub name: String,
    pub tenant: Uuid,
    pub tenant_name: Option<String>,
    pub account: Account,
    /// Other accounts of its server see the same files under the same paths.
    pub shared_names: bool,
    /// The manifest's options, overridden by the operator's settings.
    pub settings: Vec<(String, String)>,
    pub rules: DestinationRules,
    pub queries: BTreeMap<String, Query>,
    /// The queries whose rows all belong to the tenant, so that they need no `:tenant`.
    pub unfiltered_queries: BTreeSet<String>,
    /// The time zone in which the queries run. Without one, they run in their database's own.
    pub time_zone: Option<String>,
    pub signing_key: Option<PrivateKey>,
    /// Where the password of its ZIP archives is stored.
    pub zip_password: Option<waybill_remote::SecretRef>,
    pub digests: Digests,
    /// The manifest's digests with LF and with CRLF line ends.
    pub manifest_spellings: Vec<String>,
    pub version: DestinationVersion,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Written {
    #[serde(rename = "destination")]
    destinations: Vec<WrittenDestination>,
}

/// The file as untyped tables, so that a destination's version covers every key.
#[derive(Deserialize)]
struct Entries {
    destination: Vec<toml::Table>,
}

/// Reads the only destination of a document.
fn read(document: &Document<'_>, shared: &BundleFacts<'_>) -> Result<DestinationEntry, DocumentError> {
    let at = Position { document };
    refuse_inline_secrets(&at)?;
    for table in ["settings", "queries", "rules", "expected", "calendar"] {
        document.is_one_table(&["destination", "0", table], "")?;
    }
    let (rest, mut transports) = transport_keys::separate(document)?;
    let (mut written, mut entries): (Written, Entries) = (document.read_part(rest)?, document.read()?);
    let Some(((one, transport), mut entry)) =
        written.destinations.pop().zip(transports.pop()).zip(entries.destination.pop())
    else {
        return Err(at.fault(&[], "a destination is a table; begin it with `[[destination]]`"));
    };
    // It decides where the destination is served and nothing about its files, so it is no part of the version.
    entry.remove("environment");
    let offset = |name: &String| Some((name.clone(), document.span(&["destination", "0", "settings", name])?.start));
    let own = (one.environment, one.settings.keys().filter_map(offset).collect());
    let mut read = destination(one, transport, &entry, &at, shared)?;
    (read.version.environment, read.version.setting_offsets) = own;
    Ok(read)
}

/// Keys under which people are likely to paste a secret.
const INLINE_SECRETS: &[&str] = &[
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
    "account_key",
    "sas_token",
];

fn refuse_inline_secrets(at: &Position<'_>) -> Result<(), DocumentError> {
    let Some(key) = INLINE_SECRETS.iter().find(|key| at.document.has(&["destination", "0", key])) else {
        return Ok(());
    };
    let what = format!(
        "`{key}` would put a secret into this file: put it into a separate file that only the service can read, and set key_file or password_file (for a key's passphrase, passphrase_file; for an API, token_file; for an object store, access_key_file and secret_key_file; for Azure, sas_token_file or account_key_file); or use an environment variable with key_env or password_env (access_key_env and secret_key_env)"
    );
    Err(at.fault(&[key], what))
}

fn destination(
    one: WrittenDestination,
    transport: TransportKeys<'_>,
    entry: &toml::Table,
    at: &Position<'_>,
    shared: &BundleFacts<'_>,
) -> Result<DestinationEntry, DocumentError> {
    if one.name.trim().is_empty() || one.name.chars().any(char::is_control) {
        return Err(at.fault(&["name"], "`name` must be a single line without tabs, and not empty"));
    }
    let usable = |name: &str| {
        (1..=64).contains(&name.chars().count()) && name.trim() == name && !name.contains(char::is_control)
    };
    if one.tenant_name.as_ref().is_some_and(|name| !usable(name) || name.parse::<Uuid>().is_ok()) {
        return Err(at.fault(
            &["tenant_name"],
            "`tenant_name` must be one line of 1 to 64 characters, without leading or trailing spaces, and must not \
             be a UUID",
        ));
    }
    let calendar = one.calendar.as_ref().map(|written| written.read(shared.directory)).transpose();
    let calendar = calendar.map_err(|(key, why)| at.fault(&["calendar", key], why))?;
    let entry = &calendar::with_dates(entry, calendar.as_ref());
    let (signing_key, mut rules) =
        (one.signing(at, shared.directory)?, one.all_rules(at, shared.manifest.names.key.as_ref(), calendar.as_ref())?);
    let zip_password = at.password(
        "zip_password",
        one.zip_password_file.as_deref(),
        one.zip_password_env.as_deref(),
        shared.directory,
    )?;
    let expected_files = one.expected_files(at, calendar.as_ref())?;
    let keeping = one.rules.keeping().map_err(|(key, why)| at.fault(&["rules", key], why))?;
    // Serial numbers imply delivery in order, except for pieces, whose numbers are unique but arrive in any order.
    rules.in_order |= rules.serial.is_some() && shared.manifest.pieces().is_none();
    let mut rows = row_keys::read(&one, shared.manifest, &mut rules, at)?;
    pieces::apply(shared.manifest, &rules, keeping, one.rules.counting(), &mut rows, at)?;
    let mut answers = answers::rules(&one, shared, &rows, rules.serial.is_some(), at)?;
    let decryption_key = answers::decryption_key(&one, shared, at)?;
    let counting = one.rules.counting();
    let time_zone = one.time_zone.clone().map(String::from);
    let account = transport.read(at, shared.directory, shared.manifest)?;
    for reader in answers.iter_mut().filter(|_| shared.manifest.api().is_none()) {
        reader.root = Some(answers::root_of(&account));
    }
    let unfiltered_queries =
        one.queries.iter().filter(|(_, query)| query.all_rows).map(|(name, _)| name.clone()).collect();
    let dialects = one.queries.iter().map(|(name, query)| (name.clone(), query.dialect())).collect();
    let mut queries = BTreeMap::new();
    for (name, query) in one.queries {
        let path = ["queries", name.as_str()];
        check_sql(&query).map_err(|what| at.fault(&["queries", &name, "sql"], format!("query {name:?}: {what}")))?;
        let database =
            database(&query, shared.directory).map_err(|what| at.fault(&path, format!("query {name:?} {what}")))?;
        queries.insert(name, Query { sql: query.sql, database });
    }
    let mut settings = shared.manifest.options.clone();
    settings.extend(one.settings);
    transport_keys::check_set(shared.manifest, &settings, at)?;
    members::apply(shared.manifest, &settings, &queries, &mut rules, at)?;
    let reads_uploads = settings.get("upload").is_some_and(|word| word.trim().eq_ignore_ascii_case("input"));
    rules.refuses_new_files = rules.files.is_none() && !queries.is_empty() && !reads_uploads;
    if let Some(serial) = rules.serial {
        counting::check(serial.first, counting, shared.manifest, &settings)
            .map_err(|why| at.fault(&["rules", "serial"], why))?;
    }
    let mut version = DestinationVersion::of(shared, entry, &settings, &queries, &dialects, rows)
        .map_err(|error| at.fault(&[], format!("its digest could not be computed: {error}")))?;
    // Only in these cases is it certain that every job runs the queries with its scope.
    let needed: Vec<&str> = if !shared.manifest.members().is_empty() {
        version.required_parameters.iter().flatten().map(String::as_str).collect()
    } else if queries.len() == 1 && shared.manifest.builder.builtin().is_some() && !settings.contains_key("parameters")
    {
        version.parameters.iter().map(String::as_str).collect()
    } else {
        Vec::new()
    };
    for (index, schedule) in rules.schedules.iter().enumerate() {
        if let Some(name) = needed.iter().find(|name| schedule.parameters().all(|given| given != **name)) {
            let hint =
                if *name == DELIVERED_UNTIL { "; the host provides it only to a query with a `row_key`" } else { "" };
            return Err(at.fault(
                &["schedule", &index.to_string(), "name"],
                format!(
                    "the query needs :{name}, but this schedule gives only period_start, period_end and its `scope`{hint}"
                ),
            ));
        }
    }
    let of_names = name_parameters::needed(shared.manifest, &settings, &rules, at)?;
    if let Some(required) = &mut version.required_parameters {
        *required = required.drain(..).chain(of_names).collect::<BTreeSet<_>>().into_iter().collect();
    }
    let local_time = (time_zone.as_deref(), calendar.as_ref().map(|calendar| &calendar.days_off));
    let digests = digests(shared, &one.name, one.tenant, &account, &settings, &queries, local_time)
        .map_err(|error| at.fault(&[], format!("its digest could not be computed: {error}")))?;
    Ok(DestinationEntry {
        version: DestinationVersion { expected_files, calendar, keeping, counting, answers, decryption_key, ..version },
        id: one.id,
        name: one.name,
        tenant: one.tenant,
        tenant_name: one.tenant_name,
        shared_names: one.shared_names,
        account,
        settings: settings.into_iter().collect(),
        rules,
        signing_key,
        zip_password,
        manifest_spellings: shared.spellings.clone(),
        queries,
        unfiltered_queries,
        time_zone,
        digests,
    })
}

fn check_sql(query: &WrittenQuery) -> Result<(), String> {
    let check = |dialect: Dialect| match dialect.check(&query.sql) {
        Err(SourceError::NoTenant) if query.all_rows => Ok(()),
        checked => checked,
    };
    check(query.dialect()).map_err(|error| {
        let may_be_mysql = query.dialect.is_none() && query.url.is_none() && check(Dialect::Mysql).is_ok();
        let hint = if may_be_mysql { "; if its database is MySQL or MariaDB, add `dialect = \"mysql\"`" } else { "" };
        format!("{error}{hint}")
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
        (Some(Database::Url(url)), None) if Dialect::of_url(&url).is_none() => Err("has a url that does not begin with postgres:// or mysql://; only PostgreSQL, MySQL and MariaDB can be queried".to_owned()),
        (Some(Database::Url(_)), None) if query.dialect.is_some_and(|dialect| dialect != query.dialect()) => Err("has \
            a `dialect` that does not match its url; remove `dialect`".to_owned()),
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

/// What the settings digest covers. Secrets are left out, so that rotating a key does not change it.
#[derive(Serialize)]
struct Digested<'a> {
    name: &'a str,
    tenant: Uuid,
    #[serde(flatten)]
    endpoint: &'a serde_json::Value,
    names: [String; 2],
    settings: &'a BTreeMap<String, String>,
    queries: BTreeMap<&'a str, &'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    time_zone: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    calendar: Option<&'a Calendar>,
}

fn digests(
    shared: &BundleFacts<'_>,
    name: &str,
    tenant: Uuid,
    account: &Account,
    settings: &BTreeMap<String, String>,
    queries: &BTreeMap<String, Query>,
    (time_zone, calendar): (Option<&str>, Option<&Calendar>),
) -> Result<Digests, serde_json::Error> {
    let manifest = shared.manifest;
    let digested = Digested {
        time_zone,
        calendar,
        name,
        tenant,
        endpoint: &account.facts().digested,
        names: [manifest.names.final_name.to_string(), manifest.names.temporary.to_string()],
        settings,
        queries: queries.iter().map(|(name, query)| (name.as_str(), query.sql.as_str())).collect(),
    };
    Ok(Digests {
        builder: if shared.member_builders.is_empty() {
            shared.builder.to_string()
        } else {
            canonical_digest(&(shared.builder, &shared.member_builders))?
        },
        destination: shared.destination.to_string(),
        manifest: manifest.sha256.to_string(),
        settings: canonical_digest(&digested)?,
        contract: canonical_digest(&manifest.contract)?,
        checked: check_digest::digest(manifest, account)?,
    })
}

#[cfg(test)]
mod tests;
