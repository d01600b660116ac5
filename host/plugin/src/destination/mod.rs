//! A destination at run time: its entry from `destinations.toml`, the source of its rows, and the inputs of the current
//! job.
//!
//! Attempts and builds work on modified copies of it, for example one whose queries are filtered by the ledger. A
//! rehearsal, which several fields mention, is a run of `waybill plugin test`.

pub(crate) mod batched_rows;
pub(crate) mod content_rows;
mod for_member;
pub(crate) mod given_rows;
pub(crate) mod job_inputs;
pub(crate) mod open_query;
pub(crate) mod row_tables;
pub(crate) mod sealing;
pub(crate) mod source_watch;
pub(crate) mod spooled_query;
pub(crate) mod watched_rows;

use std::sync::Arc;
use std::time::Duration;

use serde::Serialize;
use time::OffsetDateTime;
use uuid::Uuid;
use waybill_bundle::{DestinationEntry, DestinationVersion, Manifest, PrivateKey, Protection, SINGLE_QUERY_BUILDERS};
use waybill_remote::Account;
use waybill_rules::answers::AnswerRules;
use waybill_rules::calendar::DestinationCalendar;
use waybill_rules::job::model::Digests;
use waybill_rules::placeholders::PlaceholderValues;
use waybill_rules::policy::DestinationRules;
use waybill_rules::{name_values, schedule_warnings};
use waybill_source::{Described, Origin, Queries, Rows, SourceError};

use self::job_inputs::JobInputs;
use self::open_query::OpenQuery;
use crate::sandbox::measure::Meter;

/// One destination of a bundle.
#[derive(Clone)]
pub struct Destination {
    pub id: Uuid,
    pub name: String,
    pub tenant: Uuid,
    /// What people type in place of the tenant's id.
    pub tenant_name: Option<String>,
    account: Account,
    /// Other accounts of its server see the same files under the same paths.
    shared_names: bool,
    /// What both plugins see: the manifest's options, overridden by the operator's settings.
    pub settings: Vec<(String, String)>,
    /// The limits on its jobs, such as windows, rate and allowed scope.
    pub rules: DestinationRules,
    /// The names of its queries, sorted.
    pub queries: Vec<String>,
    /// The digests of what an attempt works with. The claim records them.
    pub digests: Digests,
    pub(crate) source: Arc<dyn OpenQuery>,
    /// Its builder is known to open one query, once.
    pub(crate) single_query: bool,
    /// The rows that have the same value in this column form one piece.
    pub(crate) piece_column: Option<String>,
    pub(crate) signing_key: Option<PrivateKey>,
    /// Where the password of its ZIP archives is stored.
    pub zip_password: Option<waybill_remote::SecretRef>,
    /// Set only in the copy that one attempt works with.
    pub(crate) inputs: JobInputs,
    /// This is the copy with which one member is built.
    is_for_member: bool,
    /// Set only in the copy with which one part of a split member is built: its number, from 1.
    pub(crate) part: Option<u32>,
    /// Set only in the copy with which a file is sent: its number of rows.
    pub(crate) rows: Option<u64>,
    /// Set only in a rehearsal, which measures the calls into plugins.
    pub(crate) meter: Option<Meter>,
    /// Set only in the rehearsal of a bundle without a builder: the file to deliver.
    pub(crate) ready_file: Option<Arc<[u8]>>,
    manifest_spellings: Vec<String>,
    version: Arc<DestinationVersion>,
}

/// The digests that identify one revision of a bundle.
#[derive(Serialize)]
pub struct RevisionDigests {
    #[serde(flatten)]
    digests: Digests,
    /// A manifest with one of these digests differs only in its line ends.
    manifest_spellings: Vec<String>,
    /// Only a reader that is a file of the bundle has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    reader: Option<String>,
}

impl RevisionDigests {
    pub fn has_same_plugins(&self, other: &Self) -> bool {
        (&self.digests.builder, &self.digests.destination, &self.reader)
            == (&other.digests.builder, &other.digests.destination, &other.reader)
    }
}

impl Destination {
    pub(crate) fn new(entry: DestinationEntry, manifest: &Manifest) -> Self {
        let names = entry.queries.keys().cloned().collect();
        let single_query = manifest.members().is_empty()
            && manifest.builder.builtin().is_some_and(|one| SINGLE_QUERY_BUILDERS.contains(&one.name));
        let queries = Queries::new(entry.tenant, entry.queries)
            .one_for_each_build(single_query)
            .with_known_parameters(entry.version.query_parameters.clone())
            .with_row_keys(
                entry.version.rows.queries.iter().map(|(name, rule)| (name.clone(), rule.row_key.clone())).collect(),
            )
            .in_time_zone(entry.time_zone)
            .without_tenant(entry.unfiltered_queries)
            .within(manifest.limits.build());
        Self {
            id: entry.id,
            name: entry.name,
            tenant: entry.tenant,
            tenant_name: entry.tenant_name,
            account: entry.account,
            shared_names: entry.shared_names,
            settings: entry.settings,
            rules: entry.rules,
            queries: names,
            digests: entry.digests,
            source: Arc::new(queries),
            single_query,
            piece_column: manifest.pieces().and_then(|(_, split)| split.by.clone()),
            signing_key: entry.signing_key,
            zip_password: entry.zip_password,
            inputs: JobInputs::default(),
            is_for_member: false,
            part: None,
            rows: None,
            meter: None,
            ready_file: None,
            manifest_spellings: entry.manifest_spellings,
            version: Arc::new(entry.version),
        }
    }

