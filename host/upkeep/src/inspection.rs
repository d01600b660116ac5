//! Makes one later check of the partner's server (a "look" in the code). It reads an attempt's stored evidence,
//! observes the server, and derives the facts. Recovery and the reconciler draw the conclusions.
//!
//! Nothing is written at the partner. The host observes in a session that no delivery has used, and keeps the
//! destination plugin's report beside its observation. If the server is unreachable or too slow, the observation says
//! that nothing is known, which is no evidence either way. Answers that a reader plugin has read are already in the
//! database, and count in any case.
//!
//! Checks of jobs whose outcome is recorded, such as those that wait for an acknowledgment, reuse one session. A check
//! that may settle an outcome logs in anew, so that nothing which a server caches for a session becomes a proof.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::time::Instant;
use uuid::Uuid;
use waybill_attempt::{
    OtherAttempts, QuoteLookup, RecordError, UncountedAcknowledgments, add_plugin_report, by_status_route,
    facts_after_look, failed_import, observe_attempt, plugin_reader, recorded_names,
};
use waybill_plugin::{Bundle, Destination, Registry, ServedDestination};
use waybill_remote::{LoginLimiter, Names, ServerVisibility, Session, SessionCache, SessionLimits};
use waybill_rules::answers::AnswerResult;
use waybill_rules::api::{ReplyFields, UncommittedUpload};
use waybill_rules::ids::{AttemptId, JobId};
use waybill_rules::job::contract::Contract;
use waybill_rules::job::evidence::{Acknowledged, Evidence, PublishForm, Receipt};
use waybill_rules::job::facts::{FileFacts, Found, Listing};
use waybill_rules::job::on_record::{AttemptOnRecord, Folder, Recorded};
use waybill_rules::job::quotes::{Fits, Quote};
use waybill_rules::job::read_back;
use waybill_rules::job::status::Status;
use waybill_rules::job::trigger_receipt;
use waybill_rules::job::verdict::{
    Acceptance, CompetingAttempts, FinalName, Publish, Removal, VerdictFacts, WhyUnknown, compare,
};
use waybill_store::{self as store, Pool, StoreError};

use super::against_record::{Contradiction, against_record, was_last_found_gone};

/// How long the login may take.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(20);
/// How long an idle session is kept for the next check.
const BETWEEN_CHECKS: Duration = Duration::from_secs(3);

/// Makes later checks at the destinations that this host serves.
#[derive(Clone)]
pub struct Inspector {
    registry: Registry,
    limits: SessionLimits,
    session_idle: Duration,
    logins: LoginLimiter,
    sessions: SessionCache,
}

/// What is known of an attempt after a check.
pub(super) struct Inspection {
    pub attempt: AttemptOnRecord,
    pub expected: FileFacts,
    /// The stricter of the contract at the claim and the current one.
    pub contract: Contract,
    /// How long to wait for the partner's acknowledgment.
    pub acknowledgment_period: Option<Duration>,
    /// This is `None` if the attempt did not pass the publish fence.
    pub facts: Option<VerdictFacts>,
    /// What the API says about the attempt's upload, if that upload has an id to query and was never committed.
    pub uncommitted_upload: Option<UncommittedUpload>,
    /// How this check contradicts the recorded outcome, if it does.
    pub against_record: Option<Contradiction>,
    pub removal: Removal,
    /// What this check found.
    pub observation: Receipt,
    /// The temporary name that the baseline recorded.
    pub temporary: Option<String>,
    /// The session of this check, which is still open. It is `None` if no usable session could be opened.
    pub session: Option<Session>,
    /// Whether the next check may reuse the session.
    shares_session: bool,
    _slot: Option<store::SessionSlot>,
}

/// Why a check could not be made.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum NoInspection {
    /// There is no such attempt, or it was never authorized.
    NeverAuthorized,
    /// This host does not serve the destination. That may be temporary, while someone replaces the bundle.
    NotServed,
    /// All sessions that its server allows are in use.
    NoFreeSession,
}

