//! Marks sent rows to be sent again ("releases" them), on a person's decision.

use std::collections::{BTreeSet, HashSet};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;
use waybill_rules::ids::{DestinationId, TenantId};
use waybill_rules::rows::RowRules;
use waybill_rules::verbs::obstacle_to_marking;
use waybill_store::Pool;
use waybill_store::rows::decisions;
use waybill_store::rows::ledgers::{self, Fate, JobWithRow};
use waybill_store::rows::owed::{self, WhyOwed};

use super::keys::{self, Key, SPELLING, some_of};
use super::ledgers::{active_ledger, active_ledgers_of};
use super::refused;
use crate::actions::action::{Action, JobRef};
use crate::actions::message::Message;
use crate::error::OperationError;
use crate::text::words::counted;

/// Builds wait while a statement marks rows, so each statement takes at most this many.
const CHUNK_KEYS: usize = 10_000;

pub struct ReleaseRequest<'a> {
    pub tenant: Uuid,
    pub destination: Uuid,
    pub query: Option<&'a str>,
    /// The values of one key after another.
    pub keys: &'a [String],
    pub key_file: Option<&'a str>,
    /// All rows of this job's file, in place of keys.
    pub job: Option<Uuid>,
    /// Of the job's rows, only those that the partner has refused.
    pub only_refused: bool,
    /// Of the job's rows, only those with these ids.
    pub selected: Option<&'a [Uuid]>,
    /// For the job of a set, only the rows of its own file are meant.
    pub only_own_file: bool,
    /// Send all rows of a partly refused file again, because the partner confirms that they have processed none.
    pub anyway: bool,
    /// Who decides, and why. A dry run has none, and writes nothing.
    pub decision: Option<(String, String)>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct ReleasedRows {
    pub destination: Uuid,
    pub dry_run: bool,
    /// How many rows were marked to be sent again, or would be.
    pub released: u64,
    /// The keys of the deliveries that have some of these rows, and whose outcome is unknown.
    pub unknown_deliveries: BTreeSet<String>,
    /// The named keys that do not count as sent, each with the values of its columns.
    pub not_withheld: Vec<Vec<String>>,
    /// Sentences about rows that are not sent again: refused ones, or those that the marked rows may belong to.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub left_out: Vec<String>,
}

impl ReleasedRows {
    pub fn in_words(&self) -> String {
        let rows = counted(self.released, "row");
        let mut sentences = vec![if self.dry_run {
            format!("This would mark {rows} for resending. Nothing was changed.")
        } else {
            format!("Marked {rows} for resending.")
        }];
        sentences.push("Marked rows go into the next file, if the query still returns them.".to_owned());
        if !self.unknown_deliveries.is_empty() {
            sentences.push(format!(
                "Some are in a delivery whose outcome is unknown ({}). If it has arrived, the partner gets them twice.",
                some_of(self.unknown_deliveries.iter().cloned())
            ));
        }
        sentences.extend((!self.not_withheld.is_empty()).then(|| not_withheld(&self.not_withheld)));
        sentences.extend(self.left_out.iter().cloned());
        sentences.join(" ")
    }
}

