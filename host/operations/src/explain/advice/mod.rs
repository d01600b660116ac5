//! What a person can do about a job, and the one step to recommend.
//!
//! `plans` asks the planner what each verb would do, `offers` and `sending` make a step of each plan that succeeds, and
//! `recommendation` picks the step that meets the job's need.

mod commands;
pub(super) mod listed;
mod offers;
mod owed_rows;
mod plans;
mod recommendation;
mod sending;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use waybill_store::Pool;

use self::plans::Plans;
pub(crate) use self::plans::RowPlans;
use super::situation::{Doubt, Need, Relation, Situation, Stage};
use super::step::{Condition, Step};
use super::{OfferedStep, Record, file_set};
use crate::actions::action::Action;
use crate::error::OperationError;

/// What to do next. `next` has every possible step, with its conditions and consequences.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Recommendation {
    pub advice: String,
    /// Absent if it is done outside Waybill, or if there is only waiting to do.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub action: Option<Action>,
    /// The action in a terminal, with names in place of ids where those are unambiguous.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub command: Option<String>,
    /// The action as a request, if it is one of the verbs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub request: Option<crate::actions::http::VerbRequest>,
    /// True if the action is a replacement without any risk, so that it can be requested with `only_if_unsent`.
    pub is_first_sending: bool,
}

impl Recommendation {
    fn new(record: &Record, step: &Step) -> Self {
        let action = step.action.clone();
        let is_first_sending =
            matches!(action, Some(Action::Replace { file_removed: false, .. })) && record.risk_of_replacing.is_none();
        let command = action.as_ref().map(|action| commands::with_names(record, action));
        let request = action.as_ref().and_then(crate::actions::http::verb_request);
        Self { advice: step.instruction.clone(), action, command, request, is_first_sending }
    }
}

pub(super) struct Choice {
    pub recommended: Option<Recommendation>,
    /// The action that ends a delivery which is no longer needed, and its command.
    pub way_out: Option<Action>,
    pub dismissal: Option<String>,
    /// The possible steps. The recommendation comes first.
    pub next: Vec<OfferedStep>,
}

pub(super) async fn choose(pool: &Pool, record: &Record) -> Result<Choice, OperationError> {
    let own = Box::pin(Plans::read(pool, record)).await?;
    let member = match file_set::awaited_member(record) {
        Some(member) => Some(Box::pin(Plans::read(pool, member)).await?),
        None => None,
    };
    Ok(choose_by(&own, member.as_ref()))
}

/// `member` has the plans of the member that a set waits for.
fn choose_by(own: &Plans<'_>, member: Option<&Plans<'_>>) -> Choice {
    let need = own.record.situation().need;
    let (mut about, mut advice) = match (need, member) {
        (Some(Need::Member), Some(member)) => {
            (member, member.record.situation().need.and_then(|its| member.recommend(its)))
        }
        _ => (own, need.and_then(|need| own.recommend(need))),
    };
    // These needs must be met before any file of the set or run is sent again or given up.
    let is_urgent = matches!(
        need,
        Some(
            Need::Recovery
                | Need::Answer(Doubt::ReadDifferently)
                | Need::OtherJob(_, Relation::DisputedMember | Relation::UnknownMember)
        )
    );
    let retries = advice.as_ref().and_then(|step| step.action.as_ref()).is_some_and(Action::is_retry);
    if let Some(step) = own.retry_of_all_files().filter(|_| !is_urgent && !retries) {
        (about, advice) = (own, Some(step));
    }
    let way_out = about.way_out().filter(|_| !is_urgent || matches!(need, Some(Need::Answer(_))));

    // A member can be canceled only with its set.
    let of_member = member.into_iter().flat_map(offers).filter(|step| !matches!(step.action, Some(Action::Cancel(_))));
    let mut next: Vec<_> = of_member.chain(offers(own)).collect();
    match &advice {
        Some(advice) => put_first(advice, &mut next),
        None => next.splice(0..0, own.nothing_to_do()).for_each(drop),
    }
    if next.is_empty() {
        next.push(Step::elsewhere("No action is needed."));
    }
    let names = own.record.names();
    Choice {
        recommended: advice.map(|step| Recommendation::new(about.record, &step)),
        dismissal: way_out.as_ref().map(|action| commands::with_names(about.record, action)),
        way_out,
        next: next.into_iter().map(|step| OfferedStep::new(step, &names)).collect(),
    }
}

fn offers(plans: &Plans<'_>) -> Vec<Step> {
    match plans.record.situation() {
        Situation { stage: Stage::InRecovery, .. } => plans.offers_in_recovery(),
        Situation { .. } => plans.offers(),
    }
}

/// An offer with the advised action takes the advice's place, because it also names the consequences. If it depends on
/// a fact, the advice says how to find out, and so comes before it.
fn put_first(advice: &Step, steps: &mut Vec<Step>) {
    let same = steps.iter().position(|step| step == advice || (step.action.is_some() && step.action == advice.action));
    let first = match same.map(|place| (place, steps.get(place).and_then(|step| step.condition))) {
        Some((place, None | Some(Condition::StillNeeded))) => {
            let offer = steps.remove(place);
            Step { hint: offer.hint.clone().or(advice.hint.clone()), ..offer }
        }
        Some((_, Some(_))) => Step { action: None, ..advice.clone() },
        None => advice.clone(),
    };
    steps.insert(0, first);
}

/// The choice for a single file without a ledger, whose plans need nothing from the database.
#[cfg(test)]
pub(super) fn choose_for_single_file(record: &Record) -> Choice {
    use waybill_rules::verbs::{self, Delivery, Stakes, Statements};
    let facts = Delivery { named: record.file_with(None, Stakes::default(), false), ..Delivery::default() };
    let retry = verbs::retry(&facts, Statements::PREPARED).map_err(|refused| refused.why);
    choose_by(&Plans { record, facts, retry, give_up: None, can_copy: false }, None)
}
