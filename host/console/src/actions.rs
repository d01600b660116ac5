//! Turns a submitted form into a call of the API gateway, and renders the result.

use maud::{Html, html};
use serde_json::{Map, Value};
use uuid::Uuid;
use waybill_api::requests::fields::Done;
use waybill_api::requests::job_reads::ShowJob;
use waybill_api::requests::recovery::RecoverDatabase;
use waybill_api::requests::{access, bulk, job_changes, kept_files, owed_rows, partners, periods};
use waybill_api::verbs::Performed;
use waybill_api::{ENDPOINTS, Operation, Route};
use waybill_operations::OperationError;
use waybill_operations::explain::Mention;
use waybill_operations::jobs::kept::Previews;
use waybill_operations::partners::Preview;
use waybill_operations::text::{row_words, words};
use waybill_rules::schedule::PERIOD;
use waybill_rules::zone::Zone;
use waybill_store::Timestamp;
use waybill_uploads::Content;

use crate::visit::{Result, Visit};
use crate::widgets::days::called;
use crate::widgets::table::{Cell, Table};
use crate::widgets::text::{prose, refusal, spaced};
use crate::widgets::{copyable, findings};
use crate::{selected_rows, shown};

/// Performs the action, and returns the result to show in the form. A refusal is shown like any other result.
pub async fn perform(visit: &Visit<'_>, name: &str, key: String, file: Option<Content>) -> String {
    let is_plan = name == RecoverDatabase::ROUTE.name && visit.parameter("confirm").is_none();
    let performed = async {
        let is_action =
            |route: &Route| route.writes() || route.only_reads || route.name == kept_files::PreviewKeptFile::ROUTE.name;
        let route =
            ENDPOINTS.iter().map(|endpoint| &endpoint.route).find(|route| route.name == name && is_action(route));
        let route = route.ok_or_else(|| OperationError::invalid("there is no such action"))?;
        let mut input = input(visit, route)?;
        if let Some(jobs) = input.remove("each_job") {
            return for_each_job(visit, route, &input, &key, serde_json::from_value(jobs)?).await;
        }
        if input.contains_key("selected_rows") && route.is_verb() {
            return Ok(for_selected_rows(visit, selected_rows::perform(visit, route, input, &key).await?));
        }
        let call = waybill_api::Call {
            idempotency_key: (route.writes() && !is_plan).then_some(key),
            ..visit.call(route.name, input)
        };
        answer(visit, route, &visit.gateway.perform_with(call, file).await?)
    };
    // After a dry run the form stays open, to be sent for real.
    let is_done = visit.parameter("dry_run").is_none() && !is_plan;
    let markup = performed
        .await
        .map_or_else(|error| refusal(visit, error), |answer| html! { div data-done[is_done] { (answer) } });
    shown::page(&markup.into_string())
}

/// Sends a request that is about one job for each selected job, and lists the answers.
async fn for_each_job(
    visit: &Visit<'_>,
    route: &Route,
    input: &Map<String, Value>,
    key: &str,
    jobs: Vec<Uuid>,
) -> Result<Html> {
    const MOST_JOBS: usize = 500;
    if jobs.len() > MOST_JOBS {
        return Err(OperationError::invalid("select at most 500 jobs"));
    }
    let (mut rows, mut done) = (Vec::new(), 0);
    for id in jobs {
        let job = visit.ask(ShowJob { job: id.to_string() }).await?.job;
        let input = input.clone().into_iter().chain([("job".to_owned(), id.to_string().into())]).collect();
        let call = waybill_api::Call { idempotency_key: Some(format!("{key}-{id}")), ..visit.call(route.name, input) };
        let answer = match visit.gateway.perform(call).await {
            Ok(answer) => {
                done += 1;
                prose(visit, answer.get("sentence").and_then(Value::as_str).unwrap_or_default())
            }
            Err(error) => refusal(visit, error),
        };
        let name = called(visit, &job.delivery_key, job.original_created_at.unwrap_or(job.created_at));
        rows.push([
            Cell::link(&format!("{}, {name}", job.destination_name), &visit.job_link(id)),
            Cell::new("", answer),
        ]);
    }
    Ok(html! {
        p.note.good[done == rows.len()].warn[done < rows.len()] { "Done for " (done) " of " (words::counted(rows.len() as u64, "job")) "." }
        (Table::new(["Delivery", "Result"], rows).markup(""))
    })
}

