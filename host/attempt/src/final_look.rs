//! The host's own looks at the end of an attempt: final name, temporary name, acknowledgments.
//!
//! What the plugin reported is kept beside them, and each difference is put in words. A session that was lost during the
//! delivery is replaced by a fresh one for looking; where none can be had, nothing is known, and that is what is said.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio_util::sync::CancellationToken;
use waybill_remote::{self as remote, Names, Reader, Sending, Session};
use waybill_rules::job::answers::count_reported_refusal;
use waybill_rules::job::contract::{Acknowledgment, Contract};
use waybill_rules::job::evidence::{Acknowledged, AuxiliaryPut, Receipt};
use waybill_rules::job::facts::Listing;
use waybill_rules::job::names::Parts;
use waybill_rules::job::verdict::acknowledgment::untied::Untied;
use waybill_rules::job::verdict::acknowledgment::{Before, Disregarded, File, MAX_BYTES, Reader as Acknowledgments};
use waybill_rules::job::verdict::differences;

use super::context::AttemptContext;
use super::old_answer;

/// How long a fresh session for looking may take.
const RECONNECT_WITHIN: Duration = Duration::from_secs(20);

/// Acknowledgment files that are listed at most. Where more are there, none counts as new or as read.
const MOST_LISTED: u32 = 1000;

/// How long all of them together may take to read.
const ANSWERS_WITHIN: Duration = Duration::from_secs(120);

/// Answers that one look keeps at most.
const MOST_KEPT: usize = 20;

/// What the looks at the end of an attempt showed.
pub(super) struct Looks {
    /// They were made over the session that sent the file.
    pub same_session: bool,
    final_name: Listing,
    temporary: Option<Listing>,
    answered: PartnerAnswers,
}

/// What to know of the partner's answers before they are weighed.
#[derive(Debug, Clone, Copy)]
pub struct AnswerQuery<'a> {
    /// What was agreed at the claim, and what is agreed now.
    pub then: &'a Contract,
    pub now: &'a Contract,
    /// Files that the baseline showed; `None` where it could not list them all.
    pub there_before: Option<&'a [String]>,
    /// Files that the attempt put there.
    pub ours: &'a [AuxiliaryPut],
}

/// What the partner's answers say of an attempt.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct PartnerAnswers {
    /// What may be about the attempt, by both contracts. Where not all could be read, only what speaks against the delivery.
    pub said: Vec<Acknowledged>,
    /// Why not all could be listed or read: then it is not known what the partner says.
    pub unread: Option<String>,
    /// Acceptances by one of the two contracts alone, or not shown to be new. They complete nothing, and nothing is sent again
    /// beside one of them.
    pub perhaps: Vec<Acknowledged>,
    /// New files that are too large or match no expression, each in words.
    pub not_understood: Vec<String>,
    pub set_aside: UncountedAcknowledgments,
}

/// The answers that a look found and did not count for its attempt.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct UncountedAcknowledgments {
    /// The files that were there before the attempt, and have not changed.
    old: Vec<String>,
    /// The files that are not about this delivery.
    untied: Vec<Untied>,
}

impl UncountedAcknowledgments {
    /// The other delivery keys that the partner's files name.
    pub fn other_keys(&self) -> BTreeSet<String> {
        self.untied.iter().flat_map(Untied::other_keys).map(ToOwned::to_owned).collect()
    }

    /// Notes in the receipt each file that is about no delivery. `known_keys` has those of [`Self::other_keys`] that exist.
    pub fn show_untied(&self, known_keys: &BTreeSet<String>, receipt: &mut Receipt) {
        let mut untied: Vec<String> = self.untied.iter().filter_map(|one| one.sentence(known_keys)).collect();
        // Servers list in any order, and a look that finds the same again must say the same.
        untied.sort();
        receipt.not_understood.extend(untied.into_iter().take(MOST_KEPT));
    }

    /// Counts a refusal in the plugin's report, unless it is one of the old answers.
    pub fn count_reported_refusal(&self, names: &Names, receipt: &mut Receipt) {
        let parts = Parts { key: &names.key, attempt: &names.attempt, final_name: &names.final_name };
        count_reported_refusal(receipt, parts, &self.old);
    }
}

/// How the attempt's own look treats the file under the final name.
#[derive(Clone, Copy)]
pub(super) struct ReadBack {
    /// The largest file that is read.
    pub up_to: u64,
    /// The plugin has read the file already.
    pub by_plugin: bool,
}

