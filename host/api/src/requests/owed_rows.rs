//! Requests about the rows that a destination owes: the balance, a person's decision after it, and lists of rows.

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use waybill_operations::actions::names::Names;
use waybill_operations::destinations;
use waybill_operations::rows::{self, BalancedRows, MissedRows};
use waybill_operations::text::row_words;
use waybill_rules::access::AccessRole;
use waybill_rules::ids::{DestinationId, TenantId};
use waybill_rules::job::status::Role;
use waybill_rules::verbs::Sum;
use waybill_store::rows::owed::{self, LookedUpRow, OwedRow, WhyOwed};

use super::fields::{Done, Words};
use super::rows::{MOST_BODY_BYTES, time_for_query, with_queries};
use crate::operation::{Context, Operation, Result};
use crate::route::Route;
use crate::verbs::execution;

const MOST_LISTED: u16 = 10_000;

/// Check a destination's ledger against its source.
///
/// It sends nothing, and may take 100 seconds. The rows that it finds are owed from then on.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct BalanceRows {
    /// The destination's name or id.
    pub destination: String,
    /// How far it looks back. By default as far as the rule `balance` says, or else as far as the ledger is complete.
    pub back_seconds: Option<u32>,
}

impl Operation for BalanceRows {
    type Answer = Done<BalancedRows>;
    const ROUTE: Route = Route {
        login: Role::Worker,
        at_worker: true,
        ..Route::post("row.balance", "/destinations/{destination}/row-balances", AccessRole::Operator)
    };

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        let destination = with_queries(context, &self.destination).await?;
        let reach = self.back_seconds.map(|seconds| Duration::from_secs(seconds.into()));
        let mut balanced = rows::balance(&context.pool, &destination, reach, time_for_query(context)).await?;
        balanced.has_keys_in_doubt =
            waybill_operations::attention::conditions::has_keys_in_doubt(&context.pool, destination.id).await?;
        let names = Names::read(&context.pool, context.tenant, Some(destination.id)).await?;
        let outcome = if balanced.needs_person {
            "RowsOwed"
        } else if balanced.queries.iter().any(|one| !one.not_checked.is_empty()) {
            "NotAllChecked"
        } else {
            "Balanced"
        };
        Ok(Done::new(
            outcome,
            balanced.in_words(&names.destination_of(TenantId(context.tenant), DestinationId(destination.id))),
            balanced,
        ))
    }
}

/// Send or write off missed rows that a balance found and that no run would pick up.
///
/// This runs no query. It never sends rows that may be missing from the ledger because of a restore or a new row key.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct DecideBalancedRows {
    /// The destination's name or id.
    pub destination: String,
    /// True lets them go into the next file, and false writes them off.
    pub send: bool,
    /// Only a dry run needs none.
    pub reason: Option<Words>,
    /// Only count and sum the rows.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub dry_run: bool,
    /// The `plan_code` of a dry run. If the rows have changed since, the request is refused with `PlanChanged`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub confirm: Option<String>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct DecidedRows {
    pub rows: u64,
    /// Their amounts when a balance last found them, by query and currency.
    pub sums: Vec<Sum>,
    pub plan_code: String,
}

impl Operation for DecideBalancedRows {
    type Answer = Done<DecidedRows>;
    const ROUTE: Route = Route::post("row.decide", "/destinations/{destination}/row-decisions", AccessRole::Operator);

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        let destination = destinations::existing(&context.pool, context.tenant, &self.destination).await?;
        let (pool, reason) = (&context.pool, execution::reason(self.reason.as_ref(), self.dry_run)?);
        let missed = MissedRows::read(pool, TenantId(context.tenant), DestinationId(destination), self.send).await?;
        let (planned, mut sentence) = (missed.all(), missed.in_words());
        let facts = serde_json::json!([self.send, planned, planned.digest]);
        let plan_code = execution::confirmed_code(&facts, self.confirm.as_deref(), &sentence)?;
        let mut decided = DecidedRows { rows: planned.count, sums: planned.sums, plan_code };
        if self.dry_run {
            return Ok(Done::new("DryRun", format!("Nothing was changed. This is the plan:\n{sentence}"), decided));
        } else if decided.rows == 0 {
            return Ok(Done::new("NothingToDecide", sentence, decided));
        }
        decided.rows = rows::decide_balanced(
            pool,
            TenantId(context.tenant),
            DestinationId(destination),
            self.send,
            &context.by(),
            &reason.0,
        )
        .await?;
        if decided.rows != planned.count {
            sentence += &format!(" The owed rows changed meanwhile, so the number decided is {}.", decided.rows);
        }
        if !self.send {
            sentence += rows::await_journal(pool).await?;
        }
        Ok(Done::new(if self.send { "Due" } else { "WrittenOff" }, sentence, decided))
    }
}

/// List the rows that a destination owes, with their keys where those are stored.
///
/// It lists at most 10,000, beginning with those that need attention. Reading them is recorded in the audit log.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ListOwedRows {
    /// The destination's name or id.
    pub destination: String,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct OwedRows {
    pub rows: Vec<OwedRow>,
}

impl Operation for ListOwedRows {
    type Answer = Done<OwedRows>;
    const ROUTE: Route = Route {
        role: AccessRole::Downloader,
        login: Role::Api,
        confidential: true,
        audited: true,
        ..Route::get("row.owed", "/destinations/{destination}/owed-rows")
    };

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        let destination = destinations::existing(&context.pool, context.tenant, &self.destination).await?;
        let sentence = row_words::owed(&owed::summary(&context.pool, destination).await?.owed);
        let none = "No rows are waiting for a later file. Rows in unsettled files, and refused rows that have not been \
             retried, are shown with their jobs.";
        let rows = owed::list(&context.pool, destination, MOST_LISTED).await?;
        let mut sentence = sentence.unwrap_or_else(|| none.to_owned());
        if rows.iter().any(|row| row.key.is_none() && row.why == WhyOwed::Unsure) {
            sentence += " Some keys are not stored yet. `waybill partner balance` reads them from the source.";
        }
        Ok(Done::new("Listed", sentence, OwedRows { rows }))
    }
}

/// Look up the status of up to 10,000 rows.
///
/// This changes nothing, and returns neither file content nor the partner's reasons.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct LookUpRows {
    /// The destination's name or id.
    pub destination: String,
    /// The query's name. Optional if only one has a `row_key`.
    pub query: Option<String>,
    /// One key after another, each with one value for each column of the `row_key`.
    #[serde(default)]
    pub keys: Vec<String>,
    /// The text of a file with one key a line, or of a CSV file whose first line names the key's columns.
    pub key_file: Option<String>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct LookedUpRows {
    /// In the order of the keys.
    pub rows: Vec<LookedUpRow>,
}

impl Operation for LookUpRows {
    type Answer = LookedUpRows;
    const ROUTE: Route = Route {
        confidential: true,
        only_reads: true,
        most_body_bytes: MOST_BODY_BYTES,
        ..Route::post("row.look_up", "/destinations/{destination}/row-lookups", AccessRole::Reader)
    };

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        let destination = destinations::existing(&context.pool, context.tenant, &self.destination).await?;
        let rows = rows::look_up(
            &context.pool,
            TenantId(context.tenant),
            DestinationId(destination),
            self.query.as_deref(),
            &self.keys,
            self.key_file.as_deref(),
        );
        Ok(LookedUpRows { rows: rows.await? })
    }
}
