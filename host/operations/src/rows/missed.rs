//! Sends or writes off missed rows: those that a balance has found, and that no run would pick up.

use waybill_rules::ids::{DestinationId, TenantId};
use waybill_rules::schedule::PERIOD;
use waybill_rules::verbs::Rows;
use waybill_store::Pool;
use waybill_store::rows::{decisions, ledgers};

use super::ledgers::{active_ledgers_of, unanswered};
use crate::error::OperationError;
use crate::verbs::wording;

/// The rows that such a decision covers.
pub struct MissedRows {
    sends: bool,
    is_retired: bool,
    /// A query uses `:period_start`.
    reads_periods: bool,
    present: Rows,
    /// They are to be sent, but the query no longer returns them.
    absent: Rows,
}

impl MissedRows {
    pub async fn read(
        pool: &Pool,
        tenant: TenantId,
        DestinationId(destination): DestinationId,
        sends: bool,
    ) -> Result<Self, OperationError> {
        if let Some(wait) = ledgers::wait_of(pool, destination).await? {
            return Err(unanswered(pool, destination, wait).await?);
        }
        active_ledgers_of(pool, tenant, DestinationId(destination), None).await?;
        let [present, absent] = waybill_store::verbs::missed_rows(pool, destination, sends).await?;
        let is_retired = crate::destinations::is_retired(pool, destination).await?;
        let terms = waybill_store::registered_terms(pool, tenant, DestinationId(destination)).await?;
        let [start, _] = PERIOD;
        let reads_periods = terms.is_some_and(|terms| terms.parameters.iter().any(|name| name == start));
        Ok(Self { sends, is_retired, reads_periods, present, absent })
    }

    pub fn all(&self) -> Rows {
        [self.present.clone(), self.absent.clone()].into_iter().sum()
    }

    /// Says what the decision does. The words serve for its plan and for its result.
    pub fn in_words(&self) -> String {
        let (present, absent) = (wording::rows(&self.present), wording::rows(&self.absent));
        let of_present = if self.sends && self.is_retired {
            format!("The partner is retired, so {present} can be sent only if you resume it.")
        } else if self.sends && self.reads_periods {
            format!(
                "The next job will read back before its own period to include {present}, as the last balance saw them. \
                 It cannot if a wider period changes the query's rows, as with sums; in that case, give the partner \
                 the corrected values yourself."
            )
        } else if self.sends {
            format!(
                "The next job will look back far enough to include {present}, as the last balance saw them. It sends \
                 their current values. Wait for it, or create one now."
            )
        } else {
            format!("Written off, and excluded from later files even if the query returns them: {present}.")
        };
        let of_absent = format!("No longer returned by the query, and sent only if they come back: {absent}.");
        let sentences = [(&self.present, of_present), (&self.absent, of_absent)];
        let sentences = sentences.into_iter().filter(|(rows, _)| !rows.is_empty()).map(|(_, text)| text);
        sentences.reduce(|one, other| format!("{one} {other}")).unwrap_or_else(|| {
            "No rows found by a balance are waiting for this decision. `waybill row owed` shows what else is owed."
                .to_owned()
        })
    }
}

/// Sends or writes off those rows, and returns how many they are.
pub async fn decide_balanced(
    pool: &Pool,
    tenant: TenantId,
    destination: DestinationId,
    sends: bool,
    by: &str,
    reason: &str,
) -> Result<u64, OperationError> {
    let mut all = 0;
    for record in active_ledgers_of(pool, tenant, destination, None).await? {
        while let some @ 1.. = decisions::decide_about_missed_rows(pool, record.id, sends, by, reason).await? {
            all += u64::from(some.unsigned_abs());
        }
    }
    Ok(all)
}
