//! Stores a reader's findings while it reads. A finding is one thing that the reader reports, such as "row 7 is
//! refused".
//!
//! Most findings are stored as they are, and the database matches them to jobs. But a bank's report covers the whole
//! account, so its entries may be about other systems' payments. Those entries, and the records that the reader's
//! settings skip, are first compared with the ledger here. In a [`RecordedFinding`], `tied_by` says how it was matched,
//! and `why_untied` why it was not.

use std::collections::{BTreeSet, HashMap};

use tokio::sync::mpsc;
use tokio_util::task::AbortOnDropHandle;
use uuid::Uuid;
use waybill_rules::answers::identifiers::with_hyphens;
use waybill_rules::answers::returns::{BankEntry, EntryKind, ReturnDoubt, ReturnMatch, SentPayment, match_return};
use waybill_rules::answers::{AnswerResult, Finding, RecordKind, Subject, TieBy};
use waybill_rules::stored_text::{BANK_BOOKED, BANK_GIVES_NO_AMOUNT};
use waybill_source::{RowLabel, RowSecret};
use waybill_store::StoreError;
use waybill_store::answers::reading::{self, Reading, RecordIdentifiers, RecordedFinding, UnreadAnswer};

use crate::error::RoundError;
use crate::visit::Visit;

/// How many findings one statement records.
const CHUNK_FINDINGS: usize = 4096;
/// A reader may report findings one at a time, so they are buffered until there are this many.
const FEWEST_FINDINGS: usize = 1000;
/// How many of the reader's calls may have findings waiting for the database before the reader has to wait too.
pub(crate) const WAITING_CALLS: usize = 4;
/// Is hashed in front of a group's identifier, so that its digest cannot equal that of a row key. Identifiers in
/// findings never contain this character.
const GROUP_MARK: &str = "\0";

/// The sent payments that each clue identifies. A clue is a word in a bank's entry that may be one of our keys or
/// labels.
type PaymentsByClue = HashMap<String, Vec<SentPayment>>;

pub(crate) struct Recorder<'a> {
    visit: &'a Visit<'a>,
    reading: Reading,
    pub secret: RowSecret,
    /// The identifier of a delivery in the answer's file name, and its kind.
    pub named: Option<(&'a str, TieBy)>,
    /// The reader has reported something other than a skipped record.
    pub has_findings: bool,
    /// Other destinations read the same file, and their findings are compared by the partner's identifiers.
    is_shared: bool,
    next_number: i32,
}

impl<'a> Recorder<'a> {
    pub fn new(visit: &'a Visit<'a>, reading: Reading, secret: RowSecret, answer: &'a UnreadAnswer) -> Self {
        let pattern = &visit.rules.name;
        let named = pattern.quote_in(&answer.name).zip(pattern.quotes());
        Self { visit, reading, secret, named, has_findings: false, is_shared: answer.is_shared, next_number: 0 }
    }

    /// Stores findings until the reader has finished. On an error, the channel is dropped, which stops the reader.
    pub async fn record_all(&mut self, mut receiver: mpsc::Receiver<Vec<Finding>>) -> Result<(), RoundError> {
        let (mut waiting, mut gathered) = (Vec::new(), Vec::new());
        while receiver.recv_many(&mut waiting, WAITING_CALLS).await > 0 {
            for mut findings in waiting.drain(..) {
                // An empty chunk separates two reports of an archive.
                if findings.is_empty() {
                    self.record(std::mem::take(&mut gathered)).await?;
                    reading::end_report(self.visit.pool, self.reading).await?;
                }
                gathered.append(&mut findings);
            }
            if gathered.len() >= FEWEST_FINDINGS {
                self.record(std::mem::take(&mut gathered)).await?;
            }
        }
        self.record(gathered).await
    }

