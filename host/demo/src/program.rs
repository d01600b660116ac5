//! Runs the `waybill` program as an operator would: single commands, and a worker in a process that can be killed.

use std::fs;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use rustix::process::Signal;
use serde::de::DeserializeOwned;
use tokio::process::{Child, Command};
use waybill_embedded::process;
use waybill_embedded::watchdog::Watchdog;

use crate::customers::Tenant;

/// Who creates, cancels and replaces the demo's jobs.
const OPERATOR: &str = "demo@waybill.example";
/// Who issues tokens. An approval with a token from the job's own author would be marked.
pub const ADMIN: &str = "setup@waybill.example";

/// This program, with the demo's configuration.
pub struct Program {
    pub config_file: PathBuf,
}

impl Program {
    /// Runs `waybill job` with these arguments, and returns the JSON that it prints.
    pub async fn job<T: DeserializeOwned>(&self, tenant: Tenant, arguments: &[&str]) -> anyhow::Result<T> {
        self.run(&[&["job"], arguments, &["--tenant", tenant.name, "--as", OPERATOR]].concat(), None).await
    }

    /// Runs a command, and returns the JSON that it prints. With a host's address and a token, it works over the API.
    pub async fn run<T: DeserializeOwned>(&self, arguments: &[&str], api: Option<(&str, &str)>) -> anyhow::Result<T> {
        let mut command = self.command()?;
        command.args(arguments).arg("--json");
        if let Some((server, token)) = api {
            command.env("WAYBILL_SERVER", server).env("WAYBILL_TOKEN", token);
        }
        let output = command.output().await.context("a command could not be run")?;
        let (stdout, stderr) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
        let failure = || format!("`waybill {}` printed: {stdout}{stderr}", arguments.join(" "));
        ensure!(output.status.success(), failure());
        serde_json::from_str(&stdout).with_context(failure)
    }

    /// Starts `waybill serve --roles worker`. All workers write to one log, next to the configuration.
    pub fn start_worker(&self) -> anyhow::Result<WorkerProcess> {
        let log = self.config_file.with_file_name("workers.log");
        let file = fs::File::options().create(true).append(true).open(&log)?;
        let mut command = self.command()?;
        command.args(["serve", "--roles", "worker"]).stdout(file.try_clone()?).stderr(file);
        let child = command.spawn().context("a worker could not be started")?;
        let pid = child.id().context("a worker exited right after it started")?;
        let watchdog = Watchdog::start(pid, Signal::KILL).context("a worker's watchdog could not be started")?;
        Ok(WorkerProcess { child, pid, log, _watchdog: watchdog })
    }

    fn command(&self) -> anyhow::Result<Command> {
        let mut command = Command::new(std::env::current_exe().context("this program's file cannot be found")?);
        // The user's environment may name a real database or server, which the demo must never touch.
        command.env_clear().arg("--config").arg(&self.config_file);
        // In a process group of its own, it gets no Ctrl-C from the terminal. The demo ends it in the right order.
        command.process_group(0).stdin(Stdio::null()).kill_on_drop(true);
        Ok(command)
    }
}

/// A running worker. It is killed when this is dropped, and by a watchdog if the demo itself is killed.
pub struct WorkerProcess {
    child: Child,
    pub pid: u32,
    log: PathBuf,
    _watchdog: Watchdog,
}

impl WorkerProcess {
    pub fn has_ended(&self) -> bool {
        !process::exists(self.pid) || process::is_zombie(self.pid)
    }

    pub fn last_log_lines(&self) -> String {
        process::last_lines(&self.log)
    }

    /// Sends SIGKILL, and waits until the process is gone.
    pub async fn kill(mut self) -> anyhow::Result<()> {
        self.child.kill().await.context("the worker could not be killed")
    }

    /// Sends SIGTERM, and kills the process if it has not ended within `limit`.
    pub async fn stop(mut self, limit: Duration) -> anyhow::Result<()> {
        process::signal(self.pid, Signal::TERM).context("the worker could not be stopped")?;
        if tokio::time::timeout(limit, self.child.wait()).await.is_err() {
            self.kill().await?;
        }
        Ok(())
    }
}
