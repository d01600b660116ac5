//! The newest jobs and the partners of all tenants that the visitor may see.

use maud::html;
use uuid::Uuid;
use waybill_api::requests::attention::ShowAttention;
use waybill_api::requests::destinations::ListDestinations;
use waybill_api::requests::fields::Limit;
use waybill_api::requests::job_reads::ListJobs;
use waybill_operations::attention::states::Badge;

use super::{attention, partners};
use crate::layout::Page;
use crate::visit::{Result, Visit};
use crate::widgets::card;
use crate::widgets::days::{called, state_badge};
use crate::widgets::table::{Cell, Table};

pub(super) async fn page(visit: &Visit<'_>) -> Result<Page> {
    let (time_zone, search) = (Some(visit.preferences.zone.name().to_owned()), visit.parameter("q"));
    let (jobs, destinations, needs) = futures::try_join!(
        visit.ask(ListJobs { search: search.clone(), time_zone, limit: Limit(25), ..ListJobs::default() }),
        visit.ask(ListDestinations::default()),
        visit.ask(ShowAttention {})
    )?;
    let items = attention::items(visit, &needs);
    let tenant = |id: Uuid| Cell::link(&visit.tenant_name(id), &format!("/?tenant={id}"));
    let job_rows = jobs.items.iter().map(|job| {
        let name = called(visit, &job.delivery_key, job.original_created_at.unwrap_or(job.created_at));
        [
            Cell::link(
                &format!("{}, {name}", job.destination_name),
                &format!("/jobs/{}?tenant={}", job.job, job.tenant),
            ),
            tenant(job.tenant),
            Cell::new("", state_badge(Badge::of_job(job))),
            Cell::recent(visit, Some(job.created_at)),
        ]
    });
    let partner_rows = destinations.iter().map(|one| {
        let link = format!("/partners/{}?tenant={}", one.destination, one.tenant);
        [
            Cell::link(&one.name, &link),
            tenant(one.tenant),
            Cell::new("", partners::state(&visit.within(one.tenant), one, &items)),
        ]
    });
    let body = html! {
        div.heading {
            h1 { "All tenants" }
            (super::jobs::search_box(visit, &[]))
        }
        (card("Newest jobs", &html! {
            (Table::new(["Delivery", "Tenant", "State", "Created"], job_rows).markup("No job was found."))
            @if jobs.next.is_some() { p.faint { "There are more. Narrow the search, or choose a tenant." } }
            @if let Some(search) = search.as_ref().filter(|_| jobs.items.is_empty()) {
                p.faint { "To find a row by its key, search in its tenant." }
                (super::jobs::elsewhere(visit, search, &destinations))
            }
        }))
        div #partners { (card("Partners", &Table::new(["Partner", "Tenant", "State"], partner_rows).markup("No partner is in use."))) }
    };
    Ok(Page::new("All tenants", body))
}
