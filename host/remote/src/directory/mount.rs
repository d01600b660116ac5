//! Finds the mount on which a directory is.

use std::io::{self, ErrorKind};
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::fs::{Mode, OFlags};
use rustix::io::Errno;
use waybill_rules::mounts::mount_point;

use super::limiter::DirectoryLimiter;

/// Returns where the file system of an open folder is mounted. Without `/proc`, everything counts as being on `/`.
pub(super) fn of_folder(folder: &OwnedFd) -> io::Result<PathBuf> {
    let read = |path: &str| match std::fs::read(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(String::new()),
        read => read.map(|bytes| String::from_utf8_lossy(&bytes).into_owned()),
    };
    let about = read(&format!("/proc/self/fdinfo/{}", folder.as_raw_fd()))?;
    let id = about.lines().find_map(|line| line.strip_prefix("mnt_id:")).unwrap_or_default();
    Ok(mount_point(&read("/proc/self/mountinfo")?, id.trim()))
}

/// Returns where the file system is mounted that holds this path, or that would hold it if it existed.
pub async fn mount_point_at(path: &Path, within: Duration) -> Result<PathBuf, String> {
    let (permit, path) = (DirectoryLimiter::of(path).acquire(within).await?, path.to_owned());
    let search = tokio::task::spawn_blocking(move || {
        let _permit = permit;
        // Opening a path as a directory makes an automounter mount it.
        let open = |folder| rustix::fs::open(folder, OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty());
        let nearest = path.ancestors().map(open).find(|opened| !matches!(opened, Err(Errno::NOENT | Errno::NODEV)));
        of_folder(&nearest.unwrap_or(Err(Errno::NOENT))?)
    });
    match tokio::time::timeout(within, search).await {
        Ok(Ok(found)) => found.map_err(|error| error.to_string()),
        Ok(Err(error)) => Err(error.to_string()),
        Err(_) => Err(format!("it did not answer within {} s", within.as_secs())),
    }
}
