//! Parses TOML documents that people write. Every error names its file and line, what is wrong, and the fix.
//!
//! If a document may hold a secret by mistake, its messages never quote a value.

use std::ops::Range;

use serde::de::DeserializeOwned;
use toml::Spanned;
use toml::de::{DeTable, DeValue};
use waybill_rules::text::look_alike_hint;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{file} line {line}: {what}")]
pub struct DocumentError {
    pub file: &'static str,
    /// Counted from 1.
    pub line: usize,
    pub what: String,
}

/// Is added to the positions of keys that a destination has from `[shared]`. No document is this long.
pub(crate) const SHARED_OFFSET: usize = 1 << 30;

/// A parsed document that can locate the line of any key.
pub(crate) struct Document<'t> {
    file: &'static str,
    text: &'t str,
    /// The text of `destinations.toml`, for positions from [`SHARED_OFFSET`] on.
    shared_text: &'t str,
    tree: Spanned<DeTable<'t>>,
    /// Whether messages may quote values.
    quotes_values: bool,
}

impl<'t> Document<'t> {
    pub(crate) fn parse(file: &'static str, text: &'t str, quotes_values: bool) -> Result<Self, DocumentError> {
        let tree = DeTable::parse(text).map_err(|error| {
            let offset = error.span().map_or(0, |span| span.start);
            let what =
                format!("this is not valid TOML: {}{}", one_line(error.message()), look_alike_hint(text, offset));
            DocumentError { file, line: line_at(text, offset), what }
        })?;
        let document = Self { file, text, shared_text: "", tree, quotes_values };
        match refused_in(document.tree.get_ref(), false) {
            Some((offset, what)) => Err(document.at_offset(offset, what)),
            None => Ok(document),
        }
    }

    /// A document made of keys from this one and from `[shared]`.
    pub(crate) fn joined(&self, tree: Spanned<DeTable<'t>>, shared_text: &'t str) -> Self {
        Self { shared_text, tree, ..*self }
    }

    pub(crate) fn read<T: DeserializeOwned>(&self) -> Result<T, DocumentError> {
        self.read_part(self.tree())
    }

