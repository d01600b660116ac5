//! The report of a rehearsal, for people, scripts and tests.

use std::collections::BTreeMap;

use serde::Serialize;

use super::truth::Judged;

#[derive(Debug, Clone, Serialize)]
pub struct Report {
    /// The name of the bundle's directory.
    pub bundle: String,
    pub partner: String,
    pub revision: u32,
    pub passed: bool,
    pub seconds: f64,
    pub cases: Vec<CaseReport>,
}

#[derive(Debug, Clone, Serialize)]
pub struct CaseReport {
    pub name: String,
    pub passed: bool,
    pub seconds: f64,
    /// The final name, if the file could be built and named. For a set, that of its first file.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub final_name: Option<String>,
    /// The checks of the built file and the names.
    pub checks: Vec<Check>,
    /// A delivery under each fault.
    pub faults: Vec<FaultReport>,
    /// A delivery over each recorded session.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub sessions: Vec<SessionReport>,
    /// What the calls took, over all deliveries of the case.
    pub calls: Vec<CallReport>,
}

/// The result of one check.
#[derive(Debug, Clone, Serialize)]
pub struct Check {
    pub name: &'static str,
    pub passed: bool,
    pub says: String,
}

/// One delivery under one fault.
#[derive(Debug, Clone, Serialize)]
pub struct FaultReport {
    pub fault: String,
    pub words: String,
    /// Why the fault was skipped, if it was.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub excluded: Option<&'static str>,
    /// False if the request that triggers the fault was never made.
    pub occurred: bool,
    pub milliseconds: u64,
    /// The plugin's requests to the server, with their results.
    pub plugin_did: Vec<String>,
    pub concluded: String,
    pub because: String,
    /// What really happened, by the server's own log.
    pub truth: String,
    pub judged: Judged,
    /// What a later check of the server concluded, if the outcome was unknown.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub later: Option<LaterReport>,
    /// What the bundle did wrong. Empty if it passed.
    pub wrong: Vec<String>,
}

/// One delivery over a session with a real server, either replayed or just recorded.
#[derive(Debug, Clone, Serialize)]
pub struct SessionReport {
    pub session: String,
    /// The server's banner.
    pub server: String,
    pub requests: usize,
    pub milliseconds: u64,
    pub plugin_did: Vec<String>,
    pub concluded: String,
    pub because: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub later: Option<String>,
    /// The file in which the session was saved, if it was just recorded.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub written: Option<String>,
    /// The names that the recording left on the server.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub left: Vec<String>,
    /// What is wrong. Empty if it passed.
    pub wrong: Vec<String>,
}

/// The result of a later check of the server, for an unknown outcome.
#[derive(Debug, Clone, Serialize)]
pub struct LaterReport {
    pub concluded: String,
    pub because: String,
    pub judged: Judged,
    /// Whether the temporary file was removed to settle the outcome.
    pub removed_temporary: bool,
    /// If the outcome stays unknown, the contract terms that would together settle it. Empty if none would.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub would_settle: Vec<&'static str>,
}

/// The most time and memory that calls of one kind used, with the manifest's limits.
#[derive(Debug, Clone, Serialize)]
pub struct CallReport {
    pub call: &'static str,
    pub times: usize,
    pub milliseconds: u64,
    pub limit_milliseconds: u64,
    pub memory_bytes: u64,
    pub limit_memory_bytes: u64,
    /// Calls of the host's functions in the one call that made the most.
    pub host_calls: BTreeMap<&'static str, u64>,
}

impl Check {
    pub(super) const fn good(name: &'static str, says: String) -> Self {
        Self { name, passed: true, says }
    }

    /// Something that the author should look at, and that fails nothing.
    pub(super) const fn warning(says: String) -> Self {
        Self::good("warning", says)
    }

    pub fn is_warning(&self) -> bool {
        self.name == "warning"
    }

    pub(super) const fn bad(name: &'static str, says: String) -> Self {
        Self { name, passed: false, says }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Wrong<'a> {
    pub case: &'a str,
    /// The check, fault or session in which it was found.
    pub found_in: &'a str,
    pub says: &'a str,
}

impl Report {
    /// Everything that is wrong, one sentence each; empty if the bundle passed.
    pub fn wrong(&self) -> Vec<String> {
        let all = self.cases.iter().flat_map(CaseReport::wrong);
        all.map(|Wrong { case, found_in, says }| format!("{case}: {found_in}: {says}")).collect()
    }
}

impl CaseReport {
    pub fn wrong(&self) -> impl Iterator<Item = Wrong<'_>> {
        let of = |found_in, says| Wrong { case: &self.name, found_in, says };
        let checks = self.checks.iter().filter(|check| !check.passed).map(move |check| of(check.name, &check.says));
        let faults = self.faults.iter().flat_map(move |one| one.wrong.iter().map(move |says| of(&one.fault, says)));
        let sessions =
            self.sessions.iter().flat_map(move |one| one.wrong.iter().map(move |says| of(&one.session, says)));
        checks.chain(faults).chain(sessions)
    }

    pub fn placed(&self) -> impl Iterator<Item = &FaultReport> {
        self.faults.iter().filter(|fault| fault.excluded.is_none())
    }
}

impl FaultReport {
    /// True if the outcome stayed unknown even after a later check, so that a person would have to ask the partner.
    pub fn is_left_unknown(&self) -> bool {
        let settled = self.later.as_ref().is_some_and(|later| later.judged != Judged::Open);
        self.excluded.is_none() && self.judged == Judged::Open && !settled
    }
}
