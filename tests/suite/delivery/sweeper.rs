//! The sweeper as the backstop of everything before it.

use std::time::Duration;

use waybill_rules::job::status::{Role, Status};
use waybill_tests::{InProcessHost, Plan, Sshd};
use waybill_upkeep::Sweeper;

#[tokio::test]
async fn swp_01_a_job_whose_only_wake_up_was_lost_is_delivered() -> anyhow::Result<()> {
    let server = Sshd::start().await?;
    let host = InProcessHost::openssh(&server, Plan::default()).await?;
    let (_worker, dispatcher) = (host.worker().await?, host.dispatcher().await?);
    dispatcher.stop().await?;
    let id = host.create().await?;
    sqlx::query("DELETE FROM outbox_claims").execute(&host.admin).await?;
    sqlx::query("UPDATE export_jobs SET woken_at = woken_at - interval '31 minutes'")
        .execute(&mut host.unguarded().await?)
        .await?;
    let sweeper = Sweeper::new(host.database.store(Role::Recovery).await?, Duration::from_mins(30));
    assert_eq!(sweeper.run_once().await?, 1);
    assert_eq!(sweeper.run_once().await?, 0, "a job that was just woken is left alone");
    let _dispatcher = host.dispatcher().await?;
    let job = host.until(id, Status::Completed).await?;
    assert_eq!((job.sweep_count, job.attempt_count), (1, 1));
    Ok(())
}
