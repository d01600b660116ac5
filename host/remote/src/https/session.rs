//! A session at an API.
//!
//! It keeps no connection, only its credentials. It ends with the first request that gets no reply, and with the first
//! reply which says that the server is unavailable or does not accept the credentials. A server that asks us to wait gets
//! no request until then, and one that only reads does not end the session.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use async_trait::async_trait;
use waybill_rules::api::{
    ApiTerms, COMPLETE_UPLOAD, DELIVERY, Meaning, OF_THE_DELIVERY, PartnerRoute, ReplyFields, UNLISTED_STATUS,
    fields_in_words,
};
use waybill_rules::job::evidence_codes::{NO_ID_YET, NO_STATUS_ROUTE};
use waybill_rules::job::facts::{Entry, Found, Sha256};
use waybill_rules::stored_text::{ANSWERED, GOT};

use super::account::{ApiAccount, Url};
use super::client::{Client, NoReply};
use super::credentials::{Credentials, Header};
use super::presigned;
use super::signer::Signer;
use crate::error::{ConnectError, CreateError, Refusal, RemoteError};
use crate::transport::api::{ApiReply, ApiRequest, Call, Reach, made_up_ids, made_up_key};
use crate::transport::asked_wait::{AskedWait, LONGEST_WAIT_IN_ATTEMPT, SHORT_WAIT};
use crate::transport::capabilities::Capabilities;
use crate::transport::limits::SessionLimits;
use crate::transport::new_file::NewFile;
use crate::transport::open_session::OpenSession;
use crate::transport::readable::excerpt;
use crate::transport::requests::{NameFilter, Transport};
use crate::transport::server_facts::{REDIRECT, ServerFacts};

const NO_FILES: &str = "an API has routes, and no folder with files";

pub(super) type Session = OpenSession<HttpsTransport>;

pub(super) struct HttpsTransport {
    account: ApiAccount,
    limits: SessionLimits,
    client: Client,
    credentials: Credentials,
    signer: Signer,
    routes: Arc<ApiTerms>,
    /// The pause before each request, once the server has asked for a short one. It keeps the commit from being turned away.
    pace: OnceLock<Duration>,
    /// Where the server has redirected the request that tests the connection.
    redirect: OnceLock<String>,
}

impl Session {
    /// Opens a session with one request that changes nothing.
    pub(super) async fn open(account: &ApiAccount, limits: &SessionLimits) -> Result<Self, ConnectError> {
        let server = account.url.origin.to_string();
        let Some(routes) = account.routes.clone() else {
            return Err(ConnectError::Protocol {
                server,
                why: "it has no routes; add [api] to partner.toml".to_owned(),
            });
        };
        if let Some(route) = routes
            .presigned()
            .next()
            .filter(|_| account.presigned_origins.is_empty() && account.credential_origins.is_empty())
        {
            let why = format!(
                "{} goes to an address that the API names; list its origin under `presigned_origins` in destinations.toml",
                route.request
            );
            return Err(ConnectError::Protocol { server, why });
        }
        let client = Client::new(account, &account.url, "url", *limits)?;
        let transport = HttpsTransport {
            account: account.clone(),
            limits: *limits,
            client,
            credentials: Credentials::of(account, *limits)?,
            signer: Signer::of(account, &account.url)?,
            routes,
            pace: OnceLock::new(),
            redirect: OnceLock::new(),
        };
        let probing = async {
            transport.probe().await?;
            // The diagnosis probes twice, because a plugin that repeats its nonce gets only its second request refused.
            if transport.signer.is_diagnosing() { transport.probe().await } else { Ok(()) }
        };
        probing.await.map_err(|failure| match failure {
            NoReply::Misconfigured(why) => ConnectError::Protocol { server, why },
            NoReply::Unreachable(why) | NoReply::Interrupted(why) => ConnectError::Unreachable { server, why },
        })?;
        let directory = format!("{}/", account.url.path);
        let extensions =
            transport.redirect.get().map(|target| (REDIRECT.to_owned(), target.clone())).into_iter().collect();
        let facts = ServerFacts { banner: "an API".to_owned(), extensions, directory };
        Ok(Self::new(transport, Arc::default(), facts, *limits))
    }
}

