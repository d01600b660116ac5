//! The command line: what operators and platform engineers type.
//!
//! Every command says what it did or what to do next, prints JSON on request, and ends with an exit code that scripts can use:
//! 0 done, 1 failed, 2 wrong arguments, 3 not found, 4 refused in the current state, 5 result unknown: try again.

mod add_answer;
mod answer;
mod arguments;
mod audit;
mod backend;
mod config;
mod console;
mod database;
pub mod demo;
mod help;
mod holds;
mod job;
mod login;
mod manual;
mod migrate;
mod monitoring;
mod notices;
mod output;
mod owed_rows;
mod partner;
mod passwords;
mod plugin;
mod profiles;
mod purge;
mod recover;
mod row;
mod row_table;
mod saved_files;
mod serve;
mod tenant;
mod token;
mod verbs;

use std::io::IsTerminal as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::LazyLock;
use std::time::Duration;

use clap::{Args, CommandFactory, Parser, Subcommand};
use monitoring::{doctor, host, notify, outbox, status};
use output::Output;
use waybill_operations::actions::command_line;
use waybill_operations::{OperationError, RefusalKind};
use waybill_service::config::Config;
use waybill_store::hosts::HostRole;

use crate::cli::backend::Backend;
use crate::cli::output::Ended;
use crate::logging;
use waybill_telemetry::log::LogFormat;

/// The schema tells apart builds between two releases.
static VERSION: LazyLock<String> =
    LazyLock::new(|| format!("{} (schema {:04})", env!("CARGO_PKG_VERSION"), waybill_store::needed_schema()));

/// Deliver export files to business partners and record the outcome of each delivery.
#[derive(Debug, Parser)]
#[command(name = "waybill", version = VERSION.as_str(), propagate_version = true, max_term_width = help::WIDEST)]
struct Cli {
    #[command(flatten)]
    common: Common,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Args)]
#[command(next_help_heading = "Common options")]
struct Common {
    /// Configuration file (TOML). Environment variables override its settings.
    #[arg(long, global = true, env = "WAYBILL_CONFIG", value_name = "FILE")]
    config: Option<PathBuf>,
    /// Print JSON.
    #[arg(long, global = true)]
    json: bool,
    /// Log filter in `RUST_LOG` syntax. Default: `info`; only errors for `demo` and `plugin` (`--log guest=info` shows what
    /// plugins log).
    #[arg(long, global = true, env = "WAYBILL_LOG", value_name = "FILTER")]
    log: Option<String>,
    /// Write the log as JSON.
    #[arg(long, global = true, env = "WAYBILL_LOG_JSON", value_parser = clap::builder::FalseyValueParser::new())]
    log_json: bool,
    /// Use a private PostgreSQL in the data directory instead of the configured database. `serve` and `migrate` start it. The
    /// other commands find it by themselves if nothing else is configured.
    #[arg(long, global = true, env = "WAYBILL_EMBEDDED", value_parser = clap::builder::FalseyValueParser::new())]
    embedded: bool,
    /// Work over the API with this profile of `waybill login`.
    #[arg(long, global = true, env = "WAYBILL_PROFILE", value_name = "NAME")]
    profile: Option<String>,
}

