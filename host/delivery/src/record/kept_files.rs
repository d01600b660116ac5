//! Stores the files that an attempt has built, and fetches a stored ("kept") file for a job that must send exactly
//! those bytes.

use std::sync::atomic::Ordering;

use uuid::Uuid;
use waybill_attempt::{AttemptEnd, FilePlan, ReleaseReason};
use waybill_plugin::{BuiltDelivery, OutgoingFile};
use waybill_rules::ids::{AttemptId, JobId};
use waybill_rules::job::status::FailureReason;
use waybill_rules::keeping::ApprovalCause;
use waybill_rules::keeping::KeptFile;
use waybill_spool::{Spool, SpoolFile};
use waybill_store::kept_files::{self, Keeping, KeptOutcome, StoredFile};
use waybill_store::uploads;
use waybill_telemetry::log::error_chain;
use waybill_uploads::UploadError;

use super::JobRecord;

/// Why a person must approve a file, apart from `approval = true`.
struct Warnings {
    text: Option<String>,
    causes: Vec<ApprovalCause>,
}

impl JobRecord {
    pub(super) async fn plan_file(&self, spool: &Spool) -> Result<FilePlan, AttemptEnd> {
        if self.conditions.pieces.is_some() && !self.conditions.keyed.are_in_pieces() {
            let cause = "partner.toml no longer has `pieces`, so a retry cannot help; give up the run, and the \
                remaining rows go into the next file"
                .to_owned();
            return Err(AttemptEnd::Failed { reason: FailureReason::BuildFailed, cause });
        }
        let Some(kept) = self.conditions.fixed_file() else {
            // If an approver refuses the file, the next file is compared with it to show whether the content has
            // changed.
            let compares_content =
                self.keeping.same_content_waits || self.keeping.approval || self.conditions.refusal().is_some();
            return Ok(FilePlan::Build {
                compares_content,
                may_keep: compares_content || self.keeping.stores_every_file(),
            });
        };
        if self.encrypts && self.was_built_in_clear(kept) {
            let cause =
                "the stored file is not encrypted, but the destination now requires encryption; nothing was sent";
            return Err(AttemptEnd::Failed { reason: FailureReason::BuildFailed, cause: cause.to_owned() });
        }
        let file = self.uploads.fetch(&self.pool, &kept.content, spool).await.map_err(|error| match error {
            UploadError::Lost => AttemptEnd::Failed {
                reason: FailureReason::BuildFailed,
                cause: "the stored file is missing or damaged; nothing was sent".to_owned(),
            },
            error => self.wait_for_store("read", &error),
        })?;
        self.rows.get_or_init(|| kept.rows);
        self.require_time_left().await?;
        Ok(FilePlan::SendKept { file, name: kept.name.clone(), rows: kept.rows })
    }

    /// True if the kept file was built without encryption. A set counts only if none of its files is encrypted, because
    /// an encrypted set can have single files in clear text, such as its list of members.
    fn was_built_in_clear(&self, kept: &KeptFile) -> bool {
        let is_list = kept.member.is_some() && kept.rows.is_none();
        match &self.conditions.set {
            Some(set) => set.files.iter().all(|file| !file.kept.is_encrypted),
            None => !kept.is_encrypted && !is_list,
        }
    }

    pub(super) async fn keep_files(&self, built: &BuiltDelivery) -> Result<(), AttemptEnd> {
        if built.files.iter().all(|file| file.piece.is_some()) {
            return Err(self.keep_pieces(built).await);
        }
        let warnings = self.why_it_waits(built).await.map_err(|error| self.wait_for_store("compared", &error))?;
        let is_member = built.files.iter().any(|one| one.member.is_some());
        if !(self.keeping.stores_every_file() || is_member || warnings.text.is_some()) {
            return Ok(());
        }
        let mut begun = Vec::new();
        let outcome = self.store_all(built, warnings, &mut begun).await;
        self.hand_over(&begun).await;
        match outcome.map_err(|error| self.wait_for_store("stored", &error))? {
            KeptOutcome::Leaves => Ok(()),
            KeptOutcome::Waits => {
                let why = match built.files.len() {
                    1 => "The file is built and stored.".to_owned(),
                    files => format!("All {files} files of the set are built and stored."),
                };
                Err(AttemptEnd::Released(ReleaseReason::Withheld { why }))
            }
            KeptOutcome::StopRecorded => Err(AttemptEnd::Stopped { during: "building" }),
            KeptOutcome::NotOwner => Err(AttemptEnd::Nothing { why: "the job was taken over".to_owned() }),
        }
    }

