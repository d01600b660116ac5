//! Writes the sheet's XML row by row, and refuses what a sheet cannot hold.

use waybill_guest::table::Picked;
use waybill_guest::{Batch, Failure};

use crate::cell::{Content, Kind};
use crate::escape::escape;
use crate::options::Options;
use crate::styles::Style;

/// What follows the last row.
pub const END: &str = "</sheetData></worksheet>";

const MOST_ROWS: u64 = 1_048_576;
/// In UTF-16, so an emoji counts twice.
const MOST_CHARACTERS: usize = 32_767;
/// A longer header does not widen its column further.
const WIDEST_COLUMN: usize = 60;

pub struct Sheet {
    columns: Vec<Column>,
    has_header: bool,
}

struct Column {
    picked: Picked,
    kind: Kind,
    /// The column's name in a spreadsheet, such as `AB`.
    letters: String,
}

impl Sheet {
    pub fn new(options: &Options, picked: Vec<Picked>) -> Result<Self, Failure> {
        if let Some(name) = options.texts.iter().find(|name| picked.iter().all(|one| one.column != **name)) {
            return Err(Failure::Invalid(format!(
                "the setting \"texts\" names {name:?}, which is not a column of the file"
            )));
        }
        let columns = picked.into_iter().enumerate().map(|(position, picked)| Column {
            kind: if options.texts.contains(&picked.column) { Kind::Text } else { Kind::named(&picked.of) },
            letters: letters(position),
            picked,
        });
        Ok(Self { columns: columns.collect(), has_header: options.header })
    }

    /// Writes everything before the query's first row.
    pub fn begin(&self, xml: &mut String) -> Result<(), Failure> {
        xml.push_str(r#"<worksheet xmlns="http://schemas.openxmlformats.org/spreadsheetml/2006/main">"#);
        if self.has_header {
            xml.push_str(r#"<sheetViews><sheetView workbookViewId="0">"#);
            xml.push_str(r#"<pane ySplit="1" topLeftCell="A2" activePane="bottomLeft" state="frozen"/>"#);
            xml.push_str("</sheetView></sheetViews>");
        }
        if !self.columns.is_empty() {
            xml.push_str("<cols>");
            for (number, column) in (1..).zip(&self.columns) {
                let header = if self.has_header { column.picked.header.chars().count() + 2 } else { 0 };
                let width = header.clamp(column.kind.width(), WIDEST_COLUMN);
                xml.push_str(&format!(r#"<col min="{number}" max="{number}" width="{width}" customWidth="1"/>"#));
            }
            xml.push_str("</cols>");
        }
        xml.push_str("<sheetData>");
        if self.has_header {
            xml.push_str(r#"<row r="1">"#);
            for column in &self.columns {
                let place = || format!("the header of the column {:?}", column.picked.column);
                check_length(&column.picked.header, place)?;
                column.text_cell("1", Style::Header, &column.picked.header, xml);
            }
            xml.push_str("</row>");
        }
        Ok(())
    }

    /// Writes the query's row `number`, counted from 1, whose values begin at the batch's cell `first`.
    pub fn row(&self, number: u64, batch: &Batch, first: usize, xml: &mut String) -> Result<(), Failure> {
        let row = number + u64::from(self.has_header);
        if row > MOST_ROWS {
            return Err(Failure::Invalid(format!(
                "row {number} does not fit, because a sheet holds at most 1,048,576 rows, including a header; export fewer rows in each file, or use CSV"
            )));
        }
        let row = row.to_string();
        xml.extend([r#"<row r=""#, &row, r#"">"#]);
        for column in &self.columns {
            let value = batch.cell(first + column.picked.index);
            if value.is_null() {
                continue;
            }
            let text = str::from_utf8(value.text).map_err(|_| "the host's batch cannot be read")?;
            match column.kind.content(text) {
                Content::Text => {
                    check_length(text, || column.picked.place(number))?;
                    column.text_cell(&row, Style::Text, text, xml);
                }
                Content::Boolean(yes) => column.value_cell(&row, Style::General, "b", if yes { "1" } else { "0" }, xml),
                Content::Number(style) => column.value_cell(&row, style, "n", text, xml),
                Content::Days(days, style) => column.value_cell(&row, style, "n", &days.to_string(), xml),
            }
        }
        xml.push_str("</row>");
        Ok(())
    }
}

impl Column {
    fn value_cell(&self, row: &str, style: Style, cell_type: &str, value: &str, xml: &mut String) {
        self.open_cell(row, style, cell_type, xml);
        xml.extend(["<v>", value, "</v></c>"]);
    }

    /// A spreadsheet never takes a cell of this type for a formula or a number.
    fn text_cell(&self, row: &str, style: Style, text: &str, xml: &mut String) {
        self.open_cell(row, style, "inlineStr", xml);
        let loses_blanks = text.starts_with(char::is_whitespace) || text.ends_with(char::is_whitespace);
        xml.push_str(if loses_blanks { r#"<is><t xml:space="preserve">"# } else { "<is><t>" });
        escape(text, xml);
        xml.push_str("</t></is></c>");
    }

    fn open_cell(&self, row: &str, style: Style, cell_type: &str, xml: &mut String) {
        let style = style.index().to_string();
        xml.extend([r#"<c r=""#, &self.letters, row, r#"" s=""#, &style, r#"" t=""#, cell_type, r#"">"#]);
    }
}

fn check_length(text: &str, place: impl FnOnce() -> String) -> Result<(), Failure> {
    if text.len() <= MOST_CHARACTERS || text.encode_utf16().count() <= MOST_CHARACTERS {
        return Ok(());
    }
    Err(Failure::Invalid(format!(
        "{}: it has {} characters, but a cell holds at most 32,767; shorten it, or leave the column out",
        place(),
        text.encode_utf16().count()
    )))
}

/// `A` for 0, `Z` for 25, `AA` for 26.
fn letters(position: usize) -> String {
    let mut name = if position < 26 { String::new() } else { letters(position / 26 - 1) };
    name.extend(('A'..='Z').nth(position % 26));
    name
}
