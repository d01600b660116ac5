//! An operator who does what Waybill recommends. They know the source, and the partner tells them the truth.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use uuid::Uuid;
use waybill_operations::attention::dismiss::{OneDismissal, dismiss};
use waybill_operations::attention::overview;
use waybill_operations::explain::{AnswerKind, DeliveryState, Story};
use waybill_operations::{Action, JobRef, OperationError, jobs, rows};
use waybill_rules::answers::AnswerResult;
use waybill_rules::attention::AttentionKind;
use waybill_rules::ids::{DestinationId, TenantId};
use waybill_rules::rows::RowsWait;
use waybill_rules::verbs::{GiveUp, RowsDecision};
use waybill_store::attention::problems::FileState;
use waybill_store::rows::ledgers;
use waybill_store::rows::owed::{self, RowStanding, WhyOwed};

use super::world::{Luck, MINUTE, World};

fn decision() -> (String, String) {
    ("rosa".to_owned(), "as advised".to_owned())
}

/// True if an automatic retry or a later file will bring the job's rows.
fn rows_will_follow(story: &Story) -> bool {
    story.delivery.state == DeliveryState::AwaitsAutomaticRetry
        || story.keyed_rows.as_ref().is_some_and(|rows| {
            matches!(rows.owed.state, Some(FileState::Failed | FileState::Rejected))
                && rows.owed.counts.contains_key(&WhyOwed::OnItsWay)
        })
}

fn has_answer(story: &Story, kind: AnswerKind) -> bool {
    story.answer.as_ref().is_some_and(|answer| answer.kind == kind)
}

/// True if the refused rows may have been sent again, in a later file or in the period that a restore has lost.
fn may_have_been_resent(story: &Story) -> bool {
    if has_answer(story, AnswerKind::Refused) {
        return story.keyed_rows.as_ref().is_some_and(|rows| rows.is_before_loss);
    }
    story.standing.as_ref().is_some_and(|standing| {
        !standing.is_disputed
            && (standing.may_have_left_again || standing.released_rows >= standing.refused_rows.max(1))
    })
}

fn is_partly_accepted(story: &Story) -> bool {
    story.standing.as_ref().map_or(has_answer(story, AnswerKind::PartlyAccepted), |standing| {
        standing.result == Some(AnswerResult::PartlyAccepted) && !standing.is_disputed && !standing.counts_disagree
    })
}

impl World {
    /// The due rows that the partner does not have.
    pub fn lacking(&self) -> Vec<u32> {
        let has = |id, version| self.partner.get(id).is_some_and(|had| !self.sends_changes || *had == version);
        self.table.iter().filter(|(id, row)| !has(*id, row.version)).map(|(id, _)| *id).collect()
    }

    /// Runs a balance, and says whether everything is green. Then the partner must have every row that the query selects.
    pub async fn balance(&mut self) -> Result<bool> {
        let reach = Some(Duration::from_hours(900 * 24));
        let balanced = match rows::balance(&self.db.worker, &self.connected().await?, reach, MINUTE).await {
            Err(OperationError::Refused(refusal)) if refusal.code == "RowsWait" || self.replica.is_some() => {
                return Ok(false);
            }
            other => other?,
        };
        self.steps.push(format!("  balance: {:?}", balanced.owed));
        if !balanced.owed.is_empty() || balanced.queries.iter().any(|one| !one.not_checked.is_empty()) {
            return Ok(false);
        }
        let is_green = overview::all_concerns(&self.db.api, None, None).await?.is_empty();
        let lost: Vec<_> =
            self.lacking().into_iter().filter(|id| self.is_selected(*id) && !self.table[id].is_on_hold).collect();
        ensure!(!is_green || lost.is_empty(), "all is green, and the partner lacks {lost:?}");
        Ok(is_green)
    }

