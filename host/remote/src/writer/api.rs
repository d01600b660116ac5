//! Writing to an API: the requests that prepare a delivery, and the commit.
//!
//! The commit is the attempt's publish. It is sent at most once, after the fence, with the delivery key as its
//! idempotency key. The host reads its reply by the manifest, whatever the plugin makes of it. Of a reply only the status
//! and the named fields are evidence, because its body may quote the file.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use tokio_util::sync::CancellationToken;
use tracing::{Instrument as _, info};
use waybill_rules::answers::AnswerResult;
use waybill_rules::api::{ApiTerms, COMMIT, Meaning, PartnerRoute};
use waybill_rules::job::evidence::{Acknowledged, Answer, Receipt};
use waybill_rules::stored_text::{GOT, with_partner_text};

use super::chunks::commit_route;
use super::{Inner, SentFile, Writer};
use crate::error::RemoteError;
use crate::gate::{ApiWrite, quoted};
use crate::transport::api::{ApiReply, ApiRequest, ApiTrouble, Call, MAX_BODY_BYTES, MAX_PARSED_BYTES};
use crate::transport::asked_wait::LONGEST_WAIT_IN_ATTEMPT;
use crate::transport::new_file::{Content, NewFile, UploadVisibility};
use crate::transport::reply_fields::FieldReader;

/// HTTP itself says that a request with this reply was not applied (RFC 9110, section 15.5.2).
const UNAUTHORIZED: u16 = 401;

impl Writer {
    /// How many chunks must be staged before the commit.
    pub fn chunks_to_stage(&self) -> Result<u32, RemoteError> {
        let routes = self.routes()?;
        Ok(if routes.chunk_stage().is_some() { self.inner.chunks(&routes)?.stageable } else { 0 })
    }

    /// Sends a request to one of the routes that prepare the commit.
    pub async fn stage(&self, name: &str, request: ApiRequest) -> Result<ApiReply, RemoteError> {
        let routes = self.routes()?;
        let Some(route) = routes.stage.get(name).cloned() else {
            return Err(RemoteError::forbidden(format!("{} is not a route under [api.stage]", quoted(name))));
        };
        let write = self.inner.plan(&routes, &request)?;
        // The gate's refusal says more than a placeholder without a value would.
        self.inner.gate().clone().ask_to_stage(name, write)?;
        let mut call =
            self.inner.compose(&route, write, self.inner.parts.lost.clone(), UploadVisibility::AtOnce).await?;
        require_own_route(&routes, &route, &call)?;
        self.inner.sign(&route, &mut call).await?;
        self.inner.require_job_owned()?;
        self.inner.gate().ask_to_stage(name, write)?;
        let ApiWrite { chunks, chunk, .. } = write;
        self.run(|inner| async move {
            let own_chunk = chunk.filter(|_| route.chunk_bytes.is_some());
            let mut reply = if let Some(index) = own_chunk {
                inner
                    .send_chunk(&route, ApiWrite { terms: &routes, chunks, request: &request, chunk }, index, call)
                    .await
            } else {
                let reply = inner.parts.session.transport.call(call).await.and_then(ApiReply::whole);
                inner.note_trouble(&route, &reply);
                reply.and_then(|reply| judge_stage(&route, reply))
            };
            if let Ok(accepted) = &reply
                && accepted.is_accepted
                && let Err(why) = inner.keep_from(&routes, &route, accepted).await
            {
                reply = Err(RemoteError::NotSent { why });
            }
            if chunk.is_some() {
                let is_whole = inner.gate().staged(chunks, reply.as_ref().is_ok_and(|reply| reply.is_accepted));
                inner.outcome().sent = is_whole.then(|| inner.sent_file());
            } else {
                inner.gate().ended();
            }
            reply
        })
        .await
    }

    /// Sends the stages that the host sends by itself, and then the one irreversible request. `request` goes to those
    /// that have no body of their own.
    pub async fn commit(&self, request: ApiRequest) -> Result<ApiReply, RemoteError> {
        let routes = self.routes()?;
        let request_to = |route: &PartnerRoute| {
            if route.body.is_none() || routes.steps.is_empty() { request.clone() } else { ApiRequest::default() }
        };
        for (name, route) in routes.steps.iter().filter_map(|name| routes.stage.get_key_value(name)) {
            let times = if route.chunk_bytes.is_some() { self.chunks_to_stage()? } else { 1 };
            for _ in 0..times {
                let mut reply = self.stage(name, request_to(route)).await?;
                if !reply.is_accepted {
                    reply.body = [format!("(to {}) ", route.request).into_bytes(), reply.body].concat();
                    return Ok(reply);
                }
            }
        }
        self.commit_only(request_to(&routes.commit)).await
    }

