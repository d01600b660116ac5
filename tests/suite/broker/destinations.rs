use std::time::Duration;

use std::collections::BTreeMap;

use anyhow::Context;
use serde_json::json;
use uuid::Uuid;
use waybill_rules::ids::{DestinationId, JobId, TenantId};
use waybill_rules::job::status::Role;
use waybill_rules::policy::growing_delay;
use waybill_store::{
    self as store, Authorization, FinishedCheck, JoinOutcome, JoinedDestination, NewJob, PAUSE_CAP, PAUSE_FIRST,
    PauseOutcome, PolicyFacts, Switch, SwitchOutcome,
};
use waybill_tests::seeded_database::{CHECKED, check_of};
use waybill_tests::{Attempt, SeededDatabase};

const PROBE: Duration = Duration::from_secs(20);

fn joined(tenant: Uuid, revision: i32) -> JoinedDestination {
    JoinedDestination {
        id: Uuid::new_v4(),
        tenant,
        name: "north".to_owned(),
        partner: "partner".to_owned(),
        revision,
        manifest: json!({ "revision": revision }),
        contract: json!({}),
        rules: json!({}),
        digests: json!({}),
        endpoint: "SFTP.Partner.test:22".to_owned(),
    }
}

/// Registers ("joins") a single destination.
async fn join(db: &SeededDatabase, one: &JoinedDestination) -> anyhow::Result<JoinOutcome> {
    let mut answers = store::upsert_destinations(&db.worker, std::slice::from_ref(one), &BTreeMap::new()).await?.0;
    let (id, joining) = answers.pop().context("no answer")?;
    assert!(id == one.id && answers.is_empty(), "{answers:?}");
    Ok(joining)
}

async fn facts(db: &SeededDatabase, job: Uuid, period: Option<Duration>) -> anyhow::Result<PolicyFacts> {
    store::policy_facts(&db.worker, job, period).await?.context("no such job")
}

#[tokio::test]
async fn plg_01_the_newest_manifest_stays_active_and_registering_does_not_enable_a_disabled_destination()
-> anyhow::Result<()> {
    let db = SeededDatabase::with_clock().await?;
    let first = joined(db.tenant, 2);
    assert_eq!(join(&db, &first).await?, JoinOutcome::Joined);
    db.run(Role::Api, &format!("UPDATE destinations SET enabled = false WHERE id = '{}'", first.id)).await?;
    store::mark_attention(&db.worker, first.id, "the partner refuses our key").await?;

    let newer = JoinedDestination { name: "south".to_owned(), revision: 3, ..first.clone() };
    assert_eq!(join(&db, &newer).await?, JoinOutcome::Joined);
    assert_eq!(join(&db, &first).await?, JoinOutcome::Older { active: 3 });
    let edited = JoinedDestination { name: "west".to_owned(), ..newer.clone() };
    assert_eq!(join(&db, &edited).await?, JoinOutcome::Joined, "the same revision replaces");
    // The operator's settings may change under the same revision. The plugins and the manifest may not.
    let digests = |builder: &str, settings: &str| json!({ "builder": builder, "manifest": "m", "settings": settings });
    let (fourth, other) = (JoinedDestination { revision: 4, digests: digests("b", "s"), ..edited.clone() }, "c");
    assert_eq!(join(&db, &fourth).await?, JoinOutcome::Joined);
    let settings = JoinedDestination { digests: digests("b", "t"), ..fourth.clone() };
    assert_eq!(join(&db, &settings).await?, JoinOutcome::Joined);
    let unraised = JoinedDestination { name: "lost".to_owned(), digests: digests(other, "u"), ..fourth.clone() };
    let refused = JoinOutcome::SameRevision { differ: vec!["builder".to_owned()] };
    assert_eq!(join(&db, &unraised).await?, refused);

    let state = store::destination_state(&db.worker, first.id).await?.context("it is gone")?;
    assert_eq!((state.name.as_str(), state.revision), ("west", 4));
    assert!(!state.enabled, "joining switched it on");
    assert_eq!(state.attention.map(|attention| attention.why).as_deref(), Some("the partner refuses our key"));
    let folded =
        format!("SELECT count(*) FROM destinations WHERE id = '{}' AND endpoint = 'sftp.partner.test:22'", first.id);
    assert_eq!(db.count(&folded).await?, 1);
    Ok(())
}

