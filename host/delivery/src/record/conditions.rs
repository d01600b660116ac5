//! Applies a job's conditions during its attempt.
//!
//! Before the build, it supplies the serial number and any uploaded file. After the build, it checks the size of the
//! export and the job's deadline (`not_after`).

use tokio::time::Instant;
use waybill_attempt::{AttemptEnd, ReleaseReason};
use waybill_plugin::JobInputs;
use waybill_rules::export_size::{self, MemberSizes, Size, SmallExport};
use waybill_rules::ids::{AttemptId, DestinationId, JobId};
use waybill_rules::job::remedy::Remedy;
use waybill_rules::job::status::FailureReason;
use waybill_spool::Spool;
use waybill_store::piece_content::Masks;
use waybill_store::{self as store, StoreError};
use waybill_telemetry::log::error_chain;
use waybill_telemetry::masking::LogMask;
use waybill_uploads::UploadError;

use super::JobRecord;

impl JobRecord {
    pub(super) async fn read_inputs(&self, spool: &Spool) -> Result<JobInputs, AttemptEnd> {
        let mut inputs = JobInputs::numbered(self.conditions.serial);
        if let Some(kept) = self.conditions.fixed_file() {
            let masks = Masks::read(&self.pool, &[self.job]).await.map_err(try_again)?;
            self.log_mask.get_or_init(|| LogMask::new(move |entry| masks.apply(entry)));
            return Ok(JobInputs::numbered(kept.serial));
        }
        inputs.pieces_before = self.pieces_before().await.map_err(try_again)?;
        if self.conditions.order.is_some() && self.conditions.keyed.are_in_pieces() {
            (inputs.serial, inputs.counts) =
                store::pieces::first_number(&self.pool, self.job).await.map_err(try_again)?;
        } else if self.conditions.order.is_some() {
            // The claim assigns the serial number, so the one that was read before it may be out of date.
            let claimed = store::order::claimed_number(&self.pool, self.job).await.map_err(try_again)?;
            if let Some(day) = claimed.none_left_on {
                let cause = format!(
                    "no serial number is left for a job of {day}; allow more with `last` or {{serial:N}} and retry \
                     this job, or give it up"
                );
                return Err(AttemptEnd::Failed { reason: FailureReason::BuildFailed, cause });
            }
            (inputs.serial, inputs.counts) = (claimed.serial, claimed.counts.0);
        }
        if let Some(upload) = &self.conditions.upload {
            inputs.file = Some(self.uploads.fetch(&self.pool, upload, spool).await.map_err(|error| match error {
                UploadError::Lost => {
                    AttemptEnd::Failed { reason: FailureReason::BuildFailed, cause: error.to_string() }
                }
                UploadError::NoBucket => AttemptEnd::Released(ReleaseReason::Attention { why: error.to_string() }),
                _ => {
                    AttemptEnd::Released(ReleaseReason::Host { why: error.to_string(), remedy: Remedy::AnotherAttempt })
                }
            })?);
        }
        Ok(inputs)
    }

    /// Returns the job to the queue if its export is too small or too late. Policy then ends it or keeps it waiting.
    pub(super) async fn admit_export(
        &self,
        size: Size,
        members: MemberSizes,
        overwrites: bool,
    ) -> Result<(), AttemptEnd> {
        self.rows.get_or_init(|| size.rows);
        self.require_time_left().await?;
        let admitted = match self.judge_size(size, &members, overwrites).await.map_err(try_again)? {
            None => Ok(()),
            Some(small) if !small.skip && self.keeping.stores_every_file() => {
                self.too_small.get_or_init(|| small.why);
                Ok(())
            }
            Some(small) => {
                store::export_sizes::hold(&self.pool, JobId(self.job), AttemptId(self.attempt), &small)
                    .await
                    .map_err(try_again)?;
                Err(AttemptEnd::Released(ReleaseReason::Withheld { why: small.why }))
            }
        };
        if !members.is_empty() {
            store::export_sizes::note_members(&self.pool, JobId(self.job), AttemptId(self.attempt), &members)
                .await
                .map_err(try_again)?;
        }
        admitted
    }

    async fn judge_size(
        &self,
        size: Size,
        members: &MemberSizes,
        overwrites: bool,
    ) -> Result<Option<SmallExport>, StoreError> {
        let [built_before, mut last_members] = if members.is_empty() {
            Default::default()
        } else {
            store::export_sizes::of_members(&self.pool, JobId(self.job), DestinationId(self.destination)).await?
        };
        if self
            .conditions
            .small
            .as_ref()
            .is_some_and(|small| small.approved_by.is_some() && small.size <= size.amount())
        {
            // The approval covers each member that has not shrunk since.
            last_members.retain(|name, _| members.get(name) < built_before.get(name));
            return Ok(export_size::judge_members(&self.contract, members, &last_members, overwrites));
        }
        let compares = self.contract.min_percent.is_some() || size.amount() == 0;
        let last =
            if compares { store::export_sizes::last_delivered(&self.pool, self.destination).await? } else { None };
        let of_members = export_size::judge_members(&self.contract, members, &last_members, overwrites);
        Ok(match (export_size::judge(&self.contract, size, last, overwrites), of_members) {
            (Some(whole), Some(one)) if whole.size > 0 => {
                Some(SmallExport { why: format!("{} {}", whole.why, one.why), ..whole })
            }
            (whole, one) => whole.or(one),
        })
    }

    pub(super) async fn require_time_left(&self) -> Result<(), AttemptEnd> {
        let why = self.too_late().await.map_err(try_again)?;
        why.map_or(Ok(()), |why| Err(AttemptEnd::Released(ReleaseReason::Withheld { why })))
    }

    /// Measures the time left by the database's clock, and counts it down by this process's.
    pub(super) async fn not_after_here(&self) -> Option<Instant> {
        let (not_after, asked) = (self.conditions.not_after?, Instant::now());
        let (now, here) = match store::clock(&self.pool).await {
            Ok(now) => (now, asked),
            Err(error) => {
                tracing::debug!(job = %self.job, error = error_chain(&error), "the time left is counted from the claim");
                (self.conditions.now, self.began)
            }
        };
        here.checked_add((not_after - now).try_into().unwrap_or_default())
    }

    pub(crate) async fn too_late(&self) -> Result<Option<String>, StoreError> {
        match self.conditions.not_after {
            None => Ok(None),
            Some(_) => Ok(store::job_conditions(&self.pool, self.job).await?.too_late()),
        }
    }
}

fn try_again(error: impl std::error::Error) -> AttemptEnd {
    AttemptEnd::Released(ReleaseReason::Host { why: error_chain(&error), remedy: Remedy::AnotherAttempt })
}