    /// A copy that carries one job's serial number and uploaded file to the plugins.
    #[must_use]
    pub fn for_job(&self, inputs: JobInputs) -> Self {
        Self { inputs, ..self.clone() }
    }

    /// A copy that tells the destination plugin how many rows the file has.
    #[must_use]
    pub fn for_file(&self, rows: u64) -> Self {
        Self { rows: Some(rows), ..self.clone() }
    }

    /// Replaces the source of its rows, for rehearsals and tests.
    #[must_use]
    pub fn with_source(self, source: Arc<dyn OpenQuery>) -> Self {
        Self { source, ..self }
    }

    /// Replaces its account, for rehearsals.
    #[must_use]
    pub fn with_account(self, account: Account) -> Self {
        Self { account, ..self }
    }

    /// Sets the file that a rehearsal delivers if the bundle has no builder.
    #[must_use]
    pub fn with_file(self, ready_file: Option<Arc<[u8]>>) -> Self {
        Self { ready_file, ..self }
    }

    /// Replaces its calendar, for rehearsals.
    #[must_use]
    pub fn with_calendar(mut self, calendar: Option<DestinationCalendar>) -> Self {
        Arc::make_mut(&mut self.version).calendar = calendar;
        self
    }

    /// What the placeholders for times and parameters stand for, in a job with this time and scope.
    pub fn placeholder_values(&self, at: OffsetDateTime, scope: &serde_json::Value) -> PlaceholderValues {
        PlaceholderValues {
            calendar: self.version.calendar.as_ref().map_or_default(DestinationCalendar::for_jobs),
            ..name_values::of_job(at, &self.rules.time_zone.clone().unwrap_or_default(), scope, None)
        }
    }

    /// What is needed to open a session with its server.
    pub fn account(&self) -> Account {
        self.account.clone()
    }

    pub fn version(&self) -> &DestinationVersion {
        &self.version
    }

    /// The rules for fetching its answers and matching them to deliveries, for each reader of its bundle.
    pub fn answer_rules(&self) -> &[AnswerRules] {
        &self.version.answers
    }

    /// True if whoever may create a job can have bytes of their choice signed.
    pub fn signs_finished_files(&self) -> bool {
        self.signing_key.is_some() && self.rules.takes_files()
    }

    pub fn protection(&self, manifest: &Manifest) -> Protection {
        let members = manifest.members().iter().filter(|member| member.options.contains_key("recipients"));
        Protection {
            encryption: self.encrypts(),
            encrypted_members: members.map(|member| member.name.as_str().to_owned()).collect(),
            signing: self.signing_key.is_some(),
            approval: self.version.keeping.approval,
        }
    }

    pub fn is_rehearsed(&self) -> bool {
        self.meter.is_some()
    }

    /// True if the job has an uploaded file that is sent as it is, without a builder.
    pub fn sends_unchanged(&self) -> bool {
        self.inputs.file.is_some() && !self.setting_is("upload", "input")
    }

    pub(crate) fn setting(&self, name: &str) -> Option<&str> {
        self.settings.iter().find(|(key, _)| key == name).map(|(_, value)| value.as_str())
    }

    pub(crate) fn setting_is(&self, name: &str, word: &str) -> bool {
        self.setting(name).is_some_and(|value| value.trim().eq_ignore_ascii_case(word))
    }

    /// The account or server within which a final name must be unique.
    pub fn name_space(&self) -> String {
        let account = self.account();
        let facts = account.facts();
        match &facts.login {
            Some(login) if !self.shared_names => format!("{}@{}", login.user, facts.server),
            Some(_) | None => facts.server.clone(),
        }
    }

    /// The account and the folder in which its files arrive. It is stored and compared, so its form never changes.
    pub fn receiver(&self, manifest: &Manifest) -> String {
        let (facts, name) = (self.account.facts(), manifest.names.final_name.to_string());
        let fixed = name.split(['{', '*']).next().and_then(|start| start.rsplit_once('/')).unwrap_or_default().0;
        let folders: Vec<_> =
            facts.folder.split('/').chain(fixed.split('/')).filter(|part| !["", "."].contains(part)).collect();
        format!("{}/{}", facts.address.as_deref().unwrap_or_default(), folders.join("/"))
    }

