//! Policy and cutoff 1, seen from outside the worker.

use uuid::Uuid;
use waybill_rules::ids::{AttemptId, JobId};
use waybill_rules::job::status::{EventKind, FailureReason, Role, Status};
use waybill_store::{self as store, Claim, Edit, NewJob, NewReplacement, TermsEdit, Write};
use waybill_tests::in_process_host::{DESTINATION, TENANT};
use waybill_tests::seeded_database::digests;
use waybill_tests::{InProcessHost, Plan, Sshd, wait};

use super::kinds;

#[tokio::test]
async fn clm_05_a_job_that_policy_refuses_is_rejected_with_its_reason() -> anyhow::Result<()> {
    let server = Sshd::start().await?;
    let plan = Plan {
        destination: "settings = { name = 'contacts-{key}.csv', query = 'rows' }\nrules = { scope = ['region'] }\n"
            .to_owned(),
        ..Plan::default()
    };
    let host = InProcessHost::openssh(&server, plan).await?;
    let (_worker, _dispatcher) = (host.worker().await?, host.dispatcher().await?);
    let id = host.create_with(serde_json::json!({ "everything": "yes" })).await?;
    let job = host.until_ended(id).await?;
    assert_eq!((job.status, job.attempt_count), (Status::Rejected, 0));
    assert_eq!(job.rejection.unwrap_or_default()["code"], "scope_forbidden");
    assert_eq!(kinds(&host.events(id).await?), []);
    assert_eq!(server.operations()?, []);
    Ok(())
}

#[tokio::test]
async fn clm_05_a_key_that_the_partner_does_not_accept_is_rejected_and_a_replacement_may_have_it() -> anyhow::Result<()>
{
    let server = Sshd::start().await?;
    let manifest = Plan::default().manifest.replace("[contract]", "key = '[0-9]{6}'\n[contract]");
    let host = InProcessHost::openssh(&server, Plan { manifest, ..Plan::default() }).await?;
    // The original job fails before the partner has this key pattern.
    let (original, attempt, pool) = (host.create().await?, Uuid::new_v4(), host.database.store(Role::Worker).await?);
    let claim = Claim {
        job: original,
        version: 1,
        attempt,
        worker: "worker-1".to_owned(),
        lease: std::time::Duration::from_secs(60),
        digests: digests(),
    };
    anyhow::ensure!(store::claim(&pool, claim, None).await?.is_written(), "the claim was refused");
    let failed =
        store::finish_failed(&pool, JobId(original), AttemptId(attempt), FailureReason::BuildFailed, "no rows").await?;
    anyhow::ensure!(failed.is_written(), "the end was refused");
    let replacement = NewReplacement {
        id: Uuid::now_v7(),
        tenant: TENANT,
        original,
        created_by: "rosa".to_owned(),
        reason: "there are rows now".to_owned(),
        overwrite_agreement_ref: None,
        cannot_upload: None,
    };
    let replaced = replacement.id;
    store::create_replacement(&host.api, replacement, false).await?.map_err(|refused| anyhow::anyhow!("{refused}"))?;

    let (_worker, _dispatcher) = (host.worker().await?, host.dispatcher().await?);
    let job = host.until_ended(host.create().await?).await?;
    assert_eq!((job.status, job.attempt_count), (Status::Rejected, 0));
    assert_eq!(job.rejection.unwrap_or_default()["code"], "key_forbidden");
    assert_eq!(host.until_ended(replaced).await?.status, Status::Completed);
    let accepted = host.create_job(NewJob { delivery_key: "004711".to_owned(), ..InProcessHost::new_job() }).await?;
    assert_eq!(host.until_ended(accepted).await?.status, Status::Completed);
    Ok(())
}

#[tokio::test]
async fn clm_06_a_job_of_a_disabled_destination_waits_and_is_delivered_once_it_is_enabled() -> anyhow::Result<()> {
    let server = Sshd::start().await?;
    let host = InProcessHost::openssh(&server, Plan::default()).await?;
    sqlx::query("UPDATE destinations SET enabled = false WHERE id = $1").bind(DESTINATION).execute(&host.admin).await?;
    let (_worker, _dispatcher) = (host.worker().await?, host.dispatcher().await?);
    let id = host.create().await?;
    // Deferred twice: each time the wake-up is made ready at once, and comes back deferred.
    for receipts in 1..=2 {
        wait::until("the wake-up to be deferred", async || {
            let row: Option<(i32, bool)> =
                sqlx::query_as("SELECT deliveries, ready_at > clock_timestamp() AND taken_until IS NULL FROM wakeups WHERE job_id = $1")
                    .bind(id)
                    .fetch_optional(&host.admin)
                    .await?;
            Ok(row.filter(|(deliveries, deferred)| *deliveries >= receipts && *deferred).map(drop))
        })
        .await?;
        sqlx::query("UPDATE wakeups SET ready_at = clock_timestamp()").execute(&host.admin).await?;
    }
    sqlx::query("UPDATE destinations SET enabled = true WHERE id = $1").bind(DESTINATION).execute(&host.admin).await?;
    wait::until("the job to be delivered", async || {
        sqlx::query("UPDATE wakeups SET ready_at = clock_timestamp() WHERE taken_until IS NULL")
            .execute(&host.admin)
            .await?;
        Ok((host.job(id).await?.status == Status::Completed).then_some(()))
    })
    .await?;
    assert_eq!(host.job(id).await?.attempt_count, 1, "being deferred spends no attempt");
    Ok(())
}

#[tokio::test]
async fn clm_03_the_edits_own_wake_up_brings_the_job_back_with_its_new_terms() -> anyhow::Result<()> {
    let server = Sshd::start().await?;
    let host = InProcessHost::openssh(&server, Plan::default()).await?;
    let id = host.create().await?;
    let edit = TermsEdit {
        tenant: TENANT,
        job: id,
        expected_version: 1,
        destination: DESTINATION,
        scope: serde_json::json!({ "note": "edited" }),
        not_before: None,
        edited_by: "operator".to_owned(),
    };
    let edited = store::edit_terms(&host.api, edit).await?;
    assert!(matches!(edited, Edit::Answered(Write::Written(2))), "{edited:?}");
    // The first wake-up is lost; only the edit's own is left.
    sqlx::query("DELETE FROM outbox_claims WHERE message_id = (SELECT message_id FROM outbox WHERE job_id = $1 ORDER BY created_at LIMIT 1)")
        .bind(id)
        .execute(&host.admin)
        .await?;
    let (_worker, _dispatcher) = (host.worker().await?, host.dispatcher().await?);
    let job = host.until_ended(id).await?;
    assert_eq!((job.status, job.version), (Status::Completed, 2));
    let events = host.events(id).await?;
    assert_eq!(events.first().map(|event| (event.kind, event.version)), Some((EventKind::Claimed, Some(2))));
    Ok(())
}