impl Inspector {
    pub fn new(registry: Registry, limits: SessionLimits) -> Self {
        let logins = LoginLimiter::default();
        let sessions = SessionCache::with_logins(limits, BETWEEN_CHECKS, logins.clone());
        Self { registry, limits, session_idle: Duration::ZERO, logins, sessions }
    }

    /// Shares the workers' login limiter, so that only one login to an account is tried at a time. `session_idle` is
    /// how long a worker keeps an unused session, during which a server may refuse a further login.
    #[must_use]
    pub fn beside_workers(self, session_idle: Duration, logins: LoginLimiter) -> Self {
        let sessions = SessionCache::with_logins(self.limits, BETWEEN_CHECKS, logins.clone());
        Self { session_idle, logins, sessions, ..self }
    }

    /// Ends a check. Its session is closed, or kept for the next one.
    pub(super) async fn finish(&self, inspection: Inspection) {
        match inspection.session {
            Some(session) if inspection.shares_session => {
                self.sessions.give_back(inspection.attempt.job.destination, session).await;
            }
            Some(session) => session.close().await,
            None => {}
        }
    }

    /// Closes the sessions that are kept for further checks. Call it when none is due, because they may block a
    /// delivery.
    pub(super) async fn close_sessions(&self) {
        self.sessions.close().await;
    }

    /// Returns the destinations that are served at this moment, each with its partner.
    pub(super) fn destinations(&self) -> Vec<(Uuid, String)> {
        let bundles = self.registry.bundles();
        let of = |bundle: &Bundle| {
            let partner = &bundle.manifest.partner;
            bundle.destinations.iter().map(|destination| (destination.id, partner.clone())).collect::<Vec<_>>()
        };
        bundles.iter().flat_map(|bundle| of(bundle)).collect()
    }

