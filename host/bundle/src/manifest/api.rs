//! Checks the `[api]` table against the rest of the manifest.

use waybill_rules::api::{ApiTerms, COMMIT};

use super::Manifest;
use super::component_file::ComponentFile;
use crate::document::{Document, DocumentError};

/// The contract terms that also apply to an API, which has no folders.
const TERMS: [&str; 7] = ["agreement", "any_names", "settle_seconds", "empty", "small", "min_rows", "min_percent"];

impl Manifest {
    /// The routes of the partner's API, if files go to one.
    pub fn api(&self) -> Option<&ApiTerms> {
        self.api.as_deref()
    }

    /// True if no request can be sent without the destination plugin's `sign`.
    pub fn signs_requests(&self) -> bool {
        self.api().is_some_and(|api| api.signing.is_some())
    }

    /// The plugin that names and sends the files. It is `destination`, unless that only signs requests.
    #[doc(hidden)]
    pub fn sender(&self) -> &ComponentFile {
        self.extends.as_ref().unwrap_or(&self.destination)
    }

    /// Tells the routes their names, in which order the host sends the stages, and which of them give answers.
    pub(super) fn join_routes(&mut self, document: &Document<'_>) -> Result<(), DocumentError> {
        if let Some(api) = self.api.as_deref_mut() {
            api.name_routes();
        }
        for (at, reader) in self.answers.iter().enumerate() {
            let (key, what) = match (self.api.as_deref_mut(), &reader.route) {
                (None, None) => continue,
                (None, Some(_)) => ("route", "`route` is for an API, and there is no [api]; set `name` instead"),
                (Some(_), None) => {
                    ("name", "an API has no folder; set `route` to \"commit\", or to a route under [api.look]")
                }
                (Some(api), Some(route)) if route != COMMIT && !api.look.contains_key(route) => {
                    ("route", "`route` must be \"commit\", or the name of a route under [api.look]")
                }
                (Some(_), Some(_)) if reader.accepts_by_silence => {
                    ("silence", "a missing result from an API cannot count as an acceptance; remove `silence`")
                }
                (Some(api), Some(route))
                    if route == COMMIT && reader.accepts_unnamed_rows && api.commit.delivered.contains(&202) =>
                {
                    (
                        "unnamed_rows",
                        "a commit that gets 202 is not processed yet, so its reply accepts no rows; read the result from a route under [api.look]",
                    )
                }
                (Some(api), Some(route)) => {
                    if !api.results.contains(route) {
                        api.results.push(route.clone());
                    }
                    continue;
                }
            };
            return Err(document.fault(&["answers", &at.to_string(), key], what));
        }
        let is_builtin = self.sender().builtin().is_some();
        if let Some(api) = self.api.as_deref_mut().filter(|_| is_builtin) {
            api.steps = api.stage.keys().cloned().collect();
            api.steps.sort_by_key(|name| document.span(&["api", "stage", name, "request"]).map(|span| span.start));
        }
        Ok(())
    }

