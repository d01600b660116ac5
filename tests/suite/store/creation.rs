use anyhow::Context;
use time::{Duration, OffsetDateTime};
use uuid::Uuid;
use waybill_rules::ids::{JobId, TenantId};
use waybill_rules::job::status::Role;
use waybill_store::{self as store, Creation, NewJob};
use waybill_tests::SeededDatabase;

const TABLES: [&str; 4] = ["export_jobs", "deliveries", "outbox", "outbox_claims"];

#[tokio::test]
async fn cre_01_the_job_its_delivery_key_and_its_wake_up_are_created_together() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let job = db.queued().await?;
    for table in TABLES {
        assert_eq!(db.count(&format!("SELECT count(*) FROM {table}")).await?, 1, "{table}");
    }
    let row = store::find_tenant_job(&db.api, TenantId(db.tenant), JobId(job)).await?.context("the job")?;
    assert_eq!((row.version, row.attempt_count, row.created_by.as_str()), (1, 0, "olga"));
    assert!(
        store::find_tenant_job(&db.api, TenantId(Uuid::new_v4()), JobId(job)).await?.is_none(),
        "another tenant's is missing"
    );
    Ok(())
}

#[tokio::test]
async fn cre_01_if_one_insert_fails_nothing_is_created() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let admin = db.database.admin().await?;
    sqlx::raw_sql(
        "CREATE FUNCTION fail() RETURNS trigger LANGUAGE plpgsql AS
         $$ BEGIN RAISE EXCEPTION 'as the test wants it' USING ERRCODE = 'WBXXX'; END $$",
    )
    .execute(&admin)
    .await?;
    for failing in TABLES {
        let toggle = |statement: String| sqlx::raw_sql(sqlx::AssertSqlSafe(statement)).execute(&admin);
        toggle(format!("CREATE TRIGGER fail AFTER INSERT ON {failing} FOR EACH ROW EXECUTE FUNCTION fail()")).await?;
        let refused = store::create(&db.api, db.new_job(), store::CreationDetails::default()).await.unwrap_err();
        assert_eq!(refused.code(), Some("WBXXX"), "{failing}");
        for table in TABLES {
            assert_eq!(db.count(&format!("SELECT count(*) FROM {table}")).await?, 0, "{failing} failed");
        }
        toggle(format!("DROP TRIGGER fail ON {failing}")).await?;
    }
    Ok(())
}

#[tokio::test]
async fn cre_02_a_delivery_key_can_be_used_once_per_tenant() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let first = db.new_job();
    db.create(&first).await?;

    let second = NewJob { id: Uuid::new_v4(), ..first.clone() };
    assert_eq!(store::create(&db.api, second.clone(), store::CreationDetails::default()).await?, Creation::KeyTaken);
    let direct = format!(
        "INSERT INTO export_jobs (id, tenant_id, status, version, destination_id, delivery_key, created_by, woken_at,
                                  known_system, known_timeline)
         VALUES (gen_random_uuid(), '{}', 'Queued', 1, '{}', '{}', 'olga', clock_timestamp(), 1, 1)",
        db.tenant, db.destination, first.delivery_key
    );
    assert_eq!(db.refused(Role::Api, &direct).await?, "23505", "also without the statement");

    let other = Uuid::new_v4();
    let elsewhere =
        NewJob { tenant: other, destination: db.destination(other, serde_json::json!({})).await?, ..second };
    assert_eq!(
        store::create(&db.api, elsewhere, store::CreationDetails::default()).await?,
        Creation::Created,
        "another tenant has keys of its own"
    );
    assert_eq!(db.count("SELECT count(*) FROM export_jobs").await?, 2);
    Ok(())
}

#[tokio::test]
async fn cre_02_a_job_names_only_a_destination_of_its_tenant() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let foreign = db.destination(Uuid::new_v4(), serde_json::json!({})).await?;
    let job = NewJob { destination: foreign, ..db.new_job() };
    assert_eq!(store::create(&db.api, job, store::CreationDetails::default()).await?, Creation::NoSuchDestination);
    Ok(())
}

#[tokio::test]
async fn cre_04_a_scheduled_job_is_not_claimed_before_its_time_and_woken_at_it() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let mut connection = db.login(Role::Reader).await?;
    let now: OffsetDateTime = sqlx::query_scalar("SELECT clock_timestamp()").fetch_one(&mut connection).await?;
    let later = now + Duration::hours(2);
    let scheduled = NewJob { not_before: Some(later), priority: 7, ..db.new_job() };
    let job = db.create(&scheduled).await?;

    match store::claim(&db.worker, SeededDatabase::claim(job, 1), None).await? {
        store::Write::Refused(found) => assert!(!found.due && found.destination_enabled && found.history_known),
        answer => panic!("{answer:?}"),
    }
    let (ready_at, priority): (OffsetDateTime, i16) =
        sqlx::query_as("SELECT ready_at, priority FROM outbox_claims").fetch_one(&mut connection).await?;
    let (not_before, woken_at): (OffsetDateTime, OffsetDateTime) =
        sqlx::query_as("SELECT not_before, woken_at FROM export_jobs WHERE id = $1")
            .bind(job)
            .fetch_one(&mut connection)
            .await?;
    assert_eq!(ready_at, not_before, "the wake-up is ready at the job's time");
    assert_eq!(woken_at, ready_at, "and the sweeper counts from there");
    assert_eq!(priority, 7);

    let due = NewJob { not_before: Some(now - Duration::hours(2)), ..db.new_job() };
    db.claimed(db.create(&due).await?).await?;
    Ok(())
}
