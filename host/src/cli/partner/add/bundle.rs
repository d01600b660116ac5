//! The files of a new partner's bundle. Whatever a person typed goes into them as a TOML value.

use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use tempfile::TempDir;
use toml::{Table, Value};
use uuid::Uuid;
use waybill_bundle::Manifest;
use waybill_plugin::{Destination, examine};
use waybill_remote::sftp::KeyPair;
use waybill_rules::environment::Environment;
use waybill_source::Dialect;

use super::access::Entries;
use super::contract::Answers;
use super::endpoint::KEY_FILE;
use super::file::FileOptions;
use super::keeping::KeepingOptions;
use super::query::Query;
use super::schedule::ScheduleOptions;
use super::tenant::ChosenTenant;
use crate::cli::arguments::UsageError;

/// The bundle's copy of the partner's public key.
const PUBLIC_KEY_FILE: &str = "recipients.asc";

/// What a destination without a schedule gets in its place.
const EXPECTED: &str = "\n# If another program creates the jobs, say by when one is due, so that a missing file is noticed:\n\
                        # [destination.expected]\n# cron = \"0 6 * * MON-FRI\"\n";

/// Everything that was answered so far.
pub(super) struct Draft {
    pub name: String,
    pub id: Uuid,
    pub tenant: ChosenTenant,
    pub environment: Option<Environment>,
    pub endpoint: Entries,
    /// The `[api]` of the manifest, if the address is an API's.
    pub api: Option<String>,
    pub new_key: Option<KeyPair>,
    /// None for finished files.
    pub query: Option<Query>,
    pub file: FileOptions,
    pub schedule: ScheduleOptions,
    pub contract: Answers,
    pub keeping: KeepingOptions,
}

/// A draft, written under a hidden name that hosts ignore, and read back as a host would read it. Dropping it removes it.
pub(super) struct Staged {
    pub path: PathBuf,
    pub manifest: Manifest,
    pub destination: Destination,
    _hidden: TempDir,
}

/// How much of a draft is written. An answer that is checked early must not fail because of one that comes later.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Extent {
    /// The server, the query and the format.
    Content,
    /// Also the file's name and the contract.
    Names,
    Whole,
}

impl Draft {
    /// The parameters that the query and the file's name need.
    pub fn parameters(&self) -> std::collections::BTreeSet<String> {
        let of_name = waybill_rules::name_values::parameters_in(&self.file_name());
        self.query.iter().flat_map(Query::parameters).map(str::to_owned).chain(of_name).collect()
    }

