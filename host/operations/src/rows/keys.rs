//! The keys of rows, as people type them and save them in files.

use ::csv::{ReaderBuilder, StringRecord, Trim};
use uuid::Uuid;
use waybill_rows::{NamedKeys, loose_spelling};
use waybill_source::RowSecret;
use waybill_store::rows::records::Record;

use crate::error::OperationError;
use crate::words::{counted, grouped};

/// One request names at most this many rows, in a file of at most this size.
pub const MOST_KEYS: usize = 200_000;
pub const MOST_KEY_BYTES: usize = 8 << 20;

const SEPARATORS: [u8; 4] = *b",;\t|";
/// No key has this character, so a whole line is one value.
const NO_SEPARATOR: u8 = 0;

pub(crate) const SPELLING: &str = "Enter keys exactly as the query returns them, with the same case and leading zeros.";

/// The values of a key, in the order of `row_key`.
pub(super) type Key = Vec<String>;

pub(super) fn digests(record: &Record, keys: &[Key]) -> Vec<Uuid> {
    let secret = RowSecret::new(&record.secret.0);
    keys.iter().map(|key| secret.key(key.iter().map(String::as_str))).collect()
}

/// The digests of the keys in a file.
pub fn digests_in_file(record: &Record, text: &str) -> Result<NamedKeys, OperationError> {
    let (keys, secret) = (in_file(&record.row_key, text)?, RowSecret::new(&record.secret.0));
    let loose = keys.iter().map(|key| loose_spelling(&secret, key.iter().map(String::as_str)));
    Ok(digests(record, &keys).into_iter().zip(loose).collect())
}

/// The first few of these keys, in quotation marks.
pub(super) fn quoted(keys: &[Key]) -> String {
    some_of(keys.iter().map(|key| format!("“{}”", crate::words::quoted(&key.join(", "), 100))))
}

pub(super) fn some_of(all: impl ExactSizeIterator<Item = String>) -> String {
    const MOST_NAMED: usize = 10;
    let more = all.len().saturating_sub(MOST_NAMED);
    let named = all.take(MOST_NAMED).collect::<Vec<_>>().join(", ");
    if more == 0 { named } else { format!("{named} and {}", counted(more as u64, "other")) }
}

/// The keys that were typed or given in a file, sorted and without duplicates, with their digests.
pub(crate) fn named_rows(
    record: &Record,
    words: &[String],
    file: Option<&str>,
) -> Result<Vec<(Key, Uuid)>, OperationError> {
    let mut keys = all_typed(&record.row_key, words)?;
    keys.extend(file.map(|text| in_file(&record.row_key, text)).transpose()?.into_iter().flatten());
    keys.sort();
    keys.dedup();
    let digests = digests(record, &keys);
    Ok(keys.into_iter().zip(digests).collect())
}

/// Reads one word for each column: the values in their order, or each as `column=value` in any order.
pub(super) fn typed(row_key: &[String], words: &[String]) -> Option<Key> {
    let named = |column: &String| {
        words.iter().find_map(|word| Some(word.strip_prefix(column.as_str())?.strip_prefix('=')?.to_owned()))
    };
    (words.len() == row_key.len())
        .then(|| row_key.iter().map(named).collect::<Option<_>>().unwrap_or_else(|| words.to_vec()))
}

/// Reads the words as one key after another.
pub(super) fn all_typed(row_key: &[String], words: &[String]) -> Result<Vec<Key>, OperationError> {
    require_few_enough(words.len() / row_key.len().max(1))?;
    let keys: Option<_> = words.chunks(row_key.len().max(1)).map(|words| typed(row_key, words)).collect();
    keys.ok_or_else(|| {
        OperationError::invalid(format!("give one value for each column of a key: {}", row_key.join(", ")))
    })
}

pub(super) fn require_few_enough(keys: usize) -> Result<(), OperationError> {
    if keys <= MOST_KEYS {
        return Ok(());
    }
    Err(OperationError::invalid(format!(
        "the request names more than {} keys, so split it; nothing was done",
        grouped(MOST_KEYS as u64)
    )))
}

