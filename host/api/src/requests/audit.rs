//! Reading and exporting the audit.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use waybill_operations::OperationError;
use waybill_operations::audit::{decisions_named, in_words};
use waybill_operations::text::times::{self, TimeRange, TypedRange};
use waybill_rules::access::AccessRole;
use waybill_rules::job::status::Role;
use waybill_store::audit::{self, AuditEntry, AuditFilter};

use super::fields::{Limit, Page};
use crate::operation::{Context, Operation, Result};
use crate::route::{Route, Scope};

const MOST_EXPORTED: u16 = 20_000;

/// Read the audit log, newest first: every requested change, and every request denied for lack of a role.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ReadAudit {
    /// Only entries about this: a delivery key, a job's full id, or a partner or destination with all its jobs.
    pub target: Option<String>,
    /// Only entries of the person or token with exactly this name.
    pub actor: Option<String>,
    /// Only entries of this operation, such as `job.reconcile`. With `decisions`, it lists people's decisions that have
    /// taken effect, and with a value of `decision`, such as `write_off`, those of that kind. Only these lists have the
    /// entries of decisions about rows, each for up to 16,384 rows.
    pub action: Option<String>,
    /// Only entries of this day or month: `today`, `tuesday`, `2026-12-24` or `2026-12`.
    pub on: Option<String>,
    /// Only entries from this time on: a day, `2h`, or `2026-12-24T06:00`.
    pub since: Option<String>,
    /// Only entries before this time.
    pub before: Option<String>,
    /// The time zone of the filters; UTC by default.
    pub time_zone: Option<String>,
    #[serde(default)]
    pub limit: Limit,
    /// The `next` value of the previous page.
    pub cursor: Option<i64>,
}

impl Operation for ReadAudit {
    type Answer = Page<AuditEntry>;
    const ROUTE: Route =
        Route { scope: Scope::Granted, role: AccessRole::Operator, ..Route::get("access.audit", "/audit") };

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        let Self { target, actor, action, on, since, before, time_zone, limit, cursor } = self;
        let wanted = ExportAudit { target, actor, action, on, since, before, time_zone };
        let (entries, understood) = wanted.read(context, cursor, limit.0 + 1).await?;
        Ok(Page { understood, ..Page::of(entries, &limit, |entry| entry.id.to_string()) })
    }
}

/// Export up to 20,000 entries of the audit log at once. The export is itself recorded there, with its filter.
///
/// The fields are those for reading the audit log.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ExportAudit {
    pub target: Option<String>,
    pub actor: Option<String>,
    pub action: Option<String>,
    pub on: Option<String>,
    pub since: Option<String>,
    pub before: Option<String>,
    pub time_zone: Option<String>,
}

impl Operation for ExportAudit {
    type Answer = Page<AuditEntry>;
    const ROUTE: Route = Route {
        name: "access.export_audit",
        path: "/audit/export",
        login: Role::Api,
        audited: true,
        ..ReadAudit::ROUTE
    };

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        let (items, understood) = self.read(context, None, MOST_EXPORTED + 1).await?;
        if items.len() > MOST_EXPORTED.into() {
            return Err(OperationError::invalid(
                "an export has at most 20,000 entries, and more match; filter them by time, person or action",
            ));
        }
        Ok(Page { items, next: None, understood })
    }
}

impl ExportAudit {
    /// The request for one page of the same entries.
    pub fn page(self, limit: Limit, cursor: Option<i64>) -> ReadAudit {
        let Self { target, actor, action, on, since, before, time_zone } = self;
        ReadAudit { target, actor, action, on, since, before, time_zone, limit, cursor }
    }

    /// Returns the entries, and the filter in words, with a warning if a restore has left a gap.
    async fn read(self, context: &Context, after: Option<i64>, most: u16) -> Result<(Vec<AuditEntry>, Option<String>)> {
        let Self { target, actor, action, on, since, before, time_zone } = self;
        let decisions = action.as_deref().and_then(decisions_named);
        let action = action.filter(|_| decisions.is_none());
        if let Some(word) = action.as_ref().filter(|action| !action.contains('.')) {
            return Err(OperationError::invalid(format!(
                "{word:?} is not a known action; use decisions, a kind of decision such as write_off, or a name \
                 from the audit log such as job.cancel"
            )));
        }
        let (zone, now) = (times::zone(time_zone)?, waybill_store::clock(&context.pool).await?);
        let TimeRange { since, before } =
            TypedRange { on, since, before }.read(&zone, now).map_err(OperationError::invalid)?;
        let tenants = context.caller.grants.tenants(ReadAudit::ROUTE.role);
        let filter = AuditFilter { tenants, target, actor, action, decisions, since, before };
        let gap = audit::last_loss(&context.pool).await?.filter(|at| since.is_none_or(|since| since < at.0)).map(|at| {
            format!(
                "The database was restored before {}, so entries from after its backup, such as approvals, may be missing.",
                zone.at(at.0).strftime("%-d %B %Y, %R %Z")
            )
        });
        let understood =
            in_words(&filter, &zone).into_iter().chain(gap).reduce(|filter, gap| format!("{filter} {gap}"));
        Ok((audit::list(&context.pool, &filter, after, most).await?, understood))
    }
}
