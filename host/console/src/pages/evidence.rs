//! The evidence for a delivery: the expected file beside what was under its name before and after the upload, and who
//! observed each.

use maud::{Html, html};
use waybill_api::requests::job_reads::{JobHistory, RecordedEvent};
use waybill_rules::job::evidence::{Answer, Evidence};
use waybill_rules::job::evidence_codes;
use waybill_rules::job::facts::{Found, Listing};
use waybill_rules::zone::Zone;

use crate::visit::Visit;
use crate::widgets::text::{number, prose, times};

pub(super) fn section(visit: &Visit<'_>, history: &JobHistory, zone: Option<&Zone>) -> Html {
    let Some(authorized) = history.events.iter().find(|event| event.kind == "DeliveryAuthorized") else {
        return html! { p.empty { "There is no record that this job started an upload, so there is nothing to compare." } };
    };
    let read = |event: &RecordedEvent| evidence_codes::from_stored(event.detail.clone()?).ok();
    let all: Vec<_> = history.events.iter().filter_map(|event| Some((event, read(event)?))).collect();
    let baseline =
        all.iter().find_map(
            |(event, evidence)| {
                if let Evidence::Baseline { look, .. } = evidence { Some((*event, look)) } else { None }
            },
        );
    let found = all.iter().rev().find_map(|(event, evidence)| Some((*event, evidence.look()?.look.as_ref()?)));
    let witness = |event: &RecordedEvent| html! { small { (event.observed_by.as_deref().or(event.worker.as_deref()).unwrap_or_default()) br; (times(visit, event.recorded_at, zone)) } };
    let job = &history.job;
    html! {
        div.compare {
            div {
                h3 { "Expected" small { "The file that we prepared" } }
                dl {
                    dt { "Name" } dd { code { (job.file.as_deref().unwrap_or_default()) } }
                    dt { "Bytes" } dd { (job.bytes.map_or_default(number)) }
                    dt { "SHA-256" } dd { code { (job.sha256.as_deref().unwrap_or_default()) } }
                }
                (witness(authorized))
            }
            @for (name, meaning, seen) in [("Before", "On the partner's server before sending", baseline), ("After", "On the partner's server after sending. Repeat checks with the same result are not listed.", found)] {
                div {
                    h3 { (name) small { (meaning) } }
                    @if let Some((event, look)) = seen { (listing(look, history)) (witness(event)) } @else { p { "No check is recorded." } }
                }
            }
        }
        ul.rows {
            @for (event, evidence) in &all {
                @if let Evidence::Publish { answer, .. } = evidence {
                    li { div {
                        b { "The server " }
                        @match answer {
                            Answer::Acknowledged => "acknowledged the request to publish.",
                            Answer::Refused { text, .. } => { "refused the request to publish: " (text) }
                            Answer::Unanswered { why } => { "did not answer the request to publish: " (why) }
                        }
                        small { (times(visit, event.recorded_at, zone)) }
                    } }
                }
            }
            @if let Some(answer) = &job.answer { li { div { b { "The partner: " } (prose(visit, &answer.in_few_words())) } } }
            @for line in history.told.iter().filter(|line| ["Reconciled", "Corrected"].contains(&line.kind.as_str())) {
                li { div { (prose(visit, &line.text)) small { (times(visit, line.at, zone)) } } }
            }
        }
    }
}

fn listing(look: &Listing, history: &JobHistory) -> Html {
    let mark =
        |same: bool| html! { " " @if same { span.badge.good { "same" } } @else { span.badge.bad { "differs" } } };
    html! {
        @match &look.found {
            Found::Absent if look.vanished_on_read() => { p { "The file was there, and vanished when Waybill read it back." } }
            Found::Absent => { p { "No file." } }
            Found::NotVisible { why } => { p { "The server does not show it: " (why) } }
            Found::Unknown { why } => { p { "The check failed: " (why) } }
            Found::Present(entry) => { dl {
                dt { "Name" } dd { code { (look.at) } }
                dt { "Bytes" } dd { @if let Some(bytes) = entry.bytes { (number(bytes)) (mark(entry.bytes == history.job.bytes)) } @else { "not shown" } }
                dt { "SHA-256" } dd { @if let Some(digest) = look.sha256 { code { (digest) } (mark(Some(digest.to_string()) == history.job.sha256)) } @else { span.badge.idle { "not read" } small { "Waybill did not download the file to verify it. The \
                     file was too large, the partner collects files \
                     immediately, or a download was not needed or allowed." } } }
            } }
        }
    }
}
