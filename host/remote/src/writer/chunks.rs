//! Gives each request to an API its chunk of the file, and judges whether the partner has stored it.

use waybill_rules::api::{ApiTerms, Chunks, Meaning, PartnerRoute};
use waybill_rules::stored_text::GOT;
use waybill_spool::SpoolFile;

use super::Inner;
use crate::error::RemoteError;
use crate::gate::ApiWrite;
use crate::transport::api::{ApiReply, ApiRequest, ApiTrouble};

/// A commit that has succeeded can still get these statuses, if a proxy has repeated it.
const AFTER_A_REPEATED_REQUEST: [u16; 7] = [404, 408, 409, 410, 423, 429, 499];

impl Inner {
    pub(super) fn chunks(&self, terms: &ApiTerms) -> Result<Chunks, RemoteError> {
        terms.chunks(self.parts.file.bytes()).map_err(|why| RemoteError::Invalid { why })
    }

    /// It fails for a file that cannot be cut, so that no request is sent for one.
    pub(super) fn plan<'a>(&self, terms: &'a ApiTerms, request: &'a ApiRequest) -> Result<ApiWrite<'a>, RemoteError> {
        let chunk = request.carries_file().then(|| self.gate().next_chunk());
        Ok(ApiWrite { terms, chunks: self.chunks(terms)?, request, chunk })
    }

    /// Returns what stands for the file in this request, and adds the placeholders of a chunk to `known`.
    pub(super) async fn content(
        &self,
        write: ApiWrite<'_>,
        known: &mut Vec<(&str, String)>,
    ) -> Result<SpoolFile, RemoteError> {
        let Some(index) = write.chunk.filter(|_| write.terms.chunk_stage().is_some()) else {
            return Ok(self.parts.file.clone());
        };
        let chunk = self.parts.file.slice(write.chunks.range(index)).await;
        let chunk = chunk.map_err(|error| RemoteError::NotSent { why: error.to_string() })?;
        known.extend(write.chunks.values(index));
        known.push(("chunk_sha256_base64", data_encoding::BASE64.encode(&chunk.sha256().0)));
        Ok(chunk)
    }

    /// Judges the reply to a staged chunk. One that looks like a success and proves nothing becomes an error.
    pub(super) fn judge_chunk(
        &self,
        terms: &ApiTerms,
        route: &PartnerRoute,
        (chunks, index): (Chunks, u32),
        reply: ApiReply,
    ) -> Result<ApiReply, RemoteError> {
        let route = route.expecting(&chunks.values(index));
        let (request, status) = (&route.request, reply.status_in_words());
        let got = format!("{request} {GOT} {status} for chunk {} of {}", index + 1, chunks.count);
        let text = if terms.commits_last_chunk() && reply.meaning(&commit_route(terms, chunks)) == Meaning::Delivered {
            let text = format!(
                "{got}, which by [api.commit] means that the upload is complete; ask the partner whether they have acted on a part of the file, and correct [api] in partner.toml"
            );
            self.trouble.get_or_init(|| ApiTrouble::CompletedEarly(text.clone()));
            text
        } else if reply.meaning(&route) == Meaning::Delivered {
            return Ok(ApiReply { is_accepted: true, ..reply });
        } else if let Some(field) = route.field.as_ref().filter(|_| route.delivered.contains(&reply.status)) {
            let expected = route.delivered_values.join(" or ");
            format!("{got}, but its {field:?} is not {expected}, so the partner may have stored only a part of it")
        } else if reply.is_accepted {
            format!("{got}, and that status is not under `delivered`")
        } else {
            return Ok(reply);
        };
        Err(RemoteError::Refused { code: None, text })
    }
}

/// The commit's route, with the values that its reply must have for this file.
pub(super) fn commit_route(terms: &ApiTerms, chunks: Chunks) -> PartnerRoute {
    let mut route = terms.commit.expecting(&chunks.values(chunks.count - 1));
    // A server can store all bytes and then refuse the file. Its size alone must not overrule that.
    if compares_sizes(terms) {
        route.refused.extend((400..500).filter(|status| !AFTER_A_REPEATED_REQUEST.contains(status)));
    }
    route
}

/// True if the status route says only how much of the file is stored.
pub(super) fn compares_sizes(terms: &ApiTerms) -> bool {
    terms.status.as_ref().is_some_and(|status| status.total.is_some())
}
