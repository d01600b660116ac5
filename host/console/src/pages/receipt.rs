//! The receipt of a delivery, as a page to print for the partner or an auditor.

use maud::{Html, html};
use waybill_api::requests::job_reads::ShowReceipt;
use waybill_operations::explain::DeliveryReceipt;

use crate::layout::Page;
use crate::visit::{Result, Visit};

pub(super) async fn page(visit: &Visit<'_>, typed: &str) -> Result<Page> {
    let receipt = visit.ask(ShowReceipt { job: typed.to_owned() }).await?;
    let body = html! {
        article.card.receipt {
            h1 { "Delivery receipt" }
            (sentence(&receipt))
            dl { @for (label, value) in receipt.details() { dt { (label) } dd { (value) } } }
            div.buttons {
                button.primary type="button" data-print { "Print" }
                a.button href=(visit.job_link(receipt.job)) { "Open the job" }
            }
        }
    };
    Ok(Page::new(format!("Receipt for {}", receipt.delivery_key), body))
}

/// The receipt's sentence. Its warnings are copied with it.
pub(super) fn sentence(receipt: &DeliveryReceipt) -> Html {
    html! {
        div.copyable {
            blockquote {
                span.headline { (receipt.sentence) }
                @for warning in &receipt.warnings { " " span.note.warn { (warning) } }
            }
            button type="button" data-copy aria-live="polite" { "Copy the receipt" }
        }
    }
}
