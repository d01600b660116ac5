//! A simulated API that has the manifest's routes, behaves as the manifest describes, and injects one fault.
//!
//! It ignores the idempotency key, so that a second commit counts as a second delivery.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use waybill_rules::api::{ApiTerms, MADE_UP_KEY, PartnerRoute};
use waybill_simulated::http::{Reply, Request};

use super::fault::{ApiFault, Mishap, Place};
use super::replies::{confirming, presigned_target, proving, with_kept_fields};
use super::transcript;
use crate::case::RouteReply;

/// Where it issues OAuth tokens.
pub(super) const LOGIN_TARGET: &str = "/made-up-login";

pub(super) struct Partner {
    pub terms: ApiTerms,
    pub replies: BTreeMap<String, RouteReply>,
    pub fault: ApiFault,
    /// The bytes that are to be delivered.
    pub file: Vec<u8>,
    pub log: Mutex<Log>,
}

#[derive(Debug, Default)]
pub(super) struct Log {
    pub has_struck: bool,
    /// Each request with the name of its route, apart from those for the status.
    pub requests: Vec<(String, Request)>,
    /// The latest request for the delivery's status.
    pub status: Option<Request>,
    /// The idempotency key of each request to the commit, whether or not it took effect.
    pub commits: Vec<Option<String>>,
    /// How many commits took effect.
    pub deliveries: usize,
    /// How many requests to `stage` or `commit` have arrived.
    pub writes: usize,
    /// How many chunks of the file were in the requests that took effect, in their order.
    pub chunks: u32,
    /// All chunks of the file have arrived. A file that is sent whole is one chunk.
    pub has_file: bool,
    /// A delayed commit has not taken effect yet.
    pub is_landing: bool,
}

