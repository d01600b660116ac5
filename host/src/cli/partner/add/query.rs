//! Where a new partner's rows come from.

use std::collections::BTreeSet;
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::bail;
use toml::Value;
use waybill_bundle::carries_password;
use waybill_operations::{Message, OperationError};
use waybill_plugin::Destination;
use waybill_rules::job::remedy::Remedy;
use waybill_rules::rows::DELIVERED_UNTIL;
use waybill_service::app;
use waybill_service::config::Config;
use waybill_source::{Column, Database, Dialect, Layout, SourceError, key_columns, repeated_name};

use super::access::absolute;
use super::address_file::AddressFile;
use super::example::Example;
use super::prompt::{Prompt, any_text, existing_file, yes_or_no};
use super::proposal::{WholeTable, creation_column, table_name};
use crate::cli::arguments::UsageError;

pub(super) const NOT_WRITTEN: &str = "\nNo bundle was written.";
const KEY_QUESTION: &str = "Which columns identify a row? (such as id, or order_id, line)";
pub(super) const DESCRIBE_WITHIN: Duration = Duration::from_secs(20);
/// This is half of the size that `destinations.toml` may have.
const LONGEST_QUERY_BYTES: u64 = 512 << 10;

#[derive(Debug, clap::Args)]
pub(super) struct QueryOptions {
    /// The database: `postgres://USER@HOST/NAME` or `mysql://USER@HOST/NAME`.
    ///
    /// Use `mysql://` for MariaDB too. An address with a password is kept in a private file in the data directory. For a trial,
    /// `embedded` is the private database of `serve --embedded`.
    #[arg(long, value_name = "URL", group = "database")]
    from: Option<String>,
    /// The environment variable with the database URL. Set it both for this command and for the host.
    #[arg(long, value_name = "NAME", group = "database")]
    from_env: Option<String>,
    /// The file with the database URL.
    #[arg(long, value_name = "FILE", group = "database")]
    from_file: Option<PathBuf>,
    /// The table or view whose new rows are sent. The key and the query are worked out from it.
    ///
    /// Write TABLE or SCHEMA.TABLE, with capitals where the database has them.
    #[arg(long, value_name = "NAME", group = "statement")]
    pub table: Option<String>,
    /// A query, instead of a table.
    ///
    /// `:tenant` is the tenant's id; any other `:name` comes from a job's --scope, as text. A schedule gives
    /// `:period_start` and `:period_end`.
    #[arg(long, value_name = "QUERY", group = "statement", allow_hyphen_values = true)]
    sql: Option<String>,
    /// The file with the query.
    #[arg(long, value_name = "FILE", group = "statement")]
    sql_file: Option<PathBuf>,
    /// All rows that the query reads belong to this tenant, so it needs no `:tenant`.
    #[arg(long)]
    pub all_rows: bool,
    /// The columns that identify a row, such as `id`. Each row is then sent once.
    ///
    /// The query can select all that is owed, because the ledger removes the rows that were sent.
    #[arg(long, value_name = "COLUMN", value_delimiter = ',')]
    row_key: Vec<String>,
    /// Which rows are sent: new ones, also changed ones, or all [default with --table or --row-key: once].
    #[arg(long, value_parser = ["once", "changes", "all"])]
    pub send: Option<String>,
}

