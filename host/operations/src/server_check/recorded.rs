//! Compares a destination's recorded server check with its contract. All commands use this one comparison.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;
use waybill_bundle::{Limits, NamePatterns};
use waybill_remote::{
    Finding, FindingInputs, FindingStatus, ServerProof, ServerVisibility, choose_form, contradictions,
    contradicts_read_back, findings,
};
use waybill_rules::ids::{DestinationId, TenantId};
use waybill_rules::job::contract::Contract;
use waybill_store::{self as store, Pool, RecordedCheck};

use crate::actions::action::Action;
use crate::actions::message::Message;
use crate::error::OperationError;
use crate::text::words;

/// A recorded check, compared with the current contract.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct CheckSummary {
    pub finished_at: waybill_store::Timestamp,
    pub requested_by: String,
    /// The server's identification string.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub banner: Option<String>,
    /// Why nothing could be proven.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
    pub findings: Vec<Finding>,
}

impl CheckSummary {
    pub fn contradictions(&self) -> impl Iterator<Item = &Finding> {
        contradictions(&self.findings)
    }

    pub fn in_few_words(&self) -> String {
        let what = match (&self.problem, self.contradictions().count()) {
            (Some(_), _) => "failed".to_owned(),
            (None, 0) => "agrees".to_owned(),
            (None, contradictions) => format!("contradicts the contract ({contradictions})"),
        };
        format!("{what} ({}, by {})", self.finished_at, self.requested_by)
    }
}

/// Reads a recorded check under a contract. A proof that this version cannot read is a problem: it has to be checked again.
pub fn summarize(check: &RecordedCheck, contract: &Contract, names: &NamePatterns, limits: &Limits) -> CheckSummary {
    let banner = check.server.as_ref().and_then(|server| server.get("banner")).and_then(|banner| banner.as_str());
    let seen: Option<ServerVisibility> = check.seen.clone().and_then(|seen| serde_json::from_value(seen).ok());
    let proof: Option<ServerProof> = check.proof.clone().and_then(|proof| serde_json::from_value(proof).ok());
    let unreadable = || "it was recorded by another version of this program; run the check again".to_owned();
    let (problem, findings) = match (&check.problem, proof, seen) {
        (Some(problem), ..) => (Some(problem.clone()), Vec::new()),
        (None, None, _) | (None, _, None) => (Some(unreadable()), Vec::new()),
        (None, Some(proof), Some(seen)) => {
            let about = FindingInputs {
                banner: banner.unwrap_or_default(),
                proof: &proof,
                seen: Some(&seen),
                contract,
                one_folder: names.one_folder(),
            };
            (None, findings(&about).into_iter().chain(contradicts_read_back(&seen, limits.read_back_bytes())).collect())
        }
    };
    CheckSummary {
        finished_at: check.finished_at.into(),
        requested_by: check.requested_by.clone(),
        banner: banner.map(str::to_owned),
        problem,
        findings,
    }
}

/// The `[limits]` of a manifest as the database keeps it.
pub fn limits_of(manifest: &serde_json::Value) -> serde_json::Result<Limits> {
    manifest.get("limits").map_or_else(|| Ok(Limits::default()), Limits::deserialize)
}

/// The time of the server check that showed that the server cannot replace a file in one step. `None` if it can, or if that
/// is not known.
pub async fn cannot_overwrite(
    pool: &Pool,
    tenant: TenantId,
    DestinationId(destination): DestinationId,
) -> Result<Option<String>, OperationError> {
    let Some(agreement) = store::active_agreement(pool, tenant, DestinationId(destination)).await? else {
        return Ok(None);
    };
    let Some(checked) = &agreement.checked else { return Ok(None) };
    let Some(check) = store::latest_check(pool, destination, checked).await? else { return Ok(None) };
    let proof: Option<ServerProof> = check.proof.and_then(|proof| serde_json::from_value(proof).ok());
    let contract: Option<Contract> = serde_json::from_value(agreement.contract).ok();
    let none = proof.zip(contract).is_some_and(|(proof, contract)| choose_form(&proof, &contract, true).is_none());
    Ok(none.then(|| words::at(check.finished_at)))
}

/// The findings as text, with the contradictions first.
pub fn findings_text(findings: &[Finding]) -> String {
    let mut lines = Vec::new();
    for (stands, word) in [
        (FindingStatus::Contradicts, "CONTRADICTS"),
        (FindingStatus::Agrees, "agrees"),
        (FindingStatus::NotShown, "unverified"),
        (FindingStatus::Noted, "note"),
    ] {
        for finding in findings.iter().filter(|finding| finding.stands == stands) {
            lines.push(format!("  {word:11}  {}: {}", finding.about, finding.sentence));
            if let Some(next) = &finding.next {
                lines.push(format!("  {:11}  → {next}", ""));
            }
        }
    }
    lines.join("\n")
}

/// The id of the last check of the destination's current server, if there is one. It refuses a check that does not
/// agree with the active contract.
pub async fn agreeing_check(
    pool: &Pool,
    TenantId(tenant): TenantId,
    DestinationId(destination): DestinationId,
    agreement: &store::ActiveAgreement,
) -> Result<Option<Uuid>, OperationError> {
    let contract: Contract = serde_json::from_value(agreement.contract.clone())?;
    let names: NamePatterns = serde_json::from_value(agreement.manifest.get("names").cloned().unwrap_or_default())?;
    let check_first = |text: &str| {
        OperationError::conflict("Refused", Message::new(text).action(Action::CheckServer { tenant, destination }))
    };
    let latest = match &agreement.checked {
        Some(checked) => store::latest_check(pool, destination, checked).await?,
        None => None,
    };
    let Some(check) = latest else { return Ok(None) };
    let found = summarize(&check, &contract, &names, &limits_of(&agreement.manifest)?);
    if let Some(problem) = &found.problem {
        return Err(check_first(&format!(
            "the last check ({}) failed: {problem}; fix that, then run: ",
            found.finished_at
        )));
    }
    let against: Vec<_> = found.contradictions().cloned().collect();
    if against.is_empty() {
        return Ok(Some(check.id));
    }
    let text = format!(
        "the contract promises more than the server does ({}):\n{}",
        found.finished_at,
        findings_text(&against)
    );
    Err(OperationError::conflict("Refused", Message::new(text)).with("findings", serde_json::to_value(against)?))
}
