//! The part of a plan that reads the queries' databases, one destination after the other.

use std::collections::HashMap;
use std::collections::hash_map::Entry;

use waybill_plugin::ServedDestination;
use waybill_source::SourceError;
use waybill_store::Pool;

use super::dry_run::{DryRun, Moment};
use super::next_file::NextFile;
use super::report::{DestinationPlan, Level};
use super::{Change, PlanRequest, rows};
use crate::actions::command_line;
use crate::bundles::query_checker::{self, Examined};
use crate::error::{OperationError, Refusal, RefusalKind};
use crate::partners::{self, Preview, PreviewOptions, Trial, TrialRequest};
use crate::text::words::sentence;

/// How many lines of each file are compared.
const LINES: usize = 1000;

pub(super) struct Sources<'a> {
    pool: &'a Pool,
    request: &'a PlanRequest<'a>,
    tried: &'a DryRun,
    /// By the fingerprint of the queries.
    examined: HashMap<u64, Examined>,
}

impl<'a> Sources<'a> {
    pub fn new(pool: &'a Pool, request: &'a PlanRequest<'a>, tried: &'a DryRun) -> Self {
        Self { pool, request, tried, examined: HashMap::new() }
    }

    pub async fn read(&mut self, change: &Change<'_>, plan: &mut DestinationPlan) -> Result<(), OperationError> {
        if !self.request.reads_sources
            || change.new.destination.queries.is_empty()
            || waybill_store::retirements::retired(self.pool).await?.contains(&plan.destination)
            || !self.check_queries(change, plan).await
        {
            return Ok(());
        }
        match self.build(change, plan).await {
            Err(OperationError::Refused(refusal)) => not_built(&refusal, plan),
            built => built?,
        }
        Ok(())
    }

    /// Returns true if all queries can run.
    async fn check_queries(&mut self, change: &Change<'_>, plan: &mut DestinationPlan) -> bool {
        let destination = &change.new.destination;
        let examined = match self.examined.entry(destination.fingerprint_of_queries()) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => new.insert(destination.examine_queries(query_checker::WITHIN).await),
        };
        let Some(fault) = query_checker::fault_of(destination, examined) else { return true };
        // The hosts may have a credential that this command lacks.
        let lacks_address = examined.iter().any(|(one, _)| matches!(one.columns, Err(SourceError::Address { .. })));
        if fault.is_certain && !lacks_address {
            plan.say(Level::Fault, "query_fails", sentence(&fault.why));
        } else {
            let text = format!(
                "{} Use --no-sources to plan without connecting to the source databases.",
                sentence(&fault.why)
            );
            plan.say(Level::Unchecked, "query_unchecked", text);
        }
        false
    }

    async fn build(&self, change: &Change<'_>, plan: &mut DestinationPlan) -> Result<(), OperationError> {
        let trial = self.trial(change.new, &self.tried.after).await?;
        rows::count(self.pool, change, self.tried, &serde_json::to_value(&trial.scope)?, plan).await?;
        let after = preview(change.new, trial).await?;
        let before = match change.old {
            Some(old) => async { preview(old, self.trial(old, &self.tried.before).await?).await }.await.map(Some),
            None => Ok(None),
        };
        let why_alone = match &before {
            Err(OperationError::Refused(refusal)) => Some(format!("Without the change, {}", in_words(refusal))),
            Err(error) => Some(format!("Without the change, {error}")),
            Ok(None) => change.before.map(|_| {
                "The active bundle is not available here, so the next file is not compared; give its directory \
                 with --in-force"
                    .to_owned()
            }),
            Ok(Some(_)) => None,
        };
        if let Some(why) = why_alone {
            plan.say(Level::Note, "file_not_compared", sentence(&why));
        }
        if after.has_other_row_rules && change.before.is_some() {
            let text = "The ledger does not use the new `row_key` and `send` settings yet, so the next file's rows may \
                 differ from those shown.";
            plan.say(Level::Note, "file_may_differ", text.to_owned());
        }
        plan.next_file = Some(NextFile::of(before.ok().flatten().as_ref(), &after, self.request.shows_content));
        Ok(())
    }

    async fn trial(&self, served: &ServedDestination, moment: &Moment) -> Result<Trial, OperationError> {
        let states = moment.schedules_of(served.destination.id);
        let request = TrialRequest { scope: self.request.scope.clone(), ..TrialRequest::default() };
        Trial::at(self.pool, &served.destination, states, request).await
    }
}

async fn preview(served: &ServedDestination, trial: Trial) -> Result<Preview, OperationError> {
    Box::pin(partners::preview(served, trial, PreviewOptions { lines: LINES, with_content: false })).await
}

fn not_built(refusal: &Refusal, plan: &mut DestinationPlan) {
    let (level, code) = match (refusal.kind, refusal.code.as_str()) {
        (_, "NothingToBuild" | "ParameterMissing" | "TooLarge") => (Level::Note, "file_not_built"),
        (RefusalKind::TryAgain | RefusalKind::Unavailable, _) => (Level::Unchecked, "file_not_built"),
        _ => (Level::Fault, "build_fails"),
    };
    let start = if level == Level::Fault { "" } else { "The next file could not be previewed. " };
    let why = sentence(&in_words(refusal)).replace("Nothing was done. Give ", "To preview the file, give ");
    plan.say(level, code, format!("{start}{why}"));
}

fn in_words(refusal: &Refusal) -> String {
    command_line::message(&refusal.message)
}