    pub async fn record(&mut self, findings: Vec<Finding>) -> Result<(), RoundError> {
        let mut findings = findings.into_iter();
        while findings.len() > 0 {
            let mut reported: Vec<_> = findings.by_ref().take(CHUNK_FINDINGS).collect();
            self.restore_uuids(&mut reported).await?;
            let converted = reported.into_iter().map(|finding| self.convert(finding)).collect();
            let mut chunk = self.match_records(converted).await?;
            self.note_absent_rivals(&mut chunk).await?;
            self.has_findings |=
                chunk.iter().any(|one| one.why_untied.as_deref() == Some(ReturnDoubt::Unproven.code()));
            for finding in &mut chunk {
                self.next_number += 1;
                finding.number = self.next_number;
            }
            let (pool, reading) = (self.visit.pool.clone(), self.reading);
            if !chunk.is_empty()
                && !in_own_task(async move { reading::add_findings(&pool, reading, &chunk).await }).await?
            {
                return Err(RoundError::Reading("another host has started reading this answer".to_owned()));
            }
        }
        Ok(())
    }

    async fn payments_named(&self, identifiers: Vec<RecordIdentifiers>) -> Result<Vec<Vec<SentPayment>>, RoundError> {
        if identifiers.is_empty() {
            return Ok(Vec::new());
        }
        let (pool, reading) = (self.visit.pool.clone(), self.reading);
        in_own_task(async move { reading::payments_named(&pool, reading, &identifiers).await }).await
    }

    /// Marks the rows that an absent rival has sent too.
    async fn note_absent_rivals(&self, findings: &mut [RecordedFinding]) -> Result<(), RoundError> {
        for rival in self.visit.absent_rivals {
            let (rows, identifiers): (Vec<_>, Vec<_>) =
                findings.iter_mut().filter_map(|one| rival.identifiers_of(one).map(|found| (one, found))).unzip();
            for (row, sent) in rows.into_iter().zip(self.payments_named(identifiers).await?) {
                row.fits_absent_rival |= !sent.is_empty();
            }
        }
        Ok(())
    }

    /// Restores the hyphens in a UUID that the partner quotes without them, if the ledger has the key only with
    /// hyphens.
    async fn restore_uuids(&self, findings: &mut [Finding]) -> Result<(), RoundError> {
        if self.visit.rules.quotes_labels || self.visit.rules.query.is_none() {
            return Ok(());
        }
        let digest = |words: &[String]| Some(self.secret.key(words.iter().map(String::as_str)));
        let (mut keys, mut identifiers) = (Vec::new(), Vec::new());
        for finding in findings {
            if let Subject::Row(words) = &mut finding.subject
                && words.iter().any(|word| with_hyphens(word).is_some())
            {
                let whole: Vec<_> =
                    words.iter().map(|word| with_hyphens(word).unwrap_or_else(|| word.clone())).collect();
                identifiers.push(RecordIdentifiers { digest: digest(words), key: digest(&whole), quote: None });
                keys.push((words, whole));
            }
        }
        let payments = self.payments_named(identifiers).await?;
        for ((words, whole), sent) in keys.into_iter().zip(payments) {
            if !sent.is_empty() && sent.iter().all(|payment| !payment.is_exact) {
                *words = whole;
            }
        }
        Ok(())
    }

