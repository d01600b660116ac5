//! Creates a job for a finished file that the caller uploads.

use uuid::Uuid;
use waybill_rules::job::facts::Sha256;
use waybill_store::{self as store, Pool};
use waybill_uploads::{Content, UploadError, Uploads};

use super::create::{CreateRequest, create, earlier_creation, first_answer, forbidden_key, terms_of};
use crate::actions::message::Message;
use crate::error::{OperationError, RefusalKind};

/// The most characters of an upload's own name.
const LONGEST_NAME: usize = 255;

/// An incoming file, with what its sender says about it.
pub struct SentFile {
    pub content: Content,
    pub sha256: Option<String>,
    /// Its name at the sender. It does not make a repeated request a different one.
    pub name: Option<String>,
}

/// Stores the file and creates its job. The job is created only once the whole file is durable, and has the digest that
/// was named.
pub async fn create_with_file(
    pool: &Pool,
    uploads: &Uploads,
    tenant: Uuid,
    mut request: CreateRequest,
    file: SentFile,
) -> Result<store::RecordedCreation, OperationError> {
    let (content, sha256, name) = (file.content, file.sha256.as_deref(), own_name(file.name.as_deref())?);
    // A repeated request is only compared with the first one, so no rule that has changed since applies to it.
    if let Some(earlier) = earlier_creation(pool, tenant, &request).await? {
        let digest = waybill_uploads::digest(content, earlier.file_bytes).await.map_err(refusal)?;
        let made = first_answer(pool, tenant, &request, &earlier, Some(digest)).await?;
        return require_digest(sha256, digest).map(|()| made);
    }
    let terms = terms_of(pool, tenant, &request.destination).await?;
    if !terms.takes_files {
        return Err(OperationError::conflict(
            "FilesRefused",
            Message::new(
                "this destination does not accept uploaded files; nothing was created. To allow them, set `files = \
                 true` under [destination.rules], which is not possible with sets or with a ledger that filters rows",
            ),
        ));
    }
    if let Some(key) = &request.delivery_key {
        forbidden_key(&request, &terms, key)?.map_or(Ok(()), Err)?;
    }
    let id = Uuid::new_v4();
    let created = async {
        let upload =
            uploads.receive(pool, id, content, terms.output_mib.unsigned_abs() << 20).await.map_err(refusal)?;
        require_digest(sha256, upload.sha256)?;
        if let Some(name) = name {
            store::uploads::name(pool, id, name).await?;
        }
        request.from.upload = Some(upload);
        create(pool, tenant, request).await
    };
    let created = Box::pin(created).await;
    if let Err(error) = store::uploads::hand_over(pool, &[id]).await {
        tracing::debug!(%error, "an upload is reviewed only in an hour");
    }
    created
}

/// Leaves out the folders, which mean something only at the sender.
fn own_name(given: Option<&str>) -> Result<Option<&str>, OperationError> {
    let name = given.and_then(|path| path.rsplit(['/', '\\']).next()).filter(|name| !name.trim().is_empty());
    if name.is_some_and(|name| name.chars().count() > LONGEST_NAME || name.contains(char::is_control)) {
        return Err(OperationError::invalid(format!(
            "file_name must be one line of at most {LONGEST_NAME} characters; no job was created"
        )));
    }
    Ok(name)
}

fn require_digest(named: Option<&str>, found: Sha256) -> Result<(), OperationError> {
    if named.is_some_and(|named| !named.eq_ignore_ascii_case(&found.to_string())) {
        return Err(refusal(UploadError::Cut(format!("its SHA-256 is {found}"))));
    }
    Ok(())
}

fn refusal(error: UploadError) -> OperationError {
    let (kind, code) = match error {
        UploadError::Store(error) => return error.into(),
        UploadError::TooLarge(_) => (RefusalKind::Invalid, "TooLarge"),
        UploadError::Cut(_) => (RefusalKind::Invalid, "Incomplete"),
        _ => (RefusalKind::Unavailable, "Unavailable"),
    };
    OperationError::refused(kind, code, Message::new(format!("{error}; no job was created")))
}
