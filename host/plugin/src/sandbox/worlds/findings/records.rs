//! Takes the records that are no plain statements: a bank's entries, and what the reader has skipped or not understood.

use waybill_rules::answers::returns::{Amount, BankEntry, EntryKind};
use waybill_rules::answers::{AnswerResult, Finding, RecordKind, Subject, means_warning};

use super::{Reading, Refusal, by_the_reader};
use crate::sandbox::bindings::findings::{self as reported, Escaping, OpenRecord, Span, Statement, Verdict};

impl Reading {
    pub(super) async fn take_records(&mut self, found: Vec<OpenRecord>) -> Result<(), Refusal> {
        self.admit(found.len())?;
        let mut chunk = Vec::new();
        for record in found {
            let (at, taken) = match record {
                OpenRecord::Entry(entry) => (entry.statement.finding.code.at, self.entry(entry).await.map(Some)),
                OpenRecord::Skipped(statement) => (statement.finding.code.at, self.skipped(statement).await),
                OpenRecord::Unclear(reported::UnclearRecord { at, words, escaping }) => {
                    (at, self.reason(words, escaping).await.map(|words| Some(Finding::unclear(at, words))))
                }
            };
            chunk.extend(match taken {
                Err(Refusal::Invalid(why)) => Some(Finding::unclear(at, Some(why))),
                taken => taken?,
            });
        }
        self.pass_on(chunk).await
    }

    async fn entry(&mut self, entry: reported::BankEntry) -> Result<Finding, Refusal> {
        let escaping = entry.statement.finding.escaping;
        let finding = self.finding(entry.statement).await?;
        if !matches!(finding.subject, Subject::Row(_)) {
            return Err(by_the_reader("a bank's entry that is about no row"));
        }
        let entry = BankEntry {
            kind: match entry.kind {
                reported::EntryKind::Returned => EntryKind::Returned,
                reported::EntryKind::Doubtful => EntryKind::Doubtful,
                reported::EntryKind::Possible => EntryKind::Possible,
                reported::EntryKind::Other => EntryKind::Other,
            },
            key: self.optional_word(entry.key, escaping, "a row").await?,
            names_us: entry.names_us,
            amount: self.amount(entry.amount).await?,
            original_amount: self.amount(entry.original_amount).await?,
        };
        Ok(Finding { kind: RecordKind::Entry(Box::new(entry)), ..finding })
    }

    /// It is `None` if the record is known to refuse nothing.
    async fn skipped(&mut self, statement: Statement) -> Result<Option<Finding>, Refusal> {
        self.skipped += 1;
        if statement.verdict == Some(Verdict::Accepted) && !self.meanings.reads_returns {
            return Ok(None);
        }
        let code = self.word(statement.finding.code, statement.finding.escaping, "the result").await?;
        let meaning = self.meanings.of_listed_word(&code);
        if meaning == Some(AnswerResult::Accepted) || means_warning(&code) {
            return Ok(None);
        }
        let finding = self.finding(Statement { verdict: Some(Verdict::Received), ..statement }).await?;
        Ok(Some(Finding { kind: RecordKind::Skipped, result: meaning.unwrap_or(AnswerResult::Accepted), ..finding }))
    }

    async fn amount(&mut self, amount: Option<reported::Amount>) -> Result<Option<Amount>, Refusal> {
        let Some(reported::Amount { value, implied_decimals, currency }) = amount else { return Ok(None) };
        let value = self.word(value, Escaping::Plain, "an amount").await?;
        let currency = self.optional_word(currency, Escaping::Plain, "a currency").await?;
        Ok(Some(Amount::new(&value, implied_decimals.into(), currency)))
    }

    async fn optional_word(
        &mut self,
        span: Option<Span>,
        escaping: Escaping,
        what: &str,
    ) -> Result<Option<String>, Refusal> {
        let Some(span) = span else { return Ok(None) };
        self.word(span, escaping, what).await.map(Some)
    }
}