    /// A copy of the whole document, from which keys can be taken before [`Self::read_part`] reads the rest.
    pub(crate) fn tree(&self) -> Spanned<DeTable<'t>> {
        self.tree.clone()
    }

    pub(crate) fn read_part<T: DeserializeOwned>(&self, part: Spanned<DeTable<'t>>) -> Result<T, DocumentError> {
        T::deserialize(toml::de::Deserializer::from(part)).map_err(|error| self.explain(&error))
    }

    /// Gives an error from reading a part of this document its line and its fix.
    pub(crate) fn explain(&self, error: &toml::de::Error) -> DocumentError {
        let message = one_line(error.message());
        let message = if self.quotes_values { message } else { without_values(&message) };
        let span = error.span().unwrap_or_default();
        let mut found = found_at(self.tree.get_ref(), &span);
        if let Some(table) =
            found.as_mut().and_then(|(path, _)| path.first_mut()).filter(|_| span.start >= SHARED_OFFSET)
        {
            "shared".clone_into(table);
        }
        let what =
            found.and_then(|(path, value)| explain_type(&path, value, &message)).unwrap_or_else(|| with_fix(&message));
        self.at_offset(span.start, what)
    }

    /// Refuses `[[table]]` in place of `[table]`, for which serde would give a confusing message about sequences.
    pub(crate) fn is_one_table(&self, path: &[&str], what: &str) -> Result<(), DocumentError> {
        match self.value_at(path) {
            Some(value) if matches!(value.get_ref(), DeValue::Array(_)) => {
                let table = dotted(path);
                Err(self.fault(
                    path,
                    format!("there can be only one `{table}` table: write `[{table}]`, with single brackets{what}"),
                ))
            }
            _ => Ok(()),
        }
    }

    /// An error at the value under a path of keys and array positions, or at the nearest part of it that exists.
    pub(crate) fn fault(&self, path: &[&str], what: impl Into<String>) -> DocumentError {
        self.at_offset(self.offset_of(path), what.into())
    }

    /// The byte range of the value under a path of keys.
    pub(crate) fn span(&self, path: &[&str]) -> Option<Range<usize>> {
        self.value_at(path).map(Spanned::span)
    }

    /// The string under a path of keys and array positions.
    pub(crate) fn text_at(&self, path: &[&str]) -> Option<&str> {
        self.value_at(path)?.get_ref().as_str()
    }

    pub(crate) fn table(&self) -> &DeTable<'t> {
        self.tree.get_ref()
    }

    pub(crate) fn has(&self, path: &[&str]) -> bool {
        self.value_at(path).is_some()
    }

    fn at_offset(&self, offset: usize, what: String) -> DocumentError {
        match offset.checked_sub(SHARED_OFFSET) {
            Some(offset) => {
                DocumentError { file: crate::DESTINATIONS_FILE, line: line_at(self.shared_text, offset), what }
            }
            None => DocumentError { file: self.file, line: line_at(self.text, offset), what },
        }
    }

    fn offset_of(&self, path: &[&str]) -> usize {
        let Some((first, rest)) = path.split_first() else { return 0 };
        let Some(mut value) = entry(self.tree.get_ref(), first) else { return 0 };
        for part in rest {
            match inside(value, part) {
                Some(inner) => value = inner,
                None => break,
            }
        }
        value.span().start
    }

    pub(crate) fn value_at(&self, path: &[&str]) -> Option<&Spanned<DeValue<'t>>> {
        let (first, rest) = path.split_first()?;
        rest.iter().try_fold(entry(self.tree.get_ref(), first)?, |value, part| inside(value, part))
    }
}

fn inside<'a, 't>(value: &'a Spanned<DeValue<'t>>, part: &str) -> Option<&'a Spanned<DeValue<'t>>> {
    match value.get_ref() {
        // Where a list of tables may be written as one table, that is its first entry.
        DeValue::Table(table) => entry(table, part).or((part == "0").then_some(value)),
        DeValue::Array(array) => part.parse::<usize>().ok().and_then(|position| array.get(position)),
        _ => None,
    }
}

/// Finds the value with exactly this span, and the keys that lead to it.
fn found_at<'a, 't>(table: &'a DeTable<'t>, span: &Range<usize>) -> Option<(Vec<String>, &'a DeValue<'t>)> {
    table.iter().find_map(|(key, value)| {
        let (mut path, found) = within(value, span)?;
        path.insert(0, key.get_ref().as_ref().to_owned());
        Some((path, found))
    })
}

fn within<'a, 't>(value: &'a Spanned<DeValue<'t>>, span: &Range<usize>) -> Option<(Vec<String>, &'a DeValue<'t>)> {
    let deeper = match value.get_ref() {
        DeValue::Table(table) => found_at(table, span),
        DeValue::Array(array) => array.iter().find_map(|value| within(value, span)),
        _ => None,
    };
    deeper.or_else(|| (value.span() == *span).then(|| (Vec::new(), value.get_ref())))
}

/// Joins a path with dots. Array positions are left out, because the line number identifies the entry.
fn dotted<Key: AsRef<str>>(path: &[Key]) -> String {
    let keys = path.iter().map(AsRef::as_ref).filter(|key| key.parse::<usize>().is_err());
    keys.collect::<Vec<_>>().join(".")
}

