//! Makes up the replies of the simulated API, so that they have what the manifest takes from them.

use serde_json::Value;
use waybill_rules::api::{ApiTerms, PartnerRoute, header_of, node_at, path_steps};
use waybill_simulated::http::Reply;

/// The reply by which a route says that the partner has the delivery, or does not have it.
pub(super) fn proving(route: &PartnerRoute, has_it: bool) -> Reply {
    if let Some(status) = route.absent.first().filter(|_| !has_it) {
        return Reply::new(*status, "");
    }
    let mut reply = Reply::new(route.delivered.first().copied().unwrap_or(200), "");
    let value = if has_it { route.delivered_values.first() } else { route.absent_values.first() };
    if let (Some(field), Some(total)) = (&route.field, &route.total) {
        put(&mut reply, field, if has_it { "1" } else { "0" });
        put(&mut reply, total, "1");
    } else if let Some(field) = &route.field {
        put(&mut reply, field, value.map_or("", String::as_str));
    }
    reply
}

/// Makes the reply to a chunk say that it was stored, if the route has a `field` for that.
pub(super) fn confirming(mut reply: Reply, route: &PartnerRoute) -> Reply {
    if let Some((field, value)) = route.field.as_ref().zip(route.delivered_values.first()) {
        put(&mut reply, field, value);
    }
    reply
}

/// The target of the presigned address that the field of this name holds.
pub(super) fn presigned_target(field: &str) -> String {
    format!("/presigned/{field}?signature=made-up")
}

/// Puts a value at each place of `keep`. In a case's own reply, it only lets presigned addresses lead to `host`.
pub(super) fn with_kept_fields(
    mut reply: Reply,
    is_own: bool,
    route: &PartnerRoute,
    terms: &ApiTerms,
    host: &str,
) -> Reply {
    for (name, place) in &route.keep {
        if terms.is_address(name) && (!is_own || has(&reply, place)) {
            put(&mut reply, place, &format!("http://{host}{}", presigned_target(name)));
        } else if !is_own && !has(&reply, place) {
            put(&mut reply, place, &format!("made-up-{name}"));
        }
    }
    reply
}

fn has(reply: &Reply, place: &str) -> bool {
    match header_of(place) {
        Some(header) => reply.headers.iter().any(|(name, _)| name.eq_ignore_ascii_case(header)),
        None => serde_json::from_str(&reply.body).is_ok_and(|document: Value| node_at(&document, place).is_some()),
    }
}

fn put(reply: &mut Reply, place: &str, value: &str) {
    if let Some(header) = header_of(place) {
        reply.headers.retain(|(name, _)| !name.eq_ignore_ascii_case(header));
        reply.headers.push((header.to_owned(), value.to_owned()));
        return;
    }
    let mut document: Value = serde_json::from_str(&reply.body).unwrap_or_default();
    let node = path_steps(place).try_fold(&mut document, |node, key| {
        if node.is_null() {
            *node = Value::Object(serde_json::Map::new());
        }
        match node {
            Value::Array(items) => items.get_mut(key.parse::<usize>().ok()?),
            Value::Object(members) => Some(members.entry(key).or_insert(Value::Null)),
            _ => None,
        }
    });
    if let Some(node) = node {
        *node = value.into();
    }
    reply.body = document.to_string();
}