pub(super) struct Query {
    pub sql: String,
    /// `None` unless the database's catalog was read.
    pub layout: Option<Layout>,
    pub whole_table: Option<WholeTable>,
    pub has_proposed_watermark: bool,
    pub all_rows: bool,
    /// The columns of its `row_key`, and its `send`.
    pub keyed: Option<(Vec<String>, String)>,
    pub find_by: Vec<String>,
    created: Option<String>,
    /// The key of `destinations.toml` that names the database, and its value.
    pub database: (&'static str, Value),
    pub address_file: Option<AddressFile>,
    pub is_embedded: bool,
    pub dialect: Dialect,
    place: Database,
}

impl QueryOptions {
    /// Returns a query that reads nothing, with which the database can be tried before the real one is known.
    pub fn ask_for_database(&mut self, name: &str, prompt: Prompt, config: &Config) -> anyhow::Result<Query> {
        if !self.has_database() {
            let question = "Which database has the rows? (postgres://USER@HOST/NAME, mysql://…, $NAME for a variable with that, or `embedded`)";
            let parse = |text: &str| match text.strip_prefix('$') {
                Some(variable) => Ok((None, Some(variable.to_owned()))),
                None => Ok((Some(database_address(text)?), None)),
            };
            (self.from, self.from_env) =
                prompt.require(question, "there is no database; use --from, --from-env or --from-file", parse)?;
        }
        let (mut address_file, mut is_embedded) = (None, false);
        let (database, place) = match (&self.from_env, &self.from_file) {
            (Some(variable), _) => (("url_env", variable.as_str().into()), Database::UrlEnv(variable.clone())),
            (None, Some(file)) => (("url_file", absolute(file)?), Database::UrlFile(file.clone())),
            (None, None) => {
                let url = database_address(self.from.as_deref().unwrap_or_default())
                    .map_err(|why| UsageError(format!("--from: {why}")))?;
                is_embedded = url == "embedded";
                let url = if is_embedded { app::embedded_url(config)? } else { url };
                if !is_embedded && carries_password(&url) {
                    let file = address_file.insert(AddressFile::write(&config.directories.data, name, &url)?);
                    (("url_file", absolute(file.path())?), Database::Url(url))
                } else {
                    (("url", url.as_str().into()), Database::Url(url))
                }
            }
        };
        Ok(Query {
            sql: "SELECT 1".to_owned(),
            layout: None,
            whole_table: None,
            has_proposed_watermark: false,
            all_rows: true,
            keyed: None,
            find_by: Vec::new(),
            created: None,
            database,
            address_file,
            is_embedded,
            // An address that cannot be read is reported when the database is tried.
            dialect: Dialect::of_database(&place).unwrap_or_default(),
            place,
        })
    }

    /// Puts the query into `query`. Returns false if the person wants to correct the database instead.
    pub fn ask_for_sql(
        &mut self,
        query: &mut Query,
        example: Option<&Example>,
        prompt: Prompt,
    ) -> anyhow::Result<bool> {
        let needs = example.map_or_default(Example::needs);
        if self.table.is_none() && self.sql.is_none() && self.sql_file.is_none() {
            if example.is_some() {
                prompt.say(&needs);
            }
            let missing = format!("there is no query; use --table, --sql or --sql-file\n{needs}");
            let question =
                "Which table has the rows? (or a query in one line, or a file with one; `back` for another database)";
            let answer = prompt.require(question, missing.trim_end(), any_text)?;
            match existing_file(&answer) {
                Ok(file) => self.sql_file = Some(file),
                Err(_) if answer == "back" => return Ok(false),
                Err(_) if is_query(&answer) => self.sql = Some(answer),
                Err(why) if answer.contains('/') || answer.rsplit('.').next() == Some("sql") => bail!(UsageError(why)),
                Err(_) => self.table = Some(answer),
            }
        }
        let sql = match (&self.sql_file, &self.table) {
            (Some(file), _) => {
                read_text(file).map_err(|why| UsageError(format!("--sql-file {}: {why}", file.display())))?
            }
            (None, Some(table)) => format!("SELECT * FROM {}", table_name(table, query.dialect)),
            (None, None) => self.sql.clone().unwrap_or_default(),
        };
        query.all_rows = match query.dialect.check(&sql) {
            _ if sql.trim().is_empty() => bail!(UsageError("the query is empty".to_owned())),
            Ok(()) => false,
            Err(SourceError::NoTenant) => true,
            Err(error) => bail!(UsageError(error.to_string())),
        };
        let row_key: Vec<_> = self.row_key.iter().map(|column| column.trim().to_owned()).collect();
        // A payment must never be sent twice.
        let of_example = example.and_then(|example| example.currency).map(|_| vec!["id".to_owned()]);
        let row_key = (!row_key.is_empty()).then_some(row_key).or(of_example);
        let send = self.send.as_deref().unwrap_or("once");
        (query.layout, query.whole_table, query.has_proposed_watermark) = (None, None, false);
        query.created = None;
        (query.sql, query.keyed) = (sql, row_key.map(|row_key| (row_key, send.to_owned())));
        if query.keyed.is_none() && query.reads_delivered_until() {
            let missing = format!("the query uses :{DELIVERED_UNTIL}, so it needs a key, such as --row-key id");
            query.keyed = Some((ask_for_key(None, None, &missing, prompt)?, send.to_owned()));
        }
        Ok(true)
    }

