//! `waybill partner add --bundle`: adds another destination to an existing bundle, in a small file of its own.
//!
//! Before any host can see the file, it is read together with the bundle as a host would read it, and checked.

use std::io::Write as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail};
use serde_json::json;
use uuid::Uuid;
use waybill_bundle::signatures::LIST_FILE;
use waybill_bundle::{
    DESTINATIONS_FILE, DESTINATIONS_FOLDER, DestinationTexts, Manifest, read_text, with_shared_table,
};
use waybill_operations::bundles::connectable;
use waybill_operations::server_check::{self, findings_text};
use waybill_operations::{Message, OperationError};
use waybill_plugin::{Destination, ExaminedBundle, examine_all, examine_texts};
use waybill_remote::Finding;
use waybill_rules::environment::Environment;
use waybill_service::config::Config;

use super::address_file::AddressFile;
use super::bundle::{SHARED, identity, lines, write_file};
use super::endpoint::KEY_FILE;
use super::example::Example;
use super::prompt::Prompt;
use super::tenant::ChosenTenant;
use super::{Add, interview, query, tenant};
use crate::cli::arguments::UsageError;
use crate::cli::output::{Ended, Output};

/// The files of the new destination. Unless it is finished, dropping it removes those that were written.
struct NewFiles {
    bundle: PathBuf,
    /// Their common path in the bundle, without an ending.
    stem: String,
    secrets: Vec<String>,
    public_key: Option<String>,
    address: Option<AddressFile>,
}

impl Add {
    pub(super) async fn add_to(
        mut self,
        asked: &str,
        config: &Config,
        prompt: Prompt,
        embedded: bool,
        output: Output,
    ) -> anyhow::Result<Ended> {
        let partners = &config.directories.partners;
        let all = examine_all(partners, &config.plugins.limits)?;
        let bundle = find(&all, asked, partners)?;
        let first = bundle.destinations.first().map(|one| one.tenant);
        let only_tenant = first.filter(|first| bundle.destinations.iter().all(|one| one.tenant == *first));
        let tenant = tenant::choose(partners, self.tenant.clone().or(only_tenant.map(String::from)).as_deref())?;
        self.refuse_rivals(&all, bundle, tenant.id)?;
        let (directory, id) = (partners.join(&bundle.bundle), Uuid::new_v4());
        refuse_another_payer(bundle, &directory, tenant.id)?;
        let own_key = self.own_key(bundle, prompt)?;
        let (mut texts, rewritten) = sharing(&directory, bundle)?;
        let mut files = NewFiles::new(&directory, &self.name, self.environment, &tenant);
        let file = format!("{}.toml", files.stem);
        let mut text = format!(
            "# Other settings come from [shared] in {DESTINATIONS_FILE}. Paths are relative to the bundle's \
             folder.\n\n[[destination]]\n\
             {}\n{}\n{own_key}",
            lines(&identity(id, &self.name, &tenant, self.environment)),
            self.address(&mut files, prompt).await?
        );
        if self.query.has_database() || self.query.all_rows {
            text += &self.own_query_keys(&texts, &mut files, prompt, config)?;
        }
        texts.add(file.clone(), text.clone());
        let examined = examine_texts(&directory, Some(Ok(texts)), None)?;
        let destination = accepted(&examined, bundle, id)?;
        self.check_inherited(destination, bundle)?;
        let findings =
            self.check(&examined, destination, &directory, files.public_key.is_some(), prompt, output).await?;

        files.ignore_secrets()?;
        if let Some(rewritten) = &rewritten {
            put_in_place(&directory, DESTINATIONS_FILE, rewritten)?;
        }
        put_in_place(&directory, &file, &text)?;
        files.secrets.clear();
        files.address.iter_mut().for_each(AddressFile::keep);
        let document = json!({
            "outcome": "Added", "bundle": directory, "file": directory.join(&file), "destination": id,
            "partner": examined.manifest.as_ref().map(|manifest| &manifest.partner),
            "contract": examined.manifest.as_ref().map(|manifest| &manifest.contract),
            "tenant": tenant.id, "tenant_name": tenant.name, "environment": self.environment,
            "checked": findings.is_some(), "findings": findings.as_deref().unwrap_or_default(), "public_key": files.public_key,
        });
        output
            .answer(&document, || self.added_to(&files, &tenant, rewritten.is_some(), findings.is_some(), embedded))?;
        if config.signatures.is_some() || directory.join(LIST_FILE).exists() {
            output.remark(&super::signing_needed(&directory, config))?;
        }
        Ok(Ended::Done)
    }

