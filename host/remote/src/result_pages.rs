//! Fetches an API's result for one delivery, page by page.
//!
//! The pages are the result only once [`ResultPages::next_page`] has returned `None`. After an error, the caller must discard
//! them all, because the missing part may have the refusals.

use std::collections::HashSet;
use std::time::Duration;

use serde_json::Value;
use sha2::{Digest as _, Sha256};
use waybill_rules::api::{ApiTerms, Meaning, PartnerRoute, ReplyFields, header_of};

use crate::error::RemoteError;
use crate::further_pages::{PagesSoFar, next_link};
use crate::session::Session;
use crate::transport::api::{ApiReply, ApiRequest, Call, MAX_PARSED_BYTES, Reach, escaped};
use crate::transport::asked_wait::LONGEST_WAIT_IN_ATTEMPT;
use crate::transport::readable::excerpt;
use crate::transport::reply_fields::FieldReader;

/// One page is held in memory.
const MAX_PAGE_BYTES: usize = 64 << 20;
const MOST_PAGES: usize = 10_000;
const MOST_ASKED_WAITS: usize = 3;
/// The pauses in seconds after a 429 that names no time. Together they outlast a limit per minute.
const THROTTLING_PAUSES: [u64; 6] = [1, 2, 4, 8, 16, 32];

/// Why there is no whole result.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NoResult {
    /// The partner is still working on the delivery.
    NotReady,
    /// The import has failed, so an empty list of errors would not mean that its rows were accepted.
    Failed { kept_nothing: bool, words: String },
    /// Asking again may help.
    Interrupted(String),
    /// A person must do what the text says.
    Unusable(String),
}

pub struct ResultPages<'a> {
    session: &'a Session,
    terms: &'a ApiTerms,
    route: &'a PartnerRoute,
    values: ReplyFields,
    /// An earlier route has said that the result is complete.
    is_ready: bool,
    /// The route has answered that it has no such result.
    is_absent: bool,
    /// The cursor or the address of the next page.
    next: Option<String>,
    /// The digests of the pages so far.
    seen: HashSet<Vec<u8>>,
    items: usize,
    total: Option<usize>,
    has_ended: bool,
}

impl<'a> ResultPages<'a> {
    /// Asks the routes that lead to the result. `values` has the job's key, name and ids.
    pub async fn open(
        session: &'a Session,
        terms: &'a ApiTerms,
        result: &str,
        mut values: ReplyFields,
    ) -> Result<Self, NoResult> {
        let mut way = terms.way_to(result);
        let (_, route) =
            way.pop().ok_or_else(|| NoResult::Unusable(format!("{result:?} is not a route under [api.look]")))?;
        for (_, earlier) in &way {
            let reply = ask(session, earlier, || compose(earlier, &values)).await?;
            let fields = FieldReader::new(&reply);
            require_ready(terms, earlier, &reply, &fields)?;
            values.extend(fields.kept(terms, earlier).map_err(|what| unusable(earlier, &what))?);
        }
        let is_ready = way.iter().any(|(_, earlier)| earlier.field.is_some());
        Ok(Self {
            session,
            terms,
            route,
            values,
            is_ready,
            is_absent: false,
            next: None,
            seen: HashSet::new(),
            items: 0,
            total: None,
            has_ended: false,
        })
    }

    pub async fn next_page(&mut self) -> Result<Option<Vec<u8>>, NoResult> {
        if self.has_ended {
            return Ok(None);
        }
        let (route, is_first) = (self.route, self.seen.is_empty());
        let reply = ask(self.session, route, || self.call()).await?;
        if reply.status == 204 && is_first && self.is_ready && route.meaning_of_status(204).is_none() {
            self.has_ended = true;
            return Ok(Some(Vec::new()));
        }
        self.is_absent = is_first && matches!(reply.status, 404 | 410) && !route.waiting.contains(&reply.status);
        let fields = FieldReader::new(&reply);
        require_ready(self.terms, route, &reply, &fields)?;
        let is_empty = self.turn(&reply, &fields).map_err(|what| unusable(route, &what))?;
        Ok((is_first || !(is_empty && self.has_ended)).then_some(reply.body))
    }