    /// True if this destination can see the files that were delivered into `name_space`.
    pub fn sees(&self, name_space: &str) -> bool {
        let account = self.account();
        let facts = account.facts();
        let name_space = &match &facts.server_as_written {
            Some(written) => name_space.replace(written, &facts.server),
            None => name_space.to_owned(),
        };
        let server = name_space.rsplit('@').next().filter(|_| self.shared_names).unwrap_or(name_space);
        self.name_space().eq_ignore_ascii_case(name_space) || facts.server.eq_ignore_ascii_case(server)
    }

    /// Asks each query's database for its columns, without running the query. `within` is the time limit for each.
    pub async fn describe_queries(&self, within: Duration) -> Vec<Described> {
        self.source.describe(within).await
    }

    /// Like [`Self::describe_queries`], and also returns each query's origin: which database it is, and how current.
    pub async fn examine_queries(&self, within: Duration) -> Vec<(Described, Option<Origin>)> {
        self.source.examine(within).await
    }

    /// A hash that is equal for destinations whose queries have the same description, so that one check covers them all.
    pub fn fingerprint_of_queries(&self) -> u64 {
        self.source.fingerprint()
    }

    /// A copy whose queries see the same data for as long as it lives.
    #[must_use]
    pub fn in_one_snapshot(&self, spool: &waybill_spool::Spool) -> Self {
        self.clone().with_source(self.source.snapshot_with(spool).unwrap_or_else(|| Arc::clone(&self.source)))
    }

    pub async fn open_query(&self, name: &str, parameters: &[(String, String)]) -> Result<Box<dyn Rows>, SourceError> {
        self.source.open(name, parameters).await
    }

    /// A sentence for each thing in its schedules, expected files and calendar that is probably a mistake.
    pub fn schedule_warnings(&self, now: OffsetDateTime) -> Vec<String> {
        let version = &self.version;
        let may_overlap = version.rows.ignores_periods(&version.parameters);
        schedule_warnings::warnings(&self.rules.schedules, &version.parameters, now)
            .into_iter()
            .filter(|warning| !(may_overlap && warning.is_overlap()))
            .map(|warning| warning.text)
            .chain(version.expected_files.iter().flat_map(schedule_warnings::of_expected_files))
            .chain(version.calendar.as_ref().and_then(|calendar| calendar.warning(now)))
            .map(|warning| format!("{}: {warning}", self.name))
            .collect()
    }

    /// The digests that must not change within one revision. A built-in or shared plugin is represented by its name,
    /// because its bytes change without the bundle.
    pub fn revision_digests(&self, manifest: &Manifest) -> RevisionDigests {
        let mut digests = self.digests.clone();
        for (component, digest) in
            [(&manifest.builder, &mut digests.builder), (&manifest.destination, &mut digests.destination)]
        {
            if !component.is_in_bundle() {
                digest.clone_from(&component.file);
            }
        }
        if let Some(all) = &self.version.builders_digest {
            digests.builder.clone_from(all);
        }
        RevisionDigests {
            digests,
            manifest_spellings: self.manifest_spellings.clone(),
            reader: self.version.reader_digest.clone(),
        }
    }

    /// Describes what a server check must test for this destination.
    pub fn check_plan(&self, manifest: &Manifest) -> waybill_remote::CheckPlan {
        let fixed_folder = |name: &str| {
            Some(name.rsplit_once('/').unwrap_or_default().0.to_owned()).filter(|folder| !folder.contains(['{', '*']))
        };
        let finals: Vec<_> = manifest.final_patterns(self.zips()).iter().map(ToString::to_string).collect();
        let (final_name, contract) = (finals.first().cloned().unwrap_or_default(), &manifest.contract);
        let may_make = ["yes", "true"].into_iter().any(|word| self.setting_is("make_directories", word));
        let folders = waybill_remote::CheckFolders {
            of_temporaries: fixed_folder(&manifest.names.temporary.to_string().replace("{final}", &final_name)),
            of_finals: finals
                .iter()
                .filter_map(|name| fixed_folder(name))
                .filter(|_| !contract.exclusive_create && contract.whole_at_close.is_none())
                .collect(),
            may_make,
            // A destination plugin that is not built in may create the folder without any setting.
            must_exist: !may_make && !contract.is_hidden() && manifest.sender().builtin().is_some(),
        };
        waybill_remote::CheckPlan {
            acknowledgment_folders: manifest.answers_folders(),
            folders,
            wait_before_publish: contract.wait_before_publish.unwrap_or_default(),
        }
    }
}

impl std::fmt::Debug for Destination {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Destination").field("id", &self.id).field("name", &self.name).finish_non_exhaustive()
    }
}