#[tokio::test]
async fn plg_01_hosts_that_register_a_new_destination_concurrently_all_serve_it() -> anyhow::Result<()> {
    let db = SeededDatabase::with_clock().await?;
    // The window for the race is short, so the test tries many times.
    for round in 0..500 {
        let new = JoinedDestination { name: format!("new {round}"), ..joined(db.tenant, 1) };
        let answers = futures::future::try_join_all([(); 4].map(|()| join(&db, &new))).await?;
        assert_eq!(answers, vec![JoinOutcome::Joined; 4]);
    }
    Ok(())
}

#[tokio::test]
async fn plg_01_only_one_of_several_destinations_that_take_the_same_name_concurrently_gets_it() -> anyhow::Result<()> {
    let db = SeededDatabase::with_clock().await?;
    for round in 0..100 {
        let rivals = [(); 4].map(|()| JoinedDestination { name: format!("new {round}"), ..joined(db.tenant, 1) });
        let mut answers = futures::future::try_join_all(rivals.iter().map(|one| join(&db, one))).await?;
        let first = answers.iter().position(|answer| *answer == JoinOutcome::Joined).context("nobody got the name")?;
        let _joined = answers.remove(first);
        assert_eq!(answers, vec![JoinOutcome::NameTaken { by: rivals[first].id }; 3]);
    }
    Ok(())
}

/// A destination's row, by its columns.
async fn row(db: &SeededDatabase, id: Uuid) -> anyhow::Result<serde_json::Map<String, serde_json::Value>> {
    let mut connection = db.login(Role::Reader).await?;
    let row: serde_json::Value = sqlx::query_scalar("SELECT to_jsonb(one) FROM destinations AS one WHERE id = $1")
        .bind(id)
        .fetch_one(&mut connection)
        .await?;
    row.as_object().cloned().context("a row is an object")
}

/// A stale contract in the destination's row would be applied to deliveries made under another one. The same goes for rules
/// and addresses.
#[tokio::test]
async fn plg_01_registering_updates_every_column_that_comes_from_the_bundle_and_no_other() -> anyhow::Result<()> {
    let db = SeededDatabase::with_clock().await?;
    let digests = |manifest: &str, settings: &str| json!({ "builder": "b", "destination": "d", "manifest": manifest, "settings": settings, "contract": settings });
    let first = JoinedDestination { digests: digests("first", "first"), ..joined(db.tenant, 1) };
    assert_eq!(join(&db, &first).await?, JoinOutcome::Joined);
    let raised = JoinedDestination {
        name: "south".to_owned(),
        revision: 2,
        manifest: json!({ "revision": 2, "options": { "delimiter": ";" } }),
        contract: json!({ "publishes_whole": true }),
        rules: json!({ "most_an_hour": 3 }),
        digests: digests("second", "second"),
        endpoint: "Files.Partner.test:2222".to_owned(),
        ..first.clone()
    };
    // Under the same revision: what the operator edited, and what another version of this program reads in the same manifest.
    let edited = JoinedDestination {
        name: "west".to_owned(),
        manifest: json!({ "revision": 2, "options": { "delimiter": ";" }, "read_by": "a newer host" }),
        contract: json!({ "publishes_whole": true, "collects": false }),
        rules: json!({}),
        digests: digests("second", "third"),
        endpoint: "in.partner.test:22".to_owned(),
        ..raised.clone()
    };
    for next in [raised, edited] {
        let before = row(&db, first.id).await?;
        assert_eq!(join(&db, &next).await?, JoinOutcome::Joined);
        let after = row(&db, first.id).await?;
        let mut expected = before.clone();
        for (column, value) in [
            ("name", json!(next.name)),
            ("revision", json!(next.revision)),
            ("manifest", next.manifest),
            ("contract", next.contract),
            ("rules", next.rules),
            ("digests", next.digests),
            ("endpoint", json!(next.endpoint.to_lowercase())),
            ("updated_at", after.get("updated_at").cloned().context("no time")?),
        ] {
            let old = expected.insert(column.to_owned(), value.clone()).context("no such column")?;
            assert!(old != value || column == "revision", "the test changes no {column}");
        }
        assert_eq!(after, expected);
    }
    Ok(())
}

