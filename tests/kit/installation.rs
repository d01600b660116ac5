//! [`Installation`]: the program as a user has it, run from a shell in an empty directory.
#![allow(clippy::unwrap_used, reason = "a panic is the failed test")]

use std::fs;
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::Context as _;

use crate::in_process_host::compiled;
use crate::{CommandOutput, Database, Process, Sshd, program, programs};

/// The only tools on the PATH besides the program.
const TOOLS: [&str; 13] =
    ["cat", "curl", "cp", "mkdir", "mv", "rm", "sed", "script", "psql", "pg_dump", "sftp", "ssh", "ssh-keygen"];

/// Options of `partner add` for two rows from the installation's own database.
pub const ROWS: &str =
    r#"--from-env DB --all-rows --sql "SELECT * FROM (VALUES (1, 'Ann'), (2, 'Jürg')) t (id, name)""#;
/// Those rows as the built-in builder writes them.
pub const CSV: &str = "id,name\r\n1,Ann\r\n2,Jürg\r\n";

/// A temporary directory in which Bash scripts run, with only the program and a few tools on the PATH.
/// A script that needs more finds them in `$PROGRAMS`.
pub struct Installation {
    directory: tempfile::TempDir,
    pub environment: Vec<(&'static str, String)>,
}

impl Installation {
    pub fn new() -> anyhow::Result<Self> {
        let installation = Self { directory: tempfile::tempdir()?, environment: Vec::new() };
        // Under root, a private PostgreSQL runs under another account, which must be able to enter this directory.
        fs::set_permissions(installation.path(""), fs::Permissions::from_mode(0o755))?;
        fs::create_dir(installation.path("bin"))?;
        symlink(program::path(), installation.path("bin/waybill"))?;
        for tool in TOOLS {
            symlink(location(tool), installation.path("bin").join(tool))?;
        }
        // Otherwise each `partner add` would compile the built-in plugins again.
        fs::DirBuilder::new().recursive(true).mode(0o700).create(compiled())?;
        fs::create_dir_all(installation.path(".cache/waybill"))?;
        symlink(compiled(), installation.path(".cache/waybill/compiled"))?;
        Ok(installation)
    }

    /// An installation that uses this database. Scripts find its URL in `$DB`.
    pub fn on(database: &Database) -> anyhow::Result<Self> {
        let mut installation = Self::new()?;
        installation.environment = vec![
            ("WAYBILL_DATABASE_URL", database.url()),
            ("DB", database.url()),
            ("WAYBILL_AS", "rosa".to_owned()),
            ("WAYBILL_PLUGIN_CACHE", compiled().display().to_string()),
        ];
        Ok(installation)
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
        shell.env_clear().env("PATH", self.path("bin")).env("HOME", self.path(""));
        shell.env("PROGRAMS", programs()).envs(self.environment.clone());
        shell
    }

    pub fn run(&self, script: &str) -> CommandOutput {
        self.shell(script).output().unwrap().into()
    }

    /// Runs a script that must succeed.
    #[track_caller]
    pub fn ok(&self, script: &str) -> CommandOutput {
        self.run(script).says(0, &[])
    }

    /// Returns the schema and the grants of the database at this URL, which is given as a word of the shell.
    pub fn schema(&self, url: &str) -> String {
        // These lines have a random key.
        self.ok(&format!(r"schema=$(pg_dump --schema-only {url}); sed -E '/^\\(un)?restrict /d' <<<$schema")).stdout
    }

    #[track_caller]
    pub fn has_same_schema(&self, url: &str, as_url: &str) {
        let (one, other) = (self.schema(url), self.schema(as_url));
        assert!(one.contains("CREATE FUNCTION"));
        assert_eq!(one.lines().zip(other.lines()).find(|(one, other)| one != other), None, "{url}");
        assert_eq!(one.len(), other.len(), "{url}");
    }

    /// Starts a script whose last command begins with `exec`.
    pub fn start(&self, script: &str) -> anyhow::Result<Process> {
        Process::start(&mut self.shell(script), self.path(&format!("{}.log", uuid::Uuid::new_v4())))
    }

    /// Starts a host, and waits until it serves these bundles.
    pub async fn serve(&self, bundles: &[&str]) -> anyhow::Result<Process> {
        let host = self.start("exec waybill serve")?;
        for bundle in bundles {
            host.logs(&format!("the bundle is served bundle=\"{bundle}\"")).await?;
        }
        Ok(host)
    }
}

/// Debian's `/usr/bin/psql` is a Perl script that starts the newest psql, and takes four times as long as psql itself.
/// A server that `TEST_POSTGRES` names brings its own clients, because an older `pg_dump` refuses it.
fn location(tool: &str) -> PathBuf {
    let versions = fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten();
    let newest = versions.map(|version| version.path().join("bin").join(tool)).filter(|path| path.exists()).max();
    #[expect(clippy::disallowed_methods, reason = "the variable chooses the server that is tested")]
    let chosen = std::env::var_os("TEST_POSTGRES").map(|programs| Path::new(&programs).join(tool));
    chosen.filter(|path| path.exists()).or(newest).unwrap_or_else(|| Path::new(&programs()).join(tool))
}

/// Options of `partner add` for the account's own directory on this server, without its host key.
pub fn login(server: &Sshd) -> String {
    format!("--to sftp://{}@127.0.0.1:{} --key-file {}", server.user(), server.port(), server.client_key().display())
}
