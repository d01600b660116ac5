//! The format: quoting and encoding.

use std::borrow::Cow;

use waybill_guest::table::{Encoder, Format, Picked, Unencodable};
use waybill_guest::{Batch, Failure, Row, Value};

use crate::options::{LineBreaks, Options, Quote};

/// A CSV file under construction.
pub struct Csv<'a> {
    columns: Vec<Picked>,
    fields: Fields<'a>,
    /// No setting changes a text, so that only its quotes are to be decided.
    verbatim: bool,
}

/// Writes a field under any settings.
struct Fields<'a> {
    options: &'a Options,
    encoder: Encoder,
    /// Kept from one field to the next for its memory.
    text: String,
}

impl<'a> Csv<'a> {
    pub fn new(options: &'a Options, columns: Vec<Picked>) -> Self {
        let verbatim = options.spelling.is_verbatim()
            && options.decimal_comma.is_empty()
            && !options.escapes_formulas
            && options.line_breaks == LineBreaks::Keep
            && matches!(options.quote, Quote::Necessary | Quote::Always)
            && options.words.null.is_empty()
            && columns.len() > 1;
        Self { columns, fields: Fields { options, encoder: options.charset.encoder(), text: String::new() }, verbatim }
    }

    /// True if the row whose first value has this index in the batch takes several lines.
    pub fn has_line_break(&self, batch: &Batch, first: usize) -> bool {
        let mut bytes = self.columns.iter().flat_map(|picked| batch.cell(first + picked.index).text);
        self.fields.options.line_breaks == LineBreaks::Keep && bytes.any(|byte| matches!(byte, b'\r' | b'\n'))
    }

    /// The row whose first value has this index in the batch.
    pub fn packed_row(&mut self, number: u64, batch: &Batch, first: usize, bytes: &mut Vec<u8>) -> Result<(), Failure> {
        let (options, fields) = (self.fields.options, self.columns.len());
        for (index, picked) in self.columns.iter().enumerate() {
            let cell = batch.cell(first + picked.index);
            if !self.verbatim {
                self.fields.write(&cell.value()?, picked, number, (index, fields), bytes)?;
                continue;
            }
            let text = match cell.text {
                [b't', ..] if cell.is_boolean() => options.words.yes.as_bytes(),
                _ if cell.is_boolean() => options.words.no.as_bytes(),
                text => text,
            };
            if has_special(text, options.delimiter) || (options.quote == Quote::Always && !cell.is_null()) {
                for part in text.split(|byte| *byte == b'"') {
                    bytes.push(b'"');
                    bytes.extend_from_slice(part);
                    bytes.push(b'"');
                }
            } else {
                bytes.extend_from_slice(text);
            }
            if index + 1 == fields {
                bytes.extend_from_slice(options.line_ending.as_bytes());
            } else {
                bytes.push(options.delimiter);
            }
        }
        Ok(())
    }
}

impl Fields<'_> {
    fn write(
        &mut self,
        value: &Value,
        picked: &Picked,
        row: u64,
        place: (usize, usize),
        bytes: &mut Vec<u8>,
    ) -> Result<(), Failure> {
        self.text.clear();
        shown(value, picked, self.options)
            .and_then(|text| append(&mut self.text, text.as_deref(), place, self.options))
            .map_err(|why| format!("{}: {why}", picked.place(row)))?;
        Ok(self.encoder.encode(&self.text, bytes).map_err(|missing| missing.told(&picked.place(row)))?)
    }
}

/// True if the text has the delimiter, a quote or a line break. It looks at eight bytes at a time.
fn has_special(text: &[u8], delimiter: u8) -> bool {
    const ONES: u64 = u64::MAX / 255;
    let in_word = |word: &[u8; 8]| {
        // A byte that equals the wanted one becomes zero, and only zero gains its high bit by losing one.
        let zeros = |wanted: u8| {
            let word = u64::from_le_bytes(*word) ^ (ONES * u64::from(wanted));
            word.wrapping_sub(ONES) & !word
        };
        (zeros(delimiter) | zeros(b'"') | zeros(b'\r') | zeros(b'\n')) & (ONES << 7) != 0
    };
    match text.last_chunk() {
        Some(last) => in_word(last) || text.as_chunks().0.iter().any(in_word),
        None => text.iter().any(|byte| *byte == delimiter || matches!(byte, b'"' | b'\r' | b'\n')),
    }
}

