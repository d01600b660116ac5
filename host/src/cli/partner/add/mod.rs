//! `waybill partner add`: creates a working bundle from an address and a query.
//!
//! The bundle is assembled under a hidden name, which hosts ignore. It is renamed only after the host's own parser, the
//! partner's server, the query's database and a rehearsal have accepted it. The command does not need Waybill's database.

mod access;
mod address;
mod address_file;
mod azure;
mod bundle;
mod contract;
mod detail;
mod endpoint;
mod example;
mod file;
mod ftps;
mod further;
mod https;
mod interview;
mod keeping;
mod prompt;
mod proposal;
mod query;
mod rows;
mod schedule;
mod steps;
mod tenant;
mod test_case;

use std::path::Path;

use anyhow::Context as _;
use serde_json::json;
use uuid::Uuid;
use waybill_operations::{Message, OperationError};
use waybill_plugin::examine_all;
use waybill_rules::environment::Environment;
use waybill_service::config::Config;

use self::bundle::{Draft, cannot_write};
use self::interview::{Interview, Progress};
use self::prompt::Prompt;
use crate::cli::output::{Ended, Output};

pub(super) const HELP: &str = "Examples:
  waybill partner add acme          (asks for the rest)
  waybill partner add bank --example sepa
  waybill partner add acme --to sftp://alder@sftp.acme.example/inbox --key-file acme.key --host-key SHA256:… \\
      --from-env CRM_URL --table orders --encrypt-to acme.asc --schedule 06:00 --time-zone Europe/Berlin \
--no-input
  waybill partner add acme --bundle acme --environment production    (another destination with the same query)

In a terminal, it asks for any missing settings, checks each answer at once, and shows the first lines of the \
file. Without a terminal, it builds that file as a trial, and does not show it. The server is checked with scratch \
files, which are removed again. Waybill does not rely on contract terms that you leave unanswered.

Exit code 0: added; 2: an answer is missing or wrong; 3: no such bundle; 4: the partner exists, the host key is \
not confirmed, or the server or the query cannot be used as described; 5: the server or the database could not be \
reached. Unless it is 0, no bundle is written.";

/// Leaves only the options that most partners need in the short help, under one heading.
pub(super) fn shorten_help(argument: clap::Arg) -> clap::Arg {
    const USUAL: [&str; 11] =
        ["name", "to", "key_file", "new_key", "from", "table", "sql", "encrypt_to", "example", "format", "schedule"];
    if USUAL.contains(&argument.get_id().as_str()) {
        argument.help_heading(None)
    } else {
        argument.hide_short_help(true)
    }
}

#[derive(Debug, clap::Args)]
pub(in crate::cli) struct Add {
    /// The partner's name: a-z, 0-9 and `-`.
    ///
    /// Its bundle and its destination are called the same. With --bundle, it names only the destination.
    #[arg(value_parser = partner_name)]
    name: String,
    /// Add a destination to this bundle, with the same file, query, schedule and rules.
    ///
    /// If the bundle encrypts its files, give the new destination's own key with --encrypt-to.
    #[arg(long, conflicts_with_all = ["ScheduleOptions", "Answers", "KeepingOptions"])]
    #[arg(conflicts_with_all = ["example", "format", "finished_files", "file_name", "temporary_name", "options"])]
    #[arg(conflicts_with_all = ["statement", "row_key", "send", "method", "delivered", "refused", "status_route"])]
    bundle: Option<String>,
    /// The destination's environment: development, test, staging or production. Only hosts of that environment serve
    /// it.
    #[arg(long, value_name = "NAME")]
    environment: Option<Environment>,
    /// The name or id of the tenant whose data is sent. A new name creates a new tenant. Not needed while there is at
    /// most one.
    #[arg(long, env = "WAYBILL_TENANT")]
    tenant: Option<String>,
    /// Ask nothing, even in a terminal.
    #[arg(long)]
    no_input: bool,
    /// Contact neither the server nor the query's database. A host checks the server before its first delivery.
    #[arg(long)]
    no_check: bool,
    #[command(flatten, next_help_heading = "Where files go")]
    endpoint: endpoint::EndpointOptions,
    #[command(flatten, next_help_heading = "Where rows come from")]
    query: query::QueryOptions,
    #[command(flatten, next_help_heading = "The file")]
    file: file::FileOptions,
    #[command(flatten, next_help_heading = "When files are sent")]
    schedule: schedule::ScheduleOptions,
    #[command(flatten, next_help_heading = "What the partner agreed to")]
    contract: contract::Answers,
    #[command(flatten, next_help_heading = "What is kept")]
    keeping: keeping::KeepingOptions,
}

