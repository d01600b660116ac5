//! The text of an element, and findings whose words are partly escaped and partly CDATA.

use waybill_guest::Failure;
use waybill_guest::answers::{Escaping, Finding, Word};

/// A finding has no room for more reasons.
pub const MOST_PIECES: usize = 8;
/// A piece stops growing here, far beyond the longest word that the host takes.
const MOST_PIECE_BYTES: usize = 64 << 10;

/// Text that no markup interrupts.
#[derive(Clone)]
pub struct Piece {
    pub word: Word,
    is_literal: bool,
}

impl Piece {
    /// Text in which an ampersand stands for itself, as in CDATA.
    pub const fn literal(word: Word) -> Self {
        Self { word, is_literal: true }
    }

    /// The escaping under which it is read right, if that matters.
    pub fn escaping(&self) -> Option<Escaping> {
        self.word.bytes().contains(&b'&').then_some(if self.is_literal { Escaping::Plain } else { Escaping::Xml })
    }
}

/// Collects the text of one element, which comments and CDATA sections cut into pieces.
#[derive(Default)]
pub struct Text {
    pieces: Vec<Piece>,
    /// The escaped text that is still growing, and its offset.
    open: Vec<u8>,
    at: u64,
}

impl Text {
    /// Adds text or a reference, as the file writes it, that ends at this offset.
    pub fn add_escaped(&mut self, bytes: &[u8], end: u64) {
        let at = end - bytes.len() as u64;
        if at != self.at + self.open.len() as u64 || self.open.len() > MOST_PIECE_BYTES {
            self.close();
            self.at = at;
        }
        self.open.extend_from_slice(bytes);
    }

    /// Adds the content of a CDATA section whose `]]>` ends at this offset.
    pub fn add_cdata(&mut self, bytes: &[u8], end: u64) {
        self.add_literal(Word::new(end - 3 - bytes.len() as u64, bytes));
    }

    pub fn add_literal(&mut self, word: Word) {
        self.close();
        self.push(word, true);
    }

    /// Takes the pieces that are not blank.
    pub fn take(&mut self) -> Vec<Piece> {
        self.close();
        std::mem::take(&mut self.pieces)
    }

    /// Takes an id or a status, which can only be cut out in one piece.
    pub fn take_whole(&mut self) -> Result<Option<Piece>, Failure> {
        let mut pieces = self.take();
        if pieces.len() > 1 {
            return Err("a comment or a CDATA section is in the middle of an id or a status".into());
        }
        Ok(pieces.pop())
    }

    fn close(&mut self) {
        let word = Word::new(self.at, std::mem::take(&mut self.open));
        self.push(word, false);
    }

    fn push(&mut self, word: Word, is_literal: bool) {
        if !word.is_blank() && self.pieces.len() < MOST_PIECES {
            self.pieces.push(Piece { word, is_literal });
        }
    }
}

/// Adds the reasons and the escaping. A finding has one escaping for all its words, so the ids decide it.
pub fn complete(finding: Finding, ids: &[&Piece], reasons: &[Piece]) -> Result<Finding, Failure> {
    let needed = ids.iter().find_map(|id| id.escaping());
    if ids.iter().filter_map(|id| id.escaping()).any(|other| Some(other) != needed) {
        return Err("one id has an ampersand in a CDATA section, and another has one outside".into());
    }
    let is_xml = needed.map_or_else(
        || reasons.iter().any(|reason| reason.escaping() == Some(Escaping::Xml)),
        |needed| needed == Escaping::Xml,
    );
    let finding = finding.escaped(if is_xml { Escaping::Xml } else { Escaping::Plain });
    Ok(reasons.iter().fold(finding, |finding, reason| {
        if is_xml && reason.is_literal {
            // Its ampersands would be read as references, so they are left out.
            reason.word.split(b'&').iter().fold(finding, Finding::because)
        } else {
            finding.because(&reason.word)
        }
    }))
}
