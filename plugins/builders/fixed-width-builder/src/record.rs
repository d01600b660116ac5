//! The format: each value fitted into its field, and encoded.

use std::collections::BTreeMap;

use waybill_guest::table::{Encoder, Format, Picked, Widths};
use waybill_guest::{Failure, Row, Template, Value};

use crate::layout::Field;
use crate::options::Options;
use waybill_guest::table::Decimal;

/// A file of records under construction.
pub struct Records<'a> {
    options: &'a Options,
    columns: Vec<(Picked, Field)>,
    /// Of the records of rows.
    width: usize,
    /// Those that the trailer has, by their placeholders.
    sums: BTreeMap<String, (Picked, Decimal)>,
    fitting: Fitting,
}

impl<'a> Records<'a> {
    pub fn new(options: &'a Options, columns: Vec<Picked>) -> Result<Self, Failure> {
        let sums = columns
            .iter()
            .map(|picked| (format!("sum:{}", picked.column), (picked.clone(), Decimal::default())))
            .filter(|(placeholder, _)| options.trailer.iter().any(|(template, _)| template.has(placeholder)))
            .collect();
        let with_field = |picked: Picked| {
            let field = Field::parse("columns", &picked.column, &picked.header)?;
            Ok((picked, field))
        };
        let columns = columns.into_iter().map(with_field).collect::<Result<Vec<_>, Failure>>()?;
        let width = columns.iter().map(|(_, field)| field.width).sum();
        for (setting, record) in [("header", &options.header), ("trailer", &options.trailer)] {
            let longer: usize = record.iter().map(|(_, field)| field.width).sum();
            if longer > width {
                return Err(Failure::Invalid(format!(
                    "the setting {setting:?} makes a record of {longer}, but those of the rows have {width}: all records must have the same width"
                )));
            }
        }
        Ok(Self {
            columns,
            options,
            width,
            sums,
            fitting: Fitting { encoder: options.charset.encoder(), widths: options.widths },
        })
    }

    fn records(&self, rows: u64) -> u64 {
        rows + u64::from(!self.options.header.is_empty()) + u64::from(!self.options.trailer.is_empty())
    }

    /// A record that is not a row's.
    fn framing(
        &mut self,
        setting: &str,
        record: &[(Template, Field)],
        rows: u64,
        bytes: &mut Vec<u8>,
    ) -> Result<(), Failure> {
        if record.is_empty() {
            return Ok(());
        }
        let (count, records) = (rows.to_string(), self.records(rows).to_string());
        let sums: BTreeMap<&str, String> =
            self.sums.iter().map(|(placeholder, (_, sum))| (placeholder.as_str(), sum.to_string())).collect();
        let mut left = self.width;
        for (at, (template, field)) in record.iter().enumerate() {
            let text = template.fill(|placeholder| match placeholder {
                "rows" => &count,
                "records" => &records,

                _ => sums.get(placeholder).unwrap_or(&self.options.key),
            });
            let place = || format!("field {} of the setting {setting:?}", at + 1);
            self.fitting.put(&text, *field, false, place, bytes)?;
            left = left.saturating_sub(field.width);
        }
        self.fitting.plain(&" ".repeat(left), bytes)?;
        self.fitting.plain(self.options.line_ending, bytes)
    }
}

impl Format for Records<'_> {
    fn begin(&mut self, bytes: &mut Vec<u8>) -> Result<(), Failure> {
        self.framing("header", &self.options.header, 0, bytes)
    }

    fn row(&mut self, number: u64, row: &Row, bytes: &mut Vec<u8>) -> Result<(), Failure> {
        let Options { words, spelling, line_ending, .. } = self.options;
        for (picked, field) in &self.columns {
            let value = picked.value(number, row)?;
            let (mut text, missing) = (words.text(value), matches!(value, Value::Null));
            if field.zeros && matches!(value, Value::Float(number) if !number.is_finite()) {
                let why =
                    "it is infinite or NaN, and its field is filled with zeros: give a number or NULL in the query";
                return Err(format!("{}: {why}", picked.place(number)).into());
            }
            if field.number.is_none() && !missing {
                text = spelling.apply(text);
            }
            self.fitting.put(&text, *field, missing, || picked.place(number), bytes)?;
        }
        for (picked, sum) in self.sums.values_mut() {
            let value = picked.value(number, row)?;
            if !matches!(value, Value::Null) {
                *sum = Decimal::parse(&words.text(value)).and_then(|term| sum.checked_add(term)).ok_or_else(|| {
                    format!("{}: it is not a number, or takes the trailer's sum beyond 38 digits", picked.place(number))
                })?;
            }
        }
        self.fitting.plain(line_ending, bytes)
    }

    fn end(&mut self, rows: u64, bytes: &mut Vec<u8>) -> Result<(), Failure> {
        let Options { trailer, block, filler, line_ending, end_byte, .. } = self.options;
        self.framing("trailer", trailer, rows, bytes)?;
        let (records, filler) = (self.records(rows), filler.to_string().repeat(self.width) + line_ending);
        for _ in records..records.next_multiple_of(block.get().into()) {
            self.fitting.plain(&filler, bytes)?;
        }
        self.fitting.encoder.finish(bytes);
        bytes.extend(end_byte);
        Ok(())
    }
}