    /// True if [`Self::next_page`] has failed because the result does not exist, as with the error report of a clean import.
    pub const fn is_absent(&self) -> bool {
        self.is_absent
    }

    fn has(&self, placeholder: &str) -> bool {
        self.route.placeholders().any(|name| name == placeholder)
    }

    fn call(&self) -> Result<Call, NoResult> {
        let (mut route, mut values) = (self.route.clone(), self.values.clone());
        values.insert("offset".to_owned(), self.items.to_string());
        values.insert("page".to_owned(), (self.seen.len() + 1).to_string());
        if let Some(next) = &self.next {
            route.request = route.request.replace("{cursor}", &escaped(next));
        } else if let Some((path, query)) = self.route.request.split_once('?') {
            let rest: Vec<_> = query.split('&').filter(|pair| !pair.contains("{cursor}")).collect();
            route.request = if rest.is_empty() { path.to_owned() } else { format!("{path}?{}", rest.join("&")) };
        }
        let mut call = compose(&route, &values)?;
        if let Some(link) = self.next.clone().filter(|_| !self.has("cursor")) {
            (call.target, call.reach) = (link, Reach::Link);
        }
        Ok(call)
    }

    /// Finds out whether another page follows. Returns true if this one has no entries.
    fn turn(&mut self, reply: &ApiReply, fields: &FieldReader<'_>) -> Result<bool, String> {
        let route = self.route;
        if let Some(place) = &route.total {
            let total = fields.text(place)?.and_then(|text| text.parse().ok()).or(self.total);
            if total.is_none() || self.total.is_some_and(|earlier| Some(earlier) != total) {
                return Err(format!("does not have the same number at {place:?} on every page"));
            }
            self.total = total;
        }
        let items = match &route.items {
            Some(path) if self.total != Some(0) => {
                Some(fields.node(path)?.and_then(Value::as_array).ok_or_else(|| format!("has no list at {path:?}"))?)
            }
            _ => None,
        };
        let digest = match items.filter(|items| !items.is_empty()) {
            Some(items) => Sha256::digest(items.iter().map(Value::to_string).collect::<Vec<_>>().join(",")),
            None => Sha256::digest(&reply.body),
        };
        if !self.seen.insert(digest.to_vec()) {
            return Err("repeats an earlier page".to_owned());
        } else if self.seen.len() > MOST_PAGES {
            return Err(format!("has more than {MOST_PAGES} pages"));
        }
        let is_empty = items.is_some_and(Vec::is_empty);
        self.items += items.map_or(0, Vec::len);
        let link = fields.text("header:Link")?.as_deref().and_then(next_link);
        self.has_ended = match &route.next_page {
            Some(place) => {
                let is_link = header_of(place).is_some_and(|header| header.eq_ignore_ascii_case("link"));
                let next = if is_link { link } else { fields.text(place)? };
                if next.is_some() && next == self.next {
                    return Err("repeats an earlier page".to_owned());
                }
                self.next = next;
                self.next.is_none()
            }
            None if self.has("offset") || self.has("page") => {
                is_empty || self.total.is_some_and(|total| self.items >= total)
            }
            None if link.is_some() => {
                return Err("links to a next page, which needs `next_page = \"header:Link\"`".to_owned());
            }
            None => true,
        };
        // A missing or misspelt `next_page` would make the first page look like the last.
        let so_far = PagesSoFar { pages: self.seen.len() as u64, has_all_entries: is_empty || self.total.is_some() };
        if self.has_ended
            && let Some(place) = so_far.sign_of_more(&reply.headers, &reply.body)
        {
            return Err(format!("announces another page at {place:?}, so set or correct `next_page`"));
        }
        match self.total.filter(|total| self.has_ended && *total != self.items) {
            Some(total) => Err(format!("counts {total} entries, but its pages have {}", self.items)),
            None => Ok(is_empty),
        }
    }
}