    /// Compares bank entries and skipped records with the ledger, and drops those that are provably not ours. Those
    /// that cannot be matched with certainty are marked for a person to review.
    async fn match_records(
        &self,
        converted: Vec<(RecordedFinding, RecordKind)>,
    ) -> Result<Vec<RecordedFinding>, RoundError> {
        if converted.iter().all(|(_, kind)| *kind == RecordKind::Statement) {
            return Ok(converted.into_iter().map(|(finding, _)| finding).collect());
        }
        let identifiers = converted.iter().filter(|(_, kind)| is_looked_up(kind)).map(|(finding, kind)| {
            let key = if let RecordKind::Entry(entry) = kind { self.key_of(entry) } else { None };
            RecordIdentifiers { digest: finding.digest, key, quote: finding.quote.clone() }
        });
        let identifiers = identifiers.collect();
        let mut payments = self.payments_named(identifiers).await?.into_iter();
        let (mut records, mut clues) = (Vec::new(), BTreeSet::new());
        for (finding, kind) in converted {
            let sent = if is_looked_up(&kind) { payments.next().unwrap_or_default() } else { Vec::new() };
            if let RecordKind::Entry(entry) = &kind
                && sent.is_empty()
            {
                clues.extend(entry.clues(finding.words.as_deref().unwrap_or_default()));
            }
            records.push((finding, kind, sent));
        }
        let by_clue = self.payments_by_clue(clues).await?;
        let (mut matched, mut named_before) = (Vec::new(), None);
        for (finding, kind, sent) in records {
            match kind {
                RecordKind::Statement => matched.push(finding),
                RecordKind::Entry(entry) if !entry.names_row() => {
                    // For an entry that is not marked as a return, the reader reports its id and then its free text.
                    // The text often repeats the id, which must not produce a second finding.
                    let named = named_before.take();
                    let suspected = self.match_clues(&finding, &entry, &by_clue);
                    matched.extend(suspected.into_iter().filter(|one| one.digest != named));
                }
                RecordKind::Entry(entry) => {
                    let suspected =
                        if sent.is_empty() { self.match_clues(&finding, &entry, &by_clue) } else { Vec::new() };
                    if suspected.is_empty() {
                        let found = self.match_entry(finding, &entry, sent);
                        let is_unmarked = matches!(entry.kind, EntryKind::Possible | EntryKind::Other);
                        named_before = found.as_ref().filter(|_| is_unmarked).and_then(|found| found.digest);
                        matched.extend(found);
                    }
                    matched.extend(suspected);
                }
                RecordKind::Skipped => {
                    let may_be_ours = !sent.is_empty() || self.visit.rules.query.is_none() || finding.subject != "row";
                    let why = if finding.result == AnswerResult::Accepted.code() { "skipped" } else { "unclear" };
                    matched.extend(may_be_ours.then(|| for_review(finding, why)));
                }
                RecordKind::Unclear { at } => {
                    let place = format!("at {at}");
                    let digest = Some(self.secret.key([GROUP_MARK, place.as_str()]));
                    let finding = RecordedFinding { digest, words: Some(vec![place]), ..finding };
                    matched.push(for_review(finding, "unclear"));
                }
            }
        }
        Ok(matched)
    }

    /// Returns the digests under which to look up a clue: as a row key, and as a label if the partner quotes labels.
    fn identifiers_of(&self, clue: &str) -> RecordIdentifiers {
        let label = self.visit.rules.quotes_labels.then(|| RowLabel::Word(clue).digest(&self.secret));
        RecordIdentifiers { digest: label, key: Some(self.secret.key([clue])), quote: None }
    }

    async fn payments_by_clue(&self, clues: BTreeSet<String>) -> Result<PaymentsByClue, RoundError> {
        let identifiers = clues.iter().map(|clue| self.identifiers_of(clue)).collect();
        let payments = self.payments_named(identifiers).await?;
        Ok(clues.into_iter().zip(payments).filter(|(_, sent)| !sent.is_empty()).collect())
    }

    /// Returns a finding for each row that one of the entry's clues identifies. A clue is not proof, so each finding is
    /// left unmatched for a person to review.
    fn match_clues(
        &self,
        finding: &RecordedFinding,
        entry: &BankEntry,
        by_clue: &PaymentsByClue,
    ) -> Vec<RecordedFinding> {
        let clues = entry.clues(finding.words.as_deref().unwrap_or_default());
        let suspected = clues.iter().filter_map(|clue| {
            let mut payments: Vec<_> = by_clue.get(clue)?.iter().filter(|one| entry.may_be_about(clue, one)).collect();
            let is_label = payments.iter().any(|payment| payment.is_exact);
            payments.retain(|payment| payment.is_exact == is_label);
            let comparison = describe_comparison(entry, Some(*payments.first()?), Some(clue.as_str()));
            let RecordIdentifiers { digest, key, .. } = self.identifiers_of(clue);
            Some(RecordedFinding {
                quote: None,
                digest: if is_label { digest } else { key },
                words: if entry.names_row() { finding.words.clone() } else { Some(vec![clue.clone()]) },
                reason: with_comparison(finding.reason.clone(), (!finding.is_notice).then_some(comparison)),
                fitting_jobs: Some(payments.iter().map(|payment| payment.job).collect()),
                why_untied: Some(ReturnDoubt::Unproven.code().to_owned()),
                ..finding.clone()
            })
        });
        suspected.collect()
    }

