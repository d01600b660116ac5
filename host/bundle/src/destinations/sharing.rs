//! Rewrites a `destinations.toml` with one destination, so that a second one can share its query, schedule and rules.
//! Comments and layout stay.

use std::ops::Range;

use toml::Spanned;
use toml::de::{DeTable, DeValue};

/// Besides its address and credentials, these keys stay with the destination.
const OWN: [&str; 5] = ["id", "name", "tenant_name", "environment", "shared_names"];

/// Returns the text with `[shared]`, or `None` unless it has exactly one `[[destination]]`. The caller must check that
/// the destination has kept its version, because TOML has more spellings than this knows.
pub fn with_shared_table(text: &str) -> Option<String> {
    let tree = DeTable::parse(text).ok()?;
    let [entry] = &tree.get_ref().get("destination")?.get_ref().as_array()?[..] else { return None };
    let keys = entry.get_ref().as_table()?;
    // `all_rows` is a statement about one tenant, so it moves to `[shared]` together with `tenant`.
    let mut queries = keys.get("queries").and_then(|all| all.get_ref().as_table()).into_iter().flatten();
    let has_all_rows = queries.any(|(_, query)| query.get_ref().get("all_rows").is_some());
    let stays = [&OWN[..], &waybill_remote::transport_keys()].concat();
    let mut places = Places { text, headers: Vec::new(), lines: Vec::new() };
    for (key, value) in keys {
        let name: &str = key.get_ref();
        if !stays.contains(&name) && (name != "tenant" || has_all_rows) {
            places.find(value, false);
        }
    }
    places.lines.sort_by_key(|lines| lines.start);
    let end = if text.contains("\r\n") { "\r\n" } else { "\n" };
    let mut table = format!(
        "# Every destination, here or in destinations/, inherits the settings under `shared`.{end}[shared]{end}"
    );
    for lines in &places.lines {
        table.extend([text.get(lines.clone())?.trim_end(), end]);
    }
    let start = places.whole_lines(entry.span()).start;
    let mut edits = vec![(start..start, table + end)];
    edits.extend(places.lines.into_iter().map(|lines| (lines, String::new())));
    for header in places.headers {
        edits.push((header.clone(), text.get(header)?.replacen("destination", "shared", 1)));
    }
    edits.sort_by_key(|(span, _)| span.start);
    let (mut result, mut done) = (String::new(), 0);
    for (span, new) in &edits {
        result.extend([text.get(done..span.start)?, new]);
        done = span.end;
    }
    Some(result + text.get(done..)?)
}

/// What has to change in the text.
struct Places<'t> {
    text: &'t str,
    /// Headers such as `[destination.rules]`, which are renamed in place.
    headers: Vec<Range<usize>>,
    /// The lines directly below `[[destination]]`, which move.
    lines: Vec<Range<usize>>,
}

impl Places<'_> {
    fn find(&mut self, value: &Spanned<DeValue<'_>>, is_below_header: bool) {
        let text = self.text;
        let begins = |value: &Spanned<DeValue<'_>>, with| text.get(value.span()).is_some_and(|it| it.starts_with(with));
        let is_header = |value: &Spanned<DeValue<'_>>| value.get_ref().is_table() && begins(value, '[');
        match value.get_ref() {
            DeValue::Table(table) if !begins(value, '{') => {
                self.headers.extend(is_header(value).then(|| value.span()));
                for inner in table.values() {
                    self.find(inner, is_below_header || is_header(value));
                }
            }
            DeValue::Array(tables) if tables.iter().any(is_header) => {
                for table in tables {
                    self.find(table, is_below_header);
                }
            }
            _ if is_below_header => {}
            _ => self.lines.push(self.whole_lines(value.span())),
        }
    }

    fn whole_lines(&self, span: Range<usize>) -> Range<usize> {
        let start = self.text.get(..span.start).and_then(|before| before.rfind('\n')).map_or(0, |at| at + 1);
        let rest = self.text.get(span.end..).and_then(|after| after.find('\n'));
        start..rest.map_or(self.text.len(), |at| span.end + at + 1)
    }
}
