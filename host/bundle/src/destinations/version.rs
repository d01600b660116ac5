//! What a bundle says about one destination, in a form that hosts can compare and the audit can show.
//!
//! The description never holds a value that might be a secret. Free text (queries, settings, parameters) is replaced by
//! its digest, and so is a variable's name that does not look like one.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use serde_json::Value;
use waybill_rules::answers::AnswerRules;
use waybill_rules::calendar::DestinationCalendar;
use waybill_rules::counting::Counting;
use waybill_rules::environment::Environment;
use waybill_rules::expected::ExpectedFiles;
use waybill_rules::job::facts::Sha256;
use waybill_rules::keeping::KeepingRules;
use waybill_rules::rows::{DELIVERED_UNTIL, RowRules};
use waybill_source::{Dialect, Query};

use crate::destinations::check_digest::canonical_digest;
use crate::destinations::written::PrivateKey;
use crate::manifest::Manifest;
use crate::manifest::component_file::ComponentFile;
use crate::signatures::Signed;

/// The built-in builders that open exactly one query, and give it nothing but the job's scope.
pub const SINGLE_QUERY_BUILDERS: [&str; 6] = ["csv", "xml", "xlsx", "json-lines", "fixed-width", "openpgp"];

/// A longer value is cut, and followed by its digest.
const LONGEST_VALUE: usize = 120;

/// One version of a destination: the revision of `partner.toml`, the destination's entry, and the shared components that it
/// uses.
#[derive(Debug, Clone, Default)]
pub struct DestinationVersion {
    /// The comments and layout of the entry do not change it, nor does the version of this program.
    pub digest: String,
    /// The revision and the builders, as a job records them and a search names them: `revision:3 builder:0123456789ab`.
    /// Each signer follows, as in `signer:ada@example.com`, and then what identifies their signatures.
    pub built_by: String,
    /// The digest of the queries and of the settings that choose among them.
    pub query_digest: String,
    /// The names that the queries use, besides those that the host gives.
    pub parameters: Vec<String>,
    /// The parameters that every job without a finished file needs. `None` if the builder may supply them itself.
    pub required_parameters: Option<Vec<String>>,
    /// The required parameters that cannot be empty.
    pub typed_parameters: Vec<String>,
    /// The text of each query, by its name. It might hold a secret, so it is not stored in the database.
    pub query_texts: BTreeMap<String, String>,
    /// The parameters in the text of each query, apart from the tenant.
    pub query_parameters: BTreeMap<String, Vec<String>>,
    /// Each key of both files, such as `schedule.daily.cron`, with its value.
    pub description: BTreeMap<String, String>,
    /// The files that are expected while this is the active version.
    pub expected_files: Option<ExpectedFiles>,
    /// Its days off, for its names and templates. Its schedules and expected files have their own copies.
    pub calendar: Option<DestinationCalendar>,
    /// The rules for keeping and approving its files.
    pub keeping: KeepingRules,
    /// The queries that have a `row_key`.
    pub rows: RowRules,
    /// When its counter of serial numbers resets.
    pub counting: Counting,
    /// The smallest N of any `{serial:N}` in its settings and members.
    pub serial_digits: Option<u8>,
    /// The digest of all builders that are files of the bundle, if members have builders of their own.
    pub builders_digest: Option<String>,
    /// The names of the members, as `partner.toml` writes them.
    pub member_names: Vec<String>,
    /// The rules for fetching its answers and matching them to deliveries, for each reader.
    pub answers: Vec<AnswerRules>,
    pub decryption_key: Option<PrivateKey>,
    /// The digests of the readers that are files of the bundle.
    pub reader_digest: Option<String>,
    pub environment: Option<Environment>,
    /// The path in the bundle of the file that has the destination.
    pub file: String,
    /// Who has signed its bundle. It is set only where signatures are required.
    pub signed: Option<Signed>,
    /// The key and the value of each path that decides where files go, which server is trusted, or which database is read.
    pub(crate) trust_files: Vec<(String, String)>,
    /// Where the operator has written each setting, so that an error that a plugin finds can name its line.
    pub(crate) setting_offsets: BTreeMap<String, usize>,
}

/// What all destinations of a bundle share.
pub struct BundleFacts<'a> {
    pub manifest: &'a Manifest,
    /// The manifest's digests with LF and with CRLF line ends.
    pub spellings: Vec<String>,
    pub builder: Sha256,
    pub destination: Sha256,
    /// The digest of each reader of answers.
    pub readers: Vec<Sha256>,
    /// The digests of the members' builders that are not the bundle's own, by their files.
    pub member_builders: BTreeMap<String, Sha256>,
    /// Relative paths of secrets and addresses start here.
    pub directory: &'a Path,
}

