//! Writes about one destination leave every other one as it was.

use std::collections::BTreeMap;
use std::collections::BTreeSet;

use anyhow::Context as _;
use futures::future::BoxFuture;
use serde_json::json;
use uuid::Uuid;
use waybill_rules::ids::{DestinationId, JobId, TenantId};
use waybill_store::{self as store, JoinOutcome, JoinedDestination, NewJob, PauseOutcome};
use waybill_tests::seeded_database::{CHECKED, check_of};

use super::{SOON, STAGES, Stage, another_tenant, bring, everything, of};
use crate::recovery::actors::Actors;

type Run = for<'a> fn(&'a Actors, Uuid, Uuid) -> BoxFuture<'a, anyhow::Result<()>>;

#[tokio::test]
async fn clm_06_a_write_about_one_destination_changes_no_other() -> anyhow::Result<()> {
    let acts: [(&str, Run); 7] = [
        ("mark_attention", |actors, destination, _| {
            Box::pin(async move {
                assert!(store::mark_attention(&actors.worker, destination, "the key was refused").await?);
                Ok(())
            })
        }),
        ("pause_destination", |actors, destination, job| {
            Box::pin(async move {
                let paused = store::pause_destination(&actors.worker, DestinationId(destination), JobId(job)).await?;
                assert!(matches!(paused, PauseOutcome::Paused { .. }), "{paused:?}");
                Ok(())
            })
        }),
        ("take_probe", |actors, destination, job| {
            Box::pin(async move {
                assert!(
                    !store::take_probe(&actors.worker, DestinationId(destination), JobId(job), SOON).await?,
                    "the pause is not over"
                );
                actors.end_pauses().await?;
                assert!(store::take_probe(&actors.worker, DestinationId(destination), JobId(job), SOON).await?);
                assert!(
                    store::take_probe(&actors.worker, DestinationId(destination), JobId(job), SOON).await?,
                    "it is its own already"
                );
                assert!(
                    !store::take_probe(&actors.worker, DestinationId(destination), JobId(Uuid::new_v4()), SOON).await?,
                    "one at a time"
                );
                Ok(())
            })
        }),
        ("clear_pause", |actors, destination, _| {
            Box::pin(async move {
                assert!(store::clear_pause(&actors.worker, destination).await?);
                assert!(!store::clear_pause(&actors.worker, destination).await?, "there is none any more");
                Ok(())
            })
        }),
        ("keep_check", |actors, destination, _| {
            Box::pin(async move {
                let check = check_of(destination, "banner-1", json!({ "form": "link" }));
                assert!(store::keep_check(&actors.worker, check).await?);
                Ok(())
            })
        }),
        ("find_check", |actors, destination, _| {
            Box::pin(async move {
                let find = async |destination: Uuid, checked: &str, fingerprint: &str| {
                    let found = store::find_check(&actors.worker, destination, checked, fingerprint).await?;
                    anyhow::Ok(found.map(|showed| showed.proof))
                };
                assert_eq!(find(destination, CHECKED, "banner-1").await?, Some(json!({ "form": "link" })));
                assert_eq!(find(destination, CHECKED, "banner-2").await?, None);
                assert_eq!(find(destination, "as it was", "banner-1").await?, None);
                assert_eq!(find(Uuid::new_v4(), CHECKED, "banner-1").await?, None);
                Ok(())
            })
        }),
        ("resume_destination", |actors, destination, _| {
            Box::pin(async move {
                let resumed =
                    store::resume_destination(&actors.api, TenantId(actors.tenant), DestinationId(destination), "rosa")
                        .await?;
                assert!(resumed.is_some());
                Ok(())
            })
        }),
    ];
    // The writes run in order on the same destination, so each finds what the one before has left.
    let actors = Actors::new().await?;
    let (tenant, theirs) = another_tenant(&actors).await?;
    let ours = actors.destination(actors.tenant, json!({})).await?;
    let job = actors.queued().await?;
    for destination in [theirs, ours] {
        store::mark_attention(&actors.worker, destination, "the host key changed").await?;
        store::pause_destination(&actors.worker, DestinationId(destination), JobId(Uuid::new_v4())).await?;
        store::keep_check(&actors.worker, check_of(destination, "banner-1", json!({ "form": "rename" }))).await?;
    }
    for (name, act) in acts {
        if name == "take_probe" {
            // Time passes for all of them.
            act(&actors, actors.destination, job).await?;
            continue;
        }
        let strangers = [of(&actors, theirs).await?, of(&actors, ours).await?];
        act(&actors, actors.destination, job).await?;
        assert!([of(&actors, theirs).await?, of(&actors, ours).await?] == strangers, "{name}");
    }
    let before = everything(&actors).await?;
    assert_eq!(
        store::resume_destination(&actors.api, TenantId(tenant), DestinationId(actors.destination), "rosa").await?,
        None
    );
    assert_eq!(
        store::resume_destination(&actors.api, TenantId(actors.tenant), DestinationId(theirs), "rosa").await?,
        None
    );
    assert!(everything(&actors).await? == before, "another tenant's is not found");
    Ok(())
}

/// The messages that wake a job, with whether each is to be published now.
async fn messages(actors: &Actors) -> anyhow::Result<BTreeSet<(Uuid, Uuid, bool)>> {
    let rows: Vec<(Uuid, Uuid, bool)> = sqlx::query_as(
        "SELECT message_id, job_id, ready_at <= clock_timestamp() FROM outbox JOIN outbox_claims USING (message_id) WHERE kind = 'ExportReady'",
    )
    .fetch_all(&actors.database.admin().await?)
    .await?;
    Ok(rows.into_iter().collect())
}

