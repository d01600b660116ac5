//! The partners' answers: their list, the page of one, and their cards on the pages of a job and a destination.

use maud::{Html, html};
use serde_json::json;
use waybill_api::Operation as _;
use waybill_api::requests::answers::{
    DismissAnswer, DownloadAnswer, FetchAnswers, ListAnswers, ListAnswersOfJob, ListNotices, ShowAnswer, TieAnswer,
};
use waybill_api::requests::fields::Limit;
use waybill_operations::answers::{
    AnswerDetails, first_lines, notice_in_words, part_in_words, result_of_part, state_in_words,
};
use waybill_operations::destinations::destination_profile::DestinationProfile;
use waybill_operations::explain::Mention;
use waybill_operations::jobs::JobSummary;
use waybill_operations::text::words::counted;
use waybill_rules::ids::DestinationId;
use waybill_store::answers::notices::AnswerNotice;
use waybill_store::answers::read::{AnswerPart, AnswerState, FetchedAnswer};

use super::answer_forms;
use crate::layout::Page;
use crate::visit::{Result, Visit};
use crate::widgets::form::{Form, check};
use crate::widgets::table::{Cell, Table, pager, pages};
use crate::widgets::text::{prose, time};
use crate::widgets::{audited, card};

/// How many of its latest answers a destination's page shows.
const LATEST: u16 = 5;

fn link(visit: &Visit<'_>, answer: impl std::fmt::Display) -> String {
    visit.link(&format!("/answers/{answer}"), &[])
}

pub(super) async fn list(visit: &Visit<'_>) -> Result<Page> {
    let (destination, needs_person) = (visit.parameter("destination"), visit.parameter("needs_person").is_some());
    let read = |limit, cursor| visit.ask(ListAnswers { destination: destination.clone(), needs_person, limit, cursor });
    let page = pages(visit, read).await?;
    let table = table(visit, &page.items);
    let tab = |only| {
        visit.link("/answers", &[("destination", destination.as_deref().unwrap_or_default()), ("needs_person", only)])
    };
    let body = html! {
        h1 { "Answers" }
        nav.tabs aria-label="Which answers" {
            a href=(tab("")) aria-current=[(!needs_person).then_some("page")] { "All" }
            a href=(tab("true")) aria-current=[needs_person.then_some("page")] { "Need attention" }
        }
        section #answers.card data-live { (table.markup(if needs_person { "No answer needs attention." } else { "No answer was fetched." })) }
        (pager(visit, page.next.as_deref()))
    };
    Ok(Page::new("Answers", body).with(table).live(5))
}

fn table(visit: &Visit<'_>, answers: &[FetchedAnswer]) -> Table {
    let row = |one: &FetchedAnswer| {
        let state = state_in_words(one);
        [
            Cell::recent(visit, one.fetched_at),
            Cell::link(&one.name, &link(visit, one.answer)),
            Cell::name(&one.destination_name),
            Cell::new(&state, html! { @if one.needs_person { span.badge.warn { "Needs attention" } " " } (state) }),
        ]
    };
    Table::new(["Fetched", "File", "Partner", "State"], answers.iter().map(row))
}