impl BundleFacts<'_> {
    /// Adds the readers' components and keys to a description. Returns the digests of those components that are in the bundle.
    fn describe_readers(&self, description: &mut BTreeMap<String, String>) -> serde_json::Result<Option<String>> {
        let mut in_bundle = Vec::new();
        for (index, terms) in self.manifest.answers().iter().enumerate() {
            if let Some(digest) = self.readers.get(index).filter(|_| terms.reader.builtin().is_none()) {
                description.insert(of_reader("reader component", index), digest.to_string());
                in_bundle.extend(terms.reader.is_in_bundle().then(|| digest.to_string()));
            }
            if let Some(keys) = &terms.public_keys {
                let shown = format!("(digest {:.12})", canonical_digest(keys)?);
                description.insert(of_reader("keys that sign answers", index), shown);
            }
        }
        Ok((!in_bundle.is_empty()).then(|| in_bundle.join(" ")))
    }

    /// The digests of the wanted components.
    fn components(&self, is_wanted: fn(&ComponentFile) -> bool) -> Vec<Sha256> {
        let manifest = self.manifest;
        let reader = manifest.answers().iter().map(|answers| &answers.reader).zip(self.readers.iter().copied());
        let of_members =
            manifest.member_builders().into_iter().filter_map(|one| Some((one, *self.member_builders.get(&one.file)?)));
        let all = [(&manifest.builder, self.builder), (&manifest.destination, self.destination)];
        let all = all.into_iter().chain(reader).chain(of_members);
        all.filter(|(one, _)| is_wanted(one)).map(|(_, digest)| digest).collect()
    }

    /// What takes the place of a missing `revision`: a digest of `partner.toml`, its files and the bundle's own components.
    fn derived_revision(&self) -> serde_json::Result<Option<String>> {
        if self.manifest.is_numbered() {
            return Ok(None);
        }
        let digest = canonical_digest(&(&self.spellings, self.components(ComponentFile::is_in_bundle)))?;
        Ok(Some(format!("{digest:.16}")))
    }

    fn built_by(&self) -> serde_json::Result<String> {
        /// No more fit into an entry of the database's index.
        const MOST_BUILDERS: usize = 90;
        let revision = self.derived_revision()?.unwrap_or_else(|| self.manifest.revision.to_string());
        let builders = std::iter::once(&self.builder).chain(self.member_builders.values()).take(MOST_BUILDERS);
        let builders: Vec<_> = builders.map(ToString::to_string).map(|one| format!("builder:{one:.12}")).collect();
        Ok(format!("revision:{revision} {}", builders.join(" ")))
    }

    /// A shared component changes without a new revision, so the version has to cover it. A derived revision comes
    /// first, where the SQL function `revision_of` reads it.
    fn version_digest(&self, entry: &Value) -> serde_json::Result<String> {
        let (revision, components) = (self.manifest.revision, self.components(ComponentFile::is_shared));
        let digest = if components.is_empty() {
            canonical_digest(&(revision, entry))?
        } else {
            canonical_digest(&(revision, entry, components))?
        };
        Ok(self.derived_revision()?.into_iter().chain([digest]).collect::<Vec<_>>().join("-"))
    }
}

fn trust_files(entry: &Value) -> Vec<(String, String)> {
    let keys = ["/ca_file", "/known_hosts_file", "/jump/known_hosts_file", "/path"].into_iter();
    let own = keys.filter_map(|at| Some((at.rsplit('/').next()?, entry.pointer(at)?.as_str()?)));
    let queries = entry.get("queries").and_then(Value::as_object).into_iter().flatten();
    let url_files = queries.clone().filter_map(|(_, query)| Some(("url_file", query.get("url_file")?.as_str()?)));
    let parameters =
        queries.filter_map(|(_, query)| query.get("url")?.as_str()).flat_map(|url| url.split(['?', '&', ' ']));
    let of_sources = parameters.filter_map(|one| one.split_once('='));
    let of_sources = of_sources.filter(|(key, file)| ["sslrootcert", "ssl-ca"].contains(key) && *file != "system");
    own.chain(of_sources).chain(url_files).map(|(key, file)| (key.to_owned(), file.to_owned())).collect()
}

impl DestinationVersion {
    pub fn record_signers(&mut self, signed: &Signed) {
        self.built_by += &signed.provenance();
        self.signed = Some(signed.clone());
    }