impl Format for Csv<'_> {
    fn begin(&mut self, bytes: &mut Vec<u8>) -> Result<(), Failure> {
        let Self { columns, fields: Fields { options, encoder, .. }, .. } = self;
        if let Some(name) =
            options.decimal_comma.iter().find(|name| columns.iter().all(|picked| picked.column != **name))
        {
            return Err(Failure::Invalid(format!(
                "the setting \"decimal_comma\" names {name:?}, which is not a column of the file"
            )));
        }
        let mut line = String::from(if options.bom { "\u{feff}" } else { "" });
        for (index, picked) in columns.iter().enumerate().filter(|_| options.header) {
            append(&mut line, Some(&picked.header), (index, columns.len()), options)
                .map_err(|why| Failure::Invalid(format!("the header {:?}: {why}", picked.header)))?;
        }
        encoder.encode(&line, bytes).map_err(|Unencodable(character)| {
            Failure::Invalid(format!(
                "the headers in the setting \"columns\" have the character {character:?}, which the encoding does not have"
            ))
        })
    }

    fn row(&mut self, number: u64, row: &Row, bytes: &mut Vec<u8>) -> Result<(), Failure> {
        for (index, picked) in self.columns.iter().enumerate() {
            self.fields.write(picked.value(number, row)?, picked, number, (index, self.columns.len()), bytes)?;
        }
        Ok(())
    }

    fn end(&mut self, _: u64, bytes: &mut Vec<u8>) -> Result<(), Failure> {
        self.fields.encoder.finish(bytes);
        Ok(())
    }
}

/// A value as the partner is to read it. None if it is missing.
fn shown<'a>(value: &'a Value, picked: &Picked, options: &'a Options) -> Result<Option<Cow<'a, str>>, &'static str> {
    if matches!(value, Value::Null) {
        return Ok(None);
    }
    let text = options.words.text(value);
    if options.decimal_comma.contains(&picked.column) {
        text.parse::<f64>().map_err(|_| "it is not a number, and the setting \"decimal_comma\" names its column")?;
        return Ok(Some(text.replace('.', ",").into()));
    }
    let text = options.spelling.apply(text);
    let text = if options.escapes_formulas && is_formula(&text) { format!("'{text}").into() } else { text };
    match options.line_breaks {
        LineBreaks::Space if text.contains(['\r', '\n']) => {
            Ok(Some(text.replace("\r\n", " ").replace(['\r', '\n'], " ").into()))
        }
        LineBreaks::Refuse if text.contains(['\r', '\n']) => {
            Err("it has a line break: correct the data, or set line_breaks = \"space\"")
        }
        LineBreaks::Keep | LineBreaks::Space | LineBreaks::Refuse => Ok(Some(text)),
    }
}

fn is_formula(text: &str) -> bool {
    text.trim_start().starts_with(['=', '+', '-', '@', '＝', '＋', '－', '＠'])
        && !text.parse().is_ok_and(f64::is_finite)
}