impl Partner {
    pub fn answer(&self, request: &Request) -> Option<Reply> {
        let is = |route: &PartnerRoute| match route.address() {
            Some(field) => route.method() == request.method && request.target == presigned_target(field),
            None => route.matches(&request.method, &request.target),
        };
        let host = request.header("host").unwrap_or_default();
        let mut named = self.terms.stage.iter().chain(&self.terms.look);
        let mut log = self.log();
        if request.target == LOGIN_TARGET {
            if log.requests.is_empty() {
                log.requests.push(("login".to_owned(), transcript::with_readable_form(request)));
            }
            return Some(Reply::new(200, r#"{"access_token": "made-up-token"}"#));
        }
        let chunks = self.terms.chunks(self.file.len() as u64).ok();
        let values = chunks.map_or_default(|chunks| chunks.values(log.chunks.min(chunks.count - 1)));
        // As at a real server, it is the number of bytes that makes a chunk the last one.
        let is_early_chunk = self.terms.commits_last_chunk()
            && chunks
                .is_some_and(|all| all.range(log.chunks).start + (request.body.len() as u64) < self.file.len() as u64);
        if is(&self.terms.commit) && !is_early_chunk {
            log.writes += 1;
            self.note("commit", &self.terms.commit, request, &mut log);
            log.commits.push(request.header(&self.terms.idempotency_header).map(str::to_owned));
            let mishap = if let Place::Commit(mishap) = self.fault.place { Some(mishap) } else { None };
            self.meet(mishap, &self.terms.commit, request, &mut log, |log| {
                log.deliveries += 1;
                with_kept_fields(
                    proving(&self.terms.commit.expecting(&values), true),
                    false,
                    &self.terms.commit,
                    &self.terms,
                    host,
                )
            })
        } else if let Some(route) = self.terms.status.as_ref().filter(|route| is(route)) {
            if is_probe(request) {
                return Some(proving(route, false));
            }
            log.status = Some(request.clone());
            let mishap = if let Place::Status(mishap) = self.fault.place { Some(mishap) } else { None };
            self.meet(mishap, route, request, &mut log, |log| {
                log.has_struck |= self.fault.place == Place::KeyTaken;
                proving(route, log.deliveries > 0 || self.fault.place == Place::KeyTaken)
            })
        } else if let Some((name, route)) = named.find(|(_, route)| is(route)) {
            self.note(name, route, request, &mut log);
            log.writes += usize::from(self.terms.stage.contains_key(name));
            let mishap = match self.fault.place {
                Place::Stage(mishap) if self.fault.route.as_ref() == Some(name) => Some(mishap),
                _ => None,
            };
            let RouteReply { status, headers, body } = self.replies.get(name).cloned().unwrap_or_default();
            let status = status.or(route.delivered.first().copied()).unwrap_or(200);
            let reply =
                confirming(Reply { status, headers: headers.into_iter().collect(), body }, &route.expecting(&values));
            self.meet(mishap, route, request, &mut log, |_| {
                with_kept_fields(reply, self.replies.contains_key(name), route, &self.terms, host)
            })
        } else {
            Some(Reply::new(404, "there is no such route"))
        }
    }

    fn chunk(&self, index: u32) -> Option<&[u8]> {
        let range = self.terms.chunks(self.file.len() as u64).ok().filter(|all| index < all.count)?.range(index);
        self.file.get(usize::try_from(range.start).ok()?..usize::try_from(range.end).ok()?)
    }

    /// Keeps a request for the golden file.
    fn note(&self, name: &str, route: &PartnerRoute, request: &Request, log: &mut Log) {
        let shown = match self.chunk(log.chunks).filter(|_| self.takes_chunk(route)) {
            Some(chunk) => transcript::without_chunk(request, route, chunk, log.chunks + 1),
            None => request.clone(),
        };
        log.requests.push((name.to_owned(), shown));
    }

    fn takes_chunk(&self, route: &PartnerRoute) -> bool {
        route.chunk_bytes.is_some() || (*route == self.terms.commit && self.terms.commits_last_chunk())
    }

    /// Lets the request take effect and answers it, as far as the mishap allows.
    fn meet(
        &self,
        mishap: Option<Mishap>,
        route: &PartnerRoute,
        request: &Request,
        log: &mut Log,
        effect: impl FnOnce(&mut Log) -> Reply,
    ) -> Option<Reply> {
        let mishap = mishap.filter(|_| !log.has_struck);
        log.has_struck |= mishap.is_some();
        let is_in_body = |chunk: &[u8]| chunk.is_empty() || request.body.windows(chunk.len()).any(|part| part == chunk);
        if !matches!(mishap, Some(Mishap::Before(_) | Mishap::Refused | Mishap::Short))
            && (self.takes_chunk(route) || self.terms.chunk_stage().is_none())
            && self.chunk(log.chunks).is_some_and(is_in_body)
        {
            log.chunks += 1;
            log.has_file = self.chunk(log.chunks).is_none();
        }
        let failure = |status| Reply {
            headers: vec![("location".to_owned(), request.target.clone())],
            ..Reply::new(status, "a simulated fault")
        };
        match mishap {
            None => Some(effect(log)),
            Some(Mishap::Before(status)) => status.map(failure),
            Some(Mishap::Refused) => self.terms.commit.refused.first().copied().map(failure),
            Some(Mishap::After(status)) => {
                effect(log);
                status.map(failure)
            }
            Some(Mishap::Garbled) => Some(Reply::new(200, "<html>Please try again later.</html>")),
            Some(Mishap::Short) => self.terms.chunk_stage().map(|(_, stage)| {
                proving(&PartnerRoute { delivered_values: vec!["0".to_owned()], ..stage.clone() }, true)
            }),
            Some(Mishap::LandsLate) => {
                log.is_landing = true;
                None
            }
        }
    }

    /// Ignores poisoning, because no change under this lock can be left half done.
    pub fn log(&self) -> MutexGuard<'_, Log> {
        self.log.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// True if the host asks about a made-up key, as it does when it opens a session.
fn is_probe(request: &Request) -> bool {
    let mut texts = request.headers.iter().map(|(_, value)| value).chain([&request.target]);
    texts.any(|text| text.contains(MADE_UP_KEY))
}