impl HttpsTransport {
    /// Sends a request. One that only reads is repeated once, with a new token or after a short wait. A stage is
    /// repeated only if its token had ended early.
    async fn send(&self, call: Call) -> Result<ApiReply, NoReply> {
        let longest_wait = if call.only_reads { SHORT_WAIT } else { LONGEST_WAIT_IN_ATTEMPT };
        let copy = call.copy();
        let reply = self.send_once(call, longest_wait).await?;
        let Some(copy) = copy.filter(|copy| copy.only_reads || reply.is_token_renewed) else { return Ok(reply) };
        match self.client.wait.left() {
            Some(left) if reply.says_unavailable() && left <= SHORT_WAIT => {
                self.pace.get_or_init(|| left);
            }
            _ if reply.status == 401 && matches!(self.credentials, Credentials::Issued(_)) => {}
            _ => return Ok(reply),
        }
        self.send_once(copy, longest_wait).await
    }

    /// Sends a request to an address that the API has named. It gets our credentials only if the destination says so.
    async fn send_elsewhere(&self, to: &presigned::Target, mut call: Call) -> Result<ApiReply, NoReply> {
        if call.is_repeated_without_reply {
            to.client.wait.obey(LONGEST_WAIT_IN_ATTEMPT).await.map_err(NoReply::Unreachable)?;
        }
        if !to.gets_credentials {
            return presigned::send(&to.client, call).await;
        }
        let header = self.credentials.header().await?.unwrap_or_default();
        header.add_to(&mut call)?;
        let mut reply = presigned::send(&to.client, call).await?;
        header.remove_from(&mut reply);
        self.credentials.note_reply(&header, &mut reply).await;
        Ok(reply)
    }

    async fn send_once(&self, call: Call, longest_wait: Duration) -> Result<ApiReply, NoReply> {
        if let Some(pace) = self.pace.get() {
            tokio::time::sleep(*pace).await;
        }
        self.client.wait.obey(longest_wait).await.map_err(NoReply::Unreachable)?;
        let header = self.credentials.header().await?.unwrap_or_default();
        let mut reply = self.send_signed(call, &header).await?;
        self.credentials.note_reply(&header, &mut reply).await;
        Ok(reply)
    }

    /// All waiting is over by now, so the signature is fresh when it is sent.
    async fn send_signed(&self, mut call: Call, header: &Header) -> Result<ApiReply, NoReply> {
        let signature = self.signer.sign(&mut call).await?;
        header.add_to(&mut call)?;
        signature.add_to(&mut call)?;
        let mut reply = self.client.send(call).await?;
        signature.remove_from(&mut reply);
        header.remove_from(&mut reply);
        Ok(reply)
    }

    /// Does all that signing needs, the login included, and leaves the signature with the call.
    async fn sign_ahead(&self, call: &mut Call) -> Result<(), NoReply> {
        let header = self.credentials.header().await?.unwrap_or_default();
        *call.signature = self.signer.sign(call).await?;
        let mut trial = call.head();
        header.add_to(&mut trial)?;
        call.signature.add_to(&mut trial)
    }

