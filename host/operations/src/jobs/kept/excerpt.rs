//! Makes lines of text from the beginning of a file, whatever its compression and its encoding.

use std::io::Read;

use encoding_rs::{Encoding, UTF_8};
use flate2::read::{DeflateDecoder, MultiGzDecoder};

use super::payment_terms::PaymentTerms;
use crate::text::words::{bounded, shown_line};

/// The lines are taken from this many bytes, so a file that unpacks to something huge costs nothing.
const HEAD_BYTES: usize = 128 << 10;

#[derive(Debug, Default)]
pub(super) struct Excerpt {
    /// `None` if the content is not text.
    pub lines: Option<Vec<String>>,
    pub has_more: bool,
    pub notes: Vec<String>,
    pub payment_terms: Vec<PaymentTerms>,
    pub may_have_other_terms: bool,
}

/// The encoding of a file without a byte order mark: the one that the person asked for, or else the one that the bundle
/// sets today, or else UTF-8.
pub(super) fn encoding(asked: Option<&str>, of_bundle: Option<&str>) -> Result<&'static Encoding, String> {
    let named = |label: &str| Encoding::for_label_no_replacement(label.as_bytes());
    match asked {
        Some(label) => named(label)
            .ok_or_else(|| format!("the encoding {label:?} is not known; write one such as windows-1250 or utf-16le")),
        None => Ok(of_bundle.and_then(named).unwrap_or(UTF_8)),
    }
}

impl Excerpt {
    pub fn none(why: String) -> Self {
        Self { notes: vec![why], ..Self::default() }
    }

    /// `is_whole` says that `start` is all of the file.
    pub fn of(start: &[u8], is_whole: bool, most_lines: usize, encoding: &'static Encoding) -> Self {
        let mut notes = Vec::new();
        let content: Box<dyn Read + '_> = if start.starts_with(b"\x1f\x8b") {
            notes.push("The file is compressed with gzip. These lines are shown decompressed.".to_owned());
            Box::new(MultiGzDecoder::new(start))
        } else if start.starts_with(b"PK\x03\x04") {
            let Some((name, content)) = first_of_zip(start) else {
                return Self::none(
                    "The file is a workbook, or a ZIP archive that cannot be read here. Download it to see it."
                        .to_owned(),
                );
            };
            notes.push(format!(
                "The file is a ZIP archive. These lines are from its first file, {}.",
                bounded(&name, 200)
            ));
            content
        } else {
            Box::new(start)
        };
        let mut head = Vec::new();
        // If compressed data breaks off, what was unpacked until then is still worth showing.
        let is_cut =
            content.take(HEAD_BYTES as u64).read_to_end(&mut head).is_err() || head.len() == HEAD_BYTES || !is_whole;

        let (text, encoding, _) = encoding.decode(&head);
        let name = encoding.name();
        if !is_text(&text) || (text.is_empty() && is_cut) {
            return Self::none(format!(
                "The file is not text in {name}, so it is not shown. Choose another encoding, or download the file if \
                 it is binary or was uploaded already encrypted."
            ));
        }
        // The head may end in the middle of a character.
        if text.trim_end_matches(char::REPLACEMENT_CHARACTER).contains(char::REPLACEMENT_CHARACTER) {
            notes.push(format!(
                "Some bytes are not {name}. Choose another encoding, such as windows-1252, to see them."
            ));
        } else if encoding != UTF_8 {
            notes.push(format!("The file is read as {name}."));
        }
        if text.is_empty() {
            notes.push("The content is empty.".to_owned());
        }
        let (payment_terms, has_more_terms) = PaymentTerms::read(&text);
        Self {
            may_have_other_terms: has_more_terms || (is_cut && !payment_terms.is_empty()),
            payment_terms,
            lines: Some(text.lines().take(most_lines).map(shown_line).collect()),
            has_more: is_cut || text.lines().count() > most_lines,
            notes,
        }
    }
}

/// Some formats use a few control characters as separators, but no text is full of others.
fn is_text(text: &str) -> bool {
    let is_odd = |character: &char| {
        *character == char::REPLACEMENT_CHARACTER
            || (character.is_control() && !"\t\r\n\x1c\x1d\x1e\x1f".contains(*character))
    };
    !text.contains('\0') && text.chars().filter(is_odd).count() * 20 <= text.chars().count()
}

/// The name and the content of an archive's first file. Libraries need the archive's directory, which is at its end.
/// `None` if that file has a password or an unusual compression, or is a part of a workbook.
fn first_of_zip(start: &[u8]) -> Option<(String, Box<dyn Read + '_>)> {
    const HEADER_BYTES: usize = 30;
    const DEFLATED: usize = 8;
    let field = |offset: usize| Some(usize::from(u16::from_le_bytes(*start.get(offset..)?.first_chunk()?)));
    let (has_password, method, name_bytes, extra_bytes) = (field(6)? & 1 == 1, field(8)?, field(26)?, field(28)?);
    let (name, rest) = start.get(HEADER_BYTES..)?.split_at_checked(name_bytes)?;
    let name = String::from_utf8_lossy(name).into_owned();
    let is_workbook = ["[Content_Types]", "_rels/", "docProps/", "xl/"].iter().any(|part| name.starts_with(part));
    if has_password || is_workbook || method != DEFLATED {
        return None;
    }
    Some((name, Box::new(DeflateDecoder::new(rest.get(extra_bytes..)?))))
}
