//! Checks what the host has recorded against two sources that do not depend on the host.
//!
//! One is the partners' servers: their files as OpenSSH's own client fetches them, and their logs. The other is PostgreSQL,
//! which computes from the customers' data what each file must be.

use std::collections::BTreeMap;
use std::path::Path;
use std::{fs, io};

use anyhow::Context as _;
use serde::Serialize;
use sha2::{Digest as _, Sha256};
use uuid::Uuid;
use waybill_operations::text::words;
use waybill_rules::job::model::Job;

use crate::installation::Installation;
use crate::jobs::{Case, DemoJob};
use crate::partners::PartnerSite;
use crate::scenes::FOREIGN_FILE;

/// What the checks found. The serialized names are keys of `waybill demo --json`.
#[derive(Debug, Default, Serialize)]
pub struct Findings {
    pub jobs: Vec<JobFinding>,
    pub files_at_partners: usize,
    /// How many of those files are temporary files of the killed worker.
    #[serde(rename = "left")]
    pub temporary_files: usize,
    #[serde(rename = "statements")]
    pub checks: usize,
    /// A sentence for each check that failed.
    #[serde(rename = "wrong")]
    pub failures: Vec<String>,
}

/// What the checks found for one job.
#[derive(Debug, Default, Serialize)]
pub struct JobFinding {
    #[serde(rename = "job")]
    pub key: &'static str,
    pub id: Uuid,
    pub case: &'static str,
    pub state: String,
    pub attempts: i32,
    /// The file under the job's final name, if the job delivered it or found the name occupied.
    pub file: Option<String>,
    pub bytes: Option<usize>,
    pub rows: Option<u64>,
    pub sha256: Option<String>,
    pub evidence: String,
}

/// What one partner's server has.
struct ServerContents {
    log: String,
    /// The files, by path, that no job has accounted for yet.
    files: BTreeMap<String, Vec<u8>>,
}

/// Checks every job, and that the partners have no other files. The fetched files stay in `copies`.
pub async fn check(demo: &Installation, jobs: &[DemoJob], copies: &Path) -> anyhow::Result<Findings> {
    let mut findings = Findings::default();
    for site in PartnerSite::ALL {
        let jobs: Vec<_> = jobs.iter().filter(|job| job.site == site).collect();
        let mut server = ServerContents::fetch(demo, site, &copies.join(site.name())).await?;
        findings.files_at_partners += server.files.len();
        for job in jobs {
            findings.check_job(demo, job, &mut server).await?;
        }
        // Harbor has a schedule, which may deliver a file of its own while the demo runs.
        if site != PartnerSite::Harbor {
            let others = server.files.keys();
            findings.expect(server.files.is_empty(), format!("{} has unexpected files: {others:?}", site.name()));
        }
    }
    Ok(findings)
}

impl Findings {
    fn expect(&mut self, holds: bool, failure: String) {
        self.checks += 1;
        if !holds {
            self.failures.push(failure);
        }
    }

    async fn check_job(
        &mut self,
        demo: &Installation,
        job: &DemoJob,
        server: &mut ServerContents,
    ) -> anyhow::Result<()> {
        let (record, failures_before) = (demo.read(job).await?, self.failures.len());
        let (key, wanted) = (job.key, job.case.final_state());
        let state = words::state(record.status, record.failure_reason);
        self.expect(state == wanted, format!("the job {key} is {state}, not {wanted}"));

        let (id, case, attempts) = (record.id, job.case.description(), record.attempt_count);
        let mut finding = JobFinding { key, id, case, state, attempts, ..JobFinding::default() };
        if job.case.is_delivered() {
            self.check_delivered(demo, job, &record, server, &mut finding).await?;
        } else {
            self.check_not_delivered(job, &record, server, &mut finding);
        }
        if let Some(attempt) = record.attempt.filter(|_| job.case.loses_worker()) {
            let temporary = server.files.remove(&format!("{}/inbox/.{attempt}.part", job.tenant.name));
            self.temporary_files += usize::from(temporary.is_some());
        }
        if self.failures.len() > failures_before {
            "CHECK FAILED: see below".clone_into(&mut finding.evidence);
        }
        self.jobs.push(finding);
        Ok(())
    }