/// Measures, fills and encodes.
struct Fitting {
    encoder: Encoder,
    widths: Widths,
}

impl Fitting {
    /// Appends the text as one field. The place is for an error, which never tells the text.
    fn put(
        &mut self,
        text: &str,
        field: Field,
        missing: bool,
        place: impl Fn() -> String,
        bytes: &mut Vec<u8>,
    ) -> Result<(), Failure> {
        let number = field.number.filter(|_| !missing).map(|number| number.write(text));
        let number = number.transpose().map_err(|why| format!("{}: {why}", place()))?;
        let text = number.as_deref().unwrap_or(text);
        if let Some((at, character)) = text.chars().enumerate().find(|(_, character)| character.is_control()) {
            return Err(Failure::Other(format!(
                "{}: character {} is a control character (U+{:04X}), which has no width: take it out in the query",
                place(),
                at + 1,
                u32::from(character)
            )));
        }
        let text = if field.truncate { self.widths.cut(text, field.width) } else { text };
        let used = self.widths.of_text(text);
        if used > field.width {
            let unit = self.widths.unit();
            return Err(Failure::Other(format!(
                "{}: the value has {used} {unit}, but the field is {} wide: agree on a wider one with the partner, shorten the value in the \
                 query, or add `truncate` to the field",
                place(),
                field.width
            )));
        }
        self.widths.check(text).map_err(|why| format!("{}: {why}", place()))?;
        let filled = field.filled(text, field.width - used, missing);
        self.encoder.encode(&filled, bytes).map_err(|missing| Failure::Other(missing.told(&place())))
    }

    /// Appends what is known to be in the encoding.
    fn plain(&mut self, text: &str, bytes: &mut Vec<u8>) -> Result<(), Failure> {
        self.encoder.encode(text, bytes).map_err(|missing| Failure::Other(missing.told("a field")))
    }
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
    fn file(settings: &[(&str, &str)], rows: Vec<Row>) -> Result<Vec<u8>, Failure> {
        let options = Options::read(&job(settings))?;
        let present = ["id", "name"].map(|name| Column { name: name.into(), of: "text".into() });
        let records = Records::new(&options, pick(&options.columns, &present, "rows")?)?;
        let mut bytes = Vec::new();
        write(records, rows.into_iter().map(Ok), waybill_guest::table::Compression::None, &mut bytes)?;
        Ok(bytes)
    }

    fn utf8(settings: &[(&str, &str)], rows: Vec<Row>) -> String {
        String::from_utf8(file(settings, rows).unwrap()).unwrap()
    }

    fn refusal(settings: &[(&str, &str)], row: Row) -> String {
        file(settings, vec![vec![Value::Integer(1), text("ok")], row]).unwrap_err().reason().to_owned()
    }

    const COLUMNS: (&str, &str) = ("columns", "id=5 right zero, name=6");

    #[test]
    fn each_value_fills_its_field() {
        let rows = vec![
            vec![Value::Integer(7), text("Müller")],
            vec![Value::Integer(-42), text("Ünal")],
            vec![Value::Null, Value::Null],
        ];
        assert_eq!(utf8(&[COLUMNS, ("count", "characters")], rows), "00007Müller\r\n-0042Ünal  \r\n           \r\n");
        let right = [("columns", "name=6 right, id=3"), ("line_ending", "none"), ("null", "?")];
        assert_eq!(utf8(&right, vec![vec![Value::Null, text("Ana")]]), "   Ana?  ");
    }

