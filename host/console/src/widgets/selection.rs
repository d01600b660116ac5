//! The bar of actions for the selected rows of a table. `assets/selection.js` keeps the selection, and puts it into the form.

use maud::{Html, html};

use super::form::Form;
use crate::visit::Visit;

/// An action on the selected jobs or rows.
pub struct BulkAction {
    pub form: Form,
    /// The request's field that takes their ids.
    pub field: &'static str,
}

/// The bar appears once a row is selected. It must be outside the parts of the page that refresh themselves.
pub fn bar(visit: &Visit<'_>, label: &str, actions: Vec<BulkAction>) -> Html {
    html! {
        div #selection role="region" aria-label=(label) hidden {
            b #selection-count role="status" {}
            @for BulkAction { form, field } in actions { (form.with(html! { p.faint data-selection=(field) {} }).button(visit)) }
            button #selection-clear.quiet type="button" { "Clear" }
        }
    }
}
