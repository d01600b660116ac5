use anyhow::Context;
use serde_json::json;
use uuid::Uuid;
use waybill_rules::job::status::{Role, Status};
use waybill_store::{self as store, Edit, TermsEdit, Write};
use waybill_tests::SeededDatabase;

fn edit(db: &SeededDatabase, job: Uuid, expected_version: i32, destination: Uuid) -> TermsEdit {
    TermsEdit {
        tenant: db.tenant,
        job,
        expected_version,
        destination,
        scope: json!({ "list": "autumn" }),
        not_before: None,
        edited_by: "olga".to_owned(),
    }
}

#[tokio::test]
async fn edt_01_an_edit_raises_the_version_and_wakes_the_job() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let job = db.queued().await?;
    let elsewhere = db.destination(db.tenant, json!({})).await?;
    // Make the last wake-up look old to the sweeper.
    db.run(Role::Recovery, "UPDATE export_jobs SET woken_at = created_at - interval '1 day'").await?;
    assert_eq!(store::edit_terms(&db.api, edit(&db, job, 1, elsewhere)).await?, Edit::Answered(Write::Written(2)));
    let after = store::find_job(&db.worker, job).await?.context("the job")?;
    assert_eq!((after.version, after.destination, after.scope), (2, elsewhere, json!({ "list": "autumn" })));
    assert_eq!(db.count("SELECT count(*) FROM export_jobs WHERE woken_at > created_at").await?, 1);
    assert_eq!(db.wakeups(job).await?, 2);
    assert_eq!(db.count("SELECT count(*) FROM audit WHERE action = 'edit' AND actor = 'olga'").await?, 1);
    Ok(())
}

#[tokio::test]
async fn edt_01_an_edit_of_another_version_or_status_changes_nothing() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let job = db.queued().await?;
    let refused = async |edit: TermsEdit| -> anyhow::Result<store::JobSnapshot> {
        match store::edit_terms(&db.api, edit).await? {
            Edit::Answered(Write::Refused(found)) => Ok(found),
            other => anyhow::bail!("{other:?}"),
        }
    };
    assert_eq!(refused(edit(&db, job, 2, db.destination)).await?.version, 1);
    let foreign = TermsEdit { tenant: Uuid::new_v4(), ..edit(&db, job, 1, db.destination) };
    assert_eq!(store::edit_terms(&db.api, foreign).await?, Edit::Answered(Write::Absent));
    let nowhere = edit(&db, job, 1, Uuid::new_v4());
    assert_eq!(store::edit_terms(&db.api, nowhere).await?, Edit::NoSuchDestination);
    db.claimed(job).await?;
    assert_eq!(refused(edit(&db, job, 1, db.destination)).await?.status, Status::Running);
    assert_eq!(db.wakeups(job).await?, 1);
    assert_eq!(db.count("SELECT count(*) FROM audit").await?, 0);
    Ok(())
}

#[tokio::test]
async fn edt_02_no_statement_changes_terms_without_the_version() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let job = db.queued().await?;
    let elsewhere = db.destination(db.tenant, json!({})).await?;
    for term in [
        format!("destination_id = '{elsewhere}'"),
        "scope = '{\"list\": \"all\"}'".to_owned(),
        "not_before = clock_timestamp()".to_owned(),
    ] {
        for version in ["", ", version = version + 2", ", version = version - 1"] {
            let statement = format!("UPDATE export_jobs SET {term}{version} WHERE id = '{job}'");
            assert_eq!(db.refused(Role::Api, &statement).await?, "WB004", "{statement}");
        }
    }
    let raise = format!("UPDATE export_jobs SET version = version + 1 WHERE id = '{job}'");
    assert_eq!(db.run(Role::Api, &raise).await?, 1);
    db.claimed(job).await?;
    assert_eq!(db.refused(Role::Api, &raise).await?, "WB004", "only while it is queued");
    Ok(())
}
