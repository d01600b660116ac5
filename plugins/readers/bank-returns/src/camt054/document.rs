//! Walks the XML once, and holds only one entry's own fields and one of its transactions.

use answer_fields::text::{MOST_PIECES, Piece, Text};
use answer_fields::tree::{Parser as _, Token, XmlParser};
use waybill_guest::Failure;
use waybill_guest::answers::{Answer, Word};

const REPORTS: [&[u8]; 3] = [b"/BkToCstmrDbtCdtNtfctn/Ntfctn", b"/BkToCstmrStmt/Stmt", b"/BkToCstmrAcctRpt/Rpt"];
const ENTRY: &[u8] = b"/Ntry";
const TRANSACTION: &[u8] = b"/Ntry/NtryDtls/TxDtls";

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Field {
    Direction,
    Status,
    Reversal,
    Family,
    SubFamily,
    EndToEndId,
    InstructionId,
    MessageId,
    Mandate,
    ReasonCode,
    Reason,
    Remark,
    Amount,
    Currency,
    InstructedAmount,
    InstructedCurrency,
    TransactionAmount,
    TransactionCurrency,
}

impl Field {
    /// The field at this path below an entry or a transaction.
    const fn at(path: &[u8]) -> Option<Self> {
        Some(match path {
            b"/CdtDbtInd" => Self::Direction,
            b"/Sts" | b"/Sts/Cd" => Self::Status,
            b"/RvslInd" => Self::Reversal,
            b"/BkTxCd/Domn/Fmly/Cd" => Self::Family,
            b"/BkTxCd/Domn/Fmly/SubFmlyCd" => Self::SubFamily,
            b"/Refs/EndToEndId" => Self::EndToEndId,
            b"/Refs/InstrId" => Self::InstructionId,
            b"/Refs/MsgId" => Self::MessageId,
            b"/Refs/MndtId" => Self::Mandate,
            b"/RtrInf/Rsn/Cd" | b"/RtrInf/Rsn/Prtry" => Self::ReasonCode,
            b"/RtrInf/AddtlInf" => Self::Reason,
            b"/AddtlNtryInf"
            | b"/AddtlTxInf"
            | b"/RmtInf/Ustrd"
            | b"/RmtInf/Strd/CdtrRefInf/Ref"
            | b"/RmtInf/Strd/RfrdDocInf/Nb"
            | b"/RmtInf/Strd/AddtlRmtInf" => Self::Remark,
            b"/Amt" => Self::Amount,
            b"/Amt/@Ccy" => Self::Currency,
            b"/AmtDtls/InstdAmt/Amt" => Self::InstructedAmount,
            b"/AmtDtls/InstdAmt/Amt/@Ccy" => Self::InstructedCurrency,
            b"/AmtDtls/TxAmt/Amt" => Self::TransactionAmount,
            b"/AmtDtls/TxAmt/Amt/@Ccy" => Self::TransactionCurrency,
            _ => return None,
        })
    }
}

/// The fields of an entry, or of a transaction in it.
#[derive(Default)]
struct Fields {
    values: Vec<(Field, Piece)>,
    has_return_information: bool,
}

impl Fields {
    fn get(&self, field: Field) -> impl Iterator<Item = &Piece> {
        self.values.iter().filter(move |(known, _)| *known == field).map(|(_, piece)| piece)
    }

    fn add(&mut self, path: &[u8], text: &mut Text) {
        self.has_return_information |= path == b"/RtrInf";
        if let Some(field) = Field::at(path).filter(|field| self.get(*field).count() < MOST_PIECES) {
            self.values.extend(text.take().into_iter().map(|piece| (field, piece)));
        }
    }
}

/// One transaction, or the transactions of an entry that the bank has not listed.
pub struct Transaction<'a> {
    /// The name of its element.
    pub name: &'a Word,
    pub account: Option<&'a Word>,
    own: &'a Fields,
    entry: &'a Fields,
    /// The entry has no other transaction, so its amounts are this one's.
    is_alone: bool,
}

