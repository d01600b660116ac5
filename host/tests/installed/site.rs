//! An empty directory in which the program is run by a shell.

use std::fs::{self, File};
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use anyhow::Context as _;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use waybill_tests::{Database, Sshd, wait};

/// All that is on the PATH beside the program.
const TOOLS: [&str; 13] =
    ["cat", "curl", "cp", "mkdir", "mv", "rm", "sed", "script", "psql", "pg_dump", "sftp", "ssh", "ssh-keygen"];

/// Options of `partner add` for two rows from the site's own database.
pub const ROWS: &str =
    r#"--from-env DB --all-rows --sql "SELECT * FROM (VALUES (1, 'Ann'), (2, 'Jürg')) t (id, name)""#;
/// Those rows as the built-in builder writes them.
pub const CSV: &str = "id,name\r\n1,Ann\r\n2,Jürg\r\n";

pub struct Site {
    directory: tempfile::TempDir,
    pub environment: Vec<(&'static str, String)>,
}

/// How a script ended.
pub struct Ran {
    pub code: Option<i32>,
    pub stdout: String,
    /// Both its outputs.
    pub said: String,
}

/// A process in the background. It is killed when this is dropped.
pub struct Running {
    child: Child,
    log: PathBuf,
}

impl Site {
    pub fn new() -> anyhow::Result<Self> {
        let site = Self { directory: tempfile::tempdir()?, environment: Vec::new() };
        // Under root a private PostgreSQL has an account of its own, which must get there.
        fs::set_permissions(site.path(""), fs::Permissions::from_mode(0o755))?;
        fs::create_dir(site.path("bin"))?;
        symlink(env!("CARGO_BIN_EXE_waybill"), site.path("bin/waybill"))?;
        for tool in TOOLS {
            symlink(Path::new("/usr/bin").join(tool), site.path("bin").join(tool))?;
        }
        Ok(site)
    }

    /// A site whose operator has set up this database, which `$DB` names too.
    pub fn on(database: &Database) -> anyhow::Result<Self> {
        let mut site = Self::new()?;
        site.environment = vec![
            ("WAYBILL_DATABASE_URL", database.url()),
            ("DB", database.url()),
            ("WAYBILL_AS", "rosa".to_owned()),
            ("WAYBILL_PLUGIN_CACHE", repository().join("target/cache/waybill/compiled").display().to_string()),
        ];
        Ok(site)
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    pub fn read(&self, name: &str) -> anyhow::Result<String> {
        fs::read_to_string(self.path(name)).with_context(|| name.to_owned())
    }

    fn shell(&self, script: &str) -> Command {
        let mut shell = Command::new("/bin/bash");
        shell.args(["-euc", script]).current_dir(self.path("")).stdin(Stdio::null());
        shell.env_clear().env("PATH", self.path("bin")).env("HOME", self.path("")).envs(self.environment.clone());
        shell
    }

    pub fn run(&self, script: &str) -> Ran {
        let output = self.shell(script).output().unwrap();
        let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
        Ran { code: output.status.code(), said: format!("{stdout}{}", String::from_utf8_lossy(&output.stderr)), stdout }
    }

    /// Runs a script that must succeed.
    #[track_caller]
    pub fn ok(&self, script: &str) -> Ran {
        self.run(script).says(0, &[])
    }

    /// Starts a script whose last command begins with `exec`.
    pub fn start(&self, script: &str) -> anyhow::Result<Running> {
        let log = self.path(&format!("{}.log", uuid::Uuid::new_v4()));
        let file = File::create(&log)?;
        Ok(Running { child: self.shell(script).stdout(file.try_clone()?).stderr(file).spawn()?, log })
    }

    /// Starts a host, and waits until it serves these bundles.
    pub async fn serve(&self, bundles: &[&str]) -> anyhow::Result<Running> {
        let host = self.start("exec waybill serve")?;
        for bundle in bundles {
            host.logs(&format!("the bundle is served bundle=\"{bundle}\"")).await?;
        }
        Ok(host)
    }
}

impl Ran {
    /// Checks the exit code, and that all of these were said.
    #[track_caller]
    pub fn says(self, code: i32, parts: &[&str]) -> Self {
        assert_eq!(self.code, Some(code), "{}", self.said);
        for part in parts {
            assert!(self.said.contains(part), "{part:?} is not in: {}", self.said);
        }
        self
    }

    #[track_caller]
    pub fn json(&self) -> Value {
        serde_json::from_str(&self.stdout).expect(&self.said)
    }
}

impl Running {
    pub fn log(&self) -> String {
        fs::read_to_string(&self.log).unwrap()
    }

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

impl Drop for Running {
    fn drop(&mut self) {
        self.child.kill().and_then(|()| self.child.wait()).unwrap();
    }
}

/// Options of `partner add` for the login's own directory on this server, without its host key.
pub fn login(server: &Sshd) -> String {
    format!("--to sftp://{}@127.0.0.1:{} --key-file {}", server.user(), server.port(), server.client_key().display())
}

pub fn repository() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}
