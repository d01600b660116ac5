//! The errors that keep a round (one poll of a destination) from fetching or reading every answer. The next round tries
//! again.

use waybill_remote::{ConnectError, RemoteError};
use waybill_spool::SpoolError;
use waybill_store::StoreError;
use waybill_uploads::UploadError;

#[derive(Debug, thiserror::Error)]
pub(crate) enum RoundError {
    #[error("all sessions that the server allows are in use")]
    NoFreeSession,
    #[error(transparent)]
    Connect(#[from] ConnectError),
    #[error("the folder {folder:?} cannot be listed ({error}); check `name` under [answers] in partner.toml")]
    Listing { folder: String, error: RemoteError },
    #[error("the folder has more than {0} answers, so some may be missed; ask the partner to archive old ones")]
    TooMany(usize),
    #[error("the answer {name:?} cannot be fetched: {error}")]
    Download { name: String, error: RemoteError },
    #[error("the answer {0:?} is listed, but the server says that it does not exist; ask the partner to rename it")]
    OnlyListed(String),
    #[error(
        "the answer {0:?} does not count until every destination that shares its folder has read it; look for errors at \
         those destinations"
    )]
    AwaitsOthers(String),
    #[error("the result of the job {job} cannot be fetched: {why}")]
    ApiResult { job: uuid::Uuid, why: String },
    #[error("an answer could not be read: {0}")]
    Reading(String),
    #[error(transparent)]
    Spool(#[from] SpoolError),
    #[error(transparent)]
    Upload(#[from] UploadError),
    #[error(transparent)]
    Store(#[from] StoreError),
}