// A new command also needs a heading in `help.rs`.
#[derive(Debug, Subcommand)]
enum Command {
    Status(status::Status),
    /// Add and manage partners, preview and send their files, and check for missing rows.
    #[command(subcommand)]
    Partner(partner::PartnerCommand),
    /// Explain a delivery; approve, retry, resend, settle or give it up.
    #[command(subcommand)]
    Job(job::JobCommand),
    /// Find which file contained a row, skip rows, or send them again.
    #[command(subcommand)]
    Row(row::RowCommand),
    /// View the partners' answers to your files, and match or dismiss them.
    #[command(subcommand)]
    Answer(answer::AnswerCommand),
    Console(console::Console),
    Doctor(doctor::Doctor),
    Audit(audit::Audit),
    /// Run a host: deliver jobs, recover interrupted ones, watch the partners directory.
    ///
    /// On SIGTERM or SIGINT, the host returns jobs that it is still preparing to the queue, and waits up to
    /// `[worker] shutdown_seconds` for deliveries in progress. A second signal ends it immediately.
    ///
    /// On SIGHUP, the host reloads its configuration. `waybill config-reference` says which keys need a restart instead.
    #[command(
        after_help = "Examples:\n  waybill serve --config waybill.toml\n  waybill serve --embedded     (a private PostgreSQL in the data directory)\n\n\
Exit code 0: stopped by a signal; 1: it could not start, or its private PostgreSQL stopped; 130: ended by a second signal."
    )]
    Serve {
        /// What this host does, separated by commas: api, worker, upkeep. By default all.
        #[arg(long, env = "WAYBILL_ROLES", value_delimiter = ',', value_parser = arguments::word::<HostRole>)]
        roles: Vec<HostRole>,
    },
    /// Check a configuration and its bundles, or see what changed bundles would do.
    #[command(subcommand)]
    Config(config::ConfigCommand),
    Login(login::Login),
    /// Remove a saved profile and its token.
    #[command(after_help = "Example:\n  waybill logout --profile staging")]
    Logout,
    /// List the profiles of `waybill login`.
    #[command(after_help = "Example:\n  waybill profiles")]
    Profiles,
    /// Create, list and revoke tokens for the API.
    #[command(subcommand)]
    Token(token::TokenCommand),
    /// List the tenants: the parties whose data is exported.
    #[command(subcommand)]
    Tenant(tenant::TenantCommand),
    /// List the hosts.
    #[command(subcommand)]
    Host(host::HostCommand),
    /// List and test email and chat notification channels.
    #[command(subcommand)]
    Notify(notify::NotifyCommand),
    /// List and replay failed webhooks, notifications and broker messages.
    #[command(subcommand)]
    Outbox(outbox::OutboxCommand),
    /// Create or upgrade the database schema and roles. Safe to run again.
    Migrate(migrate::Migrate),
    /// Recover after a database restore or failover.
    #[command(subcommand)]
    Database(database::DatabaseCommand),
    Purge(purge::Purge),
    /// Create, build, test and inspect a partner bundle. Needs no database.
    #[command(subcommand)]
    Plugin(plugin::PluginCommand),
    /// See Waybill at work: payments to approve, a bank's answer, a set of files and an unknown outcome.
    Demo(demo::Demo),
    #[command(flatten)]
    Manual(manual::ManualCommand),
}

/// How long calls that are still blocked may take at the end.
const LEAVE_WITHIN: Duration = Duration::from_secs(5);

/// Runs the command of this process.
pub fn main() -> ExitCode {
    let Cli { common, command } = Cli::try_parse().unwrap_or_else(|error| {
        // Clap reports a request for help as an error. Grouping the help takes time, so it is done only now.
        help::grouped(Cli::command()).try_get_matches().err().unwrap_or(error).exit()
    });
    // The demo and a rehearsal draw on the terminal; log lines in between would break that. A failing plugin's
    // output is in the report.
    let draws = matches!(
        command,
        Command::Demo(_)
            | Command::Plugin(_)
            | Command::Config(_)
            | Command::Partner(partner::PartnerCommand::Add(_) | partner::PartnerCommand::Preview(_))
    );
    let quiet = "error,guest=off,waybill_upkeep=off,waybill::service::variables=warn";
    let filter = common.log.as_deref().unwrap_or(if draws { quiet } else { "info" });
    let filter = waybill_telemetry::log::without_library_warnings(filter);
    logging::start(if common.log_json { LogFormat::Json } else { LogFormat::Text }, &filter);
    let output = Output::new(common.json);
    waybill_service::memory::limit_retained();
    let runtime = match tokio::runtime::Builder::new_multi_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => return failed(output, &anyhow::Error::new(error).context("the runtime could not be started")),
    };
    let ended = runtime.block_on(run(&common, output, command));
    // A call to a hung network share blocks its thread, and must not keep the process from ending.
    runtime.shutdown_timeout(LEAVE_WITHIN);
    waybill_telemetry::trace::flush();
    match ended.or_else(|error| refused(output, error)) {
        Ok(ended) => ExitCode::from(ended.code()),
        Err(error) => failed(output, &error),
    }
}

