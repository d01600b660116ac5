//! Renders an action as a form: its consequences, the fields that the person must fill in, and a place for the result.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use maud::{Html, html};
use serde_json::Value;
use waybill_api::{Operation, Route};
use waybill_operations::Refusal;
use waybill_rules::access::AccessRole;

use super::text::prose;
use crate::visit::Visit;

pub struct Form {
    route: Route,
    title: String,
    subject: String,
    known: Value,
    consequence: String,
    fields: Vec<Html>,
    /// Why this visitor cannot send it, although the route's role allows that.
    barred: Option<&'static str>,
    is_sent_on_opening: bool,
}

impl Form {
    /// `known` holds the request's fields that the page fills in, without asking the person.
    pub fn new<O: Operation>(title: &str, known: Value) -> Self {
        Self {
            route: O::ROUTE,
            title: title.to_owned(),
            subject: String::new(),
            known,
            consequence: String::new(),
            fields: Vec::new(),
            barred: None,
            is_sent_on_opening: false,
        }
    }

    pub fn means(self, consequence: &str) -> Self {
        Self { consequence: consequence.to_owned(), ..self }
    }

    pub fn titled(self, title: &str) -> Self {
        Self { title: title.to_owned(), ..self }
    }

    /// Names the subject in the dialog, for a page that has the same button for several.
    pub fn about(self, subject: &str) -> Self {
        Self { subject: subject.to_owned(), ..self }
    }

    pub fn barred(self, why: Option<&'static str>) -> Self {
        Self { barred: why, ..self }
    }

    /// For a request that the route's other role cannot send.
    pub fn needing(mut self, role: AccessRole) -> Self {
        (self.route.role, self.route.other_role) = (role, None);
        self
    }

    /// For a request that only reads: the click that opens the dialog also sends it.
    pub fn sent_on_opening(self) -> Self {
        Self { is_sent_on_opening: true, ..self }
    }

    pub fn with(mut self, field: Html) -> Self {
        self.fields.push(field);
        self
    }

    pub fn required(self, name: &str, label: &str, hint: &str) -> Self {
        self.with(html! { label { (label) input name=(name) required title="Must not be blank" pattern=r".*\S.*"; small { (hint) } } })
    }

    pub fn reason(self) -> Self {
        self.required("reason", "Reason", "It is recorded with your name.")
    }

    /// A button that opens the form. Its id changes with the action's content, so that the script can tell that an open
    /// form is outdated.
    pub fn button(&self, visit: &Visit<'_>) -> Html {
        let id = BuildHasherDefault::<DefaultHasher>::default().hash_one((
            self.route.name,
            self.known.to_string(),
            &self.consequence,
        ));
        html! {
            @if let Some(why) = self.obstacle(visit) {
                div.action { button disabled { (self.title) } small { (why) } }
            } @else {
                div.action {
                    button id={ "action-" (id) } data-open aria-haspopup="dialog" { (self.title) "…" }
                    div hidden { h2 { (self.title) @if !self.subject.is_empty() { small { (self.subject) } } } (self.inline(visit)) }
                }
            }
        }
    }

    /// False if the visitor would get a disabled button.
    pub fn is_allowed(&self, visit: &Visit<'_>) -> bool {
        self.obstacle(visit).is_none()
    }

    pub fn inline(&self, visit: &Visit<'_>) -> Html {
        html! {
            form method="post" action=(visit.link(&format!("/actions/{}", self.route.name), &[])) data-action data-on-opening[self.is_sent_on_opening] autocomplete="off" {
                input type="hidden" name="known" value=(self.known);
                div.fields { @if !self.consequence.is_empty() { p { (prose(visit, &self.consequence)) } } @for field in &self.fields { (field) }
                    @if self.route.has_preview() && self.route.path_fields().all(|name| self.known.get(name).is_some()) { div.plan role="status" {} }
                }
                div.answer role="status" {}
                div.buttons {
                    button.primary disabled[self.obstacle(visit).is_some()] { (self.title) }
                    button type="button" data-close { "Close" }
                    @if let Some(why) = self.obstacle(visit) { small { (why) } }
                }
            }
        }
    }

    fn obstacle(&self, visit: &Visit<'_>) -> Option<String> {
        let Some(refused) = visit.obstacle(&self.route) else { return self.barred.map(str::to_owned) };
        Some(match Refusal::from(refused).code.as_str() {
            "ReadOnly" => "This host is read-only.".to_owned(),
            "CorrectionsOff" => "Turned off on this host by the [http] corrections setting.".to_owned(),
            _ => self.barred.map_or_else(|| format!("Needs the role {}.", self.route.roles()), str::to_owned),
        })
    }
}

pub fn check(name: &str, label: &str) -> Html {
    html! { label.check { input type="checkbox" name=(name); (label) } }
}

pub fn optional(name: &str, kind: &str, label: &str, hint: &str) -> Html {
    html! { label { span { (label) " " span.faint { "(optional)" } } input name=(name) type=(kind); small { (hint) } } }
}