/// `known` has the fields that the page filled in, as JSON. The others are what the person typed.
fn input(visit: &Visit<'_>, route: &Route) -> Result<Map<String, Value>> {
    let known = visit.parameter("known").and_then(|known| serde_json::from_str(&known).ok());
    let mut input: Map<String, Value> =
        known.ok_or_else(|| OperationError::invalid("the form is invalid; reload the page"))?;
    let (mut scope, mut roles, mut destinations, mut jobs) = (Vec::new(), Vec::new(), Vec::new(), Map::new());
    for (name, value) in visit.parameters.iter().map(|(name, value)| (name.as_str(), value.trim())) {
        match (name, name.strip_prefix("scope.")) {
            ("known" | "tenant" | "period_zone", _) => {}
            _ if value.is_empty() => {}
            (_, Some(name)) if PERIOD.contains(&name) => scope.push((name, period_bound(visit, value))),
            (_, Some(name)) => scope.push((name, value.to_owned())),
            ("scope", _) => {
                let lines = value.lines().filter(|line| !line.trim().is_empty());
                let pairs: Option<Vec<_>> = lines
                    .map(|line| line.split_once('=').map(|(name, value)| (name.trim(), value.trim().to_owned())))
                    .collect();
                scope.extend(
                    pairs.ok_or_else(|| OperationError::invalid("write each parameter as name=value, one per line"))?,
                );
            }
            _ if name.starts_with("jobs.") => drop(jobs.insert(name.replacen("jobs.", "", 1), value.into())),
            ("roles", _) => roles.push(value),
            ("destinations", _) => destinations.push(value),
            (
                "file_removed" | "build_anew" | "started_again" | "exactly" | "all" | "anyway" | "and_earlier"
                | "dry_run" | "host_missing",
                _,
            ) => {
                input.insert(name.to_owned(), true.into());
            }
            ("expires_in_seconds" | "last", _) => {
                input.insert(name.to_owned(), value.parse::<u64>().map_or(value.into(), Value::from));
            }
            _ => drop(input.insert(name.to_owned(), value.into())),
        }
    }
    if !jobs.is_empty() {
        input.insert("jobs".to_owned(), jobs.into());
    }
    if !roles.is_empty() {
        input.insert("roles".to_owned(), roles.into());
    }
    if !destinations.is_empty() {
        input.insert("destinations".to_owned(), destinations.into());
    }
    if route.name == job_changes::SendFile::ROUTE.name {
        input.insert("scope".to_owned(), scope.iter().map(|(name, value)| format!("{name}={value}")).collect());
    } else if !scope.is_empty() {
        input.insert("scope".to_owned(), scope.into_iter().collect());
    }
    Ok(input)
}

/// Writes a time as a schedule does, with the offset of the destination's zone, because a query may take only its date.
fn period_bound(visit: &Visit<'_>, time: &str) -> String {
    let zone: Zone = visit.parameter("period_zone").and_then(|name| name.try_into().ok()).unwrap_or_default();
    Timestamp::try_from(time.to_owned()).map_or_else(|_| time.to_owned(), |at| zone.rfc_3339(at.0))
}