    async fn commit_only(&self, request: ApiRequest) -> Result<ApiReply, RemoteError> {
        let (routes, parts) = (self.routes()?, &self.inner.parts);
        let write = self.inner.plan(&routes, &request)?;
        // A call that the gate will refuse must not change the recorded ids.
        let _ = self.inner.gate().clone().ask_to_commit(write)?;
        // Of two arguments with one name, the first is sent.
        let arguments =
            request.arguments.iter().rev().filter(|(name, _)| routes.keeps_argument(name)).cloned().collect();
        // After the fence, losing the job does not stop the request.
        let visibility = UploadVisibility::AtTheEnd { not_after: parts.times.not_after };
        let mut call = self.inner.compose(&routes.commit, write, CancellationToken::new(), visibility).await?;
        call.set_header(&routes.idempotency_header, &self.inner.idempotency_key())?;
        self.inner.keep(&routes, arguments).await.map_err(|why| RemoteError::NotSent { why })?;
        if routes.asks_by_id() || routes.chunk_stage().is_some() {
            self.inner.require_open_import().await?;
        }
        // An attempt that has not passed the fence is easier to replace.
        if let Some(wait) = parts.session.transport.asked_wait() {
            wait.obey(LONGEST_WAIT_IN_ATTEMPT).await.map_err(|why| RemoteError::NotSent { why })?;
        }
        if !parts.session.is_usable() {
            return Err(RemoteError::NotSent { why: "an earlier request has ended the session".to_owned() });
        }
        self.inner.sign(&routes.commit, &mut call).await?;
        let grant = self.inner.gate().ask_to_commit(write)?;
        let route = commit_route(&routes, write.chunks);
        self.run(|inner| async move {
            inner.commit_fence(grant).await?;
            inner.commit(&routes, &route, call).instrument(tracing::info_span!("publish")).await
        })
        .await
    }

    /// For the host: says that an earlier attempt of the delivery key may have sent other bytes.
    pub fn mark_new_content(&self) {
        self.inner.is_new_content.store(true, Ordering::SeqCst);
    }

    /// For the host: the first failure at an API, or a missing folder, that would also affect the destination's next
    /// job.
    pub fn api_trouble(&self) -> Option<&ApiTrouble> {
        self.inner.trouble.get()
    }

    pub(super) fn require_folder(&self) -> Result<(), RemoteError> {
        if self.inner.parts.session.capabilities().is_api {
            return Err(RemoteError::forbidden("this destination is an API: use `stage` and `commit`"));
        }
        Ok(())
    }

    fn routes(&self) -> Result<Arc<ApiTerms>, RemoteError> {
        let routes = self.inner.parts.session.transport.routes().cloned();
        routes.ok_or_else(|| RemoteError::forbidden("this destination is not an API: use `send` and `publish`"))
    }
}

impl Inner {
    /// A request that cannot be signed is not sent, and the destination's next job would fail alike.
    pub(super) async fn sign(&self, route: &PartnerRoute, call: &mut Call) -> Result<(), RemoteError> {
        let signed = self.parts.session.transport.sign_ahead(call).await;
        signed.inspect_err(|error| self.note_trouble(route, &Err(error.clone())))
    }

    /// Returns the delivery key, with the start of the file's checksum appended if an earlier attempt may have sent
    /// other bytes. An API may answer a known key by repeating its first reply, which would prove nothing about the new
    /// content.
    fn idempotency_key(&self) -> String {
        let key = &self.parts.names.key;
        if self.is_new_content.load(Ordering::SeqCst) {
            format!("{key}-{:.12}", self.parts.file.sha256().to_string())
        } else {
            key.clone()
        }
    }

