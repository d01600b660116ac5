//! Lists and reads the partner's acknowledgments, and decides which of them are about an attempt.
//!
//! When in doubt, the file is not treated as accepted. An acceptance counts only if it is shown to be new and all files
//! could be read, while a refusal counts even if others are unreadable.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio_util::sync::CancellationToken;
use waybill_remote::{Names, Reader, Session};
use waybill_rules::job::contract::{Acknowledgment, Contract};
use waybill_rules::job::evidence::{Acknowledged, AuxiliaryPut, Receipt};
use waybill_rules::job::names::Parts;
use waybill_rules::job::verdict::acknowledgment::untied::Untied;
use waybill_rules::job::verdict::acknowledgment::{
    AcknowledgmentBaseline, Disregarded, File, MAX_BYTES, Reader as Acknowledgments,
};
use waybill_rules::job::verdict::differences;

use super::context::AttemptContext;
use super::old_acknowledgment::name_parts;
use super::quoted_words::QuoteLookup;

/// The most acknowledgments that are listed in one folder. If there are more, none of them counts.
const MOST_LISTED: u32 = 1000;

/// How long it may take to read all acknowledgments.
const READ_TIMEOUT: Duration = Duration::from_secs(120);

/// The most acknowledgments that one receipt keeps.
const MOST_KEPT: usize = 20;

/// What is needed to decide which acknowledgments are about an attempt.
#[derive(Clone, Copy)]
pub struct AcknowledgmentQuery<'a> {
    /// The contract at the time of the claim.
    pub then: &'a Contract,
    /// The current contract.
    pub now: &'a Contract,
    /// The acknowledgments that already existed before the upload (at the baseline), or `None` if they could not all be
    /// listed.
    pub there_before: Option<&'a [String]>,
    /// The auxiliary files that the attempt itself wrote.
    pub ours: &'a [AuxiliaryPut],
    pub lookup: &'a dyn QuoteLookup,
}

/// What the partner's acknowledgments say about an attempt.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct AcknowledgmentFindings {
    /// The acknowledgments that may be about the attempt. If some files were unreadable, acceptances are left out.
    pub said: Vec<Acknowledged>,
    /// Why some files could not be listed or read.
    pub unread: Option<String>,
    /// Acceptances that fit only one of the two contracts, or several deliveries, or are not shown to be new. They do not complete the
    /// delivery, but they keep a replacement from being sent.
    pub doubtful: Vec<Acknowledged>,
    /// A sentence for each new file that is too large or matches no expression of the contract.
    pub not_understood: Vec<String>,
    pub uncounted: UncountedAcknowledgments,
}

/// The acknowledgments that were found but do not count for the attempt.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct UncountedAcknowledgments {
    /// The files that were there before the attempt, and have not changed.
    old: Vec<String>,
    /// The files that could not be matched to this delivery.
    untied: Vec<Untied>,
}

impl UncountedAcknowledgments {
    /// Returns the other delivery keys that these files name.
    pub fn other_keys(&self) -> BTreeSet<String> {
        self.untied.iter().flat_map(Untied::other_keys).map(ToOwned::to_owned).collect()
    }

    /// Notes in the receipt each acknowledgment that matches no delivery at all. `known_keys` holds those of
    /// [`Self::other_keys`] that exist.
    pub fn note_unmatched(&self, known_keys: &BTreeSet<String>, receipt: &mut Receipt) {
        let mut untied: Vec<String> = self.untied.iter().filter_map(|one| one.sentence(known_keys)).collect();
        // Servers list in any order, and two checks that find the same files must give equal receipts.
        untied.sort();
        receipt.not_understood.extend(untied.into_iter().take(MOST_KEPT));
    }

    /// Counts a refusal in the plugin's report, unless that file was there before the attempt.
    pub fn count_reported_refusal(&self, names: &Names, receipt: &mut Receipt) {
        let parts = name_parts(names);
        receipt.count_reported_refusal(parts, &self.old);
    }
}

impl AcknowledgmentFindings {
    /// Starts with no findings, and remembers which files were `there_before`.
    pub(super) fn after(there_before: Option<&[String]>) -> Self {
        let old = there_before.unwrap_or_default().to_vec();
        Self { uncounted: UncountedAcknowledgments { old, untied: Vec::new() }, ..Self::default() }
    }

