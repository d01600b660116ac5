//! A simulated API that has the manifest's routes, keeps its word, and meets one fault.
//!
//! It ignores the idempotency key, so that a second commit counts as a second delivery.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use waybill_rules::api::{ApiTerms, MADE_UP_KEY, PartnerRoute};
use waybill_simulated::http::{Reply, Request};

use super::fault::{ApiFault, Mishap, Place};
use super::replies::{presigned_target, proving, with_kept_fields};
use crate::case::RouteReply;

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
    /// The idempotency key of each request to the commit, whether or not it took effect.
    pub commits: Vec<Option<String>>,
    /// How many commits took effect.
    pub deliveries: usize,
    /// How many requests to `stage` or `commit` have arrived.
    pub writes: usize,
    /// A request that took effect had the whole file in it.
    pub has_file: bool,
    /// A commit is still on its way.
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
        if is(&self.terms.commit) {
            log.writes += 1;
            log.requests.push(("commit".to_owned(), request.clone()));
            log.commits.push(request.header(&self.terms.idempotency_header).map(str::to_owned));
            let mishap = if let Place::Commit(mishap) = self.fault.place { Some(mishap) } else { None };
            self.meet(mishap, request, &mut log, |log| {
                log.deliveries += 1;
                with_kept_fields(proving(&self.terms.commit, true), false, &self.terms.commit, &self.terms, host)
            })
        } else if let Some(route) = self.terms.status.as_ref().filter(|route| is(route)) {
            if is_probe(request) {
                return Some(proving(route, false));
            }
            let mishap = if let Place::Status(mishap) = self.fault.place { Some(mishap) } else { None };
            self.meet(mishap, request, &mut log, |log| {
                log.has_struck |= self.fault.place == Place::KeyTaken;
                proving(route, log.deliveries > 0 || self.fault.place == Place::KeyTaken)
            })
        } else if let Some((name, route)) = named.find(|(_, route)| is(route)) {
            log.requests.push((name.clone(), request.clone()));
            log.writes += usize::from(self.terms.stage.contains_key(name));
            let mishap = match self.fault.place {
                Place::Stage(mishap) if self.fault.route.as_ref() == Some(name) => Some(mishap),
                _ => None,
            };
            let RouteReply { status, headers, body } = self.replies.get(name).cloned().unwrap_or_default();
            let reply = Reply { status: status.unwrap_or(200), headers: headers.into_iter().collect(), body };
            self.meet(mishap, request, &mut log, |_| {
                with_kept_fields(reply, self.replies.contains_key(name), route, &self.terms, host)
            })
        } else {
            Some(Reply::new(404, "there is no such route"))
        }
    }

    /// Lets the request take effect and answers it, as far as the mishap allows.
    fn meet(
        &self,
        mishap: Option<Mishap>,
        request: &Request,
        log: &mut Log,
        effect: impl FnOnce(&mut Log) -> Reply,
    ) -> Option<Reply> {
        let mishap = mishap.filter(|_| !log.has_struck);
        log.has_struck |= mishap.is_some();
        if !matches!(mishap, Some(Mishap::Before(_) | Mishap::Refused)) {
            log.has_file |= self.file.is_empty() || request.body.windows(self.file.len()).any(|part| part == self.file);
        }
        let failure = |status| Reply {
            headers: vec![("location".to_owned(), request.target.clone())],
            ..Reply::new(status, "a fault of the rehearsal")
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