    fn key_of(&self, entry: &BankEntry) -> Option<Uuid> {
        entry.key.as_deref().map(|key| self.secret.key([key]))
    }

    /// Matches a bank's entry to one of the payments in `sent`, or marks it for review. Returns `None` if it is not
    /// ours.
    fn match_entry(
        &self,
        mut finding: RecordedFinding,
        entry: &BankEntry,
        sent: Vec<SentPayment>,
    ) -> Option<RecordedFinding> {
        let payments = match match_return(entry, finding.result != AnswerResult::Refused.code(), sent) {
            ReturnMatch::NotOurs => return None,
            ReturnMatch::Ours(payment) => {
                let by_label = payment.is_exact && self.visit.rules.quotes_labels;
                let by = if by_label {
                    "labels"
                } else if payment.is_quoted {
                    "reference"
                } else {
                    "rows"
                };
                finding.tied_by = Some(by.to_owned());
                vec![payment]
            }
            ReturnMatch::NeedsPerson(doubt, payments) => {
                finding.why_untied = Some(doubt.code().to_owned());
                payments
            }
        };
        if payments.iter().any(|payment| !payment.is_exact) {
            finding.digest = self.key_of(entry);
        }
        let comparison = (!finding.is_notice).then(|| describe_comparison(entry, payments.first(), None));
        finding.reason = with_comparison(finding.reason, comparison);
        // Without a ledger, a return can be matched only by the file that it quotes, which the database does.
        if self.visit.rules.query.is_none() && entry.kind == EntryKind::Returned {
            return Some(RecordedFinding { why_untied: None, ..finding });
        }
        let fitting_jobs = Some(payments.iter().map(|payment| payment.job).collect());
        Some(RecordedFinding { fitting_jobs, quote: None, ..finding })
    }

    /// Converts a finding to the form in which it is stored, with a digest for the row or group that it names.
    fn convert(&mut self, finding: Finding) -> (RecordedFinding, RecordKind) {
        let is_warning = finding.is_warning();
        let Finding { delivery, functional_group, subject, code, result, is_notice, reason, kind } = finding;
        self.has_findings |= match &kind {
            RecordKind::Entry(entry) => entry.names_row(),
            other => *other != RecordKind::Skipped,
        };
        let counted = match subject {
            // If the builder merges or splits rows, the partner's total and its count of accepted rows rightly
            // differ from ours, so they are not kept.
            Subject::Total(rows) | Subject::Count(rows) if !self.visit.served.bundle.manifest.merges_rows() => {
                Some(rows)
            }
            Subject::Count(rows) if result != AnswerResult::Accepted => Some(rows),
            _ => None,
        };
        let labeled = |label: RowLabel<'_>| Some(label.digest(&self.secret));
        let by_label = self.visit.rules.quotes_labels;
        let (subject, digest, words) = match subject {
            Subject::Count(_) => ("count", None, None),
            Subject::Total(_) => ("total", None, None),
            Subject::File => ("file", None, None),
            Subject::Row(words) if by_label => ("row", labeled(RowLabel::Word(&words.join(" "))), Some(words)),
            Subject::Group(word) if by_label => ("group", labeled(RowLabel::Word(&word)), Some(vec![word])),
            Subject::Row(words) => ("row", Some(self.secret.key(words.iter().map(String::as_str))), Some(words)),
            Subject::Line(line) => ("line", labeled(RowLabel::Line(line)), Some(vec![format!("line {line}")])),
            Subject::Position { row, of } => {
                ("line", labeled(RowLabel::Position { row, of }), Some(vec![format!("row {row} of {of}")]))
            }
            Subject::Group(word) => ("group", Some(self.secret.key([GROUP_MARK, word.as_str()])), Some(vec![word])),
        };
        let named = self.named.filter(|_| delivery.is_none());
        // The key of a row that is simply accepted may be personal data, so it is stored only where it is needed.
        let is_shown = self.is_shared
            || !self.visit.absent_rivals.is_empty()
            || is_notice
            || result != AnswerResult::Accepted
            || kind == RecordKind::Skipped;
        let recorded = RecordedFinding {
            number: 0,
            quote: delivery.or(named.map(|(word, _)| word.to_owned())),
            quoted_as: named.map(|(_, kind)| kind.code().to_owned()),
            subject: subject.to_owned(),
            digest,
            words: words.filter(|_| is_shown),
            counted: counted.map(u64::cast_signed),
            result: result.code().to_owned(),
            code,
            reason,
            is_notice,
            is_warning,
            fitting_jobs: None,
            tied_by: None,
            why_untied: None,
            functional_group,
            fits_absent_rival: false,
        };
        (recorded, kind)
    }
}

