//! Settling the outcome of an attempt that has stopped responding. Recovery and the reconciler run against an SFTP server,
//! while the delivering worker is still running, blocked or dead.

mod acknowledgments;
mod cuts;
mod edited;
mod fence;
mod looks;
mod occupied;
mod recovery;
mod refusals;
mod replacements;
mod reused;
mod triggers;
mod uploads;

use std::time::Duration;

use anyhow::Context;
use uuid::Uuid;
use waybill_rules::job::evidence::{Answer, Evidence, Receipt};
use waybill_rules::job::model::Job;
use waybill_rules::job::status::{EventKind, FailureReason, Status};
use waybill_tests::in_process_host::Task;
use waybill_tests::sftp_server::{Action, Behaviour, Event, Fault, Gate, HardLink, When};
use waybill_tests::{InProcessHost, Operation, Plan, SftpServer, wait};
use waybill_upkeep::LookResult;

/// One job with its host and its SFTP server. The job's attempt is either blocked in a request that the server delays until
/// `gate` opens, or has ended after an injected fault.
pub struct Scenario {
    pub server: SftpServer,
    pub host: InProcessHost,
    pub job: Uuid,
    pub gate: Gate,
    pub worker: Task,
    dispatcher: Option<Task>,
}

/// The default plan, with these lines as its contract and without read-back.
pub fn agreed(contract: &str) -> Plan {
    let manifest =
        format!("[names]\nfinal = 'contacts-{{key}}.csv'\n[limits]\nread_back_mib = 0\n[contract]\n{contract}\n");
    Plan { manifest, renew_every: Duration::from_hours(1), ..Plan::default() }
}

/// The contract of a partner whose server renames in one step.
pub const ONE_STEP: &str =
    "publishes_whole = true\none_name_space = true\nmay_remove_temporaries = true\nrename_one_step = true";

/// A server without hard links: files are published by RENAME.
pub fn renames() -> Behaviour {
    Behaviour { hard_link: HardLink::NotOffered, ..Behaviour::default() }
}

impl Scenario {
    /// Blocks the delivery before or after the first operation of this kind on the final name.
    pub async fn at(behaviour: Behaviour, plan: Plan, when: When, action: Action) -> anyhow::Result<Self> {
        Self::held(behaviour, plan, move |name, event_when, event_action, path| {
            event_when == when && event_action == action && path.ends_with(name)
        })
        .await
    }

    /// Blocks the delivery at the first operation for which `here` is true. `here` gets the final name, the moment, the
    /// operation and its path.
    pub async fn held(
        behaviour: Behaviour,
        plan: Plan,
        here: impl Fn(&str, When, Action, &str) -> bool + Send + 'static,
    ) -> anyhow::Result<Self> {
        let server = SftpServer::start(behaviour).await?;
        let host = InProcessHost::simulated(&server, plan).await?;
        Self::held_in(host, server, here).await
    }

    /// Like `held`, but an earlier job has already run the server check, so that every request is this job's own.
    pub async fn held_at_a_known_server(
        behaviour: Behaviour,
        plan: Plan,
        here: impl Fn(&str, When, Action, &str) -> bool + Send + 'static,
    ) -> anyhow::Result<Self> {
        let server = SftpServer::start(behaviour).await?;
        let host = InProcessHost::simulated(&server, plan).await?;
        let (worker, dispatcher) = (host.worker().await?, host.dispatcher().await?);
        host.until_ended(host.create().await?).await?;
        dispatcher.stop().await?;
        worker.stop().await?;
        Self::held_in(host, server, here).await
    }

    async fn held_in(
        host: InProcessHost,
        server: SftpServer,
        here: impl Fn(&str, When, Action, &str) -> bool + Send + 'static,
    ) -> anyhow::Result<Self> {
        let job = host.create().await?;
        let (gate, mut met) = (Gate::default(), false);
        let (held, name) = (gate.clone(), InProcessHost::final_name(job));
        server.hook(move |event| {
            let first = !met && here(&name, event.when, event.action, event.path);
            met |= first;
            first.then(|| Fault::Wait(held.clone()))
        });
        let worker = host.worker().await?;
        let dispatcher = Some(host.dispatcher().await?);
        gate.reached().await?;
        Ok(Self { server, host, job, gate, worker, dispatcher })
    }

