//! A destination as the database knows it, so that a host without its bundle can show it.

use std::collections::BTreeMap;
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use uuid::Uuid;
use waybill_bundle::{NamePatterns, Protection};
use waybill_rules::ids::{DestinationId, TenantId};
use waybill_rules::job::contract::Contract;
use waybill_rules::keeping::KeepingRules;
use waybill_rules::policy::DestinationRules;
use waybill_rules::rows::{KeyedQuery, RowRules, RowsWait};
use waybill_rules::zone::Zone;
use waybill_store::rows::owed::LedgerSummary;
use waybill_store::{self as store, Pool};

use crate::answers::AnswerFolder;
use crate::destinations::refused_changes::RefusedChanges;
use crate::destinations::{self, DestinationSummary};
use crate::error::OperationError;
use crate::server_check::{self, CheckSummary};
use crate::text::words::counted;

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts of an answer")]
pub struct DestinationProfile {
    #[serde(flatten)]
    pub summary: DestinationSummary,
    /// 0 if `partner.toml` has none.
    pub revision: i32,
    /// Which of `encryption`, `signing` and `approval` are active. For one file of a set, it has `encryption of NAME`.
    #[serde(default)]
    pub protection: Vec<String>,
    /// Who has signed the bundle of the active version. It is empty unless hosts require signatures.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub signed_by: Vec<String>,
    /// The date in that bundle's `signed-files.txt`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub signed_at: Option<waybill_store::Timestamp>,
    /// In sentences.
    pub contract: Vec<String>,
    /// The latest since its server or contract changed.
    pub check: Option<CheckSummary>,
    pub server: String,
    pub final_name: String,
    pub builder: String,
    pub time_zone: Option<String>,
    /// The names that a job's scope may have; null if the rules do not say.
    pub parameters: Option<Vec<String>>,
    /// The names that its queries use.
    #[serde(default)]
    pub query_parameters: Vec<String>,
    /// The names without which a job is refused; null if the builder may supply parameters itself.
    pub required_parameters: Option<Vec<String>>,
    /// A plugin of the bundle names and sends its files, and not the built-in one.
    #[serde(default)]
    pub has_own_destination_plugin: bool,
    pub output_mib: u64,
    pub takes_files: bool,
    pub numbered: bool,
    /// A query has a `row_key`, and rows that were already sent are filtered out.
    #[serde(default)]
    pub withholds_rows: bool,
    /// When it expects a file from another program, in a sentence.
    pub expected: Option<String>,
    #[serde(default)]
    pub keeping: Keeping,
    /// The queries that have a `row_key`, by their names.
    #[serde(default)]
    pub keyed_queries: BTreeMap<String, KeyedQuery>,
    /// Why its jobs wait until a person confirms its ledger.
    pub rows_wait: Option<RowsWait>,
    #[serde(default)]
    pub record_of_rows: LedgerSummary,
    /// Where the partner's answers are fetched. Null unless a reader reads them.
    pub answers: Option<AnswerFolder>,
}

/// What `[destination.rules]` says about keeping and approving files.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[expect(clippy::struct_excessive_bools, reason = "each is one setting")]
pub struct Keeping {
    /// How long a file is kept after it was sent. Null without `keep_files`.
    pub keep_files_seconds: Option<u64>,
    pub keep_clear_text: bool,
    pub approval: bool,
    #[serde(default)]
    pub independent_approver: bool,
    /// True under `same_content = "wait"`.
    pub same_content_waits: bool,
}

impl Keeping {
    fn of(stored_rules: &Value) -> serde_json::Result<Self> {
        let KeepingRules { keep_seconds, keep_clear_text, approval, independent_approver, same_content_waits } =
            stored_rules.get("keeping").map(KeepingRules::deserialize).transpose()?.unwrap_or_default();
        Ok(Self {
            keep_files_seconds: keep_seconds,
            keep_clear_text,
            approval,
            independent_approver,
            same_content_waits,
        })
    }

    /// A label and a few words for each of the four rules.
    pub fn in_words(&self) -> [(&'static str, String); 4] {
        let either = |is_set, set: &str, unset: &str| if is_set { set } else { unset }.to_owned();
        let kept = match self.keep_files_seconds {
            None => "none after their delivery".to_owned(),
            Some(seconds) => format!("for {} after sending", crate::text::words::period(Duration::from_secs(seconds))),
        };
        [
            ("Kept files", kept),
            (
                "Clear text",
                either(self.keep_clear_text, "stored alongside an encrypted file", "not stored for encrypted files"),
            ),
            (
                "Approval",
                either(self.approval, "a second person approves each file", "no second person is needed")
                    + &either(self.independent_approver, ", with a token that the job's authors did not issue", ""),
            ),
            ("Same content", either(self.same_content_waits, "waits for an approval", "is delivered")),
        ]
    }
}

impl DestinationProfile {
    pub fn protection_in_words(&self) -> String {
        if self.protection.is_empty() {
            "no encryption, signing or approval".to_owned()
        } else {
            self.protection.join(", ")
        }
    }

    /// False if it gets only finished files.
    pub fn builds_files(&self) -> bool {
        self.builder != "builtin:file"
    }

