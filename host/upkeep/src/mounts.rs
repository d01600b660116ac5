//! Keeps sessions out of a directory whose share is not mounted.
//!
//! An empty mount point would take files that the partner never sees, and would make delivered files look absent. So each
//! machine records the mount on which it finds a directory, and the directory is unreachable while that mount is gone.

use std::collections::HashMap;
use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::sync::Mutex;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;
use waybill_plugin::Registry;
use waybill_remote::{Account, ConnectError, MountCheck, NOT_MOUNTED, Session, SessionLimits, mount_point_at};
use waybill_rules::mounts::has_left;
use waybill_store::mounts::{self, Directory};
use waybill_store::{Pool, StoreError};

/// How long the recorder leaves a directory alone that it could not open.
const RETRY_AFTER: Duration = Duration::from_mins(5);

/// Opens a session like [`Session::open`], unless the destination's directory has left its mount.
pub async fn open_mounted(pool: &Pool, destination: Uuid, account: &Account) -> Result<Session, ConnectError> {
    check_mount(pool, destination, account, Session::open(account, &SessionLimits::default()).await).await
}

/// Returns the result of opening a session, unless the destination's directory has left its mount.
pub(crate) async fn check_mount(
    pool: &Pool,
    destination: Uuid,
    account: &Account,
    opened: Result<Session, ConnectError>,
) -> Result<Session, ConnectError> {
    let is_unreachable = opened.as_ref().is_err_and(|error| !error.needs_attention());
    let Some(path) = account.local_directory().filter(|_| !is_unreachable) else { return opened };
    let (machine, path) = (machine(), path.display().to_string());
    let directory = Directory { destination, machine: &machine, path: &path };
    let unreachable = |why: String| ConnectError::Unreachable { server: path.clone(), why };
    let recorded = mounts::find(pool, directory).await;
    let recorded = recorded.map_err(|error| unreachable(format!("its mount could not be looked up: {error}")))?;
    let current = opened.as_ref().ok().and_then(Session::mount_point);

    if let Some(recorded) = &recorded {
        let point = Path::new(&recorded.mount_point);
        let is_gone = if let (Ok(session), Some(current)) = (&opened, current) {
            has_left(session.server().directory.as_ref(), point, current)
        } else {
            // A folder inside a share disappears with it. That needs nobody, unlike a folder that was removed.
            let found = mount_point_at(point, SessionLimits::default().connect).await;
            found.is_ok_and(|current| has_left(point, point, &current))
        };
        if is_gone {
            if !recorded.is_missing {
                warn_if_failed(destination, mounts::mark_missing(pool, directory).await);
            }
            return Err(unreachable(format!(
                "{} {NOT_MOUNTED} on {machine}. Mount it, and jobs continue by themselves. If the folder has moved \
                 for good, run `waybill partner resume` with --anyway",
                recorded.mount_point
            )));
        }
    }
    if let Some(current) = current.map(Path::to_string_lossy)
        && recorded.map_or(current != "/", |recorded| recorded.is_missing || recorded.mount_point != current)
    {
        let saved = mounts::record(pool, directory, &current).await;
        if saved.is_ok() {
            tracing::info!(%destination, mount_point = %current, "recorded the mount of the directory");
        }
        warn_if_failed(destination, saved);
    }
    opened
}

/// The next session tries again, and this one has its answer already.
fn warn_if_failed(destination: Uuid, saved: Result<(), StoreError>) {
    if let Err(error) = saved {
        tracing::warn!(%destination, %error, "could not record the mount of the directory");
    }
}

fn machine() -> String {
    std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default().trim().to_owned()
}

/// Checks the mounts of a worker's sessions against the database.
pub struct RecordedMounts(pub Pool);

impl MountCheck for RecordedMounts {
    fn check<'a>(
        &'a self,
        destination: Uuid,
        account: &'a Account,
        opened: Result<Session, ConnectError>,
    ) -> BoxFuture<'a, Result<Session, ConnectError>> {
        Box::pin(check_mount(&self.0, destination, account, opened))
    }
}

/// Opens each directory that the host serves once, so that its mount is known before the first delivery.
pub struct MountRecorder {
    pool: Pool,
    registry: Registry,
    stop: CancellationToken,
    /// For each destination and path that was tried: when it last failed, unless it was opened.
    tried: Mutex<HashMap<(Uuid, PathBuf), Option<Instant>>>,
}

impl MountRecorder {
    pub fn new(pool: Pool, registry: Registry, stop: CancellationToken) -> Self {
        Self { pool, registry, stop, tried: Mutex::default() }
    }

    /// A directory that cannot be opened is reported by the jobs that need it.
    pub async fn run_once(&self) -> Result<(), Infallible> {
        let mut tried = self.tried.lock().await;
        for served in self.registry.destinations().into_iter().filter_map(|id| self.registry.find(id)) {
            let (id, account) = (served.destination.id, served.destination.account());
            let Some(key) = account.local_directory().map(|path| (id, path)) else { continue };
            if tried.get(&key).is_some_and(|failed| failed.is_none_or(|at| at.elapsed() < RETRY_AFTER)) {
                continue;
            }
            let Some(opened) = self.stop.run_until_cancelled(open_mounted(&self.pool, id, &account)).await else {
                break;
            };
            if let Ok(session) = &opened {
                session.close().await;
            }
            tried.insert(key, opened.is_err().then(Instant::now));
        }
        Ok(())
    }
}