fn answer(visit: &Visit<'_>, route: &Route, answer: &Value) -> Result<Html> {
    let field = |name| answer.get(name).and_then(Value::as_str).unwrap_or_default();
    let creations =
        [job_changes::CreateJob::ROUTE.name, job_changes::SendFile::ROUTE.name, periods::RunNow::ROUTE.name];
    Ok(if creations.contains(&route.name) {
        html! { p.note.good { "The job was created. " a data-follow href=(visit.job_link(field("job"))) { "Open it" } } }
    } else if route.is_verb() {
        let done: Done<Performed> = serde_json::from_value(answer.clone())?;
        html! { (verb(visit, &done)) (confirmation(&done, &done.about.plan_code)) }
    } else if visit.parameter("dry_run").is_some() {
        html! {
            p.note.idle { b { "Dry run. " } (prose(visit, field("sentence"))) }
            @if route.has_plan() { input type="hidden" name="confirm" value=(field("plan_code")); }
        }
    } else if route.name == RecoverDatabase::ROUTE.name {
        crate::pages::recovery::plan(visit, &serde_json::from_value(answer.clone())?)
    } else if route.name == access::CreateToken::ROUTE.name {
        html! { p.note.good { "Copy the token now. It is not shown again." } (copyable(field("token"))) }
    } else if route.name == bulk::CancelJobs::ROUTE.name {
        cancellations(visit, field("sentence"), &serde_json::from_value(answer.clone())?)
    } else if let Some(answers) = answer.get("answers").and_then(Value::as_array) {
        each_answer(visit, field("sentence"), answers)
    } else if route.name == owed_rows::LookUpRows::ROUTE.name {
        let found: owed_rows::LookedUpRows = serde_json::from_value(answer.clone())?;
        table_of(row_words::LOOKED_UP_COLUMNS, found.rows.iter().map(row_words::looked_up_cells))
    } else if route.name == owed_rows::BalanceRows::ROUTE.name {
        let is_even = field("outcome") == "Balanced";
        html! { div.note.good[is_even].warn[!is_even] { @for line in field("sentence").lines() { p { (prose(visit, line)) } } } }
    } else if route.name == partners::PreviewFile::ROUTE.name {
        preview(visit, &serde_json::from_value(answer.clone())?)
    } else if route.name == kept_files::PreviewKeptFile::ROUTE.name {
        kept_previews(visit, &serde_json::from_value(answer.clone())?)
    } else if route.name == partners::CheckServer::ROUTE.name {
        let check: partners::ServerCheck = serde_json::from_value(answer.clone())?;
        html! {
            @if check.outcome == "Agrees" { p.note.good { "The check passed: the server and the queries match the contract." } }
            @else { p.note.bad { b { "The check did not pass. " } (prose(visit, field("problem"))) } }
            (findings(visit, &[check.queries, check.findings].concat()))
        }
    } else {
        let is_pending = route.pending.contains(&field("outcome")) || route.status == 202;
        let is_look = route.name == job_changes::RequestLook::ROUTE.name;
        let needs_care = is_pending || answer.get("may_be_sent").is_some();
        html! {
            p.note.warn[needs_care].good[!needs_care] {
                b { @if is_look { "Checking the partner's server…" } @else if is_pending { "Requested. " } @else { "Done. " } }
                @if !is_look && !field("sentence").is_empty() { (prose(visit, &words::sentence(field("sentence")))) }
            }
            @if is_pending { p.faint { "The page will show the result." } }
        }
    })
}

fn for_selected_rows(visit: &Visit<'_>, outcome: selected_rows::Outcome) -> Html {
    html! {
        @if outcome.left_out > 0 { p.note.warn {
            "This leaves out " (words::counted(outcome.left_out as u64, "selected row")) " that the partner has not refused. Such a row still needs a decision, which its page explains."
        } }
        @if outcome.done.len() > 1 { p { "The rows are in " (outcome.done.len()) " deliveries." } }
        @for done in &outcome.done { (verb(visit, done)) }
        @if let Some(first) = outcome.done.first() { (confirmation(first, &outcome.confirm)) }
        @if let Some(error) = outcome.failure { p { b { "The other rows were not changed." } } (refusal(visit, error)) }
    }
}

/// A plan's code goes into a hidden field, so that the request is refused if the facts change before the form is submitted.
fn confirmation(done: &Done<Performed>, code: &str) -> Html {
    html! { @if done.outcome == "DryRun" { input type="hidden" name="confirm" value=(code); } }
}

