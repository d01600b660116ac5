//! Reads JSON's signs and values as the file writes them, each with its offset. Unlike a library's parser, it needs no
//! memory for a long value, and half of a surrogate pair in a message does not make the whole answer unreadable.

use std::io::BufRead as _;

use waybill_guest::Failure;
use waybill_guest::answers::{Answer, Word};

pub const MALFORMED: &str = "the JSON is not well formed: ask the partner";
const CUT_OFF: &str = "the JSON is cut off: ask the partner for all of it";
/// Only so much of a value is kept. That is more than the host takes for a key, so a shortened one never counts.
const KEPT_BYTES: usize = 4096;

pub struct Lexer(pub Answer);

impl Lexer {
    /// Skips blanks, and shows the byte after them.
    pub fn peek(&mut self) -> Result<Option<u8>, Failure> {
        loop {
            match self.0.fill_buf()?.first().copied() {
                Some(byte) if byte.is_ascii_whitespace() => self.0.consume(1),
                other => return Ok(other),
            }
        }
    }

    /// Takes this sign if it comes next. The file must not end here.
    pub fn take(&mut self, sign: u8) -> Result<bool, Failure> {
        let is_next = self.peek()?.ok_or(CUT_OFF)? == sign;
        self.0.consume(usize::from(is_next));
        Ok(is_next)
    }

    pub fn require(&mut self, sign: u8) -> Result<(), Failure> {
        if self.take(sign)? { Ok(()) } else { Err(MALFORMED.into()) }
    }

    /// The rest of a string whose first quotation mark was taken.
    pub fn string(&mut self) -> Result<Word, Failure> {
        let (mut is_escaped, mut hex_digits, mut is_valid) = (false, 0, true);
        let word = self.until(|byte| {
            if hex_digits > 0 {
                hex_digits -= 1;
                is_valid = byte.is_ascii_hexdigit();
            } else if is_escaped {
                (is_escaped, hex_digits) = (false, if byte == b'u' { 4 } else { 0 });
                is_valid = b"\"\\/bfnrtu".contains(&byte);
            } else if byte == b'"' {
                return true;
            } else {
                (is_escaped, is_valid) = (byte == b'\\', byte >= b' ');
            }
            !is_valid
        })?;
        self.0.consume(1);
        if is_valid { Ok(word) } else { Err(MALFORMED.into()) }
    }

    /// A number, `true`, `false` or `null`.
    pub fn bare_value(&mut self) -> Result<Word, Failure> {
        let word = self.until(|byte| !byte.is_ascii_alphanumeric() && !b"+-.".contains(&byte))?;
        let is_valid = match word.bytes() {
            b"true" | b"false" | b"null" => true,
            all @ [.., last] => {
                last.is_ascii_digit() && all.iter().all(|byte| byte.is_ascii_digit() || b"+-.eE".contains(byte))
            }
            [] => false,
        };
        if is_valid { Ok(word) } else { Err(MALFORMED.into()) }
    }

    fn until(&mut self, mut is_end: impl FnMut(u8) -> bool) -> Result<Word, Failure> {
        let (at, mut kept) = (self.0.position(), Vec::new());
        loop {
            let chunk = self.0.fill_buf()?;
            if chunk.is_empty() {
                return Err(CUT_OFF.into());
            }
            let end = chunk.iter().position(|byte| is_end(*byte));
            let length = end.unwrap_or(chunk.len());
            kept.extend_from_slice(chunk.split_at(length.min(KEPT_BYTES - kept.len())).0);
            self.0.consume(length);
            if end.is_some() {
                return Ok(Word::new(at, kept));
            }
        }
    }
}
