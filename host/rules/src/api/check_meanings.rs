//! Validates the HTTP statuses and field values that a route lists as done, waiting, refused or absent.

use super::route::{PartnerRoute, header_of};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Commit,
    Status,
    Stage,
    Look,
}

/// A key of a route, and what is wrong with it.
pub(super) type KeyFault = (&'static str, String);

pub(super) fn check_statuses(kind: Kind, route: &PartnerRoute) -> Result<(), KeyFault> {
    let (is_commit, is_status) = (kind == Kind::Commit, kind == Kind::Status);
    let is_chunk = route.chunk_bytes.is_some();
    if is_chunk && kind != Kind::Stage {
        return Err(("chunk_bytes", "`chunk_bytes` belongs to a stage; remove it here".to_owned()));
    }
    if kind == Kind::Stage {
        check_stage(route)?;
    }
    if (is_commit || is_status) && route.delivered.is_empty() {
        let what = "`delivered` is missing: list the statuses by which the partner says that they have the delivery";
        return Err(("delivered", what.to_owned()));
    }
    if is_status && route.absent.is_empty() && route.absent_values.is_empty() {
        let what = "`absent` is missing: list the statuses for a delivery that the partner does not have, such as 404";
        return Err(("absent", what.to_owned()));
    }
    let can_prove = |status: u16| (200..300).contains(&status) || (is_chunk && status == 308);
    if let Some(status) = route.delivered.iter().find(|status| !can_prove(**status)) {
        return Err(("delivered", format!("{status} cannot prove a delivery; list only statuses from 200 to 299")));
    }
    for status in &route.refused {
        let why = match status {
            409 | 412 => "it may mean that the partner already has this delivery",
            401 | 403 | 404 | 408 | 429 if !is_commit => "it is about this request, and not about the import",
            400..500 => continue,
            _ => "only a status from 400 to 499 can, or a value under `refused_values`",
        };
        return Err(("refused", format!("{status} cannot prove a refusal, because {why}; remove it")));
    }
    if let Some(status) =
        route.absent.iter().find(|status| !matches!(status, 204 | 404 | 410) || route.delivered.contains(status))
    {
        return Err(("absent", format!("{status} cannot mean that a delivery is absent here; use 404, 410 or 204")));
    }
    if route.waiting.contains(&200) {
        return Err(("waiting", "`waiting` cannot have 200; tell such replies apart with `field`".to_owned()));
    }
    let lists = [
        ("delivered", &route.delivered),
        ("refused", &route.refused),
        ("absent", &route.absent),
        ("waiting", &route.waiting),
    ];
    check_distinct(&lists)
}

/// A stage either succeeds or fails the job, so it lists only what confirms it.
fn check_stage(route: &PartnerRoute) -> Result<(), KeyFault> {
    let misplaced = [
        ("delivered", !route.delivered.is_empty() && route.chunk_bytes.is_none()),
        ("refused", !route.refused.is_empty()),
        ("refused_values", !route.refused_values.is_empty()),
        ("absent", !route.absent.is_empty()),
        ("absent_values", !route.absent_values.is_empty()),
        ("waiting", !route.waiting.is_empty()),
        ("waiting_values", !route.waiting_values.is_empty()),
        ("accepted_count", route.accepted_count.is_some()),
    ];
    let Some((key, _)) = misplaced.into_iter().find(|(_, is_set)| *is_set) else { return Ok(()) };
    Err((
        key,
        format!("`{key}` does not belong to this stage, where any reply that is no success fails the job; remove it"),
    ))
}

pub(super) fn check_field(kind: Kind, route: &PartnerRoute) -> Result<(), KeyFault> {
    let lists = [
        ("delivered_values", &route.delivered_values),
        ("ready_values", &route.ready_values),
        ("waiting_values", &route.waiting_values),
        ("refused_values", &route.refused_values),
        ("absent_values", &route.absent_values),
    ];
    let has_values = lists.iter().any(|(_, values)| !values.is_empty());
    let in_body = route.field.iter().chain(&route.total).any(|place| header_of(place).is_none());
    let has_total = route.total.is_some() && kind != Kind::Look;
    let (key, what) = match (&route.field, kind) {
        (field, _) if has_total && (kind != Kind::Status || field.is_none() || *field == route.total || has_values) => {
            ("total", "`total` belongs to a result, or to [api.status] with another `field` and no lists of values")
        }
        (None, _) if !has_values => return Ok(()),
        (None, _) => ("field", "`field` is missing: name the field of the JSON reply that has these values"),
        (Some(_), Kind::Look) if !route.has_done_values() => {
            ("field", "list the values of this field under `ready_values`, `waiting_values` and `refused_values`")
        }
        (Some(_), Kind::Status) if route.method() == "HEAD" && in_body => {
            ("field", "the reply to HEAD has no fields; use GET, or \"header:NAME\"")
        }
        (Some(_), _) if !route.has_done_values() && !has_total => {
            ("field", "`delivered_values` is missing: list the values of this field that mean delivered")
        }
        (Some(_), _) => return check_distinct(&lists),
    };
    Err((key, what.to_owned()))
}

/// No status or value may have two meanings.
fn check_distinct<T: PartialEq + std::fmt::Debug>(lists: &[(&'static str, &Vec<T>)]) -> Result<(), KeyFault> {
    for (position, (key, list)) in lists.iter().enumerate() {
        for (earlier_key, earlier) in lists.iter().take(position) {
            if let Some(both) = list.iter().find(|one| earlier.contains(one)) {
                return Err((*key, format!("{both:?} is also under `{earlier_key}`; remove it from one list")));
            }
        }
    }
    Ok(())
}
