//! The built `waybill` program: where it is, what a finished command printed, and processes in the background.
//!
//! Cargo builds the program only for the tests of its own package, so only `host/tests` may use this module.
#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a panic is the failed test")]

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::{Child, Command, Output};

use anyhow::Context as _;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use crate::wait;

/// The path of the program. Cargo puts it beside the folder `build`, which has the test binaries.
pub fn path() -> PathBuf {
    let test = std::env::current_exe().unwrap();
    test.ancestors().find(|folder| folder.ends_with("build")).unwrap().with_file_name("waybill")
}

/// The program with an empty environment.
pub fn command() -> Command {
    let mut command = Command::new(path());
    command.env_clear();
    command
}

/// The program as the operator rosa runs it on this database and for this tenant.
pub fn operator(database: &crate::Database, tenant: uuid::Uuid) -> Command {
    let mut command = command();
    command.env("WAYBILL_DATABASE_URL", database.url()).env("WAYBILL_TENANT", tenant.to_string());
    command.env("WAYBILL_AS", "rosa");
    command
}

/// The exit code and the output of a finished command.
#[derive(Debug, Clone)]
pub struct CommandOutput {
    /// `None` if a signal ended the command.
    pub code: Option<i32>,
    pub stdout: String,
    /// Standard output, followed by standard error.
    pub said: String,
}

impl From<Output> for CommandOutput {
    fn from(output: Output) -> Self {
        let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
        let said = format!("{stdout}{}", String::from_utf8_lossy(&output.stderr));
        Self { code: output.status.code(), stdout, said }
    }
}

impl CommandOutput {
    /// Checks the exit code, and that the output contains all of `parts`.
    #[track_caller]
    #[expect(clippy::return_self_not_must_use, reason = "most callers want only the check")]
    pub fn says(&self, code: i32, parts: &[&str]) -> Self {
        assert_eq!(self.code, Some(code), "{}", self.said);
        for part in parts {
            assert!(self.said.contains(part), "{part:?} is not in: {}", self.said);
        }
        self.clone()
    }

    /// Checks the exit code, and the code of the refusal. Every line counts, because a preview may come first.
    #[track_caller]
    #[expect(clippy::return_self_not_must_use, reason = "most callers want only the check")]
    pub fn refuses(&self, exit: i32, code: &str) -> Self {
        let has_code = match serde_json::from_str::<Value>(&self.stdout) {
            Ok(document) => document.get("outcome").is_some_and(|outcome| outcome == code),
            Err(_) => self.stdout.lines().any(|line| line.split_once(": ").is_some_and(|(first, _)| first == code)),
        };
        assert!(has_code, "the code is not {code}: {}", self.said);
        self.says(exit, &[])
    }

    /// Checks that the output contains none of `parts`.
    #[track_caller]
    pub fn omits(&self, parts: &[&str]) {
        for part in parts {
            assert!(!self.said.contains(part), "{part:?} is in: {}", self.said);
        }
    }

    /// Checks that the output has at most this many words, no code of a state or conclusion, and no id outside a command.
    #[track_caller]
    pub fn is_plain(&self, most_words: usize) {
        assert!(self.said.split_whitespace().count() <= most_words, "over {most_words} words: {}", self.said);
        self.omits(&["Failed/", "OutcomeUnknown", "NotDelivered", "BuildFailed", "never_sent", "SQLSTATE"]);
        let prose = self.said.lines().filter(|line| !line.starts_with("  waybill "));
        let mut words = prose.flat_map(|line| line.split(|one: char| !one.is_ascii_hexdigit() && one != '-'));
        assert!(!words.any(|word| word.len() == 36 && word.parse::<uuid::Uuid>().is_ok()), "{}", self.said);
    }

    /// Standard output as JSON.
    #[track_caller]
    pub fn json(&self) -> Value {
        serde_json::from_str(&self.stdout).expect(&self.said)
    }

    /// The whole output as JSON, which fails if the command printed anything else, even on standard error.
    pub fn only_json(&self) -> anyhow::Result<Value> {
        serde_json::from_str(&self.said).with_context(|| self.said.clone())
    }
}

/// A process in the background. It is killed when this is dropped.
pub struct Process {
    child: Child,
    log: PathBuf,
}

impl Process {
    /// Starts the command, with both of its outputs going to the file `log`.
    pub fn start(command: &mut Command, log: PathBuf) -> anyhow::Result<Self> {
        let file = File::create(&log)?;
        Ok(Self { child: command.stdout(file.try_clone()?).stderr(file).spawn()?, log })
    }

    pub fn log(&self) -> String {
        fs::read_to_string(&self.log).unwrap()
    }

    /// Waits until the log contains this text.
    pub async fn logs(&self, text: &str) -> anyhow::Result<()> {
        wait::until(text, async || Ok(self.log().contains(text).then_some(()))).await.with_context(|| self.log())
    }

    pub fn pid(&self) -> Pid {
        Pid::from_child(&self.child)
    }

    pub fn signal(&self, signal: Signal) {
        kill_process(self.pid(), signal).unwrap();
    }

    /// Fails if it has ended by itself.
    pub fn still_runs(&mut self) -> anyhow::Result<()> {
        self.child.try_wait()?.map_or(Ok(()), |status| Err(anyhow::anyhow!("{} ended: {status}", self.log.display())))
    }

    pub fn end_with(&mut self, signal: Signal) {
        self.signal(signal);
        self.child.wait().unwrap();
    }

    /// Ends it as a service manager does.
    pub fn stop(self) {
        self.signal(Signal::TERM);
        self.wait();
    }

    /// Waits for its successful end.
    pub fn wait(mut self) {
        assert!(self.child.wait().unwrap().success(), "{}", self.log());
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.child.kill().and_then(|()| self.child.wait()).unwrap();
    }
}