    async fn why_it_waits(&self, built: &BuiltDelivery) -> Result<Warnings, UploadError> {
        let (mut reasons, mut causes) = (Vec::from_iter(self.too_small.get().cloned()), Vec::new());
        if let Some(digest) = built.given
            && let Some(earlier) = kept_files::note_content(&self.pool, JobId(self.job), AttemptId(self.attempt), digest).await?
            // Someone may have sent the data of a refused file as a new delivery.
            && (self.keeping.same_content_waits || self.conditions.refusal().is_some())
        {
            let earlier = waybill_rules::stored_text::with_job(&earlier.delivery_key, earlier.job);
            reasons.push(format!("The file has the same content as the delivery {earlier}."));
            causes.push(ApprovalCause::SameContent);
        }
        // A file that is built again after a refusal always needs an approval.
        if self.keeping.approval || self.conditions.refusal().is_some() || !reasons.is_empty() {
            let refused = kept_files::compare_with_refused(&self.pool, self.job).await?;
            let has_several_queries = self.conditions.keyed.filtered_queries() > 1;
            reasons.splice(0..0, refused.iter().filter_map(|one| one.warning(has_several_queries)));
            reasons.extend(self.old_dates.clone());
        }
        Ok(Warnings { text: (!reasons.is_empty()).then(|| reasons.join(" ")), causes })
    }

    async fn store_all(
        &self,
        built: &BuiltDelivery,
        Warnings { text: waits_because, causes }: Warnings,
        begun: &mut Vec<Uuid>,
    ) -> Result<KeptOutcome, UploadError> {
        let mut files = Vec::new();
        for file in &built.files {
            files.push(StoredFile { approval_causes: causes.clone(), ..self.store_file(file, begun).await? });
        }
        // The rows are clear text, so they are kept only for an approver, and only if the file's clear text may be kept
        // too.
        let may_keep_rows = (self.keeping.approval || waits_because.is_some())
            && (self.keeping.keep_clear_text || files.iter().all(|file| !file.is_encrypted));
        if let Some((last, tables)) = files.last_mut().zip(built.row_tables.as_ref()).filter(|_| may_keep_rows) {
            last.rows_upload_id = Some(self.store(tables, begun).await?);
        }
        if let Some(taken) = self.taken_rows.get() {
            let stored: Vec<_> = files.iter().map(|file| file.upload_id).zip(&built.files).collect();
            taken.note_files(&stored).await?;
        }
        let keeping = Keeping { job: self.job, attempt: self.attempt, files, rules: self.keeping, waits_because };
        Ok(self.with_retries(|| kept_files::keep(&self.pool, &keeping)).await?)
    }

    pub(super) async fn store_file(
        &self,
        built: &OutgoingFile,
        begun: &mut Vec<Uuid>,
    ) -> Result<StoredFile, UploadError> {
        let OutgoingFile { name, member, part, file, content, is_encrypted, rows, .. } = built;
        let keeps_clear_text = *is_encrypted && self.keeping.keep_clear_text && content.sha256() != file.sha256();
        Ok(StoredFile {
            upload_id: self.store(file, begun).await?,
            clear_upload_id: if keeps_clear_text { Some(self.store(content, begun).await?) } else { None },
            rows_upload_id: None,
            name: name.clone().unwrap_or_default(),
            member: member.clone(),
            part: *part,
            row_count: *rows,
            is_encrypted: *is_encrypted,
            approval_causes: Vec::new(),
        })
    }

    pub(super) async fn hand_over(&self, begun: &[Uuid]) {
        // From now on the content stays only if a job needs it, so a store that was too full gets its room back.
        if let Err(error) = uploads::hand_over(&self.pool, begun).await {
            tracing::debug!(job = %self.job, error = error_chain(&error),
                "cleanup of the stored files is delayed by an hour");
        }
    }

    async fn store(&self, file: &SpoolFile, begun: &mut Vec<Uuid>) -> Result<Uuid, UploadError> {
        // An uploaded file that is sent unchanged is already stored.
        if let Some(upload) = self.conditions.upload.as_ref().filter(|upload| upload.sha256 == file.sha256()) {
            return Ok(upload.id);
        }
        let id = Uuid::new_v4();
        begun.push(id);
        self.uploads.store(&self.pool, id, file).await.map(|()| id)
    }

    /// Requeues the job after file storage has failed, such as when it is full or missing. The job is not to blame, so
    /// this does not use up its attempts.
    pub(super) fn wait_for_store(&self, done: &str, error: &UploadError) -> AttemptEnd {
        self.needs_delay.store(true, Ordering::SeqCst);
        let why = format!("The file could not be {done}, because file storage failed: {}", error_chain(error));
        tracing::error!(job = %self.job, why, "the job is waiting for file storage");
        AttemptEnd::Released(ReleaseReason::Withheld { why })
    }
}
