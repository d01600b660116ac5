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
use waybill_service::app;
use waybill_service::config::Config;
use waybill_source::{Column, SourceError, check_query};

use super::access::absolute;
use super::prompt::{Prompt, yes_or_no};
use crate::cli::arguments::UsageError;

/// The private file in the bundle for an address that has a password.
pub(super) const ADDRESS_FILE: &str = "database-url";
const DESCRIBE_WITHIN: Duration = Duration::from_secs(20);
/// This is half of the size that `destinations.toml` may have.
const LONGEST_QUERY_BYTES: u64 = 512 << 10;

#[derive(Debug, clap::Args)]
pub(super) struct QueryOptions {
    /// The database, as `postgres://USER@HOST/NAME`; one with a password is kept in a private file in the bundle. For a
    /// trial, `embedded` is the private database of `serve --embedded`.
    #[arg(long, value_name = "URL", group = "database")]
    from: Option<String>,
    /// The environment variable with that address, here and for the host.
    #[arg(long, value_name = "NAME", group = "database")]
    from_env: Option<String>,
    /// The file with that address.
    #[arg(long, value_name = "FILE", group = "database")]
    from_file: Option<PathBuf>,
    /// The query. `:tenant` is the tenant's id; any other `:name` comes from a job's --scope, as text.
    #[arg(long, value_name = "QUERY", group = "statement", allow_hyphen_values = true)]
    sql: Option<String>,
    /// The file with the query.
    #[arg(long, value_name = "FILE", group = "statement")]
    sql_file: Option<PathBuf>,
    /// All rows that the query reads belong to this tenant, so it needs no `:tenant`.
    #[arg(long)]
    all_rows: bool,
}

pub(super) struct Query {
    pub sql: String,
    pub all_rows: bool,
    /// The key of `destinations.toml` that names the database, and its value.
    pub database: (&'static str, Value),
    /// What belongs in [`ADDRESS_FILE`].
    pub secret_address: Option<String>,
    pub is_embedded: bool,
}

impl QueryOptions {
    pub fn complete(mut self, prompt: Prompt, config: &Config) -> anyhow::Result<Query> {
        let (mut secret_address, mut is_embedded) = (None, false);
        let database = match (self.from_env, self.from_file) {
            (Some(variable), _) => ("url_env", variable.into()),
            (None, Some(file)) => ("url_file", absolute(&file)?),
            (None, None) => {
                prompt.fill(
                    &mut self.from,
                    "Which database has the rows? (postgres://USER@HOST/NAME)",
                    database_address,
                )?;
                let url = self.from.ok_or_else(|| {
                    UsageError("there is no database; use --from, --from-env or --from-file".to_owned())
                })?;
                let url = database_address(&url).map_err(|why| UsageError(format!("--from: {why}")))?;
                is_embedded = url == "embedded";
                if carries_password(&url) {
                    secret_address = Some(url);
                    ("url_file", ADDRESS_FILE.into())
                } else {
                    ("url", if is_embedded { app::embedded_url(config)? } else { url }.into())
                }
            }
        };
        let sql = match (self.sql, self.sql_file) {
            (Some(sql), _) => sql,
            (None, Some(file)) => {
                read_query(&file).map_err(|why| UsageError(format!("--sql-file {}: {why}", file.display())))?
            }
            (None, None) => {
                prompt.require("Which query gives them? (in one line)", "there is no query; use --sql or --sql-file")?
            }
        };
        let question = "The query does not use :tenant. Do all its rows belong to this one tenant? [yes/no]";
        let missing = "the query does not use :tenant; add a condition such as `tenant_id = :tenant::uuid`, or say with \
                       --all-rows that all its rows belong to this tenant";
        let all_rows = match check_query(&sql) {
            _ if sql.trim().is_empty() => bail!(UsageError("the query is empty".to_owned())),
            Ok(()) => false,
            Err(SourceError::NoTenant) if self.all_rows || prompt.ask(question, yes_or_no)? == Some(true) => true,
            Err(SourceError::NoTenant) => bail!(UsageError(missing.to_owned())),
            Err(error) => bail!(UsageError(error.to_string())),
        };
        Ok(Query { sql, all_rows, database, secret_address, is_embedded })
    }
}

impl Query {
    /// What a job's scope has to give.
    pub fn parameters(&self) -> BTreeSet<&str> {
        waybill_source::parameters(&self.sql).collect()
    }

    /// The query's columns, as its database describes them. `None` if that is the private database and it is not running yet.
    pub async fn columns(&self, destination: &Destination) -> Result<Option<Vec<Column>>, OperationError> {
        match destination.describe_queries(DESCRIBE_WITHIN).await.pop().map(|query| query.columns).transpose() {
            Ok(columns) => Ok(columns),
            Err(SourceError::Unreachable { .. }) if self.is_embedded => Ok(None),
            Err(error) => {
                let message = Message::new(format!("{error}\nNo bundle was written."));
                Err(match error.remedy() {
                    None | Some(Remedy::Person) => OperationError::conflict("QueryRefused", message),
                    Some(Remedy::Reachable | Remedy::AnotherAttempt) => {
                        OperationError::try_again("QueryNotAsked", message)
                    }
                })
            }
        }
    }
}

fn database_address(text: &str) -> Result<String, String> {
    let known = text == "embedded" || text.starts_with("postgres://") || text.starts_with("postgresql://");
    if known { Ok(text.to_owned()) } else { Err("write postgres://USER@HOST/NAME, or `embedded`".to_owned()) }
}

/// A query as editors save it: UTF-8, or UTF-16 with a byte order mark.
fn read_query(file: &Path) -> anyhow::Result<String> {
    let mut bytes = Vec::new();
    std::fs::File::open(file)?.take(LONGEST_QUERY_BYTES + 1).read_to_end(&mut bytes)?;
    anyhow::ensure!(bytes.len() as u64 <= LONGEST_QUERY_BYTES, "it has more than {} KiB", LONGEST_QUERY_BYTES >> 10);
    let (text, _, malformed) = encoding_rs::UTF_8.decode(&bytes);
    anyhow::ensure!(!malformed && !text.contains('\0'), "it is not UTF-8; save it in that encoding");
    Ok(text.replace("\r\n", "\n"))
}
