//! A create whose reply is missing or wrong, or which a proxy has repeated.

use uuid::Uuid;
use waybill_rules::job::evidence::{Answer, PublishForm};
use waybill_rules::job::status::Status;
use waybill_tests::object_store::Fault;
use waybill_tests::{InProcessHost, Plan};
use waybill_upkeep::LookResult;

use super::{Bucket, key};
use crate::transports::place::{UNKNOWN, outcome};

/// Runs a job to its end, with this fault at the single PUT of its final name. An earlier job has already run the server check.
async fn broken(fault: Fault) -> anyhow::Result<(Bucket, Uuid)> {
    let bucket = Bucket::new(Plan::default()).await?;
    let (_worker, dispatcher) = (bucket.host.worker().await?, bucket.host.dispatcher().await?);
    bucket.host.until_ended(bucket.host.create().await?).await?;
    dispatcher.stop().await?;
    let id = bucket.host.create().await?;
    bucket.place.once("PUT", &InProcessHost::final_name(id), fault);
    let _dispatcher = bucket.host.dispatcher().await?;
    let job = bucket.host.until_ended(id).await?;
    assert_eq!(outcome(&job), UNKNOWN, "{fault:?}");
    let puts = bucket.place.asked("PUT", &InProcessHost::final_name(id));
    assert_eq!(puts.len(), 1, "a create was repeated: {puts:?}");
    Ok((bucket, id))
}

async fn looked(bucket: &Bucket, job: Uuid) -> anyhow::Result<Vec<LookResult>> {
    bucket.host.make_later_check_due(job).await?;
    Ok(bucket.host.reconciler().await?.run_once().await?)
}

#[tokio::test]
async fn fen_09_a_create_that_was_done_and_not_answered_is_unknown_until_a_later_check() -> anyhow::Result<()> {
    for fault in [Fault::CutAfter, Fault::AnswerAfter(503)] {
        let (bucket, id) = broken(fault).await?;
        let published = bucket.published(id).await?;
        assert!(matches!(&published, Some((PublishForm::CreateWhole, Answer::Unanswered { .. }))), "{published:?}");
        assert_eq!(looked(&bucket, id).await?, [LookResult::Reconciled(Status::Completed)]);
        assert_eq!(bucket.receipt(id).await?.conclusion.as_deref(), Some("interrupted"), "the worker's own receipt");
        assert_eq!(bucket.place.asked("PUT", &InProcessHost::final_name(id)).len(), 1, "it was sent again");
    }
    Ok(())
}

#[tokio::test]
async fn fen_09_a_create_that_was_not_done_and_not_answered_stays_unknown_and_is_not_repeated() -> anyhow::Result<()> {
    for fault in [Fault::CutBefore, Fault::Answer(503), Fault::Answer(500)] {
        let (bucket, id) = broken(fault).await?;
        let published = bucket.published(id).await?;
        assert!(matches!(&published, Some((PublishForm::CreateWhole, Answer::Unanswered { .. }))), "{published:?}");
        assert_eq!(looked(&bucket, id).await?, [LookResult::Open]);
        assert_eq!(bucket.place.content(&key(id)), None);
        assert_eq!(bucket.place.asked("PUT", &InProcessHost::final_name(id)).len(), 1, "it was sent again");
    }
    Ok(())
}

#[tokio::test]
async fn del_03_a_create_that_took_effect_and_was_answered_exists_already_is_not_believed() -> anyhow::Result<()> {
    // This is what a proxy that repeats requests would cause.
    let (bucket, id) = broken(Fault::AnswerAfter(412)).await?;
    let published = bucket.published(id).await?;
    assert!(matches!(&published, Some((_, Answer::Refused { code: Some(11), .. }))), "{published:?}");
    assert_eq!(
        looked(&bucket, id).await?,
        [LookResult::Reconciled(Status::Completed)],
        "a refusal was taken for proof"
    );
    assert!(bucket.place.content(&key(id)).is_some());
    Ok(())
}
