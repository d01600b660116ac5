//! Checks the `[api]` table against the rest of the manifest.

use waybill_rules::api::{ApiTerms, OF_THE_ATTEMPT, OF_THE_DELIVERY};

use super::Manifest;
use crate::document::{Document, DocumentError};

/// The terms of a contract that mean something without a folder.
const TERMS: [&str; 7] = ["agreement", "any_names", "settle_seconds", "empty", "small", "min_rows", "min_percent"];

impl Manifest {
    /// The routes of the partner's API, if files go to one.
    pub fn api(&self) -> Option<&ApiTerms> {
        self.api.as_deref()
    }

    pub(super) fn check_api(&self, document: &Document<'_>) -> Result<(), DocumentError> {
        let plugin = |what: &str| Err(document.fault(&["destination", "builtin"], what));
        let api = match (self.api(), self.destination.builtin().map(|builtin| builtin.name)) {
            (None, Some("https")) => return plugin("this plugin needs the route of its request; add [api.commit]"),
            (None, _) => return Ok(()),
            (Some(_), Some("sftp")) => return plugin("this plugin cannot deliver to an API; use \"https\""),
            (Some(api), _) => api,
        };
        api.check().map_err(|(keys, what)| document.fault(&[vec!["api"], keys].concat(), what))?;
        if self.destination.builtin().is_some() {
            check_one_request(api, document)?;
        }
        if document.has(&["answers"]) {
            return Err(
                document.fault(&["answers"], "answers are fetched from a folder, which an API lacks; remove [answers]")
            );
        }
        let contract = document.table().iter().find(|(key, _)| key.get_ref().as_ref() == "contract");
        let terms = contract.and_then(|(_, table)| table.get_ref().as_table()).into_iter().flatten();
        match terms.map(|(key, _)| -> &str { key.get_ref() }).find(|term| !TERMS.contains(term)) {
            Some(term) => Err(document.fault(
                &["contract", term],
                format!("`{term}` is about a folder, which an API lacks; remove it, and say under [api] what each status proves"),
            )),
            None => Ok(()),
        }
    }
}

/// The built-in plugin sends only the commit, and has no arguments.
fn check_one_request(api: &ApiTerms, document: &Document<'_>) -> Result<(), DocumentError> {
    if let Some(table) = ["stage", "look"].into_iter().find(|table| document.has(&["api", table])) {
        let what = "the built-in plugin sends one request; remove this route, or write a plugin of your own";
        return Err(document.fault(&["api", table], what));
    }
    let known = [&OF_THE_DELIVERY[..], &OF_THE_ATTEMPT[..]].concat();
    match api.commit.placeholders().find(|name| !known.contains(name)) {
        Some(name) => Err(document.fault(
            &["api", "commit", "request"],
            format!("the built-in plugin has no value for {{{name}}}; the placeholders are {{{}}}", known.join("}, {")),
        )),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MANIFEST: &str = "partner = 'p'\nrevision = 1\n[builder]\nbuiltin = 'csv'\n[destination]\nfile = 'own.wasm'\n\
        [names]\nfinal = '{key}.csv'\n[api.commit]\nrequest = 'POST /u/{id}/done'\ndelivered = [201]\nrefused = [422]\n\
        [api.stage.open]\nrequest = 'POST /u'\n[api.status]\nrequest = 'GET /d/{key}'\ndelivered = [200]\nabsent = [404]\n";

    #[test]
    fn each_mistake_in_the_routes_is_found_at_its_line() {
        assert!(!Manifest::parse(MANIFEST).unwrap().contract.is_hidden());
        assert!(Manifest::parse(MANIFEST.split("[api.status]").next().unwrap()).unwrap().contract.is_hidden());
        for (old, new, line, words) in [
            ("file = 'own.wasm'", "builtin = 'sftp'", 6, "cannot deliver to an API"),
            ("file = 'own.wasm'", "builtin = 'https'", 13, "sends one request"),
            ("POST /u/{id}/done", "GET /u", 10, "must begin with POST or PUT"),
            ("POST /u/{id}/done", "POST https://other.example/u", 10, "must begin with `/`"),
            ("{id}/done", "../done", 10, "`..`"),
            ("{id}/done", "{id/done", 10, "a single brace"),
            ("[201]", "[302]", 11, "cannot prove a delivery"),
            ("[422]", "[503]", 12, "only a status from 400"),
            ("[422]", "[409]", 12, "already has this delivery"),
            ("[422]", "[422]\nheaders = { Authorization = 'Bearer x' }", 13, "belong in destinations.toml"),
            ("[422]", "[422]\nfield = 'state'", 13, "`delivered_values` is missing"),
            ("'POST /u'", "'POST /u/new/done'", 14, "also a request of [api.commit]"),
            ("/d/{key}", "/d/{id}", 16, "use {key} or {name}"),
            ("/d/{key}", "/d", 16, "must name the delivery"),
            ("[404]", "[500]", 18, "cannot stand for an absent"),
            ("[404]", "[404]\n[contract]\ncollects = true", 20, "`collects` is about a folder"),
        ] {
            let fault = Manifest::parse(&MANIFEST.replacen(old, new, 1)).unwrap_err();
            assert!(fault.line == line && fault.what.contains(words), "{new}: {fault}");
        }
    }
}
