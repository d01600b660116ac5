//! Stores a reader's findings while it reads. A record that may be somebody else's is first compared with the ledger.

use std::collections::{BTreeSet, HashMap};

use tokio::sync::mpsc;
use tokio_util::task::AbortOnDropHandle;
use uuid::Uuid;
use waybill_rules::answers::identifiers::with_hyphens;
use waybill_rules::answers::returns::{BankEntry, EntryKind, ReturnDoubt, ReturnMatch, SentPayment, match_return};
use waybill_rules::answers::{AnswerResult, Finding, RecordKind, Subject, TieBy};
use waybill_source::{RowLabel, RowSecret};
use waybill_store::StoreError;
use waybill_store::answers::reading::{self, Reading, RecordIdentifiers, RecordedFinding};

use crate::error::RoundError;
use crate::visit::Visit;

/// How many findings one statement records.
const CHUNK_FINDINGS: usize = 4096;
/// A reader may report one by one, so findings wait until they are so many.
const FEWEST_FINDINGS: usize = 1000;
/// A reader goes on while the findings of so many of its calls wait for the database.
pub(crate) const WAITING_CALLS: usize = 4;
/// Stands before the word that names a group, so that its digest is no row's. The words of findings have no such character.
const GROUP_MARK: &str = "\0";

/// The payments that were sent under each of some words.
type PaymentsByClue = HashMap<String, Vec<SentPayment>>;

pub(crate) struct Recorder<'a> {
    visit: &'a Visit<'a>,
    reading: Reading,
    pub secret: RowSecret,
    /// What the answer's name quotes.
    pub named: Option<(&'a str, TieBy)>,
    /// The reader has reported something other than a skipped record.
    pub has_findings: bool,
    next_number: i32,
}

impl<'a> Recorder<'a> {
    pub fn new(visit: &'a Visit<'a>, reading: Reading, secret: RowSecret, answer_name: &'a str) -> Self {
        let pattern = &visit.rules.name;
        let named = pattern.quote_in(answer_name).zip(pattern.quotes());
        Self { visit, reading, secret, named, has_findings: false, next_number: 0 }
    }

    /// Records until the reader has ended. After a failure the channel is closed, which ends the reader.
    pub async fn record_all(&mut self, mut receiver: mpsc::Receiver<Vec<Finding>>) -> Result<(), RoundError> {
        let (mut waiting, mut gathered) = (Vec::new(), Vec::new());
        while receiver.recv_many(&mut waiting, WAITING_CALLS).await > 0 {
            for mut findings in waiting.drain(..) {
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

    /// Puts the hyphens back into a UUID that was sent without them, if the ledger has the key only in that form.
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

    /// Leaves out the records that are provably not ours.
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
                clues.extend(entry.clues(finding.words.as_deref().unwrap_or_default()).iter().cloned());
            }
            records.push((finding, kind, sent));
        }
        let by_clue = self.payments_by_clue(clues).await?;
        let (mut matched, mut named_before) = (Vec::new(), None);
        for (finding, kind, sent) in records {
            match kind {
                RecordKind::Statement => matched.push(finding),
                RecordKind::Entry(entry) if !entry.names_row() => {
                    // The text of an unmarked entry follows its id, and often repeats it.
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
                    matched.extend(may_be_ours.then(|| odd_record(finding, why)));
                }
                RecordKind::Unclear { at } => {
                    let place = format!("at {at}");
                    let digest = Some(self.secret.key([GROUP_MARK, place.as_str()]));
                    let finding = RecordedFinding { digest, words: Some(vec![place]), ..finding };
                    matched.push(odd_record(finding, "unclear"));
                }
            }
        }
        Ok(matched)
    }

    /// A single word may be a row's key, or its label if the partner quotes labels.
    fn identifiers_of(&self, clue: &str) -> RecordIdentifiers {
        let label = self.visit.rules.quotes_labels.then(|| RowLabel::Word(clue).digest(&self.secret));
        RecordIdentifiers { digest: label, key: Some(self.secret.key([clue])), quote: None }
    }