impl Transaction<'_> {
    pub fn pieces(&self, field: Field) -> impl Iterator<Item = &Piece> {
        let inherits = (self.is_alone || field == Field::SubFamily) && self.own.get(field).next().is_none();
        if inherits { self.entry.get(field) } else { self.own.get(field) }
    }

    /// Its free texts, and those of its entry unless other transactions share them.
    pub fn remarks(&self) -> Vec<Piece> {
        let of_entry = (self.is_alone && !std::ptr::eq(self.own, self.entry)).then_some(self.entry);
        [self.own].into_iter().chain(of_entry).flat_map(|fields| fields.get(Field::Remark)).cloned().collect()
    }

    /// It is `None` also for a field that occurs twice, or that a comment splits.
    pub fn word(&self, field: Field) -> Option<&Piece> {
        let mut pieces = self.pieces(field);
        pieces.next().filter(|_| pieces.next().is_none())
    }

    /// True if the transaction or its entry has one of these codes.
    pub fn is(&self, field: Field, codes: &[&str]) -> bool {
        self.own.get(field).chain(self.entry.get(field)).any(|piece| codes.iter().any(|code| piece.word.is(code)))
    }

    pub const fn has_return_information(&self) -> bool {
        self.own.has_return_information
    }
}

type TransactionSink<'a> = &'a mut dyn FnMut(&Transaction<'_>) -> Result<(), Failure>;

/// The entry that is being read.
#[derive(Default)]
struct Entry {
    fields: Fields,
    open: Fields,
    /// The last whole transaction, which waits until it is known whether another follows.
    previous: Option<(Word, Fields)>,
    listed: u64,
    /// The number of transactions by the bank's own count.
    counted: u64,
}

impl Entry {
    /// Takes an element that has ended. `path` begins below the report.
    fn close(
        &mut self,
        path: &[u8],
        name: Word,
        text: &mut Text,
        account: Option<&Word>,
        take: TransactionSink<'_>,
    ) -> Result<(), Failure> {
        let mut hand_over = |name: &Word, own: &Fields, entry: &Fields, is_alone| {
            take(&Transaction { name, account, own, entry, is_alone })
        };
        if path == TRANSACTION {
            self.listed += 1;
            if let Some((name, own)) = self.previous.replace((name, std::mem::take(&mut self.open))) {
                hand_over(&name, &own, &self.fields, false)?;
            }
        } else if path == ENTRY {
            let Self { mut fields, previous, listed, counted, .. } = std::mem::take(self);
            if let Some((name, own)) = previous {
                hand_over(&name, &own, &fields, listed.max(counted) == 1)?;
                fields.has_return_information |= own.has_return_information;
            }
            if listed < counted.max(1) {
                hand_over(&name, &fields, &fields, true)?;
            }
        } else if path == b"/Ntry/NtryDtls/Btch/NbOfTxs" {
            let count = text.take().first().and_then(|piece| piece.word.text().parse::<u32>().ok());
            self.counted += u64::from(count.unwrap_or_default());
        } else if let Some(below) = path.strip_prefix(TRANSACTION) {
            self.open.add(below, text);
        } else if let Some(below) = path.strip_prefix(ENTRY) {
            if self.listed > 1 && Field::at(below).is_some_and(|field| field != Field::Remark) {
                return Err("an entry has its amount or its codes after its transactions: ask the bank".into());
            }
            self.fields.add(below, text);
        }
        Ok(())
    }
}

pub fn each_transaction(answer: &Answer, take: TransactionSink<'_>) -> Result<(), Failure> {
    let mut parser = XmlParser::new(answer.reopen())?;
    let (mut path, mut names, mut text) = (Vec::new(), Vec::new(), Text::default());
    // The length of the path of the latest report.
    let mut report_path = None;
    let (mut account, mut entry) = (None, Entry::default());
    while let Some(token) = parser.next_token()? {
        match token {
            Token::Open(name) => {
                path.push(b'/');
                path.extend_from_slice(name.bytes());
                names.push(name);
                text = Text::default();
                if REPORTS.iter().any(|report| path.ends_with(report)) {
                    (report_path, account) = (Some(path.len()), None);
                }
            }
            Token::Literal(word) => text.add_literal(word),
            Token::Escaped(word) => text.add_escaped(word.bytes(), word.span().at + word.bytes().len() as u64),
            Token::Close => {
                let name = names.pop().ok_or("the XML is not well formed")?;
                let parent = path.len() - name.bytes().len() - 1;
                match report_path.and_then(|length| path.get(length..)) {
                    Some(b"/Acct/Id/IBAN") => account = text.take_whole()?.map(|piece| piece.word),
                    Some(below) => entry.close(below, name, &mut text, account.as_ref(), take)?,
                    None => {}
                }
                path.truncate(parent);
                text = Text::default();
            }
            Token::EmptyList(_) | Token::Null(_) => {}
        }
    }
    report_path
        .map(drop)
        .ok_or_else(|| "the file is not a camt.054: see what it says, and check `name` under [answers]".into())
}
