//! Checks that each value which a route needs is known by the time it is requested, and that a result says when it is
//! ready.

use super::route::{PartnerRoute, header_of, is_name};
use super::{ApiTerms, COMMIT, OF_A_CHUNK, OF_A_PAGE, OF_THE_ATTEMPT, OF_THE_DELIVERY};

/// An error in the settings: the path of keys from `[api]` to it, and what to do.
pub(super) type Fault<'a> = (Vec<&'a str>, String);

pub(super) fn fault<'a>(route: &[&'a str], key: &'a str, what: impl Into<String>) -> Result<(), Fault<'a>> {
    Err(([route, &[key]].concat(), what.into()))
}

impl ApiTerms {
    /// `is_by_settings` is true for the built-in plugin, which passes no arguments and makes no requests of its own.
    pub fn check_fields(&self, is_by_settings: bool) -> Result<(), (Vec<&str>, String)> {
        let mut stages: Vec<_> = self.stage.iter().collect();
        stages.sort_by_key(|(name, _)| self.steps.iter().position(|step| step == *name));
        let mut writes: Vec<_> =
            stages.into_iter().map(|(name, route)| (vec!["stage", name.as_str()], route)).collect();
        writes.push((vec![COMMIT], &self.commit));
        let mut known = [&OF_THE_DELIVERY[..], &OF_THE_ATTEMPT[..]].concat();
        let of_chunk: &[&str] = if self.chunk_stage().is_some() { &OF_A_CHUNK } else { &[] };
        known.extend(of_chunk);
        // A plugin's stages have no order, but its chunks follow what creates the upload.
        writes.sort_by_key(|(path, route)| (*path == [COMMIT], !is_by_settings && route.chunk_bytes.is_some()));
        for (path, route) in &writes {
            // With an argument, a plugin could send a chunk to an upload that this chunk completes.
            let may_complete = self.commits_last_chunk() && (route.chunk_bytes.is_some() || *path == [COMMIT]);
            if is_by_settings || may_complete {
                check_known(path, route, &known)?;
            }
            add_kept(path, route, &mut known)?;
        }
        let carriers = writes.iter().filter(|(_, route)| route.body.is_none()).count();
        if is_by_settings && carriers != 1 + usize::from(self.commits_last_chunk()) {
            let what = if of_chunk.is_empty() {
                "exactly one request carries the file; leave `body` out there, and set it in each other stage and in the commit, with `body = \"\"` for none"
            } else {
                "set `body` in each request that carries no chunk, with `body = \"\"` for none"
            };
            return fault(&[COMMIT], "request", what);
        }
        known.extend(self.commit.placeholders());
        known.retain(|name| !OF_THE_ATTEMPT.contains(name) && !of_chunk.contains(name) && !self.is_address(name));
        known.sort_unstable();
        known.dedup();
        self.status.iter().try_for_each(|route| check_known(&["status"], route, &known))?;
        for result in self.results.iter().filter(|result| *result != COMMIT) {
            self.check_result(result, known.clone())?;
        }
        for (name, route) in &self.look {
            let is_asked = self.results.iter().flat_map(|result| self.way_to(result)).any(|(one, _)| one == name);
            let is_result = route.result_key().is_some() || route.field.is_some() || !route.waiting.is_empty();
            if !is_asked && (is_by_settings || is_result || !route.keep.is_empty()) {
                let what = format!(
                    "no [[answers]] table uses this route; add one with `route = {name:?}`, or remove the route"
                );
                return fault(&["look", name], "request", what);
            }
        }
        Ok(())
    }

    fn check_result<'a>(&'a self, result: &'a str, mut known: Vec<&'a str>) -> Result<(), Fault<'a>> {
        let way = self.way_to(result);
        for (place, &(name, route)) in way.iter().enumerate() {
            let path = ["look", name.as_str()];
            if place == 0 && route.after.is_some() {
                return fault(
                    &path,
                    "after",
                    "`after` must name another route under [api.look], and must not form a cycle",
                );
            } else if route.method() == "HEAD" {
                return fault(&path, "request", "the reply to HEAD has no result; use GET or POST");
            }
            let of_page: &[&str] = if name == result { &OF_A_PAGE } else { &[] };
            check_known(&path, route, &[&known[..], of_page].concat())?;
            if route.placeholders().all(|one| OF_A_PAGE.contains(&one)) {
                return fault(
                    &path,
                    "request",
                    "this route must name the delivery; add a field from `keep`, {key} or {name}",
                );
            }
            check_pages(&path, route)?;
            add_kept(&path, route, &mut known)?;
        }
        if way.iter().all(|(_, route)| !route.has_done_values() && route.waiting.is_empty()) {
            let what = "Waybill cannot tell when this result is complete, and a partial result could hide refused \
                rows; set `field`, `ready_values` and `waiting_values`, or list the statuses of an unfinished one in \
                `waiting`";
            return fault(&["look", result], "request", what);
        }
        Ok(())
    }
}

fn check_known<'a>(path: &[&'a str], route: &PartnerRoute, known: &[&str]) -> Result<(), Fault<'a>> {
    let Some(name) = route.placeholders().find(|name| !known.contains(name)) else { return Ok(()) };
    let key = if route.body_parts().any(|(_, one)| one == Some(name)) { "body" } else { "request" };
    let known = known.join("}, {");
    fault(
        path,
        key,
        format!("{{{name}}} has no value here; take it from an earlier reply with `keep`, or use {{{known}}}"),
    )
}

fn add_kept<'a>(path: &[&'a str], route: &'a PartnerRoute, known: &mut Vec<&'a str>) -> Result<(), Fault<'a>> {
    for (name, place) in &route.keep {
        if !is_name(name) || [&known[..], &OF_THE_ATTEMPT[..], &OF_A_PAGE[..]].concat().contains(&name.as_str()) {
            return fault(
                path,
                "keep",
                format!(
                    "{name:?} cannot name this field; choose letters, digits and `_` that no other placeholder has"
                ),
            );
        } else if header_of(place).unwrap_or(place).is_empty() || place.contains('[') || place.starts_with("$.") {
            return fault(
                path,
                "keep",
                format!("write the location of `{name}` like \"result.0.id\" or \"header:Location\""),
            );
        }
        known.push(name);
    }
    Ok(())
}

fn check_pages<'a>(path: &[&'a str], route: &PartnerRoute) -> Result<(), Fault<'a>> {
    let has = |wanted: &str| route.placeholders().any(|name| name == wanted);
    let is_counted = has("offset") || has("page");
    let query = route.target().split_once('?').unwrap_or_default().1;
    let what = if is_counted && route.next_page.is_some() {
        "paginate either with `next_page`, or with {offset} or {page}, but not both"
    } else if has("cursor") && (route.next_page.is_none() || !query.contains("={cursor}")) {
        "{cursor} must be a value in the query, and `next_page` must name the field that has it"
    } else if (is_counted || route.total.is_some()) && route.items.is_none() {
        "`items` is missing: name the list whose entries are counted"
    } else {
        return Ok(());
    };
    fault(path, "request", what)
}