    #[test]
    fn header_and_trailer_carry_the_key_the_day_and_the_counts() {
        let settings = [
            COLUMNS,
            ("line_ending", "lf"),
            ("header", "H=1, {date}=8"),
            ("trailer", "T=1\n{rows}=4 right zero\n{records}=4 right zero"),
        ];
        let rows = vec![vec![Value::Integer(1), text("Ana")], vec![Value::Integer(2), text("Eva")]];
        assert_eq!(utf8(&settings, rows), "H20260302  \n00001Ana   \n00002Eva   \nT00020004  \n");
        assert_eq!(utf8(&settings, vec![]), "H20260302  \nT00000002  \n");
        let trailer_only = [COLUMNS, ("trailer", "{key}=5, {records}=1")];
        assert_eq!(utf8(&trailer_only, vec![]), "k-1  1     \r\n");
    }

    #[test]
    fn what_is_too_long_is_refused_unless_the_column_says_truncate() {
        let said = refusal(&[COLUMNS], vec![Value::Integer(2), text("Secret person")]);
        assert!(
            said.starts_with("row 2, column \"name\": the value has 13 characters, but the field is 6 wide"),
            "{said}"
        );
        assert!(!said.contains("Secret"), "{said}");
        let cut = [("columns", "name=6 truncate, id=2 right truncate"), ("count", "characters")];
        assert_eq!(utf8(&cut, vec![vec![Value::Integer(123), text("Müllermeister")]]), "Müller12\r\n");
        let trailer = [COLUMNS, ("trailer", "{rows}=1")];
        let rows = vec![vec![Value::Integer(1), text("x")]; 10];
        let failure = file(&trailer, rows).unwrap_err();
        assert!(failure.reason().starts_with("field 1 of the setting \"trailer\": the value has 2"), "{failure:?}");
    }

    #[test]
    fn a_width_in_bytes_counts_the_encodings_bytes_and_cuts_between_characters() {
        let settings = [("columns", "name=6 truncate"), ("count", "bytes"), ("line_ending", "none")];
        let one = |value: &str| vec![vec![Value::Null, text(value)]];
        assert_eq!(utf8(&settings, one("Müller")), "Mülle");
        assert_eq!(utf8(&settings, one("ééé")), "ééé");
        // The euro sign has three bytes: it does not fit, and what comes after it does not slip into its place.
        assert_eq!(utf8(&settings, one("abcd€€f")), "abcd  ");
        let said = refusal(&[("columns", "name=6"), ("count", "bytes")], vec![Value::Null, text("Müller")]);
        assert!(said.contains("the value has 7 bytes, but the field is 6 wide"), "{said}");
        let sjis = [("columns", "name=5"), ("count", "bytes"), ("encoding", "windows-31j"), ("line_ending", "none")];
        assert_eq!(file(&sjis, one("ア")).unwrap(), [0x83, 0x41, b' ', b' ', b' ']);
    }

    #[test]
    fn a_character_of_several_bytes_is_refused_unless_it_is_cut_off_or_replaced() {
        let said = refusal(&[COLUMNS], vec![Value::Integer(2), text("Müller")]);
        assert!(said.starts_with("row 2, column \"name\": the character U+00FC takes more bytes"), "{said}");
        let one = || vec![vec![Value::Null, text("Zoë")]];
        assert_eq!(utf8(&[("columns", "name=2 truncate")], one()), "Zo\r\n");
        assert_eq!(utf8(&[("columns", "name=4"), ("replace", "ë=e")], one()), "Zoe \r\n");
    }

    #[test]
    fn fields_are_encoded_with_their_fillers_and_line_ends() {
        let settings = [("columns", "name=3"), ("encoding", "utf-16le"), ("line_ending", "lf")];
        assert_eq!(file(&settings, vec![vec![Value::Null, text("é")]]).unwrap(), [0xe9, 0, b' ', 0, b' ', 0, b'\n', 0]);
        let said = refusal(&[COLUMNS, ("encoding", "us-ascii")], vec![Value::Integer(2), text("Ünal")]);
        assert!(said.starts_with("row 2, column \"name\"") && said.contains("'Ü' (U+00DC)"), "{said}");
        assert!(!said.contains("nal:") && !said.contains("Ünal"), "{said}");
    }

    #[test]
    fn a_control_character_is_refused_by_its_position() {
        let said = refusal(&[COLUMNS], vec![Value::Integer(2), text("ab\nc")]);
        assert!(said.starts_with("row 2, column \"name\": character 3 is a control character (U+000A)"), "{said}");
    }

    #[test]
    fn a_header_that_is_wider_than_the_rows_is_refused_before_a_byte_is_written() {
        let failure = file(&[COLUMNS, ("header", "H=12")], vec![]).unwrap_err();
        assert!(
            failure.reason().contains("\"header\" makes a record of 12, but those of the rows have 11"),
            "{failure:?}"
        );
    }
}
