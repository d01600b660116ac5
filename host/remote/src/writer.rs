//! All writing at the partner's server, for one attempt that is authorized to send (cutoff 2).
//!
//! A plugin makes the calls, and the gate allows or refuses each. The host does the work in tasks of its own, which
//! finish and are journaled even if the plugin's call is dropped. The publish request is sent at most once, after the
//! publish fence is committed to the database, in the form that was fixed before. Anything but a clear reply is
//! recorded as unanswered. A lost session is never replaced, so nothing is sent again over another one.

mod api;
mod chunks;
mod confirm;
mod effects;
mod fields;
mod folder;

use std::future::Future;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::{Instrument, info, warn};
use waybill_rules::api::ReplyFields;
use waybill_rules::job::evidence::{Answer, AuxiliaryPut, PublishForm, Receipt};
use waybill_rules::job::facts::{Entry, Found};
use waybill_spool::SpoolFile;

use self::effects::{create_failure, recorded_reply, unfinished, wrong_size};
use crate::error::RemoteError;
use crate::gate::{Gate, GateCall, GateStep, Grant, PublishPermit};
use crate::journal::{Fence, Journal};
use crate::linked_file::LinkedFile;
use crate::names::Names;
use crate::session::Session;
use crate::transport::api::ApiTrouble;
use crate::transport::new_file::UploadVisibility;

/// The largest auxiliary file, as the plugin interface promises. Triggers and checksum files are small.
const MAX_AUXILIARY_BYTES: usize = 64 * 1024;

/// What [`Writer::send`] did.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SentFile {
    /// The name that the host generated, or `None` for the forms that upload during the publish.
    pub temporary: Option<String>,
    pub bytes: u64,
    /// The server showed the expected size after the upload. False if the contract says that the server hides our
    /// files.
    pub read_back: bool,
}

/// What an attempt has written, for the verdict.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct WriteOutcome {
    pub sent: Option<SentFile>,
    /// `None` if the publish request was never sent, and never will be.
    pub publish: Option<(PublishForm, Answer)>,
    pub put: Vec<AuxiliaryPut>,
    /// Whether the server confirmed the removal of the temporary file, or `None` if the host did not try.
    pub temporary_removed: Option<bool>,
}

/// The arguments of [`Writer::new`].
pub struct WriterParts {
    pub session: Session,
    pub names: Arc<Names>,
    pub file: SpoolFile,
    pub permit: PublishPermit,
    /// The contract says that the server hides our files.
    pub listing_hidden: bool,
    /// Fires when the attempt has lost its job. An upload under the temporary name then stops.
    pub lost: CancellationToken,
    pub times: WriterTimes,
    pub fence: Arc<dyn Fence>,
    pub journal: Arc<dyn Journal>,
}

/// The waiting time and the deadline of a [`Writer`].
#[derive(Debug, Clone, Copy, Default)]
pub struct WriterTimes {
    /// How long the temporary file rests before it is published, for a partner who scans it.
    pub wait: Duration,
    /// The deadline for finishing an upload whose end would give the partner the file.
    pub not_after: Option<Instant>,
}

/// The plugin's write handle. Clones share their state.
#[derive(Clone)]
pub struct Writer {
    inner: Arc<Inner>,
}

struct Inner {
    parts: WriterParts,
    gate: Mutex<Gate>,
    outcome: Mutex<WriteOutcome>,
    upload: OnceLock<Result<(), RemoteError>>,
    trouble: OnceLock<ApiTrouble>,
    is_new_content: AtomicBool,
    fields: Mutex<ReplyFields>,
    linked: LinkedFile,
    tasks: TaskTracker,
}

impl Writer {
    pub fn new(parts: impl Into<WriterParts>) -> Self {
        let parts = parts.into();
        let gate = Mutex::new(Gate::new(Arc::clone(&parts.names), parts.permit));
        // The writer cancels this token when it ends, which must not cancel the caller's.
        let parts = WriterParts { lost: parts.lost.child_token(), ..parts };
        let (outcome, upload, tasks) = (Mutex::default(), OnceLock::new(), TaskTracker::new());
        Self {
            inner: Arc::new(Inner {
                parts,
                gate,
                outcome,
                upload,
                trouble: OnceLock::new(),
                is_new_content: false.into(),
                fields: Mutex::default(),
                linked: LinkedFile::default(),
                tasks,
            }),
        }
    }

    /// Creates a directory of a declared name.
    pub async fn make_directory(&self, name: &str) -> Result<(), RemoteError> {
        let _ = self.inner.gate().ask(GateCall::MakeDirectory(name))?;
        if let Err(lost) = self.inner.require_job_owned() {
            self.inner.gate().ended();
            return Err(lost);
        }
        let name = name.to_owned();
        self.run(|inner| async move {
            let made = inner.parts.session.make_directory(&name).await;
            inner.gate().ended();
            made
        })
        .await
    }

