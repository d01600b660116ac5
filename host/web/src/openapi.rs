//! The OpenAPI 3.1 document, made from the operations' routes and types.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use schemars::SchemaGenerator;
use schemars::generate::SchemaSettings;
use serde_json::{Map, Value, json};
use waybill_api::requests::job_reads::FollowEvents;
use waybill_api::{ENDPOINTS, Endpoint, Limiting, Operation, Route, Scope};

use crate::input::IF_MATCH;
use crate::problem::{ProblemDocument, advice};

pub(crate) static DOCUMENT: LazyLock<Value> = LazyLock::new(|| {
    let mut document = document();
    flatten_enumerations(&mut document);
    document
});

const ABOUT: &str = "Create and follow deliveries. Send a token as `Authorization: Bearer TOKEN`, and with every change an \
    `Idempotency-Key`. Times are RFC 3339. Errors are `application/problem+json`.";
const OF_ALL: [u16; 7] = [400, 401, 403, 404, 409, 429, 503];
const OF_WRITES: [u16; 2] = [413, 422];
const OF_EDITS: [u16; 2] = [412, 428];

fn document() -> Value {
    let mut schemas = SchemaSettings::draft2020_12()
        .with(|settings| settings.definitions_path = "/components/schemas".into())
        .into_generator();
    let mut paths: BTreeMap<String, Map<String, Value>> = BTreeMap::new();
    for endpoint in ENDPOINTS {
        paths
            .entry(format!("/v1{}", endpoint.route.path))
            .or_default()
            .insert(endpoint.route.method.to_lowercase(), operation(endpoint, &mut schemas));
    }
    let problem = json!({ "application/problem+json": { "schema": schemas.subschema_for::<ProblemDocument>() } });
    let response = |status: u16| (status.to_string(), json!({ "description": advice(status), "content": problem }));
    let responses: Map<_, _> = OF_ALL.into_iter().chain(OF_WRITES).chain(OF_EDITS).map(response).collect();
    let webhook = json!({
        "summary": "An event, sent at least once and signed as Standard Webhooks describes.",
        "requestBody": { "content": { "application/json": { "schema": schemas.subschema_for::<waybill_store::events::Event>() } } },
        "responses": { "2XX": { "description": "Received." } },
    });
    json!({
        "openapi": "3.1.0",
        "info": { "title": "Waybill", "version": "1", "description": ABOUT },
        "security": [{ "token": [] }],
        "paths": paths,
        "webhooks": { "event": { "post": webhook } },
        "components": {
            "schemas": schemas.take_definitions(true),
            "responses": responses,
            "securitySchemes": { "token": { "type": "http", "scheme": "bearer" } },
        },
    })
}

