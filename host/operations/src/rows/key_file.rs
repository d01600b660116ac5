//! Reads a file of row keys, as people type it or as a spreadsheet saves it.

use ::csv::{ReaderBuilder, StringRecord, Trim};
use waybill_rules::delimiter::{DELIMITERS, delimiter_of};

use crate::error::OperationError;
use crate::text::words::{counted, grouped};

/// One request names at most this many rows.
pub const MOST_KEYS: usize = 200_000;
pub const MOST_KEY_BYTES: usize = 8 << 20;

/// No key has this character, so a whole line is one value.
const NO_SEPARATOR: u8 = 0;

/// The heading of one of the key's values, counted from 0, in a table that Waybill writes. The name of the query's
/// column would not do, because it can equal another heading, such as Code.
pub(super) fn heading(place: usize) -> String {
    if place == 0 { "Row key".to_owned() } else { format!("Row key {}", place + 1) }
}

/// Reads one key from each line. If the first line names the key's columns, the file may have other columns too.
pub(super) fn read(row_key: &[String], text: &str) -> Result<Vec<Vec<String>>, OperationError> {
    let refuse = |why: String| OperationError::invalid(format!("the list of keys {why}; nothing was done"));
    if text.len() > MOST_KEY_BYTES {
        return Err(refuse(format!("has more than {} MiB, so split it", MOST_KEY_BYTES >> 20)));
    }
    let text = waybill_rules::text::from_utf8_or_marked(text.as_bytes());
    // This line tells a spreadsheet the delimiter.
    let text = text.split_once('\n').filter(|(first, _)| first.starts_with("sep=")).map_or(&*text, |(_, rest)| rest);
    let separator = delimiter_of(text.as_bytes());
    // In a file that uses quotes, the quotes decide which blanks belong to a value.
    let trim = if text.contains('"') { Trim::None } else { Trim::All };
    let lines = |separator| {
        let mut reader = ReaderBuilder::new();
        reader.has_headers(false).flexible(true).delimiter(separator).trim(trim);
        let is_blank =
            |line: &StringRecord| line.as_slice().trim().bytes().all(|byte| byte == b' ' || DELIMITERS.contains(&byte));
        reader.from_reader(text.as_bytes()).into_records().filter(move |line| !line.as_ref().is_ok_and(is_blank))
    };
    let header = lines(separator).next().and_then(Result::ok).unwrap_or_default();
    let place = |column: &str| header.iter().position(|name| name.trim().eq_ignore_ascii_case(column));
    let own_places: Vec<_> = (0..header.len()).map_while(|number| place(&heading(number))).collect();
    let is_own_table = !own_places.is_empty();
    let named = if is_own_table { Some(own_places) } else { row_key.iter().map(|column| place(column)).collect() };
    let has_header = named.is_some();
    // Without a header, whole lines of a table would be mistaken for keys. A key that contains a separator needs a
    // header.
    let is_table =
        |separator| lines(separator).take(20).filter(|line| line.as_ref().is_ok_and(|line| line.len() > 1)).count() > 1;
    if !has_header && row_key.len() == 1 && DELIMITERS.into_iter().any(is_table) {
        let line = crate::text::words::bounded(text.trim_start().lines().next().unwrap_or_default(), 80);
        return Err(refuse(format!(
            "has several columns, and its first line (“{line}”) does not name the key's column; add a header line \
             that calls that column {}",
            row_key.join(", ")
        )));
    }
    let (separator, places, width) = match named {
        Some(places) => (separator, places, header.len()),
        None if row_key.len() == 1 => (NO_SEPARATOR, vec![0], 1),
        None => (separator, (0..row_key.len()).collect(), row_key.len()),
    };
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
        let mut key: Vec<String> = places.iter().filter_map(|place| line.get(*place)).map(str::to_owned).collect();
        // The rows of several queries can have keys of different lengths.
        key.retain(|value| !(is_own_table && value.is_empty()));
        if key.is_empty() {
            return Err(refuse(format!(
                "has no key in its row {}; enter the key under “{}”, or remove that row and select it in the console",
                keys.len() + 1,
                heading(0)
            )));
        }
        keys.push(key);
    }
    if keys.is_empty() { Err(refuse("is empty".to_owned())) } else { Ok(keys) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keys(row_key: &str, text: &str) -> Option<String> {
        let row_key: Vec<_> = row_key.split(' ').map(str::to_owned).collect();
        Some(read(&row_key, text).ok()?.iter().map(|key| key.join("+")).collect::<Vec<_>>().join("/"))
    }

    #[test]
    fn files_are_read_as_people_save_them() {
        assert_eq!(keys("id", "\u{feff}007 \r\n\r\nSmith, J\r\n").unwrap(), "007/Smith, J");
        assert_eq!(keys("id", "sep=;\r\nZoë\r\n;\r\n").unwrap(), "Zoë");
        assert_eq!(keys("id", "amount;ID\n1,50;7\n").unwrap(), "7");
        assert_eq!(keys("a b", "1\t2\n3\t\n").unwrap(), "1+2/3+");
        assert_eq!(keys("a b", "b,a\n\"x, \",1").unwrap(), "1+x, ");
        assert_eq!((keys("a b", "1,2\n3"), keys("id", "id\n")), (None, None));
        assert_eq!(keys("code", "Row,Code,Row key,Row key 2\nline 3,AC04,7,\nline 4,AC04,7,1").unwrap(), "7/7+1");
    }
}