pub(super) async fn page(visit: &Visit<'_>, typed: &str) -> Result<Page> {
    let AnswerDetails { answer, sentence, parts } = visit.ask(ShowAnswer { answer: typed.to_owned() }).await?;
    let row = |part: &AnswerPart| {
        let tie = Form::new::<TieAnswer>("Match to a job", json!({ "answer": answer.answer, "part": part.part }))
            .means(
                "This part of the answer then applies to that job, and can settle an unknown outcome. You cannot \
                 undo this.",
            )
            .required("job", "Job", "Its delivery key or id.")
            .reason();
        let job = part.job.zip(part.delivery_key.as_ref());
        [
            Cell::number(Some(part.part.into())),
            Cell::name(part.quoted.as_deref().unwrap_or_default()),
            Cell::text(&result_of_part(part)),
            job.map_or_else(|| Cell::new("", tie.button(visit)), |(job, key)| Cell::link(key, &visit.job_link(job))),
            Cell::new(
                "",
                prose(&visit.mentioning(part.fitting_jobs.iter().copied().map(Mention::job)), &part_in_words(part)),
            ),
        ]
    };
    let dismiss = Form::new::<DismissAnswer>("Dismiss", json!({ "answer": answer.answer }))
        .means("The answer no longer needs attention. Unmatched parts are not applied to any job.")
        .reason()
        .with(check("and_earlier", "Also dismiss all earlier answers of this partner"));
    let text = match &answer.text_sha256 {
        Some(version) if visit.may::<DownloadAnswer>() => {
            Some(audited(visit, &format!("text-{version}"), Box::pin(converted_text(visit, answer.answer))).await)
        }
        Some(_) => Some(html! { small { "You need the downloader role to see this." } }),
        None => None,
    };
    let checksums = [
        ("SHA-256", &answer.sha256),
        ("Reader", &answer.reader),
        ("Reader SHA-256", &answer.reader_digest),
        ("Signed by", &answer.signed_by),
    ];
    let body = html! {
        div #answer.stack data-live {
            div.heading {
                h1 { (answer.name) }
                span.faint { "from " a href=(visit.destination_link(answer.destination)) { (answer.destination_name) } }
            }
            section.card.verdict.(if answer.needs_person { "warn" } else { "idle" }) aria-label="Status" {
                p.headline { (prose(visit, &sentence)) }
                div.buttons {
                    @if answer.state == AnswerState::Unreadable {
                        (fetch("Read it again", answer.destination).button(visit))
                        (answer_forms::hand_in(DestinationId(answer.destination), Some(answer.answer)).button(visit))
                        (answer_forms::record_in_place_of(answer.answer).button(visit))
                    }
                    @if answer.has_records_to_review() { (notices_button(visit, answer.answer)) }
                    @if answer.needs_person { (dismiss.button(visit)) }
                    @if answer.is_kept && visit.may::<DownloadAnswer>() {
                        a.button href=(visit.link(&format!("/v1/answers/{}/download", answer.answer), &[])) { "Download" }
                    }
                }
            }
            @if !parts.is_empty() { (card("Parts", &Table::new(["Part", "Refers to", "Result", "Job", "Match"], parts.iter().map(row)).markup(""))) }
            @if let Some(text) = &text { (card("Converted text", text)) }
            (card("Details", &html! { dl {
                dt { "Fetched" } dd { (time(visit, answer.fetched_at)) }
                @if let Some(bytes) = answer.bytes { dt { "Size" } dd { (counted(bytes, "byte")) @if answer.was_encrypted { ", encrypted" } } }
                @for (label, value) in checksums { @if let Some(value) = value { dt { (label) } dd { code.checksum { (value) } } } }
                dt { "Content" } dd { @if answer.is_kept { "kept" } @else { "not kept" } }
                dt { "Answer id" } dd { code { (answer.answer) } }
            } }))
        }
    };
    Ok(Page::new(&answer.name, body).live(5))
}

async fn converted_text(visit: &Visit<'_>, answer: uuid::Uuid) -> Result<Html> {
    let input = serde_json::from_value(json!(DownloadAnswer { answer: answer.to_string(), text: true }))?;
    let lines = first_lines(visit.gateway.download(visit.call(DownloadAnswer::ROUTE.name, input)).await?).await;
    Ok(html! {
        pre.excerpt tabindex="0" role="group" aria-label="The first lines" { @for line in &lines { span { (line) "\n" } } }
        div.pager { a href=(visit.link(&format!("/v1/answers/{answer}/download"), &[("text", "true")])) { "Download as text" } }
    })
}