    /// Refuses a name that is taken, and a bundle whose test server would be served in production too.
    fn refuse_rivals(&self, all: &[ExaminedBundle], bundle: &ExaminedBundle, tenant: Uuid) -> anyhow::Result<()> {
        let unnamed =
            bundle.destinations.iter().find(|one| one.tenant == tenant && one.version().environment.is_none());
        if let Some(one) = unnamed.filter(|_| self.environment == Some(Environment::Production)) {
            let text = format!(
                "{} has no environment, so production would deliver there too. Below its `name` in {}, write `environment = \"test\"` if it is a test server, and otherwise `environment = \"production\"`. Then repeat this command",
                one.name,
                one.version().file
            );
            bail!(OperationError::conflict("EnvironmentUnclear", Message::new(text)));
        }
        if self.environment.is_none() && bundle.destinations.iter().all(|one| one.version().environment.is_some()) {
            bail!(UsageError(
                "this bundle's destinations have environments; name this one's with --environment".to_owned()
            ));
        }
        let is_namesake = |one: &Destination| {
            (one.tenant, &one.name) == (tenant, &self.name)
                && Environment::or_production(one.version().environment) == Environment::or_production(self.environment)
        };
        let Some(holder) = all.iter().find(|other| other.destinations.iter().any(is_namesake)) else { return Ok(()) };
        let text = format!(
            "the bundle {} already has a destination {} for this tenant and environment; choose another name",
            holder.bundle, self.name
        );
        bail!(OperationError::conflict("Exists", Message::new(text)))
    }

    /// Returns the line with the public key for this destination. It must have one if it could inherit another's.
    fn own_key(&mut self, bundle: &ExaminedBundle, prompt: Prompt) -> anyhow::Result<String> {
        let mut members = bundle.manifest.iter().flat_map(Manifest::members);
        if let Some(member) = members.find(|member| member.options.contains_key("recipients")) {
            let text = format!(
                "partner.toml encrypts {} with one key for all destinations. If the new destination has the same key, \
                 write its [[destination]] by hand, and otherwise give it a copy of the bundle",
                member.name.as_str()
            );
            bail!(OperationError::conflict("Refused", Message::new(text)));
        }
        let has_key = |one: &Destination| one.settings.iter().any(|(name, _)| name == "recipients");
        let is_shared = bundle.manifest.as_ref().is_some_and(|manifest| manifest.options.contains_key("recipients"));
        if is_shared || bundle.destinations.iter().any(has_key) {
            self.file.require_public_key(prompt)?;
        } else {
            self.file.ask_for_public_key(Prompt::new(true))?;
        }
        let line = |key: &str| lines(&[("settings.recipients", key.into())]) + "\n";
        Ok(self.file.public_key.as_deref().map_or_default(line))
    }

    /// Returns the lines for the server and the credentials.
    async fn address(&mut self, files: &mut NewFiles, prompt: Prompt) -> anyhow::Result<String> {
        self.endpoint.has_routes = true;
        self.endpoint.ask_for_address(prompt, !self.no_check).await?;
        self.endpoint.ask_for_login(prompt)?;
        let mut entries = self.endpoint.entries()?;
        if let Some(key) = self.endpoint.key_pair(None, &self.name)? {
            entries.retain(|(name, _)| *name != "key_file");
            entries.push(("key_file", files.write_secret(KEY_FILE, &key.private)?.into()));
            files.write_secret(&format!("{KEY_FILE}.pub"), &format!("{}\n", key.public))?;
            files.public_key = Some(key.public);
        }
        Ok(lines(&entries))
    }