    /// Checks an attempt, or says why that is not possible. `within` limits the whole check. The host observes before
    /// the plugin does, so a slow plugin loses only its own report.
    pub(super) async fn inspect(
        &self,
        pool: &Pool,
        JobId(job): JobId,
        AttemptId(attempt): AttemptId,
        within: Duration,
    ) -> Result<Result<Inspection, NoInspection>, StoreError> {
        // The clock starts before the attempt is read, so that the elapsed time is never underestimated. Otherwise a
        // late check could seem to fall within the time for which the partner keeps files (`keeps`).
        let began = Instant::now();
        let Some(attempt) = store::attempt_on_record(pool, JobId(job), AttemptId(attempt)).await? else {
            return Ok(Err(NoInspection::NeverAuthorized));
        };
        let Some(expected) = attempt.expected.clone() else { return Ok(Err(NoInspection::NeverAuthorized)) };
        let Some(served) = self.registry.find(attempt.job.destination) else { return Ok(Err(NoInspection::NotServed)) };
        let slot = store::SessionSlot::wait(pool, attempt.job.destination, within / 3).await?;
        // Without a session, a check is worth making only if there is an answer that no check has recorded yet.
        if slot.is_none() && store::answer_to(pool, &attempt).await?.is_none_or(|answer| is_recorded(&attempt, &answer))
        {
            return Ok(Err(NoInspection::NoFreeSession));
        }
        let now = &served.bundle.manifest.contract;
        let recorded = Recorded::of(&attempt, now, &served.destination.digests.contract);
        let names = Arc::new(recorded_names(&attempt, &recorded, &expected));
        let too_long = format!("checking the partner's server took longer than {} s", within.as_secs());
        let shares_session = matches!(attempt.status, Status::Completed | Status::Failed)
            && slot.as_ref().is_some_and(|slot| !slot.is_limited());
        let session = if slot.is_some() {
            self.open_session(pool, &served.destination, &attempt, &expected.name, shares_session).await
        } else {
            Err("all sessions that the server allows were in use".to_owned())
        };
        let lookup = StoreLookup { pool, job };
        let api = served.bundle.manifest.api();
        let ids =
            if api.is_some() { store::answers::api_results::ids_of(pool, job).await? } else { ReplyFields::new() };
        let has_uncommitted_upload = !attempt.fenced && api.is_some_and(|api| api.can_ask_by(&ids));
        let (session, mut observation) = match session {
            Ok(session) => {
                let session = session.with_fields(ids);
                let (mut observation, mut uncounted) =
                    (nothing_known(&names, &too_long), UncountedAcknowledgments::default());
                let read_back = read_back_bytes(pool, &served, &session, &attempt, &recorded).await?;
                let looking = async {
                    uncounted =
                        observe_attempt(&session, &names, &attempt, &recorded, &lookup, read_back, &mut observation)
                            .await;
                    add_plugin_observation(&served, &session, &names, &attempt, &expected, &recorded, &mut observation)
                        .await;
                };
                if tokio::time::timeout_at(began + within, looking).await.is_err() {
                    observation.call = Some(too_long);
                }
                if attempt.fenced {
                    uncounted.count_reported_refusal(&names, &mut observation);
                }
                let destination = served.destination.id;
                uncounted.note_unmatched(
                    &store::known_keys(pool, destination, uncounted.other_keys()).await?,
                    &mut observation,
                );
                if observation.look.as_ref().is_some_and(Listing::vanished_on_read) {
                    let why = read_back::attention(&expected.name);
                    tracing::error!(%destination, why, "the destination needs attention; its jobs and checks wait");
                    store::mark_attention(pool, destination, &why).await?;
                }
                note_partial_import(pool, &session, &attempt, &recorded, &mut observation).await?;
                (Some(session), observation)
            }
            Err(why) => (None, nothing_known(&names, &why)),
        };
        // Since the attempt was read, a person may have given the delivery up and removed its files. A missing trigger
        // is then not the partner's receipt.
        if observation.acknowledgments.iter().any(trigger_receipt::is_receipt) {
            let now = store::attempt_on_record(pool, JobId(job), AttemptId(attempt.job.attempt)).await?;
            if now.is_none_or(|now| now.status == Status::Failed) {
                observation.acknowledgments.retain(|answer| !trigger_receipt::is_receipt(answer));
            }
        }
        // This is read last, so that an answer which came during the check counts too.
        if let Some(answer) = store::answer_to(pool, &attempt).await? {
            observation.count_answer(answer);
        }
        let uncommitted_upload =
            observation.look.as_ref().filter(|_| has_uncommitted_upload).map(UncommittedUpload::of);
        // This conclusion tells the database that the file may have arrived, although the attempt has no publish fence.
        if uncommitted_upload == Some(UncommittedUpload::Taken) {
            observation.conclusion = Some(WhyUnknown::TemporaryTaken.as_str().to_owned());
        }
        let history = store::key_history(pool, JobId(job), AttemptId(attempt.job.attempt)).await?;
        let others = OtherAttempts { expected: &history.others, past_the_fence: history.past_fence };
        let facts = facts_after_look(&attempt, &recorded, &observation, others, began.elapsed());
        Ok(Ok(Inspection {
            against_record: against_record(&attempt, &recorded, &observation, others, began.elapsed()),
            removal: compare::removal(&attempt.evidence),
            acknowledgment_period: recorded.acknowledgment_period(),
            contract: recorded.contract,
            temporary: recorded.temporary,
            attempt,
            expected,
            facts,
            uncommitted_upload,
            observation,
            session,
            shares_session,
            _slot: slot,
        }))
    }