    async fn check_delivered(
        &mut self,
        demo: &Installation,
        job: &DemoJob,
        record: &Job,
        server: &mut ServerContents,
        finding: &mut JobFinding,
    ) -> anyhow::Result<()> {
        let path = job.final_path(record);
        let publishes = server.publishes(&path).count();
        self.expect(publishes == 1, format!("the partner's log shows that {path} was published {publishes} times"));
        let content = server.files.remove(&path);
        self.expect(content.is_some(), format!("the partner does not have {path}"));
        let Some(content) = content else { return Ok(()) };

        let sha256 = finding.note_file(&path, &content);
        let is_authorized = record.expected.as_ref().is_some_and(|file| file.sha256.to_string() == sha256);
        self.expect(is_authorized, format!("{path} does not match its recorded checksum"));

        let script = job.site.file_script().context("the demo cannot compute this partner's files")?;
        let country = record.scope.get("country").and_then(|country| country.as_str()).unwrap_or_default();
        let computed = demo.customers.compute_file(script, job.tenant, country).await?;
        self.expect(computed.sha256 == sha256, format!("{path} does not match the source data"));

        if let Some((auxiliary, agreed)) = job.site.auxiliary_file(&path, &sha256) {
            let found = server.files.remove(&auxiliary);
            self.expect(found == Some(agreed.into_bytes()), format!("{auxiliary} is missing or has the wrong content"));
        }
        finding.rows = Some(computed.rows);
        finding.evidence = format!("{sha256:.12}…  {} rows", computed.rows);
        Ok(())
    }

    fn check_not_delivered(
        &mut self,
        job: &DemoJob,
        record: &Job,
        server: &mut ServerContents,
        finding: &mut JobFinding,
    ) {
        let path = job.final_path(record);
        // A replacement publishes the same final name, from a temporary name with the id of its own attempt.
        let is_own = |line: &str| {
            job.case != Case::KilledBeforePublish || record.attempt.is_none_or(|id| line.contains(&id.to_string()))
        };
        self.expect(!server.publishes(&path).any(is_own), format!("the partner's log shows that {path} was published"));
        self.expect(record.publish_intended_at.is_none(), format!("the job {} was authorized to publish", job.key));
        finding.evidence = String::from("never published");

        if job.case == Case::NameOccupied {
            let content = server.files.remove(&path).unwrap_or_default();
            self.expect(content == FOREIGN_FILE, format!("the existing file {path} was changed"));
            finding.note_file(&path, &content);
            finding.evidence.push_str("; the existing file is unchanged");
        }
    }
}

impl JobFinding {
    /// Notes the file under the job's final name, and returns its SHA-256.
    fn note_file(&mut self, path: &str, content: &[u8]) -> String {
        let sha256 = data_encoding::HEXLOWER.encode(&Sha256::digest(content));
        self.file = path.split_once('/').map(|(_tenant, final_name)| final_name.to_owned());
        self.bytes = Some(content.len());
        self.sha256 = Some(sha256.clone());
        sha256
    }
}

impl ServerContents {
    async fn fetch(demo: &Installation, site: PartnerSite, copy: &Path) -> anyhow::Result<Self> {
        let server = demo.servers.at(site);
        server.mirror(&["."], copy).await?;
        let mut contents = Self { log: server.operations()?, files: BTreeMap::new() };
        contents.read_files(copy, "").with_context(|| format!("{} cannot be read", copy.display()))?;
        Ok(contents)
    }

    fn read_files(&mut self, directory: &Path, prefix: &str) -> io::Result<()> {
        for entry in fs::read_dir(directory)? {
            let entry = entry?;
            let name = format!("{prefix}{}", entry.file_name().display());
            if entry.file_type()?.is_dir() {
                self.read_files(&entry.path(), &format!("{name}/"))?;
            } else {
                self.files.insert(name, fs::read(entry.path())?);
            }
        }
        Ok(())
    }

    /// The requests in the server's log that could have given a file this path.
    fn publishes(&self, path: &str) -> impl Iterator<Item = &str> {
        let target = format!("/{path}\"");
        let is_publish =
            |line: &str| ["hardlink ", "rename ", "posix-rename "].iter().any(|verb| line.starts_with(verb));
        self.log.lines().filter(move |line| is_publish(line) && line.contains(&target))
    }
}
