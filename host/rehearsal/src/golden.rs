//! Golden files: the bytes that a case expects, kept beside it to be read and reviewed.

use std::borrow::Cow;
use std::fmt::Write as _;
use std::io::{Cursor, Read as _};
use std::path::Path;

use flate2::read::MultiGzDecoder;
use waybill_spool::SpoolFile;

use super::RehearsalError;
use super::report::Check;

/// The first bytes of every gzip file (RFC 1952).
const GZIP: [u8; 2] = [0x1f, 0x8b];
/// The largest file that is unpacked for a comparison.
const MOST_UNPACKED: u64 = 1 << 30;
/// Bytes of a line that are shown where files differ.
const SHOWN: usize = 60;

/// Compares `made` with the golden file, or overwrites that file if `bless` is set. `what` is for the message.
pub(super) fn compare(
    check: &'static str,
    what: &str,
    golden: &Path,
    made: &[u8],
    bless: bool,
) -> Result<Check, RehearsalError> {
    let made = match readable(made) {
        Ok(made) => made,
        Err(why) => return Ok(Check::bad(check, format!("{what} {why}"))),
    };
    let shown = golden.file_name().unwrap_or_default().to_string_lossy().into_owned();
    let failed = |source| RehearsalError::File { path: golden.to_owned(), source };
    if bless && !std::fs::read(golden).is_ok_and(|stored| stored[..] == made[..]) {
        if let Some(folder) = golden.parent() {
            std::fs::create_dir_all(folder).map_err(failed)?;
        }
        let done = if golden.exists() { "rewritten; review the change" } else { "created; review it" };
        std::fs::write(golden, made).map_err(failed)?;
        return Ok(Check::good(check, format!("{shown} was {done} before you commit it")));
    }
    match std::fs::read(golden) {
        Ok(expected) => {
            let (expected, made) = match listing(&expected).zip(listing(&made)) {
                Some((expected, made)) => (expected, Cow::Owned(made)),
                None => (expected, made),
            };
            if expected == *made {
                return Ok(Check::good(check, format!("{what} matches {shown}")));
            }
            let differ = difference(&expected, &made);
            Ok(Check::bad(
                check,
                format!(
                    "{what} differs from {shown} {differ}; if the new content is right, update the file with --bless"
                ),
            ))
        }
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
            Ok(Check::bad(check, format!("{shown} does not exist yet; create it with --bless")))
        }
        Err(error) => Err(failed(error)),
    }
}

pub(super) async fn bytes(file: &SpoolFile) -> Result<Vec<u8>, RehearsalError> {
    const BLOCK: usize = 1 << 20;
    let mut bytes = Vec::new();
    while (bytes.len() as u64) < file.bytes() {
        let block = file.read_at(bytes.len() as u64, BLOCK).await?;
        if block.is_empty() {
            break;
        }
        bytes.extend_from_slice(&block);
    }
    Ok(bytes)
}

/// The unpacked content, unless it is binary or encrypted. The size of such a file says little about its rows.
pub(super) fn text(made: &[u8]) -> Option<String> {
    let made = readable(made).ok()?;
    let made = listing(&made).map_or(made, Cow::Owned);
    let is_text = !made.contains(&0) && !made.starts_with(b"-----BEGIN") && !made.starts_with(b"%PDF");
    is_text.then(|| String::from_utf8_lossy(&made).into_owned())
}

/// Unpacks a gzip file, so that its golden file can be read and reviewed.
fn readable(made: &[u8]) -> Result<Cow<'_, [u8]>, String> {
    if !made.starts_with(&GZIP) {
        return Ok(Cow::Borrowed(made));
    }
    let mut inside = Vec::new();
    let unpacked = MultiGzDecoder::new(made).take(MOST_UNPACKED + 1).read_to_end(&mut inside);
    match unpacked {
        Ok(length) if length as u64 > MOST_UNPACKED => {
            Err(format!("has more than {MOST_UNPACKED} bytes after decompression; give the case fewer rows"))
        }
        Ok(_) => Ok(Cow::Owned(inside)),
        Err(error) => Err(format!("looks like gzip but cannot be decompressed: {error}")),
    }
}

/// The names and contents of the entries, if the file is a ZIP archive such as a workbook. Two archives are compared by
/// this, because another version of the compressor makes other bytes of the same content.
fn listing(file: &[u8]) -> Option<Vec<u8>> {
    let mut archive = zip::ZipArchive::new(Cursor::new(file)).ok().filter(|_| file.starts_with(b"PK"))?;
    let mut listing = Vec::new();
    for index in 0..archive.len() {
        let entry = archive.by_index(index).ok()?;
        listing.extend([entry.name_raw(), b"\n"].concat());
        entry.take(MOST_UNPACKED).read_to_end(&mut listing).ok()?;
        if listing.len() as u64 > MOST_UNPACKED {
            return None;
        }
        listing.push(b'\n');
    }
    Some(listing)
}

/// Describes where two files differ, and what each contains there.
pub(super) fn difference(expected: &[u8], found: &[u8]) -> String {
    let same = expected.iter().zip(found).take_while(|(one, other)| one == other).count();
    let before = expected.get(..same).unwrap_or_default();
    let line = before.split(|byte| *byte == b'\n').count();
    let line_start = before.iter().rposition(|byte| *byte == b'\n').map_or(0, |at| at + 1);
    // Only the part of a long line around the difference is shown.
    let start = line_start.max(same.saturating_sub(SHOWN / 2));
    let mut text = format!("at byte {same} (line {line})");
    let _ = write!(text, ": expected {}, found {}", shown(expected, start), shown(found, start));
    text
}

fn shown(bytes: &[u8], start: usize) -> String {
    let rest = bytes.get(start..).unwrap_or_default();
    let line = rest.split(|byte| *byte == b'\n').next().unwrap_or_default();
    if rest.is_empty() {
        return "the end".to_owned();
    }
    format!("{:?}", String::from_utf8_lossy(line.get(..SHOWN).unwrap_or(line)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plg_06_a_difference_is_reported_with_its_position() {
        let told = difference(b"a;b\n1;2\n3;4\n", b"a;b\n1;2\n3;5\n");
        assert_eq!(told, "at byte 10 (line 3): expected \"3;4\", found \"3;5\"");
        assert!(difference(b"a\n", b"a\nb\n").ends_with("expected the end, found \"b\""));
        let long = |end: &str| [&"x".repeat(3 * SHOWN), end].concat();
        let told = difference(long("csv.gz").as_bytes(), long("jsonl.gz").as_bytes());
        let same = "x".repeat(SHOWN / 2);
        assert!(told.ends_with(&format!(": expected \"{same}csv.gz\", found \"{same}jsonl.gz\"")), "{told}");
    }

    #[test]
    fn plg_06_a_gzip_file_is_compared_by_what_is_inside() {
        let mut packed = Vec::new();
        flate2::read::GzEncoder::new(b"a;b\n".as_slice(), flate2::Compression::fast())
            .read_to_end(&mut packed)
            .unwrap();
        assert_eq!(readable(&packed).as_deref(), Ok(b"a;b\n".as_slice()));
        let two = [packed.as_slice(), &packed].concat();
        assert_eq!(readable(&two).as_deref(), Ok(b"a;b\na;b\n".as_slice()), "every member of it");
        assert_eq!(readable(b"a;b\n").as_deref(), Ok(b"a;b\n".as_slice()));
        let cut = packed.get(..packed.len() - 4).unwrap();
        assert!(readable(cut).unwrap_err().contains("cannot be decompressed"));
    }
}
