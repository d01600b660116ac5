//! Chooses the findings that the watcher records, so that everything which needs attention is announced once.

use std::collections::HashSet;

use uuid::Uuid;
use waybill_rules::attention::{Announcement, AttentionKind};
use waybill_store::attention::findings::RecordedFinding;
use waybill_store::attention::problems;
use waybill_store::health::Concern;
use waybill_store::{Pool, StoreError};

use super::{Diagnosis, Examination};

impl Examination {
    /// The findings to announce by mail and chat.
    pub(crate) async fn findings_to_announce(&self, pool: &Pool) -> Result<Vec<RecordedFinding>, StoreError> {
        let jobs: Vec<_> = self.concerns_about_problems().filter_map(|concern| concern.job).collect();
        let with_problem = if jobs.is_empty() { jobs } else { problems::jobs_with_problem(pool, &jobs).await? };
        Ok(self.not_announced_otherwise(&with_problem.into_iter().collect()))
    }

    fn concerns_about_problems(&self) -> impl Iterator<Item = &Concern> {
        self.concerns.iter().filter(|concern| concern.kind.treatment().announcement == Announcement::WithProblem)
    }

    fn not_announced_otherwise(&self, jobs_with_problem: &HashSet<Uuid>) -> Vec<RecordedFinding> {
        let without_problem: HashSet<_> = self
            .concerns_about_problems()
            .filter(|concern| concern.job.is_none_or(|job| !jobs_with_problem.contains(&job)))
            .map(|concern| (&concern.kind, &concern.identity))
            .collect();
        let explained = self.explained_waits();
        let mut all: Vec<_> = self.diagnoses().iter().flat_map(Diagnosis::recorded).collect();
        all.retain(|one| match one.check.treatment().announcement {
            Announcement::AsFinding | Announcement::AsApprovalRequest => true,
            Announcement::WithProblem => without_problem.contains(&(&one.check, &one.subject)),
            Announcement::AsProblem | Announcement::Directly | Announcement::Never => false,
        });
        all.retain(|one| {
            one.check != AttentionKind::OldestQueued || !one.destinations.iter().all(|id| explained.contains(id))
        });
        all
    }

    /// The destinations whose long wait follows from another item that blocks jobs. Such a wait is left out, so that
    /// one cause gives one message.
    fn explained_waits(&self) -> HashSet<Uuid> {
        let mut blocking = self.with_snoozed();
        blocking.retain(|one| one.check.blocks_jobs() && one.check != AttentionKind::OldestQueued);
        let blocking: Vec<_> = blocking.iter().flat_map(Diagnosis::recorded).collect();
        let is_blocked = |id| blocking.iter().any(|one| one.destinations.is_empty() || one.destinations.contains(id));
        let waits =
            self.long_waits.iter().filter(|(id, (reason, _))| reason.follows_from_a_problem() && is_blocked(*id));
        waits.map(|(id, _)| *id).collect()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use waybill_rules::attention::Source;
    use waybill_rules::policy::WaitReason;
    use waybill_store::health::{DestinationHealth, Health};

    use super::*;
    use crate::doctor::tests::examination;

    const ACME: Uuid = Uuid::from_u128(1);
    const JOB: Uuid = Uuid::from_u128(2);

    fn of_acme(acme: DestinationHealth) -> Examination {
        let destinations = vec![DestinationHealth { id: ACME, ..acme }];
        examination(Health { destinations, ..Health::default() }, &json!({}))
    }

    fn concern(kind: &AttentionKind) -> Concern {
        let concern = json!({ "kind": kind, "tenant": ACME, "destination": ACME, "destination_name": "acme", "job": JOB,
                              "subject": "monday", "why": "a cause" });
        Concern { identity: format!("{ACME}/"), ..serde_json::from_value(concern).unwrap() }
    }

    fn announced(examination: &Examination, jobs_with_problem: &[Uuid]) -> Vec<AttentionKind> {
        let findings = examination.not_announced_otherwise(&jobs_with_problem.iter().copied().collect());
        findings.into_iter().map(|one| one.check).collect()
    }

    #[test]
    fn every_concern_is_announced_once_by_itself_or_by_the_problem_of_its_job() {
        let known = AttentionKind::ALL.iter().filter(|kind| kind.treatment().source == Source::Concern);
        for kind in known.cloned().chain(["of_a_newer_host".to_owned().into()]) {
            // The destination is disabled, as after a restore. That must not hide a concern which the status lists.
            let unknown = (kind == AttentionKind::UnknownOutcomes).into();
            let mut examination = of_acme(DestinationHealth { unknown, enabled: false, ..Default::default() });
            examination.concerns.push(concern(&kind));
            assert_eq!(announced(&examination, &[]), std::slice::from_ref(&kind));
            let is_left_to_problem = kind.treatment().announcement == Announcement::WithProblem;
            assert_eq!(announced(&examination, &[JOB]).is_empty(), is_left_to_problem, "{kind}");
        }
    }

    #[test]
    fn a_long_wait_is_announced_only_if_nothing_else_announces_its_cause() {
        let waiting = |reason: WaitReason, queued| {
            let mut examination =
                of_acme(DestinationHealth { enabled: true, queued, oldest_queued_seconds: 7200, ..Default::default() });
            let wait = serde_json::from_value(json!({ "sentence": "It waits.", "needs_a_person": true })).unwrap();
            examination.long_waits.insert(ACME, (reason, wait));
            examination
        };
        assert_eq!(announced(&waiting(WaitReason::NotServed, 1), &[]), [AttentionKind::Unserved]);

        let mut restored = waiting(WaitReason::Held, 0);
        assert_eq!(announced(&restored, &[]), [AttentionKind::OldestQueued]);
        restored.health.held = true;
        assert_eq!(announced(&restored, &[]), [AttentionKind::Restore]);

        for (reason, is_cause) in
            [(WaitReason::NameTaken { sentence: String::new(), check_in: None }, true), (WaitReason::Probing, false)]
        {
            let mut examination = waiting(reason, 0);
            examination.concerns.push(concern(&AttentionKind::NameTaken));
            assert_eq!(announced(&examination, &[]).contains(&AttentionKind::OldestQueued), !is_cause);
        }
    }
}
