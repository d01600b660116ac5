//! A look at one attempt by somebody else than its worker: what is on record, what the partner's server shows now, and
//! the facts that follow. Recovery and the reconciler conclude from it; it concludes nothing itself.
//!
//! It reads only. The host looks by itself, in a session of its own; what the destination plugin observes is kept beside
//! that as its report. Where the partner cannot be reached, takes too long, or the plugin traps, the look says so: nothing is
//! known then, and that is no evidence of anything.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;
use waybill_attempt::{
    OtherAttempts, UncountedAcknowledgments, add_plugin_report, facts_after_look, observe_attempt, recorded_names,
};
use waybill_plugin::{Bundle, Destination, Registry, Served};
use waybill_remote::{self as remote, Logins, Names, Reader, Session, SessionLimits};
use waybill_rules::job::contract::Contract;
use waybill_rules::job::evidence::{PublishForm, Receipt};
use waybill_rules::job::facts::{FileFacts, Found, Listing};
use waybill_rules::job::on_record::{AttemptOnRecord, Folder, Recorded};
use waybill_rules::job::read_back;
use waybill_rules::job::status::Status;
use waybill_rules::job::verdict::{Facts, Publish, Removal, compare};
use waybill_store::{self as store, Pool, StoreError};

use super::against_record::against_record;

/// How long a session for looking may take to open.
const CONNECT_WITHIN: Duration = Duration::from_secs(20);

/// The destinations that this host can look at.
#[derive(Clone)]
pub struct Inspector {
    registry: Registry,
    limits: SessionLimits,
    session_idle: Duration,
    logins: Logins,
}

/// What is known of an attempt after a look.
pub(super) struct Inspection {
    pub attempt: AttemptOnRecord,
    pub expected: FileFacts,
    /// The stricter of the contract that the attempt worked under and the one of now.
    pub contract: Contract,
    /// How long the partner's answers are waited for.
    pub acknowledgment_period: Option<Duration>,
    /// `None` without a publish fence.
    pub facts: Option<Facts>,
    /// What speaks against an outcome that is recorded.
    pub against_record: Option<&'static str>,
    pub removal: Removal,
    /// What this look found.
    pub observation: Receipt,
    /// The temporary name that the baseline recorded.
    pub temporary: Option<String>,
    /// The session that it looked through, still open.
    pub session: Option<Session>,
    _slot: store::SessionSlot,
}

/// Why nothing was looked at.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Uninspected {
    /// There is no such attempt, or it was never authorized.
    NeverAuthorized,
    /// This host does not serve its destination, or not at this moment: a bundle that is replaced by hand is away for a while.
    NotServed,
    /// All sessions that its server allows are in use.
    NoTurn,
}

impl Inspector {
    pub fn new(registry: Registry, limits: SessionLimits) -> Self {
        Self { registry, limits, session_idle: Duration::ZERO, logins: Logins::default() }
    }

    /// Takes turns with the workers to log in. A server may refuse a login because a worker still keeps an unused session,
    /// which it does for `session_idle`.
    #[must_use]
    pub fn beside_workers(self, session_idle: Duration, logins: Logins) -> Self {
        Self { session_idle, logins, ..self }
    }

    /// The destinations that are served at this moment, each with its partner.
    pub(super) fn destinations(&self) -> Vec<(Uuid, String)> {
        let bundles = self.registry.bundles();
        let of = |bundle: &Bundle| {
            let partner = &bundle.manifest.partner;
            bundle.destinations.iter().map(|destination| (destination.id, partner.clone())).collect::<Vec<_>>()
        };
        bundles.iter().flat_map(|bundle| of(bundle)).collect()
    }