    /// Returns the tables that give each shared query this destination's database and its `all_rows`.
    fn own_query_keys(
        &mut self,
        texts: &DestinationTexts,
        files: &mut NewFiles,
        prompt: Prompt,
        config: &Config,
    ) -> anyhow::Result<String> {
        let mut entries = Vec::from_iter(self.query.all_rows.then(|| ("all_rows", true.into())));
        if self.query.has_database() {
            let query::Query { database, address_file, .. } =
                self.query.ask_for_database(&self.name, prompt, config)?;
            files.address = address_file;
            entries.push(database);
        }
        let (line, names) = (lines(&entries), texts.shared_queries());
        if names.is_empty() {
            bail!(UsageError(format!("[shared] in {DESTINATIONS_FILE} has no query for --from or --all-rows")));
        }
        let table = |name: String| format!("\n[destination.queries.{}]\n{line}\n", toml::Value::from(name));
        Ok(names.into_iter().map(table).collect())
    }

    /// Refuses a destination that would have no query, take another's delivery keys, or read another environment's database.
    fn check_inherited(&self, destination: &Destination, bundle: &ExaminedBundle) -> anyhow::Result<()> {
        if destination.queries.is_empty() && bundle.destinations.iter().all(|one| !one.queries.is_empty()) {
            bail!(nothing_shared(bundle));
        }
        let is_fixed =
            |key: &String| matches!(key.split('.').collect::<Vec<_>>()[..], ["queries", .., "url" | "url_file"]);
        let own = Environment::or_production(self.environment);
        let has_same_keys = |other: &&Destination| {
            let theirs = &other.rules.schedules;
            (other.tenant, Environment::or_production(other.version().environment)) == (destination.tenant, own)
                && destination
                    .rules
                    .schedules
                    .iter()
                    .any(|one| one.key.is_some() && theirs.iter().any(|it| it.key == one.key))
        };
        if let Some(other) = bundle.destinations.iter().find(has_same_keys) {
            let text = format!(
                "its schedule would use the delivery keys of {}, and keys must be unique within a tenant. \
                 Remove the schedule's `key`, or write the new destination by hand, with its own \
                 [[destination.schedule]]",
                other.name
            );
            bail!(OperationError::conflict("Refused", Message::new(text)));
        }
        if !self.query.has_database()
            && destination.version().description.keys().any(is_fixed)
            && bundle.destinations.iter().any(|one| Environment::or_production(one.version().environment) != own)
        {
            bail!(UsageError(format!(
                "the shared query's database may belong to another environment; specify the database for \
                 {own} with --from, --from-env or --from-file"
            )));
        }
        Ok(())
    }

    /// Returns the findings about the server, if it was checked.
    async fn check(
        &self,
        examined: &ExaminedBundle,
        destination: &Destination,
        directory: &Path,
        has_new_key: bool,
        prompt: Prompt,
        output: Output,
    ) -> anyhow::Result<Option<Vec<Finding>>> {
        if self.query.has_database() && !self.no_check {
            self.query.check_database(destination, prompt).await?;
        }
        let Some(manifest) = examined.manifest.as_ref().filter(|_| !self.no_check && !has_new_key) else {
            return Ok(None);
        };
        output.say(&format!("Checking {} without delivering anything.", destination.account()))?;
        let compiled = crate::cli::plugin::compiled_directory().unwrap_or_default();
        let destination = Box::pin(connectable(destination, manifest, directory, &compiled, None)).await?;
        let report = server_check::check_unrecorded(&destination, manifest).await;
        let findings = interview::agreeing(report, &[], Prompt::new(true))?;
        output.say(&findings_text(&findings))?;
        Ok(Some(findings))
    }

