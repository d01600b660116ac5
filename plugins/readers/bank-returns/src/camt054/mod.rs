//! The entries of a camt.054. A camt.052 or camt.053 has the same entries, and is read alike.
//!
//! | setting | meaning | default |
//! | --- | --- | --- |
//! | `payments` | what our files have: `credits` (transfers) or `debits` (direct debits) | `credits` |
//! | `account` | the IBAN of our account | any account may be ours |
//! | `row_id` | which id of a payment is the row's key: `end_to_end` (`EndToEndId`) or `instruction` (`InstrId`) | `end_to_end` |

mod document;

use answer_fields::text::{Piece, complete};
use waybill_guest::answers::{
    Amount, Answer, BankEntry, EntryKind, FileKind, Finding, Findings, Review, Settings, Statement, Verdict,
};
use waybill_guest::{Declaration, Failure};

use self::document::{Field, Transaction, each_transaction};
use crate::{Payments, is_same};

/// The bank transaction codes for a return, an unpaid debit, a reversal and a cancellation.
const RETURN_CODES: [&str; 6] = ["RRTN", "ARET", "UPDD", "AREV", "RPCR", "RCDD"];
const ISSUED_TRANSFERS: [&str; 2] = ["ICDT", "IRCT"];
const RECEIVED_TRANSFERS: [&str; 2] = ["RCDT", "RRCT"];
const DIRECT_DEBITS: [&str; 2] = ["IDDT", "RDDT"];
const CARDS_AND_CHEQUES: [&str; 4] = ["CCRD", "MCRD", "ICHQ", "RCHQ"];

pub struct Camt054<'a> {
    payments: Payments,
    account: Option<&'a str>,
    row_id: Field,
}

impl<'a> Camt054<'a> {
    pub fn declared() -> Vec<Declaration> {
        vec![
            Payments::declaration(),
            Declaration::text("account"),
            Declaration::choice("row_id", &["end_to_end", "instruction"]),
        ]
    }

    pub fn new(settings: &'a Settings) -> Result<Self, Failure> {
        Ok(Self {
            payments: Payments::read(settings)?,
            account: settings.setting("account"),
            row_id: settings
                .one_of("row_id", &[("end_to_end", Field::EndToEndId), ("instruction", Field::InstructionId)])?,
        })
    }

    pub fn read(&self, answer: &Answer, findings: &mut Findings) -> Result<FileKind, Failure> {
        each_transaction(answer, &mut |transaction| match self.kind_of(transaction) {
            Some(kind) => self.report(transaction, kind, findings),
            None => Ok(()),
        })?;
        Ok(FileKind::Answer)
    }

    /// It is `None` for an ordinary entry that cannot undo one of our payments.
    fn kind_of(&self, transaction: &Transaction<'_>) -> Option<EntryKind> {
        let is_family = |codes: &[&str]| transaction.is(Field::Family, codes);
        let is_transfer = is_family(&ISSUED_TRANSFERS) || is_family(&RECEIVED_TRANSFERS);
        let (sent, back, is_own_family, is_other_family) = if self.payments == Payments::Debits {
            ("CRDT", "DBIT", is_family(&["IDDT"]), is_transfer || is_family(&["RDDT"]))
        } else {
            let is_debit = is_family(&DIRECT_DEBITS) || (!is_transfer && transaction.word(Field::Mandate).is_some());
            ("DBIT", "CRDT", is_family(&ISSUED_TRANSFERS), is_debit)
        };
        let is_other_family = is_other_family || is_family(&CARDS_AND_CHEQUES);
        let [is_as_sent, comes_back] = [sent, back].map(|code| transaction.is(Field::Direction, &[code]));
        let is_return = transaction.has_return_information() || transaction.is(Field::SubFamily, &RETURN_CODES);
        // A bank also reverses an entry in order to book it again, so a reversal alone proves no return.
        let is_marked = is_return || transaction.is(Field::Reversal, &["true", "1"]);
        let is_elsewhere = is_same(self.account, transaction.account) == Some(false);
        if !is_marked {
            let kind =
                if is_family(&RECEIVED_TRANSFERS) || is_elsewhere { EntryKind::Other } else { EntryKind::Possible };
            return (!is_other_family && (comes_back || !is_as_sent)).then_some(kind);
        }
        Some(if is_other_family || (is_as_sent && !comes_back && !is_own_family) {
            EntryKind::Other
        } else if is_elsewhere {
            EntryKind::Possible
        } else if is_return && comes_back && !is_as_sent && !transaction.is(Field::Status, &["PDNG", "FUTR", "INFO"]) {
            EntryKind::Returned
        } else {
            EntryKind::Doubtful
        })
    }

    fn report(&self, transaction: &Transaction<'_>, kind: EntryKind, findings: &mut Findings) -> Result<(), Failure> {
        let is_return = matches!(kind, EntryKind::Returned | EntryKind::Doubtful);
        let id = transaction.word(self.row_id).filter(|id| !id.word.is("NOTPROVIDED"));
        let sub_family = transaction.word(Field::SubFamily);
        let code = transaction.word(Field::ReasonCode).or(sub_family).map_or(transaction.name, |piece| &piece.word);
        if let Some(id) = id {
            let message = transaction.word(Field::MessageId);
            let delivery = message.map(|id| id.word.trim().span());
            let reasons: Vec<Piece> = transaction.pieces(Field::Reason).cloned().collect();
            let finding = complete(Finding { delivery, ..Finding::row([&id.word], code) }, &[id], &reasons)?;
            self.report_entry(transaction, kind, finding, findings)?;
        } else if is_return {
            let shown =
                [Field::Amount, Field::Currency, Field::SubFamily, Field::ReasonCode, Field::Reason, Field::Remark];
            let words = shown.into_iter().flat_map(|field| transaction.pieces(field)).map(|piece| &piece.word);
            findings.report_unclear(transaction.name.span().at, words)?;
        }
        let remarks = transaction.remarks();
        if remarks.is_empty() || (is_return && id.is_some()) {
            return Ok(());
        }
        // The host searches the text of an entry that names no row for our ids.
        let kind = if is_return { EntryKind::Possible } else { kind };
        self.report_entry(transaction, kind, complete(Finding::file(code), &[], &remarks)?, findings)
    }

    fn report_entry(
        &self,
        transaction: &Transaction<'_>,
        kind: EntryKind,
        finding: Finding,
        findings: &mut Findings,
    ) -> Result<(), Failure> {
        let amount = |value, currency| {
            let text = |field| transaction.word(field).map(|piece| piece.word.decoded());
            Some(Amount { value: text(value)?, implied_decimals: 0, currency: text(currency) })
        };
        let statement = Statement { verdict: Some(Verdict::Refused), ..finding.into() };
        let entry = BankEntry {
            kind,
            key: None,
            names_us: is_same(self.account, transaction.account) == Some(true),
            amount: amount(Field::Amount, Field::Currency),
            original_amount: amount(Field::InstructedAmount, Field::InstructedCurrency)
                .or_else(|| amount(Field::TransactionAmount, Field::TransactionCurrency)),
        };
        findings.report_for_review(statement, Review::Entry(entry))
    }
}