/// Explains a value of the wrong type: its key, what the key takes, and how to write it. Only numbers are quoted.
fn explain_type(path: &[String], value: &DeValue<'_>, message: &str) -> Option<String> {
    let (key, whole) = (path.last()?, dotted(path));
    if message.starts_with("UUID parsing failed") {
        return Some(format!(
            "`{whole}` must be a UUID: 32 hexadecimal digits in five groups, as `uuidgen` prints them"
        ));
    }
    let expected = message.strip_prefix("invalid type: ").or_else(|| message.strip_prefix("invalid value: "))?;
    let (_, expected) = expected.rsplit_once("expected ")?;
    let how = match (expected, value) {
        ("a string" | "path string", DeValue::Boolean(_)) => {
            format!("a string (an option takes \"yes\" or \"no\"): write it in quotes, `{key} = \"…\"`")
        }
        ("a string" | "path string", DeValue::Array(_)) => {
            format!("a string, not a list: write `{key} = \"first, second\"`, with commas between the names")
        }
        ("a string" | "path string", DeValue::Table(_)) => format!("a string, not a table: write `{key} = \"…\"`"),
        ("a string" | "path string", _) => format!("a string: write it in quotes, `{key} = \"…\"`"),
        ("a UUID string", _) => format!("a UUID in quotes, as `uuidgen` prints it: write `{key} = \"…\"`"),
        ("a boolean", _) => format!("true or false: write `{key} = true` or `{key} = false`, without quotes"),
        ("u8" | "u16" | "u32" | "u64" | "i32" | "i64" | "usize", _) => whole_number(key, value, expected),
        ("a sequence", _) => format!("a list: write `{key} = [\"…\"]`"),
        (expected, _) if expected == "a map" || expected.starts_with("struct ") => {
            format!("a table: write its keys below `[{whole}]`")
        }
        _ => return Some(format!("`{whole}` cannot be read: {message}")),
    };
    Some(format!("`{whole}` must be {how}"))
}

/// Describes the range of the integer type `expected`, or shows a quoted number without its quotes.
fn whole_number(key: &str, value: &DeValue<'_>, expected: &str) -> String {
    let most = match expected {
        "u8" => u8::MAX.into(),
        "u16" => u16::MAX.into(),
        "i32" => i32::MAX.unsigned_abs().into(),
        "u32" => u32::MAX.into(),
        _ => i64::MAX.unsigned_abs(),
    };
    match value.as_str().and_then(|text| text.trim().parse::<u64>().ok()) {
        Some(number) if number <= most => format!("a whole number: write `{key} = {number}`, without quotes"),
        _ => format!("a whole number from 0 to {most}, without quotes or a unit"),
    }
}

/// The tables of values for plugins. These may hold any control character but U+0000, for example as a delimiter.
const PLUGIN_TABLES: [&str; 2] = ["options", "settings"];

/// Finds a forbidden control character, and returns its offset and a message. PostgreSQL cannot store U+0000. Outside
/// the tables for plugins, only tabs and line ends are allowed.
fn refused_in(table: &DeTable<'_>, free: bool) -> Option<(usize, String)> {
    table.iter().find_map(|(key, value)| {
        let name: &str = key.get_ref();
        if let Some(control) = name.chars().find(|character| character.is_control()) {
            return Some((key.span().start, refusal("this key", control)));
        }
        refused_value(value, free || PLUGIN_TABLES.contains(&name))
    })
}

fn refused_value(value: &Spanned<DeValue<'_>>, free: bool) -> Option<(usize, String)> {
    let allowed = |character: char| match character {
        '\0' => false,
        '\t' | '\n' | '\r' => true,
        other => free || !other.is_control(),
    };
    match value.get_ref() {
        DeValue::String(text) => {
            let control = text.chars().find(|character| !allowed(*character))?;
            Some((value.span().start, refusal("this value", control)))
        }
        DeValue::Array(array) => array.iter().find_map(|value| refused_value(value, free)),
        DeValue::Table(table) => refused_in(table, free),
        _ => None,
    }
}

fn refusal(what: &str, control: char) -> String {
    format!("{what} contains the control character U+{:04X}; remove it", u32::from(control))
}

fn entry<'a, 't>(table: &'a DeTable<'t>, key: &str) -> Option<&'a Spanned<DeValue<'t>>> {
    table.iter().find(|(name, _)| name.get_ref().as_ref() == key).map(|(_, value)| value)
}