    pub(super) async fn compose(
        &self,
        route: &PartnerRoute,
        write: ApiWrite<'_>,
        lost: CancellationToken,
        visibility: UploadVisibility,
    ) -> Result<Call, RemoteError> {
        let (names, file, request) = (&self.parts.names, &self.parts.file, write.request.clone());
        let fields = self.fields().clone();
        let mut known = vec![
            ("key", names.key.clone()),
            ("name", names.final_name.clone()),
            ("attempt", names.attempt.clone()),
            ("bytes", file.bytes().to_string()),
            ("sha256", file.sha256().to_string()),
            ("sha256_base64", data_encoding::BASE64.encode(&file.sha256().0)),
        ];
        let file = self.content(write, &mut known).await?;
        let not_given = fields.iter().filter(|(name, _)| request.arguments.iter().all(|(given, _)| given != *name));
        known.extend(not_given.map(|(name, value)| (name.as_str(), value.clone())));
        Call::compose(route, &known, request, Some(NewFile { content: Content::Built { file, lost }, visibility }))
    }

    async fn commit(&self, routes: &ApiTerms, route: &PartnerRoute, mut call: Call) -> Result<ApiReply, RemoteError> {
        let is_result = routes.results.iter().any(|result| result == COMMIT);
        if is_result {
            call.most_reply_bytes = MAX_PARSED_BYTES;
        }
        let mut reply = self.parts.session.transport.call(call).await;
        let answer = match &mut reply {
            Ok(reply) => {
                let mut answer = answer(routes, route, reply);
                // An API that refuses every row may create no import. The reply is then the only result, and its reader
                // says what became of the rows.
                let has_only_result =
                    is_result && !reply.is_cut && FieldReader::new(reply).kept(routes, route).is_err();
                if answer == Answer::Acknowledged
                    && !has_only_result
                    && let Err(why) = self.keep_from(routes, route, reply).await
                {
                    answer = Answer::Unanswered { why };
                }
                reply.is_accepted = answer == Answer::Acknowledged;
                Some(answer)
            }
            Err(RemoteError::Unknown { why }) => Some(Answer::Unanswered { why: why.clone() }),
            Err(_) => None,
        };
        self.note_trouble(route, &reply);
        let (form, journal) = (self.parts.permit.form, &self.parts.journal);
        match &reply {
            // The receipt is recorded first, because it proves the delivery by itself.
            Ok(reply) if reply.is_accepted => {
                self.outcome().sent = Some(self.sent_file());
                journal.saw(Receipt { acknowledgments: vec![self.receipt(route, reply)], ..Receipt::default() }).await;
                if is_result && !reply.is_cut {
                    journal.keep_reply(&reply.body).await;
                }
            }
            // The partner has stored only a part of the last chunk, which is no error in the settings.
            Ok(reply)
                if routes.commits_last_chunk()
                    && routes.chunk_stage().is_some_and(|(_, chunk)| chunk.delivered.contains(&reply.status)) => {}
            Ok(reply) if matches!(reply.meaning(route), Meaning::Waiting | Meaning::Absent) => {}
            // The upload has expired.
            Ok(reply) if reply.status == 404 && routes.commits_last_chunk() && !self.fields().is_empty() => {}
            Ok(reply) if matches!(reply.status, 200..400 | 404 | 405) && !route.delivered.contains(&reply.status) => {
                let (request, status) = (&route.request, reply.status_in_words());
                self.trouble.get_or_init(|| {
                    ApiTrouble::NeedsAttention(format!(
                        "the API answered {request} with {status}; correct `url` in destinations.toml, or [api.commit] in partner.toml"
                    ))
                });
            }
            Ok(_) | Err(_) => {}
        }
        if let Some(answer) = &answer {
            self.outcome().publish = Some((form, answer.clone()));
            journal.published(form, answer).await;
            info!(?answer, attempt = %self.parts.names.attempt, "the commit was answered");
        }
        self.gate().published(answer.as_ref());
        if let Ok(reply) = &mut reply {
            reply.body.truncate(MAX_BODY_BYTES);
        }
        reply
    }

    /// The reply to our own request is about this very attempt. A protocol with a signed receipt would verify it here, and
    /// put the checksum that the partner signed into `sha256`, which the verdict compares with ours.
    fn receipt(&self, route: &PartnerRoute, reply: &ApiReply) -> Acknowledged {
        Acknowledged {
            name: format!("to {}", route.request),
            says: AnswerResult::Received.code().to_owned(),
            key: Some(self.parts.names.key.clone()),
            attempt: Some(self.parts.names.attempt.clone()),
            sha256: None,
            reason: Some(reply.status_in_words()),
        }
    }

