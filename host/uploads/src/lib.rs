//! Stores uploaded files and copies of built files in chunks, in the database or in a bucket.
//!
//! A file is durable before its job is created or authorized. Only a few of its chunks are in memory. A worker checks
//! the whole file against its digest before anything is sent.

mod compression;
mod settings;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::stream::{self, BoxStream};
use futures::{StreamExt as _, TryStreamExt as _};
use uuid::Uuid;
use waybill_remote::{Account, ConnectError, RemoteError, Session, SessionLimits};
use waybill_rules::job::facts::Sha256;
use waybill_rules::policy::Upload;
use waybill_spool::{FileHasher, Spool, SpoolError, SpoolFile};
use waybill_store::{Pool, StoreError, uploads};

use crate::compression::{compress, decompress};
pub use crate::settings::UploadSettings;

const CHUNK_BYTES: u32 = 4 << 20;
/// While the store writes one chunk of a built file, the next ones are on their way.
const CHUNKS_AT_ONCE: usize = 4;
const SILENCE: Duration = Duration::from_mins(1);

/// The bytes of a file on their way in or out. The stream fails if the transfer is interrupted.
pub struct Content {
    pub announced_bytes: Option<u64>,
    pub stream: BoxStream<'static, std::io::Result<Bytes>>,
}