    pub async fn follow_advice(&mut self) -> Result<()> {
        self.answer_questions().await?;
        self.db.ask("close_problems()::text").await?;
        for concern in overview::all_concerns(&self.db.api, None, None).await? {
            match (concern.job, concern.kind) {
                (Some(job), _) => Box::pin(self.follow_explanation(job)).await?,
                (None, AttentionKind::RowsMissed) => self.decide_missed_rows().await?,
                (
                    None,
                    AttentionKind::RowsWithoutJob
                    | AttentionKind::RowsBacklog
                    | AttentionKind::RowsHeld
                    | AttentionKind::RowsQuestion,
                ) => {}
                (None, other) => bail!("the operator has no advice about {other}"),
            }
        }
        Ok(())
    }

    async fn answer_questions(&mut self) -> Result<()> {
        while let Some(wait) = ledgers::wait_of(&self.db.api, self.db.destination).await? {
            let change = waybill_store::rows::change::read(&self.db.api, self.db.destination).await?;
            self.steps.push(format!("  operator: {wait:?} {change:?}"));
            if wait != RowsWait::OtherReceiver && self.sends_changes {
                self.may_repeat = self.partner.keys().copied().collect();
            } else if wait != RowsWait::OtherReceiver && !self.partner.is_empty() {
                let only = Some(self.partner.keys().copied().map(self.digests().await?).collect());
                let skip = rows::SkipRequest {
                    query: None,
                    scope: BTreeMap::new(),
                    only,
                    decision: Some(decision()),
                    within: MINUTE,
                    all: false,
                    anyway: true,
                };
                rows::skip(&self.db.worker, &self.connected().await?, skip).await?;
            }
            let was = change.and_then(|change| change.was).unwrap_or_default();
            let is_yes = wait.is_question().then(|| was.starts_with(&format!("<{}>", self.address.0)));
            let (by, reason) = decision();
            // There is nothing to skip if the partner has refused the files that were lost in the restore, or is a new partner.
            let anyway = wait == RowsWait::Restored && self.partner.is_empty();
            rows::confirm(
                &self.db.api,
                TenantId(self.db.tenant),
                DestinationId(self.db.destination),
                &rows::ConfirmRequest { is_yes, anyway, by, reason },
            )
            .await?;
        }
        Ok(())
    }

    async fn follow_explanation(&mut self, id: Uuid) -> Result<()> {
        let job = JobRef { tenant: self.db.tenant, id };
        let mut story = Box::pin(Story::read(&self.db.api, job)).await?;
        let Some(recommended) = story.recommended.take() else { return Ok(()) };
        self.steps.push(format!("  operator: {id}: {}", recommended.advice));
        match recommended.action {
            Some(Action::Reconcile { .. }) => {
                let outcome = if self.arrived.contains(&id) { "delivered" } else { "not-delivered" };
                self.db.decide("settle", id, &format!("--outcome {outcome} --evidence call"))?.says(0, &[]);
            }
            Some(Action::Replace { job, .. }) => {
                self.mend_bad_rows().await?;
                let original = jobs::find(&self.db.api, job).await?.replaces.unwrap_or(job.id);
                self.run(self.db.replacement_of(original).await?, Luck::Arrives).await?;
            }
            Some(Action::ListOwedRows { .. }) => {
                self.mend_bad_rows().await?;
                self.decide_missed_rows().await?;
            }
            Some(Action::ReleaseRows { .. }) => self.release(Some(id), false, &[]).await?,
            Some(Action::ReleaseRefusedRows { .. }) => self.release(Some(id), true, &[]).await?,
            // The advice is to write rows off only if they were withdrawn.
            Some(Action::GiveUp { .. }) if self.lacking_with(RowStanding::Owed).await?.is_empty() => {
                self.write_off(job).await?;
            }
            Some(Action::GiveUp { .. } | Action::RunNow { .. }) => {}
            // An earlier step has closed this problem.
            Some(Action::Create { .. })
                if waybill_store::attention::problems::list(&self.db.api, None, None, 50)
                    .await?
                    .listed
                    .iter()
                    .all(|one| one.job != Some(id)) => {}
            Some(Action::Dismiss(_)) => {
                let dismissal = self.dismiss(id).await?;
                ensure!(dismissal.is_done(), "{}", dismissal.sentence);
            }
            None if rows_will_follow(&story) => {}
            None if may_have_been_resent(&story) => {
                let lacking = self.lacking_with(RowStanding::Refused).await?;
                if !lacking.is_empty() {
                    self.release(None, false, &lacking).await?;
                } else if self.dismiss(id).await?.sentence.contains("give-up") {
                    self.write_off(job).await?;
                }
            }
            // The file's ledger was started anew in the time that the restore lost. The operator has skipped only the rows
            // that the partner has.
            None if is_partly_accepted(&story) => {
                self.db.decide("give-up", id, "")?.says(0, &[]);
            }
            Some(Action::Create { .. }) if has_answer(&story, AnswerKind::Refused) && story.keyed_rows.is_some() => {
                self.run(self.db.queued().await?, Luck::Arrives).await?;
                self.db.decide("give-up", id, "")?.says(0, &[]);
            }
            other => bail!("the operator cannot follow {other:?}"),
        }
        Ok(())
    }