/// Appends one of a line's fields, and the delimiter or the line ending after it.
fn append(
    line: &mut String,
    value: Option<&str>,
    (index, fields): (usize, usize),
    options: &Options,
) -> Result<(), &'static str> {
    let text = value.unwrap_or(&options.words.null);
    let separates = |byte| byte == options.delimiter || matches!(byte, b'\r' | b'\n');
    // A lone empty field would be an empty line, which readers skip.
    let needs_quotes = || text.bytes().any(|byte| separates(byte) || byte == b'"') || (fields == 1 && text.is_empty());
    let quoted = match options.quote {
        Quote::Never if text.bytes().any(separates) => {
            return Err(
                "it has the delimiter or a line break, and quotes are off: correct it, or see the settings \"replace\" and \"line_breaks\"",
            );
        }
        Quote::Never => false,
        Quote::All => true,
        Quote::Always => value.is_some() || needs_quotes(),
        Quote::Necessary => needs_quotes() || (!text.is_empty() && value == Some(&options.words.null)),
    };
    if quoted {
        line.extend(["\"", &text.replace('"', "\"\""), "\""]);
    } else {
        line.push_str(text);
    }
    if index + 1 == fields {
        line.push_str(options.line_ending);
    } else {
        line.push(options.delimiter.into());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use waybill_guest::Column;
    use waybill_guest::table::{pick, write};
    use waybill_guest::testing::job;

    use super::*;

    fn text(text: &str) -> Value {
        Value::Text(text.into())
    }

    /// Writes the rows of a query with the columns `id` and `name`.
    fn file(settings: &[(&str, &str)], rows: Vec<Row>) -> Result<(Vec<u8>, u64), Failure> {
        let options = Options::read(&job(settings))?;
        let present = ["id", "name"].map(|name| Column { name: name.into(), of: "text".into() });
        let columns = pick(&options.columns, &present, &options.query.name)?;
        let mut bytes = Vec::new();
        let csv = Csv::new(&options, columns);
        let count = write(csv, rows.into_iter().map(Ok), waybill_guest::table::Compression::None, &mut bytes)?;
        Ok((bytes, count))
    }

    fn utf8(settings: &[(&str, &str)], rows: Vec<Row>) -> String {
        String::from_utf8(file(settings, rows).unwrap().0).unwrap()
    }

    #[test]
    fn fields_are_quoted_as_rfc_4180_says() {
        let rows = vec![
            vec![Value::Integer(1), text("Müller, \"Ute\"")],
            vec![Value::Integer(2), text("two\r\nlines")],
            vec![Value::Integer(3), text(" blanks stay ")],
        ];
        let expected = "id,name\r\n1,\"Müller, \"\"Ute\"\"\"\r\n2,\"two\r\nlines\"\r\n3, blanks stay \r\n";
        assert_eq!(utf8(&[], rows), expected);
    }

    #[test]
    fn settings_shape_the_file() {
        let settings = [
            ("columns", "name=Full name, id=No"),
            ("delimiter", ";"),
            ("line_ending", "lf"),
            ("quote", "always"),
            ("null", "NULL"),
        ];
        let rows = vec![vec![Value::Integer(1), Value::Null], vec![Value::Integer(2), text("b;c")]];
        assert_eq!(utf8(&settings, rows), "\"Full name\";\"No\"\nNULL;\"1\"\n\"b;c\";\"2\"\n");
        assert_eq!(
            utf8(&[("header", "no"), ("delimiter", "tab")], vec![vec![text("a\tb"), text("c")]]),
            "\"a\tb\"\tc\r\n"
        );
    }

    #[test]
    fn a_lone_empty_field_is_not_an_empty_line() {
        assert_eq!(utf8(&[("columns", "name")], vec![vec![Value::Integer(1), Value::Null]]), "name\r\n\"\"\r\n");
    }

    #[test]
    fn no_rows_leave_the_header() {
        assert_eq!(file(&[], vec![]).unwrap(), (b"id,name\r\n".to_vec(), 0));
    }

    #[test]
    fn a_byte_order_mark_comes_first() {
        let rows = || vec![vec![Value::Integer(1), text("é")]];
        assert_eq!(utf8(&[("bom", "yes")], rows()), "\u{feff}id,name\r\n1,é\r\n");
        let (bytes, _) = file(&[("encoding", "utf-16le"), ("bom", "yes"), ("header", "no")], rows()).unwrap();
        assert_eq!(bytes, [0xff, 0xfe, b'1', 0, b',', 0, 0xe9, 0, b'\r', 0, b'\n', 0]);
    }

    #[test]
    fn a_field_longer_than_the_writers_buffer_is_encoded_whole() {
        let long = "é".repeat(20_000);
        let (bytes, _) =
            file(&[("encoding", "windows-1252"), ("header", "no")], vec![vec![Value::Null, text(&long)]]).unwrap();
        assert_eq!(bytes.len(), 1 + 20_000 + 2);
        assert!(bytes[1..20_001].iter().all(|byte| *byte == 0xe9));
    }

    #[test]
    fn what_cannot_be_encoded_is_named_by_row_and_column_without_the_value() {
        let rows = vec![vec![Value::Integer(1), text("Ana")], vec![Value::Integer(2), text("Ana ✓ Secret")]];
        let failure = file(&[("encoding", "windows-1252")], rows).unwrap_err();
        assert!(failure.reason().starts_with("row 2, column \"name\""), "{failure:?}");
        assert!(failure.reason().contains("'✓' (U+2713)") && !failure.reason().contains("Secret"), "{failure:?}");
    }

    #[test]
    fn a_header_that_cannot_be_encoded_is_the_settings_fault() {
        let failure = file(&[("encoding", "us-ascii"), ("columns", "name=Prénom")], vec![]).unwrap_err();
        assert!(matches!(failure, Failure::Invalid(text) if text.contains("headers") && text.contains('é')));
    }

    #[test]
    fn formulas_are_escaped_only_on_request_and_numbers_never() {
        let rows = || vec![vec![text("-1.50"), text("=1+1")], vec![text("-2+3"), text("@SUM(A1)")]];
        assert_eq!(utf8(&[("formulas", "escape")], rows()), "id,name\r\n-1.50,'=1+1\r\n'-2+3,'@SUM(A1)\r\n");
        assert!(!utf8(&[], rows()).contains('\''));
    }
}
