//! `waybill job cancel` of several jobs: cancels exactly those that were named or shown, and answers for each.

use waybill_api::requests::bulk::{CancelEffect, CancelJobs};
use waybill_api::requests::fields::Words;
use waybill_rules::job::status::Role;

use super::list::listed;
use crate::cli::arguments::{By, Tenant, TimeZone};
use crate::cli::backend::Backend;
use crate::cli::output::{Ended, Output};

pub(super) struct CancelMany {
    pub jobs: Vec<String>,
    pub search: Option<String>,
    pub time_zone: TimeZone,
    pub yes: bool,
    pub dry_run: bool,
    pub reason: String,
    pub tenant: Tenant,
    pub by: By,
}

impl CancelMany {
    pub async fn run(self, backend: &Backend, output: Output) -> anyhow::Result<Ended> {
        let must_ask = self.search.is_some() && !self.yes && !self.dry_run;
        if must_ask {
            output.require_terminal()?;
        }
        let session = backend.open(Role::Api, &self.tenant, Some(&self.by)).await?;
        let request = |previewed, dry_run| CancelJobs {
            search: self.search.clone(),
            time_zone: self.time_zone.field(),
            reason: Words(self.reason.clone()),
            previewed,
            dry_run,
        };
        let mut chosen = self.search.is_none().then(|| self.jobs.clone());
        if must_ask || self.dry_run {
            let preview = session.call(request(chosen, true)).await?;
            let jobs = &preview.about.jobs;
            if let Some(understood) = &preview.about.understood {
                output.say(understood)?;
            }
            if !jobs.is_empty() {
                output.say(&listed(jobs, &self.time_zone.zone, false))?;
            }
            if self.dry_run || jobs.is_empty() {
                return output.done(&preview, "");
            }
            if !output.confirms(&format!("{} Cancel these jobs?", preview.sentence))? {
                output.say("Nothing was canceled.")?;
                return Ok(Ended::Refused);
            }
            chosen = Some(jobs.iter().map(|job| job.job.to_string()).collect());
        }
        let done = session.call(request(chosen, false)).await?;
        for one in &done.about.answers {
            let key = one.delivery_key.as_deref().unwrap_or_default();
            output.say(&format!("{}  {key}  {}: {}", one.job, one.outcome, one.sentence))?;
        }
        output.done(&done, "")?;
        Ok(match done.about.answers.iter().map(|one| one.effect).max() {
            Some(CancelEffect::TryAgain) => Ended::TryAgain,
            Some(CancelEffect::Refused) => Ended::Refused,
            Some(CancelEffect::NothingSent) | None => Ended::Done,
        })
    }
}
