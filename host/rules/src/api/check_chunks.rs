//! Checks that the routes for an upload in chunks can distinguish a complete upload from an incomplete one.

use super::check_fields::{Fault, fault};
use super::route::{PartnerRoute, header_of, placeholders};
use super::{ApiTerms, COMMIT, OF_A_CHUNK, PRESIGNED_REPLY_HEADERS};

impl ApiTerms {
    pub(super) fn check_chunks(&self) -> Result<(), Fault<'_>> {
        let Some((chunk_name, chunk)) = self.chunk_stage() else { return Ok(()) };
        let stages = self.stage.iter().filter(|(name, _)| *name != chunk_name);
        let mut others: Vec<_> = stages.map(|(name, route)| (vec!["stage", name.as_str()], route)).collect();
        others.extend(self.look.iter().map(|(name, route)| (vec!["look", name.as_str()], route)));
        others.extend(self.status.iter().map(|route| (vec!["status"], route)));
        for (path, route) in others {
            if route.chunk_bytes.is_some() {
                return fault(&path, "chunk_bytes", "only one stage can have `chunk_bytes`; remove it here");
            } else if let Some(name) = route.placeholders().find(|name| OF_A_CHUNK.contains(name)) {
                return fault(&path, "request", format!("{{{name}}} is known only in a request that carries a chunk"));
            }
        }
        let path = ["stage", chunk_name.as_str()];
        check_carrier(&path, chunk)?;
        if !chunk.keep.is_empty() {
            return fault(&path, "keep", "each chunk would replace these fields; remove `keep` here");
        } else if chunk.delivered.contains(&308) && chunk.field.is_none() {
            return fault(&path, "delivered", "308 alone may be a redirect; set `field`, such as \"header:Range\"");
        } else if chunk.delivered.is_empty() {
            let what =
                "`delivered` is missing: list the statuses by which the partner says that they have stored a chunk";
            return fault(&path, "request", what);
        }
        // A server that takes chunks by their names or numbers may build the file from those that the commit lists.
        let is_numbered = chunk.placeholders().any(|name| matches!(name, "chunk_id" | "chunk_number"));
        let names_first =
            |body: &str| body.split(|c: char| !c.is_ascii_alphanumeric()).any(|word| word.parse() == Ok(1_u32));
        if is_numbered && self.commit.body.as_deref().is_some_and(names_first) {
            let what = "this looks like a fixed list of chunks, which would cut a longer file short; write the body in a plugin";
            return fault(&[COMMIT], "body", what);
        }
        if self.commits_last_chunk() { self.check_last_chunk(&path, chunk) } else { Ok(()) }
    }

    fn check_last_chunk<'a>(&'a self, chunk_path: &[&'a str], chunk: &PartnerRoute) -> Result<(), Fault<'a>> {
        let commit = &self.commit;
        check_carrier(&[COMMIT], commit)?;
        let shares_status = chunk.delivered.iter().any(|status| commit.delivered.contains(status));
        for (path, route) in [(chunk_path, chunk), (&[COMMIT][..], commit)] {
            if shares_status && route.field.is_none() {
                let what = "a chunk and the commit get the same status, which does not say how much the partner has; set `field` and `delivered_values`, such as \"header:Upload-Offset\" and [\"{chunk_end}\"]";
                return fault(path, "delivered", what);
            }
        }
        if !self.stage.values().chain([commit]).flat_map(PartnerRoute::placeholders).any(|name| name == "bytes") {
            let what = "no request states the file's size, so an earlier chunk could complete the upload; write {bytes} where the API expects it";
            return fault(&[COMMIT], "request", what);
        }
        if commit.address().is_some() && (!commit.keep.is_empty() || self.results.iter().any(|one| one == COMMIT)) {
            let what =
                "the reply from a presigned address is not kept; remove `keep` here, and any reader of this reply";
            return fault(&[COMMIT], "request", what);
        }
        if self.status.as_ref().is_some_and(|status| status.target() == commit.target() && status.field.is_none()) {
            let what = "an incomplete upload gets this status too; set `field` and `total`, such as \"header:Upload-Offset\" and \"header:Upload-Length\"";
            return fault(&["status"], "delivered", what);
        }
        Ok(())
    }
}

/// Checks a route that carries a chunk.
fn check_carrier<'a>(path: &[&'a str], route: &PartnerRoute) -> Result<(), Fault<'a>> {
    let is_read = |header: &str| PRESIGNED_REPLY_HEADERS.contains(&header.to_ascii_lowercase().as_str());
    let mut expected = route.delivered_values.iter().flat_map(|value| placeholders(value));
    let is_position = |name: &str| name == "bytes" || (OF_A_CHUNK.contains(&name) && name != "chunk_sha256_base64");
    if route.body.is_some() {
        fault(path, "body", "this request carries a chunk; remove `body`")
    } else if !route.placeholders().any(|name| matches!(name, "chunk_offset" | "chunk_number" | "chunk_id")) {
        fault(
            path,
            "request",
            "the request does not identify its chunk; add {chunk_offset}, {chunk_number} or {chunk_id}",
        )
    } else if placeholders(route.target()).any(|name| name == "chunk_sha256_base64") {
        fault(path, "request", "{chunk_sha256_base64} can be used only in a header")
    } else if let Some(name) = expected.find(|name| !is_position(name)) {
        fault(path, "delivered_values", format!("{{{name}}} has no value here; use {{chunk_end}} or {{chunk_last}}"))
    } else if route.address().is_some() && route.field.as_deref().is_some_and(|at| !header_of(at).is_some_and(is_read))
    {
        fault(path, "field", "at a presigned address, `field` must be \"header:Range\" or \"header:Upload-Offset\"")
    } else {
        Ok(())
    }
}