    /// For a query without `:tenant`, a person must confirm that it reads no other tenant's rows.
    pub fn confirm_all_rows(&mut self, query: &Query, prompt: Prompt) -> anyhow::Result<()> {
        let question = "The query does not use :tenant. Do all its rows belong to this one tenant? [yes/no]";
        let advice = match query.dialect {
            Dialect::Postgres => "add a condition such as `tenant_id = :tenant::uuid`",
            Dialect::Mysql => "add a condition such as `tenant_id = :tenant`",
        };
        let missing = format!(
            "the query does not use :tenant; {advice}, or say with --all-rows that all its rows belong to this tenant"
        );
        if query.all_rows && !self.all_rows && !prompt.require(question, &missing, yes_or_no)? {
            bail!(UsageError(format!("to select only this tenant's rows, {advice}")));
        }
        self.all_rows |= query.all_rows;
        Ok(())
    }

    pub const fn has_database(&self) -> bool {
        self.from.is_some() || self.from_env.is_some() || self.from_file.is_some()
    }

    /// Has this database prepare the queries that a destination shares with others.
    pub async fn check_database(&self, destination: &Destination, prompt: Prompt) -> Result<(), OperationError> {
        for query in destination.describe_queries(DESCRIBE_WITHIN).await {
            match query.columns {
                Err(SourceError::Unreachable { .. }) if self.from.as_deref() == Some("embedded") => {}
                Err(error) => return Err(refusal(&error, prompt)),
                Ok(_) => {}
            }
        }
        Ok(())
    }

    pub fn forget_database(&mut self) {
        (self.from, self.from_env, self.from_file) = (None, None, None);
    }

    /// The confirmation of `all_rows` is cleared too, because it was about that query.
    pub fn forget_sql(&mut self) {
        (self.table, self.sql, self.sql_file, self.all_rows) = (None, None, None, false);
    }
}

impl Query {
    pub fn reads_delivered_until(&self) -> bool {
        self.dialect.parameters(&self.sql).any(|name| name == DELIVERED_UNTIL)
    }

    /// Reads the database's catalog, and writes the query for a table.
    pub async fn read_layout(&mut self, table: Option<&str>, prompt: Prompt) -> Result<(), OperationError> {
        let layout =
            match waybill_source::read_layout("rows", &self.sql, &[], self.dialect, &self.place, DESCRIBE_WITHIN).await
            {
                Ok(layout) => layout,
                Err(error) if table.is_some() => return Err(refusal(&error, prompt)),
                // A query can do without a proposal, and its errors are reported when it is described.
                Err(_) => return Ok(()),
            };
        self.whole_table = WholeTable::of_query(&self.sql);
        if let Some(table) = table {
            self.sql = self.whole_table.insert(WholeTable::of_table(table, &layout, self.dialect)).sql();
        }
        self.layout = Some(layout);
        Ok(())
    }

    /// Looks for a creation time in the table that the key comes from. That of a joined table would change with an edit
    /// of the reference to it.
    pub async fn find_creation_column(&mut self) {
        let Some((key, _)) = self.keyed.as_ref().filter(|(_, send)| send == "once") else { return };
        let layout = waybill_source::read_layout("rows", &self.sql, key, self.dialect, &self.place, DESCRIBE_WITHIN);
        // The query's errors are reported when it is described.
        let layout = layout.await.ok();
        self.created = layout.as_ref().and_then(creation_column).map(|column| column.name.clone());
    }

    /// The column by which a balance can tell a reused key from an edited row.
    pub fn created(&self) -> Option<&str> {
        self.created.as_deref()
    }

