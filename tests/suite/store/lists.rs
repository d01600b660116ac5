use std::collections::BTreeSet;

use uuid::Uuid;
use waybill_rules::job::status::{Role, Status};
use waybill_store::{self as store, JobFilter};
use waybill_tests::SeededDatabase;

#[tokio::test]
async fn api_03_pages_neither_skip_nor_repeat_while_jobs_are_created() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let mut wanted = BTreeSet::new();
    for _ in 0..7 {
        wanted.insert(db.queued().await?);
    }
    let reader = db.pool(Role::Reader).await?;
    let (mut seen, mut after) = (Vec::new(), None);
    loop {
        let page = store::list_jobs(&reader, db.tenant, &store::JobSearch::default(), after, 3).await?;
        seen.extend(page.jobs.iter().map(|job| job.id));
        db.queued().await?;
        after = page.next;
        if after.is_none() {
            break;
        }
    }
    assert_eq!(seen.len(), wanted.len(), "none twice");
    assert_eq!(seen.into_iter().collect::<BTreeSet<_>>(), wanted);
    Ok(())
}

#[tokio::test]
async fn api_02_api_03_a_list_is_the_tenants_own_and_filtered() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let running = db.running().await?.job;
    let queued = db.new_job();
    db.create(&queued).await?;
    let list = async |tenant: Uuid, filter: JobFilter| -> anyhow::Result<Vec<Uuid>> {
        let page = store::list_jobs(&db.api, tenant, &filter.into(), None, 100).await?;
        Ok(page.jobs.iter().map(|job| job.id).collect())
    };
    assert!(list(Uuid::new_v4(), JobFilter::default()).await?.is_empty());
    assert_eq!(list(db.tenant, JobFilter::default()).await?, [queued.id, running], "newest first");
    let by_status = JobFilter { statuses: vec![Status::Running, Status::Failed], ..JobFilter::default() };
    assert_eq!(list(db.tenant, by_status).await?, [running]);
    let by_key = JobFilter { delivery_key: Some(queued.delivery_key.clone()), ..JobFilter::default() };
    assert_eq!(list(db.tenant, by_key).await?, [queued.id]);
    let elsewhere = JobFilter { destination: Some(Uuid::new_v4()), ..JobFilter::default() };
    assert!(list(db.tenant, elsewhere).await?.is_empty());
    let by_person = JobFilter { created_by: Some("paul".to_owned()), ..JobFilter::default() };
    assert!(list(db.tenant, by_person).await?.is_empty());
    Ok(())
}