    /// Looks up the rows that the partner lacks, and returns those with this status.
    async fn lacking_with(&self, standing: RowStanding) -> Result<Vec<String>> {
        let keys: Vec<_> = self.lacking().iter().chain(&[0]).map(u32::to_string).collect();
        let found = rows::look_up(
            &self.db.api,
            TenantId(self.db.tenant),
            DestinationId(self.db.destination),
            None,
            &keys,
            None,
        )
        .await?;
        Ok(found.into_iter().filter(|row| row.standing == standing).flat_map(|row| row.key).collect())
    }

    async fn listed(&self, why: WhyOwed) -> Result<Vec<u32>> {
        let all = owed::list(&self.db.api, self.db.destination, 1000).await?;
        Ok(all.into_iter().filter(|row| row.why == why).filter_map(|row| row.key?.concat().parse().ok()).collect())
    }

    async fn mend_bad_rows(&mut self) -> Result<()> {
        let now = self.now().await?;
        for id in self.listed(WhyOwed::Bad).await? {
            self.table.entry(id).and_modify(|row| (row.is_bad, row.version, row.at) = (false, row.version + 1, now));
        }
        Ok(())
    }

    async fn dismiss(&self, job: Uuid) -> Result<OneDismissal> {
        let (by, reason) = decision();
        Ok(dismiss(&self.db.api, self.db.tenant, None, &job.to_string(), &by, &reason).await?)
    }

    async fn decide_missed_rows(&mut self) -> Result<()> {
        let (lacking, unsure) = (self.lacking(), self.listed(WhyOwed::Unsure).await?);
        let wanted: Vec<_> = unsure.iter().filter(|id| lacking.contains(id)).map(u32::to_string).collect();
        if !wanted.is_empty() {
            self.release(None, false, &wanted).await?;
        }
        for sends in [true, false] {
            if sends || self.lacking_with(RowStanding::Owed).await?.is_empty() {
                let rows = rows::decide_balanced(
                    &self.db.api,
                    TenantId(self.db.tenant),
                    DestinationId(self.db.destination),
                    sends,
                    "rosa",
                    "as advised",
                )
                .await?;
                self.steps.push(format!("  operator: {} {rows} rows", if sends { "sends" } else { "writes off" }));
            }
        }
        Ok(())
    }

    async fn release(&self, job: Option<Uuid>, only_refused: bool, keys: &[String]) -> Result<()> {
        let (tenant, destination) = (self.db.tenant, self.db.destination);
        let request = rows::ReleaseRequest {
            tenant,
            destination,
            query: None,
            keys,
            key_file: None,
            job,
            only_refused,
            only_own_file: false,
            selected: None,
            anyway: false,
            decision: Some(decision()),
        };
        Ok(rows::release(&self.db.api, request).await.map(drop)?)
    }

    async fn write_off(&self, job: JobRef) -> Result<()> {
        let (by, reason) = decision();
        let cancel = jobs::CancelRequest {
            id: Uuid::new_v4(),
            by,
            reason: Some(reason),
            origin: String::new(),
            logged_as: String::new(),
        };
        let asked = GiveUp { rows: Some(RowsDecision::WrittenOff), ..GiveUp::default() };
        Ok(Box::pin(jobs::give_up::first_group(&self.db.api, job, asked, Some(&cancel))).await.map(drop)?)
    }
}
