//! The home page (Today): what needs attention, followed by a row for each file that was or will be due on one day.

use jiff::ToSpan as _;
use jiff::civil::Date;
use maud::{Html, html};
use uuid::Uuid;
use waybill_api::requests::attention::{ShowAttention, ShowDay};
use waybill_api::requests::destinations::ShowDestination;
use waybill_api::requests::fields::{self, Limit};
use waybill_operations::attention::day::Day;
use waybill_operations::attention::states::{Badge, FileState, reason, tone_of_day};
use waybill_operations::explain::Mention;
use waybill_operations::text::words::counted;
use waybill_store::Timestamp;
use waybill_store::attention::days::DueFile;

use super::attention;
use crate::layout::Page;
use crate::visit::{Result, Visit};
use crate::widgets::chart::stacked;
use crate::widgets::days::{called, class, date, delivery, state_badge};
use crate::widgets::table::{Cell, Table, pager, pages};
use crate::widgets::text::prose;

pub(super) async fn page(visit: &Visit<'_>) -> Result<Page> {
    let read = |limit, cursor| {
        visit.ask(ShowDay {
            date: visit.parameter("date"),
            time_zone: Some(visit.preferences.zone.name().to_owned()),
            destination: visit.parameter("destination"),
            limit,
            cursor,
        })
    };
    if visit.parameter("format").is_some() {
        let as_page = async |limit, cursor| {
            let Day { files, next, .. } = read(limit, cursor).await?;
            Ok(fields::Page { items: files, next, understood: None })
        };
        return Ok(Page::new("Day", html! {}).with(download(visit, &pages(visit, as_page).await?.items)));
    }
    let (day, needs) = futures::try_join!(read(Limit(100), visit.parameter("cursor")), visit.ask(ShowAttention {}))?;
    let shown: Date = day.date.parse().unwrap_or_default();
    let today: Date = day.today.parse().unwrap_or_default();
    let title = match today.duration_until(shown).as_hours() / 24 {
        0 => "Today".to_owned(),
        -1 => "Yesterday".to_owned(),
        1 => "Tomorrow".to_owned(),
        _ => date(&day.date, "%A"),
    };
    let needs = match visit.parameter("destination") {
        Some(destination) => {
            attention::of_destination(needs, visit.ask(ShowDestination { destination }).await?.summary.destination)
        }
        None => needs,
    };
    // The page of another day only links to what needs attention now.
    let inbox = if shown == today {
        attention::card(visit, &needs).await?
    } else {
        html! {}
    };
    let items = attention::items(visit, &needs);
    let in_inbox: Vec<_> = items.iter().filter(|_| shown == today).filter_map(|item| item.about.job()).collect();
    let body = html! {
        div.heading {
            h1 { (title) " " span.faint.date { (date(&day.date, if title == date(&day.date, "%A") { "%-d %B %Y" } else { "%A %-d %B" })) } }
            (super::jobs::search_box(visit, &[]))
        }
        div #inbox data-live {
            @if day.held {
                p.note.warn { "The database was restored. A file that is not shown as delivered may have been \
                     delivered after the backup was taken. " a href=(visit.link("/system/database", &[])) { "See the affected jobs" } }
            } @else if items.is_empty() { p.card.all-well.good { "Nothing needs attention." } }
            @if shown != today && !items.is_empty() {
                a href=(visit.link("/", &[])) { (counted(items.len() as u64, "thing")) @if items.len() == 1 { " needs" } @else { " need" } " attention now" }
            }
            (inbox)
        }
        (other_days(visit, shown, today))
        div #day.stack data-live {
            section.card.day aria-label="The files of this day" {
                (summary(&day))
                @if !day.files.is_empty() { (table(visit, &day, &in_inbox).markup("")) }
            }
            @if !day.files.is_empty() { (pager(visit, day.next.as_deref())) }
        }
    };
    // Each tenant's day is read separately.
    Ok(Page::new(title, body).live(if visit.spans_tenants && visit.tenants.len() > 20 { 30 } else { 5 }))
}

fn other_days(visit: &Visit<'_>, shown: Date, today: Date) -> Html {
    let destination = visit.parameter("destination").unwrap_or_default();
    let link = |day: Date| {
        let date = if day == today { String::new() } else { day.to_string() };
        visit.link("/", &[("date", &date), ("destination", &destination)])
    };
    // The week that ends tomorrow, unless the day that is shown lies outside it.
    let is_near = (today.saturating_sub(4.days())..=today).contains(&shown);
    let last = if is_near { today } else { shown }.saturating_add(1.day());
    html! {
        div.heading {
            nav.tabs.week aria-label="Days" {
                @for day in (0..7).rev().map(|ago| last.saturating_sub(ago.days())) {
                    a href=(link(day)) aria-current=[(day == shown).then_some("date")] { @if day == today { "Today" } @else { (day.strftime("%a %-d")) } }
                }
            }
            form.buttons action="/" {
                @if !destination.is_empty() { a href=(visit.link("/", &[("date", &shown.to_string())])) { "Show all partners" } input type="hidden" name="destination" value=(destination); }
                input type="date" name="date" value=(shown) required aria-label="Another day";
                input type="hidden" name="tenant" value=[visit.named_tenant()];
                button { "Show" }
            }
        }
    }
}