    /// Runs a job to its end, with the faults that `breaks` returns for the final name and each event at the server. An
    /// earlier job has already run the server check, so every request is this job's own.
    pub async fn ended(
        behaviour: Behaviour,
        plan: Plan,
        breaks: impl FnMut(&str, &Event<'_>) -> Option<Fault> + Send + 'static,
    ) -> anyhow::Result<Self> {
        Self::ended_with(behaviour, plan, &[], breaks).await
    }

    /// Like `ended`, at a server that has these folders.
    pub async fn ended_with(
        behaviour: Behaviour,
        plan: Plan,
        folders: &[&str],
        mut breaks: impl FnMut(&str, &Event<'_>) -> Option<Fault> + Send + 'static,
    ) -> anyhow::Result<Self> {
        let server = SftpServer::start(behaviour).await?;
        for folder in folders {
            server.make_directory(folder)?;
        }
        let host = InProcessHost::simulated(&server, plan).await?;
        let worker = host.worker().await?;
        let dispatcher = host.dispatcher().await?;
        host.until_ended(host.create().await?).await?;
        dispatcher.stop().await?;
        let job = host.create().await?;
        let name = InProcessHost::final_name(job);
        server.hook(move |event| breaks(&name, event));
        let dispatcher = Some(host.dispatcher().await?);
        host.until_ended(job).await?;
        Ok(Self { server, host, job, gate: Gate::default(), worker, dispatcher })
    }

    /// Expires the job's lease and lets recovery take the job over.
    pub async fn taken_over(&mut self) -> anyhow::Result<Job> {
        if let Some(dispatcher) = self.dispatcher.take() {
            dispatcher.stop().await?;
        }
        self.host.expire_lease(self.job).await?;
        self.host.recovery().await?.run_once().await?;
        self.host.job(self.job).await
    }

    /// Makes the job's next check due, and runs the reconciler once.
    pub async fn looked(&self) -> anyhow::Result<Vec<LookResult>> {
        self.looked_at(self.job).await
    }

    pub async fn looked_at(&self, job: Uuid) -> anyhow::Result<Vec<LookResult>> {
        self.host.make_later_check_due(job).await?;
        Ok(self.host.reconciler().await?.run_once().await?)
    }

    pub fn name(&self) -> String {
        InProcessHost::final_name(self.job)
    }

    /// The temporary name that the baseline recorded.
    pub async fn temporary(&self) -> anyhow::Result<String> {
        let found = self.evidence().await?.into_iter().find_map(|one| match one {
            Evidence::Baseline { temporary, .. } => temporary,
            _ => None,
        });
        found.ok_or_else(|| anyhow::anyhow!("no temporary name is on record"))
    }

    pub async fn evidence(&self) -> anyhow::Result<Vec<Evidence>> {
        let events = self.host.events(self.job).await?;
        Ok(events
            .into_iter()
            .filter(|event| event.kind == EventKind::DeliveryEvidence)
            .filter_map(|event| serde_json::from_value(event.detail?).ok())
            .collect())
    }

    /// The attempt's receipt, once its worker has recorded it.
    pub async fn until_receipt(&self) -> anyhow::Result<Receipt> {
        wait::until("the attempt's evidence", async || self.recorded_receipt().await).await
    }

    /// The receipt of an attempt that has ended.
    pub async fn receipt(&self) -> anyhow::Result<Receipt> {
        self.recorded_receipt().await?.context("the attempt left no receipt")
    }

    /// Waits for the server's reply to the removal of the temporary file, which happens after the attempt has ended.
    pub async fn until_removal(&self) -> anyhow::Result<Answer> {
        wait::until("the removal's answer", async || {
            Ok(self.evidence().await?.into_iter().find_map(|one| match one {
                Evidence::RemovalAnswered { answer, .. } => Some(answer),
                _ => None,
            }))
        })
        .await
    }

    async fn recorded_receipt(&self) -> anyhow::Result<Option<Receipt>> {
        Ok(self.evidence().await?.into_iter().rev().find_map(|one| match one {
            Evidence::Receipt(receipt) => Some(receipt),
            _ => None,
        }))
    }

    /// The job's status and failure reason.
    pub async fn outcome(&self) -> anyhow::Result<(Status, Option<FailureReason>)> {
        let job = self.host.job(self.job).await?;
        Ok((job.status, job.failure_reason))
    }

    /// The detail of the job's last event of this kind.
    pub async fn detail(&self, kind: EventKind) -> anyhow::Result<serde_json::Value> {
        let events = self.host.events(self.job).await?;
        let event = events.into_iter().rev().find(|event| event.kind == kind);
        Ok(event.and_then(|event| event.detail).unwrap_or_default())
    }

    /// How often somebody asked the server to remove the attempt's temporary file.
    pub async fn removals(&self) -> anyhow::Result<usize> {
        let temporary = self.temporary().await?;
        let removed = self.server.operations().into_iter().filter(
            |done| matches!(&done.operation, Operation::Remove { path } if path.trim_start_matches('/') == temporary),
        );
        Ok(removed.count())
    }
}

/// Failed/NotDelivered.
pub const NOT_DELIVERED: (Status, Option<FailureReason>) = (Status::Failed, Some(FailureReason::NotDelivered));
pub const UNKNOWN: (Status, Option<FailureReason>) = (Status::OutcomeUnknown, None);
pub const COMPLETED: (Status, Option<FailureReason>) = (Status::Completed, None);
