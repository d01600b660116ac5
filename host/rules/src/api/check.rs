//! Finds what is wrong with an `[api]` table, before any request is made by it.

use super::route::{PartnerRoute, fill, header_of, placeholders};
use super::{ApiTerms, OF_THE_ATTEMPT};

/// The headers that the host sets, or that would change how a request is framed.
const RESERVED_HEADERS: [&str; 9] = [
    "authorization",
    "connection",
    "content-length",
    "content-type",
    "expect",
    "host",
    "proxy-authorization",
    "transfer-encoding",
    "upgrade",
];

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Commit,
    Status,
    Stage,
    Look,
}

/// A key of a route, and what is wrong with it.
type KeyFault = (&'static str, String);

impl ApiTerms {
    /// An error has the keys that lead from `[api]` to the fault, and says what to do.
    pub fn check(&self) -> Result<(), (Vec<&str>, String)> {
        check_header_name(&self.idempotency_header).map_err(|what| (vec!["idempotency_header"], what))?;
        let mut routes = vec![(Kind::Commit, vec!["commit"], &self.commit)];
        routes.extend(self.status.iter().map(|route| (Kind::Status, vec!["status"], route)));
        routes.extend(self.stage.iter().map(|(name, route)| (Kind::Stage, vec!["stage", name.as_str()], route)));
        routes.extend(self.look.iter().map(|(name, route)| (Kind::Look, vec!["look", name.as_str()], route)));
        for (kind, path, route) in routes {
            check_request(kind, route, self.commits_last_chunk())
                .and_then(|()| self.check_headers(route))
                .and_then(|()| check_placeholders(kind, route))
                .and_then(|()| check_statuses(kind, route))
                .and_then(|()| check_other_keys(kind, route))
                .and_then(|()| check_field(kind, route))
                .and_then(|()| self.check_apart_from_commit(kind, route))
                .map_err(|(key, what)| ([path, vec![key]].concat(), what))?;
        }
        self.check_signing().map_err(|what| (vec!["signing", "headers"], what))?;
        self.check_chunks()
    }

    fn check_signing(&self) -> Result<(), String> {
        let Some(signing) = &self.signing else { return Ok(()) };
        if signing.headers.is_empty() && signing.login_fields.is_empty() {
            return Err("`headers` is missing: list the headers that the plugin's `sign` sets".to_owned());
        }
        for name in signing.headers.iter().filter(|name| !name.eq_ignore_ascii_case("authorization")) {
            let mut own = RESERVED_HEADERS.into_iter().chain(["user-agent", self.idempotency_header.as_str()]);
            if own.any(|own| own.eq_ignore_ascii_case(name)) {
                return Err(format!("the host sets {name}, so `sign` cannot; list only the headers that it adds"));
            }
            check_header_name(name)?;
        }
        Ok(())
    }

    fn check_headers(&self, route: &PartnerRoute) -> Result<(), KeyFault> {
        for (name, value) in &route.headers {
            check_header_name(name).map_err(|what| ("headers", what))?;
            if name.eq_ignore_ascii_case(&self.idempotency_header) {
                return Err((
                    "headers",
                    format!("the host sets {name} on the commit, and on no other request; remove it"),
                ));
            }
            if !value.is_ascii() || value.contains(char::is_control) {
                return Err(("headers", format!("the value of {name} must be one line of ASCII")));
            }
        }
        Ok(())
    }

    fn check_apart_from_commit(&self, kind: Kind, route: &PartnerRoute) -> Result<(), KeyFault> {
        let differs_by_chunk = route.chunk_bytes.is_some() && self.commits_last_chunk();
        if kind == Kind::Stage && !differs_by_chunk && self.commit.matches(route.method(), route.target()) {
            let what = "this is also a request of [api.commit], which must be sent only once; make them differ";
            return Err(("request", what.to_owned()));
        }
        Ok(())
    }
}

fn check_header_name(name: &str) -> Result<(), String> {
    if name.is_empty() || !name.chars().all(|c| c.is_ascii_alphanumeric() || "!#$%&'*+-.^_`|~".contains(c)) {
        return Err(format!(
            "{name:?} is not the name of a header; write it in ASCII, without spaces, colons or brackets"
        ));
    }
    if RESERVED_HEADERS.contains(&name.to_ascii_lowercase().as_str()) {
        return Err(format!(
            "the header {name} cannot be set here; credentials belong in destinations.toml, and the plugin names the content type"
        ));
    }
    Ok(())
}

fn check_request(kind: Kind, route: &PartnerRoute, commits_last_chunk: bool) -> Result<(), KeyFault> {
    let methods: &[&str] = match kind {
        Kind::Commit | Kind::Stage => &["POST", "PUT", "PATCH"],
        Kind::Status | Kind::Look => &["GET", "HEAD"],
    };
    let Ok(sample) = fill(route.target(), |_| Ok::<_, std::convert::Infallible>("x".to_owned()));
    let what = if !methods.contains(&route.method()) {
        format!("this request must start with {}, a space and a path", methods.join(" or "))
    } else if route.address().is_some() && kind != Kind::Status && (kind != Kind::Commit || commits_last_chunk) {
        return Ok(());
    } else if !sample.starts_with('/') {
        "the path must begin with `/`; the server's address is `url` in destinations.toml".to_owned()
    } else if !sample.chars().all(|c| c.is_ascii_alphanumeric() || "-._~!$&'()*+,;=:@/?%".contains(c)) {
        "the path has a character that a URL cannot have, or a single brace; write it as `%` and two digits".to_owned()
    } else if sample.split(['/', '?']).any(|segment| matches!(segment, "." | "..")) {
        "the path must not contain `.` or `..`".to_owned()
    } else {
        return Ok(());
    };
    Err(("request", what))
}

fn check_placeholders(kind: Kind, route: &PartnerRoute) -> Result<(), KeyFault> {
    for name in route.placeholders() {
        let key = if placeholders(route.target()).any(|one| one == name) { "request" } else { "headers" };
        let what = match kind {
            _ if name.is_empty() || !name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_') => {
                "is not a placeholder; use letters, digits and `_` between braces"
            }
            Kind::Status | Kind::Look if OF_THE_ATTEMPT.contains(&name) => {
                "is known only in [api.stage] and [api.commit]"
            }
            Kind::Commit | Kind::Status | Kind::Stage | Kind::Look => continue,
        };
        return Err((key, format!("{{{name}}} {what}")));
    }
    if kind == Kind::Status && route.placeholders().next().is_none() {
        return Err((
            "request",
            "the status route must name the delivery; add {key}, {name} or a field from `keep`".to_owned(),
        ));
    }
    Ok(())
}

