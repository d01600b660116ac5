//! The tenants, and the customer database whose contacts the demo delivers.
//!
//! The demo reaches that database with `psql`, so that the checksums it computes there do not depend on the host's code.

use std::path::PathBuf;
use std::process::Stdio;

use anyhow::{Context as _, ensure};
use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;
use uuid::{Uuid, uuid};
use waybill_embedded::postgres::{Address, SUPERUSER};

pub const ALDER: Tenant = Tenant { name: "alder", id: uuid!("5f0c1a9e-0a1d-4f7e-8a51-a1de00000001"), contacts: 26_000 };
pub const BIRCH: Tenant = Tenant { name: "birch", id: uuid!("5f0c1a9e-0a1d-4f7e-8a51-b12c00000002"), contacts: 24_000 };
pub const TENANTS: [Tenant; 2] = [ALDER, BIRCH];

#[derive(Debug, Clone, Copy)]
pub struct Tenant {
    /// Also the name of the tenant's directory on each partner's server.
    pub name: &'static str,
    pub id: Uuid,
    pub contacts: u32,
}

/// The database `crm` of the private PostgreSQL.
pub struct CustomerDatabase {
    pub address: Address,
}

/// What a delivered file must be, according to PostgreSQL.
pub struct ComputedFile {
    pub rows: u64,
    pub sha256: String,
}

impl CustomerDatabase {
    /// The URL, with the database role that the destinations' queries use.
    pub fn url(&self) -> String {
        self.address.url("crm_reader", "crm")
    }

    /// Creates the database with the contacts of all tenants.
    pub async fn create(&self) -> anyhow::Result<()> {
        self.psql("postgres", "CREATE DATABASE crm;", &[]).await?;
        self.psql("crm", include_str!("crm.sql"), &[]).await?;
        for tenant in TENANTS {
            let variables = [format!("tenant={}", tenant.id), format!("contacts={}", tenant.contacts)];
            self.psql("crm", include_str!("contacts.sql"), &variables).await?;
        }
        self.psql("crm", "ANALYZE;", &[]).await?;
        Ok(())
    }

    pub async fn run(&self, script: &str) -> anyhow::Result<()> {
        self.psql("crm", script, &[]).await.map(drop)
    }

    /// Runs a script that builds a partner's file in SQL, and selects its rows and its SHA-256.
    pub async fn compute_file(&self, script: &str, tenant: Tenant, country: &str) -> anyhow::Result<ComputedFile> {
        let variables = [format!("tenant={}", tenant.id), format!("country={country}")];
        let printed = self.psql("crm", script, &variables).await?;
        let (rows, sha256) = printed.trim().split_once('|').with_context(|| format!("psql printed {printed:?}"))?;
        Ok(ComputedFile { rows: rows.parse()?, sha256: sha256.to_owned() })
    }

    /// Runs a script and returns what it printed. Each variable is written `name=value`.
    async fn psql(&self, database: &str, script: &str, variables: &[String]) -> anyhow::Result<String> {
        let mut child = Command::new(psql_program())
            .args(["--no-psqlrc", "--quiet", "--no-align", "--tuples-only", "--set=ON_ERROR_STOP=1", "--file=-"])
            .args(variables.iter().map(|variable| format!("--set={variable}")))
            .arg(self.address.url(SUPERUSER, database))
            .env_remove("PGOPTIONS")
            .env_remove("PGSERVICE")
            .env("PGCLIENTENCODING", "UTF8")
            .current_dir("/")
            .process_group(0)
            .kill_on_drop(true)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .context("psql could not be run; install it (Debian, Ubuntu: `apt-get install postgresql-client`)")?;
        if let Some(mut stdin) = child.stdin.take() {
            // The write fails if psql stops at an error, and then psql's own message says more.
            let _ = stdin.write_all(script.as_bytes()).await;
        }
        let output = child.wait_with_output().await.context("the output of psql cannot be read")?;
        ensure!(output.status.success(), "psql refused a script: {}", String::from_utf8_lossy(&output.stderr).trim());
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }
}

/// Debian's newest `psql`, or else the one on the PATH.
fn psql_program() -> PathBuf {
    let versions = std::fs::read_dir("/usr/lib/postgresql").into_iter().flatten().filter_map(Result::ok);
    versions
        .filter_map(|entry| Some((entry.file_name().to_str()?.parse::<u32>().ok()?, entry.path().join("bin/psql"))))
        .filter(|(_, program)| program.is_file())
        .max()
        .map_or_else(|| "psql".into(), |(_, program)| program)
}