impl Add {
    pub async fn run(self, config: &Config, embedded: bool, output: Output) -> anyhow::Result<Ended> {
        let (partners, prompt) = (&config.directories.partners, Prompt::new(self.no_input || output.is_json()));
        std::fs::create_dir_all(partners).with_context(|| cannot_write(partners))?;
        if let Some(bundle) = self.bundle.clone() {
            return Box::pin(self.add_to(&bundle, config, prompt, embedded, output)).await;
        }
        refuse_existing(&self.name, config)?;
        let draft = Draft {
            name: self.name,
            id: Uuid::new_v4(),
            tenant: tenant::choose(partners, self.tenant.as_deref())?,
            environment: self.environment,
            endpoint: Vec::new(),
            api: None,
            new_key: None,
            query: None,
            file: self.file,
            schedule: self.schedule,
            contract: self.contract,
            keeping: self.keeping,
        };
        let (endpoint, query, may_connect) = (self.endpoint, self.query, !self.no_check);
        let mut interview =
            Interview { draft, endpoint, query, config, prompt, output, may_connect, progress: Progress::default() };
        let staged = interview.run().await?;
        let (mut draft, findings) = (interview.draft, interview.progress.findings);
        let bundle = partners.join(&draft.name);
        std::fs::rename(&staged.path, &bundle).with_context(|| cannot_write(partners))?;
        draft.query.iter_mut().flat_map(|query| &mut query.address_file).for_each(address_file::AddressFile::keep);
        let document = json!({
            "outcome": "Added", "bundle": bundle, "partner": draft.name, "destination": draft.id,
            "tenant": draft.tenant.id, "tenant_name": draft.tenant.name, "contract": staged.manifest.contract,
            "checked": findings.is_some(), "findings": findings.as_deref().unwrap_or_default(),
            "public_key": draft.new_key.as_ref().map(|key| &key.public),
        });
        if let Some(warning) = draft.file.example().and_then(|example| example.warning(&draft.file.options)) {
            output.notice(&format!("Warning: {warning}"));
        }
        output.answer(&document, || added(&draft, &bundle, config, embedded, findings.is_some()))?;
        if config.signatures.is_some() {
            output.remark(&signing_needed(&bundle, config))?;
        }
        Ok(Ended::Done)
    }
}

fn signing_needed(bundle: &Path, config: &Config) -> String {
    let who = match config.signatures.as_ref().map(|signatures| signatures.required) {
        Some(1) => "one person".to_owned(),
        Some(required) => format!("each of {required} people"),
        None => "each signer".to_owned(),
    };
    format!(
        "\nBefore those steps, have {who} run this. Until then, hosts that require signatures refuse the whole bundle, and \
         keep an earlier version of it only until they restart.\n  waybill partner sign {} --key KEY",
        bundle.display()
    )
}

fn partner_name(text: &str) -> Result<String, &'static str> {
    let plain = text.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-');
    if plain && (1..=64).contains(&text.len()) {
        Ok(text.to_owned())
    } else {
        Err("use 1 to 64 characters out of a-z, 0-9 and `-`")
    }
}

