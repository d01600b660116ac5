//! Works with systemd: reports readiness, gives log lines their priorities, and finds the paths that the service's unit
//! hides. Without systemd, none of this has any effect.

use std::fs::{File, Metadata};
use std::io;
use std::os::fd::AsFd as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use rustix::fs::{Access, access};
use rustix::io::Errno;
use tracing::Level;

/// The directories that `ProtectHome=yes` replaces with one that nobody can enter.
const HOMES: [&str; 3] = ["/home", "/root", "/run/user"];

/// A child process inherits the variable even if its standard error goes elsewhere, so the stream itself is compared.
static LOGS_TO_JOURNAL: LazyLock<bool> = LazyLock::new(|| {
    let stream = || File::from(io::stderr().as_fd().try_clone_to_owned()?).metadata();
    let has_id = |id: String| stream().is_ok_and(|stream: Metadata| id == format!("{}:{}", stream.dev(), stream.ino()));
    variable("JOURNAL_STREAM").is_some_and(has_id)
});

/// The root directory as the service sees it. `waybill-admin` names the service's process, and any other process sees
/// what it is restricted to itself.
static SERVICE_ROOT: LazyLock<PathBuf> =
    LazyLock::new(|| variable("WAYBILL_SERVICE_PID").map_or("/".into(), |pid| format!("/proc/{pid}/root").into()));

/// Tells systemd that the service has started.
pub fn report_ready() -> io::Result<()> {
    sd_notify::notify(&[sd_notify::NotifyState::Ready])
}

/// Begins each line of a text for standard error with its syslog priority, if standard error goes to the journal.
pub fn with_priority(level: Level, text: String) -> String {
    if !*LOGS_TO_JOURNAL {
        return text;
    }
    let priority = match level {
        Level::ERROR => "<3>",
        Level::WARN => "<4>",
        Level::INFO => "<6>",
        _ => "<7>",
    };
    text.split_inclusive('\n').flat_map(|line| [priority, line]).collect()
}

/// Opens a file that the service must be able to read too.
pub fn open_as_service(path: &Path) -> io::Result<File> {
    hidden(&SERVICE_ROOT, &resolved(path)).map_or_else(|| File::open(path), |why| Err(io::Error::other(why)))
}

/// Names the setting of the unit that keeps the service from writing to a directory, if there is one.
pub fn write_restriction(directory: &Path) -> Option<String> {
    let directory = resolved(directory);
    let is_read_only = |path: &Path| access(path, Access::WRITE_OK) == Err(Errno::ROFS);
    hidden(&SERVICE_ROOT, &directory).or_else(|| {
        (is_read_only(&below(&SERVICE_ROOT, &directory)) && !is_read_only(&directory)).then(|| {
            format!(
                "the service's systemd unit makes it read-only; add `ReadWritePaths={}` with `systemctl edit waybill`, \
                 and restart the service",
                directory.display()
            )
        })
    })
}

fn hidden(root: &Path, path: &Path) -> Option<String> {
    let home = HOMES.into_iter().find(|home| path.starts_with(home))?;
    let permissions = below(root, Path::new(home)).metadata().ok()?.mode() & 0o777;
    (permissions == 0).then(|| {
        format!(
            "the service's systemd unit hides {home}; use a path elsewhere, or add `ProtectHome=no` with \
             `systemctl edit waybill`, and restart the service"
        )
    })
}

#[expect(clippy::disallowed_methods, reason = "these variables describe the process, and are no configuration")]
fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok()
}

/// Follows links as far as this process can.
fn resolved(path: &Path) -> PathBuf {
    path.canonicalize().unwrap_or_else(|_| path.to_owned())
}

fn below(root: &Path, path: &Path) -> PathBuf {
    root.join(path.strip_prefix("/").unwrap_or(path))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::DirBuilderExt as _;

    use super::*;

    #[test]
    fn only_a_path_below_a_home_that_nobody_can_enter_is_hidden() {
        let root = tempfile::tempdir().unwrap();
        for (name, mode) in [("home", 0o000), ("root", 0o700), ("homework", 0o000)] {
            std::fs::DirBuilder::new().mode(mode).create(root.path().join(name)).unwrap();
        }
        let why = |path| hidden(root.path(), Path::new(path));
        assert!(why("/home/bob/inbox").unwrap().contains("ProtectHome=no"));
        assert_eq!(
            ["/root/key", "/homework/inbox", "/run/user/1/key", "/srv/inbox"].map(why),
            [None, None, None, None]
        );
    }
}
