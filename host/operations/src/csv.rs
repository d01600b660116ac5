//! CSV for spreadsheets, in which text stays text.

/// Quotes a text as a field. A spreadsheet would run `=…`, and turn `007` into 7, so an apostrophe in front keeps both as text.
pub fn field(text: &str) -> String {
    if text.parse::<i64>().is_ok_and(|number| number.to_string() == text && text.len() < 12) {
        return text.to_owned();
    }
    let looks_numeric = text.starts_with(|c: char| c.is_ascii_digit())
        && text.chars().all(|c| c.is_ascii_digit() || ".,-/:eE%".contains(c));
    let is_formula = text.trim_start().starts_with(['=', '+', '-', '@']) || text.starts_with(['\t', '\r']);
    format!("\"{}{}\"", if looks_numeric || is_formula { "'" } else { "" }, text.replace('"', "\"\""))
}

/// Joins rows of finished fields, behind the byte order mark by which spreadsheets recognize UTF-8.
pub fn document(headers: &[&str], rows: impl IntoIterator<Item = Vec<String>>) -> String {
    rows.into_iter().fold(format!("\u{feff}{}\r\n", headers.join(",")), |text, row| text + &row.join(",") + "\r\n")
}