fn refuse_existing(name: &str, config: &Config) -> Result<(), OperationError> {
    let partners = &config.directories.partners;
    let holder = examine_all(partners, &config.plugins.limits)?.into_iter().find(|bundle| {
        bundle.bundle == name
            || bundle.manifest.as_ref().is_some_and(|manifest| manifest.partner == name)
            || bundle.destinations.iter().any(|destination| destination.name == name)
    });
    let Some(holder) = holder else { return Ok(()) };
    let path = partners.join(&holder.bundle);
    let text = format!(
        "{} already has the name {name}; edit the files there, or choose another name. To give it another \
         destination, add --bundle {}",
        path.display(),
        holder.bundle
    );
    Err(OperationError::conflict("Exists", Message::new(text)))
}

/// The command that assigns this environment to a database. Until it is run, no database serves the destination.
fn naming(environment: Environment, embedded: &str) -> String {
    format!("waybill migrate{embedded} --environment {environment}    # once, and only on the {environment} database")
}

fn added(draft: &Draft, bundle: &Path, config: &Config, embedded: bool, is_checked: bool) -> String {
    let (name, tenant) = (&draft.name, &draft.tenant);
    let embedded =
        if embedded || draft.query.as_ref().is_some_and(|query| query.is_embedded) { " --embedded" } else { "" };
    let of_tenant = if tenant.is_only { String::new() } else { format!(" --tenant {}", tenant.typed()) };
    // The other commands find the private database by themselves, or work over the API.
    let of_host = if config.database_url().is_ok() { embedded } else { " --embedded" };
    let mut next = Vec::from_iter(draft.environment.map(|environment| naming(environment, of_host)));
    next.push(format!("waybill serve{of_host}    # a host that is running picks it up within seconds"));
    if !is_checked {
        let when = if draft.new_key.is_some() {
            "once they have installed the key"
        } else {
            "the server has not been checked"
        };
        next.push(format!("waybill partner check{embedded} {name} --as YOU    # {when}"));
    }
    let scope = draft.parameters().iter().fold(String::new(), |scope, name| format!("{scope} --scope {name}=VALUE"));
    if draft.query.as_ref().is_some_and(query::Query::begins_with_history) {
        // It is printed as a comment, so that pasting all these lines skips nothing.
        next.push(format!(
            "# only if the existing rows must not be sent: waybill row skip{embedded} {name}{of_tenant}{scope} --all --as YOU --reason WHY"
        ));
    }
    if draft.schedule.is_set() {
        if !is_checked {
            next.push(format!(
                "waybill partner resume{embedded} {name}{of_tenant} --as YOU    # if a run was refused before that"
            ));
        }
        next.push(format!(
            "waybill partner run{embedded} {name}{of_tenant} --as YOU --wait    # sends a file ahead of the schedule"
        ));
    } else if draft.query.is_some() && draft.parameters().is_empty() {
        next.push(format!("waybill partner run{embedded} {name}{of_tenant} --as YOU --wait"));
    } else {
        let file = if draft.query.is_none() { " --file PATH" } else { "" };
        next.push(format!("waybill job create{embedded} --destination {name}{of_tenant}{file}{scope} --as YOU --wait"));
    }
    let answers = draft.file.example().and_then(|example| example.answers_name(&draft.file.options));
    let mut answers = answers.map_or_default(|name| format!("  answers   {name}\n"));
    let returns = draft.file.example().and_then(|example| example.returns_in_words(&draft.file.options));
    answers.extend(returns.map(|words| format!("  returns   {words}\n")));
    let uses_tenant = draft.query.as_ref().is_some_and(|query| query.sql.contains(":tenant"));
    let key = draft.new_key.as_ref().map(|key| {
        let file = bundle.join(endpoint::KEY_FILE);
        format!(
            "Send the partner this public key. The private key is {}, and stays with you.\n{}\n",
            file.display(),
            key.public
        )
    });
    format!(
        "\nAdded: {}\n{}{answers}{}  promised  {}\n  kept      {}\n{}Next:\n  {}",
        bundle.display(),
        draft.summary(),
        tenant.summary(uses_tenant).map_or_default(|line| line + "\n"),
        if draft.api.is_some() {
            "the statuses under [api] in partner.toml".to_owned()
        } else {
            draft.contract.summary()
        },
        draft.keeping.summary(draft.query.is_none()),
        key.unwrap_or_default(),
        next.join("\n  ")
    )
}
