//! Uploads a file in parts. Nobody can read a part, so only the request that joins them is irreversible.
//!
//! - A part may be sent again. The request that joins the parts is sent once, and only after all were confirmed.
//! - If that request was never sent, no object can appear. This is known from our own side, whatever the store does.
//! - "Exists already" proves nothing, as with a single PUT: a store says so also when our own request is repeated.
//! - An abort only frees space. Stores confirm it also for an upload that they have already joined, so its reply is
//!   never evidence, and none follows a request that may still take effect.

use std::time::Duration;

use object_store::path::Path;
use waybill_rules::stored_text::ANSWERED;

use super::api::{Part, StoreApi, Upload};
use super::failure::has_stalled;
use crate::account::written::SettingError;
use crate::error::{Refusal, RemoteError};
use crate::transport::asked_wait::{AskedWait, LONGEST_WAIT_IN_ATTEMPT};
use crate::transport::connection_state::ConnectionState;
use crate::transport::new_file::NewFile;

/// The most parts that S3 joins. Azure would join more.
const MAX_PARTS: u64 = 10_000;
const DEFAULT_PART_BYTES: u64 = 128 << 20;
/// The pauses before a part is sent again.
const PAUSES: [Duration; 2] = [Duration::from_secs(1), Duration::from_secs(4)];

/// The setting `part_mib`, in bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct PartSize(Option<u64>);

impl PartSize {
    /// S3 takes no smaller part, and Azure no larger one.
    pub(crate) fn read(part_mib: Option<u32>) -> Result<Self, SettingError> {
        if part_mib.is_some_and(|mib| !(5..=4000).contains(&mib)) {
            return Err(SettingError::new("part_mib", "`part_mib` must be from 5 to 4000"));
        }
        Ok(Self(part_mib.map(|mib| u64::from(mib) << 20)))
    }

    /// The size above which a file is sent in parts.
    pub(super) fn threshold(self, largest_put: u64) -> u64 {
        self.0.unwrap_or(largest_put)
    }

    fn split(self, bytes: u64) -> Vec<Part> {
        let size = self.0.unwrap_or(DEFAULT_PART_BYTES).max(bytes.div_ceil(MAX_PARTS));
        (1..=bytes.div_ceil(size))
            .map(|number| Part { number, bytes: (number - 1) * size..bytes.min(number * size) })
            .collect()
    }
}

/// One upload of a file that is not empty.
pub(super) struct UploadInParts<'a> {
    pub api: &'a dyn StoreApi,
    pub connection: &'a ConnectionState,
    pub path: &'a Path,
    pub file: &'a NewFile,
    pub size: PartSize,
    pub wait: AskedWait,
}

impl UploadInParts<'_> {
    /// The error is [`RemoteError::Unknown`] only if the parts may have been joined.
    pub(super) async fn run(&self) -> Result<(), RemoteError> {
        let id = self.api.begin_upload(self.path).await;
        let id = id.map_err(|error| never_joined("the multipart upload could not start", error))?;
        let upload = Upload { path: self.path, id: &id };
        let result = match self.put_parts(upload).await {
            Ok(list) => self.api.join_parts(upload, &list).await.map_err(failure_to_join),
            Err(error) => Err(error),
        };
        if !matches!(result, Ok(()) | Err(RemoteError::Unknown { .. }))
            && let Err(error) = self.api.abort_upload(upload).await
        {
            tracing::warn!(%error, "the parts of a failed upload remain in the store until its own rules remove them");
        }
        result
    }

    /// Returns the list of the parts, if they may be joined now.
    async fn put_parts(&self, upload: Upload<'_>) -> Result<String, RemoteError> {
        let (parts, mut list) = (self.size.split(self.file.bytes()), String::new());
        for part in &parts {
            self.require_wanted()?;
            let failed = |error| never_joined(&format!("part {} of {} failed", part.number, parts.len()), error);
            list += &self.put_part(upload, part).await.map_err(failed)?;
        }
        self.require_wanted()?;
        Ok(list)
    }

    async fn put_part(&self, upload: Upload<'_>, part: &Part) -> Result<String, RemoteError> {
        for pause in PAUSES {
            match self.api.put_part(upload, part, self.file).await {
                Err(error) if (!error.is_refusal() || has_stalled(&error)) && self.require_wanted().is_ok() => {
                    tracing::info!(%error, part = part.number, "a part of an upload is sent again");
                    tokio::time::sleep(pause).await;
                    self.wait.obey(LONGEST_WAIT_IN_ATTEMPT).await.map_err(|why| RemoteError::NotSent { why })?;
                }
                result => return result,
            }
        }
        self.api.put_part(upload, part, self.file).await
    }

    /// Fails once the job is too late, or the attempt has closed its session.
    fn require_wanted(&self) -> Result<(), RemoteError> {
        if self.file.visibility.is_too_late() {
            return Err(too_late());
        }
        if self.connection.is_up() {
            Ok(())
        } else {
            Err(RemoteError::NotSent { why: self.connection.cause().to_owned() })
        }
    }
}

pub(super) fn too_late() -> RemoteError {
    RemoteError::NotSent { why: "the job's `not_after` passed during the upload".to_owned() }
}

/// Whatever became of an earlier step, it cannot have created the object.
fn never_joined(step: &str, error: RemoteError) -> RemoteError {
    match error {
        RemoteError::Refused { code, text } => RemoteError::Refused { code, text: format!("{text} ({step})") },
        RemoteError::Unknown { why } | RemoteError::NotSent { why } => {
            RemoteError::NotSent { why: format!("{step} ({why}), so the store was never asked to create the file") }
        }
        other => other,
    }
}

/// A store that has joined the parts replies to the same request with "no such upload" or "invalid part". So a refusal
/// without a kind of its own does not show that nothing was done.
fn failure_to_join(error: RemoteError) -> RemoteError {
    match (error.refusal(), error) {
        (Some(Refusal::Other | Refusal::Absent), RemoteError::Refused { text, .. }) => {
            RemoteError::Unknown { why: format!("asked to join the parts, the store {ANSWERED} {text}") }
        }
        (_, error) => error,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_cover_the_file_and_are_never_too_many() {
        let smallest = PartSize::read(Some(5)).unwrap();
        for (size, bytes, count) in [
            (smallest, 1, 1),
            (smallest, 10 << 20, 2),
            (smallest, (10 << 20) + 1, 3),
            (smallest, 1 << 40, 10_000),
            (PartSize::default(), (5 << 30) + 1, 41),
            (PartSize::default(), 5 << 40, 10_000),
        ] {
            let parts = size.split(bytes);
            assert_eq!((parts.len(), parts[0].bytes.start, parts[count - 1].bytes.end), (count, 0, bytes));
            assert!(parts.windows(2).all(|two| two[0].bytes.end == two[1].bytes.start && !two[1].bytes.is_empty()));
        }
    }
}
