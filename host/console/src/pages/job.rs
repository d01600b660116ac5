//! The page of one job: its figures, one headline, the last decision of a person, and its rows. The rest is collapsed.

use maud::{Html, html};
use waybill_api::requests::destinations::{ListDestinations, ShowDestination};
use waybill_api::requests::job_reads::{DownloadHistory, ExplainJob, JobHistory, ListJobs};
use waybill_operations::answers::standing;
use waybill_operations::attention::states::{Badge, Tone};
use waybill_operations::destinations::destination_profile::DestinationProfile;
use waybill_operations::explain::{DeliveryReceipt, Line, Story, note_on_total};
use waybill_operations::jobs::JobSummary;
use waybill_operations::text::figures::Figure;
use waybill_operations::text::words::counted;
use waybill_operations::text::{decisions, row_words, titles};
use waybill_rules::zone::Zone;
use waybill_store::decisions::Decision;
use waybill_store::rows::figures::RefusalFigure;

use super::job_actions::{self, Actions};
use super::{answers, approval, audit, evidence, figures, job_steps, kept_files, receipt, row_list, row_table};
use crate::layout::Page;
use crate::visit::{Result, Visit};
use crate::widgets::days::{class, state_badge};
use crate::widgets::table::{Cell, Table};
use crate::widgets::text::{number, prose, recent, times};
use crate::widgets::{card, copyable};

pub(super) async fn page(visit: &Visit<'_>, typed: &str) -> Result<Page> {
    let (history, story) = futures::try_join!(
        visit.ask(DownloadHistory { job: typed.to_owned() }),
        visit.ask(ExplainJob { job: typed.to_owned() })
    )?;
    let (visit, job) = (&visit.mentioning(story.mentions.clone()), &history.job);
    let (destination, family) = futures::try_join!(
        visit.ask(ShowDestination { destination: job.destination.to_string() }),
        visit.ask(ListJobs { delivery_key: Some(job.delivery_key.clone()), ..ListJobs::default() }),
    )?;
    let destinations =
        if job.status == "Queued" { visit.ask(ListDestinations { retired: false }).await? } else { Vec::new() };
    let actions = Actions { visit, job, story: &story, destinations: &destinations };
    let answers = answers::of_job(visit, job).await?;
    let to_approve = approval::cards(visit, job, &actions.recommended()).await;
    let rows = row_list::card(visit, job).await;
    let zone = destination.zone();
    let (badge, name) = (Badge::of_job(job), super::jobs::name_of(visit, job));
    let body = html! {
        div #job.stack data-live {
            div.opening {
                h1 {
                    a.plain href=(visit.destination_link(job.destination)) { (destination.summary.name) } ", " (name) " "
                    span role="status" { (state_badge(badge)) }
                }
                (figure(job))
            }
            (figures::of_job(visit, &story))
            (to_approve)
            (verdict(visit, &story, &actions, badge.tone))
            (rows)
            (job_steps::line(visit, job, &story, &destination))
            div.columns.wide-first {
                div.stack {
                    (answers)
                    (kept_files::card(visit, job))
                    div.card.folds {
                        (folded("actions", "Other actions", &html! {
                            @if let Some(looks) = &story.later_looks { p.faint { (prose(visit, &looks.text)) } }
                            (actions.others())
                            @if matches!(job.status.as_str(), "Completed" | "OutcomeUnknown") {
                                div.buttons { (super::answer_forms::record_for_job(job.job).button(visit)) }
                            }
                        }))
                        (folded("words", "What you can tell the partner", &html! {
                            @if let Some(receipt) = &story.receipt { (receipt::sentence(receipt)) }
                            (to_the_partner(visit, &story.to_the_partner))
                        }))
                        (folded("evidence", "Evidence", &html! {
                            p { (prose(visit, &story.status)) }
                            (evidence::section(visit, &history, zone.as_ref()))
                        }))
                        (folded("timeline", "Timeline", &timeline(visit, &story.history, zone.as_ref())))
                        (folded("requests", "Audit log", &requests(visit, &history)))
                        (folded("technical", "Technical details", &html! {
                            (technical_details(visit, job, &story))
                            h3 { "Events" }
                            (timeline(visit, &story.timeline, zone.as_ref()))
                        }))
                    }
                }
                div.stack {
                    div.details { (card("Details", &details(visit, job, &story, &destination))) }
                    @if family.items.len() > 1 { (card("Jobs for this delivery", &html! { ul.rows { @for other in family.items.iter().rev() { li {
                        div { a href=(visit.job_link(other.job)) { @if other.replaces.is_some() { "Retry" } @else { "Original" } } @if other.job == job.job { " (this one)" } }
                        (state_badge(Badge::of_job(other)))
                    } } } })) }
                }
            }
        }
        @if job.keyed_rows.is_some() { (row_table::bar(visit)) }
    };
    Ok(Page::new(format!("{}, {name}", destination.summary.name), body).live(2))
}

