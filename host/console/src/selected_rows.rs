//! Retries or gives up the rows that are selected in a table. They may be of several jobs, and each job gets its own request.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use serde::Deserialize;
use serde_json::{Map, Value, json};
use uuid::Uuid;
use waybill_api::requests::fields::Done;
use waybill_api::requests::row_lists::ListRows;
use waybill_api::verbs::{Performed, Retry};
use waybill_api::{Call, Operation, Route};
use waybill_operations::rows::{MOST_LISTED, MOST_SELECTED};
use waybill_operations::{Message, OperationError};

use crate::visit::{Result, Visit};

const MOST_JOBS: usize = 100;

/// What `assets/selection.js` sends. A row is written as `JOB_ID`.
#[derive(Deserialize)]
struct Selection {
    /// The rows that are ticked.
    selected_rows: Vec<String>,
    /// After Select all: the search, all of whose rows are meant, except for duplicates and the `unselected` ones.
    search: Option<String>,
    #[serde(default)]
    unselected: HashSet<String>,
}

pub(crate) struct Outcome {
    /// The plan or the result for each job, as far as it got.
    pub done: Vec<Done<Performed>>,
    /// Confirms all the plans together.
    pub confirm: String,
    /// Why the remaining jobs were not changed.
    pub failure: Option<OperationError>,
    /// How many of the selected rows cannot be retried singly.
    pub left_out: usize,
}

pub(crate) async fn perform(
    visit: &Visit<'_>,
    route: &Route,
    mut input: Map<String, Value>,
    key: &str,
) -> Result<Outcome> {
    let own = ["selected_rows", "search", "unselected"].into_iter().filter_map(|name| input.remove_entry(name));
    let selection: Selection = serde_json::from_value(own.collect()).map_err(|_| invalid_form())?;
    let (by_job, left_out) = rows_by_job(visit, route, &selection).await?;
    let typed = input.remove("confirm");
    let codes: Option<HashMap<_, _>> = typed
        .as_ref()
        .and_then(Value::as_str)
        .map(|all| all.split(',').filter_map(|one| one.split_once('=')).collect());
    let is_plan = input.contains_key("dry_run");
    // Nobody has seen which rows a search finds now, unless its plan was shown.
    let is_confirmed = codes.as_ref().map_or(selection.search.is_none(), |codes| {
        codes.len() == by_job.len() && by_job.keys().all(|job| codes.contains_key(job.to_string().as_str()))
    });
    if !is_plan && !is_confirmed {
        let text = "Nothing was changed, because the rows are no longer those of the plan. Read the new plan.";
        return Err(OperationError::conflict("PlanChanged", Message::new(text)));
    }
    let ask = async |job: &Uuid, ids: &BTreeSet<Uuid>, dry_run: bool| -> Result<Done<Performed>> {
        let confirm = codes.as_ref().and_then(|codes| codes.get(job.to_string().as_str()));
        let own =
            [("job", json!(job)), ("row_ids", json!(ids)), ("dry_run", json!(dry_run)), ("confirm", json!(confirm))];
        let input = input.clone().into_iter().chain(own.map(|(name, value)| (name.to_owned(), value))).collect();
        let idempotency_key = (dry_run == is_plan).then(|| format!("{key}-{job}"));
        let answer = visit.gateway.perform(Call { idempotency_key, ..visit.call(route.name, input) }).await?;
        Ok(serde_json::from_value(answer)?)
    };
    // No job is changed if the plan of any has changed.
    for (job, ids) in by_job.iter().filter(|_| !is_plan && by_job.len() > 1) {
        ask(job, ids, true).await?;
    }
    let (mut done, mut plans, mut failure) = (Vec::new(), Vec::new(), None);
    for (job, ids) in &by_job {
        match ask(job, ids, is_plan).await {
            Ok(answer) => {
                plans.push(format!("{job}={}", answer.about.plan_code));
                done.push(answer);
            }
            Err(error) if is_plan || done.is_empty() => return Err(error),
            Err(error) => {
                failure = Some(error);
                break;
            }
        }
    }
    Ok(Outcome { done, confirm: plans.join(","), failure, left_out })
}

fn invalid_form() -> OperationError {
    OperationError::invalid("the form is invalid; reload the page")
}

/// Also counts the selected rows to which the verb does not apply.
async fn rows_by_job(
    visit: &Visit<'_>,
    route: &Route,
    selection: &Selection,
) -> Result<(BTreeMap<Uuid, BTreeSet<Uuid>>, usize)> {
    let mut left_out = 0;
    let read = |text: &String| text.split_once('_').and_then(|(job, id)| job.parse().ok().zip(id.parse().ok()));
    let mut rows: Vec<(Uuid, Uuid)> =
        selection.selected_rows.iter().map(read).collect::<Option<_>>().ok_or_else(invalid_form)?;
    if let Some(search) = selection.search.clone() {
        let time_zone = Some(visit.preferences.zone.name().to_owned());
        let list = visit.ask(ListRows { search, time_zone, limit: Some(MOST_LISTED), ..ListRows::default() }).await?;
        let found = list.items.iter().filter(|row| row.can_give_up && !row.is_duplicate);
        let (allowed, others): (Vec<_>, Vec<_>) =
            found.partition(|row| row.can_retry || route.name != Retry::ROUTE.name);
        let others: HashSet<_> = others.iter().filter_map(|row| row.job.zip(row.id)).collect();
        rows.retain(|row| !others.contains(row));
        left_out = others.iter().filter(|(job, id)| !selection.unselected.contains(&format!("{job}_{id}"))).count();
        let allowed = allowed.iter().filter_map(|row| row.job.zip(row.id));
        rows.extend(allowed.filter(|(job, id)| !selection.unselected.contains(&format!("{job}_{id}"))));
    }
    let mut by_job = BTreeMap::<_, BTreeSet<_>>::new();
    for (job, id) in rows {
        by_job.entry(job).or_default().insert(id);
    }
    if by_job.is_empty() {
        let only =
            if route.name == Retry::ROUTE.name { "; only refused and returned rows can be retried singly" } else { "" };
        return Err(OperationError::invalid(format!("none of these rows awaits this decision{only}")));
    } else if by_job.len() > MOST_JOBS || by_job.values().map(BTreeSet::len).sum::<usize>() > MOST_SELECTED {
        return Err(OperationError::invalid("select at most 10,000 rows, of at most 100 jobs"));
    }
    Ok((by_job, left_out))
}