/// Rewrites each `oneOf` of string constants as one `enum`, because some generators accept only the first member of
/// such a `oneOf`.
fn flatten_enumerations(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(flatten_enumerations),
        Value::Object(schema) => {
            if let Some((words, description)) = enumeration(schema) {
                schema.remove("oneOf");
                schema.insert("type".to_owned(), "string".into());
                schema.insert("enum".to_owned(), words.into());
                schema.insert("description".to_owned(), description.trim().into());
            }
            schema.values_mut().for_each(flatten_enumerations);
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

/// Returns the values of a `oneOf` that has only string constants, and a description that keeps the meaning of each.
fn enumeration(schema: &Map<String, Value>) -> Option<(Vec<Value>, String)> {
    let about = schema.get("description").and_then(Value::as_str).unwrap_or_default();
    let (mut words, mut lines) = (Vec::new(), vec![format!("{about}\n")]);
    for choice in schema.get("oneOf")?.as_array()? {
        if let Some(word) = choice.get("const").and_then(Value::as_str) {
            words.push(word.into());
            lines.extend(
                choice.get("description").and_then(Value::as_str).map(|meaning| format!("- `{word}`: {meaning}")),
            );
        } else {
            words.extend(choice.get("enum")?.as_array()?.iter().cloned());
        }
    }
    Some((words, lines.join("\n")))
}

fn operation(endpoint: &Endpoint, schemas: &mut SchemaGenerator) -> Value {
    let (route, input) = (&endpoint.route, (endpoint.input)(schemas));
    let about = input.get("description").and_then(Value::as_str).unwrap_or_default();
    let (summary, more) = about.split_once("\n\n").unwrap_or((about, ""));
    let is_required =
        |name: &str| input.get("required").and_then(Value::as_array).is_some_and(|all| all.contains(&name.into()));
    let fields = input.get("properties").and_then(Value::as_object).cloned().unwrap_or_default();
    let responses = responses(route, &(endpoint.answer)(schemas).to_value(), fields.contains_key(IF_MATCH));

    let (mut parameters, mut body) = (common_parameters(route), Map::new());
    for (name, schema) in fields {
        if route.path_fields().any(|field| field == name) {
            parameters.push(parameter(&name, "path", true, schema));
        } else if name == IF_MATCH {
            parameters.push(parameter("If-Match", "header", true, schema));
        } else if route.has_json_body() {
            body.insert(name, schema);
        } else {
            parameters.push(parameter(&name, "query", is_required(&name), schema));
        }
    }
    let over = if route.scope == Scope::Installation {
        " for all tenants"
    } else if endpoint.limiting == Limiting::Refused {
        ", and a token that is not limited to destinations"
    } else {
        ""
    };
    let mut operation = BTreeMap::from([
        ("operationId", json!(route.name)),
        ("tags", json!([route.name.split('.').next()])),
        ("summary", json!(summary)),
        (
            "description",
            json!(format!("{more} Needs the role `{}`{over}.", route.roles().replace(" or ", "` or `")).trim()),
        ),
        ("parameters", json!(parameters)),
        ("responses", responses),
    ]);
    if route.takes_file {
        operation.insert("requestBody", json!({ "required": true, "content": { "application/octet-stream": { "schema": { "type": "string", "format": "binary" } } } }));
    } else if !body.is_empty() {
        let required: Vec<_> = body.keys().filter(|name| is_required(name)).collect();
        let schema =
            json!({ "type": "object", "properties": body, "required": required, "additionalProperties": false });
        operation.insert(
            "requestBody",
            json!({ "required": !required.is_empty(), "content": { "application/json": { "schema": schema } } }),
        );
    }
    json!(operation)
}

fn common_parameters(route: &Route) -> Vec<Value> {
    let without = if route.spans_tenants {
        "Defaults to all tenants that you can access."
    } else {
        "Optional if you can access only one tenant."
    };
    let tenant = json!({ "type": "string", "description": format!("A name or an id. {without}") });
    let key = json!({ "type": "string", "minLength": 1, "maxLength": 255, "description": "A unique id that you choose. A request that is repeated with the same id takes effect only once." });
    let tenant = (route.scope == Scope::Tenant).then(|| parameter("tenant", "query", false, tenant));
    tenant.into_iter().chain(route.writes().then(|| parameter("Idempotency-Key", "header", true, key))).collect()
}

fn parameter(name: &str, place: &str, required: bool, mut schema: Value) -> Value {
    // An optional parameter is left out, and is never null.
    if let Some(kind) = schema.get_mut("type")
        && let Some(first) = kind.get(0).cloned()
    {
        *kind = first;
    }
    json!({ "name": name, "in": place, "required": required, "schema": schema })
}

fn responses(route: &Route, answer: &Value, is_edit: bool) -> Value {
    let mut content = BTreeMap::from([("application/json", json!({ "schema": answer }))]);
    if route.gives_file {
        content = BTreeMap::from([(
            "application/octet-stream",
            json!({ "schema": { "type": "string", "format": "binary" } }),
        )]);
    } else if route.name == FollowEvents::ROUTE.name {
        content.insert("text/event-stream", json!({ "schema": { "type": "string" } }));
    }
    let successes = [route.status].into_iter().chain(route.pending.first().map(|_| 202));
    let successes = successes.map(|status| (status, json!({ "description": if status == 202 { "Requested, and not done yet." } else { "Done." }, "content": content })));
    let problems = OF_ALL
        .into_iter()
        .chain(OF_WRITES.into_iter().filter(|_| route.writes()))
        .chain(OF_EDITS.into_iter().filter(|_| is_edit));
    let problems = problems.map(|status| (status, json!({ "$ref": format!("#/components/responses/{status}") })));
    successes.chain(problems).map(|(status, response)| (status.to_string(), response)).collect()
}