/// The delivery's key figure: its amount, or else its row count, or else its size.
fn figure(job: &JobSummary) -> Html {
    let amount = job.keyed_rows.as_ref().and_then(|rows| row_words::total(&rows.sums));
    let kept = job.kept_files.last();
    let (rows, file) = match job.set.as_ref().filter(|set| set.job == job.job) {
        Some(set) => (
            job.kept_files.iter().filter_map(|file| file.rows).reduce(u64::saturating_add),
            Some(counted(set.files as u64, "file")),
        ),
        None => (job.rows.or(kept.and_then(|file| file.rows)), job.file.clone().or(kept.map(|file| file.name.clone()))),
    };
    let file = file.filter(|name| !titles::has_generated_key(name, &job.delivery_key));
    let bytes = job.bytes.or(kept.map(|file| file.bytes)).map(|bytes| counted(bytes, "byte"));
    let mut facts = amount.into_iter().chain(rows.map(|rows| counted(rows, "row")).or(bytes)).chain(file);
    html! { @if let Some(first) = facts.next() {
        p.figure { b { (first) } " " span.faint { (facts.collect::<Vec<_>>().join(" · ")) } }
    } }
}

/// The headline with its notes, the last decision and the recommended action. The colour only repeats the words.
fn verdict(visit: &Visit<'_>, story: &Story, actions: &Actions<'_>, tone: Tone) -> Html {
    let receipt = story.receipt.as_ref().filter(|receipt| receipt.sentence == story.headline);
    let delivered = receipt.map(DeliveryReceipt::without_path);
    let refusal = receipt.and_then(|receipt| refusal_of_rows(story, &receipt.destination_name));
    let has_figures = figures::are_shown(story);
    // These notes say what the figures, the steps and the details of the page say already.
    let shown_elsewhere = [
        story.standing.as_ref().filter(|_| has_figures).and_then(standing::remark_on_refusals),
        receipt.and_then(|one| one.approved_by.as_ref()).map(|person| format!("{person} approved it.")),
        receipt.and_then(|one| one.reference.as_ref()).map(|reference| format!("Its reference is {reference}.")),
        (story.keyed_rows.as_ref().filter(|rows| has_figures || rows.sums.len() == 1))
            .and_then(|rows| note_on_total(rows, story.standing.as_ref())),
    ];
    let is_repeated = |note: &&String| shown_elsewhere.iter().flatten().any(|shown| shown == *note);
    let is_told = |decision: &&Decision| {
        let mut texts = story.notes.iter().chain([&story.headline]);
        decision
            .reason
            .as_ref()
            .is_some_and(|reason| texts.any(|text| text.contains(reason) && text.contains(&decision.by)))
    };
    html! {
        section #verdict.card.verdict.(class(tone)) aria-label="What happened" {
            p.headline { (refusal.as_ref().or(delivered.as_ref()).unwrap_or(&story.headline)) }
            div.notes {
                @if let Some(warning) = story.warning.as_ref().filter(|_| actions.job.comparison.is_none()) { p.note.warn { (prose(visit, warning)) } }
                @for note in story.notes.iter().filter(|note| !is_repeated(note)) {
                    p.note[is_warning(receipt, note)].warn[is_warning(receipt, note)] { (prose(visit, note)) }
                }
            }
            @if let Some(decision) = story.last_decision.as_ref().filter(|one| !is_told(one)) {
                p.decision { (decisions::in_words(decision)) " " span.faint { (recent(visit, decision.at)) } }
            }
            @if let Some(result) = &story.check_result { p.note.idle role="status" { (prose(visit, result)) } }
            @if let Some(receipt) = &story.receipt {
                p { a href=(visit.link(&format!("/jobs/{}/receipt", receipt.job), &[])) { "Print the receipt" } }
            }
            @if actions.job.comparison.is_none() { (actions.recommended()) }
            (actions.if_lost())
        }
    }
}

fn is_warning(receipt: Option<&DeliveryReceipt>, note: &String) -> bool {
    receipt.is_some_and(|receipt| receipt.warnings.contains(note))
}

/// The headline while refused rows await a decision. That the file was delivered matters less then.
fn refusal_of_rows(story: &Story, partner: &str) -> Option<String> {
    let standing = story.standing.as_ref().filter(|one| one.needs_person && one.can_decide_by_row())?;
    let rows = |figure| Figure::of_refusals(&story.refusals, figure).rows;
    let open = rows(RefusalFigure::Open)?.checked_sub(rows(RefusalFigure::Unsent)?).filter(|rows| *rows > 0)?;
    let need = if open == 1 { "needs" } else { "need" };
    Some(format!("{} that {partner} {} {need} a decision.", counted(open, "row"), standing.refused_or_returned()))
}

/// A part that shows only its title until it is opened. Its id keeps it open when the page is refreshed.
fn folded(id: &str, title: &str, body: &Html) -> Html {
    html! { details id=(id) { summary { (title) } div.stack { (body) } } }
}

/// Shows advice that contains a text for the partner. Only the part between the quotes is meant for them, so only that
/// part can be copied.
fn to_the_partner(visit: &Visit<'_>, text: &str) -> Html {
    let Some((before, (words, after))) =
        text.split_once('"').and_then(|(before, rest)| Some((before, rest.rsplit_once('"')?)))
    else {
        return html! { p { (prose(visit, text)) } };
    };
    html! { p { (prose(visit, before)) } (copyable(words)) p { (prose(visit, after)) } }
}

