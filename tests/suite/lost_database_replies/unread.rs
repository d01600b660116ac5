//! The database's reply is lost, and the job's row cannot be read either. The worker does not guess, and the wake-up or
//! recovery continues the job.

use std::time::Duration;

use waybill_rules::job::evidence::{Answer, Evidence};
use waybill_rules::job::status::{EventKind, Status};
use waybill_tests::proxy::{Fault, Moment};
use waybill_tests::sftp_server::{self, Action, When};
use waybill_tests::{InProcessHost, Plan};
use waybill_upkeep::LookResult;

use super::{DELIVERED, OnTheLine};
use crate::delivery::{evidence, kinds};

#[tokio::test]
async fn lst_02_a_claim_that_never_arrived_leaves_its_message_and_the_job_runs_once() -> anyhow::Result<()> {
    let on = OnTheLine::new().await?;
    let cut = on.line.at("claim", Fault::cut(Moment::Before).then_refusing());
    let job = on.host.create().await?;
    cut.happened().await?;
    let on = on.worker_ended_unread().await?;
    assert_eq!(on.host.job(job).await?.status, Status::Queued);
    assert_eq!(kinds(&on.host.events(job).await?), []);
    assert_eq!(on.wakeups(job).await?, 1, "unsettled");
    on.redeliver(job).await?;
    on.assert_delivered_once(job).await?;
    on.until_settled(job).await
}

#[tokio::test]
async fn lst_03_a_claim_that_committed_is_left_to_recovery_and_its_message_does_nothing() -> anyhow::Result<()> {
    let on = OnTheLine::new().await?;
    let cut = on.line.at("claim", Fault::cut(Moment::After).then_refusing());
    let job = on.host.create().await?;
    cut.happened().await?;
    let on = on.worker_ended_unread().await?;
    let claimed = on.host.job(job).await?;
    assert_eq!((claimed.status, claimed.attempt_count), (Status::Running, 1));
    assert_eq!(on.wakeups(job).await?, 0, "the claim has settled it");
    assert_eq!(kinds(&on.host.events(job).await?), [EventKind::Claimed]);
    assert_eq!(on.server.operations(), [], "nothing was asked of the partner");

    on.requeue(job).await?;
    let ended = on.host.until_ended(job).await?;
    assert_eq!((ended.status, ended.attempt_count), (Status::Completed, 2));
    assert_ne!(ended.attempt, claimed.attempt);
    let mut expected = vec![EventKind::Claimed, EventKind::RequeuedByRecovery];
    expected.extend(DELIVERED);
    assert_eq!(kinds(&on.host.events(job).await?), expected);
    assert_eq!(on.server.times_created(&InProcessHost::final_name(job)), 1);
    Ok(())
}

/// Without the recorded reply, our own removal of the temporary file would look as if it had come before the publish.
#[tokio::test]
async fn lst_05_del_03_the_reply_to_the_publish_is_recorded_again_before_any_later_evidence() -> anyhow::Result<()> {
    for (moment, times) in [(Moment::Before, 1), (Moment::After, 2)] {
        let mut plan = Plan::default();
        plan.manifest.push_str("keeps_seconds = 86400\n");
        let on = OnTheLine::with(plan, Duration::from_secs(30)).await?.proven().await?;
        // The first evidence is the baseline.
        let cut = on.line.at_nth("append_evidence", 2, Fault::cut(moment));
        let mut published = false;
        on.server.hook(move |event| {
            let gone = published;
            published |= event.when == When::After && event.action == Action::Remove && event.path.contains(".part");
            gone.then_some(sftp_server::Fault::Cut)
        });
        let job = on.host.create().await?;
        assert_eq!(on.host.until_ended(job).await?.status, Status::OutcomeUnknown);
        assert!(cut.has_happened());
        // The partner has moved the file, although the contract says that it stays.
        on.server.clear_hooks();
        assert!(on.server.collect(&InProcessHost::final_name(job)));
        on.host.make_later_check_due(job).await?;
        assert_eq!(on.host.reconciler().await?.run_once().await?, [LookResult::Open], "{moment:?}");
        let recorded = evidence(&on.host.events(job).await?)?;
        let answers =
            recorded.iter().filter(|one| matches!(one, Evidence::Publish { answer: Answer::Acknowledged, .. }));
        assert_eq!(answers.count(), times, "{moment:?}: {recorded:?}");
    }
    Ok(())
}
