//! What partners agree on besides the data file, and whose report is believed. The worker and the reconciler run against an
//! in-process server that answers as the partner would.
//!
//! `beside` tests done-files, checksums and manifests, `answers` tests acknowledgments, and `liars` tests plugins that report
//! falsehoods. The same conventions exist as bundles in `plugins/bundles`, which `host/tests/installed/plugin_commands`
//! rehearses.

mod answers;
mod beside;
mod liars;

use std::sync::Arc;

use uuid::Uuid;
use waybill_rules::job::evidence::{Evidence, Receipt};
use waybill_rules::job::model::Job;
use waybill_rules::job::status::{EventKind, FailureReason, Status};
use waybill_store::{self as store, NewJob, NewReplacement};
use waybill_tests::in_process_host::{TENANT, Task};
use waybill_tests::sftp_server::{Action, Behaviour, HardLink, When};
use waybill_tests::{InProcessHost, Plan, SftpServer};
use waybill_upkeep::LookResult;

/// A partner's server, and a running host that delivers to it.
struct Partner {
    server: Arc<SftpServer>,
    host: InProcessHost,
    _running: [Task; 2],
}

/// What became of a job: its status, its failure, and the code of what was concluded.
type Outcome = (Status, Option<FailureReason>, String);

impl Partner {
    /// A partner without hard links and with these folders. A first delivery has already run the server check, so every
    /// further request is the next job's own.
    async fn agreed(plan: Plan, folders: &[&str]) -> anyhow::Result<Self> {
        let behaviour = Behaviour { hard_link: HardLink::NotOffered, ..Behaviour::default() };
        let server = Arc::new(SftpServer::start(behaviour).await?);
        for folder in folders {
            server.make_directory(folder)?;
        }
        let host = InProcessHost::simulated(&server, plan).await?;
        let running = [host.worker().await?, host.dispatcher().await?];
        let partner = Self { server, host, _running: running };
        partner.deliver("first").await?;
        Ok(partner)
    }

    /// Creates a job with this key, and returns it once it has ended.
    async fn deliver(&self, key: &str) -> anyhow::Result<Job> {
        self.deliver_with(key, serde_json::json!({})).await
    }

    async fn deliver_with(&self, key: &str, scope: serde_json::Value) -> anyhow::Result<Job> {
        let job = NewJob { scope, delivery_key: key.to_owned(), ..InProcessHost::new_job() };
        self.host.until_ended(self.host.create_job(job).await?).await
    }

    /// Creates a replacement, with a person's statement that the original cannot upload any more. Returns it once it has ended.
    async fn replace(&self, original: Uuid) -> anyhow::Result<Job> {
        let id = Uuid::now_v7();
        let new = NewReplacement {
            id,
            tenant: TENANT,
            original,
            created_by: "rosa".to_owned(),
            reason: "the partner never saw it".to_owned(),
            overwrite_agreement_ref: None,
            cannot_upload: Some("its host was switched off for good".to_owned()),
        };
        store::create_replacement(&self.host.api, new, false).await?.map_err(|refused| anyhow::anyhow!("{refused}"))?;
        self.host.until_ended(id).await
    }

    /// From now on, calls `act` with the delivery key whenever a file gets its final name.
    fn when_published(&self, act: impl Fn(&SftpServer, &str) + Send + 'static) {
        self.when(When::After, Action::Rename, act);
    }

    /// Lets the partner act before the host first observes the final name.
    fn before_the_first_look(&self, act: impl Fn(&SftpServer, &str) + Send + 'static) {
        let acted = std::sync::atomic::AtomicBool::new(false);
        self.when(When::Before, Action::Stat, move |server, key| {
            if !acted.swap(true, std::sync::atomic::Ordering::Relaxed) {
                act(server, key);
            }
        });
    }

    fn when(&self, when: When, action: Action, act: impl Fn(&SftpServer, &str) + Send + 'static) {
        let server = Arc::downgrade(&self.server);
        self.server.clear_hooks();
        self.server.hook(move |event| {
            let key = event.path.rsplit_once("/contacts-").and_then(|(_, rest)| rest.strip_suffix(".csv"));
            if let Some((server, key)) =
                server.upgrade().zip(key).filter(|_| (event.when, event.action) == (when, action))
            {
                act(&server, key);
            }
            None
        });
    }

    /// Makes the job's next check due, and runs the reconciler once.
    async fn looked(&self, job: &Job) -> anyhow::Result<Vec<LookResult>> {
        self.host.make_later_check_due(job.id).await?;
        Ok(self.host.reconciler().await?.run_once().await?)
    }

    /// The job's status, and the code of the conclusion that led to it.
    async fn outcome(&self, job: &Job) -> anyhow::Result<Outcome> {
        let job = self.host.job(job.id).await?;
        let events = self.host.events(job.id).await?;
        let mut ends =
            events.iter().rev().filter(|event| matches!(event.kind, EventKind::Finished | EventKind::Reconciled));
        let proof = ends.find_map(|event| event.detail.as_ref()?.get("proof").cloned()).unwrap_or_default();
        let code = ["code", "conclusion"].iter().find_map(|key| proof.get(key)?.as_str()).unwrap_or_default();
        Ok((job.status, job.failure_reason, code.to_owned()))
    }

    async fn evidence(&self, job: &Job) -> anyhow::Result<Vec<Evidence>> {
        let events = self.host.events(job.id).await?;
        let evidence = events.into_iter().filter(|event| event.kind == EventKind::DeliveryEvidence);
        evidence.map(|event| Ok(serde_json::from_value(event.detail.unwrap_or_default())?)).collect()
    }

    /// The latest recorded observation of the server, by the attempt or by a later check.
    async fn seen(&self, job: &Job) -> anyhow::Result<Receipt> {
        let evidence = self.evidence(job).await?;
        let newest = evidence.iter().rev().find_map(Evidence::look).cloned();
        newest.ok_or_else(|| anyhow::anyhow!("no look is on record: {evidence:?}"))
    }
}

/// Completed, on this evidence.
fn completed(code: &str) -> Outcome {
    (Status::Completed, None, code.to_owned())
}

/// `OutcomeUnknown`, for this reason.
fn unknown(code: &str) -> Outcome {
    (Status::OutcomeUnknown, None, code.to_owned())
}

/// Failed/NotDelivered, on this proof.
fn not_delivered(code: &str) -> Outcome {
    (Status::Failed, Some(FailureReason::NotDelivered), code.to_owned())
}
