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

/// The pauses in seconds before a chunk is sent again.
const PAUSES_AFTER_AN_ERROR: [u64; 3] = [1, 2, 4];
/// These statuses say that the server expects another part of the file.
const CONFLICT: u16 = 409;
const RANGE_NOT_SATISFIABLE: u16 = 416;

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

    /// Sends a staged chunk, and repeats it after a 429, a 5xx or no reply. That is safe, because the request names its
    /// place in the file and cannot complete the upload. Giving up would leave an open upload, for which some servers
    /// refuse a retry under its name.
    pub(super) async fn send_chunk(
        &self,
        route: &PartnerRoute,
        write: ApiWrite<'_>,
        index: u32,
        mut call: Call,
    ) -> Result<ApiReply, RemoteError> {
        let (transport, lost) = (&self.parts.session.transport, &self.parts.lost);
        let may_pass = |status| status == 429 || status >= 500;
        let (mut pauses, mut may_be_stored) = (PAUSES_AFTER_AN_ERROR.into_iter(), false);
        let reply = loop {
            let pause = pauses.next();
            if pause.is_some() {
                (call.is_repeated_after, call.is_repeated_without_reply) = (may_pass, true);
            }
            let reply = transport.call(call).await.and_then(ApiReply::whole);
            let is_repeated = match &reply {
                Ok(reply) => may_pass(reply.status) || reply.is_token_renewed,
                Err(error) => matches!(error, RemoteError::Unknown { .. } | RemoteError::NotSent { .. }),
            };
            let Some(seconds) = pause.filter(|_| is_repeated && self.parts.session.is_usable()) else { break reply };
            let status = reply.ok().map(|reply| reply.status);
            may_be_stored |= status.is_none_or(|status| status >= 500);
            tracing::info!(status, attempt = %self.parts.names.attempt, "a chunk has failed, and is sent again");
            lost.run_until_cancelled(tokio::time::sleep(Duration::from_secs(seconds))).await;
            self.require_job_owned()?;
            call = self.compose(route, write, lost.clone(), UploadVisibility::AtOnce).await?;
            self.sign(route, &mut call).await?;
        };
        self.note_trouble(route, &reply);
        let reply = reply?;
        if may_be_stored && self.was_stored_before(write, index, reply.status).await {
            return Ok(ApiReply { is_accepted: true, ..reply });
        }
        self.judge_chunk(write.terms, route, (write.chunks, index), reply)
    }

    /// True if the server refuses a repeated chunk because it has stored it already. A status route that counts the
    /// stored bytes proves that. Otherwise the next chunk does, because such a server refuses one that leaves a gap.
    async fn was_stored_before(&self, write: ApiWrite<'_>, index: u32, status: u16) -> bool {
        let ApiWrite { terms, chunks, .. } = write;
        if ![CONFLICT, RANGE_NOT_SATISFIABLE].contains(&status) {
            return false;
        }
        let Some(route) = terms.status.as_ref().filter(|route| route.compares_sizes()) else {
            return index + 1 < chunks.stageable || (terms.commits_last_chunk() && status == RANGE_NOT_SATISFIABLE);
        };
        let (names, fields) = (&self.parts.names, self.fields().clone());
        let mut known = vec![("key", names.key.clone()), ("name", names.final_name.clone())];
        known.extend(fields.iter().map(|(name, value)| (name.as_str(), value.clone())));
        let Ok(call) = Call::compose(route, &known, ApiRequest::default(), None) else { return false };
        let reply = self.parts.session.transport.call(call).await;
        reply.is_ok_and(|reply| route.stored_bytes(reply.parts()) == Some(chunks.range(index).end))
    }

    /// Judges the reply to a staged chunk. One that looks like a success and proves nothing becomes an error.
    fn judge_chunk(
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
