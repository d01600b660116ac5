//! The settings that this builder knows.
//!
//! | setting | meaning | default |
//! | --- | --- | --- |
//! | `query` | name of the query | `rows` |
//! | `parameters` | names of the scope's entries that are the query's parameters, separated by commas | all of the scope |
//! | `columns` | `column=Header text` or `column`, one per line or separated by commas; quote what contains a comma: `"city=City, country"` | all columns, in the query's order |
//! | `header` | `yes` or `no`: a first row with the headers, which is bold and stays in view | `yes` |
//! | `sheet` | the sheet's name, of at most 31 characters | `Sheet1` |
//! | `texts` | columns that are written as text whatever their type, separated by commas | none |

use waybill_guest::table::{Query, Wanted, columns};
use waybill_guest::{Declaration, Failure, Job};

/// The most columns that a sheet holds. Only the setting `columns` can ask for more, because no query has so many.
const MOST_COLUMNS: usize = 16_384;

#[derive(Debug)]
pub struct Options {
    pub query: Query,
    /// Empty: all columns, as they come.
    pub columns: Vec<Wanted>,
    pub header: bool,
    pub sheet: String,
    pub texts: Vec<String>,
}

impl Options {
    pub fn declared() -> Vec<Declaration> {
        let mut all = Vec::from(["query", "parameters", "columns", "sheet", "texts"].map(Declaration::text));
        all.push(Declaration::flag("header"));
        all
    }

    pub fn read(job: &Job) -> Result<Self, Failure> {
        let columns = columns("columns", job.setting_or("columns", ""), "column=Header text")?;
        if columns.len() > MOST_COLUMNS {
            return Err(Failure::Invalid(format!(
                "the setting \"columns\" names {} columns, but a sheet holds at most 16,384",
                columns.len()
            )));
        }
        let texts = job.setting_or("texts", "").split([',', '\n']).map(str::trim).filter(|name| !name.is_empty());
        Ok(Self {
            query: Query::read(job)?,
            columns,
            header: job.yes_or_no("header", true)?,
            sheet: sheet_name(job.setting_or("sheet", "Sheet1"))?,
            texts: texts.map(str::to_owned).collect(),
        })
    }
}

/// Refuses the names for which Excel would call the workbook damaged.
fn sheet_name(name: &str) -> Result<String, Failure> {
    let why = if !(1..=31).contains(&name.encode_utf16().count()) {
        "must have 1 to 31 characters"
    } else if name.contains(|character: char| character.is_control() || r"[]:*?/\".contains(character)) {
        r"cannot have a control character, or any of [ ] : * ? / \"
    } else if name.starts_with('\'') || name.ends_with('\'') {
        "cannot begin or end with an apostrophe"
    } else if name.eq_ignore_ascii_case("history") {
        "cannot be History, because Excel reserves that name"
    } else {
        return Ok(name.to_owned());
    };
    Err(Failure::Invalid(format!("the setting \"sheet\" {why}")))
}
