//! Creation under an idempotency key.

use std::time::Duration;

use anyhow::{Context, bail};
use uuid::Uuid;
use waybill_rules::ids::{JobId, TenantId};
use waybill_rules::job::status::Role;
use waybill_store::{self as store, CreatedOnce, KeyedCreation, NewJob, RecordedCreation};
use waybill_tests::SeededDatabase;

const TABLES: [&str; 5] = ["export_jobs", "deliveries", "outbox", "outbox_claims", "idempotency_keys"];

/// One submission of the same request. Each call generates a new job id and delivery key.
fn request(db: &SeededDatabase) -> KeyedCreation {
    KeyedCreation {
        idempotency_key: "order-4711".to_owned(),
        job: db.new_job(),
        names_delivery_key: false,
        lock_timeout: Duration::from_secs(10),
    }
}

async fn created(db: &SeededDatabase, request: KeyedCreation) -> anyhow::Result<RecordedCreation> {
    match store::create_once(&db.api, request, store::CreationDetails::default()).await? {
        CreatedOnce::Created(made) => Ok(made),
        other => bail!("{other:?}"),
    }
}

async fn counts(db: &SeededDatabase) -> anyhow::Result<Vec<i64>> {
    let admin = db.database.admin().await?;
    let mut counts = Vec::new();
    for table in TABLES {
        let statement = sqlx::AssertSqlSafe(format!("SELECT count(*) FROM {table}"));
        counts.push(sqlx::query_scalar(statement).fetch_one(&admin).await?);
    }
    Ok(counts)
}

#[tokio::test]
async fn cre_03_the_same_request_sent_twice_creates_one_job_and_gets_the_same_response() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let made = created(&db, request(&db)).await?;
    for _ in 0..2 {
        assert_eq!(
            store::create_once(&db.api, request(&db), store::CreationDetails::default()).await?,
            CreatedOnce::Again(made.clone())
        );
    }
    assert_eq!(counts(&db).await?, [1; 5]);
    let row = store::find_tenant_job(&db.api, TenantId(db.tenant), JobId(made.job)).await?.context("the job")?;
    assert_eq!(row.delivery_key, made.delivery_key, "the answer names what was made");
    // The response stays the same after the job has been claimed.
    db.claimed(made.job).await?;
    assert_eq!(
        store::create_once(&db.api, request(&db), store::CreationDetails::default()).await?,
        CreatedOnce::Again(made)
    );
    Ok(())
}

#[tokio::test]
async fn cre_03_the_same_key_with_other_content_is_refused_and_names_who_used_it() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let made = created(&db, request(&db)).await?;
    let other = KeyedCreation { job: NewJob { priority: 5, ..db.new_job() }, ..request(&db) };
    assert_eq!(
        store::create_once(&db.api, other, store::CreationDetails::default()).await?,
        CreatedOnce::OtherContent { used_by: "olga".to_owned() }
    );
    assert_eq!(counts(&db).await?, [1; 5]);
    assert_eq!(
        store::create_once(&db.api, request(&db), store::CreationDetails::default()).await?,
        CreatedOnce::Again(made)
    );
    Ok(())
}

#[tokio::test]
async fn cre_03_another_tenants_same_key_is_another_request() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let made = created(&db, request(&db)).await?;
    let tenant = Uuid::new_v4();
    let destination = db.destination(tenant, serde_json::json!({})).await?;
    let theirs = KeyedCreation { job: NewJob { tenant, destination, ..db.new_job() }, ..request(&db) };
    assert_ne!(created(&db, theirs).await?, made);
    assert_eq!(counts(&db).await?, [2; 5]);
    Ok(())
}

#[tokio::test]
async fn cre_03_a_request_in_flight_is_reported_and_its_rollback_leaves_the_key_free() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let begun = format!(
        "INSERT INTO idempotency_keys (tenant_id, key, operation, fingerprint, started_by)
         VALUES ('{}', 'order-4711', 'create', decode(repeat('ab', 32), 'hex'), 'olga')",
        db.tenant
    );
    let held = db.hold(Role::Api, &begun).await?;
    let hasty = KeyedCreation { lock_timeout: Duration::from_millis(50), ..request(&db) };
    assert_eq!(store::create_once(&db.api, hasty, store::CreationDetails::default()).await?, CreatedOnce::InFlight);
    assert_eq!(counts(&db).await?, [0; 5]);

    // A request with a longer lock timeout waits for that transaction, and proceeds after its rollback.
    let (pool, patient) = (db.api.clone(), request(&db));
    let waiting =
        tokio::spawn(async move { store::create_once(&pool, patient, store::CreationDetails::default()).await });
    db.blocked_by(held.pid).await?;
    held.roll_back().await?;
    assert!(matches!(waiting.await??, CreatedOnce::Created(_)));
    assert_eq!(counts(&db).await?, [1; 5]);
    Ok(())
}

#[tokio::test]
async fn cre_03_only_one_of_several_concurrent_requests_creates_the_job() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let tasks: Vec<_> = (0..6)
        .map(|_| {
            let (pool, request) = (db.api.clone(), request(&db));
            tokio::spawn(async move { store::create_once(&pool, request, store::CreationDetails::default()).await })
        })
        .collect();
    let (mut first, mut answers) = (0, Vec::new());
    for task in tasks {
        match task.await?? {
            CreatedOnce::Created(made) => {
                first += 1;
                answers.push(made);
            }
            CreatedOnce::Again(made) => answers.push(made),
            other => bail!("{other:?}"),
        }
    }
    answers.dedup();
    assert_eq!((first, answers.len()), (1, 1));
    assert_eq!(counts(&db).await?, [1; 5]);
    Ok(())
}

#[tokio::test]
async fn cre_03_a_refused_creation_stores_nothing_and_leaves_its_key_free() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let nowhere = KeyedCreation { job: NewJob { destination: Uuid::new_v4(), ..db.new_job() }, ..request(&db) };
    assert_eq!(
        store::create_once(&db.api, nowhere, store::CreationDetails::default()).await?,
        CreatedOnce::NoSuchDestination
    );
    assert_eq!(counts(&db).await?, [0; 5]);
    let made = created(&db, request(&db)).await?;
    let taken = KeyedCreation {
        idempotency_key: "another".to_owned(),
        job: NewJob { delivery_key: made.delivery_key, ..db.new_job() },
        names_delivery_key: true,
        ..request(&db)
    };
    assert_eq!(store::create_once(&db.api, taken, store::CreationDetails::default()).await?, CreatedOnce::KeyTaken);
    assert_eq!(counts(&db).await?, [1; 5]);
    Ok(())
}