/// Looks at everything that the conclusion rests on.
pub(super) async fn at_the_end(
    context: &AttemptContext,
    session: &Session,
    names: &Arc<Names>,
    there_before: Option<&[String]>,
    old_answer: Option<&Listing>,
    sending: &Sending,
    read_back: ReadBack,
) -> Looks {
    let fresh = if session.is_usable() { None } else { Some(reconnect(context).await) };
    let same_session = fresh.is_none();
    let session = match &fresh {
        None => session,
        Some(Ok(fresh)) => fresh,
        Some(Err(why)) => return nothing_known(names, there_before, why),
    };
    let (mut final_name, was_read) = remote::look_and_read(session, &names.final_name, read_back.up_to).await;
    if was_read || read_back.by_plugin {
        let as_read = final_name;
        final_name = remote::look_after_read(session, as_read.clone()).await;
        // A read can end its session, as when the server never answers the close.
        if !session.is_usable()
            && let Ok(another) = reconnect(context).await
        {
            final_name = remote::look_after_read(&another, as_read).await;
        }
    }
    let temporary = match &names.temporary {
        Some(name) => Some(remote::look(session, name, 0).await),
        None => None,
    };
    let contract = &context.bundle.manifest.contract;
    let there = old_answer::still_old(session, there_before, old_answer).await;
    let asked = AnswerQuery { then: contract, now: contract, there_before: there.as_deref(), ours: &sending.put };
    let answered = answered(session, names, asked).await;
    if let Some(Ok(fresh)) = fresh {
        fresh.close().await;
    }
    Looks { same_session, final_name, temporary, answered }
}

pub(super) async fn reconnect(context: &AttemptContext) -> Result<Session, String> {
    let account = waybill_plugin::account(&context.destination);
    let connect = waybill_remote::checkout(&context.resources.sessions, context.destination.id, &account);
    match tokio::time::timeout(RECONNECT_WITHIN, connect).await {
        Ok(session) => session.map_err(|error| error.to_string()),
        Err(_) => Err(format!("no session to look with within {} s", RECONNECT_WITHIN.as_secs())),
    }
}

fn nothing_known(names: &Arc<Names>, there_before: Option<&[String]>, why: &str) -> Looks {
    Looks {
        same_session: false,
        final_name: Listing::unknown(&names.final_name, why),
        temporary: names.temporary.as_deref().map(|name| Listing::unknown(name, why)),
        answered: PartnerAnswers::after(there_before),
    }
}

/// Adds the looks to the receipt, with every difference from the plugin's report.
pub(super) fn add_to(receipt: &mut Receipt, looks: Looks) -> UncountedAcknowledgments {
    receipt.look = Some(looks.final_name);
    receipt.temporary = looks.temporary;
    looks.answered.add_to(receipt)
}

impl PartnerAnswers {
    /// No answers so far, beside the old ones that were `there_before`.
    fn after(there_before: Option<&[String]>) -> Self {
        let old = there_before.unwrap_or_default().to_vec();
        Self { set_aside: UncountedAcknowledgments { old, untied: Vec::new() }, ..Self::default() }
    }

    /// Adds them to a receipt with its report, and names every difference from it.
    pub fn add_to(self, receipt: &mut Receipt) -> UncountedAcknowledgments {
        receipt.acknowledgments = self.said;
        receipt.unread = self.unread;
        receipt.not_understood = self.not_understood;
        receipt.differences = differences::of_report(receipt);
        self.set_aside
    }
}

/// Acknowledgment files that are there before anything is sent; they say nothing of this attempt. `None` where none are
/// agreed or they cannot all be listed: then none that is found later was shown to be new.
pub(super) async fn acknowledgments_there(
    context: &AttemptContext,
    session: &Session,
    names: &Arc<Names>,
) -> Option<Vec<String>> {
    context.bundle.manifest.contract.acknowledgment.as_ref()?;
    let reader = Reader::new(session.clone(), Arc::clone(names), CancellationToken::new());
    match list(&reader, |_| false).await {
        Listed { names, unread: None } => Some(names),
        Listed { unread: Some(why), .. } => {
            tracing::warn!(job = %context.job.id, attempt = %context.job.attempt, why, "the partner's existing answers could not be read; for this attempt no acceptance will count, and any refusal will");
            None
        }
    }
}

/// Files by which the partner may have answered, and why they are not all.
#[derive(Default)]
struct Listed {
    names: Vec<String>,
    unread: Option<String>,
}