    async fn payments_by_clue(&self, clues: BTreeSet<String>) -> Result<PaymentsByClue, RoundError> {
        let identifiers = clues.iter().map(|clue| self.identifiers_of(clue)).collect();
        let payments = self.payments_named(identifiers).await?;
        Ok(clues.into_iter().zip(payments).filter(|(_, sent)| !sent.is_empty()).collect())
    }

    /// A finding for each row to which one of the entry's clues leads. A clue proves nothing, so each needs a person.
    fn match_clues(
        &self,
        finding: &RecordedFinding,
        entry: &BankEntry,
        by_clue: &PaymentsByClue,
    ) -> Vec<RecordedFinding> {
        let suspected = entry.clues(finding.words.as_deref().unwrap_or_default()).iter().filter_map(|clue| {
            let mut payments: Vec<_> = by_clue.get(clue)?.iter().filter(|one| entry.may_be_about(clue, one)).collect();
            let is_label = payments.iter().any(|payment| payment.is_exact);
            payments.retain(|payment| payment.is_exact == is_label);
            let comparison = comparison_in_words(entry, Some(*payments.first()?), Some(clue.as_str()));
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
        let comparison = (!finding.is_notice).then(|| comparison_in_words(entry, payments.first(), None));
        finding.reason = with_comparison(finding.reason, comparison);
        // Without a ledger, only the file that a return quotes can match it.
        if self.visit.rules.query.is_none() && entry.kind == EntryKind::Returned {
            return Some(RecordedFinding { why_untied: None, ..finding });
        }
        let fitting_jobs = Some(payments.iter().map(|payment| payment.job).collect());
        Some(RecordedFinding { fitting_jobs, quote: None, ..finding })
    }

    fn convert(&mut self, finding: Finding) -> (RecordedFinding, RecordKind) {
        let is_warning = finding.is_warning();
        let Finding { delivery, subject, code, result, is_notice, reason, kind } = finding;
        self.has_findings |= match &kind {
            RecordKind::Entry(entry) => entry.names_row(),
            other => *other != RecordKind::Skipped,
        };
        let counted = match subject {
            // Where the builder joins or splits rows, the partner rightly counts another number than the file had.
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
        // Nobody needs the key of a row that is simply accepted, which may be personal data.
        let is_shown = is_notice || result != AnswerResult::Accepted || kind == RecordKind::Skipped;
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
        };
        (recorded, kind)
    }
}

/// The reader computes in the recorder's task, and would hold up a statement there.
async fn in_own_task<T: Send + 'static>(
    statement: impl Future<Output = Result<T, StoreError>> + Send + 'static,
) -> Result<T, RoundError> {
    Ok(AbortOnDropHandle::new(tokio::spawn(statement))
        .await
        .map_err(|error| RoundError::Reading(error.to_string()))??)
}

/// True of a record whose identifier must be compared with the ledger.
fn is_looked_up(kind: &RecordKind) -> bool {
    match kind {
        RecordKind::Entry(entry) => entry.names_row(),
        RecordKind::Skipped => true,
        RecordKind::Statement | RecordKind::Unclear { .. } => false,
    }
}

/// A record that decides nothing, and that a person must review.
fn odd_record(finding: RecordedFinding, why: &str) -> RecordedFinding {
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

/// It is stored with the bank's reason, because amounts are content too.
fn comparison_in_words(entry: &BankEntry, sent: Option<&SentPayment>, clue: Option<&str>) -> String {
    let theirs = match (&entry.amount, &entry.original_amount) {
        (Some(booked), Some(original)) if booked != original => {
            format!("the bank booked {booked} of an original {original}")
        }
        (Some(amount), _) | (_, Some(amount)) => format!("the bank booked {amount}"),
        (None, None) => "the bank gives no amount".to_owned(),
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
