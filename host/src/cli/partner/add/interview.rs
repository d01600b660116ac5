//! Runs the steps of `partner add`. At a terminal, each answer is checked at once, and a step that fails is repeated while
//! all other answers are kept. Without a terminal, the first failure ends the command.
//!
//! Credentials that the server has refused are tried again only if the person asks for that.

use std::collections::BTreeSet;
use std::path::Path;

use serde_json::json;
use waybill_operations::partners::{self, PreviewOptions, Trial, TrialRequest};
use waybill_operations::server_check::{self, CheckReport, findings_text};
use waybill_operations::{Message, OperationError, RefusalKind};
use waybill_remote::{ConnectError, Finding, Session, SessionLimits};
use waybill_service::config::Config;
use waybill_source::Column;

use super::bundle::{Draft, Extent, Staged};
use super::endpoint::{EndpointOptions, in_terms_of_options};
use super::prompt::{InputEnded, Prompt, any_text, in_words};
use super::query::{NOT_WRITTEN, QueryOptions};
use super::steps::{Choice, Step};
use super::{rows, schedule, test_case};
use crate::cli::arguments::UsageError;
use crate::cli::output::Output;
use crate::cli::plugin::compiled_directory;

pub(super) struct Interview<'a> {
    pub draft: Draft,
    pub endpoint: EndpointOptions,
    pub query: QueryOptions,
    pub config: &'a Config,
    pub prompt: Prompt,
    pub output: Output,
    pub may_connect: bool,
    pub progress: Progress,
}

pub(super) struct Progress {
    open: BTreeSet<Step>,
    /// The steps whose checks the person has put off.
    postponed: BTreeSet<Step>,
    /// The steps that the person wants to change. Only then are questions with a safe default asked.
    to_change: BTreeSet<Step>,
    columns: Option<Vec<Column>>,
    /// `None` unless the server was checked.
    pub findings: Option<Vec<Finding>>,
}

impl Default for Progress {
    fn default() -> Self {
        Self {
            open: Step::ALL.into(),
            postponed: BTreeSet::new(),
            to_change: BTreeSet::new(),
            columns: None,
            findings: None,
        }
    }
}