    /// Finds out before cutoff 2 whether a delivery has a chance. Only a status route can test the credentials.
    async fn probe(&self) -> Result<(), NoReply> {
        let unusable = |error: RemoteError| NoReply::Misconfigured(error.to_string());
        let Some(route) = &self.routes.status else {
            self.client.wait.obey(SHORT_WAIT).await.map_err(NoReply::Unreachable)?;
            self.credentials.header().await?;
            let call = Call { route: "probe".to_owned(), ..Call::bare("OPTIONS", String::new()).map_err(unusable)? };
            let reply = self.send_signed(call, &Header::default()).await?;
            if let Some(target) = reply.redirect() {
                self.redirect.get_or_init(|| target);
            }
            // Servers refuse this method in many ways, among them 500 and 501.
            if matches!(reply.status, 429 | 502..=504) {
                return Err(NoReply::Unreachable(format!("it answered {}", reply.status_in_words())));
            }
            return Ok(());
        };
        let key = made_up_key();
        let reply =
            self.send(status_call(route, &key, &key, &made_up_ids(&self.routes, &key)).map_err(unusable)?).await?;
        let answered = format!("it answered {} with {}", route.request, reply.status_in_words());
        let advice = match reply.status {
            // Some APIs reply like this to a made-up id, which has the wrong format or is not ours to see.
            403 | 500 if self.routes.asks_by_id() && self.client.wait.left().is_none() => return Ok(()),
            _ if reply.says_unavailable() || self.client.wait.left().is_some() => {
                return Err(NoReply::Unreachable(answered));
            }
            401 | 403 if self.signer.is_needed() => {
                "; check the credentials and `request_keys` in destinations.toml, this machine's clock, and that the plugin signs what the partner specifies"
            }
            401 | 403 => "; have the partner check our credentials, or correct them in destinations.toml",
            300..=399 => ", and redirects are never followed; correct `url` in destinations.toml, or [api.status]",
            _ if reply.meaning(route) == Meaning::Done => {
                " for a made-up delivery, so that reply proves nothing; correct [api.status] in partner.toml"
            }
            _ => return Ok(()),
        };
        let said = excerpt(String::from_utf8_lossy(&reply.body).trim());
        let said = if said.is_empty() { said } else { format!(" ({said})") };
        Err(NoReply::Misconfigured(format!("{answered}{said}{advice}{}", self.signer.last_texts())))
    }
}

fn status_call(route: &PartnerRoute, name: &str, key: &str, ids: &ReplyFields) -> Result<Call, RemoteError> {
    let mut known = vec![("key", key.to_owned()), ("name", name.to_owned())];
    known.extend(ids.iter().map(|(name, value)| (name.as_str(), value.clone())));
    Call::compose(route, &known, ApiRequest::default(), None)
}

/// Our credentials follow a link only below `url`.
fn target_of_link(url: &Url, link: &str) -> Result<String, RemoteError> {
    let whole = if link.starts_with('/') { format!("{}{link}", url.origin) } else { link.to_owned() };
    let linked =
        Url::parse(&whole.replace('[', "%5B").replace(']', "%5D")).ok().filter(|linked| linked.origin == url.origin);
    let target =
        linked.as_ref().and_then(|linked| linked.path.strip_prefix(&url.path)).filter(|rest| rest.starts_with('/'));
    target.map(str::to_owned).ok_or_else(|| {
        RemoteError::forbidden(format!(
            "`next_page` names no address below {url}; if it is a cursor, put {{cursor}} into the route"
        ))
    })
}

fn remote_error(failure: NoReply) -> RemoteError {
    match failure {
        NoReply::Unreachable(why) | NoReply::Misconfigured(why) => RemoteError::NotSent { why },
        NoReply::Interrupted(why) => RemoteError::Unknown { why },
    }
}

fn no_files() -> RemoteError {
    RemoteError::refused(Refusal::Unsupported, NO_FILES)
}

#[async_trait]
impl Transport for Session {
    fn capabilities(&self) -> Capabilities {
        Capabilities { is_api: true, ..Capabilities::whole_files(NO_FILES) }
    }

    fn routes(&self) -> Option<&Arc<ApiTerms>> {
        Some(&self.inner.transport.routes)
    }

    fn asked_wait(&self) -> Option<&AskedWait> {
        Some(&self.inner.transport.client.wait)
    }

    async fn ping(&self) -> Result<(), RemoteError> {
        self.request(
            "a check of the connection",
            |inner| async move { inner.transport.probe().await.map_err(remote_error) },
        )
        .await
    }

    async fn sign_ahead(&self, call: &mut Call) -> Result<(), RemoteError> {
        let transport = &self.inner.transport;
        if call.reach != Reach::Route || !transport.signer.is_needed() {
            return Ok(());
        }
        transport.sign_ahead(call).await.map_err(|failure| match failure {
            NoReply::Misconfigured(why) => RemoteError::forbidden(why),
            NoReply::Unreachable(why) | NoReply::Interrupted(why) => RemoteError::NotSent { why },
        })
    }