    /// Adds the findings to the receipt, with every difference from the plugin's report.
    pub fn add_to(self, receipt: &mut Receipt) -> UncountedAcknowledgments {
        receipt.acknowledgments = self.said;
        receipt.unread = self.unread;
        receipt.not_understood = self.not_understood;
        receipt.differences = differences::of_report(receipt);
        self.uncounted
    }
}

/// Lists the acknowledgments that exist before the upload. Returns `None` if the contract has none or the listing is
/// incomplete. No file that is found later is then shown to be new.
pub(super) async fn list_existing(
    context: &AttemptContext,
    session: &Session,
    names: &Arc<Names>,
) -> Option<Vec<String>> {
    context.bundle.manifest.contract.acknowledgment.as_ref()?;
    let reader = Reader::new(session.clone(), Arc::clone(names), CancellationToken::new());
    match list(&reader, |_| false).await {
        AcknowledgmentList { names, unread: None } => Some(names),
        AcknowledgmentList { unread: Some(why), .. } => {
            tracing::warn!(job = %context.job.id, attempt = %context.job.attempt, why, "the partner's existing \
                answers could not be read; this attempt will ignore acceptances, but not refusals");
            None
        }
    }
}

/// The files that may be acknowledgments, and the reason if the list is incomplete.
#[derive(Default)]
struct AcknowledgmentList {
    names: Vec<String>,
    unread: Option<String>,
}

/// Lists all acknowledgment folders. A missing folder counts as empty if `may_be_gone` says so.
async fn list(reader: &Reader, may_be_gone: impl Fn(&str) -> bool) -> AcknowledgmentList {
    let mut listed = AcknowledgmentList::default();
    let folders = match reader.names().acknowledgment_folders() {
        Ok(folders) => folders,
        Err(error) => return AcknowledgmentList { unread: Some(error.to_string()), ..listed },
    };
    for folder in folders {
        // A failure does not end the loop, because another folder may hold a refusal.
        match reader.acknowledgments(&folder, MOST_LISTED + 1).await {
            Ok(names) if names.len() > MOST_LISTED as usize => {
                listed.unread = Some(format!(
                    "more than {MOST_LISTED} files match the acknowledgment's name; add {{key}} or {{final}} to it"
                ));
            }
            Ok(names) => listed.names.extend(names),
            Err(error) if error.says_absent() && may_be_gone(&folder) => {}
            Err(error) => {
                listed.unread = Some(format!("the partner's answers in {folder:?} cannot be listed: {error}"));
            }
        }
    }
    listed
}

/// Reads the partner's acknowledgments and matches them with the attempt.
pub async fn read(session: &Session, names: &Arc<Names>, query: AcknowledgmentQuery<'_>) -> AcknowledgmentFindings {
    if names.acknowledgments.is_empty() {
        return AcknowledgmentFindings::default();
    }
    let mut findings = AcknowledgmentFindings::after(query.there_before);
    let reading = tokio::time::timeout(READ_TIMEOUT, read_all(session, names, query, &mut findings)).await;
    match reading {
        Ok(Ok(())) => {}
        Ok(Err(why)) => findings.unread = Some(why),
        Err(_) => {
            let within = READ_TIMEOUT.as_secs();
            findings.unread = Some(format!("the partner's answers could not all be read within {within} s"));
        }
    }
    // An unread file may be a refusal, so no acceptance counts.
    if findings.unread.is_some() {
        findings.said.retain(speaks_against);
    }
    findings
}