/// Runs a statement in a separate task. The reader plugin runs in the same task as the recorder, so its computation
/// would stall a statement there.
async fn in_own_task<T: Send + 'static>(
    statement: impl Future<Output = Result<T, StoreError>> + Send + 'static,
) -> Result<T, RoundError> {
    Ok(AbortOnDropHandle::new(tokio::spawn(statement))
        .await
        .map_err(|error| RoundError::Reading(error.to_string()))??)
}

/// True if a record of this kind has an identifier that must be looked up in the ledger.
fn is_looked_up(kind: &RecordKind) -> bool {
    match kind {
        RecordKind::Entry(entry) => entry.names_row(),
        RecordKind::Skipped => true,
        RecordKind::Statement | RecordKind::Unclear { .. } => false,
    }
}

/// Turns a finding into one that decides nothing and is matched to no job, so that a person must review it.
fn for_review(finding: RecordedFinding, why: &str) -> RecordedFinding {
    RecordedFinding {
        subject: "line".to_owned(),
        result: AnswerResult::Received.code().to_owned(),
        quote: None,
        fitting_jobs: Some(Vec::new()),
        why_untied: Some(why.to_owned()),
        ..finding
    }
}

fn with_comparison(reason: Option<String>, comparison: Option<String>) -> Option<String> {
    reason.into_iter().chain(comparison).reduce(|theirs, ours| format!("{theirs} {ours}"))
}

/// Describes how a bank's entry compares with the payment that we sent. The text is appended to the bank's reason,
/// because amounts are content too, and must be protected and removed like the reason.
fn describe_comparison(entry: &BankEntry, sent: Option<&SentPayment>, clue: Option<&str>) -> String {
    let theirs = match (&entry.amount, &entry.original_amount) {
        (Some(booked), Some(original)) if booked != original => {
            format!("{BANK_BOOKED} {booked} of an original {original}")
        }
        (Some(amount), _) | (_, Some(amount)) => format!("{BANK_BOOKED} {amount}"),
        (None, None) => BANK_GIVES_NO_AMOUNT.to_owned(),
    };
    let ours = match sent.map(|payment| &payment.amount) {
        Some(Some(amount)) => format!("; we sent {amount}"),
        Some(None) => "; the query had no `amount` to compare".to_owned(),
        None => String::new(),
    };
    if let Some(clue) = clue {
        let place = if entry.names_row() { "identifier" } else { "text" };
        return format!("({theirs}{ours}; only {clue} in the entry's {place} matches this payment)");
    }
    let codes = match entry.kind {
        EntryKind::Returned if !entry.names_us && sent.is_some_and(|payment| !payment.is_exact) => {
            "; the trace number is not ours, and the reader has no `company_id` to compare"
        }
        EntryKind::Returned => "",
        EntryKind::Doubtful => {
            "; the entry is a reversal without a reason, has the opposite direction (credit or debit), is not booked \
             yet, or is not an ordinary return"
        }
        EntryKind::Possible => "; it is not marked as a return to our account",
        EntryKind::Other => "; the bank's codes say that it is another kind of payment, or another company's",
    };
    format!("({theirs}{ours}{codes})")
}