    /// Set if the rows are payments.
    pub fn currency(&self) -> Option<&'static str> {
        self.file.example()?.currency
    }

    /// The setting that makes each file's name.
    pub fn file_name(&self) -> String {
        self.file.name(&self.name)
    }

    /// Like [`Self::file_name`], but a stand-in if the extent leaves the name out.
    pub fn file_name_within(&self, extent: Extent) -> String {
        if extent < Extent::Names { "{key}.dat".to_owned() } else { self.file_name() }
    }

    /// Says what the partner will get, with a line for each fact.
    pub fn summary(&self) -> String {
        let encrypted = if self.file.encrypts() { "yes, with OpenPGP" } else { "no" };
        let mut text = format!("  files     {}\n  encrypted {encrypted}\n", self.file_name());
        if let Some(query) = &self.query {
            text.extend(query.address_file.as_ref().map(|file| file.summary() + "\n"));
            text += &format!("  rows      {}\n", query.which_rows());
        }
        text
    }

    pub fn stage(&self, partners: &Path, extent: Extent) -> anyhow::Result<Staged> {
        let hidden =
            tempfile::Builder::new().prefix(".new-").tempdir_in(partners).with_context(|| cannot_write(partners))?;
        let path = hidden.path().join(&self.name);
        self.write(&path, extent)?;
        let mut examined = examine(&path, true)?;
        if let Some(problem) = examined.problems.first() {
            return Err(UsageError(format!("these settings would create an invalid bundle: {problem}")).into());
        }
        let (manifest, destination) =
            examined.manifest.zip(examined.destinations.pop()).context("the new bundle has no destination")?;
        Ok(Staged { path, manifest, destination, _hidden: hidden })
    }

    fn write(&self, bundle: &Path, extent: Extent) -> anyhow::Result<()> {
        write_file(&bundle.join("partner.toml"), &self.manifest(extent), SHARED)?;
        write_file(&bundle.join("destinations.toml"), &self.destinations(extent), SHARED)?;
        if let Some(example) = self.file.example() {
            for (name, text) in example.files(&self.name, &self.file.options)? {
                write_file(&bundle.join(name), &text, SHARED)?;
            }
        }
        if let Some(key) = &self.file.public_key {
            write_file(&bundle.join(PUBLIC_KEY_FILE), key, SHARED)?;
        }
        if let Some(key) = &self.new_key {
            write_file(&bundle.join(KEY_FILE), &key.private, 0o600)?;
            write_file(&bundle.join(".gitignore"), &format!("/{KEY_FILE}\n"), SHARED)?;
            write_file(&bundle.join(format!("{KEY_FILE}.pub")), &format!("{}\n", key.public), SHARED)?;
        }
        Ok(())
    }

    fn manifest(&self, extent: Extent) -> String {
        let (name, has_names) = (self.file_name_within(extent), extent >= Extent::Names);
        let mut options: Table = self.file.settings().map(|(name, value)| (name.to_owned(), value.into())).collect();
        options.insert("name".to_owned(), name.as_str().into());
        let done_file = self.contract.done_file.clone().filter(|_| has_names);
        options.extend(done_file.map(|name| ("done_file".to_owned(), name.into())));
        let mut contract = if has_names { self.contract.toml() } else { "[contract]".to_owned() };
        if self.currency().is_some() {
            let skip = "[contract]\n# A file without payments is not valid.\nempty = \"skip\"";
            contract = contract.replacen("[contract]", skip, 1);
        }
        let (destination, temporary, contract) = match &self.api {
            None => (
                "# This plugin also delivers to directories and buckets.\nbuiltin = \"sftp\"",
                format!(
                    "[names]\n# A file has this name while it is uploaded. The partner must ignore it.\ntemporary = {}\n\n",
                    Value::from(self.file.temporary_name.as_str())
                ),
                contract,
            ),
            Some(routes) => {
                // The open questions are about a folder.
                let answered: Vec<&str> = contract.lines().filter(|line| !line.starts_with('#')).collect();
                ("builtin = \"https\"", String::new(), format!("{routes}\n{}\n", answered.join("\n")))
            }
        };
        format!(
            include_str!("partner.toml.in"),
            partner = self.name,
            format = self.file.format(),
            destination = destination,
            temporary = temporary,
            contract = contract,
            options = options
        ) + &self.further_tables()
    }

    /// The manifest's `[files]`, and the tables of an example.
    fn further_tables(&self) -> String {
        const FILES: &str = "\n[files]\n";
        let tables = self.file.example().map_or_default(|example| example.manifest_tables(&self.file.options));
        if self.file.public_key.is_none() {
            return tables;
        }
        let (before, after) = tables.split_once(FILES).unwrap_or((tables.as_str(), ""));
        format!(
            "{before}{FILES}# Each file is encrypted to these public keys.\nrecipients = \"{PUBLIC_KEY_FILE}\"\n{after}"
        )
    }

    fn destinations(&self, extent: Extent) -> String {
        let mut entry = identity(self.id, &self.name, &self.tenant, self.environment);
        entry.extend(self.schedule.time_zone.as_deref().map(|zone| ("time_zone", zone.into())));
        entry.extend(self.endpoint.clone());
        entry.extend(
            self.file.example().and_then(|example| example.calendar).map(|(name, _)| ("calendar.file", name.into())),
        );
        let mut withholds = false;
        let query = self.query.as_ref().map(|query| {
            let mut entries = vec![query.database.clone(), ("sql", query.sql.as_str().into())];
            entries.extend((query.dialect != Dialect::default()).then(|| ("dialect", query.dialect.name().into())));
            entries.extend(query.all_rows.then(|| ("all_rows", true.into())));
            if let Some((row_key, send)) = query.keyed.clone() {
                withholds = send != "all";
                entries.extend([("row_key", row_key.into()), ("send", send.into())]);
                entries.extend((!query.find_by.is_empty()).then(|| ("find_by", query.find_by.clone().into())));
                entries.extend(query.created().map(|column| ("created", column.into())));
                if let Some(currency) = self.currency().filter(|_| withholds) {
                    entries.extend(
                        [("amount", "amount"), ("currency", currency), ("bad_rows", "hold")]
                            .map(|(key, value)| (key, value.into())),
                    );
                }
            }
            format!("[destination.queries.rows]\n{}\n\n", lines(&entries))
        });
        let is_numbered =
            self.file.example().is_some() || waybill_rules::counting::is_numbered(&self.file_name_within(extent));
        let serial =
            if is_numbered { "# Files are numbered, and sent one at a time.\nserial = { first = 1 }\n" } else { "" };
        let files = if self.file.has_query() && self.file.takes_finished_files() {
            "# Whoever may create a job can upload a file, which is sent in place of the query's results.\nfiles = true\n"
        } else {
            ""
        };
        // A query with a lower bound or a creation time is balanced without a setting.
        let balance = match &self.query {
            Some(query)
                if query.begins_with_history() && !query.reads_delivered_until() && query.created().is_none() =>
            {
                "# A daily check compares the query's rows with those that were sent.\nbalance = \"90d\"\n"
            }
            _ => "",
        };
        let keeping = self.keeping.rules(!self.file.has_query());
        let schedule = self.schedule.entries().filter(|_| extent == Extent::Whole);
        let schedule = schedule.map(|entries| format!("\n[[destination.schedule]]\n{}\n", lines(&entries)));
        let schedule = schedule.unwrap_or_else(|| EXPECTED.to_owned());
        format!(
            "# Where the files go, and where their rows come from. Do not change the ids or put secrets in \
             this file.\n\n[[destination]]\n\
             {}\n\n{}[destination.rules]\n\
             # A job with any other parameter is rejected.\n\
             scope = {}\n{files}{balance}{serial}{keeping}{schedule}",
            lines(&entry),
            query.unwrap_or_default(),
            Value::from(Vec::from_iter(self.parameters()))
        )
    }
}

