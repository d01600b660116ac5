//! The list of a bundle's files and their digests. This list is what people sign.

use std::collections::BTreeMap;
use std::path::Path;

use sha2::Digest as _;
use time::format_description::well_known::Rfc3339;
use time::{Duration, OffsetDateTime};
use waybill_rules::job::facts::Sha256;

use super::SignedCopy;
use crate::files::{self, ReadError, Reads};
use crate::shared_components::PINS;

pub const FILE: &str = "signed-files.txt";
const FIRST_LINE: &str = "waybill-bundle 1";
/// How far the clock of a signer may be ahead. A list from the distant future would make all later ones look older.
const CLOCK_TOLERANCE: Duration = Duration::minutes(10);
/// A bundle can have a file for each of tens of thousands of destinations.
const MOST_BYTES: u64 = 16 << 20;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FileList {
    /// When the first person signed these files. It tells which of two signed copies is the newer one.
    pub created: OffsetDateTime,
    /// The digest of each file, by its path from the bundle's directory.
    pub files: BTreeMap<String, Sha256>,
}

impl FileList {
    /// The list of these files. It is the `earlier` list if no file has changed, so that its signatures stay valid.
    /// A new list is dated after that one, and after the `newest` copy that hosts have accepted.
    pub fn of(
        files: BTreeMap<String, Sha256>,
        earlier: Option<Self>,
        newest: Option<&SignedCopy>,
        now: OffsetDateTime,
    ) -> Self {
        let now = now.truncate_to_second();
        match earlier.filter(|earlier| !earlier.is_from_the_future(now)) {
            Some(earlier) if earlier.files == files => earlier,
            earlier => {
                let others = earlier.map(|earlier| earlier.created).into_iter().chain(newest.map(|copy| copy.at));
                Self { created: others.fold(now, |date, other| date.max(other + Duration::SECOND)), files }
            }
        }
    }

    pub(super) fn is_from_the_future(&self, now: OffsetDateTime) -> bool {
        self.created > now + CLOCK_TOLERANCE
    }

    /// Reads the text of a bundle's list as it was signed, whichever line ends git has given it since.
    pub fn read_text(bundle: &Path) -> Result<String, ReadError> {
        let bytes = files::read(&bundle.join(FILE), MOST_BYTES)?;
        Ok(String::from_utf8_lossy(&bytes).replace("\r\n", "\n"))
    }

    pub fn parse(text: &str) -> Option<Self> {
        let mut lines = text.lines();
        lines.next().filter(|first| *first == FIRST_LINE)?;
        let created = OffsetDateTime::parse(lines.next()?.strip_prefix("created ")?, &Rfc3339).ok()?;
        let entry = |line: &str| {
            let (digest, name) = line.split_once("  ")?;
            Some((name.to_owned(), digest.to_owned().try_into().ok()?))
        };
        Some(Self { created, files: lines.map(entry).collect::<Option<_>>()? })
    }

    /// The first 128 bits of a digest that leaves out the date.
    pub(super) fn digest_of_files(&self) -> String {
        let undated = Self { created: OffsetDateTime::UNIX_EPOCH, files: self.files.clone() };
        format!("{:.32}", digest_of(undated.text().as_bytes()).to_string())
    }

    pub fn text(&self) -> String {
        let head = format!("{FIRST_LINE}\ncreated {}\n", format_time(self.created));
        self.files.iter().fold(head, |text, (name, digest)| text + &format!("{digest}  {name}\n"))
    }
}

pub(super) fn format_time(time: OffsetDateTime) -> String {
    time.format(&Rfc3339).unwrap_or_else(|_| time.to_string())
}

/// The files among these reads that signatures cover, by their paths from the bundle's directory.
///
/// The pins of the shared components are left out. They change with any component, also one that this bundle does not
/// use, and the components that it does use are covered themselves.
pub fn covered<'a>(bundle: &Path, reads: &'a Reads) -> impl Iterator<Item = (String, &'a [u8])> {
    let name = move |path: &Path| path.strip_prefix(bundle).unwrap_or(path).to_string_lossy().into_owned();
    reads.iter().map(move |(path, bytes)| (name(path), bytes.as_slice())).filter(|(name, _)| name != PINS)
}

/// The file's text with line feeds alone, if it is UTF-8 text. Git may convert the line ends of such a file, and the host
/// reads both kinds alike. A component and a text in UTF-16 contain zero bytes.
pub fn as_text(bytes: &[u8]) -> Option<String> {
    let text = std::str::from_utf8(bytes).ok().filter(|text| !text.contains('\0'))?;
    Some(text.replace("\r\n", "\n"))
}

pub fn digest_of(bytes: &[u8]) -> Sha256 {
    Sha256(sha2::Sha256::digest(as_text(bytes).as_ref().map_or(bytes, String::as_bytes)).into())
}

#[cfg(test)]
mod tests {
    use time::macros::datetime;

    use super::*;

    const NOON: OffsetDateTime = datetime!(2027-01-04 12:00 UTC);

    fn with(content: &str) -> BTreeMap<String, Sha256> {
        [("destinations/two  blanks.toml".to_owned(), digest_of(content.as_bytes()))].into()
    }

    #[test]
    fn a_changed_list_is_newer_than_the_one_before_it_whatever_the_clock_says() {
        let first = FileList::of(with("a"), None, None, NOON + Duration::milliseconds(5));
        assert_eq!(FileList::parse(&first.text()), Some(first.clone()));
        assert_eq!(FileList::of(with("a"), Some(first.clone()), None, NOON + Duration::HOUR), first);
        let created = |now| FileList::of(with("b"), Some(first.clone()), None, now).created;
        let after_first = FileList::of(with("b"), None, Some(&SignedCopy::of(&first)), NOON - Duration::MINUTE);
        assert_eq!(after_first.created, NOON + Duration::SECOND);
        assert_eq!(created(NOON - Duration::MINUTE), NOON + Duration::SECOND);
        assert_eq!(created(NOON + Duration::HOUR), NOON + Duration::HOUR);
        assert_eq!(created(NOON - Duration::WEEK), NOON - Duration::WEEK, "no host has accepted a list of the future");
    }

    #[test]
    fn line_ends_count_only_in_a_file_that_is_not_text() {
        assert_eq!(digest_of(b"a\r\nb"), digest_of(b"a\nb"));
        assert_ne!(digest_of(b"\0asm\r\n"), digest_of(b"\0asm\n"));
    }
}
