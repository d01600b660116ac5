//! Routes a console URL to its page.

mod answer_forms;
mod answers;
mod approval;
mod attention;
mod audit;
mod balance;
mod charts;
mod day;
mod evidence;
mod figures;
mod health;
mod job;
mod job_actions;
mod job_steps;
mod jobs;
mod kept_files;
mod new_job;
mod parameters;
mod partner;
mod partner_actions;
mod partner_setup;
mod partners;
mod receipt;
pub(crate) mod recovery;
mod row;
mod row_list;
mod row_table;
mod rows;
mod schedules;
mod statement;
mod system;
mod tenants;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use maud::html;
use waybill_operations::{Message, OperationError, Refusal, RefusalKind};

pub(crate) use self::approval::for_approver;
use crate::layout::{Page, framed};
use crate::visit::{Result, Visit};
use crate::widgets::text::refusal;

pub const PATHS: [&str; 19] = [
    "/",
    "/jobs",
    "/jobs/{job}",
    "/jobs/{job}/receipt",
    "/jobs/{job}/refused-rows",
    "/rows",
    "/rows/{row}",
    "/answers",
    "/answers/{answer}",
    "/answers/{answer}/notices",
    "/new",
    "/partners",
    "/partners/{destination}",
    "/partners/{destination}/statement",
    "/charts",
    "/tenants",
    "/audit",
    "/system",
    "/system/{part}",
];

pub enum Reply {
    Html { status: u16, text: String },
    Csv { name: String, text: String },
}

pub async fn show(mut visit: Visit<'_>, path: &str) -> Reply {
    if let Some(job) = path.strip_prefix("/jobs/") {
        visit.switch_to_tenant_of(job).await;
    } else if matches!(path, "/" | "/tenants") {
        visit.span_tenants();
    }
    let visit = &visit;
    let (status, page) = match find(visit, path).await {
        Ok(Page { title, table: Some(table), .. }) if visit.parameter("format").is_some() => {
            return Reply::Csv { name: title.to_lowercase().replace(' ', "-"), text: table.csv() };
        }
        Ok(Page { title, csv: Some(text), .. }) => return Reply::Csv { name: title, text },
        Ok(page) => (200, page),
        Err(error) => {
            let refused = Refusal::from(error);
            let status = match refused.kind {
                RefusalKind::NotFound => 404,
                RefusalKind::Forbidden => 403,
                RefusalKind::Invalid | RefusalKind::Conflict => 400,
                RefusalKind::TryAgain | RefusalKind::Unavailable => 503,
            };
            (
                status,
                Page::new(
                    "Page unavailable",
                    html! { h1 { "This page cannot be shown" } (refusal(visit, OperationError::Refused(refused))) },
                ),
            )
        }
    };
    Reply::Html { status, text: framed(visit, path, &page) }
}

fn find<'a>(visit: &'a Visit<'a>, path: &'a str) -> BoxFuture<'a, Result<Page>> {
    match path.split('/').skip(1).collect::<Vec<_>>()[..] {
        ["audit"] => audit::page(visit).boxed(),
        ["system"] => system::hosts(visit).boxed(),
        ["system", "dead-letters"] => system::dead_letters(visit).boxed(),
        ["system", "tokens"] => system::tokens(visit).boxed(),
        ["system", "database"] => system::database(visit).boxed(),
        ["partners"] => partners::list(visit).boxed(),
        _ if visit.tenant.is_none() => partners::list(visit).boxed(),
        [""] => day::page(visit).boxed(),
        ["tenants"] => tenants::page(visit).boxed(),
        ["charts"] => charts::page(visit).boxed(),
        ["jobs"] => jobs::list(visit).boxed(),
        ["jobs", "cancel"] => jobs::cancel(visit).boxed(),
        ["jobs", job] => job::page(visit, job).boxed(),
        ["jobs", job, "receipt"] => receipt::page(visit, job).boxed(),
        ["jobs", job, "refused-rows"] => async move { row_list::page(visit, &format!("job:\"{job}\"")).await }.boxed(),
        ["rows"] => async { row_list::page(visit, &visit.parameter("q").unwrap_or_default()).await }.boxed(),
        ["rows", row] => row::page(visit, row).boxed(),
        ["answers"] => answers::list(visit).boxed(),
        ["answers", answer, "notices"] => answers::notices(visit, answer).boxed(),
        ["answers", answer] => answers::page(visit, answer).boxed(),
        ["new"] => new_job::page(visit).boxed(),
        ["partners", destination, "statement"] => statement::page(visit, destination).boxed(),
        ["partners", destination] => partner::page(visit, destination).boxed(),
        _ => async { Err(OperationError::not_found("NotFound", Message::new("There is no page at this address."))) }
            .boxed(),
    }
}
