//! Detects a missing folder on the partner's server before the publish fence. After the fence, a refusal may not prove
//! that nothing was delivered.

use uuid::Uuid;
use waybill_rules::job::evidence::PublishForm;
use waybill_rules::job::facts::Found;
use waybill_rules::stored_text::FOLDER_IS_MISSING;

use super::Inner;
use crate::check::proof::remove_scratch_file;
use crate::error::{CreateError, RemoteError};
use crate::transport::api::ApiTrouble;

/// Says that the folder of this name is missing, and what to do. A name in the destination's directory has no folder.
fn missing_folder_advice(name: &str) -> Option<String> {
    Some(format!("the folder {:?} {FOLDER_IS_MISSING} = \"yes\", or have the partner create it", folder_of(name)?))
}

/// Adds the advice to the failure of an upload, if the server said that the new file's folder does not exist.
pub(super) fn explain_upload(CreateError { may_exist, mut error }: CreateError, name: &str) -> RemoteError {
    if !may_exist
        && error.says_absent()
        && let (RemoteError::Refused { text, .. }, Some(advice)) = (&mut error, missing_folder_advice(name))
    {
        *text = format!("{text}; {advice}");
    }
    error
}

fn folder_of(name: &str) -> Option<&str> {
    name.rsplit_once('/').map(|(folder, _)| folder)
}

impl Inner {
    /// Fails if the folder of the final name is provably missing. The destination then needs a person.
    pub(super) async fn require_final_folder(&self) -> Result<(), RemoteError> {
        match missing_folder_advice(&self.parts.names.final_name) {
            Some(why) if self.lacks_final_folder().await => {
                self.trouble.get_or_init(|| ApiTrouble::NeedsAttention(why.clone()));
                Err(RemoteError::NotSent { why })
            }
            _ => Ok(()),
        }
    }

    async fn lacks_final_folder(&self) -> bool {
        let (names, session, permit) = (&self.parts.names, &self.parts.session, self.parts.permit);
        let (Some(folder), Some(temporary)) = (folder_of(&names.final_name), &names.temporary) else { return false };
        // Usually the upload has shown that the folder exists, and no request is needed.
        let is_shown = temporary.starts_with(&format!("{folder}/")) || permit.baseline_showed_file;
        let can = session.capabilities();
        if is_shown || self.parts.listing_hidden || can.creates_whole || can.is_recorded {
            return false;
        }
        session.stat(folder).await == Ok(Found::Absent)
            && (can.is_local || permit.form == PublishForm::Link || self.needs_folders(temporary).await)
    }

    /// A gateway to an object store shows no empty folder, and still takes a file in it. This tries that with an empty
    /// scratch file. Both the file and its folder have temporary names, which the partner ignores.
    async fn needs_folders(&self, temporary: &str) -> bool {
        if self.require_job_owned().is_err() {
            return false;
        }
        let folder = temporary.replace(&self.parts.names.attempt, &Uuid::new_v4().to_string());
        let scratch = format!("{folder}/{}", folder.rsplit('/').next().unwrap_or_default());
        let failed = self.parts.session.create(&scratch, Vec::new()).await.err();
        if failed.as_ref().is_none_or(|failed| failed.may_exist) {
            remove_scratch_file(&self.parts.session, &scratch).await;
        }
        failed.is_some_and(|failed| failed.error.is_refusal())
    }
}
