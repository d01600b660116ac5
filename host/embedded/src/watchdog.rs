//! Stops a child process when this process ends, even by an abort or SIGKILL.
//!
//! No destructor runs then, but the kernel still closes the process's pipes. A small shell reads such a pipe, and
//! signals the child if it closes without input. Linux's parent-death signal is unsuitable: it follows the thread that
//! started the child, and cannot be revoked for a server that is to keep running.

use std::io::{self, Write as _};
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command, Stdio};

use rustix::process::Signal;

/// Watches over one child. Dropping it ends the watch and leaves the child alone.
#[derive(Debug)]
pub struct Watchdog {
    shell: Child,
}

impl Watchdog {
    /// Has `signal` sent to the process `pid` if this process ends while the watchdog exists.
    pub fn start(pid: u32, signal: Signal) -> io::Result<Self> {
        let shell = Command::new("/bin/sh")
            .args(["-c", r#"read -r released || kill "-$1" "$2""#, "waybill-watchdog"])
            .args([signal.as_raw().to_string(), pid.to_string()])
            // A signal to this program's whole group must not end the watchdog with it.
            .process_group(0)
            .current_dir("/")
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()?;
        Ok(Self { shell })
    }
}

impl Drop for Watchdog {
    fn drop(&mut self) {
        let released = self.shell.stdin.take().map_or(Ok(()), |mut pipe| pipe.write_all(b"\n"));
        if let Err(error) = self.shell.wait().and(released) {
            tracing::debug!(%error, "a watchdog had ended before it was released");
        }
    }
}