async fn read_all(
    session: &Session,
    names: &Arc<Names>,
    query: AcknowledgmentQuery<'_>,
    findings: &mut AcknowledgmentFindings,
) -> Result<(), String> {
    let mut expressions = Acknowledgments::new(query.then, query.now).map_err(|error| error.to_string())?;
    let parts = name_parts(names);
    let reader = Reader::new(session.clone(), Arc::clone(names), CancellationToken::new());
    // If the contract has moved the acknowledgments to another folder, the partner may have removed the old one.
    let is_agreed_now = |folder: &str| {
        let names = query.now.acknowledgment.iter().flat_map(Acknowledgment::names);
        names.map(|(_, name)| name.folder(parts)).any(|of| of.matches(folder, Parts::default()))
    };
    let listed = list(&reader, |folder| !is_agreed_now(folder)).await;
    findings.unread = listed.unread;
    for name in listed.names {
        let before = state_at_baseline(query, &name, parts);
        if before == AcknowledgmentBaseline::There {
            continue;
        }
        let bytes = if expressions.reads(&name, parts) {
            match reader.answer(&name, u32::try_from(MAX_BYTES + 1).unwrap_or(u32::MAX)).await {
                Ok(bytes) => bytes,
                // The file was removed after the listing.
                Err(refusal) if refusal.says_absent() => continue,
                // Another file may still be a refusal, so go on.
                Err(error) => {
                    findings.unread = Some(format!("the partner's answer {name:?} cannot be read: {error}"));
                    continue;
                }
            }
        } else {
            Vec::new()
        };
        let written_by_us = names.is_ours(&name) || query.ours.iter().any(|put| put.name == name);
        let file = File { name: &name, bytes: &bytes, before, written_by_us };
        // Cutting at white space keeps a delivery key whole.
        let end = bytes.iter().take(MAX_BYTES).rposition(u8::is_ascii_whitespace).unwrap_or_default();
        let beginning = File { bytes: bytes.split_at(end).0, ..file };
        // The identifiers that the file quotes are looked up after it was read, so that every delivery that it can be
        // about is already in the database.
        let quotes = expressions.quotes(if bytes.len() > MAX_BYTES { beginning } else { file }, parts);
        if !quotes.is_empty() {
            match query.lookup.fits(&quotes).await {
                Ok(fits) => expressions.set_fits(fits),
                Err(error) => {
                    findings.unread = Some(format!("the identifiers in {name:?} cannot be looked up: {}", error.why));
                    continue;
                }
            }
        }
        match expressions.read(file, parts) {
            Ok(said) => findings.said.push(said),
            Err(Disregarded::TooLong) => {
                // A refusal at the start of the file counts. An acceptance does not, since the rest could withdraw it.
                match expressions.read(beginning, parts) {
                    Ok(said) if speaks_against(&said) => findings.said.push(said),
                    read => {
                        findings.doubtful.extend(read);
                        findings
                            .not_understood
                            .push(format!("{name:?} exists, but exceeds the limit of {MAX_BYTES} bytes"));
                    }
                }
            }
            Err(Disregarded::SaysNothing) if expressions.perhaps_accepted(file, parts).is_none() => {
                findings
                    .not_understood
                    .push(format!("{name:?} exists, but matches none of the contract's regular expressions"));
            }
            Err(_) => match (expressions.perhaps_accepted(file, parts), Untied::of(&expressions, file, parts)) {
                (Some(accepted), Some(untied)) if untied.is_shared() => {
                    findings.doubtful.push(accepted);
                    findings.uncounted.untied.push(untied);
                }
                (Some(accepted), _) => {
                    findings.doubtful.push(accepted);
                    findings.not_understood.push(format!(
                        "{name:?} contains an acceptance, but is ignored: it may be older than this delivery, or the \
                         contract has changed since"
                    ));
                }
                (None, untied) => findings.uncounted.untied.extend(untied),
            },
        }
    }
    // Keep refusals first, and then the files that name the attempt or the checksum rather than only the key.
    findings.said.sort_by_key(|said| std::cmp::Reverse((speaks_against(said), names_attempt_or_checksum(said))));
    findings.said.truncate(MOST_KEPT);
    findings.not_understood.truncate(MOST_KEPT);
    Ok(())
}

/// Says whether the baseline showed this file. The baseline listed only the names of the contract at the claim.
fn state_at_baseline(query: AcknowledgmentQuery<'_>, name: &str, parts: Parts<'_>) -> AcknowledgmentBaseline {
    let Some(there) = query.there_before else { return AcknowledgmentBaseline::NotLooked };
    let mut patterns = query.then.acknowledgment.iter().flat_map(Acknowledgment::names);
    if there.iter().any(|one| one == name) {
        AcknowledgmentBaseline::There
    } else if patterns.any(|(_, pattern)| pattern.matches(name, parts)) {
        AcknowledgmentBaseline::Absent
    } else {
        AcknowledgmentBaseline::NotLooked
    }
}

fn speaks_against(said: &Acknowledged) -> bool {
    !said.proves_arrival()
}

const fn names_attempt_or_checksum(said: &Acknowledged) -> bool {
    said.attempt.is_some() || said.sha256.is_some()
}