    /// A label and a text for each fact about its ledger.
    pub fn row_facts(&self) -> Vec<(&'static str, String)> {
        let record = &self.record_of_rows;
        let times = record.delivered_until.iter().map(|(query, time)| {
            let which = if self.keyed_queries.len() > 1 { format!(" (query {query})") } else { String::new() };
            ("Watermark", format!("{time}{which}"))
        });
        let refused = (record.refused > 0).then(|| {
            format!(
                "The partner refused {}, which will not be sent again until you act.",
                counted(record.refused, "row")
            )
        });
        let owed = crate::text::row_words::owed(&record.owed)
            .into_iter()
            .chain(refused)
            .reduce(|owed, refused| format!("{owed} {refused}"));
        let owed = owed.unwrap_or_else(|| "No rows are known to be waiting for a later file.".to_owned());
        let balance = record
            .balanced_at
            .zip(record.balance.as_ref())
            .map_or_else(|| "none yet".to_owned(), |(at, text)| format!("{at}: {text}"));
        times
            .chain([("Owed rows", owed), ("Last balance", balance)].into_iter().filter(|_| self.withholds_rows))
            .collect()
    }

    /// What a person must confirm before its jobs continue, with the facts behind it.
    pub fn rows_question(&self) -> Option<String> {
        Some(format!("{} {}", self.cause_of_rows_wait()?, self.rows_wait?.hint(&self.summary.name)))
    }

    /// The same without the commands that end the wait.
    pub fn cause_of_rows_wait(&self) -> Option<String> {
        let cause = self.rows_wait?.cause().to_owned();
        Some(self.record_of_rows.change.iter().fold(cause, |text, change| text + " " + change))
    }

    pub fn zone(&self) -> Option<Zone> {
        self.time_zone.clone()?.try_into().ok()
    }
}

pub async fn read(pool: &Pool, tenant: Uuid, typed: &str) -> Result<DestinationProfile, OperationError> {
    let absent = || destinations::not_found(tenant, typed);
    let id = destinations::resolve(pool, tenant, typed).await?.ok_or_else(absent)?;
    let terms = store::registered_terms(pool, TenantId(tenant), DestinationId(id)).await?.ok_or_else(absent)?;
    let state = store::destination_state(pool, id).await?.ok_or_else(absent)?;
    let manifest = |pointer| terms.manifest.pointer(pointer).unwrap_or(&Value::Null);
    let (contract, rules) = (Contract::deserialize(&terms.contract)?, DestinationRules::from_stored(&terms.rules)?);
    let names = NamePatterns::deserialize(manifest("/names"))?;
    let limits = server_check::limits_of(&terms.manifest)?;
    let check = store::latest_check(pool, id, terms.checked.as_deref().unwrap_or_default()).await?;
    let keyed_queries = RowRules::from_stored(&terms.rules)?.queries;
    let takes_files = rules.takes_files();
    Ok(DestinationProfile {
        rows_wait: if keyed_queries.is_empty() { None } else { store::rows::ledgers::wait_of(pool, id).await? },
        record_of_rows: if keyed_queries.is_empty() {
            LedgerSummary::default()
        } else {
            let change = crate::rows::ledger_change::describe(pool, id).await?;
            LedgerSummary { change, ..store::rows::owed::summary(pool, id).await? }
        },
        keyed_queries,
        answers: AnswerFolder::read(pool, id, &terms.rules).await?,
        summary: destinations::summarize(
            pool,
            state,
            store::obstacles::of(pool, id).await?,
            &RefusedChanges::read(pool).await?,
        )
        .await?,
        revision: terms.revision,
        signed_by: terms.signed_by,
        signed_at: terms.signed_at,
        protection: Protection::from_stored(&terms.rules).beyond(&Protection::default()),
        contract: crate::partners::contract_in_words(&contract),
        check: check.map(|check| server_check::summarize(&check, &contract, &names, &limits)),
        server: terms.endpoint,
        final_name: names.final_name.to_string(),
        builder: manifest("/builder/file").as_str().unwrap_or_default().to_owned(),
        time_zone: rules.time_zone.map(String::from),
        parameters: rules.scope.map(Vec::from_iter),
        query_parameters: terms.parameters,
        required_parameters: terms.required_parameters,
        has_own_destination_plugin: manifest("/extends").is_null()
            && manifest("/destination/file").as_str().is_some_and(|file| !file.starts_with("builtin:")),
        output_mib: manifest("/limits/output_mib").as_u64().unwrap_or_default(),
        takes_files,
        keeping: Keeping::of(&terms.rules)?,
        withholds_rows: RowRules::from_stored(&terms.rules)?.withholds(),
        numbered: rules.serial.is_some(),
        expected: store::attention::expected_files::of_destination(pool, id).await?.map(|expected| {
            let days_off =
                expected.times().rule_for_days_off().map_or_default(|rule| format!(" ({})", rule.in_words()));
            let (cron, zone) = (expected.cron, expected.time_zone.unwrap_or_default());
            format!(
                "Another program creates the jobs. Files are due on the schedule `{cron}` in {}{days_off}.",
                zone.name()
            )
        }),
    })
}