#[derive(Debug, thiserror::Error)]
pub enum UploadError {
    #[error("the file has more than {} MiB, this destination's limit (output_mib under [limits] in partner.toml)", .0 >> 20)]
    TooLarge(u64),
    #[error("the upload is incomplete ({0})")]
    Cut(String),
    #[error("the job's uploaded file is missing or damaged; upload it again with a new job")]
    Lost,
    #[error("the job's file is in a bucket, and this host's configuration has none under [uploads]")]
    NoBucket,
    #[error("the bucket under [uploads] cannot be used: {}", .0.to_string().replace("destinations.toml", "the configuration"))]
    Connect(#[from] ConnectError),
    #[error("the bucket under [uploads] failed: {0}")]
    Bucket(#[from] RemoteError),
    #[error("a part of the file could not be compressed or unpacked")]
    Compression(#[from] std::io::Error),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Spool(#[from] SpoolError),
}

#[derive(Debug, Clone, Default)]
pub struct Uploads {
    bucket: Option<Arc<Account>>,
    keep: Duration,
}

impl Uploads {
    pub fn new(settings: &UploadSettings) -> Result<Self, String> {
        let keep =
            humantime::parse_duration(&settings.keep).ok().filter(|keep| *keep <= Duration::from_hours(24 * 3660));
        let keep = keep.ok_or("[uploads] keep must be a duration of up to ten years, such as \"7d\"")?;
        Ok(Self { bucket: settings.account().map_err(|why| format!("[uploads] {why}"))?.map(Arc::new), keep })
    }

    pub async fn receive(
        &self,
        pool: &Pool,
        id: Uuid,
        mut content: Content,
        limit_bytes: u64,
    ) -> Result<Upload, UploadError> {
        if content.announced_bytes > Some(limit_bytes) {
            return Err(UploadError::TooLarge(limit_bytes));
        }
        let bucket = self.session(self.bucket.is_some()).await?;
        uploads::begin(pool, id, bucket.is_some()).await?;
        let (mut hash, mut bytes, mut number, mut rest) = (FileHasher::default(), 0, 0, Bytes::new());
        let last_chunk = loop {
            let chunk = Bytes::from(next_chunk(&mut content, &mut rest).await?);
            bytes += chunk.len() as u64;
            if bytes > limit_bytes {
                return Err(UploadError::TooLarge(limit_bytes));
            }
            hash.update(&chunk);
            if chunk.len() < CHUNK_BYTES as usize {
                break chunk;
            }
            add_chunk(pool, bucket.as_ref(), id, number, chunk).await?;
            number += 1;
        };
        if let Some(announced) = content.announced_bytes.filter(|announced| *announced != bytes) {
            return Err(UploadError::Cut(format!("it had {announced} bytes, and {bytes} were read")));
        }
        let upload = Upload {
            id,
            in_bucket: bucket.is_some(),
            chunks: number + 1,
            bytes,
            sha256: hash.finish(),
            removed: false,
            removed_at: None,
            name: None,
        };
        complete(pool, bucket.as_ref(), &upload, last_chunk).await?;
        Ok(upload)
    }

    /// Makes a built file durable under this id.
    pub async fn store(&self, pool: &Pool, id: Uuid, file: &SpoolFile) -> Result<(), UploadError> {
        let bucket = self.session(self.bucket.is_some()).await?;
        uploads::begin(pool, id, bucket.is_some()).await?;
        let last = i32::try_from(file.bytes().saturating_sub(1) / u64::from(CHUNK_BYTES))
            .map_err(|_| UploadError::TooLarge(file.bytes()))?;
        let read =
            |number: i32| file.read_at(u64::from(number.unsigned_abs()) * u64::from(CHUNK_BYTES), CHUNK_BYTES as usize);
        let bucket = bucket.as_ref();
        stream::iter((0..last).map(Ok))
            .try_for_each_concurrent(CHUNKS_AT_ONCE, |number| async move {
                add_chunk(pool, bucket, id, number, read(number).await?).await
            })
            .await?;
        let upload = Upload {
            id,
            in_bucket: bucket.is_some(),
            chunks: last + 1,
            bytes: file.bytes(),
            sha256: file.sha256(),
            removed: false,
            removed_at: None,
            name: None,
        };
        complete(pool, bucket, &upload, read(last).await?).await
    }

    pub async fn fetch(&self, pool: &Pool, upload: &Upload, spool: &Spool) -> Result<SpoolFile, UploadError> {
        let (bucket, mut draft) = (self.session(upload.in_bucket).await?, spool.create(u64::MAX)?);
        for number in 0..upload.chunks {
            draft.write(&read_chunk(pool, bucket.as_ref(), upload.id, number).await?).await?;
        }
        Some(draft.finish().await?).filter(|file| file.sha256() == upload.sha256).ok_or(UploadError::Lost)
    }

    /// Streams stored content. The first chunk is read at once, so that most failures come before any byte is given. The last
    /// chunk is given only if the whole has its digest, so damaged content never looks complete.
    pub async fn read(&self, pool: &Pool, upload: &Upload) -> Result<Content, UploadError> {
        let (bucket, hash) = (self.session(upload.in_bucket).await?, FileHasher::default());
        let mut reader = Reader { pool: pool.clone(), bucket, upload: upload.clone(), hash, next: 0 };
        let first = reader.next_chunk().await?;
        let rest = futures::stream::try_unfold(reader, |mut reader| async move {
            let chunk = reader.next_chunk().await.map_err(std::io::Error::other)?;
            Ok(chunk.map(|chunk| (chunk, reader)))
        });
        Ok(Content {
            announced_bytes: Some(upload.bytes),
            stream: futures::stream::iter(first.map(Ok)).chain(rest).boxed(),
        })
    }

    /// Removes what no job can need any more.
    pub async fn sweep(&self, pool: &Pool) -> Result<(), UploadError> {
        for retired in uploads::retire(pool, self.keep, self.bucket.is_some()).await? {
            if let Some(bucket) = self.session(retired.chunks_in_bucket > 0).await? {
                for number in 0..retired.chunks_in_bucket {
                    unless_absent(bucket.remove(&object(retired.id, number)).await)?;
                }
            }
            uploads::erase(pool, retired.id).await?;
        }
        Ok(())
    }

    async fn session(&self, is_needed: bool) -> Result<Option<Session>, UploadError> {
        if !is_needed {
            return Ok(None);
        }
        Ok(Some(Session::open(self.bucket.as_ref().ok_or(UploadError::NoBucket)?, &SessionLimits::default()).await?))
    }
}

struct Reader {
    pool: Pool,
    bucket: Option<Session>,
    upload: Upload,
    hash: FileHasher,
    next: i32,
}

impl Reader {
    async fn next_chunk(&mut self) -> Result<Option<Bytes>, UploadError> {
        if self.next >= self.upload.chunks {
            return Ok(None);
        }
        let chunk = read_chunk(&self.pool, self.bucket.as_ref(), self.upload.id, self.next).await?;
        self.hash.update(&chunk);
        self.next += 1;
        // The last chunk of an upload can be empty, and then the one before it completes the content.
        let is_whole = u64::from(self.next.unsigned_abs()) * u64::from(CHUNK_BYTES) >= self.upload.bytes;
        if is_whole && self.hash.clone().finish() != self.upload.sha256 {
            return Err(UploadError::Lost);
        }
        Ok(Some(chunk.into()))
    }
}

async fn read_chunk(pool: &Pool, bucket: Option<&Session>, id: Uuid, number: i32) -> Result<Vec<u8>, UploadError> {
    let chunk = match bucket {
        None => {
            decompress(uploads::chunk(pool, id, number).await?.ok_or(UploadError::Lost)?, CHUNK_BYTES as usize).await?
        }
        Some(bucket) => unless_absent(bucket.read(&object(id, number), 0, CHUNK_BYTES).await)?,
    };
    chunk.ok_or(UploadError::Lost)
}

async fn add_chunk(
    pool: &Pool,
    bucket: Option<&Session>,
    id: Uuid,
    number: i32,
    chunk: Bytes,
) -> Result<(), UploadError> {
    let Some(bucket) = bucket else {
        let is_alive = uploads::add_chunk(pool, id, number, &compress(chunk).await?).await?;
        return if is_alive { Ok(()) } else { Err(interrupted()) };
    };
    if !uploads::announce_chunk(pool, id, number).await? {
        return Err(interrupted());
    }
    bucket.create(&object(id, number), chunk.into()).await.map_err(|failure| failure.error)?;
    Ok(())
}

/// Stores the last chunk, and makes the file durable.
async fn complete(pool: &Pool, bucket: Option<&Session>, upload: &Upload, last: Bytes) -> Result<(), UploadError> {
    let is_whole = if bucket.is_some() {
        add_chunk(pool, bucket, upload.id, upload.chunks - 1, last).await?;
        uploads::complete(pool, upload, None).await?
    } else {
        uploads::complete(pool, upload, Some(&compress(last).await?)).await?
    };
    if is_whole { Ok(()) } else { Err(interrupted()) }
}

fn interrupted() -> UploadError {
    UploadError::Cut(
        "the database lost a part of it in a restart, or less than 4 MiB was received in an hour".to_owned(),
    )
}

/// Hashes a file without storing it, for comparison with a file of `expected_bytes`. A longer file is not read to its
/// end, because its digest already differs.
pub async fn digest(mut content: Content, expected_bytes: u64) -> Result<Sha256, UploadError> {
    let (mut hash, mut bytes, mut rest) = (FileHasher::default(), 0, Bytes::new());
    loop {
        let chunk = next_chunk(&mut content, &mut rest).await?;
        bytes += chunk.len() as u64;
        hash.update(&chunk);
        if chunk.len() < CHUNK_BYTES as usize || bytes > expected_bytes {
            return Ok(hash.finish());
        }
    }
}

/// Reads the next chunk. Only the last one is shorter than `CHUNK_BYTES`.
async fn next_chunk(content: &mut Content, rest: &mut Bytes) -> Result<Vec<u8>, UploadError> {
    let mut chunk = Vec::new();
    while chunk.len() < CHUNK_BYTES as usize {
        if rest.is_empty() {
            match tokio::time::timeout(SILENCE, content.stream.next()).await {
                Ok(Some(piece)) => *rest = piece.map_err(|error| UploadError::Cut(error.to_string()))?,
                Ok(None) => break,
                Err(_) => return Err(UploadError::Cut("no data was received for a minute".to_owned())),
            }
        }
        chunk.extend_from_slice(&rest.split_to(rest.len().min(CHUNK_BYTES as usize - chunk.len())));
    }
    Ok(chunk)
}

fn object(upload: Uuid, number: i32) -> String {
    format!("{upload}/{number:06}")
}

fn unless_absent<T>(answer: Result<T, RemoteError>) -> Result<Option<T>, RemoteError> {
    answer.map(Some).or_else(|error| if error.says_absent() { Ok(None) } else { Err(error) })
}