    fn added_to(
        &self,
        files: &NewFiles,
        tenant: &ChosenTenant,
        has_moved: bool,
        is_checked: bool,
        embedded: bool,
    ) -> String {
        let (name, embedded) = (&self.name, if embedded { " --embedded" } else { "" });
        let of_tenant = if tenant.is_only { String::new() } else { format!(" --tenant {}", tenant.typed()) };
        let moved = if has_moved {
            ", which now contains the first destination's settings, except for its address and credentials"
        } else {
            ""
        };
        let mut text = vec![
            format!("\nAdded: {}.toml", files.bundle.join(&files.stem).display()),
            format!("  shares    [shared] in {DESTINATIONS_FILE}{moved}"),
            "  rows      tracked separately, so it also gets rows already sent to other destinations".to_owned(),
        ];
        text.extend(files.address.as_ref().map(AddressFile::summary));
        text.extend(tenant.summary(false));
        text.extend(files.public_key.as_ref().map(|key| format!("Send the partner this public key:\n{key}")));
        let hosts = self.environment.map_or_else(|| "Hosts".to_owned(), |one| format!("Hosts of the {one} database"));
        text.push(format!("{hosts} load it from their partners directory, and run its schedules. Next:"));
        text.extend(self.environment.map(|one| format!("  {}", super::naming(one, embedded))));
        text.extend((!is_checked).then(|| format!("  waybill partner check{embedded} {name} --as YOU")));
        text.push(format!("  waybill partner preview{embedded} {name}{of_tenant}"));
        text.join("\n")
    }
}

/// Refuses to pay one tenant's payments from the account of another.
fn refuse_another_payer(bundle: &ExaminedBundle, directory: &Path, tenant: Uuid) -> Result<(), OperationError> {
    let mut readers = bundle.manifest.iter().flat_map(Manifest::answers);
    let pays = Example::pays_from(directory)
        || readers.any(|reader| ["pain002", "camt054", "nacha"].contains(&reader.reader_name()));
    if !pays || bundle.destinations.iter().all(|one| one.tenant == tenant) {
        return Ok(());
    }
    let text = format!(
        "the bundle {} sends payments, and its files name another tenant's bank account; give this tenant a bundle of \
         its own, as with `waybill partner add NAME --example sepa --tenant TENANT`",
        bundle.bundle
    );
    Err(OperationError::conflict("Refused", Message::new(text)))
}

fn find<'a>(all: &'a [ExaminedBundle], asked: &str, partners: &Path) -> Result<&'a ExaminedBundle, OperationError> {
    let has_partner = |one: &&ExaminedBundle| one.manifest.as_ref().is_some_and(|manifest| manifest.partner == asked);
    let found = all.iter().find(|one| one.bundle == asked || partners.join(&one.bundle) == Path::new(asked));
    let Some(bundle) = found.or_else(|| all.iter().find(has_partner)) else {
        let text = format!("there is no bundle {asked:?} in {}; `waybill partner list` shows them", partners.display());
        return Err(OperationError::not_found("NotFound", Message::new(text)));
    };
    let Some(problem) = bundle.problems.first() else { return Ok(bundle) };
    Err(OperationError::conflict("Refused", Message::new(format!("correct the bundle {asked} first: {problem}"))))
}

/// Returns the bundle's texts with a `[shared]` table, and the new `destinations.toml` if it had none.
fn sharing(directory: &Path, bundle: &ExaminedBundle) -> anyhow::Result<(DestinationTexts, Option<String>)> {
    let texts = DestinationTexts::read(directory)?;
    if texts.has_shared() {
        return Ok((texts, None));
    }
    if texts.warning.is_some() {
        let text =
            format!("hosts would begin to serve the files that are in {DESTINATIONS_FOLDER}/; move them away first");
        bail!(OperationError::conflict("Refused", Message::new(text)));
    }
    let rewritten =
        with_shared_table(&read_text(directory, DESTINATIONS_FILE)?).ok_or_else(|| nothing_shared(bundle))?;
    let texts = DestinationTexts::with_main(directory, &rewritten)?;
    let versions =
        |of: &ExaminedBundle| of.destinations.iter().map(|one| one.version().digest.clone()).collect::<Vec<_>>();
    if versions(&examine_texts(directory, Some(Ok(texts.clone())), None)?) != versions(bundle) {
        bail!(nothing_shared(bundle));
    }
    Ok((texts, Some(rewritten)))
}

