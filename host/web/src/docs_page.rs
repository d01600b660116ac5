//! Renders the OpenAPI document as an HTML page that needs no script and no external resources.

use std::sync::Arc;

use axum::extract::State;
use axum::http::HeaderMap;
use axum::response::Html;
use maud::html;
use serde_json::Value;
use waybill_api::{ENDPOINTS, Route};

use crate::authenticate;
use crate::openapi::DOCUMENT;
use crate::page::{ErrorPage, page};
use crate::site::Site;

/// A Markdown page whose table has a row for each code, with its meaning and what to do.
const ERROR_CODES: &str = include_str!("../../docs/error-codes.md");

pub(crate) async fn show(State(site): State<Arc<Site>>, headers: HeaderMap) -> Result<Html<String>, ErrorPage> {
    let session = authenticate::bearer(&site, &headers).await?.filter(|session| session.valid);
    let body = html! {
        @if let Some(session) = session {
            form method="post" action="/logout" { "Signed in as " b { (session.name) } " " button { "Sign out" } }
        } @else if site.provider.get().is_some() {
            a href="/login" { "Sign in" }
        }
        p { (prose(at(&DOCUMENT, "/info/description"))) " For programs: " a href="/v1/openapi.json" { "openapi.json" } }
        h2 { "Operations" }
        @for endpoint in ENDPOINTS { (operation(&endpoint.route)) }
        h2 id="errors" { "Error codes" }
        table {
            @for line in ERROR_CODES.lines().filter(|line| line.starts_with("| `")) {
                tr { @for cell in line.split_terminator('|').skip(1) { td { (prose(&Value::from(cell.trim()))) } } }
            }
        }
        h2 { "Schemas" }
        @for (name, schema) in members(at(&DOCUMENT, "/components/schemas")) {
            h3 id=(name) { (name) }
            p { (prose(&schema["description"])) }
            (kind(schema))
        }
    };
    Ok(page("HTTP API", &body))
}

fn operation(route: &Route) -> maud::Html {
    let operation =
        at(&DOCUMENT, &format!("/paths/~1v1{}/{}", route.path.replace('/', "~1"), route.method.to_lowercase()));
    html! {
        details id=(route.name) {
            summary { b { (route.method) } " " code { "/v1" (route.path) } small { (prose(&operation["summary"])) } }
            p { (prose(&operation["description"])) }
            table {
                @for parameter in items(&operation["parameters"]) {
                    (field(parameter["name"].as_str().unwrap_or_default(), parameter["required"] == true, &parameter["schema"], &parameter["in"]))
                }
            }
            @if let Some(body) = operation.pointer("/requestBody/content/application~1json/schema") { h3 { "Body" } (kind(body)) }
            h3 { "Answers" }
            table {
                @for (status, response) in members(&operation["responses"]) {
                    @let response = response["$ref"].as_str().map_or(response, |to| at(&DOCUMENT, to.trim_start_matches('#')));
                    tr {
                        td { (status) " " @if let Some((_, content)) = members(&response["content"]).next() { (kind(&content["schema"])) } }
                        td { (prose(&response["description"])) }
                    }
                }
            }
        }
    }
}

fn field(name: &str, required: bool, schema: &Value, place: &Value) -> maud::Html {
    html! {
        tr {
            td { code { (name) } small { (prose(place)) @if !required { " optional" } } }
            td { (prose(&schema["description"])) small { (kind(schema)) } }
        }
    }
}

fn kind(schema: &Value) -> maud::Html {
    html! {
        @if let Some((_, name)) = schema["$ref"].as_str().and_then(|to| to.rsplit_once('/')) {
            a href={ "#" (name) } { (name) } " "
        }
        @if let Some(fields) = schema.get("properties") {
            table {
                @for (name, own) in members(fields) {
                    (field(name, items(&schema["required"]).any(|required| required == name), own, &Value::Null))
                }
            }
        } @else if let Some(item) = schema.get("items") {
            "list of " (kind(item))
        } @else if let Some(word) = ["const", "enum", "format", "type"].into_iter().find_map(|key| schema.get(key)) {
            (word.to_string().replace(['"', '[', ']'], "").replace(',', " or "))
        }
        @for (index, variant) in items(&schema["oneOf"]).chain(items(&schema["anyOf"])).enumerate() {
            @if index > 0 { " or " }
            (kind(variant))
        }
    }
}

/// What is between backticks is code.
fn prose(text: &Value) -> maud::Html {
    html! {
        @for (index, part) in text.as_str().unwrap_or_default().split('`').enumerate() {
            @if index % 2 == 1 { code { (part) } } @else { (part) }
        }
    }
}

fn at<'a>(value: &'a Value, pointer: &str) -> &'a Value {
    value.pointer(pointer).unwrap_or(&Value::Null)
}

fn items(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

fn members(value: &Value) -> impl Iterator<Item = (&String, &Value)> {
    value.as_object().into_iter().flatten()
}