#[tokio::test]
async fn plg_01_a_destination_never_changes_its_tenant_or_partner_and_names_are_unique_in_a_tenant()
-> anyhow::Result<()> {
    let db = SeededDatabase::with_clock().await?;
    let ours = joined(db.tenant, 1);
    assert_eq!(join(&db, &ours).await?, JoinOutcome::Joined);
    for foreign in [
        JoinedDestination { tenant: Uuid::new_v4(), revision: 9, ..ours.clone() },
        JoinedDestination { partner: "another".to_owned(), revision: 9, ..ours.clone() },
    ] {
        assert_eq!(join(&db, &foreign).await?, JoinOutcome::Foreign);
    }
    let same_name = JoinedDestination { id: Uuid::new_v4(), ..ours.clone() };
    assert_eq!(join(&db, &same_name).await?, JoinOutcome::NameTaken { by: ours.id });
    let elsewhere = JoinedDestination { tenant: Uuid::new_v4(), ..same_name };
    assert_eq!(join(&db, &elsewhere).await?, JoinOutcome::Joined);
    Ok(())
}

#[tokio::test]
async fn plg_01_destinations_are_registered_together_or_not_at_all() -> anyhow::Result<()> {
    let db = SeededDatabase::with_clock().await?;
    let named = |id: u128, name: &str, revision: i32| JoinedDestination {
        id: Uuid::from_u128(id),
        name: name.to_owned(),
        ..joined(db.tenant, revision)
    };
    let all = [named(2, "b", 1), named(1, "a", 1), named(3, "c", 1)];
    let ids = |answers: &[(Uuid, JoinOutcome)]| answers.iter().map(|(id, _)| id.as_u128()).collect::<Vec<_>>();
    let answers = store::upsert_destinations(&db.worker, &all[..2], &BTreeMap::new()).await?.0;
    assert_eq!(ids(&answers), [1, 2], "two hosts that join the same take the rows in one order");
    assert_eq!(join(&db, &all[2]).await?, JoinOutcome::Joined);
    let nul = JoinedDestination { manifest: json!({ "delimiter": "\0" }), ..named(2, "b", 2) };
    for (second, refusal) in [(named(2, "c", 2), "NameTaken"), (nul, "Unfit { why: \"")] {
        let answers =
            store::upsert_destinations(&db.worker, &[named(1, "a", 2), second, named(3, "c", 2)], &BTreeMap::new())
                .await?
                .0;
        assert_eq!(ids(&answers), [1, 2], "it went on after a refusal");
        assert!(format!("{:?}", answers[1].1).starts_with(refusal), "{answers:?}");
        for one in &all {
            let state = store::destination_state(&db.worker, one.id).await?.context("it is gone")?;
            assert_eq!((state.revision, &state.name), (1, &one.name), "after {refusal}");
        }
    }
    Ok(())
}

#[tokio::test]
async fn plg_01_two_destinations_can_swap_names_but_never_share_one() -> anyhow::Result<()> {
    let db = SeededDatabase::with_clock().await?;
    let named = |id: u128, name: &str| JoinedDestination {
        id: Uuid::from_u128(id),
        name: name.to_owned(),
        ..joined(db.tenant, 1)
    };
    for pair in [[named(1, "a"), named(2, "b")], [named(1, "b"), named(2, "a")]] {
        let answers = store::upsert_destinations(&db.worker, &pair, &BTreeMap::new()).await?.0;
        assert!(answers.iter().all(|(_, joining)| *joining == JoinOutcome::Joined), "{answers:?}");
    }
    assert_eq!(join(&db, &named(3, "b")).await?, JoinOutcome::NameTaken { by: Uuid::from_u128(1) });
    let both = store::upsert_destinations(&db.worker, &[named(1, "c"), named(2, "c")], &BTreeMap::new()).await?.0;
    assert_eq!(both, [(Uuid::from_u128(1), JoinOutcome::NameTaken { by: Uuid::from_u128(2) })]);
    let names = "SELECT count(*) FROM destinations WHERE name = CASE right(id::text, 1) WHEN '1' THEN 'b' WHEN '2' THEN 'a' END";
    assert_eq!(db.count(names).await?, 2);
    Ok(())
}