    /// Uploads the built file under the temporary name, closes it, and checks its size.
    pub async fn send(&self) -> Result<SentFile, RemoteError> {
        self.require_folder()?;
        let _ = self.inner.gate().ask(GateCall::Send)?;
        self.run(|inner| async move {
            let mut made = false;
            let sent = inner.send(&mut made).await;
            if let Ok(sent) = &sent {
                inner.outcome().sent = Some(sent.clone());
            }
            inner.gate().sent(sent.is_ok(), made);
            sent
        })
        .await
    }

    /// Gives the sent file its final name, in a form that replaces nothing.
    pub async fn publish(&self) -> Result<(), RemoteError> {
        self.publish_as(GateCall::Publish).await
    }

    /// Gives the sent file its final name, and replaces the file that the baseline showed. The job must have an
    /// agreement for that.
    pub async fn publish_over(&self) -> Result<(), RemoteError> {
        self.publish_as(GateCall::PublishOver).await
    }

    /// Creates a declared auxiliary file that must not exist yet.
    pub async fn put(&self, name: &str, content: Vec<u8>) -> Result<(), RemoteError> {
        if content.len() > MAX_AUXILIARY_BYTES {
            return Err(RemoteError::Invalid {
                why: format!("an auxiliary file can have at most {MAX_AUXILIARY_BYTES} bytes, not {}", content.len()),
            });
        }
        let grant = self.inner.gate().ask(GateCall::Put(name))?;
        // The partner may act on an auxiliary file at once.
        self.inner.linked.forget();
        let name = name.to_owned();
        self.run(|inner| async move {
            inner.commit_fence(grant).await?;
            let result = inner.put(&name, content).await;
            let exists = inner.auxiliary_exists(&name, &result).await;
            inner.gate().put(&name, exists);
            result
        })
        .await
    }

    /// For the host: ends all writing, and returns what was written. It waits for a running call, because the verdict
    /// needs that call's reply. A publish that outlasts `patience` counts as unanswered.
    pub async fn outcome(&self, patience: Duration) -> WriteOutcome {
        self.inner.gate().close();
        // This stops an abandoned upload at its next block, so that its file can be removed.
        self.inner.parts.lost.cancel();
        self.inner.tasks.close();
        let ended = tokio::time::timeout(patience, self.inner.tasks.wait()).await.is_ok();
        // The step is read first, so that a publish that ends between the two reads is not missed.
        let publishing = self.inner.gate().step() == GateStep::Publishing;
        let mut outcome = self.inner.outcome().clone();
        if publishing && outcome.publish.is_none() {
            let why = if ended {
                "the publish ended abnormally".to_owned()
            } else {
                format!("the publish was still running after {} s", patience.as_secs_f32())
            };
            outcome.publish = Some((self.inner.parts.permit.form, Answer::Unanswered { why }));
        }
        outcome
    }

    /// For the host: the temporary file that may remain, if its publish cannot take effect any more.
    pub fn leftover(&self) -> Option<String> {
        self.inner.gate().may_remove_temporary().ok().map(ToOwned::to_owned)
    }

    /// For the host: what the server has shown together with its reply to the link.
    pub fn linked_file(&self) -> LinkedFile {
        self.inner.linked.clone()
    }

    /// For the host: how the upload under the temporary name ended, or `None` if it has not begun or not ended.
    pub fn upload_result(&self) -> Option<&Result<(), RemoteError>> {
        self.inner.upload.get()
    }

    async fn publish_as(&self, call: GateCall<'static>) -> Result<(), RemoteError> {
        self.require_folder()?;
        let grant = self.inner.gate().ask(call)?;
        self.run(|inner| async move {
            inner.require_final_folder().await.inspect_err(|_| inner.gate().published(None))?;
            inner.commit_fence(grant).await?;
            inner.publish().instrument(tracing::info_span!("publish")).await
        })
        .await
    }

    /// Runs a call's work to its end, whether or not anyone still waits for it.
    async fn run<T, F>(&self, work: impl FnOnce(Arc<Inner>) -> F) -> Result<T, RemoteError>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, RemoteError>> + Send + 'static,
    {
        let task = self.inner.tasks.spawn(work(Arc::clone(&self.inner)).in_current_span());
        task.await
            .unwrap_or_else(|error| Err(RemoteError::Unknown { why: format!("the call was interrupted: {error}") }))
    }
}

