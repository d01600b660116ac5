//! `waybill partner add`: from an address and a query to a bundle that delivers.
//!
//! The bundle is put together under a hidden name, which hosts ignore, and gets its own only after the host's reader,
//! the server, the query's database and a rehearsal have accepted it. It needs no database of Waybill's.

mod access;
mod address;
mod bundle;
mod contract;
mod endpoint;
mod prompt;
mod query;
mod tenant;
mod test_case;

use std::path::Path;

use anyhow::Context as _;
use serde_json::json;
use uuid::Uuid;
use waybill_bundle::Manifest;
use waybill_operations::server_check::{self, findings_text};
use waybill_operations::{Message, OperationError, RefusalKind};
use waybill_plugin::{Destination, examine, examine_all};
use waybill_remote::Finding;
use waybill_service::config::Config;

use self::bundle::{Draft, FileOptions};
use self::prompt::Prompt;
use crate::cli::arguments::UsageError;
use crate::cli::output::{Ended, Output};

pub(super) const HELP: &str = "\
Examples:
  waybill partner add acme --to sftp://alder@sftp.acme.example/inbox          (asks for the rest)
  waybill partner add acme --to sftp://alder@sftp.acme.example/inbox --key-file acme.key --host-key SHA256:… \\
      --from-env CRM_URL --sql-file orders.sql --may-remove-temporaries yes --keeps 7d --no-input

In a terminal, it asks for what the options leave open. A term of the contract that nobody answers is not promised. The \
server is checked with scratch files, which are removed again; the query is prepared by its database, but not run.

Exit code 0: added; 2: an answer is missing or wrong; 4: the partner exists, the host key is not confirmed, or the server \
or the query cannot be used as described; 5: the server or the database could not be reached. Unless it is 0, no bundle \
is written.";

#[derive(Debug, clap::Args)]
pub(in crate::cli) struct Add {
    /// The partner's name: a-z, 0-9 and `-`. Its bundle and its destination are called the same.
    #[arg(value_parser = partner_name)]
    name: String,
    /// Whose data it gets: a name or an id. A new name makes a new tenant. Not needed while there is at most one.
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
    file: FileOptions,
    #[command(flatten, next_help_heading = "What the partner agreed to")]
    contract: contract::Answers,
}

impl Add {
    pub async fn run(self, config: &Config, embedded: bool, output: Output) -> anyhow::Result<Ended> {
        let (partners, prompt) = (&config.directories.partners, Prompt::new(self.no_input || output.is_json()));
        let cannot_write = || format!("the partners directory {} cannot be written to", partners.display());
        std::fs::create_dir_all(partners).with_context(cannot_write)?;

        refuse_existing(&self.name, config)?;
        let mut draft = Draft {
            id: Uuid::new_v4(),
            tenant: tenant::choose(partners, self.tenant.as_deref())?,
            endpoint: self.endpoint.complete(prompt, !self.no_check).await?,
            query: (self.file.format != "file").then(|| self.query.complete(prompt, config)).transpose()?,
            contract: self.contract.complete(prompt)?,
            file: self.file,
            name: self.name,
        };
        let hidden = tempfile::Builder::new().prefix(".new-").tempdir_in(partners).with_context(cannot_write)?;
        let staged = hidden.path().join(&draft.name);
        draft.write(&staged)?;
        let (mut manifest, destination) = read_back(&staged)?;
        let (mut findings, mut columns) = (Vec::new(), None);
        if !self.no_check {
            output.say(&format!("Checking {} with scratch files.", destination.endpoint))?;
            let mut report = server_check::check_unrecorded(&destination, &manifest).await;
            let advice = report.findings.iter().find(|one| one.about == "publish").and_then(|one| one.next.clone());
            let (before, open) = (draft.contract.toml(), draft.contract.propose(&advice.unwrap_or_default(), prompt)?);
            if draft.contract.toml() != before {
                std::fs::remove_dir_all(&staged).with_context(cannot_write)?;
                draft.write(&staged)?;
                manifest = read_back(&staged)?.0;
                report = server_check::check_unrecorded(&destination, &manifest).await;
            }
            findings = agreeing(report, &open)?;
            output.say(&findings_text(&findings))?;
            if let Some(query) = &draft.query {
                columns = query.columns(&destination).await?;
            }
        }
        if columns.is_none() && draft.query.is_some() {
            output.say("The query has not been checked, so the test case has sample columns.")?;
        }
        test_case::write(&staged, &draft, columns).await?;
        let bundle = partners.join(&draft.name);
        std::fs::rename(&staged, &bundle).with_context(cannot_write)?;
        let document = json!({
            "outcome": "Added", "bundle": bundle, "partner": draft.name, "destination": draft.id,
            "tenant": draft.tenant.id, "tenant_name": draft.tenant.name, "contract": manifest.contract,
            "checked": !self.no_check, "findings": findings,
        });
        output.answer(&document, || added(&draft, &bundle, embedded))?;
        Ok(Ended::Done)
    }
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
    let path = partners.join(holder.bundle);
    let text = format!("{} already has the name {name}; edit the files there, or choose another name", path.display());
    Err(OperationError::conflict("Exists", Message::new(text)))
}

/// Reads the new bundle as a host would.
fn read_back(bundle: &Path) -> anyhow::Result<(Manifest, Destination)> {
    let mut examined = examine(bundle, true)?;
    if let Some(problem) = examined.problems.first() {
        return Err(UsageError(format!("a host would refuse the bundle that these answers make: {problem}")).into());
    }
    examined.manifest.zip(examined.destinations.pop()).context("the new bundle has no destination")
}

fn agreeing(report: server_check::CheckReport, proposed: &[String]) -> anyhow::Result<Vec<Finding>> {
    let Some(kind) = report.refusal else { return Ok(report.findings) };
    let why = match &report.problem {
        Some(problem) => endpoint::in_terms_of_options(problem),
        None => endpoint::in_terms_of_options(&format!(
            "the server does not do what this bundle needs:\n{}",
            findings_text(&report.findings)
        )),
    };
    let next = if proposed.is_empty() {
        "--no-check writes it without this check".to_owned()
    } else {
        format!("Once the partner agrees, repeat with {}", proposed.join(" "))
    };
    let message = Message::new(format!("{why}\nNo bundle was written. {next}."));
    let refuse = if kind == RefusalKind::TryAgain { OperationError::try_again } else { OperationError::conflict };
    Err(refuse(report.outcome, message).with("findings", json!(report.findings)).into())
}

fn added(draft: &Draft, bundle: &Path, embedded: bool) -> String {
    let (name, tenant, bundle) = (&draft.name, &draft.tenant, bundle.display());
    let embedded =
        if embedded || draft.query.as_ref().is_some_and(|query| query.is_embedded) { " --embedded" } else { "" };
    let mut create = format!("waybill job create{embedded} --destination {name}");
    if !tenant.is_only {
        create += &format!(" --tenant {}", tenant.typed());
    }
    if draft.query.is_none() {
        create += " --file PATH";
    }
    for parameter in draft.parameters() {
        create += &format!(" --scope {parameter}=VALUE");
    }
    format!(
        "\nAdded: {bundle}\n  files     {}\n  tenant    {} ({}:tenant in queries is {})\n  promised  {}\n\
         Next:\n  waybill serve{embedded}    # a host that is running picks it up by itself\n  {create} --as YOU --wait",
        draft.file_name(),
        tenant.typed(),
        if tenant.is_new { "new; " } else { "" },
        tenant.id,
        draft.contract.summary()
    )
}
