//! The kept file of a job, or the files of its set, on the job's page.

use maud::{Html, html};
use serde_json::{Value, json};
use uuid::Uuid;
use waybill_api::requests::holds::ApproveJob;
use waybill_api::requests::kept_files::{DownloadKeptFile, PreviewKeptFile, RemoveKeptFile};
use waybill_api::verbs::Resend;
use waybill_operations::explain::Mention;
use waybill_operations::jobs::JobSummary;
use waybill_operations::jobs::kept::KeptFileSummary;
use waybill_operations::text::words::sentence;
use waybill_rules::access::AccessRole;

use crate::visit::Visit;
use crate::widgets::badge;
use crate::widgets::form::{Form, optional};
use crate::widgets::table::{Cell, Table};
use crate::widgets::text::{prose, time};

const PREVIEWED_LINES: u8 = 20;

pub(super) fn card(visit: &Visit<'_>, job: &JobSummary) -> Html {
    let Some(last) = job.kept_files.last() else { return html! {} };
    let set = job.set.as_ref().filter(|_| job.kept_files.len() > 1);
    html! {
        section #kept.card {
            @if let Some(set) = set {
                h2 { "Files of the set: " (set.delivered) " of " (set.files) " delivered" }
                (table(visit, job))
            } @else { h2 { "Kept file" } }
            dl {
                @if set.is_none() { (facts(last)) }
                dt { "Content" } dd { (prose(visit, &last.keeping())) }
                @if let Some((by, at)) = last.approver().zip(last.approved_at) { dt { "Approved" } dd { "by " (by) ", " (time(visit, at)) } }
            }
            @if last.removed_at.is_none() {
                div.buttons {
                    (preview(if set.is_some() { "Preview all" } else { "Preview" }, json!({ "job": job.job, "lines": PREVIEWED_LINES })).button(visit))
                    @if set.is_none() { (downloads(visit, job, last)) }
                    @if !["Queued", "Running", "Delivering", "OutcomeUnknown"].contains(&job.status.as_str()) { (removal(job).button(visit)) }
                }
            }
        }
    }
}

/// The form that approves the content with this checksum, and shows what is being approved.
pub(super) fn approval(
    visit: &Visit<'_>,
    shown: &JobSummary,
    job: Uuid,
    checksum: &str,
    by_second_person: bool,
) -> Form {
    let one = shown.kept_files.iter().find(|file| file.sha256 == checksum);
    let files = one.map_or(if shown.set.is_some() { &shown.kept_files[..] } else { &[] }, std::slice::from_ref);
    let barred = match (visit.caller.grants.allow(AccessRole::Approver, visit.tenant), visit.caller.is_identified) {
        _ if !by_second_person => None,
        (false, _) => Some("Needs the role approver."),
        (true, false) => {
            Some("A sign-in link does not verify your identity. Sign in with your own token or your company account.")
        }
        (true, true) => None,
    };
    Form::new::<ApproveJob>("Approve", json!({ "job": job, "checksum": checksum }))
        .with(html! {
            @if let Some(comparison) = shown.comparison.as_ref().filter(|_| !files.is_empty()) { (super::approval::total(visit, comparison)) }
            @else if let Some(why) = files.last().and_then(|file| file.waits_because.as_ref()) { p.note.warn { (prose(&visit.mentioning(Mention::in_warning(why)), why)) } }
            dl {
                @for file in files { dt { "File" } dd { code { (file.name) } small { (file.size()) } } }
            }
            details { summary { "Checksum" } code.checksum { (checksum) } }
        })
        .reason()
        .barred(barred)
}

/// The form of a resend. Only a single file can get another name.
pub(super) fn resend(known: Value, is_set: bool) -> Form {
    if is_set {
        return Form::new::<Resend>("Resend all", known).reason().with(super::rows::anyway());
    }
    let name = optional(
        "name",
        "text",
        "Another name",
        "Leave blank to use the original name, which must not exist on the partner's server.",
    );
    Form::new::<Resend>("Resend", known).reason().with(name).with(super::rows::anyway())
}

fn facts(file: &KeptFileSummary) -> Html {
    html! {
        dt { "Name" } dd { code { (file.name) } }
        dt { "Size" } dd { (file.size()) }
    }
}

fn table(visit: &Visit<'_>, job: &JobSummary) -> Html {
    let row = |file: &KeptFileSummary| {
        let means = sentence(&format!(
            "only {} is sent again, with the same bytes. If the partner has processed it already, they get it twice",
            file.name
        ));
        let buttons = html! { @if file.removed_at.is_none() { div.buttons {
            @if visit.may::<PreviewKeptFile>() { (preview("Preview", json!({ "job": job.job, "file": file.name, "lines": PREVIEWED_LINES })).button(visit)) }
            (downloads(visit, job, file))
            @if file.state == "Completed" && visit.may::<Resend>() {
                (resend(json!({ "job": job.job, "file": file.name }), false).means(&means).button(visit))
            }
        } } };
        [
            Cell::link(&file.name, &visit.job_link(file.job)),
            Cell::new(&file.state, badge(&file.state)),
            Cell::number(file.rows),
            Cell::number(Some(file.bytes)),
            Cell::new("", buttons),
        ]
    };
    Table::new(["File", "State", "Rows", "Bytes", "Actions"], job.kept_files.iter().map(row)).markup("")
}

fn preview(title: &str, known: Value) -> Form {
    Form::new::<PreviewKeptFile>(title, known).sent_on_opening()
}

fn downloads(visit: &Visit<'_>, job: &JobSummary, file: &KeptFileSummary) -> Html {
    let link = |clear_text| {
        visit.link(&format!("/v1/jobs/{}/download", job.job), &[("file", &file.name), ("clear_text", clear_text)])
    };
    html! {
        @if visit.may::<DownloadKeptFile>() {
            a.button href=(link("")) { "Download" }
            @if file.clear_text.is_some() { a.button href=(link("true")) { "Download unencrypted" } }
        }
    }
}

fn removal(job: &JobSummary) -> Form {
    let (title, what) = if job.set.is_some() {
        ("Remove the kept files", "all files of the set")
    } else {
        ("Remove the kept file", "this file")
    };
    Form::new::<RemoveKeptFile>(title, json!({ "job": job.job }))
        .means(&format!("Waybill erases its copy of {what}, so that nobody can see or resend it. This is final. Nothing is removed at the partner."))
        .reason()
}
