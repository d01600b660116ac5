//! Cuts the file into records, each of which must have a known type, and of which the last must be the trailer.

use std::io::BufRead as _;
use std::ops::Range;

use waybill_guest::Failure;
use waybill_guest::answers::{Answer, Word};

use crate::layout::{Layout, MOST_RECORD_BYTES, TRAILER};

/// Old programs end a file with the last of these.
const LINE_ENDS: &[u8] = b"\r\n\x1a";

pub struct Line {
    pub text: Word,
    /// Where it has the letters of its type.
    pub type_name: Range<usize>,
    /// The setting that lists its type.
    pub setting: &'static str,
    /// It has its full length or a line break, so that only blanks can be missing at its end.
    pub is_whole: bool,
}

pub fn each_line(
    mut answer: Answer,
    layout: &Layout<'_>,
    mut take: impl FnMut(&Line) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let has_line_breaks = answer
        .fill_buf()?
        .trim_ascii()
        .split(|byte| LINE_ENDS.contains(byte))
        .filter(|line| !line.is_empty())
        .nth(1)
        .is_some();
    let (mut number, mut is_after_trailer) = (0_u64, false);
    while let Some((text, is_whole)) = next_record(&mut answer, layout, has_line_breaks)? {
        // Records of nines fill the last block.
        let is_filler = text.bytes().len() > 9 && text.bytes().iter().all(|byte| *byte == b'9');
        if text.is_blank() || (is_after_trailer && is_filler) {
            continue;
        }
        number += 1;
        let found = layout.types.iter().find_map(|&(one, setting)| Some((layout.type_in(text.bytes(), one)?, setting)));
        let Some((type_name, setting)) = found else {
            return Err(format!("record {number} has a type that no setting lists: see what it says, and if that is nothing about a row, add its type to \"other_records\"").into());
        };
        is_after_trailer = setting == TRAILER;
        if !is_whole && (!is_after_trailer || (!has_line_breaks && layout.record_length.is_some())) {
            return Err(format!(
                "the file is cut off in record {number}: ask the partner for all of it, or check \"record_length\""
            )
            .into());
        }
        // A line break that is missing would hide the record after it.
        let length = || String::from_utf8_lossy(text.bytes().trim_ascii_end()).chars().count();
        if layout.record_length.is_some_and(|most| text.bytes().len() > most && length() > most) {
            return Err(format!("record {number} is longer than the setting \"record_length\" says").into());
        }
        take(&Line { text, type_name, setting, is_whole })?;
    }
    if number == 0 {
        Err("the file is empty: ask the partner what that means".into())
    } else if layout.has_trailer() && !is_after_trailer {
        Err("the file is cut off before its trailer: ask the partner for all of it, or check \"trailer\" and \"record_length\"".into())
    } else if number == 1 && is_after_trailer && layout.file_fields.is_empty() {
        // An error message may begin with the trailer's letter.
        Err("the file has only a trailer: see what it says, and if that is normal, set \"refused_count\" or \"require\"".into())
    } else {
        Ok(())
    }
}

/// Returns a record, and whether it is whole.
fn next_record(
    answer: &mut Answer,
    layout: &Layout<'_>,
    has_line_breaks: bool,
) -> Result<Option<(Word, bool)>, Failure> {
    let (at, mut bytes, mut length) = (answer.position(), Vec::new(), 0);
    let most = layout.record_length.filter(|_| !has_line_breaks);
    loop {
        let chunk = answer.fill_buf()?;
        let end = chunk.iter().position(|byte| {
            let counts = layout.counts_characters != Some(true) || byte & 0xC0 != 0x80;
            let is_end = LINE_ENDS.contains(byte) || (counts && Some(length) == most);
            length += usize::from(counts && !is_end);
            is_end
        });
        let (own, rest) = chunk.split_at(end.unwrap_or(chunk.len()));
        let has_break = rest.first().is_some_and(|byte| LINE_ENDS.contains(byte));
        let consumed = own.len() + usize::from(has_break);
        bytes.extend_from_slice(own);
        answer.consume(consumed);
        if bytes.len() > MOST_RECORD_BYTES {
            return Err("a line is longer than 64 KiB: if the file has no line breaks, set \"record_length\"".into());
        }
        if end.is_some() || consumed == 0 {
            let is_whole = has_break || layout.record_length.is_some_and(|full| length >= full);
            return Ok((has_break || !bytes.is_empty()).then(|| (Word::new(at, bytes), is_whole)));
        }
    }
}