fn compose(route: &PartnerRoute, values: &ReplyFields) -> Result<Call, NoResult> {
    let known: Vec<_> = values.iter().map(|(name, value)| (name.as_str(), value.clone())).collect();
    if let Some(name) = route.placeholders().find(|name| !values.contains_key(*name)) {
        return Err(NoResult::Unusable(format!("the API's {{{name}}} for this job was not recorded")));
    }
    let call = Call::compose(route, &known, ApiRequest::default(), None)
        .map_err(|error| NoResult::Unusable(error.to_string()))?;
    let mut places = [&route.field, &route.next_page, &route.items].into_iter().flatten().chain(route.keep.values());
    let is_parsed = places.any(|place| header_of(place).is_none());
    Ok(Call {
        most_reply_bytes: if is_parsed { MAX_PARSED_BYTES } else { MAX_PAGE_BYTES },
        is_repeated_after: |status| status == 429,
        ..call
    })
}

/// It waits where the server throttles us, because a result that began anew each time might never reach its last page.
async fn ask(
    session: &Session,
    route: &PartnerRoute,
    call: impl Fn() -> Result<Call, NoResult>,
) -> Result<ApiReply, NoResult> {
    let interrupted = |why: String| NoResult::Interrupted(format!("{}: {why}", route.request));
    let (wait, mut waits) = (session.transport.asked_wait(), 0);
    let mut pauses = THROTTLING_PAUSES.into_iter();
    loop {
        if let Some(wait) = wait {
            wait.obey(LONGEST_WAIT_IN_ATTEMPT).await.map_err(interrupted)?;
        }
        let call = call()?;
        let most = call.most_reply_bytes;
        let reply = session.transport.call(call).await.map_err(|error| match error {
            RemoteError::Forbidden { why } => NoResult::Unusable(why),
            error => interrupted(error.to_string()),
        })?;
        if !reply.is_accepted && waits < MOST_ASKED_WAITS && wait.is_some_and(|wait| wait.left().is_some()) {
            waits += 1;
        } else if reply.status == 429
            && !route.waiting.contains(&429)
            && let Some(seconds) = pauses.next()
        {
            tokio::time::sleep(Duration::from_secs(seconds)).await;
        } else if reply.is_cut && reply.body.len() >= most {
            return Err(unusable(route, &format!("is longer than {} MiB, so it needs smaller pages", most >> 20)));
        } else if reply.is_cut {
            return Err(interrupted("the reply was truncated".to_owned()));
        } else {
            return Ok(reply);
        }
    }
}

fn require_ready(
    terms: &ApiTerms,
    route: &PartnerRoute,
    reply: &ApiReply,
    fields: &FieldReader<'_>,
) -> Result<(), NoResult> {
    let interrupted = |what: String| NoResult::Interrupted(format!("the reply to {} {what}", route.request));
    let done: &[u16] = if route.delivered.is_empty() { &[200, 207] } else { &route.delivered };
    let (meaning, said) = match (route.meaning_of_status(reply.status), &route.field) {
        (Some(meaning), _) => (meaning, reply.status_in_words()),
        _ if reply.status == 202 => return Err(NoResult::NotReady),
        _ if !done.contains(&reply.status) => return Err(interrupted(format!("was {}", reply.status_in_words()))),
        (None, None) => return Ok(()),
        (None, Some(field)) => {
            let value =
                fields.text(field).map_err(interrupted)?.ok_or_else(|| interrupted(format!("has no {field:?}")))?;
            (route.meaning_of_value(&value), format!("{field} {:?}", excerpt(&value)))
        }
    };
    match meaning {
        Meaning::Done => Ok(()),
        Meaning::Waiting => Err(NoResult::NotReady),
        Meaning::Refused => {
            let refusal = terms.refusal(route, reply.parts());
            Err(NoResult::Failed { kept_nothing: refusal.kept_nothing, words: refusal.words.unwrap_or(said) })
        }
        Meaning::Absent => Err(unusable(route, &format!("has {said}, so the partner does not know this import"))),
        Meaning::Unlisted => Err(unusable(
            route,
            &format!("has {said}, which the route does not list (a failure belongs under `refused_values`)"),
        )),
    }
}

fn unusable(route: &PartnerRoute, what: &str) -> NoResult {
    NoResult::Unusable(format!("the reply to {} {what}", route.request))
}
