//! A file name that is reused every week, and which files the contract's `overwrites_last` agreement lets us overwrite.

use uuid::Uuid;
use waybill_rules::job::evidence::{Evidence, PublishForm};
use waybill_rules::job::model::Job;
use waybill_rules::job::status::{FailureReason, Status};
use waybill_tests::in_process_host::{TENANT, Task};
use waybill_tests::proxy::{Fault, Moment};
use waybill_tests::sftp_server::Behaviour;
use waybill_tests::{InProcessHost, Plan, Proxy, SftpServer};

const NAME: &str = "weekly.csv";
const OCCUPIED: (Status, Option<FailureReason>) = (Status::Failed, Some(FailureReason::FinalNameOccupied));
const DELIVERED: (Status, Option<FailureReason>) = (Status::Completed, None);

/// A partner that wants the same file name for every delivery.
struct Weekly {
    server: SftpServer,
    host: InProcessHost,
    line: Proxy,
    _running: [Task; 2],
}

impl Weekly {
    async fn agreed(words: &str) -> anyhow::Result<Self> {
        let server = SftpServer::start(Behaviour::default()).await?;
        let plan = Plan {
            manifest: format!("[names]\nfinal = '{NAME}'\n[contract]\nnames_reused = true\n{words}\n"),
            destination: format!("settings = {{ name = '{NAME}', query = 'rows' }}\n"),
            ..Plan::default()
        };
        let host = InProcessHost::simulated(&server, plan).await?;
        let line = Proxy::before(&host.database)?;
        let running = [host.worker_on(&line).await?, host.dispatcher().await?];
        Ok(Self { server, host, line, _running: running })
    }

    /// Next week's delivery, with one contact more.
    async fn next(&self) -> anyhow::Result<Job> {
        sqlx::query("INSERT INTO crm.contacts SELECT $1, max(id) + 1, 'New', 'new@example.com' FROM crm.contacts")
            .bind(TENANT)
            .execute(&self.host.admin)
            .await?;
        self.host.until_ended(self.host.create().await?).await
    }

    fn there(&self) -> Vec<u8> {
        self.server.read(NAME).unwrap_or_default()
    }

    async fn form(&self, job: Uuid) -> anyhow::Result<Option<PublishForm>> {
        let events = self.host.events(job).await?;
        Ok(events.into_iter().find_map(|event| match serde_json::from_value(event.detail?) {
            Ok(Evidence::Publish { form, .. }) => Some(form),
            _ => None,
        }))
    }
}

fn outcome(job: &Job) -> (Status, Option<FailureReason>) {
    (job.status, job.failure_reason)
}

#[tokio::test]
async fn rpl_07_overwrites_last_replaces_only_the_file_that_we_last_delivered_under_that_name() -> anyhow::Result<()> {
    let weekly = Weekly::agreed("overwrites_last = 'mail of 2026-11-02'").await?;
    let first = weekly.next().await?;
    assert_eq!((outcome(&first), weekly.form(first.id).await?), (DELIVERED, Some(PublishForm::Link)));
    let of_the_first = weekly.there();
    let second = weekly.next().await?;
    assert_eq!((outcome(&second), weekly.form(second.id).await?), (DELIVERED, Some(PublishForm::PosixRename)));
    let of_the_second = weekly.there();
    assert_ne!(of_the_second, of_the_first);
    // First a foreign file of exactly the same size, and then a file of ours that is not the last.
    let mut foreign = of_the_second.clone();
    foreign[0] = b'#';
    for other in [foreign, of_the_first] {
        weekly.server.put(NAME, other.clone())?;
        let job = weekly.next().await?;
        assert_eq!((outcome(&job), weekly.there() == other), (OCCUPIED, true));
        assert_eq!((job.delivery_authorized_at, weekly.form(job.id).await?), (None, None));
    }
    // Our last file is recognized by its content, whoever has put it back.
    weekly.server.put(NAME, of_the_second.clone())?;
    assert_eq!(outcome(&weekly.next().await?), DELIVERED);
    assert_ne!(weekly.there(), of_the_second);
    Ok(())
}

/// The database connection is cut while the worker reads our last delivery under that name. The job must not end as
/// `FinalNameOccupied`, because no replacement could then be created for it.
#[tokio::test]
async fn rpl_07_if_reading_the_last_delivery_fails_its_file_is_not_taken_for_a_foreign_one() -> anyhow::Result<()> {
    let weekly = Weekly::agreed("overwrites_last = 'mail of 2026-11-02'").await?;
    assert_eq!(outcome(&weekly.next().await?), DELIVERED);
    let there = weekly.there();
    // The first read comes before cutoff 2, so the second one is cut.
    let cut = weekly.line.at_nth("key_history", 2, Fault::cut(Moment::Before));
    assert_eq!((outcome(&weekly.next().await?), weekly.there() == there), (DELIVERED, false));
    assert!(cut.has_happened());
    assert_eq!(outcome(&weekly.next().await?), DELIVERED);
    Ok(())
}

#[tokio::test]
async fn rpl_07_a_reused_name_without_overwrites_last_overwrites_nothing() -> anyhow::Result<()> {
    let weekly = Weekly::agreed("").await?;
    assert_eq!(outcome(&weekly.next().await?), DELIVERED);
    let there = weekly.there();
    let second = weekly.host.create().await?;
    weekly.host.until_it_waits_for_its_name(second).await?;
    assert_eq!(weekly.there(), there);
    // Once the partner has taken the file, the name is free.
    assert!(weekly.server.collect(NAME));
    assert_eq!(outcome(&weekly.host.until_ended(second).await?), DELIVERED);
    Ok(())
}