/// `may_be_gone`: folders whose absence says that nothing lies in them.
async fn list(reader: &Reader, may_be_gone: impl Fn(&str) -> bool) -> Listed {
    let mut listed = Listed::default();
    let folders = match reader.names().acknowledgment_folders() {
        Ok(folders) => folders,
        Err(error) => return Listed { unread: Some(error.to_string()), ..listed },
    };
    for folder in folders {
        // What lies in the others may still say no.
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

/// The partner's word about an attempt, read and matched by the host itself: for the attempt, and for any look after it.
pub async fn answered(session: &Session, names: &Arc<Names>, asked: AnswerQuery<'_>) -> PartnerAnswers {
    if names.acknowledgments.is_empty() {
        return PartnerAnswers::default();
    }
    let mut answered = PartnerAnswers::after(asked.there_before);
    let reading = tokio::time::timeout(ANSWERS_WITHIN, read_all(session, names, asked, &mut answered)).await;
    match reading {
        Ok(Ok(())) => {}
        Ok(Err(why)) => answered.unread = Some(why),
        Err(_) => {
            let within = ANSWERS_WITHIN.as_secs();
            answered.unread = Some(format!("the partner's answers could not all be read within {within} s"));
        }
    }
    // What could not be read may speak against the delivery.
    if answered.unread.is_some() {
        answered.said.retain(speaks_against);
    }
    answered
}

async fn read_all(
    session: &Session,
    names: &Arc<Names>,
    asked: AnswerQuery<'_>,
    answered: &mut PartnerAnswers,
) -> Result<(), String> {
    let expressions = Acknowledgments::new(asked.then, asked.now).map_err(|error| error.to_string())?;
    let parts = Parts { key: &names.key, attempt: &names.attempt, final_name: &names.final_name };
    let reader = Reader::new(session.clone(), Arc::clone(names), CancellationToken::new());
    // Once answers lie elsewhere by agreement, the partner may clear the old folder away.
    let is_agreed_now = |folder: &str| {
        let names = asked.now.acknowledgment.iter().flat_map(Acknowledgment::names);
        names.map(|(_, name)| name.folder(parts)).any(|of| of.matches(folder, Parts::default()))
    };
    let listed = list(&reader, |folder| !is_agreed_now(folder)).await;
    answered.unread = listed.unread;
    for name in listed.names {
        let before = before(asked, &name, parts);
        if before == Before::There {
            continue;
        }
        let bytes = if expressions.reads(&name, parts) {
            match reader.answer(&name, u32::try_from(MAX_BYTES + 1).unwrap_or(u32::MAX)).await {
                Ok(bytes) => bytes,
                // It went away since it was listed.
                Err(refusal) if refusal.says_absent() => continue,
                // The others may still say no.
                Err(error) => {
                    answered.unread = Some(format!("the partner's answer {name:?} cannot be read: {error}"));
                    continue;
                }
            }
        } else {
            Vec::new()
        };
        let written_by_us = names.is_ours(&name) || asked.ours.iter().any(|put| put.name == name);
        let file = File { name: &name, bytes: &bytes, before, written_by_us };
        match expressions.read(file, parts) {
            Ok(said) => answered.said.push(said),
            Err(Disregarded::TooLong) => {
                // Its beginning may refuse, but the rest could take an acceptance back. No key is cut in two.
                let end = bytes.iter().take(MAX_BYTES).rposition(u8::is_ascii_whitespace).unwrap_or_default();
                match expressions.read(File { bytes: bytes.split_at(end).0, ..file }, parts) {
                    Ok(said) if speaks_against(&said) => answered.said.push(said),
                    read => {
                        answered.perhaps.extend(read);
                        answered
                            .not_understood
                            .push(format!("{name:?} is there, but has more than the {MAX_BYTES} bytes that are read"));
                    }
                }
            }
            Err(Disregarded::SaysNothing) if expressions.perhaps_accepted(file, parts).is_none() => {
                answered.not_understood.push(format!("{name:?} is there, but matches no expression of the contract"));
            }
            Err(_) => match expressions.perhaps_accepted(file, parts) {
                Some(accepted) => {
                    answered.perhaps.push(accepted);
                    answered.not_understood.push(format!(
                        "{name:?} is there and accepts, but does not count: it may be older than this delivery, or the contract has changed since"
                    ));
                }
                None => answered.set_aside.untied.extend(Untied::of(&expressions, file, parts)),
            },
        }
    }
    // What speaks against a delivery weighs more than what speaks for it, and one that names the attempt or the content
    // says more than one that names only the key.
    answered.said.sort_by_key(|said| std::cmp::Reverse((speaks_against(said), names_more(said))));
    answered.said.truncate(MOST_KEPT);
    answered.not_understood.truncate(MOST_KEPT);
    Ok(())
}

/// What the baseline says of a file that is there now. It listed by the names that were agreed then.
fn before(asked: AnswerQuery<'_>, name: &str, parts: Parts<'_>) -> Before {
    let Some(there) = asked.there_before else { return Before::NotLooked };
    let mut patterns = asked.then.acknowledgment.iter().flat_map(Acknowledgment::names);
    if there.iter().any(|one| one == name) {
        Before::There
    } else if patterns.any(|(_, pattern)| pattern.matches(name, parts)) {
        Before::Absent
    } else {
        Before::NotLooked
    }
}

fn speaks_against(said: &Acknowledged) -> bool {
    said.says != "accepted"
}

const fn names_more(said: &Acknowledged) -> bool {
    said.attempt.is_some() || said.sha256.is_some()
}
