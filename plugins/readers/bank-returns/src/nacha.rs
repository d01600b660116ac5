//! The returns and notices of change in a NACHA file. Ranges count from 0, so each begins one below the format's position.
//!
//! | setting | meaning | default |
//! | --- | --- | --- |
//! | `payments` | what our files have: `credits` or `debits` | `credits` |
//! | `company_id` | the company identification in our batch headers | any batch may be ours |

use std::io::BufRead as _;
use std::ops::Range;

use waybill_guest::answers::{
    Amount, Answer, BankEntry, EntryKind, FileKind, Finding, Findings, Review, Settings, Statement, Verdict, Word,
};
use waybill_guest::{Declaration, Failure};

use crate::{Payments, is_same};

const RECORD_BYTES: usize = 94;
/// Old programs end a file with the last of these.
const LINE_ENDS: &[u8] = b"\r\n\x1a";

const BATCH_COMPANY: Range<usize> = 40..50;
const ENTRY_CODE: Range<usize> = 1..3;
const ENTRY_AMOUNT: Range<usize> = 29..39;
const ENTRY_ID: Range<usize> = 39..54;
const ENTRY_TRACE: Range<usize> = 79..94;
const ADDENDA_CODE: Range<usize> = 3..6;
const ADDENDA_ORIGINAL_TRACE: Range<usize> = 6..21;
const ADDENDA_TEXT: Range<usize> = 35..79;
/// The file control record has only blanks after its totals.
const FILE_CONTROL_BYTES: usize = 55;

pub struct Nacha<'a> {
    payments: Payments,
    company: Option<&'a str>,
    /// The host has converted the file from an encoding with one byte for each character.
    counts_characters: bool,
}

impl<'a> Nacha<'a> {
    pub fn declared() -> Vec<Declaration> {
        vec![Payments::declaration(), Declaration::text("company_id")]
    }

    pub fn new(settings: &'a Settings) -> Result<Self, Failure> {
        let counts_characters = settings.setting("positions") == Some("characters");
        Ok(Self { payments: Payments::read(settings)?, company: settings.setting("company_id"), counts_characters })
    }

    pub fn read(&self, answer: &mut Answer, findings: &mut Findings) -> Result<FileKind, Failure> {
        let has_lines = answer.fill_buf()?.iter().take(RECORD_BYTES * 3 / 2).any(|byte| LINE_ENDS.contains(byte));
        let (mut company, mut has_header, mut is_complete) = (None, false, false);
        let (mut entry, mut is_reported) = (None, false);
        while let Some(record) = self.next_record(answer, has_lines)? {
            let at = record.span().at;
            if record.is_blank() || record.bytes().iter().all(|byte| *byte == b'9') {
                continue;
            }
            if !record.bytes().starts_with(b"7")
                && let Some(entry) = entry.take().filter(|_| !is_reported)
            {
                self.report(&entry, None, company.as_ref(), findings)?;
            }
            has_header |= record.bytes().starts_with(b"1");
            is_complete = record.bytes().starts_with(b"9") && record.bytes().len() >= FILE_CONTROL_BYTES;
            match (record.bytes(), &entry) {
                ([b'6', ..], _) => (entry, is_reported) = (Some(record), false),
                ([b'7', b'9', b'8' | b'9', ..], Some(entry)) => {
                    self.report(entry, Some(&record), company.as_ref(), findings)?;
                    is_reported = true;
                }
                ([b'7', b'0' | b'1', ..], Some(_)) => {}
                ([kind @ (b'1' | b'5' | b'8' | b'9'), ..], _) => {
                    company = (*kind == b'5').then(|| self.field(&record, BATCH_COMPANY));
                    if rejection(&record).is_some() {
                        findings.report_unclear(at, [&record])?;
                    }
                }
                _ if has_header => findings.report_unclear(at, [&record])?,
                _ => {
                    return Err(
                        "the file is not a NACHA file: see what it says, and check `name` under [answers]".into()
                    );
                }
            }
        }
        if is_complete {
            Ok(FileKind::Answer)
        } else {
            Err("the file is empty, or is cut off before its file control record: ask the bank for all of it".into())
        }
    }

    fn kind_of(&self, entry: &Word, addenda: Option<&Word>, company: Option<&Word>) -> EntryKind {
        let digit = entry.bytes().get(ENTRY_CODE.end - 1).copied().unwrap_or_default();
        let (credits, debits) = (b'1'..=b'4', b'5'..=b'9');
        let (ours, others) = if self.payments == Payments::Debits { (debits, credits) } else { (credits, debits) };
        // The codes R61 to R77 dishonor or contest an earlier return.
        let is_plain = |addenda: &Word| !("R61"..="R77").contains(&&*self.field(addenda, ADDENDA_CODE).text());
        if is_same(self.company, company) == Some(false) || others.contains(&digit) {
            EntryKind::Other
        } else if ours.contains(&digit) && addenda.is_some_and(is_plain) {
            EntryKind::Returned
        } else if addenda.is_some() || b"16".contains(&digit) || rejection(entry).is_some() {
            EntryKind::Doubtful
        } else {
            EntryKind::Possible
        }
    }