fn details(visit: &Visit<'_>, job: &JobSummary, story: &Story, destination: &DestinationProfile) -> Html {
    let delivered =
        story.receipt.as_ref().filter(|receipt| receipt.job == job.job).and_then(|receipt| receipt.delivered_at);
    html! {
        dl {
            dt { "Delivery key" } dd { code { (job.delivery_key) } }
            dt { "Partner" } dd { (destination.summary.partner) }
            @if let Some(file) = &job.file { dt { "File" } dd { code { (file) } } }
            @if let Some(reference) = story.receipt.as_ref().and_then(|one| one.reference.as_ref()) { dt { "Reference" } dd { code { (reference) } } }
            @for (name, value) in &job.reply_fields { dt { "Their " (name) } dd { code { (value) } } }
            @if let Some(name) = &job.uploaded_as { dt { "Uploaded as" } dd { code { (name) } } }
            @if let Some(rows) = job.rows { dt { "Rows" } dd { (number(rows)) } }
            @if let Some(serial) = job.serial { dt { "Serial number" } dd { (serial) } }
            @for (name, at) in [("Created", Some(job.created_at)), ("Delivered", delivered), ("Not before", job.not_before), ("Deadline", job.deadline), ("Not after", job.not_after)] {
                @if let Some(at) = at { dt { (name) } dd { (times(visit, at, destination.zone().as_ref())) } }
            }
            @if let Some(differs) = job.differs_from_earlier { dt { "Content" } dd { @if differs { "differs from the earlier file" } @else { "the same as the earlier file" } } }
            @if let Some(set) = job.set.as_ref().filter(|set| set.job != job.job) { dt { "Set" } dd { a href=(visit.job_link(set.job)) { (set.delivered) " of " (set.files) " delivered" } } }
            @if let Some(run) = job.piece_of { dt { "Piece of" } dd { a href=(visit.job_link(run)) { "its run" } } }
            @if let Some(pieces) = &job.pieces { dt { "Pieces" } dd { a href=(visit.link("/jobs", &[("q", &format!("{}-p", job.delivery_key))])) { (pieces.in_short()) } } }
            @if let Some(first) = job.resends { dt { "Resend of" } dd { a href=(visit.job_link(first)) { "the first delivery" } } }
            @for (number, resend) in (1..).zip(&job.resent_by) { dt { "Sent again" } dd { a href=(visit.job_link(resend)) { "resend " (number) } } }
            dt { "Created by" } dd { (job.created_by) }
        }
    }
}

fn technical_details(visit: &Visit<'_>, job: &JobSummary, story: &Story) -> Html {
    let receipt = story.receipt.as_ref().filter(|receipt| receipt.job == job.job);
    html! {
        dl {
            @if let Some(server) = receipt.and_then(|one| one.server.as_ref()) { dt { "Server" } dd { code { (server) } } }
            @if let Some(path) = receipt.and_then(|one| one.path.as_ref()) { dt { "Path" } dd { code { (path) } } }
            @if let Some(sha256) = receipt.and_then(|one| one.sha256.as_ref()).filter(|_| job.kept_files.is_empty()) {
                dt { "SHA-256" } dd { code.checksum { (sha256) } }
            }
            @for file in &job.kept_files {
                dt { "SHA-256" } dd { code.checksum { (file.sha256) } @if job.kept_files.len() > 1 { small { (file.name) } } }
            }
            @for line in job_actions::scope_lines(job) { dt { "Parameter" } dd { code { (line) } } }
            dt { "Attempts" } dd { (job.attempts) }
            dt { "Job id" } dd { a href=(visit.job_link(job.job)) { code { (job.job) } } }
        }
        a href=(visit.link(&format!("/v1/jobs/{}/history", job.job), &[])) { "Download the full history" }
    }
}

fn timeline(visit: &Visit<'_>, lines: &[Line], zone: Option<&Zone>) -> Html {
    html! {
        ol.timeline {
            @for (index, line) in lines.iter().enumerate() {
                li.person[(line.attempt.is_none() && line.kind != "Answered") || ["Reconciled", "Corrected"].contains(&line.kind.as_str())] {
                    @if line.kind == "Claimed" { h3 { "Attempt " (1 + lines.iter().take(index).filter(|line| line.kind == "Claimed").count()) } }
                    small { (times(visit, line.at, zone)) }
                    (prose(visit, &line.text))
                }
            }
        }
    }
}

fn requests(visit: &Visit<'_>, history: &JobHistory) -> Html {
    let rows = history.requests.iter().map(|one| {
        [
            Cell::time(visit, one.recorded_at),
            Cell::text(&one.actor),
            audit::action(&one.action),
            Cell::text(one.reason.as_deref().unwrap_or_default()),
            audit::outcome(one.outcome.as_deref()),
        ]
    });
    Table::new(["When", "Who", "Request", "Reason", "Result"], rows)
        .markup("The audit log has no entries for this job.")
}
