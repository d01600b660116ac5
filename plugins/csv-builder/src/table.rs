//! The format: quoting and encoding.

use std::borrow::Cow;

use waybill_guest::table::{Encoder, Format, Picked, Unencodable};
use waybill_guest::{Failure, Row, Value};

use crate::options::{LineBreaks, Options, Quote};

/// A CSV file under construction.
pub struct Csv<'a> {
    options: &'a Options,
    columns: Vec<Picked>,
    encoder: Encoder,
    /// Kept from one field to the next for its memory.
    field: String,
}

impl<'a> Csv<'a> {
    pub fn new(options: &'a Options, columns: Vec<Picked>) -> Self {
        Self { options, columns, encoder: options.charset.encoder(), field: String::new() }
    }
}

impl Format for Csv<'_> {
    fn begin(&mut self, bytes: &mut Vec<u8>) -> Result<(), Failure> {
        let Self { options, columns, encoder, .. } = self;
        if let Some(name) =
            options.decimal_comma.iter().find(|name| columns.iter().all(|picked| picked.column != **name))
        {
            return Err(Failure::Invalid(format!(
                "the setting \"decimal_comma\" names {name:?}, which is no column of the file"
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
        let Self { options, columns, encoder, field } = self;
        for (index, picked) in columns.iter().enumerate() {
            field.clear();
            shown(picked.value(number, row)?, picked, options)
                .and_then(|text| append(field, text.as_deref(), (index, columns.len()), options))
                .map_err(|why| format!("{}: {why}", picked.place(number)))?;
            encoder.encode(field, bytes).map_err(|missing| missing.told(&picked.place(number)))?;
        }
        Ok(())
    }

    fn end(&mut self, _: u64, bytes: &mut Vec<u8>) -> Result<(), Failure> {
        self.encoder.finish(bytes);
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
        let count = write(csv, rows.into_iter().map(Ok), options.compression, &mut bytes)?;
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
}