#[tokio::test]
async fn clm_06_a_pause_grows_as_policy_computes_it_and_only_one_job_at_a_time_probes() -> anyhow::Result<()> {
    let db = SeededDatabase::with_clock().await?;
    let (probing, waiting) = (db.queued().await?, db.queued().await?);
    let destination = db.destination;
    assert!(
        !store::take_probe(&db.worker, DestinationId(destination), JobId(probing), PROBE).await?,
        "it is not paused"
    );
    for failures in 1..=8 {
        let expected = growing_delay(failures, PAUSE_FIRST, PAUSE_CAP);
        let pausing = store::pause_destination(&db.worker, DestinationId(destination), JobId(probing)).await?;
        assert_eq!(pausing, PauseOutcome::Paused { failures: i32::try_from(failures)?, delay: expected });
        let under_way = store::pause_destination(&db.worker, DestinationId(destination), JobId(waiting)).await?;
        assert_eq!(under_way, PauseOutcome::AlreadyPaused, "one outage counted twice");
        let pause = facts(&db, waiting, None).await?.pause.context("no pause")?;
        assert!(
            pause.left <= expected && pause.left + pause.since >= expected.saturating_sub(Duration::from_millis(1))
        );
        assert!(
            !store::take_probe(&db.worker, DestinationId(destination), JobId(probing), PROBE).await?,
            "its delay is not over"
        );

        db.database.pass("15 minutes").await?;
        assert!(store::take_probe(&db.worker, DestinationId(destination), JobId(probing), PROBE).await?);
        assert!(
            !store::take_probe(&db.worker, DestinationId(destination), JobId(waiting), PROBE).await?,
            "two jobs probe at once"
        );
        assert_eq!(facts(&db, waiting, None).await?.pause.context("no pause")?.probing, Some(probing));
        assert_eq!(facts(&db, probing, None).await?.pause.context("no pause")?.probing, None, "it waits for itself");
    }
    assert!(store::clear_pause(&db.worker, destination).await?);
    assert!(!store::clear_pause(&db.worker, destination).await?);
    assert_eq!(facts(&db, waiting, None).await?.pause, None);
    assert_eq!(
        store::pause_destination(&db.worker, DestinationId(Uuid::new_v4()), JobId(probing)).await?,
        PauseOutcome::Absent
    );
    Ok(())
}

#[tokio::test]
async fn clm_06_a_job_remains_the_probe_exactly_as_long_as_its_attempt_lives() -> anyhow::Result<()> {
    let db = SeededDatabase::with_clock().await?;
    let (first, second) = (db.queued().await?, db.queued().await?);
    let _ = store::pause_destination(&db.worker, DestinationId(db.destination), JobId(first)).await?;
    db.database.pass("15 minutes").await?;
    assert!(store::take_probe(&db.worker, DestinationId(db.destination), JobId(first), PROBE).await?);
    let claimed = db.claimed(first).await?;
    db.database.pass("21 seconds").await?;
    assert!(
        !store::take_probe(&db.worker, DestinationId(db.destination), JobId(second), PROBE).await?,
        "a build is under way"
    );
    db.expire(Attempt { job: first, attempt: claimed.attempt }).await?;
    assert!(
        store::take_probe(&db.worker, DestinationId(db.destination), JobId(second), PROBE).await?,
        "a dead worker kept the probe"
    );
    let state = store::destination_state(&db.worker, db.destination).await?.context("it is gone")?;
    assert_eq!(state.pause.context("no pause")?.probing, Some(second));
    Ok(())
}

#[tokio::test]
async fn clm_06_only_the_probing_jobs_own_running_attempt_keeps_the_probe() -> anyhow::Result<()> {
    let db = SeededDatabase::with_clock().await?;
    let (first, second, stranger) = (db.queued().await?, db.queued().await?, db.queued().await?);
    let probe = async |job| store::take_probe(&db.worker, DestinationId(db.destination), job, PROBE).await;
    let _ = store::pause_destination(&db.worker, DestinationId(db.destination), JobId(first)).await?;
    db.database.pass("15 minutes").await?;
    assert!(probe(JobId(first)).await?);
    db.claimed(stranger).await?;
    db.database.pass("21 seconds").await?;
    assert!(probe(JobId(second)).await?, "a stranger's attempt kept the probe");
    let attempt = Attempt { job: second, attempt: db.claimed(second).await?.attempt };
    db.database.pass("21 seconds").await?;
    assert!(!probe(JobId(first)).await?, "a build is under way");
    assert_eq!(db.authorize(attempt).await?, Authorization::Authorized);
    assert!(probe(JobId(first)).await?, "past cutoff two it has reached the partner");
    Ok(())
}

