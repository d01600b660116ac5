//! Reads a workbook in which each sheet has the columns File, Order, Result and Reason.

use std::io::{Cursor, Read as _};

use calamine::{Reader as _, Xlsx};
use waybill_guest::Failure;
use waybill_guest::answers::{Answer, AnswerReader, FileKind, Findings, Meaning, Settings, TextFinding, Verdict};

const HEADER: [&str; 4] = ["File", "Order", "Result", "Reason"];

struct Reader;

impl AnswerReader for Reader {
    fn meanings(_: &Settings) -> Result<Vec<Meaning>, Failure> {
        Ok(Meaning::list(&[(Verdict::Accepted, &["Booked"]), (Verdict::Refused, &["Declined"])]))
    }

    fn read(answer: &mut Answer, _: &Settings, findings: &mut Findings) -> Result<FileKind, Failure> {
        let lines = lines_of(answer)?;
        // The text comes first, so that a person can see it if the rest fails.
        for cells in &lines {
            findings.keep_text(&(cells.join("\t").replace('\n', " ") + "\n"))?;
        }
        if lines.first().is_none_or(|first| !is_header(first)) {
            return Err("the first line is not the agreed header".into());
        }
        for (cells, number) in lines.iter().zip(1..).filter(|(cells, _)| !is_header(cells)) {
            let [file, order, result, reason, ..] = &cells[..] else {
                return Err(format!("line {number} does not have four cells").into());
            };
            findings.add(TextFinding::row([order], result).of(file).because(reason).at_line(number))?;
        }
        Ok(FileKind::Answer)
    }
}

/// A note beside the table adds a cell to every row.
fn is_header(cells: &[String]) -> bool {
    cells.iter().take(HEADER.len()).eq(HEADER)
}

/// The rows of all sheets, without the empty ones. A sheet that is left out could hide a refusal.
fn lines_of(answer: &mut Answer) -> Result<Vec<Vec<String>>, Failure> {
    let mut bytes = Vec::new();
    answer.read_to_end(&mut bytes)?;
    let mut workbook = Xlsx::new(Cursor::new(bytes)).map_err(|_| "the file is not from Excel, or is cut off")?;
    let mut lines: Vec<Vec<String>> = Vec::new();
    for name in workbook.sheet_names() {
        let sheet = workbook.worksheet_range(&name).map_err(|_| "a part of the file is damaged")?;
        lines.extend(sheet.rows().map(|cells| cells.iter().map(ToString::to_string).collect()));
    }
    lines.retain(|cells| cells.iter().any(|cell| !cell.is_empty()));
    Ok(lines)
}

waybill_guest::export_answers!(Reader);