fn fetch(title: &str, destination: uuid::Uuid) -> Form {
    Form::new::<FetchAnswers>(title, json!({ "destination": destination }))
        .means("Waybill checks for new answers now, and retries any that it could not read.")
}

/// The card of answers on a destination's page. It is empty unless the destination has a reader plugin for answers.
pub(super) async fn of_destination(visit: &Visit<'_>, profile: &DestinationProfile) -> Result<Html> {
    let Some(folder) = &profile.answers else { return Ok(html! {}) };
    let id = profile.summary.destination;
    let request = ListAnswers { destination: Some(id.to_string()), limit: Limit(LATEST), ..ListAnswers::default() };
    let latest = visit.ask(request).await?.items;
    let body = html! {
        dl.facts { @for (label, words) in folder.in_words() { dt { (label) } dd { (prose(visit, &words)) } } }
        (table(visit, &latest).markup("No answer was fetched."))
        div.buttons {
            (fetch("Fetch now", id).button(visit))
            (answer_forms::hand_in(DestinationId(id), None).button(visit))
            @if !latest.is_empty() { a href=(visit.link("/answers", &[("destination", &id.to_string())])) { "All answers" } }
        }
    };
    Ok(card("Answers", &body))
}

/// The card on the page of a job that has answers.
pub(super) async fn of_job(visit: &Visit<'_>, job: &JobSummary) -> Result<Html> {
    let Some(standing) = job.standing.as_ref().filter(|one| one.result.is_some() || one.unmatched_parts > 0) else {
        return Ok(html! {});
    };
    let answered = visit.ask(ListAnswersOfJob { job: job.job.to_string() }).await?;
    let row = |one: &AnswerPart| {
        [
            Cell::time(visit, one.fetched_at),
            Cell::link(&one.answer_name, &link(visit, one.answer)),
            Cell::text(&result_of_part(one)),
            Cell::text(&part_in_words(one)),
        ]
    };
    Ok(html! {
        section #answers.card {
            h2 { "Answers: " (standing.summary) }
            (Table::new(["Fetched", "File", "Result", "Match"], answered.answers.iter().chain(&answered.unmatched).map(row)).markup(""))
            @if let Some(answer) = standing.answer_with_differences.or(standing.unmatched_answer).or(standing.answer_with_notices) { div.buttons { (notices_button(visit, answer)) } }
        }
    })
}

fn notices_button(visit: &Visit<'_>, answer: uuid::Uuid) -> Html {
    html! {
        @if visit.may::<ListNotices>() {
            a.button href=(visit.link(&format!("/answers/{answer}/notices"), &[])) { "Show the records to review" }
        } @else { small { "You need the downloader role to review these records." } }
    }
}

pub(super) async fn notices(visit: &Visit<'_>, typed: &str) -> Result<Page> {
    let read =
        |limit, cursor| visit.ask(ListNotices { answer: typed.to_owned(), part: None, all: true, limit, cursor });
    let page = pages(visit, read).await?;
    let row = |one: &AnswerNotice| {
        let (subject, says) = notice_in_words(one);
        let job = one.job.zip(one.delivery_key.as_ref());
        [
            Cell::name(&subject),
            Cell::text(&says),
            Cell::text(one.reason.as_deref().unwrap_or_default()),
            job.map_or_else(|| Cell::text("not matched"), |(job, key)| Cell::link(key, &visit.job_link(job))),
        ]
    };
    let table = Table::new(["Row", "Result", "Reason", "Job"], page.items.iter().map(row));
    let body = html! {
        div.heading { h1 { "Records to review" } a.button href=(link(visit, typed)) { "Open the answer" } }
        p { "These records are notices, match no job, or were read differently after the reader changed. None of \
             that alone is a reason to resend a row. Dismiss the answer once you have dealt with them." }
        section.card { (table.markup("The answer has no such records.")) }
        (pager(visit, page.next.as_deref()))
    };
    Ok(Page::new("Records to review", body).with(table))
}