impl Interview<'_> {
    /// Returns the finished bundle, still under its hidden name.
    pub async fn run(&mut self) -> anyhow::Result<Staged> {
        loop {
            let step = self.progress.open.pop_first().unwrap_or(Step::Finish);
            match Box::pin(self.take(step)).await {
                Ok(Some(finished)) => return Ok(finished),
                Ok(None) => {}
                Err(error) if !self.prompt.is_interactive() || error.is::<InputEnded>() => return Err(error),
                Err(error) => {
                    self.prompt.reply_with_error(&error);
                    self.recover(step)?;
                }
            }
        }
    }

    async fn take(&mut self, step: Step) -> anyhow::Result<Option<Staged>> {
        let (prompt, draft) = (self.prompt, &mut self.draft);
        let on_request = Prompt::new(!self.progress.to_change.remove(&step));
        match step {
            Step::Address => self.endpoint.ask_for_address(prompt, self.may_connect).await?,
            Step::Login => self.login().await?,
            Step::Format => draft.file.ask_for_format(prompt)?,
            Step::Database | Step::Query if !draft.file.has_query() => draft.query = None,
            Step::Database => self.database().await?,
            Step::Query => self.sql().await?,
            Step::Encryption => self.encryption()?,
            Step::Settings => self.settings(on_request.is_interactive()).await?,
            Step::Name => {
                draft.file.ask_for_name(&draft.name, on_request)?;
                draft.file.ask_about_reuse(&draft.name, &mut draft.contract, prompt)?;
                self.check_names()?;
            }
            Step::Schedule => self.schedule()?,
            Step::Agreement | Step::DoneFile if draft.api.is_some() => {}
            Step::Agreement => draft.contract.complete(on_request)?,
            Step::DoneFile => {
                draft.contract.ask_for_done_file(on_request)?;
                self.check_names()?;
            }
            Step::ServerCheck => self.check_server().await?,
            Step::Finish => return self.finish().await,
        }
        Ok(None)
    }

    /// Leaves out the steps that have no question for this partner.
    fn choices(&self, failed: Step) -> Vec<Choice> {
        let mut choices = failed.choices();
        choices.retain(|choice| match choice {
            Choice::Change(Step::Login) => self.endpoint.has_login(),
            Choice::Change(Step::Database | Step::Query) => self.draft.file.has_query(),
            Choice::Change(Step::Agreement | Step::DoneFile) => self.draft.api.is_none(),
            _ => true,
        });
        choices
    }

    fn recover(&mut self, failed: Step) -> anyhow::Result<()> {
        let choices = self.choices(failed);
        let choice = if let [only] = choices[..] {
            only
        } else {
            let question = format!("What do you want to change? ({})", Choice::menu(&choices));
            self.prompt.require(&question, "", |text| Choice::parse(&choices, text))?
        };
        self.progress.open.insert(failed);
        match choice {
            Choice::Change(step) => self.forget(step),
            Choice::Retry => {}
            Choice::Later => drop(self.progress.postponed.insert(failed)),
        }
        Ok(())
    }

    /// Forgets one step's answers, so that its questions are asked again.
    fn forget(&mut self, step: Step) {
        let (draft, progress) = (&mut self.draft, &mut self.progress);
        match step {
            Step::Address => self.endpoint.forget_address(),
            Step::Login => {
                self.endpoint.forget_login();
                draft.new_key = None;
            }
            Step::Format => draft.file.forget_format(),
            Step::Database => self.query.forget_database(),
            Step::Query => self.query.forget_sql(),
            Step::Encryption => draft.file.forget_public_key(),
            Step::Name => {
                draft.file.forget_name();
                (draft.contract.names_reused, draft.contract.overwrites_last) = (false, None);
            }
            Step::Schedule => draft.schedule.forget(),
            Step::Agreement => draft.contract.forget(),
            Step::DoneFile => draft.contract.done_file = None,
            Step::Settings | Step::ServerCheck | Step::Finish => {}
        }
        progress.to_change.insert(step);
        progress.open.extend(step.dependents().iter().chain([&step]));
        progress.postponed.remove(&step);
        if matches!(step, Step::Address | Step::Login) {
            progress.postponed.retain(|other| *other == Step::Database);
        }
    }

    fn partners(&self) -> &Path {
        &self.config.directories.partners
    }

    fn may_log_in(&self) -> bool {
        self.may_connect && self.draft.new_key.is_none() && !self.progress.postponed.contains(&Step::Login)
    }

    fn may_query(&self) -> bool {
        self.may_connect && !self.progress.postponed.contains(&Step::Database)
    }

    async fn login(&mut self) -> anyhow::Result<()> {
        self.endpoint.ask_for_login(self.prompt)?;
        (self.draft.endpoint, self.draft.api) = (self.endpoint.entries()?, self.endpoint.routes()?);
        self.draft.new_key = self.endpoint.key_pair(self.draft.new_key.take(), &self.draft.name)?;
        if self.draft.new_key.is_some() {
            self.prompt.reply(
                "The public key is printed at the end. The server is checked once the partner has installed it.",
            );
        }
        if !self.prompt.is_interactive() || !self.may_log_in() {
            return Ok(());
        }
        let staged = self.draft.stage(self.partners(), Extent::Content)?;
        match Session::open(&staged.destination.account(), &SessionLimits::default()).await {
            Ok(session) => {
                let folder = format!("folder {}", session.server().directory);
                let place = if session.capabilities().is_api { "API" } else { &folder };
                self.prompt.reply(&format!("The {place} can be reached."));
                session.close().await;
                Ok(())
            }
            Err(error) => {
                if matches!(error, ConnectError::HostKey { .. }) {
                    self.endpoint.forget_host_key();
                    self.progress.open.insert(Step::Address);
                }
                Err(anyhow::Error::msg(without_the_files(&error.to_string())))
            }
        }
    }

    async fn database(&mut self) -> anyhow::Result<()> {
        self.draft.query = Some(self.query.ask_for_database(&self.draft.name, self.prompt, self.config)?);
        if self.prompt.is_interactive() {
            self.describe_query().await?;
        }
        Ok(())
    }

    async fn sql(&mut self) -> anyhow::Result<()> {
        let may_query = self.may_query();
        let Some(query) = &mut self.draft.query else { return Ok(()) };
        if !self.query.ask_for_sql(query, self.draft.file.example(), self.prompt)? {
            self.forget(Step::Database);
            return Ok(());
        }
        // A query that comes with its key is taken as it is, and so is one from a script that does not give --send.
        let needs_key = query.keyed.is_none() && (self.prompt.is_interactive() || self.query.send.is_some());
        if may_query && (needs_key || self.query.table.is_some()) {
            query.read_layout(self.query.table.as_deref(), self.prompt).await?;
        }
        if self.prompt.is_interactive() || query.layout.is_some() {
            self.describe_query().await?;
        }
        if let Some(columns) = &self.progress.columns {
            let names: Vec<_> = columns.iter().map(|column| column.name.as_str()).collect();
            self.prompt.reply(&format!("Its columns are {}.", names.join(", ")));
        }
        self.check_columns()?;
        self.choose_rows()?;
        self.add_watermark().await?;
        if let Some(query) = self.draft.query.as_ref().filter(|query| query.layout.is_some()) {
            self.output.say(&query.explanation())?;
        }
        if let Some(query) = self.draft.query.as_mut().filter(|_| may_query) {
            query.find_creation_column().await;
            query.about_reused_keys().map(|sentence| self.output.say(&sentence)).transpose()?;
        }
        Ok(())
    }

    fn choose_rows(&mut self) -> anyhow::Result<()> {
        let (prompt, columns) = (self.prompt, self.progress.columns.as_deref());
        let Some(query) = &mut self.draft.query else { return Ok(()) };
        // A table shows all its columns, so it also shows whether it is divided among tenants.
        let is_undivided = self.query.table.is_some()
            && columns.is_some_and(|all| all.iter().all(|column| !column.name.to_lowercase().contains("tenant")));
        if !(is_undivided && self.draft.tenant.is_implicit()) {
            self.query.confirm_all_rows(query, prompt)?;
        }
        // No row can be left out of a finished file.
        if query.keyed.is_none() && !self.draft.file.takes_finished_files() {
            let send = match self.query.send.clone() {
                Some(send) => send,
                None if prompt.is_interactive() => rows::ask_which_rows(prompt)?,
                None => if self.query.table.is_some() { "once" } else { "all" }.to_owned(),
            };
            if send != "all" {
                query.choose_key(send, columns, prompt)?;
            }
        }
        query.offer_search_columns(prompt)?;
        Ok(())
    }

    /// Keeps the query as it is if its database refuses the watermark, as MySQL does while its time zone is unclear.
    async fn add_watermark(&mut self) -> anyhow::Result<()> {
        let Some(query) = &mut self.draft.query else { return Ok(()) };
        let Some(proposed) = query.with_watermark() else { return Ok(()) };
        let plain = std::mem::replace(&mut query.sql, proposed);
        query.has_proposed_watermark = true;
        if let Err(error) = self.describe_query().await
            && let Some(query) = &mut self.draft.query
        {
            (query.sql, query.has_proposed_watermark) = (plain, false);
            let why = in_words(&error).replace(NOT_WRITTEN, "");
            self.output.notice(&format!("The query cannot be limited to recent rows: {why}"));
            self.describe_query().await?;
        }
        Ok(())
    }

    fn encryption(&mut self) -> anyhow::Result<()> {
        self.draft.file.ask_for_public_key(self.prompt)?;
        if self.draft.file.public_key.is_some() {
            let staged = self.draft.stage(self.partners(), Extent::Content)?;
            let envelope = staged.destination.envelope().map_err(|error| UsageError(error.to_string()))?;
            for recipient in &envelope.recipients {
                let key = &recipient.fingerprint;
                self.output.say(&format!("The public key has the fingerprint {key}. Confirm it with the partner."))?;
            }
        }
        Ok(())
    }

    fn check_columns(&self) -> Result<(), OperationError> {
        let known = self.draft.file.example().zip(self.progress.columns.as_ref());
        known.map_or(Ok(()), |(example, columns)| example.check_columns(columns))
    }

    /// Has the database prepare the query, without running it.
    async fn describe_query(&mut self) -> anyhow::Result<()> {
        self.progress.columns = None;
        if let Some(query) = self.draft.query.as_ref().filter(|_| self.may_query()) {
            let staged = self.draft.stage(self.partners(), Extent::Content)?;
            self.progress.columns = query.columns(&staged.destination, self.prompt).await?;
        }
        Ok(())
    }

    async fn settings(&mut self, wants_others: bool) -> anyhow::Result<()> {
        if wants_others {
            self.draft.file.change_settings(self.prompt)?;
        } else {
            self.draft.file.ask_for_main_setting(self.prompt)?;
        }
        if self.prompt.is_interactive() {
            let staged = self.draft.stage(self.partners(), Extent::Content)?;
            test_case::write(&staged.path, &self.draft, Extent::Content, self.progress.columns.clone(), self.prompt)
                .await?;
        }
        Ok(())
    }

    fn check_names(&self) -> anyhow::Result<()> {
        if self.prompt.is_interactive() {
            self.draft.stage(self.partners(), Extent::Names)?;
        }
        Ok(())
    }

    fn schedule(&mut self) -> anyhow::Result<()> {
        let (name, draft) = (self.draft.file_name(), &mut self.draft);
        let parameters = draft.parameters();
        draft.schedule.complete(
            draft.query.as_ref().map(|_| parameters.iter().map(String::as_str).collect()),
            &name,
            draft.file.example().and_then(|example| example.time_zone),
            self.prompt,
        )?;
        if self.draft.schedule.is_set() {
            let staged = self.draft.stage(self.partners(), Extent::Whole)?;
            let runs = schedule::next_runs(&staged.destination, &name, self.draft.contract.names_reused)?;
            self.prompt.reply(&runs.unwrap_or_default());
        }
        Ok(())
    }

    async fn check_server(&mut self) -> anyhow::Result<()> {
        self.progress.findings = None;
        if !self.may_log_in() || self.progress.postponed.contains(&Step::ServerCheck) {
            return Ok(());
        }
        let mut report = self.server_report(true).await?;
        let advice = report.findings.iter().find(|one| one.about == "publish").and_then(|one| one.next.clone());
        let before = self.draft.contract.toml();
        let proposed = self.draft.contract.propose(&advice.unwrap_or_default(), self.prompt)?;
        if self.draft.contract.toml() != before {
            report = self.server_report(false).await?;
        }
        let findings = agreeing(report, &proposed, self.prompt)?;
        self.output.say(&findings_text(&findings))?;
        self.progress.findings = Some(findings);
        Ok(())
    }

    async fn server_report(&self, is_first: bool) -> anyhow::Result<CheckReport> {
        let staged = self.draft.stage(self.partners(), Extent::Whole)?;
        if is_first {
            let how = if self.draft.api.is_some() { "without delivering anything" } else { "with scratch files" };
            self.output.say(&format!("Checking {} {how}.", staged.destination.account()))?;
        }
        Ok(server_check::check_unrecorded(&staged.destination, &staged.manifest).await)
    }

    /// Returns `None` if the person wants to change an answer after seeing the file.
    async fn finish(&mut self) -> anyhow::Result<Option<Staged>> {
        if self.prompt.is_interactive() {
            let mut choices = self.choices(Step::Finish);
            choices.retain(|choice| *choice != Choice::Retry);
            self.show_file(&self.draft.stage(self.partners(), Extent::Whole)?).await?;
            self.prompt.say(&self.draft.summary());
            let question =
                format!("Press Enter to add the partner, or say what to change: ({})", Choice::menu(&choices));
            if let Some(Choice::Change(step)) = self.prompt.ask(&question, |text| Choice::parse(&choices, text))? {
                self.forget(step);
                return Ok(None);
            }
            let (gets_finished_files, has_payments) = (!self.draft.file.has_query(), self.draft.currency().is_some());
            if gets_finished_files || has_payments {
                self.draft.keeping.ask(gets_finished_files, has_payments, self.prompt)?;
            }
        } else {
            self.describe_query().await?;
            self.check_columns()?;
        }
        let (staged, columns) = (self.draft.stage(self.partners(), Extent::Whole)?, self.progress.columns.clone());
        if columns.is_none() && self.draft.query.is_some() {
            self.output.say(&match self.draft.file.example() {
                Some(example) => format!("The query has not been checked. {}", example.needs()),
                None => {
                    "The query has not been checked, so the generated test in tests/ uses sample columns.".to_owned()
                }
            })?;
        }
        test_case::write(&staged.path, &self.draft, Extent::Whole, columns, self.prompt).await?;
        if !self.prompt.is_interactive() && (self.draft.schedule.is_set() || self.draft.parameters().is_empty()) {
            self.show_file(&staged).await?;
        }
        Ok(Some(staged))
    }

    /// Builds the real file, as `partner preview` does. A failure is shown too, and the person decides what follows.
    ///
    /// A script's output often ends up in a log, so it gets no rows.
    async fn show_file(&self, staged: &Staged) -> anyhow::Result<()> {
        if self.draft.query.is_none() || self.progress.columns.is_none() {
            return Ok(());
        }
        let mut request = TrialRequest::default();
        for name in self.draft.parameters().into_iter().filter(|_| !self.draft.schedule.is_set()) {
            let value = self.prompt.ask(&format!("Which value should :{name} have in the preview?"), any_text)?;
            request.scope.extend(value.map(|value| (name.clone(), value)));
        }
        let preview = async {
            let compiled = compiled_directory().unwrap_or_default();
            let served = partners::load(&staged.path, &staged.manifest, self.draft.id, &compiled, None).await?;
            let trial = Trial::new(&served.destination, &[], waybill_telemetry::wall_clock(), request)?;
            partners::preview(&served, trial, PreviewOptions { lines: 5, with_content: false }).await
        };
        match preview.await {
            Ok(preview) if self.prompt.is_interactive() => self.prompt.say(&preview.in_words()),
            Ok(_) => self.output.say("The first file was built as a trial, and not sent.")?,
            Err(error) => {
                self.output
                    .notice(&format!("Warning: the trial of the first file failed: {}", in_words(&error.into())));
            }
        }
        Ok(())
    }
}