    fn sent_file(&self) -> SentFile {
        SentFile { temporary: None, bytes: self.parts.file.bytes(), read_back: false }
    }

    pub(super) fn note_trouble(&self, route: &PartnerRoute, reply: &Result<ApiReply, RemoteError>) {
        let (request, is_presigned) = (&route.request, route.address().is_some());
        let trouble = match reply {
            Err(RemoteError::Forbidden { why }) => ApiTrouble::NeedsAttention(why.clone()),
            Err(RemoteError::NotSent { .. }) if is_presigned => ApiTrouble::Passing,
            Ok(reply) if reply.is_token_renewed => return,
            Ok(reply) if is_presigned && matches!(reply.status, 401 | 403) => ApiTrouble::NeedsAttention(format!(
                "the presigned address answered {request} with {}; check that the method, `content_type` and `headers` in partner.toml are those that the API has signed, or list its origin under `credential_origins` if it needs our credentials",
                reply.status_in_words()
            )),
            Ok(reply) if reply.status == 403 && reply.headers.iter().any(|(name, _)| name == "retry-after") => {
                ApiTrouble::Passing
            }
            Ok(reply) if matches!(reply.status, 401 | 403) => ApiTrouble::NeedsAttention(format!(
                "the API answered {request} with {}; have the partner check our credentials, or correct them in destinations.toml",
                reply.status_in_words()
            )),
            Ok(reply) if reply.says_unavailable() => ApiTrouble::Passing,
            Err(RemoteError::Unknown { .. }) => ApiTrouble::Passing,
            Ok(_) | Err(_) => return,
        };
        self.trouble.get_or_init(|| trouble);
    }
}

/// Refuses a stage whose arguments would make it the commit or a chunk.
fn require_own_route(routes: &ApiTerms, stage: &PartnerRoute, call: &Call) -> Result<(), RemoteError> {
    let is = |route: &PartnerRoute| route.matches(call.method.as_str(), &call.target);
    let is_chunk = stage.chunk_bytes.is_some();
    if is(&routes.commit) && !(is_chunk && routes.commits_last_chunk()) {
        Err(RemoteError::forbidden("with these arguments, the request would be the commit"))
    } else if !is_chunk && routes.chunk_stage().is_some_and(|(_, route)| is(route)) {
        Err(RemoteError::forbidden("with these arguments, the request would be a chunk"))
    } else {
        Ok(())
    }
}

/// A stage's reply that looks like a success becomes an error unless its `field` confirms it.
fn judge_stage(route: &PartnerRoute, reply: ApiReply) -> Result<ApiReply, RemoteError> {
    if !reply.is_accepted || reply.meaning(route) == Meaning::Done {
        return Ok(reply);
    }
    let got = format!("{} {GOT} {} without a confirmation", route.request, reply.status_in_words());
    Err(RemoteError::Refused { code: None, text: with_partner_text(got, route.words_in(reply.parts()).as_deref()) })
}

fn answer(terms: &ApiTerms, route: &PartnerRoute, reply: &ApiReply) -> Answer {
    let (request, status) = (&route.request, reply.status_in_words());
    let got = format!("{request} {GOT} {status}");
    let meaning = if reply.status == UNAUTHORIZED { Meaning::Refused } else { reply.meaning(route) };
    let why = match (meaning, &route.field) {
        (Meaning::Done, _) => return Answer::Acknowledged,
        (Meaning::Refused | Meaning::Absent, _) => {
            let refusal = terms.refusal(route, reply.parts());
            if refusal.kept_nothing {
                let renewed = if reply.is_token_renewed {
                    ", because the token had ended early; a retry will use a new one"
                } else {
                    ""
                };
                let text = with_partner_text(format!("{status} to {request}{renewed}"), refusal.words.as_deref());
                return Answer::Refused { code: Some(reply.status.into()), text };
            }
            with_partner_text(format!("{got}, a refusal with some rows kept"), refusal.words.as_deref())
        }
        (Meaning::Waiting, _) => format!("{got}, which means that the partner has not decided yet"),
        (Meaning::Unlisted, Some(field)) if route.delivered.contains(&reply.status) => {
            format!("{got}, but its {field:?} is none of `delivered_values`")
        }
        (Meaning::Unlisted, _) => format!("{got}, which is not a conclusive reply under [api.commit]"),
    };
    Answer::Unanswered { why }
}