fn check_statuses(kind: Kind, route: &PartnerRoute) -> Result<(), KeyFault> {
    let (is_commit, is_status) = (kind == Kind::Commit, kind == Kind::Status);
    let is_chunk = route.chunk_bytes.is_some();
    if is_chunk && kind != Kind::Stage {
        return Err(("chunk_bytes", "`chunk_bytes` belongs to a stage; remove it here".to_owned()));
    }
    for (key, statuses, belongs, place) in [
        (
            "delivered",
            &route.delivered,
            is_commit || is_status || is_chunk,
            "[api.commit], [api.status] and a stage with `chunk_bytes`",
        ),
        ("refused", &route.refused, is_commit, "[api.commit]"),
        ("absent", &route.absent, is_status, "[api.status]"),
    ] {
        if !belongs && !statuses.is_empty() {
            return Err((key, format!("`{key}` belongs to {place}; remove it here")));
        }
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
            400..500 => continue,
            _ => "only a status from 400 to 499 can",
        };
        return Err(("refused", format!("{status} cannot prove a refusal, because {why}; remove it")));
    }
    match route.absent.iter().find(|status| !matches!(status, 204 | 404 | 410) || route.delivered.contains(status)) {
        Some(status) => {
            Err(("absent", format!("{status} cannot mean that a delivery is absent here; use 404, 410 or 204")))
        }
        None => Ok(()),
    }
}

