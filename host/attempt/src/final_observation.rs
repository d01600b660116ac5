//! What the host observes at the end of an attempt: the final name, the temporary name and the acknowledgments.
//!
//! If the session broke during the delivery, a new one is opened. If that fails too, each observation says that nothing
//! is known.

use std::sync::Arc;

use waybill_remote::{Names, Session, WriteOutcome};
use waybill_rules::job::evidence::{Answer, Evidence, Receipt};
use waybill_rules::job::facts::{Entry, Listing};

use super::acknowledgments::{self, AcknowledgmentFindings, AcknowledgmentQuery, UncountedAcknowledgments};
use super::baseline::Baseline;
use super::connect::reconnect;
use super::context::AttemptContext;
use super::old_acknowledgment;
use super::quoted_words::QuoteLookup;

pub(super) struct FinalObservation {
    /// The observations were made in the session that sent the file.
    pub same_session: bool,
    final_name: Option<Listing>,
    temporary: Option<Listing>,
    findings: AcknowledgmentFindings,
}

/// Whether the file under the final name is read back.
pub(super) struct ReadBack {
    /// The size in bytes of the largest file that is read.
    pub up_to: u64,
    /// The plugin has read the file already.
    pub by_plugin: bool,
    /// The file as the server has just shown it, with its reply to the publish.
    pub shown: Option<Entry>,
}

/// Observes everything that the conclusion depends on.
pub(super) async fn observe(
    context: &AttemptContext,
    session: &Session,
    names: &Arc<Names>,
    baseline: &Baseline,
    lookup: &dyn QuoteLookup,
    sending: &WriteOutcome,
    read_back: ReadBack,
) -> FinalObservation {
    let (there_before, old_file) = (baseline.acknowledgments.as_deref(), baseline.old_answer.as_ref());
    // The recorded reply to a commit proves more than a status route can, and APIs count our requests.
    let has_receipt = baseline.evidence.iter().filter_map(Evidence::look).any(|seen| !seen.acknowledgments.is_empty());
    if session.capabilities().is_api && has_receipt && matches!(sending.publish, Some((_, Answer::Acknowledged))) {
        let findings = AcknowledgmentFindings::after(there_before);
        return FinalObservation { same_session: true, final_name: None, temporary: None, findings };
    }
    let fresh = if session.is_usable() {
        None
    } else {
        Some(reconnect(context).await.map(|fresh| fresh.with_fields(session.fields().clone())))
    };
    let same_session = fresh.is_none();
    let session = match &fresh {
        None => session,
        Some(Ok(fresh)) => fresh,
        Some(Err(why)) => return nothing_known(names, there_before, why),
    };
    // The lost session may have published the file without flushing its name.
    if !same_session && sending.publish.is_some() {
        session.flush_folder_of(&names.final_name).await;
    }
    let shown = read_back.shown.filter(|_| same_session);
    let is_linked = shown.is_some();
    let (mut final_name, was_read) = match shown {
        Some(shown) => session.read_shown_file(shown, read_back.up_to).await,
        None => session.observe_and_read(&names.final_name, read_back.up_to).await,
    };
    let observe_temporary = async || Some(session.observe(names.temporary.as_deref()?, 0).await);
    let mut temporary = None;
    if was_read || read_back.by_plugin {
        let as_read = final_name;
        // Once the link is confirmed, the order of these two observations means nothing.
        let with_it = async { if is_linked { observe_temporary().await } else { None } };
        (final_name, temporary) = futures::join!(session.observe_after_read(as_read.clone()), with_it);
        // A read can end its session, as when the server never replies to the close.
        if !session.is_usable()
            && let Ok(another) = reconnect(context).await
        {
            final_name = another.observe_after_read(as_read).await;
        }
    }
    if temporary.is_none() {
        temporary = observe_temporary().await;
    }
    let contract = &context.bundle.manifest.contract;
    let there = old_acknowledgment::still_old(session, there_before, old_file).await;
    let query = AcknowledgmentQuery {
        then: contract,
        now: contract,
        there_before: there.as_deref(),
        ours: &sending.put,
        lookup,
    };
    let findings = acknowledgments::read(session, names, query).await;
    if let Some(Ok(fresh)) = fresh {
        fresh.close().await;
    }
    FinalObservation { same_session, final_name: Some(final_name), temporary, findings }
}

fn nothing_known(names: &Arc<Names>, there_before: Option<&[String]>, why: &str) -> FinalObservation {
    FinalObservation {
        same_session: false,
        final_name: Some(Listing::unknown(&names.final_name, why)),
        temporary: names.temporary.as_deref().map(|name| Listing::unknown(name, why)),
        findings: AcknowledgmentFindings::after(there_before),
    }
}

impl FinalObservation {
    /// Adds the observations to the receipt, with every difference from the plugin's report.
    pub(super) fn add_to(self, receipt: &mut Receipt) -> UncountedAcknowledgments {
        receipt.look = self.final_name;
        receipt.temporary = self.temporary;
        self.findings.add_to(receipt)
    }
}
