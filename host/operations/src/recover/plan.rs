//! Makes the plan of a recovery, and applies it if a person has confirmed that very plan.

use std::collections::HashSet;
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use waybill_rules::rows::RowsWait;
use waybill_store::recover::{RecoveryRequest, RestoreEvidence};
use waybill_store::{self as store, HeldJob, Pool};

use super::folders;
use crate::actions::message::Message;
use crate::bundles::Bundles;
use crate::error::OperationError;
use crate::recover::database;

/// How long a recovery waits for the hosts to read the partners' answers. They go on with that afterwards.
const ANSWERS_WITHIN: Duration = Duration::from_secs(20);

/// What a recovery does.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct RecoveryPlan {
    /// To apply this plan, send this as `confirm`.
    pub code: String,
    #[serde(flatten)]
    pub evidence: RestoreEvidence,
    /// A sentence for each destination whose folder was not read.
    pub unread_folders: Vec<String>,
    /// The open jobs that no journal shows as published.
    pub will_be_sent: Vec<HeldJob>,
    /// A sentence for each schedule, counter, automatic retry and ledger that needs a person although recovery mode
    /// ends.
    pub keep_waiting: Vec<String>,
}

/// `bundles` are those of this machine, or the reason why it has none.
pub async fn recover(
    pool: &Pool,
    bundles: Result<Bundles, OperationError>,
    request: &RecoveryRequest,
) -> Result<RecoveryPlan, OperationError> {
    let nothing_lost = || {
        let text = "Waybill is not in recovery mode, so nothing was changed. If you have restored the database, first run \
             `waybill database restored`.";
        OperationError::conflict("NothingLost", Message::new(text))
    };
    let before = Some(store::read_hold(pool).await?).filter(|hold| hold.installation).ok_or_else(nothing_lost)?;
    store::register_journal(pool).await?;
    let (files, unread_folders) = match bundles {
        Ok(bundles) => Box::pin(folders::read(pool, &bundles)).await?,
        Err(error) => (Vec::new(), vec![format!("No folder was read, because the bundles are not here: {error}")]),
    };
    let (mut evidence, mut after) = store::recover::recover(pool, request, &files).await?.ok_or_else(nothing_lost)?;
    let code = evidence.code();
    if request.confirm.as_ref().is_some_and(|confirmed| *confirmed != code) {
        let text = "The plan differs from the one that you confirmed, so nothing was changed. Review the new plan: \
             `waybill database recover`.";
        return Err(OperationError::conflict("PlanChanged", Message::new(text)));
    }
    after.rows.retain(|one| !evidence.awaits_answers.contains(&one.destination));
    let began = Instant::now();
    while request.confirm.is_some() && !evidence.awaits_answers.is_empty() && began.elapsed() < ANSWERS_WITHIN {
        tokio::time::sleep(Duration::from_millis(500)).await;
        let rows = store::read_hold(pool).await?.rows;
        let waits = |id| rows.iter().any(|one| one.destination == id && one.waits_because == Some(RowsWait::Restored));
        evidence.awaits_answers.retain(|destination| waits(*destination));
    }
    let mut effect = database::effect(pool, &before, &after).await?;
    let returned: HashSet<_> = evidence.deliveries.iter().map(|one| &one.job).chain(&evidence.ended_jobs).collect();
    effect
        .will_be_sent
        .retain(|held| !returned.contains(&held.job) && !evidence.disabled.contains(&held.destination_name));
    let waiting = effect.automation.lines().into_iter().filter(|line| line.waits && evidence.ends_hold);
    let keep_waiting = waiting.map(|line| line.text).collect();
    Ok(RecoveryPlan { code, evidence, unread_folders, will_be_sent: effect.will_be_sent, keep_waiting })
}
