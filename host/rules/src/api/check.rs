//! Validates the `[api]` table of a manifest before any request is made with it.

use super::check_meanings::{KeyFault, Kind, check_field, check_statuses};
use super::route::{PartnerRoute, fill, placeholders};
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

impl ApiTerms {
    /// Validates the table. An error has the path of keys from `[api]` to the wrong setting, and says what to do.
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
        if self.status.is_none() && !(self.commit.waiting.is_empty() && self.commit.waiting_values.is_empty()) {
            let what = "nothing could settle a commit that the partner has not decided yet; add [api.status]";
            return Err((vec!["commit", "request"], what.to_owned()));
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
        // Some APIs have one address for everything, and tell requests apart by their bodies.
        let differs_by_body = route.body.is_some() && self.commit.body.is_some() && route.body != self.commit.body;
        let may_be_commit = (kind == Kind::Stage && !differs_by_chunk) || (kind == Kind::Look && !differs_by_body);
        if may_be_commit && self.commit.matches(route.method(), route.target()) {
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
        Kind::Status => &["GET", "HEAD"],
        Kind::Look => &["GET", "HEAD", "POST"],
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

fn check_other_keys(kind: Kind, route: &PartnerRoute) -> Result<(), KeyFault> {
    let sample: String = route.body_parts().flat_map(|(text, name)| [text, name.map_or("", |_| "1")]).collect();
    let is_json = route.body_type().ends_with("json") && !sample.is_empty();
    let (key, what) = match route.result_key() {
        Some(key) if kind != Kind::Look => (key, "belongs to the route of a result, under [api.look]; remove it here"),
        _ if kind == Kind::Status && !route.keep.is_empty() => {
            ("keep", "belongs to a stage or the commit; move it there")
        }
        _ if route.body.is_some() && matches!(route.method(), "GET" | "HEAD") => {
            ("body", "belongs to a stage, the commit or a result that uses POST; remove it here")
        }
        _ if route.body.is_none() && route.content_type.is_some() => {
            ("content_type", "is the type of `body`; set that of the file under [options]")
        }
        _ if is_json && serde_json::from_str::<serde_json::Value>(&sample).is_err() => {
            ("body", "is not JSON; correct it, or set `content_type`")
        }
        _ => return Ok(()),
    };
    Err((key, format!("`{key}` {what}")))
}