pub(crate) fn line_at(text: &str, offset: usize) -> usize {
    text.bytes().take(offset).filter(|byte| *byte == b'\n').count() + 1
}

fn one_line(message: &str) -> String {
    message.lines().map(str::trim).collect::<Vec<_>>().join(", ")
}

/// Leaves out what serde quotes of a value: `invalid type: string "…", expected u16`.
fn without_values(message: &str) -> String {
    match (message.find('"'), message.rfind('"')) {
        (Some(first), Some(last)) if first < last => {
            format!("{}(not shown){}", message.get(..first).unwrap_or(""), message.get(last + 1..).unwrap_or(""))
        }
        _ => message.to_owned(),
    }
}

/// Adds a fix to serde's messages about an unknown or a missing key.
pub fn with_fix(message: &str) -> String {
    let quoted: Vec<&str> = message.split('`').skip(1).step_by(2).collect();
    if message.starts_with("unknown field") {
        let Some((unknown, known)) = quoted.split_first() else { return message.to_owned() };
        return unknown_key(unknown, known);
    }
    if message.starts_with("missing field")
        && let Some(missing) = quoted.first()
    {
        return format!("the key `{missing}` is missing; add it");
    }
    message.to_owned()
}

pub(crate) fn unknown_key(unknown: &str, known: &[&str]) -> String {
    match nearest(unknown, known) {
        Some(nearest) => format!("unknown key `{unknown}`; did you mean `{nearest}`?"),
        None if known.is_empty() => format!("unknown key `{unknown}`; remove it"),
        None => format!("unknown key `{unknown}`; the known keys are {}", known.join(", ")),
    }
}