    fn report(
        &self,
        entry: &Word,
        addenda: Option<&Word>,
        company: Option<&Word>,
        findings: &mut Findings,
    ) -> Result<(), Failure> {
        let kind = self.kind_of(entry, addenda, company);
        let (code, trace) = match (addenda, rejection(entry)) {
            (Some(addenda), _) => {
                (self.field(addenda, ADDENDA_CODE), Some(self.field(addenda, ADDENDA_ORIGINAL_TRACE)))
            }
            (None, Some(code)) => (code, None),
            (None, None) => (self.field(entry, ENTRY_CODE), Some(self.field(entry, ENTRY_TRACE))),
        };
        let field = |range| Some(self.field(entry, range).trim()).filter(|word| !word.is_blank());
        let (trace, id) = (trace.filter(|trace| !trace.is_blank()), field(ENTRY_ID));
        let label: Vec<_> = trace.iter().chain(&id).collect();
        if label.is_empty() || code.is_blank() {
            let is_return = matches!(kind, EntryKind::Returned | EntryKind::Doubtful);
            return if is_return {
                findings.report_unclear(entry.span().at, [entry].into_iter().chain(addenda))
            } else {
                Ok(())
            };
        }
        let text = addenda.map(|addenda| self.field(addenda, ADDENDA_TEXT));
        let finding = text.iter().fold(Finding::row(label, &code), Finding::because);
        let is_notice = addenda.is_some_and(|addenda| addenda.bytes().starts_with(b"798"));
        let verdict = Some(if is_notice { Verdict::Accepted } else { Verdict::Refused });
        let cents = field(ENTRY_AMOUNT).filter(|_| !is_notice);
        let entry = BankEntry {
            kind,
            key: id.as_ref().map(Word::decoded),
            names_us: is_same(self.company, company) == Some(true),
            amount: cents.map(|cents| Amount { value: cents.decoded(), implied_decimals: 2, currency: None }),
            original_amount: None,
        };
        findings.report_for_review(Statement { finding, row: None, verdict, is_notice }, Review::Entry(entry))
    }

    /// A field never begins or ends within a character.
    fn field(&self, record: &Word, range: Range<usize>) -> Word {
        let Ok(text) = str::from_utf8(record.bytes()) else { return record.slice(range) };
        let offset = |position| {
            if self.counts_characters {
                text.char_indices().nth(position).map_or(text.len(), |(offset, _)| offset)
            } else {
                text.floor_char_boundary(position)
            }
        };
        record.slice(offset(range.start)..offset(range.end))
    }

    /// The next line, or the next 94 positions of a file without line breaks.
    fn next_record(&self, answer: &mut Answer, has_lines: bool) -> Result<Option<Word>, Failure> {
        let (at, mut bytes) = (answer.position(), Vec::new());
        let mut room = if has_lines { 4 * RECORD_BYTES } else { RECORD_BYTES };
        loop {
            let chunk = answer.fill_buf()?;
            let fits = |byte: &&u8| {
                let continues_character = self.counts_characters && **byte & 0xC0 == 0x80;
                continues_character || room.checked_sub(1).inspect(|rest| room = *rest).is_some()
            };
            let length = chunk.iter().take_while(|byte| !LINE_ENDS.contains(byte)).take_while(fits).count();
            let has_break = chunk.get(length).is_some_and(|byte| LINE_ENDS.contains(byte));
            bytes.extend_from_slice(chunk.split_at(length).0);
            answer.consume(length + usize::from(has_break));
            if has_break || length == 0 {
                break;
            }
        }
        // A line break that is missing would hide the record after it. Banks differ in how they count other characters.
        if bytes.trim_ascii_end().iter().filter(|byte| byte.is_ascii()).count() > RECORD_BYTES {
            return Err(format!("the record at byte {at} is longer than 94 characters: ask the bank").into());
        }
        Ok((answer.position() > at).then(|| Word::new(at, bytes)))
    }
}

/// Some banks reject a record by echoing it with a code such as `REJ06030` near its end.
fn rejection(record: &Word) -> Option<Word> {
    let end = record.slice(ENTRY_TRACE.start..usize::MAX);
    let start = end.bytes().windows(4).position(|bytes| bytes == b"REJ0")?;
    Some(end.slice(start..start + 8))
}