fn check_other_keys(kind: Kind, route: &PartnerRoute) -> Result<(), KeyFault> {
    let sample: String = route.body_parts().flat_map(|(text, name)| [text, name.map_or("", |_| "1")]).collect();
    let is_json = route.body_type().ends_with("json") && !sample.is_empty();
    let (key, what) = match route.result_key() {
        Some(key) if kind != Kind::Look => (key, "belongs to the route of a result, under [api.look]; remove it here"),
        _ if kind == Kind::Status && !route.keep.is_empty() => {
            ("keep", "belongs to a stage or the commit; move it there")
        }
        _ if route.body.is_some() && matches!(kind, Kind::Status | Kind::Look) => {
            ("body", "belongs to a stage or the commit; remove it here")
        }
        _ if route.body.is_none() && route.content_type.is_some() => {
            ("content_type", "is the type of `body`; set that of the file under [options]")
        }
        _ if is_json && serde_json::from_str::<serde_json::Value>(&sample).is_err() => {
            ("body", "is not JSON; correct it, or set `content_type`")
        }
        _ if route.waiting.contains(&200) => ("waiting", "cannot have 200; tell such replies apart with `field`"),
        _ if route.ready_values.iter().any(|value| route.waiting_values.contains(value)) => {
            ("waiting_values", "has a value that is also in `ready_values`; remove it from one list")
        }
        _ => return Ok(()),
    };
    Err((key, format!("`{key}` {what}")))
}

fn check_field(kind: Kind, route: &PartnerRoute) -> Result<(), KeyFault> {
    let has_values = !route.delivered_values.is_empty() || !route.absent_values.is_empty();
    let in_body = route.field.iter().chain(&route.total).any(|place| header_of(place).is_none());
    let has_total = route.total.is_some() && kind != Kind::Look;
    let (key, what) = match (&route.field, kind) {
        (field, _) if has_total && (kind != Kind::Status || field.is_none() || *field == route.total || has_values) => {
            ("total", "`total` belongs to a result, or to [api.status] with another `field` and no lists of values")
        }
        (None, _) if !has_values && route.ready_values.is_empty() && route.waiting_values.is_empty() => return Ok(()),
        (None, _) => ("field", "`field` is missing: name the field of the JSON reply that has these values"),
        (Some(_), Kind::Look) if has_values || route.ready_values.is_empty() => {
            ("field", "list the values of this field under `ready_values` and `waiting_values`")
        }
        (Some(_), Kind::Look) => return Ok(()),
        (Some(_), Kind::Stage) if route.chunk_bytes.is_none() => (
            "field",
            "`field` belongs to [api.commit], [api.status], [api.look] and a stage with `chunk_bytes`; remove it here",
        ),
        (Some(_), _) if route.method() == "HEAD" && in_body => {
            ("field", "the reply to HEAD has no fields; use GET, or \"header:NAME\"")
        }
        (Some(_), _) if route.delivered_values.is_empty() && !has_total => {
            ("field", "`delivered_values` is missing: list the values of this field that mean delivered")
        }
        (Some(_), Kind::Commit | Kind::Stage) if !route.absent_values.is_empty() => {
            ("absent_values", "`absent_values` belongs to [api.status]; remove it here")
        }
        (Some(_), _) if route.absent_values.iter().any(|value| route.delivered_values.contains(value)) => {
            ("absent_values", "a value is also under `delivered_values`; keep one")
        }
        (Some(_), Kind::Commit | Kind::Status | Kind::Stage) => return Ok(()),
    };
    Err((key, what.to_owned()))
}
