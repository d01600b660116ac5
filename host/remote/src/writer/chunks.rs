//! Gives each request to an API its chunk of the file, and judges whether the partner has stored it.

use std::time::Duration;

use waybill_rules::api::{ApiTerms, Chunks, Meaning, PartnerRoute};
use waybill_rules::stored_text::GOT;
use waybill_spool::SpoolFile;

use super::Inner;
use crate::error::RemoteError;
use crate::gate::ApiWrite;
use crate::transport::api::{ApiReply, ApiRequest, ApiTrouble, Call};
use crate::transport::new_file::UploadVisibility;

/// The pauses in seconds before a chunk is sent again after a 5xx.
const PAUSES_AFTER_AN_ERROR: [u64; 3] = [1, 2, 4];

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

    /// Sends a staged chunk, and repeats it after a 5xx. That is safe, because the request names its place in the file and
    /// cannot complete the upload. Giving up would leave an open upload, for which some servers refuse a retry under its name.
    pub(super) async fn send_chunk(
        &self,
        route: &PartnerRoute,
        write: ApiWrite<'_>,
        mut call: Call,
    ) -> Result<ApiReply, RemoteError> {
        let (transport, lost) = (&self.parts.session.transport, &self.parts.lost);
        let is_server_error = |status| status >= 500;
        for seconds in PAUSES_AFTER_AN_ERROR {
            call.is_repeated_after = is_server_error;
            let reply = transport.call(call).await?;
            if !is_server_error(reply.status) {
                return Ok(reply);
            }
            tracing::info!(status = reply.status, attempt = %self.parts.names.attempt, "a chunk has failed, and is sent again");
            lost.run_until_cancelled(tokio::time::sleep(Duration::from_secs(seconds))).await;
            self.require_job_owned()?;
            call = self.compose(route, write, lost.clone(), UploadVisibility::AtOnce).await?;
            self.sign(route, &mut call).await?;
        }
        transport.call(call).await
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
        let text = if terms.commits_last_chunk() && reply.meaning(&commit_route(terms, chunks)) == Meaning::Done {
            let text = format!(
                "{got}, which by [api.commit] means that the upload is complete; ask the partner whether they have acted on a part of the file, and correct [api] in partner.toml"
            );
            self.trouble.get_or_init(|| ApiTrouble::CompletedEarly(text.clone()));
            text
        } else if reply.meaning(&route) == Meaning::Done {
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
    // Where the status route shows that the last chunk was not stored, a 4xx proves that the upload is incomplete.
    if terms.compares_sizes() {
        route.refused.extend((400..500).filter(|status| !AFTER_A_REPEATED_REQUEST.contains(status)));
    }
    route
}