#[tokio::test]
async fn del_08_only_the_jobs_that_wait_at_a_destination_that_is_ready_again_are_woken() -> anyhow::Result<()> {
    let actors = Actors::new().await?;
    let (tenant, theirs) = another_tenant(&actors).await?;
    let ours = actors.destination(actors.tenant, json!({})).await?;
    let later = Some(time::macros::datetime!(2100-01-01 00:00 UTC));
    let mut waiting = BTreeSet::new();
    for stage in STAGES {
        let job = bring(&actors, &actors.new_job(), stage).await?.job;
        if stage == Stage::Queued {
            waiting.insert(job);
        }
    }
    for new in [
        NewJob { destination: ours, ..actors.new_job() },
        NewJob { tenant, destination: theirs, ..actors.new_job() },
        NewJob { not_before: later, ..actors.new_job() },
    ] {
        bring(&actors, &new, Stage::Queued).await?;
    }
    let (before, destination) = (messages(&actors).await?, actors.destination);
    let wake = async |tenant| store::wake_waiting(&actors.api, tenant, DestinationId(destination)).await;
    let resume = async || {
        store::resume_destination(&actors.api, TenantId(actors.tenant), DestinationId(destination), "rosa").await
    };
    // Nothing is woken while the destination needs attention, is paused or is disabled.
    store::mark_attention(&actors.worker, destination, "the host key changed").await?;
    assert_eq!(wake(TenantId(actors.tenant)).await?, None);
    resume().await?;
    store::pause_destination(&actors.worker, DestinationId(destination), JobId(Uuid::new_v4())).await?;
    assert_eq!(wake(TenantId(actors.tenant)).await?, None);
    resume().await?;
    let switch = store::Switch {
        tenant: actors.tenant,
        destination,
        switched_by: "rosa".to_owned(),
        reason: "they move".to_owned(),
    };
    let on = async || {
        sqlx::query("UPDATE destinations SET enabled = true").execute(&actors.database.admin().await?).await?;
        anyhow::Ok(())
    };
    assert_eq!(
        store::disable_destination(&actors.api, &switch).await?,
        store::SwitchOutcome::Switched { before: true }
    );
    assert_eq!(wake(TenantId(actors.tenant)).await?, None);
    on().await?;
    assert_eq!(wake(TenantId(tenant)).await?, None, "another tenant's");
    assert_eq!(messages(&actors).await?, before, "somebody was woken");
    assert_eq!(wake(TenantId(actors.tenant)).await?, Some(1));
    let after = messages(&actors).await?;
    let new: Vec<_> = after.difference(&before).map(|(_, job, ready)| (*job, *ready)).collect();
    assert_eq!(new, waiting.into_iter().map(|job| (job, true)).collect::<Vec<_>>());
    Ok(())
}

#[tokio::test]
async fn plg_01_a_disabled_destination_without_open_jobs_gives_its_name_to_a_successor() -> anyhow::Result<()> {
    let actors = Actors::new().await?;
    let joined = |tenant: Uuid, name: String| JoinedDestination {
        id: Uuid::new_v4(),
        tenant,
        name,
        partner: "partner".to_owned(),
        revision: 1,
        manifest: json!({}),
        contract: json!({}),
        rules: json!({}),
        digests: json!({}),
        endpoint: "sftp.partner.test:22".to_owned(),
    };
    let join = async |one: &JoinedDestination| -> anyhow::Result<JoinOutcome> {
        let mut answers =
            store::upsert_destinations(&actors.worker, std::slice::from_ref(one), &BTreeMap::new()).await?.0;
        Ok(answers.pop().context("no answer")?.1)
    };
    for stage in STAGES {
        let former = joined(actors.tenant, format!("{stage:?}"));
        assert_eq!(join(&former).await?, JoinOutcome::Joined);
        bring(&actors, &NewJob { destination: former.id, ..actors.new_job() }, stage).await?;
        let successor = joined(actors.tenant, former.name.clone());
        let taken = JoinOutcome::NameTaken { by: former.id };
        assert_eq!(join(&successor).await?, taken, "{stage:?}: it is enabled");
        let switch = store::Switch {
            tenant: actors.tenant,
            destination: former.id,
            switched_by: "rosa".to_owned(),
            reason: "they left".to_owned(),
        };
        let _ = store::disable_destination(&actors.api, &switch).await?;
        assert_eq!(join(&joined(Uuid::new_v4(), former.name.clone())).await?, JoinOutcome::Joined);
        // If both are registered together, the former destination is still in a bundle, so it keeps its name.
        let both =
            store::upsert_destinations(&actors.worker, &[former.clone(), successor.clone()], &BTreeMap::new()).await?.0;
        assert!(matches!(both.last(), Some((_, JoinOutcome::NameTaken { .. }))), "{stage:?}: {both:?}");
        let has_ended = matches!(stage, Stage::Canceled | Stage::Completed | Stage::Failed);
        assert_eq!(join(&successor).await?, if has_ended { JoinOutcome::Joined } else { taken }, "{stage:?}");
        let state = store::destination_state(&actors.api, former.id).await?.context("it is gone")?;
        let renamed = format!("{} ({})", former.name, former.id);
        assert_eq!(state.name, if has_ended { renamed } else { former.name }, "{stage:?}");
    }
    Ok(())
}