/// Leaves out a host's advice to edit `destinations.toml`, which does not exist yet.
fn without_the_files(problem: &str) -> String {
    let advice = problem.rfind("destinations.toml").and_then(|end| problem.get(..end));
    let start = advice.and_then(|before| before.rfind("; ").max(before.rfind(". ")));
    start.and_then(|start| problem.get(..start)).map_or_else(|| in_terms_of_options(problem), str::to_owned)
}

pub(super) fn agreeing(report: CheckReport, proposed: &[String], prompt: Prompt) -> anyhow::Result<Vec<Finding>> {
    let Some(kind) = report.refusal else { return Ok(report.findings) };
    let why = in_terms_of_options(&report.problem.clone().unwrap_or_else(|| {
        format!("the server does not do what this bundle needs:\n{}", findings_text(&report.findings))
    }));
    let next = if proposed.is_empty() {
        "--no-check writes it without this check".to_owned()
    } else {
        format!("Once the partner agrees, repeat with {}", proposed.join(" "))
    };
    let message = Message::new(why + prompt.giving_up(&format!("\nNo bundle was written. {next}.")));
    let refuse = if kind == RefusalKind::TryAgain { OperationError::try_again } else { OperationError::conflict };
    Err(refuse(report.outcome, message).with("findings", json!(report.findings)).into())
}