/// The known key with the smallest edit distance, if that is small enough for a typing mistake.
pub fn nearest<'a>(unknown: &str, known: &[&'a str]) -> Option<&'a str> {
    let most = (unknown.chars().count() / 3).max(1);
    known
        .iter()
        .map(|key| (strsim::levenshtein(unknown, key), *key))
        .filter(|(edits, _)| *edits <= most)
        .min_by_key(|(edits, _)| *edits)
        .map(|(_, key)| key)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, serde::Deserialize)]
    #[serde(deny_unknown_fields)]
    #[expect(dead_code, reason = "only the reading is tested")]
    struct Sample {
        publishes_whole: bool,
        port: u16,
    }

    #[derive(Debug, serde::Deserialize)]
    #[expect(dead_code, reason = "only the reading is tested")]
    struct Nested {
        inner: Inner,
    }

    #[derive(Debug, serde::Deserialize)]
    #[expect(dead_code, reason = "only the reading is tested")]
    struct Inner {
        word: String,
        words: Vec<String>,
        flag: bool,
        id: uuid::Uuid,
    }

    fn fault(text: &str, quotes_values: bool) -> DocumentError {
        Document::parse("a.toml", text, quotes_values).unwrap().read::<Sample>().unwrap_err()
    }

    #[test]
    fn a_misspelt_key_is_reported_with_its_line_and_the_nearest_known_one() {
        let error = fault("port = 22\npublishes_hole = true\n", true);
        assert_eq!(error.to_string(), "a.toml line 2: unknown key `publishes_hole`; did you mean `publishes_whole`?");
    }

    #[test]
    fn plg_02_a_control_character_is_refused_with_its_line_and_what_it_is_in() {
        let fault = |text: &str| Document::parse("a.toml", text, false).err().map(|error| (error.line, error.what));
        for (text, line, part) in [
            ("a = 1\nname = \"a\\u0000\"", 2, "this value contains the control character U+0000"),
            ("a = 1\n[options]\ndelimiter = \"\\u0000\"", 3, "U+0000"),
            ("[[destination]]\na = [1, { b = \"\\u001b[2J\" }]", 2, "U+001B"),
            ("a = 1\n\"b\\u0007\" = 1", 2, "this key contains the control character U+0007"),
        ] {
            let (at, what) = fault(text).unwrap();
            assert!(at == line && what.contains(part), "line {at}: {what}\nfor\n{text}");
        }
        // A query may contain line breaks, and a delimiter may be a control character.
        assert_eq!(fault("sql = \"a\\n\\tb\"\n[options]\nd = \"\\u001f\"\n[x.settings]\ne = \"\\u0001\""), None);
    }

    #[test]
    fn a_key_like_no_other_is_reported_with_all_known_ones() {
        assert!(fault("colour = 1", true).what.contains("the known keys are publishes_whole, port"));
    }

    #[test]
    fn a_missing_key_is_reported() {
        assert_eq!(fault("port = 22", true).what, "the key `publishes_whole` is missing; add it");
    }

    #[test]
    fn a_value_that_may_be_a_secret_is_not_repeated() {
        let error = fault("publishes_whole = true\nport = \"hunter2\"", false);
        assert_eq!(error.line, 2);
        assert!(!error.what.contains("hunter2") && error.what.contains("`port` must be a whole number"), "{error}");
    }

    #[test]
    fn a_value_of_the_wrong_type_is_reported_with_its_key_and_a_fix() {
        const INNER: &str =
            "[inner]\nword = 'a'\nwords = ['a']\nflag = true\nid = '018f0000-0000-7000-8000-000000000001'\n";
        for (right, wrong, line, part) in [
            ("'a'\nwords", "5\nwords", 2, "`inner.word` must be a string: write it in quotes, `word = \"…\"`"),
            ("'a'\nwords", "true\nwords", 2, "`inner.word` must be a string (an option takes \"yes\" or \"no\")"),
            ("'a'\nwords", "['a', 'b']\nwords", 2, "`inner.word` must be a string, not a list"),
            ("'a'\nwords", "{ a = 1 }\nwords", 2, "`inner.word` must be a string, not a table"),
            ("'a'\nwords", "2026-03-02\nwords", 2, "`inner.word` must be a string: write it in quotes"),
            ("['a']", "'a'", 3, "`inner.words` must be a list"),
            ("['a']", "['a', 1]", 3, "`inner.words` must be a string: write it in quotes"),
            ("true", "'yes'", 4, "`inner.flag` must be true or false: write `flag = true`"),
            ("018f", "18f", 5, "`inner.id` must be a UUID"),
        ] {
            let text = INNER.replacen(right, wrong, 1);
            let error = Document::parse("a.toml", &text, true).unwrap().read::<Nested>().unwrap_err();
            assert!(error.line == line && error.what.contains(part), "{error}\nfor\n{text}");
        }
    }

    #[test]
    fn a_table_that_is_written_as_a_list_is_reported() {
        let document = Document::parse("a.toml", "[a]\nx = 1\n[[a.b]]\nx = 1\n", true).unwrap();
        let error = document.is_one_table(&["a", "b"], "; and no more").unwrap_err();
        let told = "a.toml line 3: there can be only one `a.b` table: write `[a.b]`, with single brackets; and no more";
        assert_eq!(error.to_string(), told);
        assert!(document.is_one_table(&["a"], "").is_ok() && document.is_one_table(&["c", "d"], "").is_ok());
    }

    #[test]
    fn lines_are_found_by_path_down_to_what_exists() {
        let document = Document::parse("a.toml", "x = 1\n[[list]]\na = 1\n[[list]]\nb = 2\n", true).unwrap();
        assert_eq!(document.fault(&["list", "1", "b"], "no").line, 5);
        assert_eq!(document.fault(&["nowhere"], "no").line, 1);
    }

    #[test]
    fn invalid_toml_is_reported_with_its_line() {
        let error = Document::parse("a.toml", "x = 1\ny = \n", true).err().unwrap();
        assert_eq!(error.line, 2);
    }
}