    /// Looks at an attempt, or says why there is nothing to look at. `within`: all of its looks together. The host looks first,
    /// so that a plugin which takes too long costs its own report and nothing else.
    pub(super) async fn inspect(
        &self,
        pool: &Pool,
        job: Uuid,
        attempt: Uuid,
        within: Duration,
    ) -> Result<Result<Inspection, Uninspected>, StoreError> {
        // Counted from before the record is read: a look never seems earlier in the contract's `keeps` than it is.
        let began = Instant::now();
        let Some(attempt) = store::attempt_on_record(pool, job, attempt).await? else {
            return Ok(Err(Uninspected::NeverAuthorized));
        };
        let Some(expected) = attempt.expected.clone() else { return Ok(Err(Uninspected::NeverAuthorized)) };
        let Some(served) = self.registry.find(attempt.job.destination) else { return Ok(Err(Uninspected::NotServed)) };
        let Some(slot) = store::SessionSlot::wait(pool, attempt.job.destination, within / 3).await? else {
            return Ok(Err(Uninspected::NoTurn));
        };
        let now = &served.bundle.manifest.contract;
        let recorded = Recorded::of(&attempt, now, &served.destination.digests.contract);
        let names = Arc::new(recorded_names(&attempt, &recorded, &expected));
        let too_long = format!("looking at the partner took longer than {} s", within.as_secs());
        let (session, observation) = match self.open(pool, &served.destination, &attempt, &expected.name).await {
            Ok(session) => {
                let (mut observation, mut set_aside) =
                    (nothing_known(&names, &too_long), UncountedAcknowledgments::default());
                let read_back = read_back_bytes(pool, &served, &session, &attempt, &recorded).await?;
                let looking = async {
                    set_aside =
                        observe_attempt(&session, &names, &attempt, &recorded, read_back, &mut observation).await;
                    ask(&served, &session, &names, &attempt, &expected, &recorded, &mut observation).await;
                };
                if tokio::time::timeout_at(began + within, looking).await.is_err() {
                    observation.call = Some(too_long);
                }
                if attempt.fenced {
                    set_aside.count_reported_refusal(&names, &mut observation);
                }
                let destination = served.destination.id;
                set_aside.show_untied(
                    &store::known_keys(pool, destination, set_aside.other_keys()).await?,
                    &mut observation,
                );
                if observation.look.as_ref().is_some_and(read_back::vanished_on_read) {
                    let why = read_back::attention(&expected.name);
                    tracing::error!(%destination, why, "the destination needs attention; its jobs and looks wait");
                    store::mark_attention(pool, destination, &why).await?;
                }
                (Some(session), observation)
            }
            Err(why) => (None, nothing_known(&names, &why)),
        };
        let history = store::key_history(pool, job, attempt.job.attempt).await?;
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
            observation,
            session,
            _slot: slot,
        }))
    }

    /// A session where the attempt's file went, if the destination still lies there.
    async fn open(
        &self,
        pool: &Pool,
        destination: &Destination,
        attempt: &AttemptOnRecord,
        final_name: &str,
    ) -> Result<Session, String> {
        let login = store::RefusedLogin {
            destination: destination.id,
            attempt: None,
            began: Instant::now(),
            idle: self.session_idle,
        };
        let session = match tokio::time::timeout(
            CONNECT_WITHIN,
            self.logins.connect(destination.id, &waybill_plugin::account(destination), &self.limits),
        )
        .await
        {
            Ok(Ok(session)) => session,
            Ok(Err(error)) => {
                let why = error.to_string();
                let crowded = matches!(error, waybill_remote::ConnectError::Credential { .. })
                    && store::blame_other_session(pool, &login).await.map_err(|error| format!("{why}; {error}"))?;
                // Further logins could get the account locked.
                if error.needs_attention() && !crowded {
                    tracing::error!(destination = %destination.id, why, "the destination needs attention; its jobs and looks wait");
                    store::mark_attention(pool, destination.id, &why)
                        .await
                        .map_err(|error| format!("{why}; {error}"))?;
                }
                return Err(why);
            }
            Err(_) => return Err(format!("no session to look with within {} s", CONNECT_WITHIN.as_secs())),
        };
        let Some(Folder { endpoint, directory }) = &attempt.folder else { return Ok(session) };
        if destination.sees(endpoint) && session.server().folder(final_name) == *directory {
            return Ok(session);
        }
        session.close().await;
        Err(format!("the file went to {directory} at {endpoint}, and the destination lies elsewhere now"))
    }
}

/// The largest file that this look reads back; 0 where reading would tell nothing, or could cost the partner its file.
async fn read_back_bytes(
    pool: &Pool,
    served: &Served,
    session: &Session,
    attempt: &AttemptOnRecord,
    recorded: &Recorded,
) -> Result<u64, StoreError> {
    let publish = compare::publish_on_record(attempt.publish_intended, &attempt.evidence, &recorded.contract);
    let acknowledged = attempt.publish_intended.filter(|_| matches!(publish, Some(Publish::Acknowledged(_))));
    // Of a delivery that is settled only the partner's answers are news; another size would still tell.
    if attempt.status == Status::Completed
        || read_back::is_left_unread(&recorded.contract, acknowledged, &attempt.evidence)
    {
        return Ok(0);
    }
    let Served { bundle, destination } = served;
    let fingerprint = session.server().fingerprint();
    let check = store::find_check(pool, destination.id, &destination.digests.checked, &fingerprint).await?;
    let seen = check.and_then(|check| serde_json::from_value(check.seen).ok());
    Ok(if seen.as_ref().is_some_and(remote::reading_takes_files) {
        0
    } else {
        bundle.manifest.limits.read_back_bytes()
    })
}

/// Adds the plugin's report to the observation.
async fn ask(
    served: &Served,
    session: &Session,
    names: &Arc<Names>,
    attempt: &AttemptOnRecord,
    expected: &FileFacts,
    recorded: &Recorded,
    observation: &mut Receipt,
) {
    let Served { bundle, destination } = served;
    let reader = Reader::new(session.clone(), Arc::clone(names), CancellationToken::new());
    let observed =
        bundle.observe(destination, &attempt.job, expected, recorded.baseline.as_ref(), reader.clone()).await;
    if let Some(look) = observation.look.clone().filter(|_| remote::has_read_final_name(&reader)) {
        observation.look = Some(remote::look_after_read(session, look).await);
    }
    add_plugin_report(observation, observed);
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
    /// True if a hard link's temporary name is still there and may be removed. Unlike a rename's, that undoes nothing.
    pub fn left_a_link(&self) -> bool {
        let there = self.observation.temporary.as_ref().is_some_and(|look| matches!(look.found, Found::Present(_)));
        there && self.contract.may_remove_temporaries && self.attempt.publish_intended == Some(PublishForm::Link)
    }

    /// False if the partner's server did not tell what stands under the final name.
    pub fn was_answered(&self) -> bool {
        let found = self.observation.look.as_ref().map(|look| &look.found);
        !matches!(found, Some(Found::Unknown { .. }) | None)
    }

    /// What of the observation makes it another one than the last: the host's looks, not the guest's words.
    pub fn seen(&self) -> Option<serde_json::Value> {
        serde_json::to_value(Receipt { reported: None, call: None, ..self.observation.clone() }).ok()
    }

    pub async fn close(self) {
        if let Some(session) = self.session {
            session.close().await;
        }
    }
}