async fn run(common: &Common, output: Output, command: Command) -> anyhow::Result<Ended> {
    mention_unread_config(common, output, &command);
    let needs_config = !matches!(
        command,
        Command::Plugin(_) | Command::Demo(_) | Command::Manual(_) | Command::Config(config::ConfigCommand::Check(_))
    );
    let config = if needs_config { Config::load(common.config.as_deref())? } else { Config::default() };
    let (backend, profile) = (Backend::new(config, common.embedded, common.profile.clone()), common.profile.as_deref());
    let ended = match command {
        Command::Serve { roles } => {
            let (file, log) = (common.config.clone(), common.log.clone());
            let options = serve::Options { file, roles, embedded: common.embedded, log };
            Box::pin(serve::run(backend.config.clone(), options, output)).await
        }
        Command::Config(command) => Box::pin(command.run(common.config.as_deref(), &backend, output)).await,
        Command::Migrate(command) => Box::pin(command.run(&backend.config, common.embedded, output)).await,
        Command::Partner(command) => Box::pin(command.run(&backend, output)).await,
        Command::Database(command) => Box::pin(command.run(&backend, output)).await,
        Command::Tenant(command) => Box::pin(command.run(&backend, output)).await,
        Command::Job(command) => Box::pin(command.run(&backend, output)).await,
        Command::Row(command) => Box::pin(command.run(&backend, output)).await,
        Command::Answer(command) => Box::pin(command.run(&backend, output)).await,
        Command::Host(command) => Box::pin(command.run(&backend, output)).await,
        Command::Token(command) => Box::pin(command.run(&backend, output)).await,
        Command::Outbox(command) => Box::pin(command.run(&backend, output)).await,
        Command::Audit(command) => Box::pin(command.run(&backend, output)).await,
        Command::Purge(command) => Box::pin(command.run(&backend, output)).await,
        Command::Console(command) => Box::pin(command.run(&backend, output)).await,
        Command::Doctor(command) => Box::pin(command.run(&backend, output)).await,
        Command::Status(command) => Box::pin(command.run(&backend, output)).await,
        Command::Notify(command) => Box::pin(command.run(&backend, output)).await,
        Command::Login(command) => Box::pin(command.run(profile, output)).await,
        Command::Logout => login::logout(profile, output),
        Command::Profiles => login::list(output),
        Command::Manual(command) => command.run(Cli::command()),
        Command::Plugin(command) => Box::pin(command.run(output)).await,
        Command::Demo(command) => Box::pin(command.run(output)).await,
    };
    backend.close().await;
    ended
}

/// Mentions a `waybill.toml` in the current folder, which is not read unless it is named. Scripts are told so only by the
/// commands that are about the configuration.
fn mention_unread_config(common: &Common, output: Output, command: &Command) {
    const UNREAD: &str =
        "waybill.toml in this folder is not read; to use it, add --config waybill.toml or set WAYBILL_CONFIG";
    if common.config.is_some() || !Path::new("waybill.toml").is_file() {
        return;
    }
    let is_relevant = match command {
        Command::Serve { .. } => {
            tracing::warn!("{UNREAD}");
            return;
        }
        Command::Config(_) | Command::Notify(_) => true,
        Command::Plugin(_)
        | Command::Demo(_)
        | Command::Manual(_)
        | Command::Login(_)
        | Command::Logout
        | Command::Profiles => false,
        _ => std::io::stderr().is_terminal(),
    };
    if is_relevant && common.profile.is_none() && !output.is_json() {
        output.notice(&format!("note: {UNREAD}"));
    }
}

/// Prints an operation's refusal as the command's result. Every other error is passed on.
fn refused(output: Output, error: anyhow::Error) -> anyhow::Result<Ended> {
    let Some(OperationError::Refused(refusal)) = error.downcast_ref() else { return Err(error) };
    let text = command_line::message(&refusal.message);
    match refusal.kind {
        RefusalKind::Invalid => return Err(arguments::UsageError(text).into()),
        RefusalKind::Unavailable => anyhow::bail!(text),
        RefusalKind::NotFound | RefusalKind::Conflict | RefusalKind::TryAgain | RefusalKind::Forbidden => {
            output.outcome(&refusal.code, &text, refusal.details.clone().into())?;
        }
    }
    Ok(refusal.kind.into())
}

fn failed(output: Output, error: &anyhow::Error) -> ExitCode {
    output.error(error);
    ExitCode::from(if error.is::<arguments::UsageError>() { 2 } else { 1 })
}