/// Reads one key from each line. If the first line names the key's columns, the file may have other columns too.
pub(super) fn in_file(row_key: &[String], text: &str) -> Result<Vec<Key>, OperationError> {
    let refuse = |why: String| OperationError::invalid(format!("the list of keys {why}; nothing was done"));
    if text.len() > MOST_KEY_BYTES {
        return Err(refuse(format!("has more than {} MiB, so split it", MOST_KEY_BYTES >> 20)));
    }
    let text = text.trim_start_matches('\u{feff}');
    // In a file that uses quotes, the quotes decide which blanks belong to a value.
    let trim = if text.contains('"') { Trim::None } else { Trim::All };
    let lines = |separator| {
        let mut reader = ReaderBuilder::new();
        reader.has_headers(false).flexible(true).delimiter(separator).trim(trim);
        let is_blank = |line: &StringRecord| line.iter().all(|value| value.trim().is_empty());
        reader.from_reader(text.as_bytes()).into_records().filter(move |line| !line.as_ref().is_ok_and(is_blank))
    };
    let first = |separator| lines(separator).next().and_then(Result::ok).unwrap_or_default();
    let with_header = SEPARATORS.into_iter().find_map(|separator| {
        let header = first(separator);
        let place = |column: &String| header.iter().position(|name| name.trim().eq_ignore_ascii_case(column));
        Some((separator, row_key.iter().map(place).collect::<Option<Vec<_>>>()?, header.len()))
    });
    let has_header = with_header.is_some();
    // Without a header, whole lines of a table would be mistaken for keys. A key that contains a separator needs a
    // header.
    let is_table =
        |separator| lines(separator).take(20).filter(|line| line.as_ref().is_ok_and(|line| line.len() > 1)).count() > 1;
    if !has_header && row_key.len() == 1 && SEPARATORS.into_iter().any(is_table) {
        let line = crate::words::bounded(text.trim_start().lines().next().unwrap_or_default(), 80);
        return Err(refuse(format!(
            "has several columns, and its first line (“{line}”) does not name the key's column; add a header line \
             that calls that column {}",
            row_key.join(", ")
        )));
    }
    let (separator, places, width) = with_header.unwrap_or_else(|| {
        let fitting = SEPARATORS.into_iter().find(|one| row_key.len() > 1 && first(*one).len() == row_key.len());
        (fitting.unwrap_or(NO_SEPARATOR), (0..row_key.len()).collect(), row_key.len())
    });
    let mut keys = Vec::new();
    for line in lines(separator).skip(has_header.into()) {
        let line = line.map_err(|error| refuse(format!("is not CSV ({error})")))?;
        if line.len() != width {
            return Err(refuse(format!(
                "has {} in its row {}, where {width} are expected (a key is {})",
                counted(line.len() as u64, "value"),
                keys.len() + 1,
                row_key.join(", ")
            )));
        }
        if keys.len() == MOST_KEYS {
            return Err(refuse(format!("has more than {} keys, so split it", grouped(MOST_KEYS as u64))));
        }
        keys.push(places.iter().filter_map(|place| line.get(*place)).map(str::to_owned).collect());
    }
    if keys.is_empty() { Err(refuse("is empty".to_owned())) } else { Ok(keys) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(row_key: &str, text: &str) -> Option<String> {
        let row_key: Vec<_> = row_key.split(' ').map(str::to_owned).collect();
        Some(in_file(&row_key, text).ok()?.iter().map(|key| key.join("+")).collect::<Vec<_>>().join("/"))
    }

    #[test]
    fn files_are_read_as_people_save_them() {
        assert_eq!(read("id", "\u{feff}007 \r\n\r\nSmith, J\r\n").unwrap(), "007/Smith, J");
        assert_eq!(read("id", "amount;ID\n1,50;7\n").unwrap(), "7");
        assert_eq!(read("a b", "1\t2\n3\t\n").unwrap(), "1+2/3+");
        assert_eq!(read("a b", "b,a\n\"x, \",1").unwrap(), "1+x, ");
        assert_eq!((read("a b", "1,2\n3"), read("id", "id\n")), (None, None));
    }
}