    pub(crate) fn of(
        shared: &BundleFacts<'_>,
        entry: &toml::Table,
        settings: &BTreeMap<String, String>,
        queries: &BTreeMap<String, Query>,
        dialects: &BTreeMap<String, Dialect>,
        rows: RowRules,
    ) -> serde_json::Result<Self> {
        let manifest = shared.manifest;
        let mut entry = serde_json::to_value(entry)?;
        if let Some(schedules) = entry.get_mut("schedule") {
            *schedules = by_name(schedules);
        }
        let mut partner = serde_json::to_value(manifest)?;
        if let Some(partner) = partner.as_object_mut() {
            partner.remove("sha256");
            partner.extend(shared.derived_revision()?.map(|digest| ("revision".to_owned(), digest.into())));
            for (index, terms) in manifest.answers().iter().enumerate() {
                partner.insert(of_reader("answers", index), serde_json::to_value(terms)?);
            }
        }
        let mut values = BTreeMap::new();
        flatten("", &entry, &mut values);
        flatten("partner.toml", &partner, &mut values);
        let mut description = BTreeMap::new();
        for (key, value) in values {
            let shown = shown(&key, value, entry.get("id"))?;
            description.insert(key, shown);
        }
        for (key, file, digest) in [
            ("builder component", &manifest.builder, shared.builder),
            ("destination component", &manifest.destination, shared.destination),
        ] {
            description.extend(file.builtin().is_none().then(|| (key.to_owned(), digest.to_string())));
        }
        let reader_digest = shared.describe_readers(&mut description)?;
        let is_file =
            |name: &str| manifest.member_builders().iter().any(|one| one.file == name && one.builtin().is_none());
        let mut own_files: Vec<_> = shared.member_builders.iter().filter(|(name, _)| is_file(name)).collect();
        description
            .extend(own_files.iter().map(|(name, digest)| (format!("builder component {name}"), digest.to_string())));
        own_files.retain(|(name, _)| !name.starts_with(crate::shared_components::PREFIX));
        let builders = (manifest.builder.is_in_bundle().then_some(shared.builder), own_files);
        let texts: BTreeMap<_, _> = queries.iter().map(|(name, query)| (name, &query.sql)).collect();
        let dialect = |name: &str| dialects.get(name).copied().unwrap_or_default();
        let query_parameters: BTreeMap<String, Vec<String>> = (queries.iter())
            .map(|(name, query)| (name.clone(), dialect(name).parameters(&query.sql).map(str::to_owned).collect()))
            .collect();
        let parameters: BTreeSet<_> = query_parameters.values().flatten().map(String::as_str).collect();
        let reads = query_reads(manifest, settings);
        let known: Option<Vec<_>> =
            reads.iter().map(|read| Some((read.only_query(queries)?, dialect(read.query), read.parameters))).collect();
        let typed: BTreeSet<_> =
            known.iter().flatten().flat_map(|(one, dialect, _)| dialect.typed_parameters(&one.sql)).collect();
        let query_digest = if manifest.members().is_empty() {
            canonical_digest(&(&texts, settings.get("query"), settings.get("parameters")))?
        } else {
            canonical_digest(&(
                &texts,
                reads.iter().map(|read| (read.query, read.parameters)).collect::<BTreeSet<_>>(),
            ))?
        };
        let from_scope = |names: BTreeSet<&str>| -> Vec<String> {
            let is_bound = |name: &str| name == DELIVERED_UNTIL && !rows.queries.is_empty();
            names.into_iter().filter(|name| !name.is_empty() && !is_bound(name)).map(str::to_owned).collect()
        };
        Ok(Self {
            required_parameters: known.as_deref().map(|reads| from_scope(required_parameters(reads))),
            builders_digest: (!shared.member_builders.is_empty()).then(|| canonical_digest(&builders)).transpose()?,
            typed_parameters: from_scope(typed),
            query_texts: texts.iter().map(|(name, sql)| ((*name).clone(), (*sql).clone())).collect(),
            digest: shared.version_digest(&entry)?,
            built_by: shared.built_by()?,
            query_digest,
            member_names: manifest.members().iter().map(|member| member.name.as_str().to_owned()).collect(),
            parameters: from_scope(parameters),
            query_parameters,
            description,
            reader_digest,
            rows,
            trust_files: trust_files(&entry),
            serial_digits: super::counting::serial_digits(manifest, settings),
            ..Self::default()
        })
    }
}

