//! Runs each language's build tools. It shows a line for the current step, and a tool's output only if that tool fails.

use std::io::IsTerminal as _;
use std::os::unix::process::ExitStatusExt as _;
use std::process::Stdio;
use std::time::Duration;

use anyhow::Context as _;
use indicatif::{ProgressBar, ProgressStyle};
use tokio::process::Command;

use crate::cli::output::Output;

/// How many of its last lines are shown when a tool fails to install something.
const LINES: usize = 60;

/// The processor time after which a compiler is ended. An ordinary build needs a tenth of it.
const COMPILER_SECONDS: u32 = 300;
/// The signal that ends a process at that limit.
const SIGXCPU: i32 = 24;

/// Why a part was not built.
#[derive(Debug)]
pub(super) enum BuildFault {
    /// The sources are wrong. `what` names the step, and `said` is the tool's output.
    Sources { what: String, said: String },
    /// A tool is missing, or could not be installed or run.
    Tools(anyhow::Error),
}

impl From<anyhow::Error> for BuildFault {
    fn from(error: anyhow::Error) -> Self {
        Self::Tools(error)
    }
}

/// Shows the progress of a build.
pub(super) struct Steps {
    bar: ProgressBar,
    output: Output,
    /// Set if there is no terminal to animate, as in a build server's log. Each step then gets a line.
    lines: Option<Output>,
}

impl Steps {
    pub fn new(output: Output) -> Self {
        // Drawn on standard error, and only on a terminal.
        let bar = if output.is_json() { ProgressBar::hidden() } else { ProgressBar::new_spinner() };
        if let Ok(style) = ProgressStyle::with_template("{spinner} {msg} ({elapsed})") {
            bar.set_style(style);
        }
        let lines = (!output.is_json() && !std::io::stderr().is_terminal()).then_some(output);
        Self { bar, output, lines }
    }

    pub fn begin(&self, what: &str) {
        self.bar.reset_elapsed();
        self.bar.set_message(what.to_owned());
        self.bar.enable_steady_tick(Duration::from_millis(120));
        if let Some(output) = self.lines {
            output.notice(what);
        }
    }

    pub fn warn(&self, what: &str) {
        self.bar.suspend(|| self.output.notice(&format!("warning: {what}")));
    }

    pub fn end(&self) {
        self.bar.finish_and_clear();
    }

    /// Runs a tool to its end. Returns its output if it failed, and `None` if it succeeded.
    pub async fn run(&self, what: &str, command: &mut Command) -> anyhow::Result<Option<String>> {
        self.begin(what);
        let program = command.as_std().get_program().to_string_lossy().into_owned();
        let done = command
            .stdin(Stdio::null())
            .kill_on_drop(true)
            .output()
            .await
            .with_context(|| format!("{program} cannot be run"))?;
        if done.status.success() {
            return Ok(None);
        }
        let said = [done.stdout, done.stderr].map(|bytes| String::from_utf8_lossy(&bytes).into_owned()).concat();
        if done.status.signal() == Some(SIGXCPU) || said.contains("killed by signal: SIGXCPU") {
            return Ok(Some(format!(
                "The build was still computing after {COMPILER_SECONDS} s. It runs the top level of each module, so look for an endless loop there, or remove imports until you find the package that never finishes loading."
            )));
        }
        let lines: Vec<&str> = said.lines().filter(|line| !line.trim().is_empty()).collect();
        Ok(Some(lines.join("\n")))
    }
}

/// The command for a compiler that runs the plugin's own code, which may never end. The limit also holds for its children.
pub(super) fn limited(program: impl AsRef<std::ffi::OsStr>) -> Command {
    let mut shell = Command::new("/bin/sh");
    let script = format!("ulimit -c 0; ulimit -S -t {COMPILER_SECONDS} 2>/dev/null; exec \"$0\" \"$@\"");
    shell.arg("-c").arg(script).arg(program);
    shell
}

/// The last lines of a tool's output.
pub(super) fn end_of(said: &str) -> String {
    let lines: Vec<&str> = said.lines().collect();
    lines.get(lines.len().saturating_sub(LINES)..).unwrap_or_default().join("\n")
}

/// True if the program exists and succeeds with these arguments.
pub(super) async fn answers(program: &str, arguments: &[&str]) -> bool {
    says(program, arguments).await.is_some()
}

/// What the program prints, without white space around it; `None` if it is not there, or fails.
pub(super) async fn says(program: &str, arguments: &[&str]) -> Option<String> {
    let done = Command::new(program).args(arguments).stdin(Stdio::null()).kill_on_drop(true).output().await.ok()?;
    done.status.success().then(|| String::from_utf8_lossy(&done.stdout).trim().to_owned())
}