/// The first keys of a destination.
pub(super) fn identity(id: Uuid, name: &str, tenant: &ChosenTenant, environment: Option<Environment>) -> Entries {
    let mut entry: Entries =
        vec![("id", id.to_string().into()), ("name", name.into()), ("tenant", tenant.id.to_string().into())];
    entry.extend(tenant.name.clone().map(|name| ("tenant_name", name.into())));
    entry.extend(environment.map(|environment| ("environment", environment.name().into())));
    entry
}

pub(super) fn lines(entries: &[(&str, Value)]) -> String {
    entries.iter().map(|(key, value)| format!("{key} = {value}")).collect::<Vec<_>>().join("\n")
}

/// The mode of a file without secrets, before the umask.
pub(super) const SHARED: u32 = 0o666;

/// Writes a new file, and makes its folder.
pub(super) fn write_file(path: &Path, text: &str, mode: u32) -> anyhow::Result<()> {
    path.parent()
        .map_or(Ok(()), std::fs::create_dir_all)
        .and_then(|()| std::fs::File::options().write(true).create_new(true).mode(mode).open(path))
        .and_then(|mut file| file.write_all(text.as_bytes()))
        .with_context(|| format!("{} cannot be written", path.display()))
}

pub(super) fn cannot_write(partners: &Path) -> String {
    format!("the partners directory {} cannot be written to", partners.display())
}