    /// Opens a session, unless the destination now points to another server or folder than the attempt used.
    async fn open_session(
        &self,
        pool: &Pool,
        destination: &Destination,
        attempt: &AttemptOnRecord,
        final_name: &str,
        shared: bool,
    ) -> Result<Session, String> {
        let login = store::RefusedLogin {
            destination: destination.id,
            attempt: None,
            began: Instant::now(),
            idle: self.session_idle,
        };
        let opening = async {
            let account = destination.account();
            let opened = if shared {
                self.sessions.checkout(destination.id, &account).await
            } else {
                self.sessions.close_destination(destination.id).await;
                self.logins.connect(destination.id, &account, &self.limits).await
            };
            crate::mounts::check_mount(pool, destination.id, &account, opened).await
        };
        let session = match tokio::time::timeout(CONNECT_TIMEOUT, opening).await {
            Ok(Ok(session)) => session.for_delivery(&attempt.job.delivery_key),
            Ok(Err(error)) => {
                let why = error.to_string();
                let crowded = matches!(error, waybill_remote::ConnectError::Credential { .. })
                    && store::detect_session_limit(pool, &login).await.map_err(|error| format!("{why}; {error}"))?;
                // Further logins could get the account locked.
                if error.needs_attention() && !crowded {
                    tracing::error!(destination = %destination.id, why,
                        "the destination needs attention; its jobs and checks wait");
                    store::mark_attention(pool, destination.id, &why)
                        .await
                        .map_err(|error| format!("{why}; {error}"))?;
                }
                return Err(why);
            }
            Err(_) => {
                return Err(format!("could not connect within {} s to check the server", CONNECT_TIMEOUT.as_secs()));
            }
        };
        let Some(Folder { endpoint, directory }) = &attempt.folder else { return Ok(session) };
        if destination.sees(endpoint) && session.server().folder(final_name) == *directory {
            return Ok(session);
        }
        session.close().await;
        Err(format!("the file was sent to {directory} at {endpoint}, but the destination's location has changed since"))
    }
}

/// Returns the size of the largest file that this check reads back. It is 0 if reading would show nothing new, or could
/// make the server remove the file.
async fn read_back_bytes(
    pool: &Pool,
    served: &ServedDestination,
    session: &Session,
    attempt: &AttemptOnRecord,
    recorded: &Recorded,
) -> Result<u64, StoreError> {
    let publish = compare::publish_on_record(attempt.publish_intended, &attempt.evidence, &recorded.contract);
    let acknowledged = attempt.publish_intended.filter(|_| matches!(publish, Some(Publish::Acknowledged(_))));
    // A Completed delivery needs no checksum. The listing would still show a different size.
    if attempt.status == Status::Completed
        || read_back::is_left_unread(&recorded.contract, acknowledged, &attempt.evidence)
    {
        return Ok(0);
    }
    let ServedDestination { bundle, destination } = served;
    let fingerprint = session.server().fingerprint();
    let check = store::find_check(pool, destination.id, &destination.digests.checked, &fingerprint).await?;
    let seen = check.and_then(|check| serde_json::from_value(check.seen).ok());
    Ok(if seen.as_ref().is_some_and(ServerVisibility::reading_takes_files) {
        0
    } else {
        bundle.manifest.limits.read_back_bytes()
    })
}

/// Has the plugin observe the attempt, and adds its report to the observation.
async fn add_plugin_observation(
    served: &ServedDestination,
    session: &Session,
    names: &Arc<Names>,
    attempt: &AttemptOnRecord,
    expected: &FileFacts,
    recorded: &Recorded,
    observation: &mut Receipt,
) {
    let ServedDestination { bundle, destination } = served;
    let reader = plugin_reader(session, names, &recorded.contract);
    let observed =
        bundle.observe(destination, &attempt.job, expected, recorded.baseline.as_ref(), reader.clone()).await;
    if let Some(look) = observation.look.clone().filter(|_| reader.has_read_final_name()) {
        observation.look = Some(session.observe_after_read(look).await);
    }
    add_plugin_report(observation, observed);
}

struct StoreLookup<'a> {
    pool: &'a Pool,
    job: Uuid,
}