    pub(super) fn check_api(&self, document: &Document<'_>) -> Result<(), DocumentError> {
        let plugin = |what: &str| Err(document.fault(&["destination", "builtin"], what));
        let api = match (self.api(), self.sender().builtin().map(|builtin| builtin.name)) {
            (None, Some("https")) => return plugin("this plugin needs the route of its request; add [api.commit]"),
            (None, _) => return Ok(()),
            (Some(_), Some("sftp")) => return plugin("this plugin cannot deliver to an API; use \"https\""),
            (Some(_), Some(_)) if self.signs_requests() && self.extends.is_none() => {
                return plugin(
                    "a built-in plugin signs no requests; keep it, and add `file` with a plugin that has `sign`",
                );
            }
            (Some(api), _) => api,
        };
        api.check()
            .and_then(|()| api.check_fields(self.sender().builtin().is_some()))
            .map_err(|(keys, what)| document.fault(&[vec!["api"], keys].concat(), what))?;
        let is_form = self.options.get("body").is_some_and(|body| body.eq_ignore_ascii_case("multipart"));
        if is_form && api.commits_last_chunk() && self.sender().builtin().is_some() {
            let what = "chunks cannot be sent as a form if the last one is the commit; remove `body`";
            return Err(document.fault(&["options", "body"], what));
        }
        let contract = document.table().iter().find(|(key, _)| key.get_ref().as_ref() == "contract");
        let terms = contract.and_then(|(_, table)| table.get_ref().as_table()).into_iter().flatten();
        match terms.map(|(key, _)| -> &str { key.get_ref() }).find(|term| !TERMS.contains(term)) {
            Some(term) => Err(document.fault(
                &["contract", term],
                format!(
                    "`{term}` applies to folders, not to an API; remove it, and say under [api] what each status \
                     proves"
                ),
            )),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MANIFEST: &str = "partner = 'p'\nrevision = 1\n[builder]\nbuiltin = 'csv'\n[destination]\nfile = 'own.wasm'\n\
        [names]\nfinal = '{key}.csv'\n[api.commit]\nrequest = 'POST /u/{id}/done'\ndelivered = [201]\nrefused = [422]\n\
        [api.stage.open]\nrequest = 'POST /u'\n[api.status]\nrequest = 'GET /d/{key}'\ndelivered = [200]\nabsent = [404]\n";

    #[test]
    fn routes_that_could_take_a_part_of_the_chunks_for_the_file_are_refused() {
        let tus = include_str!("../../../../plugins/examples/tus/partner.toml");
        Manifest::parse(tus).unwrap();
        let offset = |then: &str| format!("field = \"header:Upload-Offset\"\n{then}");
        for (old, new, words) in [
            ("\"{bytes}\", Up", "\"{length}\", Up", "no request states the file's size"),
            ("\"{metadata}\"", "'{chunk_end}'", "only in a request that carries a chunk"),
            ("keep = {", "# {", "{id} has no value here"),
            ("\"{chunk_offset}\"", "'{at}'", "not identify its chunk"),
            ("{chunk_end}", "{end}", "{end} has no value here"),
            ("8_388_608", "0", "nonzero"),
            (&offset("delivered_values = [\"{chunk_end}\"]"), "", "get the same status"),
            (&offset("delivered_values = [\"{bytes}\"]"), "", "get the same status"),
            (&offset("total"), "#", "an incomplete upload gets this status too"),
            ("header:Upload-Length", "header:Upload-Offset", "with another `field`"),
        ] {
            let fault = Manifest::parse(&tus.replacen(old, new, 1)).unwrap_err();
            assert!(fault.what.contains(words), "{old}: {fault}");
        }
    }

    #[test]
    fn a_commit_cannot_have_a_fixed_list_of_chunks() {
        let blocks = MANIFEST
            .replace("'POST /u'", "'PUT /b/{chunk_id}'\nchunk_bytes = 9\ndelivered = [201]")
            .replace("{id}", "{key}");
        let with_body = |body: &str| {
            Manifest::parse(&blocks.replace("[422]", &format!("[422]\ncontent_type = 'text/plain'\nbody = '{body}'")))
        };
        with_body("size={bytes}").unwrap();
        for body in ["<Latest>00000001</Latest>", "[1, 2]"] {
            assert!(with_body(body).unwrap_err().what.contains("a fixed list of chunks"));
        }
    }

    #[test]
    fn each_mistake_in_the_routes_is_found_at_its_line() {
        assert!(!Manifest::parse(MANIFEST).unwrap().contract.is_hidden());
        assert!(Manifest::parse(MANIFEST.split("[api.status]").next().unwrap()).unwrap().contract.is_hidden());
        for (old, new, line, words) in [
            ("file = 'own.wasm'", "builtin = 'sftp'", 6, "cannot deliver to an API"),
            ("file = 'own.wasm'", "builtin = 'https'", 10, "{id} has no value here"),
            ("POST /u/{id}/done", "GET /u", 10, "must start with POST or PUT"),
            ("POST /u/{id}/done", "POST https://other.example/u", 10, "must begin with `/`"),
            ("{id}/done", "../done", 10, "`..`"),
            ("{id}/done", "{id/done", 10, "a single brace"),
            ("[201]", "[302]", 11, "cannot prove a delivery"),
            ("[422]", "[503]", 12, "only a status from 400"),
            ("[422]", "[409]", 12, "already has this delivery"),
            ("[422]", "[422]\nheaders = { Authorization = 'Bearer x' }", 13, "belong in destinations.toml"),
            ("[422]", "[422]\nfield = 'state'", 13, "`delivered_values` is missing"),
            ("[422]", "[422]\nrefused_values = ['no']", 9, "`field` is missing"),
            ("[422]", "[422]\nwaiting = [201]", 13, "also under `delivered`"),
            ("[404]", "[404]\nrefused = [429]", 19, "not about the import"),
            ("'POST /u'", "'POST /u'\nrefused = [400]", 15, "does not belong to this stage"),
            ("'POST /u'", "'POST /u/new/done'", 14, "also a request of [api.commit]"),
            ("/d/{key}", "/d/{nr}", 16, "{nr} has no value here"),
            ("/d/{key}", "/d", 16, "must name the delivery"),
            ("[404]", "[404]\n[api.signing]\nheaders = ['Host']", 20, "the host sets Host"),
            ("[404]", "[404]\n[api.signing]\nheaders = ['idempotency-key']", 20, "the host sets idempotency-key"),
            ("[404]", "[500]", 18, "that a delivery is absent"),
            ("[404]", "[404]\n[contract]\ncollects = true", 20, "`collects` applies to folders"),
        ] {
            let fault = Manifest::parse(&MANIFEST.replacen(old, new, 1)).unwrap_err();
            assert!(fault.line == line && fault.what.contains(words), "{new}: {fault}");
        }
    }
}
