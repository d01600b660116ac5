//! The files of a new partner's bundle. Whatever a person typed goes into them as a TOML value.

use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use anyhow::Context as _;
use toml::{Table, Value};
use uuid::Uuid;

use super::access::Entries;
use super::contract::Answers;
use super::query::{ADDRESS_FILE, Query};
use super::tenant::ChosenTenant;
use crate::cli::arguments::pair;

/// The built-in builders, each with the ending of its files.
const FORMATS: [(&str, &str); 6] = [
    ("csv", "csv"),
    ("fixed-width", "txt"),
    ("json-lines", "jsonl"),
    ("xml", "xml"),
    ("openpgp", "csv"),
    ("file", "dat"),
];

#[derive(Debug, clap::Args)]
pub(super) struct FileOptions {
    /// The built-in builder.
    #[arg(long, default_value = "csv", value_parser = FORMATS.map(|(name, _)| name))]
    pub format: String,
    /// The file's name, with {key} for the delivery key and, if wanted, {date} [default: NAME-{date}-{key}.csv].
    #[arg(long, value_name = "NAME", value_parser = file_name)]
    file_name: Option<String>,
    /// Its name during the upload, with {attempt} in it. It must be one that the partner ignores.
    #[arg(long, value_name = "NAME", default_value = ".{attempt}.part")]
    temporary_name: String,
    /// A setting of the builder, such as `delimiter=;`. Repeat for several.
    #[arg(long = "option", value_name = "NAME=VALUE", value_parser = pair)]
    options: Vec<(String, String)>,
}

/// Everything that was answered.
pub(super) struct Draft {
    pub name: String,
    pub id: Uuid,
    pub tenant: ChosenTenant,
    pub endpoint: Entries,
    /// None for finished files.
    pub query: Option<Query>,
    pub file: FileOptions,
    pub contract: Answers,
}

impl FileOptions {
    pub fn option(&self, name: &str) -> Option<&str> {
        self.options.iter().rfind(|(its, _)| its == name).map(|(_, value)| value.as_str())
    }

    pub fn ending(&self) -> &'static str {
        FORMATS.iter().find(|(name, _)| *name == self.format).map_or("", |(_, ending)| ending)
    }
}

impl Draft {
    pub fn parameters(&self) -> impl Iterator<Item = &str> {
        self.query.iter().flat_map(Query::parameters)
    }

    /// The setting that makes each file's name.
    pub fn file_name(&self) -> String {
        let gzip = if self.file.option("compress") == Some("gzip") { ".gz" } else { "" };
        let pgp = if self.file.option("recipients").is_some() { ".pgp" } else { "" };
        self.file
            .file_name
            .clone()
            .unwrap_or_else(|| format!("{}-{{date}}-{{key}}.{}{gzip}{pgp}", self.name, self.file.ending()))
    }

    pub fn write(&self, bundle: &Path) -> anyhow::Result<()> {
        write_file(&bundle.join("partner.toml"), &self.manifest(), SHARED)?;
        write_file(&bundle.join("destinations.toml"), &self.destinations(), SHARED)?;
        if let Some(address) = self.query.as_ref().and_then(|query| query.secret_address.as_ref()) {
            write_file(&bundle.join(ADDRESS_FILE), address, 0o600)?;
            write_file(&bundle.join(".gitignore"), &format!("/{ADDRESS_FILE}\n"), SHARED)?;
        }
        Ok(())
    }

    fn manifest(&self) -> String {
        let mut options: Table =
            self.file.options.iter().map(|(name, value)| (name.clone(), value.as_str().into())).collect();
        options.insert("name".to_owned(), self.file_name().into());
        options.extend(self.contract.done_file.clone().map(|name| ("done_file".to_owned(), name.into())));
        format!(
            include_str!("partner.toml.in"),
            partner = self.name,
            format = self.file.format,
            pattern = Value::from(self.file_name().replace("{date}", "*")),
            temporary = Value::from(self.file.temporary_name.as_str()),
            contract = self.contract.toml(),
            options = options
        )
    }

    fn destinations(&self) -> String {
        let lines = |entries: Entries| {
            entries.iter().map(|(key, value)| format!("{key} = {value}")).collect::<Vec<_>>().join("\n")
        };
        let mut entry: Entries = vec![
            ("id", self.id.to_string().into()),
            ("name", self.name.as_str().into()),
            ("tenant", self.tenant.id.to_string().into()),
        ];
        entry.extend(self.tenant.name.clone().map(|name| ("tenant_name", name.into())));
        entry.extend(self.endpoint.clone());
        let query = self.query.as_ref().map(|query| {
            let mut entries = vec![query.database.clone(), ("sql", query.sql.as_str().into())];
            entries.extend(query.all_rows.then(|| ("all_rows", true.into())));
            format!("[destination.queries.rows]\n{}\n\n", lines(entries))
        });
        format!(
            "# Where the files go, and where their rows come from. The ids never change; secrets are only named here.\n\n\
             [[destination]]\n{}\n\n{}\
             [destination.rules]\n# A job with any other parameter is rejected.\nscope = {}\n",
            lines(entry),
            query.unwrap_or_default(),
            Value::from(self.parameters().collect::<Vec<_>>())
        )
    }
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

fn file_name(text: &str) -> Result<String, &'static str> {
    if !text.contains("{key}") {
        return Err("it needs {key}, so that each delivery has a name of its own");
    }
    if text.replace("{key}", "").replace("{date}", "").contains(['{', '}', '*', '/']) {
        return Err("it can have only the placeholders {key} and {date}, and no folder: that belongs in --to");
    }
    Ok(text.to_owned())
}