    /// What a job's scope has to give.
    pub fn parameters(&self) -> BTreeSet<&str> {
        self.dialect.parameters(&self.sql).filter(|name| *name != DELIVERED_UNTIL).collect()
    }

    /// The query's columns, as its database describes them. `None` if that is the private database and it is not running yet.
    pub async fn columns(
        &self,
        destination: &Destination,
        prompt: Prompt,
    ) -> Result<Option<Vec<Column>>, OperationError> {
        match destination.describe_queries(DESCRIBE_WITHIN).await.pop().map(|query| query.columns).transpose() {
            Ok(columns) => {
                let row_key = self.keyed.as_ref().map(|(row_key, _)| row_key);
                let fault = row_key.zip(columns.as_ref()).and_then(|(key, columns)| key_columns(key, columns).err());
                let fault = fault.map(|fault| fault.to_string()).or_else(|| {
                    let name = repeated_name(columns.as_ref()?)?;
                    Some(format!("it returns several columns named {name:?}; rename the others with AS"))
                });
                let refused = |fault| Message::new(format!("the query cannot be used: {fault}"));
                fault.map_or(Ok(columns), |fault| Err(OperationError::conflict("QueryRefused", refused(fault))))
            }
            Err(SourceError::Unreachable { .. }) if self.is_embedded => Ok(None),
            Err(error) => Err(refusal(&error, prompt)),
        }
    }
}

/// An empty answer takes the proposed key. `missing` is the error for a script.
pub(super) fn ask_for_key(
    proposed: Option<Vec<String>>,
    columns: Option<&[Column]>,
    missing: &str,
    prompt: Prompt,
) -> anyhow::Result<Vec<String>> {
    let parse = |text: &str| {
        let names: Vec<_> = text.split(',').map(|name| name.trim().to_owned()).collect();
        if names.iter().any(String::is_empty) {
            return Err("put one comma between two names".to_owned());
        }
        let fault = columns.and_then(|columns| key_columns(&names, columns).err());
        fault.map_or(Ok(names), |fault| Err(fault.to_string()))
    };
    match proposed.filter(|_| prompt.is_interactive()) {
        Some(key) => Ok(prompt.ask(&format!("{KEY_QUESTION} [{}]", key.join(", ")), parse)?.unwrap_or(key)),
        None => prompt.require(KEY_QUESTION, missing, parse),
    }
}

fn refusal(error: &SourceError, prompt: Prompt) -> OperationError {
    let message = Message::new(format!("{error}{}", prompt.giving_up(NOT_WRITTEN)));
    match error.remedy() {
        None | Some(Remedy::Person) => OperationError::conflict("QueryRefused", message),
        Some(Remedy::Reachable | Remedy::AnotherAttempt) => OperationError::try_again("QueryNotAsked", message),
    }
}

/// A table's name has a space only inside quotes.
fn is_query(answer: &str) -> bool {
    answer.split_once(char::is_whitespace).is_some_and(|(first, _)| !first.contains(['"', '`']))
}

fn database_address(text: &str) -> Result<String, String> {
    let known = text == "embedded" || Dialect::of_url(text).is_some();
    if known { Ok(text.to_owned()) } else { Err(format!("write {}, or `embedded`", Dialect::FORMS)) }
}

/// Reads a text as editors save it: UTF-8, or UTF-16 with a byte order mark.
pub(super) fn read_text(file: &Path) -> anyhow::Result<String> {
    let mut bytes = Vec::new();
    std::fs::File::open(file)?.take(LONGEST_QUERY_BYTES + 1).read_to_end(&mut bytes)?;
    anyhow::ensure!(bytes.len() as u64 <= LONGEST_QUERY_BYTES, "it has more than {} KiB", LONGEST_QUERY_BYTES >> 10);
    let (text, _, malformed) = encoding_rs::UTF_8.decode(&bytes);
    anyhow::ensure!(!malformed && !text.contains('\0'), "it is not UTF-8; save it in that encoding");
    Ok(text.replace("\r\n", "\n"))
}