    async fn call(&self, mut call: Call) -> Result<ApiReply, RemoteError> {
        let HttpsTransport { account, limits, .. } = &self.inner.transport;
        if call.reach == Reach::Link {
            call.target = target_of_link(&account.url, &call.target)?;
        }
        let elsewhere = (call.reach == Reach::Presigned).then(|| presigned::target(account, *limits, &mut call));
        let elsewhere = elsewhere.transpose().map_err(RemoteError::forbidden)?;
        // A request may take as long as it makes progress. The client limits each of its steps.
        self.run("a request", Duration::MAX, |inner| async move {
            let Call { only_reads, is_repeated_after, is_repeated_without_reply, .. } = call;
            let reply = match &elsewhere {
                Some(target) => inner.transport.send_elsewhere(target, call).await,
                None => inner.transport.send(call).await,
            };
            let reply = reply.map_err(remote_error);
            match &reply {
                // The outer error would end the session.
                Err(_) if is_repeated_without_reply => return Ok(reply),
                _ if elsewhere.is_some() => {}
                _ if only_reads && inner.transport.client.wait.left().is_some() => {}
                Ok(reply) if is_repeated_after(reply.status) => {}
                Ok(reply) if reply.says_unavailable() || reply.status == 401 => {
                    inner.connection.fail(format!("the API {ANSWERED} {}", reply.status_in_words()));
                }
                Err(RemoteError::NotSent { why }) => inner.connection.fail(why.clone()),
                Ok(_) | Err(_) => {}
            }
            reply.map(Ok)
        })
        .await?
    }

    async fn stat_delivery(&self, name: &str, key: &str, ids: &ReplyFields) -> Result<Found, RemoteError> {
        let Some(route) = &self.inner.transport.routes.status else {
            return Ok(Found::NotVisible { why: NO_STATUS_ROUTE.text.to_owned() });
        };
        if !route.placeholders().all(|one| OF_THE_DELIVERY.contains(&one) || ids.contains_key(one)) {
            return Ok(Found::NotVisible { why: NO_ID_YET.text.to_owned() });
        }
        let reply = self.call(status_call(route, name, key, ids)?).await?;
        let terms = &self.inner.transport.routes;
        let name = if terms.asks_by_id() { fields_in_words(ids) } else { name.to_owned() };
        let got = format!("{} {GOT} {}", route.request, reply.status_in_words());
        Ok(match reply.meaning(route) {
            Meaning::Done => {
                let kind = if route.compares_sizes() { COMPLETE_UPLOAD } else { DELIVERY };
                Found::Present(Entry { name, kind: kind.to_owned(), bytes: None, modified: None })
            }
            Meaning::Absent => Found::Absent,
            Meaning::Refused => terms.refusal(route, reply.parts()).found(),
            Meaning::Waiting => {
                Found::Unknown { why: format!("{got}, which means that the partner has not decided yet") }
            }
            // A tus server answers 423 while it still stores a chunk.
            Meaning::Unlisted if reply.says_unavailable() || matches!(reply.status, 401 | 423) => {
                Found::Unknown { why: got }
            }
            Meaning::Unlisted => Found::Unknown { why: format!("{got}, {UNLISTED_STATUS}") },
        })
    }

    async fn stat(&self, _: &str) -> Result<Found, RemoteError> {
        Err(no_files())
    }

    async fn list(&self, _: &str, _: &str, _: usize, _: NameFilter) -> Result<Vec<Entry>, RemoteError> {
        Err(no_files())
    }

    async fn create(&self, _: &str, _: NewFile) -> Result<(), CreateError> {
        Err(CreateError { may_exist: false, error: no_files() })
    }

    async fn read(&self, _: &str, _: u64, _: u32) -> Result<Vec<u8>, RemoteError> {
        Err(no_files())
    }

    async fn read_digest(&self, _: &str, _: u64) -> Result<(Sha256, u64), RemoteError> {
        Err(no_files())
    }

    async fn remove(&self, _: &str) -> Result<(), RemoteError> {
        Err(no_files())
    }
}