fn nothing_shared(bundle: &ExaminedBundle) -> OperationError {
    let text = format!(
        "the bundle {} has no shared settings for a new destination to use. In its {DESTINATIONS_FILE}, move \
         the common settings to [shared], as in [shared.queries.rows], [shared.rules] and [[shared.schedule]]. \
         Then repeat this command",
        bundle.bundle
    );
    OperationError::conflict("NothingShared", Message::new(text))
}

/// Returns the new destination, if a host would accept it and would still accept all earlier ones.
fn accepted<'a>(examined: &'a ExaminedBundle, before: &ExaminedBundle, id: Uuid) -> anyhow::Result<&'a Destination> {
    let refused = examined.refused.iter().find(|one| before.refused.iter().all(|known| known.id != one.id));
    if let Some(fault) = examined.problems.first().or(refused.map(|one| &one.fault)) {
        let why = super::endpoint::in_terms_of_options(&fault.to_string());
        bail!(UsageError(format!("nothing was added, because a host would refuse it: {why}")));
    }
    examined.destinations.iter().find(|one| one.id == id).context("the new file has no destination")
}

/// Writes a file in one step, so that those who can read `destinations.toml` can read it. A link to it stays a link.
fn put_in_place(bundle: &Path, file: &str, text: &str) -> anyhow::Result<()> {
    let path = bundle.join(file).canonicalize().unwrap_or_else(|_| bundle.join(file));
    let write = || -> std::io::Result<()> {
        let (folder, model) = (path.parent().unwrap_or(bundle), std::fs::metadata(bundle.join(DESTINATIONS_FILE))?);
        std::fs::create_dir_all(folder)?;
        let mut hidden = tempfile::Builder::new().prefix(".new-").tempfile_in(folder)?;
        hidden.write_all(text.as_bytes())?;
        hidden.as_file().set_permissions(model.permissions())?;
        if model.mode() & 0o004 == 0 {
            std::os::unix::fs::fchown(hidden.as_file(), Some(model.uid()), Some(model.gid()))?;
        }
        hidden.persist(&path).map(drop).map_err(|error| error.error)
    };
    write().with_context(|| format!("{} cannot be written", path.display()))
}

impl NewFiles {
    fn new(bundle: &Path, name: &str, environment: Option<Environment>, tenant: &ChosenTenant) -> Self {
        let environment = environment.map_or_default(|one| format!(".{one}"));
        let mut stem = format!("{DESTINATIONS_FOLDER}/{name}{environment}");
        while bundle.join(format!("{stem}.toml")).exists() {
            stem = format!("{stem}.{}", tenant.typed());
        }
        Self { bundle: bundle.to_owned(), stem, secrets: Vec::new(), public_key: None, address: None }
    }

    /// Returns the file's path in the bundle.
    fn write_secret(&mut self, ending: &str, secret: &str) -> anyhow::Result<String> {
        let file = format!("{}.{ending}", self.stem);
        write_file(&self.bundle.join(&file), secret, 0o600)?;
        self.secrets.push(file.clone());
        Ok(file)
    }

    fn ignore_secrets(&self) -> anyhow::Result<()> {
        if self.secrets.is_empty() {
            return Ok(());
        }
        let (path, text) = (self.bundle.join(".gitignore"), format!("/{}\n", self.secrets.join("\n/")));
        if !path.exists() {
            return write_file(&path, &text, SHARED);
        }
        let appended = std::fs::File::options().append(true).open(&path).and_then(|mut file| write!(file, "\n{text}"));
        appended.with_context(|| format!("{} cannot be written", path.display()))
    }
}

impl Drop for NewFiles {
    fn drop(&mut self) {
        for file in &self.secrets {
            if let Err(error) = std::fs::remove_file(self.bundle.join(file)) {
                tracing::warn!(file, %error, "this unused credential file could not be removed from the bundle");
            }
        }
    }
}
