//! The plan for a change of settings, as scripts read it.

use serde::Serialize;
use uuid::Uuid;
use waybill_rules::ids::{DestinationId, TenantId};

use super::next_file::NextFile;

#[derive(Debug, Serialize)]
pub struct Plan {
    /// Why a host would refuse a bundle or a destination.
    pub(super) refusals: Vec<String>,
    pub(super) destinations: Vec<DestinationPlan>,
    /// How many destinations would stay as they are.
    pub(super) unchanged: u64,
}

#[derive(Debug, Serialize)]
pub(super) struct DestinationPlan {
    pub action: Action,
    pub destination: Uuid,
    pub tenant: Uuid,
    pub partner: String,
    pub name: String,
    pub differences: Vec<Difference>,
    pub next_runs: Vec<NextRun>,
    pub next_file: Option<NextFile>,
    pub effects: Vec<Effect>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Action {
    Add,
    Change,
    Remove,
}

#[derive(Debug, Serialize)]
pub(super) struct Difference {
    /// Such as `schedule.daily.cron`. The keys of the manifest begin with `partner.toml.`.
    pub key: String,
    /// Null if the key is added.
    pub before: Option<String>,
    /// Null if the key is removed.
    pub after: Option<String>,
}

/// The times are RFC 3339, with the offset of the schedule's zone.
#[derive(Debug, Serialize)]
pub(super) struct NextRun {
    pub schedule: String,
    /// Null if the schedule has no next run without the change.
    pub before: Option<String>,
    pub after: String,
    pub period_start: String,
    pub sentence: String,
}

/// One consequence of a change.
#[derive(Debug, Serialize)]
pub(super) struct Effect {
    pub level: Level,
    /// A stable code.
    pub code: &'static str,
    pub sentence: String,
    /// The number of rows or jobs that it is about.
    pub count: Option<u64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Level {
    /// The change would not work.
    Fault,
    /// It would work, and would need a person or might send rows twice.
    Warning,
    /// The plan could not find something out.
    Unchecked,
    Note,
}

impl Plan {
    /// A refusal counts as [`Level::Fault`].
    pub fn count(&self, level: Level) -> u64 {
        let refusals = self.refusals.iter().map(|_| Level::Fault);
        let effects = self.destinations.iter().flat_map(|one| &one.effects).map(|effect| effect.level);
        refusals.chain(effects).map(|one| u64::from(one == level)).sum()
    }

    pub const fn has_changes(&self) -> bool {
        !(self.destinations.is_empty() && self.refusals.is_empty())
    }
}

impl DestinationPlan {
    pub fn new(
        action: Action,
        DestinationId(destination): DestinationId,
        TenantId(tenant): TenantId,
        partner: &str,
        name: &str,
    ) -> Self {
        Self {
            action,
            destination,
            tenant,
            partner: partner.to_owned(),
            name: name.to_owned(),
            differences: Vec::new(),
            next_runs: Vec::new(),
            next_file: None,
            effects: Vec::new(),
        }
    }

    pub fn say(&mut self, level: Level, code: &'static str, sentence: String) {
        self.effects.push(Effect { level, code, sentence, count: None });
    }

    pub fn say_of(&mut self, count: u64, level: Level, code: &'static str, sentence: String) {
        self.effects.push(Effect { level, code, sentence, count: Some(count) });
    }
}