/// Shows the plan or the result of a verb such as retry or resend.
fn verb(visit: &Visit<'_>, done: &Done<Performed>) -> Html {
    let Performed { plan, created_jobs, more, .. } = &done.about;
    let visit = &visit.mentioning(created_jobs.iter().copied().map(Mention::job));
    let (is_plan, is_blocked) = (done.outcome == "DryRun", more.get("is_blocked") == Some(&true.into()));
    html! {
        div.note.idle[is_plan].warn[is_blocked].good[!is_plan && !is_blocked] {
            @if !is_plan { b { @if is_blocked { "Jobs are still blocked. " } @else if plan.needs_run { "Done, but nothing is sent until someone runs the next file. " } @else { "Done. " } } }
            @for line in done.sentence.lines().filter(|line| !line.is_empty()) { p { (prose(visit, line)) } }
        }
        @if let [job] = created_jobs.as_slice() { p { a href=(visit.job_link(job)) { "Open the new job" } } }
    }
}

fn table_of<const N: usize>(columns: [&'static str; N], rows: impl Iterator<Item = [String; N]>) -> Html {
    Table::new(columns, rows.map(|row| row.map(|text| Cell::text(&text)))).markup("")
}

/// Lists the result for each job, beginning with the jobs that may still be sent.
fn cancellations(visit: &Visit<'_>, sentence: &str, all: &bulk::Cancellations) -> Html {
    let mut answers: Vec<_> = all.answers.iter().collect();
    answers.sort_by_key(|one| std::cmp::Reverse(one.effect));
    let is_clean = answers.iter().all(|one| one.effect == bulk::CancelEffect::NothingSent);
    let rows = answers.iter().map(|one| {
        [
            Cell::link(one.delivery_key.as_ref().unwrap_or(&one.job.to_string()), &visit.job_link(one.job)),
            Cell::text(one.in_few_words()),
            Cell::new(&one.sentence, prose(visit, &one.sentence)),
        ]
    });
    html! {
        p.note.good[is_clean].warn[!is_clean] { (sentence) }
        (Table::new(["Delivery key", "Result", "Details"], rows).markup(""))
    }
}

/// Lists the result for each job of any other bulk action. Each answer has `job`, `delivery_key`, `outcome` and `sentence`.
fn each_answer(visit: &Visit<'_>, sentence: &str, answers: &[Value]) -> Html {
    let row = |one: &Value| {
        let field = |name| one.get(name).and_then(Value::as_str);
        let (job, sentence) = (field("job").unwrap_or_default(), field("sentence").unwrap_or_default());
        [
            Cell::link(field("delivery_key").unwrap_or(job), &visit.job_link(job)),
            Cell::text(&spaced(field("outcome").unwrap_or_default())),
            Cell::new(sentence, prose(visit, sentence)),
        ]
    };
    html! {
        p.note.idle { (sentence) }
        (Table::new(["Delivery key", "Result", "Details"], answers.iter().map(row)).markup(""))
    }
}

fn preview(visit: &Visit<'_>, preview: &Preview) -> Html {
    html! {
        @for file in preview.files() {
            p { b { code { (file.name) } } small { (file.size()) ". Nothing was sent." } }
            (first_lines(visit, file.lines.as_deref(), file.has_more, &[]))
        }
        @for note in preview.notes() { small { (prose(visit, &note)) } }
    }
}

fn kept_previews(visit: &Visit<'_>, previews: &Previews) -> Html {
    html! {
        (crate::pages::for_approver(visit, previews))
        @for file in &previews.files {
            p { b { code { (file.name) } } small { (file.size()) ", SHA-256 " code.checksum { (file.sha256) } } }
            (first_lines(visit, file.lines.as_deref(), file.has_more, &file.notes))
        }
        @if previews.left_out > 0 { p.note.warn { "The set has " (words::counted(previews.left_out as u64, "more file")) ". Preview them one by one." } }
    }
}

fn first_lines(visit: &Visit<'_>, lines: Option<&[String]>, has_more: bool, notes: &[String]) -> Html {
    html! {
        @if let Some(lines) = lines.filter(|lines| !lines.is_empty()) {
            pre.excerpt tabindex="0" role="group" aria-label="The first lines" {
                @for line in lines { span { (line) "\n" } }
                @if has_more { span.faint { "…" } }
            }
        }
        @for note in notes { small { (prose(&visit.mentioning(Mention::in_warning(note)), note)) } }
    }
}
