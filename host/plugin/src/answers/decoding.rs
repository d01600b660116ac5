//! Chooses the encoding of an answer, and converts the answer to UTF-8.

use std::io::{self, BufRead, Write};

use encoding_rs::{DecoderResult, Encoding, UTF_8};
use quick_xml::events::Event;
use waybill_bundle::AnswerTerms;
use waybill_envelope::{is_gzip, is_zip};

/// A byte of another encoding becomes at most this many bytes of UTF-8.
pub(super) const MOST_GROWTH: u64 = 3;

/// Returns the encodings that a file with this `start` may have, of which the first that fits all of its bytes counts.
/// There are none for a reader that gets the bytes as they are. An error says why the file is not text.
pub(super) fn candidates(terms: &AnswerTerms, start: &[u8]) -> Result<Vec<&'static Encoding>, String> {
    let marked = Encoding::for_bom(start).map(|(encoding, _)| encoding);
    if let Some(utf_16) = marked.filter(|marked| *marked != UTF_8) {
        return Ok(vec![utf_16]);
    }
    let Some(configured) = terms.encoding() else { return Ok(Vec::new()) };
    if is_gzip(start) || is_zip(start) {
        let why = "it is an archive or a workbook; for an archive, set `unpack` under [answers] in partner.toml";
        return Err(why.to_owned());
    }
    let mut all = Vec::from_iter(marked.or_else(|| declared_in(start).flatten()));
    all.push(configured);
    // An encoding of single bytes fits any file. It would garble the keys of a partner who has moved to UTF-8, and shift
    // the fields of fixed-width records to other rows.
    if let Some(first) = all.iter().position(|encoding| encoding.is_single_byte()) {
        all.insert(first, UTF_8);
    }
    all.dedup();
    Ok(all)
}

/// The encoding that an XML declaration names. The inner value is `None` if that is not supported.
#[expect(clippy::option_option, reason = "an unsupported encoding has a message of its own")]
fn declared_in(start: &[u8]) -> Option<Option<&'static Encoding>> {
    let Event::Decl(declaration) = quick_xml::Reader::from_reader(start.trim_ascii_start()).read_event().ok()? else {
        return None;
    };
    // A declaration that could be read like this is not in UTF-16, whatever it says.
    Some(Encoding::for_label_no_replacement(declaration.encoding()?.ok()?.as_bytes()).map(Encoding::output_encoding))
}

/// Writes the text as UTF-8. If a byte does not fit the encoding, it stops there, and returns that byte's offset.
pub(super) fn convert(
    encoding: &'static Encoding,
    mut file: impl BufRead,
    output: &mut dyn Write,
) -> io::Result<Option<u64>> {
    let (mut decoder, mut text, mut offset) = (encoding.new_decoder_without_bom_handling(), vec![0; 256 << 10], 0);
    loop {
        let block = file.fill_buf()?;
        let is_last = block.is_empty();
        let (result, read, written) = decoder.decode_to_utf8_without_replacement(block, &mut text, is_last);
        output.write_all(text.split_at(written).0)?;
        file.consume(read);
        offset += read as u64;
        match result {
            DecoderResult::Malformed(invalid, after) => return Ok(Some(offset - u64::from(invalid + after))),
            DecoderResult::InputEmpty if is_last => return Ok(None),
            DecoderResult::InputEmpty | DecoderResult::OutputFull => {}
        }
    }
}

/// Says why a file that begins with `start` is unreadable, if the byte at `offset` does not fit its last candidate.
pub(super) fn why_unreadable(start: &[u8], encoding: &'static Encoding, offset: u64) -> String {
    let invalid = format!("it is not valid {} at byte {offset}", encoding.name());
    if Encoding::for_bom(start).is_some_and(|(marked, _)| marked != UTF_8) {
        format!("{invalid}, so it is damaged or cut off; ask the partner to send it again")
    } else if declared_in(start) == Some(None) {
        format!("{invalid}, and the encoding that it declares is not supported; ask the partner for UTF-8")
    } else {
        format!(
            "{invalid}; unless it is cut off there, ask the partner for its encoding, and set that under [answers] in \
             partner.toml, as in encoding = \"{}\"",
            if start.get(1) == Some(&0) { "utf-16le" } else { "windows-1252" }
        )
    }
}

#[cfg(test)]
mod tests {
    use encoding_rs::{ISO_8859_2, UTF_16BE, UTF_16LE};

    use super::*;

    fn converted(encoding: &'static Encoding, file: &[u8]) -> Result<String, u64> {
        let mut output = Vec::new();
        // The small buffer divides characters between blocks.
        let invalid_at = convert(encoding, io::BufReader::with_capacity(3, file), &mut output).unwrap();
        invalid_at.map_or_else(|| Ok(String::from_utf8(output).unwrap()), Err)
    }

    #[test]
    fn a_file_is_converted_whole_or_fails_at_its_first_invalid_byte() {
        assert_eq!(converted(ISO_8859_2, b"\xa3\xf3d\xbc").unwrap(), "Łódź");
        assert_eq!(converted(UTF_8, b"Gr\xc3\xbc\xdfe"), Err(4));
        assert_eq!(converted(UTF_8, b"Gr\xc3"), Err(2));
        let orders = [(UTF_16LE, u16::to_le_bytes as fn(u16) -> [u8; 2]), (UTF_16BE, u16::to_be_bytes)];
        for (encoding, bytes_of) in orders {
            let file: Vec<u8> = "Groß 𝄞".encode_utf16().flat_map(bytes_of).collect();
            assert_eq!(converted(encoding, &file).unwrap(), "Groß 𝄞");
            assert!((1..=3).all(|cut| converted(encoding, &file[..file.len() - cut]).is_err()));
        }
    }

    #[test]
    fn only_a_known_name_in_a_declaration_counts() {
        for (file, expected) in [
            (&b"\n<?xml version='1.0' encoding='ISO-8859-2'?><a>\xa3</a>"[..], Some(ISO_8859_2)),
            (b"<?xml version=\"1.0\" encoding=\"utf-16\"?><a/>", Some(UTF_8)),
            (b"<?xml version='1.0' encoding='IBM850'?><a/>", None),
            (b"<?xml version='1.0'?><a encoding='latin2'/>", None),
            (b"id;encoding='latin2'", None),
        ] {
            assert_eq!(declared_in(file).flatten(), expected);
        }
    }
}