/// Checks all rows before it marks any. If it fails after that, it can be repeated.
pub async fn release(pool: &Pool, request: ReleaseRequest<'_>) -> Result<ReleasedRows, OperationError> {
    let ReleaseRequest { tenant, destination, query, job, .. } = request;
    let mut answer = ReleasedRows { destination, dry_run: request.decision.is_none(), ..ReleasedRows::default() };
    let (mut plan, mut suggestion) = (Vec::new(), String::new());
    let names_no_keys = request.keys.is_empty() && request.key_file.is_none();
    if request.only_refused {
        let Some(id) = job.filter(|_| names_no_keys && query.is_none()) else {
            return Err(OperationError::invalid(
                "to resend refused rows, specify only the job, without keys or a query",
            ));
        };
        active_ledgers_of(pool, TenantId(tenant), DestinationId(destination), None).await?;
        let decision = request.decision.as_ref().map(|(by, reason)| (by.as_str(), reason.as_str()));
        (answer.released, answer.left_out) =
            refused::release(pool, JobRef { tenant, id }, request.only_own_file, request.selected, decision).await?;
        return Ok(answer);
    }
    let (mut files, mut is_refused_part) = (Vec::from_iter(job), request.only_own_file && !request.anyway);
    if let Some(id) = job {
        let conditions = waybill_store::job_conditions(pool, id).await?;
        crate::explain::pieces::refuse_run(&conditions)?;
        // The job of a set means all its files, unless the partner has refused its own.
        if let Some(set) = conditions.set {
            is_refused_part = !request.anyway
                && (request.only_own_file || crate::jobs::record(pool, JobRef { tenant, id }).await?.is_refused());
            if !(is_refused_part || set.is_member()) {
                files = set.files.iter().map(|file| file.job).collect();
            }
        }
    }
    match (job, names_no_keys) {
        (Some(_), true) => {
            for record in active_ledgers_of(pool, TenantId(tenant), DestinationId(destination), query).await? {
                let mut digests = Vec::new();
                for file in &files {
                    digests.extend(if is_refused_part {
                        decisions::keys_in_refused_file(pool, record.id, *file).await?
                    } else {
                        decisions::keys_in_file(pool, record.id, *file).await?
                    });
                }
                if let Some(selected) = request.selected.map(HashSet::<&Uuid>::from_iter) {
                    digests.retain(|digest| selected.contains(digest));
                }
                plan.push((record.id, withheld(pool, tenant, &files, &digests, &mut answer).await?));
            }
        }
        (None, false) => {
            let record = active_ledger(pool, TenantId(tenant), DestinationId(destination), query).await?;
            let (named, digests): (Vec<_>, Vec<_>) =
                keys::named_rows(pool, &record, request.keys, request.key_file).await?.into_iter().unzip();
            let mut withheld = withheld(pool, tenant, &[], &digests, &mut answer).await?;
            let waiting = decisions::rows_awaiting_decision(pool, &digests).await?;
            answer
                .left_out
                .extend(warning_about_related_rows(pool, TenantId(tenant), destination, waiting.len() as u64).await?);
            withheld.extend(waiting);
            let others = named.into_iter().zip(digests).filter(|(_, digest)| !withheld.contains(digest));
            answer.not_withheld = others.map(|(key, _)| key).collect();
            plan.push((record.id, withheld));
            suggestion = keys::suggestion(pool, &[record], &answer.not_withheld).await?;
        }
        _ => {
            return Err(OperationError::invalid("specify either the row keys or the job that sent the rows"));
        }
    }
    answer.released = plan.iter().map(|(_, digests)| digests.len() as u64).sum();
    if answer.released == 0 {
        let why = match job {
            Some(_) => "No rows count as sent by this job. Its file was empty or did not arrive, or its rows are \
                 already marked."
                .to_owned(),
            None => not_withheld(&answer.not_withheld) + &suggestion,
        };
        return Err(OperationError::not_found(
            "NoSuchRow",
            Message::new(format!("No rows were marked for resending. {why}")),
        ));
    }
    for id in files {
        let file = crate::jobs::record(pool, JobRef { tenant, id }).await?;
        if let Some(why) = obstacle_to_marking(file.marking(), request.anyway) {
            return Err(crate::verbs::refusal(pool, why, &file).await);
        }
    }
    if let Some((by, reason)) = &request.decision {
        for (record, digests) in plan {
            for chunk in Vec::from_iter(digests).chunks(CHUNK_KEYS) {
                decisions::release(pool, record, chunk, by, reason).await?;
            }
        }
    }
    Ok(answer)
}

/// A warning if some of the rows that wait for a decision are `marked`, and others, to which they may belong, are not.
async fn warning_about_related_rows(
    pool: &Pool,
    tenant: TenantId,
    destination: Uuid,
    marked: u64,
) -> Result<Option<String>, OperationError> {
    if marked == 0 {
        return Ok(None);
    }
    let terms = waybill_store::registered_terms(pool, tenant, DestinationId(destination)).await?;
    let rules = terms.map(|terms| RowRules::from_stored(&terms.rules)).transpose()?.unwrap_or_default();
    let effect = if rules.queries.values().any(|query| query.in_pieces) {
        "A marked row waits for those in its piece."
    } else if rules.queries.values().filter(|query| query.withholds()).count() > 1 {
        "Mark those that belong to these rows before the next file, or they are sent apart."
    } else {
        return Ok(None);
    };
    let owed = owed::summary(pool, destination).await?.owed;
    let waiting: u64 = [WhyOwed::Held, WhyOwed::Late, WhyOwed::Unsure].iter().filter_map(|why| owed.get(why)).sum();
    Ok((waiting > marked)
        .then(|| format!("A decision is still needed for {}. {effect}", counted(waiting - marked, "other row"))))
}

/// Those of the rows that count as sent, because of these files if any are named. It refuses if one is in a file that
/// can still be sent.
async fn withheld(
    pool: &Pool,
    tenant: Uuid,
    files: &[Uuid],
    digests: &[Uuid],
    answer: &mut ReleasedRows,
) -> Result<HashSet<Uuid>, OperationError> {
    let mut withheld = HashSet::new();
    for chunk in digests.chunks(CHUNK_KEYS) {
        for entry in ledgers::entries(pool, chunk).await?.into_iter().filter(|entry| entry.release.is_none()) {
            if entry.skip.is_some() && files.is_empty() {
                withheld.insert(entry.key);
            }
            for carrier in entry.carriers {
                match carrier.fate {
                    Fate::Pending => return Err(not_left(tenant, &carrier)),
                    Fate::Returned => continue,
                    Fate::InDoubt => drop(answer.unknown_deliveries.insert(carrier.delivery_key)),
                    Fate::Arrived => {}
                }
                if files.is_empty() || files.contains(&carrier.job) {
                    withheld.insert(entry.key);
                }
            }
        }
    }
    Ok(withheld)
}

fn not_left(tenant: Uuid, carrier: &JobWithRow) -> OperationError {
    let text = format!(
        "No rows were marked for resending, because one is in the delivery “{}”, which may still be sent. Wait for \
         that job to end, or cancel it so that its rows go into the next file.",
        carrier.delivery_key
    );
    let message = Message::new(text).see(Action::Explain(JobRef { tenant, id: carrier.job }));
    OperationError::conflict("NotLeftYet", message).with("waiting_job", carrier.job.to_string())
}

fn not_withheld(keys: &[Key]) -> String {
    format!("Not in the ledger as sent: {}. {SPELLING}", keys::quoted(keys))
}