impl Inner {
    /// Commits the fence if the gate demands it. After a refusal nothing is sent.
    async fn commit_fence(&self, grant: Grant) -> Result<(), RemoteError> {
        match grant {
            Grant::Go => Ok(()),
            Grant::CommitFenceFirst => {
                match self.parts.fence.intend_with(self.parts.permit.form, self.kept_fields()).await {
                    Ok(()) => {
                        self.gate().fenced();
                        Ok(())
                    }
                    Err(refused) => {
                        self.gate().lost();
                        Err(RemoteError::NotSent { why: format!("the attempt was not cleared to publish: {refused}") })
                    }
                }
            }
        }
    }

    /// `made` becomes true with the first request that may have made the temporary file.
    async fn send(&self, made: &mut bool) -> Result<SentFile, RemoteError> {
        self.require_job_owned()?;
        let bytes = self.parts.file.bytes();
        let Some(temporary) = self.parts.names.temporary.clone().filter(|_| self.parts.permit.form.has_temporary())
        else {
            // Nothing may be created before the fence, so there is nothing to send yet: the file is only checked.
            self.check_spool().await?;
            self.check_size(bytes)?;
            return Ok(SentFile { temporary: None, bytes, read_back: false });
        };
        let uploaded = self.parts.session.upload_and_stat(&temporary, &self.parts.file, &self.parts.lost).await;
        *made = uploaded.as_ref().map_or_else(|failed| failed.may_exist, |_| true);
        let uploaded = uploaded.map_err(|failed| folder::explain_upload(failed, &temporary));
        self.upload.get_or_init(|| uploaded.clone().map(drop));
        let mut shown = uploaded?;
        if !self.parts.times.wait.is_zero() {
            shown = None;
            self.parts.lost.run_until_cancelled(tokio::time::sleep(self.parts.times.wait)).await;
        }
        self.require_job_owned()?;
        let read_back =
            shown.is_some_and(|shown| shown.bytes == Some(bytes)) || self.confirm_size(&temporary, bytes).await?;
        if !read_back && !self.parts.session.capabilities().reliable_create {
            let text = "the server does not report the size of the upload, which may be incomplete".to_owned();
            return Err(RemoteError::Refused { code: None, text });
        }
        Ok(SentFile { temporary: Some(temporary), bytes, read_back })
    }

    /// Fails if the attempt knows that it has lost the job.
    fn require_job_owned(&self) -> Result<(), RemoteError> {
        if self.parts.lost.is_cancelled() { Err(RemoteError::job_lost()) } else { Ok(()) }
    }

    async fn publish(&self) -> Result<(), RemoteError> {
        let form = self.parts.permit.form;
        let (names, session) = (&self.parts.names, &self.parts.session);
        let temporary = names.temporary.as_deref().unwrap_or_default();
        let mut linked = None;
        let requested = match form {
            PublishForm::Link => {
                session.transport.hardlink_and_stat(temporary, &names.final_name).await.map(|shown| linked = shown)
            }
            PublishForm::LookThenRename => self.if_final_name_free(session.rename(temporary, &names.final_name)).await,
            PublishForm::LookThenCreate => self.if_final_name_free(self.create_final()).await,
            PublishForm::Rename | PublishForm::LocalRename | PublishForm::RenameOver => {
                session.rename(temporary, &names.final_name).await
            }
            PublishForm::PosixRename => session.posix_rename(temporary, &names.final_name).await,
            PublishForm::ExclusiveCreate | PublishForm::CreateWhole => self.create_final().await,
        };
        let answer = recorded_reply(&requested);
        if let Some(answer) = &answer {
            self.outcome().publish = Some((form, answer.clone()));
            self.parts.journal.published(form, answer).await;
            info!(?form, ?answer, attempt = %names.attempt, "the publish was answered");
        }
        // What is observed from here on can prove the delivery, so the new name must be on the server's disk first.
        if requested.is_ok() {
            session.flush_folder_of(&names.final_name).await;
        }
        // Some servers confirm a link without creating it. The reply is recorded, but nothing follows until the final
        // name has been observed.
        let requested = match (form, requested) {
            (PublishForm::Link, Ok(())) => self.confirm_link(linked).await,
            (_, requested) => requested,
        };
        if form == PublishForm::Link
            && requested.is_ok()
            && let Err(error) = self.remove_temporary(temporary).await
        {
            warn!(%error, attempt = %names.attempt, "the temporary name of a published file could not be removed");
        }
        self.gate().published(recorded_reply(&requested).as_ref());
        requested
    }

