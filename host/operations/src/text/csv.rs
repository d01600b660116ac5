//! CSV for spreadsheets, in which text stays text.

const MONTHS: [&str; 12] = [
    "january",
    "february",
    "march",
    "april",
    "may",
    "june",
    "july",
    "august",
    "september",
    "october",
    "november",
    "december",
];

/// Quotes a text as a field. A spreadsheet would run `=…`, and turn `007` into 7, so an apostrophe in front keeps both as text.
pub fn field(text: &str) -> String {
    if text.parse::<i64>().is_ok_and(|number| number.to_string() == text && text.len() < 12) {
        return text.to_owned();
    }
    format!("\"{}{}\"", if would_be_changed(text) { "'" } else { "" }, text.replace('"', "\"\""))
}

/// The text of a field that has the apostrophe which [`field`] puts in front.
pub(crate) fn without_apostrophe(field: &str) -> Option<&str> {
    field.strip_prefix('\'').filter(|text| would_be_changed(text))
}

/// True if a spreadsheet may take the text for a formula, a number, a date or a truth value.
fn would_be_changed(text: &str) -> bool {
    let is_formula = text.trim_start().starts_with(['=', '+', '-', '@']) || text.starts_with(['\t', '\r']);
    let letters = text.chars().filter(|one| one.is_alphabetic()).collect::<String>().to_lowercase();
    let is_number = letters.chars().all(|letter| letter == 'e') && !text.starts_with(char::is_alphabetic);
    let is_date = letters.len() >= 3 && MONTHS.iter().any(|month| month.starts_with(&letters));
    let has_digit = text.contains(|one: char| one.is_ascii_digit());
    is_formula || (has_digit && (is_number || is_date)) || ["true", "false"].contains(&text.to_lowercase().as_str())
}

/// Joins rows of finished fields, behind the byte order mark by which spreadsheets recognize UTF-8.
pub fn document(headers: &[&str], rows: impl IntoIterator<Item = Vec<String>>) -> String {
    rows.into_iter().fold(format!("\u{feff}{}\r\n", headers.join(",")), |text, row| text + &row.join(",") + "\r\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_text_that_a_spreadsheet_would_change_gets_an_apostrophe() {
        for text in ["007", "=1", "2027-0419", "(12)", " 007", ".50", "$5", "1E+5", "12 3/4", "TRUE", "MAR-27"] {
            assert_eq!(without_apostrophe(field(text).trim_matches('"')), Some(text));
        }
        for text in ["7", "INV-420", "E5", "May", "2027-01-05T06:00:00Z", "'t Hooft"] {
            assert_eq!((field(text).trim_matches('"'), without_apostrophe(text)), (text, None));
        }
    }
}
