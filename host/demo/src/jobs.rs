//! A job of the demo: its expected outcome, and how the demo creates, changes and follows it.

use anyhow::ensure;
use serde::Deserialize;
use serde::de::IgnoredAny;
use uuid::Uuid;
use waybill_operations::text::words;
use waybill_operations::{JobRef, jobs};
use waybill_rules::job::model::Job;
use waybill_rules::job::status::{EventKind, Status};

use crate::customers::Tenant;
use crate::installation::Installation;
use crate::partners::PartnerSite;

/// What happens to a job.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Case {
    Ordinary,
    CanceledWhileQueued,
    StoppedWhileBuilding,
    NameOccupied,
    NotEncodable,
    ServerDown,
    KilledBeforePublish,
    KilledAfterPublish,
    Replacement,
}

impl Case {
    pub const fn description(self) -> &'static str {
        match self {
            Self::Ordinary => "",
            Self::CanceledWhileQueued => "canceled while queued",
            Self::StoppedWhileBuilding => "asked to stop during the build",
            Self::NameOccupied => "a file with the same name already existed",
            Self::NotEncodable => "its data does not fit the partner's encoding",
            Self::ServerDown => "the partner's server was down at first",
            Self::KilledBeforePublish => "its worker was killed during the upload",
            Self::KilledAfterPublish => "its worker was killed just after the file arrived",
            Self::Replacement => "the retry, with the same delivery key",
        }
    }

    /// The state in which the job must end.
    pub const fn final_state(self) -> &'static str {
        match self {
            Self::Ordinary | Self::ServerDown | Self::KilledAfterPublish | Self::Replacement => "Completed",
            Self::CanceledWhileQueued => "Canceled",
            Self::StoppedWhileBuilding => "Stopped",
            Self::NameOccupied => "Failed/FinalNameOccupied",
            Self::NotEncodable => "Failed/BuildFailed",
            Self::KilledBeforePublish => "Failed/NotDelivered",
        }
    }

    pub fn is_delivered(self) -> bool {
        self.final_state() == "Completed"
    }

    pub const fn loses_worker(self) -> bool {
        matches!(self, Self::KilledBeforePublish | Self::KilledAfterPublish)
    }
}

/// The tenant, the partner's site, the delivery key, and the scope as `name=value`.
pub type JobOrder = (Tenant, PartnerSite, &'static str, &'static str);

/// A job that the demo has created.
#[derive(Debug, Clone, Copy)]
pub struct DemoJob {
    pub id: JobRef,
    pub tenant: Tenant,
    pub site: PartnerSite,
    pub key: &'static str,
    pub case: Case,
}

impl DemoJob {
    /// The job's final name by the partner's convention, with the tenant's directory in front.
    pub fn final_path(&self, record: &Job) -> String {
        let day = record.created_at.to_utc().date().to_string().replace('-', "");
        format!("{}/{}", self.tenant.name, self.site.final_name(self.key, &day))
    }
}

impl Installation {
    pub async fn create(&self, order: JobOrder, case: Case) -> anyhow::Result<DemoJob> {
        let (tenant, site, key, scope) = order;
        let mut arguments = vec!["create", "--destination", site.name(), "--key", key, "--scope", scope];
        if case == Case::CanceledWhileQueued {
            // The worker must not claim the job before the cancellation arrives.
            arguments.extend(["--not-before", "2999-01-01T00:00:00Z"]);
        }
        let id = self.program.job(tenant, &arguments).await?;
        Ok(DemoJob { id, tenant, site, key, case })
    }

    pub async fn cancel(&self, job: &DemoJob, reason: &str) -> anyhow::Result<()> {
        let id = job.id.id.to_string();
        let IgnoredAny = self.program.job(job.tenant, &["cancel", &id, "--reason", reason]).await?;
        Ok(())
    }

    /// Returns the replacement.
    pub async fn replace(&self, job: &DemoJob, reason: &str) -> anyhow::Result<DemoJob> {
        #[derive(Deserialize)]
        struct ReplaceOutput {
            replacement: Uuid,
        }
        let id = job.id.id.to_string();
        let ReplaceOutput { replacement } = self.program.job(job.tenant, &["retry", &id, "--reason", reason]).await?;
        Ok(DemoJob { id: JobRef { id: replacement, ..job.id }, case: Case::Replacement, ..*job })
    }

    pub async fn read(&self, job: &DemoJob) -> anyhow::Result<Job> {
        Ok(jobs::find(&self.reader, job.id).await?)
    }

    /// Waits for a state such as `Running` or `Failed/NotDelivered`. Fails if the job is settled in another one.
    pub async fn wait_for_state(&self, job: &DemoJob, wanted: &str) -> anyhow::Result<()> {
        self.wait_until(&format!("{} is {wanted}", job.key), async || {
            let record = self.read(job).await?;
            let state = words::state(record.status, record.failure_reason);
            let is_settled = record.status.is_terminal() && record.status != Status::OutcomeUnknown;
            ensure!(state == wanted || !is_settled, "the job {} became {state}, not {wanted}", job.key);
            Ok(state == wanted)
        })
        .await
    }

    pub async fn wait_for_event(&self, job: &DemoJob, kind: EventKind) -> anyhow::Result<()> {
        self.wait_until(&format!("{} has the event {kind}", job.key), async || {
            let events = waybill_store::events_of(&self.reader, job.id.id).await?;
            Ok(events.iter().any(|event| event.kind == kind))
        })
        .await
    }
}