#[tokio::test]
async fn clm_06_attention_stays_until_someone_clears_it() -> anyhow::Result<()> {
    let db = SeededDatabase::with_clock().await?;
    let job = db.queued().await?;
    assert!(store::mark_attention(&db.worker, db.destination, "unknown host key").await?);
    let since = store::destination_state(&db.worker, db.destination)
        .await?
        .context("gone")?
        .attention
        .context("unmarked")?
        .since;
    assert!(store::mark_attention(&db.worker, db.destination, "the key is refused").await?);
    assert_eq!(facts(&db, job, None).await?.attention.as_deref(), Some("the key is refused"));
    let state = store::destination_state(&db.worker, db.destination).await?.context("gone")?;
    assert_eq!(state.attention.context("unmarked")?.since, since);
    store::clear_pause(&db.worker, db.destination).await?;
    assert!(facts(&db, job, None).await?.attention.is_some());
    assert!(
        store::resume_destination(&db.api, TenantId(db.tenant), DestinationId(db.destination), "rosa").await?.is_some()
    );
    assert_eq!(facts(&db, job, None).await?.attention, None);
    assert!(!store::mark_attention(&db.worker, Uuid::new_v4(), "nobody").await?);
    Ok(())
}

#[tokio::test]
async fn clm_06_policy_reads_the_terms_the_clock_and_the_recent_starts_in_one_statement() -> anyhow::Result<()> {
    let db = SeededDatabase::with_clock().await?;
    let in_2100 = time::OffsetDateTime::from_unix_timestamp(4_102_444_800)?;
    let scheduled = db.create(&NewJob { not_before: Some(in_2100), ..db.new_job() }).await?;
    let later = facts(&db, scheduled, None).await?;
    assert!(later.starts_in > Duration::from_hours(24), "{later:?}");
    assert!(later.weekday <= 6 && later.second_of_day < 86_400, "{later:?}");
    assert_eq!((later.version, &later.scope, later.enabled), (1, &json!({ "region": "emea" }), true));

    let job = db.queued().await?;
    let minute = Some(Duration::from_mins(1));
    assert_eq!(facts(&db, job, minute).await?.started, 0);
    for _ in 0..2 {
        db.running().await?;
    }
    let counted = facts(&db, job, minute).await?;
    assert_eq!((counted.started, counted.starts_in), (2, Duration::ZERO));
    assert!(counted.oldest_start > Duration::ZERO && counted.oldest_start < Duration::from_mins(1));
    assert_eq!(facts(&db, job, Some(Duration::ZERO)).await?.started, 0, "starts before the period count");
    assert_eq!(facts(&db, job, None).await?.started, 0);

    let elsewhere = db.destination(db.tenant, json!({})).await?;
    let elsewhere = db.create(&NewJob { destination: elsewhere, ..db.new_job() }).await?;
    assert_eq!(facts(&db, elsewhere, minute).await?.started, 0, "another destination's starts count");
    Ok(())
}

#[tokio::test]
async fn del_05_a_server_check_applies_only_to_the_server_that_was_checked() -> anyhow::Result<()> {
    let db = SeededDatabase::with_clock().await?;
    let find = async |fingerprint: &str| {
        let found = store::find_check(&db.worker, db.destination, CHECKED, fingerprint).await?;
        anyhow::Ok(found.map(|showed| showed.proof))
    };
    assert_eq!(find("openssh").await?, None);
    for refuses in [false, true] {
        let proof = json!({ "rename_refuses": refuses });
        store::keep_check(&db.worker, check_of(db.destination, "openssh", proof)).await?;
    }
    assert_eq!(find("openssh").await?, Some(json!({ "rename_refuses": true })), "the latest counts");
    assert_eq!(find("another").await?, None);
    let elsewhere = db.destination(db.tenant, json!({})).await?;
    assert_eq!(store::find_check(&db.worker, elsewhere, CHECKED, "openssh").await?, None);

    // A later check that met the same server and could prove nothing: it has to be tried again.
    db.run(
        Role::Worker,
        &format!(
            "INSERT INTO server_checks (id, tenant_id, destination_id, requested_by)
         VALUES ('{}', '{}', '{}', 'olga')",
            Uuid::nil(),
            db.tenant,
            db.destination
        ),
    )
    .await?;
    db.run(
        Role::Worker,
        &format!(
                "UPDATE server_checks SET finished_at = clock_timestamp(), server_fingerprint = 'openssh',
                             checked = '{CHECKED}', problem = 'the scratch directory is full' WHERE finished_at IS NULL"
            ),
    )
    .await?;
    assert_eq!(find("openssh").await?, None);
    Ok(())
}