impl QuoteLookup for StoreLookup<'_> {
    fn fits<'a>(&'a self, quotes: &'a BTreeSet<Quote>) -> BoxFuture<'a, Result<Fits, RecordError>> {
        Box::pin(async move {
            let fits = store::quote_fits(self.pool, self.job, quotes).await;
            fits.map_err(|error| RecordError { why: waybill_telemetry::log::error_chain(&error) })
        })
    }
}

fn is_recorded(attempt: &AttemptOnRecord, answer: &Acknowledged) -> bool {
    attempt.evidence.iter().filter_map(Evidence::look).any(|look| look.acknowledgments.contains(answer))
}

fn nothing_known(names: &Names, why: &str) -> Receipt {
    Receipt {
        look: Some(Listing::unknown(&names.final_name, why)),
        temporary: names.temporary.as_deref().map(|name| Listing::unknown(name, why)),
        unread: (!names.acknowledgments.is_empty()).then(|| why.to_owned()),
        ..Receipt::default()
    }
}

impl Inspection {
    /// Returns true if the publish was a hard link whose temporary name is still there and may be removed. Removing
    /// that name cannot undo the publish.
    pub fn has_leftover_link(&self) -> bool {
        let there = self.observation.temporary.as_ref().is_some_and(|look| matches!(look.found, Found::Present(_)));
        there && self.contract.may_remove_temporaries && self.attempt.publish_intended == Some(PublishForm::Link)
    }

    /// Returns true if the delivered file is on the server, although it was last found gone. A file that another
    /// attempt may have put there does not count.
    pub fn has_file_reappeared(&self) -> bool {
        let is_ours = |facts: VerdictFacts| {
            matches!(facts.final_name, FinalName::Present { .. })
                && !facts.final_name.differs()
                && facts.others != CompetingAttempts::SameContent
        };
        self.attempt.status == Status::Completed
            && was_last_found_gone(&self.attempt.evidence)
            && self.facts.is_some_and(is_ours)
    }

    /// Returns true if an acknowledgment is agreed, and the partner has said no more than that the file has arrived.
    pub fn awaits_acknowledgment(&self) -> bool {
        let looks = self.attempt.evidence.iter().filter_map(Evidence::look).chain([&self.observation]);
        let is_undecided = looks.flat_map(|look| &look.acknowledgments).all(Acknowledged::is_only_a_receipt);
        self.acknowledgment_period.is_some()
            && self.facts.is_some_and(|facts| facts.acceptance == Acceptance::None || is_undecided)
    }

    /// Returns false if the server did not say what is under the final name.
    pub fn server_replied(&self) -> bool {
        let found = self.observation.look.as_ref().map(|look| &look.found);
        !matches!(found, Some(Found::Unknown { .. }) | None)
    }

    /// Returns the observation without the plugin's report, for comparison with the previous check.
    pub fn host_observation(&self) -> Option<serde_json::Value> {
        serde_json::to_value(Receipt { reported: None, call: None, ..self.observation.clone() }).ok()
    }
}

/// Handles an API import that has failed halfway. It shows that the file has arrived, and a person must say which of
/// its rows were kept. That question is recorded first, so that the job never looks like an ordinary delivery.
async fn note_partial_import(
    pool: &Pool,
    session: &Session,
    attempt: &AttemptOnRecord,
    recorded: &Recorded,
    observation: &mut Receipt,
) -> Result<(), StoreError> {
    let may_have_arrived = attempt.fenced && matches!(attempt.status, Status::OutcomeUnknown | Status::Completed);
    let failure = failed_import(session, attempt, recorded, observation);
    let Some(failure) = failure.filter(|one| may_have_arrived && !one.kept_nothing) else { return Ok(()) };
    let why = waybill_rules::stored_text::failed_import(failure.words.as_deref().unwrap_or("no reason is given"));
    store::answers::api_results::add_failed_import(pool, attempt.job.id, &why).await?;
    observation.count_answer(by_status_route(attempt, AnswerResult::Received, None));
    Ok(())
}