fn summary(day: &Day) -> Html {
    // In the order of the headline: what went wrong, what is delivered, and then the rest.
    let mut counts = Vec::from_iter(&day.counts);
    counts.sort_by_key(|(state, _)| (!state.needs_person(), **state != FileState::Delivered, Badge::of(**state).tone));
    html! {
        section #summary.(class(tone_of_day(&day.counts))) aria-label="How the day went" {
            h2 { span role="status" { (day.headline) } }
            (stacked(counts.iter().map(|(state, count)| (class(Badge::of(**state).tone), u64::from(**count)))))
        }
    }
}

/// The table of the day's files. For the jobs `in_inbox`, the cause is already shown further up on the page.
fn table(visit: &Visit<'_>, day: &Day, in_inbox: &[Uuid]) -> Table {
    let zone = &visit.preferences.zone;
    // A time on another day than the page's has its date.
    let clock = |at: Timestamp| {
        let local = zone.at(at.0);
        let format = if local.date().to_string() == day.date { "%R" } else { "%-d %b %R" };
        html! { time datetime=(zone.rfc_3339(at.0)) title=(local.strftime("%A %-d %B %Y, %T %Z")) { (local.strftime(format)) } }
    };
    let row = |file: &DueFile| {
        let tenant = visit.spans_tenants.then(|| format!("tenant {}", visit.tenant_name(file.tenant)));
        let below = file.label().into_iter().chain(tenant).collect::<Vec<_>>().join(" · ");
        let visit = &visit.within(file.tenant);
        let deadline = file.deadline.filter(|deadline| *deadline != file.due_at);
        let was_late = file.delivered_at.zip(file.deadline).is_some_and(|(delivered, deadline)| delivered > deadline);
        let is_told = file.job.is_some_and(|job| in_inbox.contains(&job));
        let state = html! {
            (state_badge(Badge::of_file(file)))
            @if let Some(why) = reason(file.state, file.why.as_deref()).filter(|_| !is_told) { small { (prose(&visit.mentioning(Mention::of_standing(file.standing.as_ref()).chain(Mention::in_warning(&why))), &why)) } }
            @if let Some(standing) = file.standing.as_ref().filter(|_| file.state == FileState::Delivered) { small { (standing.summary) } }
        };
        let what = match file.job.zip(file.delivery_key.as_ref()) {
            Some((job, key)) => {
                let name = called(visit, key, file.created_at.unwrap_or(file.due_at));
                delivery(visit, job, &file.destination_name, &name, &below)
            }
            None => {
                html! { a.delivery href=(visit.destination_link(file.destination)) title=[&file.why] { b { (file.destination_name) } } small { (below) } }
            }
        };
        [
            Cell::new(
                "",
                html! { (clock(file.due_at)) @if let Some(deadline) = deadline { small { "by " (clock(deadline)) } } },
            ),
            Cell::new("", what),
            Cell::new("", state),
            Cell::number(file.rows),
            Cell::new(
                "",
                html! { @if let Some(at) = file.delivered_at { (clock(at)) @if was_late { " " span.badge.warn { "late" } } } },
            ),
        ]
    };
    Table::new(["Due", "Delivery", "State", "Rows", "Delivered"], day.files.iter().map(row))
}

fn download(visit: &Visit<'_>, files: &[DueFile]) -> Table {
    let row = |file: &DueFile| {
        let text = |text: &Option<String>| Cell::text(text.as_deref().unwrap_or_default());
        [
            Cell::time(visit, file.due_at),
            Cell::text(&file.destination_name),
            text(&file.delivery_key),
            text(&file.file),
            Cell::text(Badge::of_file(file).word),
            Cell::time(visit, file.delivered_at),
            Cell::number(file.rows),
            text(&reason(file.state, file.why.as_deref())),
            Cell::text(file.standing.as_ref().map_or("", |standing| &standing.summary)),
            Cell::text(&visit.tenant_name(file.tenant)),
        ]
    };
    Table::new(
        ["Due", "Destination", "Delivery key", "File", "State", "Delivered", "Rows", "Reason", "Answer", "Tenant"],
        files.iter().map(row),
    )
}
