//! Runs a later check of the partner's server (a "look" in the code) after a rehearsed attempt, with the reconciler's own
//! observations and rules. It removes the temporary file if the contract and the rules allow that.
//!
//! It simulates a check that is made after the contract's `settle` time and within `keeps`, without waiting for either.

use std::sync::Arc;
use std::time::Duration;

use waybill_attempt::{
    AttemptContext, OtherAttempts, RecordLookup, add_plugin_report, facts_after_look, observe_attempt, plugin_reader,
    recorded_names, remove_unless_published,
};
use waybill_remote::{Names, Session};
use waybill_rules::job::contract::Contract;
use waybill_rules::job::evidence::{Evidence, Receipt};
use waybill_rules::job::facts::FileFacts;
use waybill_rules::job::on_record::{AttemptOnRecord, Recorded};
use waybill_rules::job::status::Status;
use waybill_rules::job::verdict::{
    Acceptance, Conclusion, Removal, RemovalPermission, UnfencedFacts, VerdictFacts, after_removal, compare, conclude,
    without_fence, worth_removing,
};

use super::record::MemoryRecord;
use super::terms::{self, Hypothesis};

/// What the later checks concluded.
pub(super) struct LaterLook {
    pub conclusion: Conclusion,
    /// Whether the temporary file was removed to settle the outcome.
    pub removed: bool,
    /// What would be concluded under additional contract terms. Empty if the outcome is settled.
    pub promised: Vec<Hypothesis>,
}

/// Checks the server once, and again if the temporary file was then removed.
pub(super) async fn look(
    work: &AttemptContext,
    record: &MemoryRecord,
    expected: &FileFacts,
    session: &Session,
) -> LaterLook {
    let session = &session.clone().with_fields(record.kept().fields);
    let looking = LookContext { work, record, expected, session };
    let mut looked = looking.once().await;
    let is_open = |looked: &LookResult| matches!(looked.conclude(looked.agreed()), Conclusion::Unknown(_));
    let removed = is_open(&looked) && looking.remove(&looked).await;
    if removed {
        looked = looking.once().await;
    }
    let promised = if is_open(&looked) { looked.promised() } else { Vec::new() };
    LaterLook { conclusion: looked.conclude(looked.agreed()), removed, promised }
}

struct LookContext<'a> {
    work: &'a AttemptContext,
    record: &'a MemoryRecord,
    expected: &'a FileFacts,
    session: &'a Session,
}

/// What one check observed, and what was recorded about the attempt before that check.
struct LookResult {
    attempt: AttemptOnRecord,
    recorded: Recorded,
    observation: Receipt,
}

impl LookResult {
    const fn agreed(&self) -> &Contract {
        &self.recorded.contract
    }

    fn facts(&self, contract: &Contract) -> Option<VerdictFacts> {
        // A rehearsed delivery has no other attempts.
        let others = OtherAttempts { expected: &[], past_the_fence: 1 };
        let recorded = Recorded { contract: contract.clone(), ..self.recorded.clone() };
        facts_after_look(&self.attempt, &recorded, &self.observation, others, Duration::ZERO)
    }

    fn conclude(&self, contract: &Contract) -> Conclusion {
        let fenced = self.attempt.fenced;
        match self.facts(contract) {
            Some(facts) => after_removal(&facts, compare::removal(&self.attempt.evidence)),
            None => without_fence(UnfencedFacts { lost: true, fenced, database_unchanged: true }),
        }
    }

    /// The conclusions under additional terms, and with an acknowledgment. Any removal is assumed to succeed.
    fn promised(&self) -> Vec<Hypothesis> {
        let agreed = self.agreed();
        let mut promised = terms::promised(agreed, |contract| match self.facts(contract) {
            Some(facts) if worth_removing(&facts, leave(contract)) => after_removal(&facts, Removal::Confirmed),
            Some(_) | None => self.conclude(contract),
        });
        let silent = self.facts(agreed).filter(|facts| facts.acceptance == Acceptance::None);
        let answered = silent.map(|facts| conclude(&VerdictFacts { acceptance: Acceptance::Tied, ..facts }));
        promised.extend(answered.map(|conclusion| Hypothesis::acknowledged(agreed, conclusion)));
        promised
    }
}

const fn leave(contract: &Contract) -> RemovalPermission {
    RemovalPermission {
        may_remove_temporaries: contract.may_remove_temporaries,
        one_name_space: contract.one_name_space,
    }
}

impl LookContext<'_> {
    async fn once(&self) -> LookResult {
        let (attempt, recorded) = self.on_record();
        let names = Arc::new(recorded_names(&attempt, &recorded, self.expected));
        let observation = self.observe(&attempt, &recorded, &names).await;
        self.record.add(Evidence::Observation(observation.clone()));
        LookResult { attempt, recorded, observation }
    }

    /// The attempt as the store would return it.
    fn on_record(&self) -> (AttemptOnRecord, Recorded) {
        let kept = self.record.kept();
        let attempt = AttemptOnRecord {
            job: self.work.job.clone(),
            status: Status::OutcomeUnknown,
            expected: Some(self.expected.clone()),
            folder: None,
            publish_intended: kept.intended.map(|(form, _)| form),
            fenced: kept.intended.is_some(),
            fences_known: true,
            digests: Some(self.work.destination.digests.clone()),
            evidence: kept.evidence,
            weighed: 0,
            since_intended: kept.intended.map(|(_, at)| at.elapsed()),
            since_settled: Duration::MAX,
        };
        let contract = &self.work.bundle.manifest.contract;
        let recorded = Recorded::of(&attempt, contract, &self.work.destination.digests.contract);
        (attempt, recorded)
    }

    /// Collects the host's observations and the plugin's report.
    async fn observe(&self, attempt: &AttemptOnRecord, recorded: &Recorded, names: &Arc<Names>) -> Receipt {
        let AttemptContext { bundle, destination, job, .. } = self.work;
        let read_back = bundle.manifest.limits.read_back_bytes();
        let mut observation = Receipt::default();
        let lookup = RecordLookup { record: self.record, job: job.id };
        let uncounted =
            observe_attempt(self.session, names, attempt, recorded, &lookup, read_back, &mut observation).await;
        let reader = plugin_reader(self.session, names, &recorded.contract);
        let observed = bundle.observe(destination, job, self.expected, recorded.baseline.as_ref(), reader).await;
        add_plugin_report(&mut observation, observed);
        if attempt.fenced {
            uncounted.count_reported_refusal(names, &mut observation);
        }
        observation
    }

    /// Tries to remove the temporary file, as the reconciler would. Returns false if the rules do not call for that.
    async fn remove(&self, looked: &LookResult) -> bool {
        let facts = looked.facts(looked.agreed()).filter(|facts| worth_removing(facts, leave(looked.agreed())));
        let Some((facts, temporary)) = facts.zip(looked.recorded.temporary.clone()) else { return false };
        self.record.add(Evidence::RemovalIntended { temporary: temporary.clone() });
        let answer =
            remove_unless_published(self.session, &self.expected.name, &temporary, facts.publish_overwrites()).await;
        self.record.add(Evidence::RemovalAnswered { temporary, answer });
        true
    }
}