impl DestinationVersion {
    /// True if any row may belong to any other, because it sends a set or filters several queries.
    pub fn has_related_rows(&self) -> bool {
        let filtered: Vec<_> = self.rows.queries.values().filter(|query| query.withholds()).collect();
        filtered.len() > 1 || (!self.member_names.is_empty() && filtered.iter().any(|query| !query.in_pieces))
    }
}

/// A query that a builder is told to read.
struct QueryRead<'a> {
    builder: &'a ComponentFile,
    query: &'a str,
    /// The setting `parameters`.
    parameters: Option<&'a String>,
}

impl QueryRead<'_> {
    /// The query, if the builder is known to read nothing else.
    fn only_query<'q>(&self, queries: &'q BTreeMap<String, Query>) -> Option<&'q Query> {
        queries
            .get(self.query)
            .filter(|_| self.builder.builtin().is_some_and(|one| SINGLE_QUERY_BUILDERS.contains(&one.name)))
    }
}

/// One entry for a single file, or one for each member with a query.
fn query_reads<'a>(manifest: &'a Manifest, settings: &'a BTreeMap<String, String>) -> Vec<QueryRead<'a>> {
    let parameters = settings.get("parameters");
    if manifest.members().is_empty() {
        let query = settings.get("query").map_or("rows", String::as_str);
        return vec![QueryRead { builder: &manifest.builder, query, parameters }];
    }
    let reads = manifest.members().iter().filter_map(|member| {
        let (data, own) = (member.data()?, member.options.get("parameters"));
        Some(QueryRead { builder: &data.builder, query: &data.query, parameters: own.or(parameters) })
    });
    reads.collect()
}

/// The builder fails if the scope lacks a parameter of its query, or one that the setting `parameters` names.
fn required_parameters<'a>(reads: &[(&'a Query, Dialect, Option<&'a String>)]) -> BTreeSet<&'a str> {
    let named = reads.iter().filter_map(|(_, _, names)| *names).flat_map(|names| names.split(',')).map(str::trim);
    reads.iter().flat_map(|(query, dialect, _)| dialect.parameters(&query.sql)).chain(named).collect()
}

/// The first reader's keys have no number, so that they stay the same when another is added.
fn of_reader(key: &str, index: usize) -> String {
    if index == 0 { key.to_owned() } else { format!("{key}[{}]", index + 1) }
}

/// Turns the list of schedules into a table, because their order means nothing.
fn by_name(schedules: &Value) -> Value {
    let named = schedules.as_array().into_iter().flatten().filter_map(|schedule| {
        let mut schedule = schedule.as_object()?.clone();
        Some((schedule.remove("name")?.as_str()?.to_owned(), Value::Object(schedule)))
    });
    Value::Object(named.collect())
}

fn flatten<'v>(path: &str, value: &'v Value, into: &mut BTreeMap<String, &'v Value>) {
    match value {
        Value::Null => {}
        Value::Object(table) => {
            for (key, value) in table {
                let key = key.escape_debug();
                flatten(&if path.is_empty() { key.to_string() } else { format!("{path}.{key}") }, value, into);
            }
        }
        _ => drop(into.insert(path.to_owned(), value)),
    }
}

/// The value as the audit may show it. Digests are salted with the destination's id, against precomputed tables.
fn shown(key: &str, value: &Value, destination: Option<&Value>) -> serde_json::Result<String> {
    let digest =
        || -> serde_json::Result<String> { Ok(format!("(digest {:.12})", canonical_digest(&(destination, value))?)) };
    let written = value.as_str().unwrap_or_default();
    let is_variable = written.bytes().all(|byte| byte.is_ascii_uppercase() || byte.is_ascii_digit() || byte == b'_');
    let may_be_secret = match key.split('.').collect::<Vec<_>>()[..] {
        ["settings" | "oauth_fields" | "oauth_headers", ..]
        | ["partner", "toml", "options", ..]
        | ["partner", "toml", "builder", "members"]
        | ["schedule", _, "scope", ..]
        | ["queries", .., "sql" | "url"] => true,
        ["partner", "toml", table, "options", ..] if table.starts_with("answers") => true,
        _ if key.ends_with("_env") => !is_variable,
        _ if key.ends_with("_file") => written.contains(['\n', ':']),
        _ => false,
    };
    if may_be_secret {
        return digest();
    }
    let text = value.to_string().replace("\"$__toml_private_datetime\":", "");
    Ok(if text.chars().count() > LONGEST_VALUE { format!("{text:.LONGEST_VALUE$}… {}", digest()?) } else { text })
}
