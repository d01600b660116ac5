//! Writes and reads the content of files. A file is created exclusively, written in order, and flushed together with
//! its folder.

use std::fs::File;
use std::io::Write as _;
use std::os::fd::OwnedFd;
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{Stream, StreamExt as _};
use rustix::fs::{Mode, OFlags, fstat, openat};
use tokio::time::Instant;
use waybill_rules::job::facts::Sha256;
use waybill_spool::FileHasher;

use super::errno::{classify, classify_io};
use super::root::{FolderAccess, kind};
use super::session::{Inner, Session, sync_folder};
use crate::error::{CreateError, Refusal, RemoteError};
use crate::transport::new_file::NewFile;

/// Written bytes are flushed this often, because one flush at the end of a large file could exceed the time limit.
const FLUSH_EVERY_BYTES: u64 = 64 * 1024 * 1024;
const READ_BYTES: usize = 256 * 1024;
/// Only the owner and the group have access, as for folders. The process's umask may restrict that further.
const FILE_MODE: Mode = Mode::RUSR.union(Mode::WUSR).union(Mode::RGRP);

impl Session {
    /// Creates a file that must not exist yet, writes it, and flushes it and its folder.
    pub(super) async fn create_file(&self, name: &str, file: NewFile) -> Result<(), CreateError> {
        let name = name.to_owned();
        self.run_upload(|inner| inner.create_and_write(name, file.blocks())).await
    }

    pub(super) async fn read_part(&self, name: &str, offset: u64, most: u32) -> Result<Vec<u8>, RemoteError> {
        let name = name.to_owned();
        self.request_blocking("reading", move |inner| {
            let file = inner.open_to_read(&name)?;
            let mut content = vec![0; most as usize];
            let read = read_at(&file, &mut content, offset)?;
            content.truncate(read);
            Ok(content)
        })
        .await
    }

    pub(super) async fn read_back(&self, name: &str, most: u64) -> Result<(Sha256, u64), RemoteError> {
        let name = name.to_owned();
        self.run_blocking("reading back", self.inner.limits.local_read_back_limit(most), move |inner| {
            let began = Instant::now();
            let file = inner.open_to_read(&name)?;
            let (mut hash, mut bytes, mut block) = (FileHasher::default(), 0, vec![0; READ_BYTES]);
            loop {
                let read = read_at(&file, &mut block, bytes)?;
                hash.update(block.get(..read).unwrap_or_default());
                bytes += read as u64;
                if bytes > most {
                    return Err(RemoteError::longer_than(most));
                }
                if read < READ_BYTES {
                    return Ok((hash.finish(), bytes));
                }
                inner.limits.check_read_back_time(began, bytes)?;
                // After a timeout nobody waits for the result, so the thread is freed.
                if !inner.connection.is_up() {
                    return Err(RemoteError::Unknown { why: inner.connection.cause().to_owned() });
                }
            }
        })
        .await
    }
}

impl Inner {
    async fn create_and_write(
        self: Arc<Self>,
        name: String,
        blocks: impl Stream<Item = Result<Bytes, RemoteError>> + Send,
    ) -> Result<(), CreateError> {
        let created = self
            .step("creating a file", self.limits.request, move |inner| {
                let (folder, last) = inner.root().folder_of(&name, FolderAccess::ListOrChange)?;
                let how = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::NOFOLLOW | OFlags::CLOEXEC;
                let file = openat(&folder, &*last, how, FILE_MODE).map_err(classify)?;
                Ok((Arc::new(File::from(file)), folder))
            })
            .await;
        let (file, folder) = created.map_err(CreateError::of_create_request)?;
        self.write(&file, folder, blocks).await.map_err(|error| CreateError { may_exist: true, error })
    }

    async fn write(
        self: &Arc<Self>,
        file: &Arc<File>,
        folder: OwnedFd,
        blocks: impl Stream<Item = Result<Bytes, RemoteError>> + Send,
    ) -> Result<(), RemoteError> {
        let mut blocks = std::pin::pin!(blocks);
        let mut unflushed = 0;
        while let Some(block) = blocks.next().await {
            let block = block?;
            unflushed += block.len() as u64;
            let flush = unflushed >= FLUSH_EVERY_BYTES;
            if flush {
                unflushed = 0;
            }
            let file = Arc::clone(file);
            self.step("writing", self.limits.stall, move |_| {
                (&*file).write_all(&block).map_err(|error| classify_io(&error))?;
                if flush { file.sync_data().map_err(|error| classify_io(&error)) } else { Ok(()) }
            })
            .await?;
        }
        let file = Arc::clone(file);
        self.step("flushing", self.limits.stall, move |_| {
            file.sync_all().map_err(|error| classify_io(&error))?;
            sync_folder(&folder)
        })
        .await
    }

    /// Runs one step of an upload. A timeout ends the session, because the step may still take effect.
    async fn step<T: Send + 'static>(
        self: &Arc<Self>,
        what: &str,
        limit: Duration,
        work: impl FnOnce(&Self) -> Result<T, RemoteError> + Send + 'static,
    ) -> Result<T, RemoteError> {
        let Ok(result) = tokio::time::timeout(limit, Arc::clone(self).blocking(work)).await else {
            let why = format!("{what} did not end within {} s", limit.as_secs_f32());
            return Err(self.connection.fail_unknown(why));
        };
        result
    }

    /// Opens a regular file. A pipe or a device under that name is refused without blocking.
    fn open_to_read(&self, name: &str) -> Result<File, RemoteError> {
        let (folder, last) = self.root().folder_of(name, FolderAccess::Traverse)?;
        let how = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::NOCTTY | OFlags::CLOEXEC;
        let file = openat(&folder, &*last, how, Mode::empty()).map_err(classify)?;
        if kind(fstat(&file).map_err(classify)?.st_mode) != "file" {
            return Err(RemoteError::refused(Refusal::Other, "it is not a regular file"));
        }
        Ok(File::from(file))
    }
}

/// Fills the block as far as the file reaches.
fn read_at(file: &File, block: &mut [u8], offset: u64) -> Result<usize, RemoteError> {
    let mut filled = 0;
    while let Some(rest) = block.get_mut(filled..).filter(|rest| !rest.is_empty()) {
        match file.read_at(rest, offset + filled as u64) {
            Ok(0) => break,
            Ok(read) => filled += read,
            Err(error) if error.kind() == std::io::ErrorKind::Interrupted => {}
            Err(error) => return Err(classify_io(&error)),
        }
    }
    Ok(filled)
}