#[tokio::test]
async fn plg_01_enabling_verifies_that_its_check_and_contract_are_still_current() -> anyhow::Result<()> {
    let db = SeededDatabase::with_clock().await?;
    let (destination, contract) = (joined(db.tenant, 1), json!({ "publishes_whole": true }));
    let digests = json!({ "checked": CHECKED });
    let destination = JoinedDestination { contract: contract.clone(), digests, ..destination };
    assert_eq!(join(&db, &destination).await?, JoinOutcome::Joined);
    let switch = Switch {
        tenant: db.tenant,
        destination: destination.id,
        switched_by: "rosa".to_owned(),
        reason: "why".to_owned(),
    };
    let check = async || -> anyhow::Result<Uuid> {
        store::keep_check(&db.worker, check_of(destination.id, "openssh", json!({}))).await?;
        Ok(store::latest_check(&db.api, destination.id, CHECKED).await?.context("no check")?.id)
    };
    assert_eq!(store::disable_destination(&db.api, &switch).await?, SwitchOutcome::Switched { before: true });
    let (first, second) = (check().await?, check().await?);
    let enable = async |switch: &Switch, contract: &serde_json::Value, check: Uuid| {
        store::enable_destination(&db.api, switch, contract, check).await
    };
    assert_eq!(enable(&switch, &contract, first).await?, SwitchOutcome::Changed, "a later check was not asked for");
    assert_eq!(enable(&switch, &json!({}), second).await?, SwitchOutcome::Changed, "another contract is in force");
    // The destination moves to another server, and then back. A check of the other server in between does not count.
    let moved = JoinedDestination { digests: json!({ "checked": "moved" }), ..destination.clone() };
    assert_eq!(join(&db, &moved).await?, JoinOutcome::Joined, "the operator's part is free");
    assert_eq!(enable(&switch, &contract, second).await?, SwitchOutcome::Changed, "the check was another server's");
    let agreed = store::active_agreement(&db.api, TenantId(db.tenant), DestinationId(destination.id))
        .await?
        .context("it is gone")?;
    assert_eq!(agreed.checked.as_deref(), Some("moved"));
    let of_the_other = FinishedCheck { checked: "moved".to_owned(), ..check_of(destination.id, "other", json!({})) };
    assert!(store::keep_check(&db.worker, of_the_other).await?);
    assert_eq!(join(&db, &destination).await?, JoinOutcome::Joined);
    let foreign = Switch { tenant: Uuid::new_v4(), ..switch.clone() };
    assert_eq!(enable(&foreign, &contract, second).await?, SwitchOutcome::Absent);
    assert_eq!(store::disable_destination(&db.api, &foreign).await?, SwitchOutcome::Absent);
    let state = store::destination_state(&db.api, destination.id).await?.context("it is gone")?;
    assert!(!state.enabled, "a refused switch was written");
    assert_eq!(enable(&switch, &contract, second).await?, SwitchOutcome::Switched { before: false });
    let recorded = "SELECT count(*) FROM audit WHERE actor = 'rosa' AND detail ->> 'reason' = 'why'";
    assert_eq!(db.count(recorded).await?, 2, "one row a switch that was written");
    let others = format!("SELECT count(*) FROM destinations WHERE id <> '{}' AND NOT enabled", destination.id);
    assert_eq!(db.count(&others).await?, 0);
    let unknown = store::keep_check(&db.worker, check_of(Uuid::new_v4(), "openssh", json!({}))).await?;
    assert!(
        !unknown
            && store::active_agreement(&db.api, TenantId(Uuid::new_v4()), DestinationId(destination.id))
                .await?
                .is_none()
    );
    let agreed = store::active_agreement(&db.api, TenantId(db.tenant), DestinationId(destination.id))
        .await?
        .context("it is gone")?;
    assert_eq!((agreed.contract, agreed.manifest), (contract, destination.manifest));
    Ok(())
}
