//! The HTML layout around every page, and the static files that it loads.

use maud::{DOCTYPE, Html, html};
use waybill_api::requests::{audit, installation, job_changes, overview, row_lists};

use crate::shown;
use crate::visit::Visit;
use crate::widgets::table::Table;

pub(crate) struct Page {
    pub title: String,
    pub body: Html,
    /// How often the page's parts that are marked `data-live` are reloaded.
    pub refresh_seconds: Option<u8>,
    /// What `format=csv` downloads.
    pub table: Option<Table>,
    /// A finished download, in place of the page. The title is its name.
    pub csv: Option<String>,
}

impl Page {
    pub fn new(title: impl Into<String>, body: Html) -> Self {
        Self { title: title.into(), body, refresh_seconds: None, table: None, csv: None }
    }

    pub fn live(self, seconds: u8) -> Self {
        Self { refresh_seconds: Some(seconds), ..self }
    }

    pub fn with(self, table: Table) -> Self {
        Self { table: Some(table), ..self }
    }
}

/// The media type and content of a static file.
pub fn asset(name: &str) -> Option<(&'static str, &'static str)> {
    Some(match name {
        "style.css" => (
            "text/css",
            concat!(
                include_str!("../assets/base.css"),
                include_str!("../assets/widgets.css"),
                include_str!("../assets/day.css"),
                include_str!("../assets/job.css"),
                include_str!("../assets/partner.css"),
                include_str!("../assets/totals.css"),
                include_str!("../assets/lists.css")
            ),
        ),
        "console.js" => ("text/javascript", include_str!("../assets/console.js")),
        "search.js" => ("text/javascript", include_str!("../assets/search.js")),
        "selection.js" => ("text/javascript", include_str!("../assets/selection.js")),
        "times.js" => ("text/javascript", include_str!("../assets/times.js")),
        "icon.svg" => ("image/svg+xml", include_str!("../assets/icon.svg")),
        "idiomorph.js" => ("text/javascript", include_str!("../vendor/idiomorph.min.js")),
        _ => return None,
    })
}

/// A page for somebody who may not be signed in.
pub fn plain_page(title: &str, body: &Html) -> String {
    document(title, None, &html! { header.bar { (brand("/")) } main.narrow { h1 { (title) } (body) } })
}

pub(crate) fn framed(visit: &Visit<'_>, path: &str, page: &Page) -> String {
    let sections = [
        ("/", "Today", "t", true),
        (visit.jobs_path(), "Jobs", "j", true),
        ("/rows", "Rows", "r", visit.may::<row_lists::ListRefusedRows>()),
        ("/partners", "Partners", "p", true),
        ("/charts", "Charts", "c", visit.may::<overview::ShowStatistics>()),
        ("/audit", "Audit", "a", visit.may::<audit::ReadAudit>()),
        ("/system", "System", "s", visit.may::<installation::ListHosts>()),
        ("/new", "New job", "n", visit.may::<job_changes::CreateJob>()),
    ];
    let address = |to: &str| match to {
        "/partners" if visit.spans_tenants => "/tenants#partners".to_owned(),
        _ => visit.link(to, &[]),
    };
    let body = html! {
        a.skip href="#main" { "Skip to the content" }
        header.bar {
            (brand("/"))
            nav aria-label="Sections" {
                @for (to, name, key, _) in sections.iter().filter(|section| section.3) {
                    a href=(address(to)) data-key=(key) aria-current=[(path.split('/').nth(1) == to.get(1..)).then_some("page")] { (name) }
                }
            }
            @if let Some(tenant) = visit.tenant.filter(|_| visit.tenants.len() > 1) {
                details.menu {
                    summary { @if visit.spans_tenants { "All tenants" } @else { "Tenant: " (visit.tenant_name(tenant)) } }
                    div { a href="/" { "All tenants" } @for one in visit.tenants.iter() { a href={ "/" (path.split('/').nth(1).filter(|page| *page != "tenants").unwrap_or_default()) "?tenant=" (one.tenant) } { (visit.tenant_name(one.tenant)) } } }
                }
            }
            @if let Some(seconds) = page.refresh_seconds { button #live.quiet data-seconds=(seconds) { "Pause updates" } }
            details.menu {
                summary { (visit.caller.name) }
                div {
                    button #theme.quiet { "Dark or light" }
                    a href="/v1/docs" { "HTTP API" }
                    form method="post" action="/logout" { button.quiet { "Sign out" } }
                }
            }
        }
        main #main tabindex="-1" {
            noscript { p.note.warn { "Without JavaScript you can read everything, but change nothing." } }
            p #stale.note.warn role="status" {}
            (page.body)
        }
        footer {
            span #zone data-live { "Times are in " (visit.preferences.zone.name()) "." }
            span { kbd { "/" } " to search. " kbd { "g" } " then a section's first letter to open it." }
        }
        dialog aria-label="Action" {}
    };
    document(&page.title, visit.preferences.theme.as_deref(), &body)
}

fn brand(to: &str) -> Html {
    html! { a.brand href=(to) { img src="/assets/icon.svg" alt="" width="24" height="24"; "Waybill" } }
}

fn document(title: &str, theme: Option<&str>, body: &Html) -> String {
    let page = html! {
        (DOCTYPE)
        html lang="en" data-theme=[theme] {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                title { (title) " · Waybill" }
                link rel="icon" href="/assets/icon.svg";
                link rel="stylesheet" href="/assets/style.css";
                script defer src="/assets/idiomorph.js" {}
                script type="module" src="/assets/console.js" {}
            }
            body { (body) }
        }
    };
    shown::page(&page.into_string())
}