    /// Observes the final name once more, and sends the request only if it is free. The server might not refuse an
    /// existing name.
    async fn if_final_name_free(
        &self,
        request: impl Future<Output = Result<(), RemoteError>>,
    ) -> Result<(), RemoteError> {
        let why = match self.parts.session.stat(&self.parts.names.final_name).await {
            Ok(Found::Absent) => return request.await,
            Ok(Found::NotVisible { .. }) if self.parts.listing_hidden => return request.await,
            Ok(Found::Present(_)) => "another file has it now".to_owned(),
            Ok(Found::NotVisible { why } | Found::Unknown { why }) => why,
            Err(error) => error.to_string(),
        };
        Err(RemoteError::NotSent { why: format!("the final name could not be confirmed to be free: {why}") })
    }

    /// Publishes by uploading under the final name.
    async fn create_final(&self) -> Result<(), RemoteError> {
        let name = &self.parts.names.final_name;
        let is_whole = self.parts.permit.form != PublishForm::ExclusiveCreate;
        let visibility = if is_whole {
            UploadVisibility::AtTheEnd { not_after: self.parts.times.not_after }
        } else {
            UploadVisibility::AtOnce
        };
        // After the fence, losing the job does not stop the upload, because the final name already exists.
        match self.parts.session.upload_as(name, &self.parts.file, &CancellationToken::new(), visibility).await {
            Ok(()) => {
                let seen = match self.confirm_size(name, self.parts.file.bytes()).await {
                    // In these forms the server's confirmation covers the whole file. The attempt's last observation
                    // shows what became of it.
                    Err(_) if is_whole => false,
                    seen => seen.map_err(unfinished)?,
                };
                if let Some(sent) = &mut self.outcome().sent {
                    sent.read_back = seen;
                }
                Ok(())
            }
            Err(failed) => Err(create_failure(failed)),
        }
    }

    async fn put(&self, name: &str, content: Vec<u8>) -> Result<(), RemoteError> {
        let bytes = content.len() as u64;
        let trigger = self.parts.names.auxiliary.iter().any(|declared| declared.name == name && declared.trigger);
        let result = match self.parts.session.create(name, content).await {
            // The partner may take a trigger at once, so its absence is no failure. Only a wrong size is.
            Ok(()) if trigger => match self.parts.session.stat(name).await {
                Ok(Found::Present(Entry { bytes: Some(shown), .. })) if shown != bytes => {
                    Err(unfinished(wrong_size(shown, bytes)))
                }
                Ok(_) | Err(_) => Ok(()),
            },
            Ok(()) => self.confirm_size(name, bytes).await.map(drop).map_err(unfinished),
            Err(failed) => Err(create_failure(failed)),
        };
        if let Some(answer) = recorded_reply(&result) {
            let put = AuxiliaryPut { name: name.to_owned(), trigger, answer };
            self.outcome().put.push(put.clone());
            if trigger {
                self.parts.journal.saw(Receipt { auxiliary: vec![put], ..Receipt::default() }).await;
            }
        }
        result
    }

    /// True if a file exists under an auxiliary name, because it was just written or was already there. Comparing the
    /// content of an existing file is left to the plugin.
    async fn auxiliary_exists(&self, name: &str, put: &Result<(), RemoteError>) -> bool {
        match put {
            Ok(()) => true,
            Err(refusal) if refusal.is_refusal() => match self.parts.session.stat(name).await {
                Ok(Found::Present(_)) => true,
                // With a hidden listing, a refused create means that the file exists.
                Ok(Found::NotVisible { .. } | Found::Unknown { .. }) => self.parts.listing_hidden,
                Ok(Found::Absent) | Err(_) => false,
            },
            Err(_) => false,
        }
    }

    async fn check_spool(&self) -> Result<(), RemoteError> {
        let last = self.parts.file.bytes().saturating_sub(1);
        match self.parts.file.read_at(last, 1).await {
            Ok(_) => Ok(()),
            Err(error) => Err(RemoteError::NotSent { why: error.to_string() }),
        }
    }

    fn check_size(&self, bytes: u64) -> Result<(), RemoteError> {
        match self.parts.session.capabilities().largest_bytes.filter(|largest| bytes > *largest) {
            Some(largest) => Err(RemoteError::too_large(bytes, largest)),
            None => Ok(()),
        }
    }

    async fn remove_temporary(&self, temporary: &str) -> Result<(), RemoteError> {
        let removed = self.parts.session.remove(temporary).await;
        self.outcome().temporary_removed = Some(removed.is_ok());
        removed.or_else(|error| if error.says_absent() { Ok(()) } else { Err(error) })
    }

    /// Every change under these locks leaves the state consistent, so a poisoned lock is still usable.
    fn gate(&self) -> MutexGuard<'_, Gate> {
        self.gate.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn outcome(&self) -> MutexGuard<'_, WriteOutcome> {
        self.outcome.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
