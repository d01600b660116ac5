//! Requests about recovery mode after a database restore or failover: showing it, declaring a restore, and accepting
//! the loss.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;
use waybill_operations::recover::contradictions::objection_to_unblocking;
use waybill_operations::recover::database;
use waybill_operations::text::words;
use waybill_operations::{Message, OperationError};
use waybill_rules::access::AccessRole;
use waybill_rules::environment::Environment;
use waybill_rules::job::status::Role;
use waybill_store::{self as store, HeldJob, LossOf};

use super::fields::{Done, Words};
use crate::operation::{Context, Operation, Result};
use crate::route::{Route, Scope};

/// Show the database's identity, and everything that recovery mode is blocking.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ShowDatabase {}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct DatabaseState {
    /// The environment that this database serves. Null until set with `waybill migrate --environment`.
    #[serde(default)]
    pub environment: Option<Environment>,
    pub system: String,
    pub timeline: i64,
    /// Failovers are accepted in advance.
    pub standing: bool,
    pub waiting: HeldCounts,
    /// New jobs wait too.
    pub on_hold: bool,
    pub jobs: Vec<HeldJob>,
    /// Deliveries that are not recorded as delivered, but may have been delivered by a retry that the database lost.
    pub undelivered: Vec<HeldJob>,
    #[serde(flatten)]
    pub automation: database::Automation,
}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct HeldCounts {
    pub queued: i64,
    /// Running or delivering.
    pub owned: i64,
    /// With an unknown outcome.
    pub unproven: i64,
    pub total: i64,
}

impl Operation for ShowDatabase {
    type Answer = DatabaseState;
    const ROUTE: Route = Route { scope: Scope::Installation, ..Route::get("database.show", "/database") };

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        let (state, hold) = (database::state(&context.pool).await?, store::read_hold(&context.pool).await?);
        let held = state.held_back;
        let waiting =
            HeldCounts { queued: held.queued, owned: held.owned, unproven: held.unproven, total: held.total() };
        Ok(DatabaseState {
            environment: store::environment::read(&context.pool).await?,
            system: state.system.to_string(),
            timeline: state.timeline,
            standing: state.in_advance,
            waiting,
            automation: database::automation(&context.pool, &hold, &hold).await?,
            on_hold: hold.installation,
            jobs: hold.jobs,
            undelivered: hold.undelivered,
        })
    }
}

/// Declare that the database was restored. Recovery mode then blocks every job.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct DeclareRestore {
    pub reason: Words,
}

impl Operation for DeclareRestore {
    type Answer = DatabaseState;
    const ROUTE: Route = Route {
        scope: Scope::Installation,
        login: Role::Corrector,
        ..Route::post("database.restored", "/database/restores", AccessRole::Admin)
    };

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        database::declare_restore(&context.pool, &self.reason.0, &context.by()).await?;
        ShowDatabase {}.run(context).await
    }
}

/// Accept the database's data loss, and unblock the jobs in recovery mode. This is final.
///
/// The jobs are sent even if they were delivered during the lost time. Schedules, counters, automatic retries and
/// ledgers each need a separate confirmation, unless `standing` and `fences_intact` declare that a failover lost
/// nothing.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[expect(clippy::struct_excessive_bools, reason = "flags of a request")]
pub struct AcceptLoss {
    /// Unblock only this job: its full id or, if there is only one tenant, its delivery key.
    pub job: Option<String>,
    /// Unblock all jobs.
    #[serde(default)]
    pub all: bool,
    pub lost: Words,
    /// No record of a publish was lost. If that is wrong, a partner may get a file twice.
    #[serde(default)]
    pub fences_intact: bool,
    /// Also accept later failovers, because the standby is synchronous.
    #[serde(default)]
    pub standing: bool,
    /// Only show what would start, and what would keep waiting.
    #[serde(default)]
    pub dry_run: bool,
}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Acceptance {
    pub job: Option<Uuid>,
    #[serde(flatten)]
    pub effect: database::Effect,
}

impl Operation for AcceptLoss {
    type Answer = Done<Acceptance>;
    const ROUTE: Route = Route {
        scope: Scope::Installation,
        login: Role::Corrector,
        ..Route::post("database.accept", "/database/acceptances", AccessRole::Admin)
    };

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        let job = match &self.job {
            Some(typed) => Some(job_of_any_tenant(context, typed).await?),
            None => None,
        };
        let of = match (job, self.all, self.standing) {
            (Some(job), false, false) => LossOf::Job(job),
            (None, true, standing) => LossOf::All { in_advance: standing },
            _ => return Err(OperationError::invalid("give either `job` or `all`; `standing` requires `all`")),
        };
        let pool = &context.pool;
        let acceptance = store::LossAcceptance {
            of,
            fences_intact: self.fences_intact,
            statement: self.lost.0,
            accepted_by: context.by(),
        };
        let (before, after) = (store::read_hold(pool).await?, store::hold_after(pool, &acceptance).await?);
        let mut effect = database::effect(pool, &before, &after).await?;
        let mut warnings = database::warnings(pool, &acceptance).await?;
        let unfenced =
            effect.keep_waiting.iter().filter(|held| self.fences_intact && job.is_none_or(|job| job == held.job));
        let unsent: Vec<_> = effect.will_be_sent.iter().chain(unfenced).collect();
        if let Some(why) =
            objection_to_unblocking(pool, &unsent, before.installation && self.all && self.fences_intact).await?
        {
            if !self.dry_run {
                return Err(OperationError::conflict(
                    "DeliveryForgotten",
                    Message::new(format!("Nothing was recorded, because {why}")),
                ));
            }
            warnings = format!("{warnings}This would be refused, because {why} ");
        }
        let ends_hold = before.installation && self.all && !self.dry_run;
        let returned = if ends_hold { store::recover::restore_journaled(pool).await? } else { 0 };
        if returned > 0 {
            warnings = format!(
                "{warnings}Restored {} from the hosts' journals. ",
                words::counted(returned, "delivery record")
            );
            effect =
                database::effect(pool, &store::read_hold(pool).await?, &store::hold_after(pool, &acceptance).await?)
                    .await?;
        }
        let (outcome, recorded, will) = if self.dry_run {
            ("DryRun", "Nothing was changed.".to_owned(), "would")
        } else {
            ("Recorded", database::accept(pool, acceptance).await?, "will")
        };
        let sent = words::counted(effect.will_be_sent.len() as u64, "job");
        let undelivered = match effect.undelivered.len() as u64 {
            0 => String::new(),
            keys => {
                format!(
                    " {} {will} be assumed to have had no retry in the period missing from the database.",
                    words::counted(keys, "undelivered key")
                )
            }
        };
        let sentence =
            format!("{warnings}{recorded} {sent} {will} be sent.{undelivered}{}", effect.automation.summary());
        Ok(Done::new(outcome, sentence, Acceptance { job, effect }))
    }
}

async fn job_of_any_tenant(context: &Context, typed: &str) -> Result<Uuid> {
    if let [only] = store::list_tenants(&context.pool).await?.as_slice() {
        return Ok(waybill_operations::jobs::resolve(&context.pool, only.id, None, typed).await?.id);
    }
    waybill_operations::text::ids::whole(typed)
        .ok_or_else(|| OperationError::invalid("there are several tenants, so name the job by its whole id"))
}
