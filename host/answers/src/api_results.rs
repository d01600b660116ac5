//! Requests the results of delivered jobs from an API, and stores each complete result as an answer about its job.
//!
//! A route is a request, named in the manifest, that gives a result. If no result is due, a round (one poll of the
//! destination) sends no request. A result that cannot be obtained becomes an unreadable answer, which needs attention.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;
use uuid::Uuid;
use waybill_remote::{NoResult, ResultPages, Session, SessionCache};
use waybill_rules::api::{ApiTerms, COMMIT};
use waybill_rules::ids::JobId;
use waybill_rules::stored_text::failed_import;
use waybill_spool::SpoolFile;
use waybill_store::answers::api_results::{self, AwaitedResult};
use waybill_store::answers::fetching;

use crate::error::RoundError;
use crate::round_session::{LONGEST_ROUND, RoundSession};
use crate::visit::Visit;

const ASK_THE_PARTNER: &str = "ask the partner which rows they lack, and record that with `waybill answer add`";

pub(crate) async fn fetch_due(visit: &Visit<'_>, terms: &ApiTerms, sessions: &SessionCache) -> Result<(), RoundError> {
    if visit.round.was_requested {
        api_results::await_unread(visit.pool, visit.round).await?;
    }
    let mut opened = None;
    let fetched = fetch_all(visit, terms, sessions, &mut opened).await;
    if let Some(opened) = opened {
        opened.release(visit, sessions).await;
    }
    fetched
}

async fn fetch_all(
    visit: &Visit<'_>,
    terms: &ApiTerms,
    sessions: &SessionCache,
    opened: &mut Option<RoundSession>,
) -> Result<(), RoundError> {
    let (readers, began, mut result) = (visit.readers(), Instant::now(), Ok(()));
    let pause = Duration::from_secs(readers.iter().map(|one| one.rules.every_seconds).min().unwrap_or_default());
    while let Some(awaited) = api_results::next_awaited(visit.pool, visit.round, &terms.results, pause).await? {
        let mut has_other_result = false;
        let mut routes: VecDeque<_> = awaited.routes.iter().map(|route| (route, false)).collect();
        while let Some((route, was_absent)) = routes.pop_front() {
            // The result that has just been stored may count all rows, so it is read before this one is missed.
            if was_absent && has_other_result {
                continue;
            }
            // The reply to a commit cannot be requested again.
            if route == COMMIT {
                let why = format!(
                    "the reply to the commit was lost, truncated or longer than 8 MiB, and may have refused rows; \
                     {ASK_THE_PARTNER}"
                );
                api_results::add_missing(visit.pool, awaited.job, route, &why).await?;
                continue;
            }
            let open = match opened.take() {
                Some(open) => open,
                None => RoundSession::open(visit, sessions).await?,
            };
            let session = &opened.insert(open).session;
            let reader = readers.iter().find(|one| one.rules.name.folder() == route).unwrap_or(visit);
            let may_defer = !was_absent && awaited.routes.len() > 1;
            match fetch_one(reader, terms, session, &awaited, route, may_defer).await {
                Ok(Fetched::Stored) => has_other_result = true,
                Ok(Fetched::Deferred) => routes.push_back((route, true)),
                Ok(Fetched::Nothing) => {}
                Err(error) => result = result.and(Err(error)),
            }
            if !session.is_usable() || session.is_asked_to_wait() {
                return result;
            }
        }
        if began.elapsed() > LONGEST_ROUND {
            fetching::schedule_next_round(visit.pool, visit.round, Duration::ZERO).await?;
            break;
        }
    }
    result
}

enum Fetched {
    Stored,
    /// The result does not exist, and is asked for again after the job's other results.
    Deferred,
    /// It is not ready, or has ended without any content.
    Nothing,
}

async fn fetch_one(
    visit: &Visit<'_>,
    terms: &ApiTerms,
    session: &Session,
    awaited: &AwaitedResult,
    route: &str,
    may_defer: bool,
) -> Result<Fetched, RoundError> {
    let (job, is_in_time) = (awaited.job, awaited.waited_seconds < visit.rules.period_seconds);
    let (downloaded, is_absent) = download(visit, terms, session, awaited, route).await?;
    let why = match downloaded {
        Ok((content, pages)) => {
            let upload = Uuid::new_v4();
            visit.uploads.store(visit.pool, upload, &content).await?;
            api_results::add(visit.pool, JobId(job), route, upload, &pages).await?;
            return Ok(Fetched::Stored);
        }
        Err(_) if is_absent && awaited.counts_accept_all => {
            api_results::add_for_whole_file(visit.pool, job, route, visit.rules, None).await?;
            return Ok(Fetched::Nothing);
        }
        Err(_) if is_absent && may_defer => return Ok(Fetched::Deferred),
        Err(NoResult::Failed { kept_nothing: true, words }) => {
            api_results::add_for_whole_file(visit.pool, job, route, visit.rules, Some(&words)).await?;
            return Ok(Fetched::Nothing);
        }
        Err(NoResult::Failed { kept_nothing: false, words }) => {
            tracing::warn!(%job, route, "the import has failed, and needs attention");
            let why = format!("{}; {ASK_THE_PARTNER}", failed_import(&words));
            api_results::add_missing(visit.pool, job, route, &why).await?;
            return Ok(Fetched::Nothing);
        }
        Err(NoResult::NotReady) if is_in_time => return Ok(Fetched::Nothing),
        Err(NoResult::Interrupted(why)) if is_in_time => return Err(RoundError::ApiResult { job, why }),
        Err(NoResult::NotReady) => "the result was not ready within `period_seconds`".to_owned(),
        Err(NoResult::Interrupted(why) | NoResult::Unusable(why)) => why,
    };
    tracing::warn!(%job, route, why, "the API's result needs attention");
    let why = format!("{why}; try again with `waybill answer fetch DESTINATION`, or {ASK_THE_PARTNER}");
    api_results::add_missing(visit.pool, job, route, &why).await?;
    Ok(Fetched::Nothing)
}

/// Returns all pages in one file with the length of each, and whether the API says that the result does not exist.
async fn download(
    visit: &Visit<'_>,
    terms: &ApiTerms,
    session: &Session,
    awaited: &AwaitedResult,
    route: &str,
) -> Result<(Result<(SpoolFile, Vec<i64>), NoResult>, bool), RoundError> {
    // At another server, the same id would refer to a different import.
    if let Some(server) = awaited.server.as_ref().filter(|server| !visit.served.destination.sees(server)) {
        let why = format!("the file was sent to {server}, but the destination's address has changed since");
        return Ok((Err(NoResult::Unusable(why)), false));
    }
    let mut pages = match ResultPages::open(session, terms, route, awaited.values.clone()).await {
        Ok(pages) => pages,
        Err(none) => return Ok((Err(none), false)),
    };
    let (mut draft, mut lengths) = (visit.spool.create(u64::MAX)?, Vec::new());
    while draft.bytes() <= visit.rules.most_bytes {
        match pages.next_page().await {
            Ok(Some(page)) => {
                draft.write(&page).await?;
                lengths.push((page.len() as u64).cast_signed());
            }
            Ok(None) => return Ok((Ok((draft.finish().await?, lengths)), false)),
            Err(none) => return Ok((Err(none), pages.is_absent())),
        }
    }
    Ok((Err(NoResult::Unusable("the result is larger than `most_mib` under [answers] allows".to_owned())), false))
}
