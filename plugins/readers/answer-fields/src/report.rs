//! Makes findings of an answer's records and of its own fields, and decides whether a list without records is empty.

use waybill_guest::Failure;
use waybill_guest::answers::{
    Count, Escaping, FileKind, Finding, Findings, Place, Review, RowNumber, Statement, Verdict, Word,
};

use crate::options::{List, Options, REFUSALS, UNDECIDED};
use crate::text::{Piece, complete};
use crate::values::{Value, Values};

const COUNTS: [(&str, Option<Verdict>); 3] =
    [("total_count", None), ("accepted_count", Some(Verdict::Accepted)), ("refused_count", Some(Verdict::Refused))];

/// An answer in one format. Each call goes through all of it, and fails if it is damaged or cut off.
pub trait Format {
    /// A value for each of [`Options::file_fields`].
    fn file_values(&self) -> Result<Vec<Value>, Failure>;

    /// Hands over the records of a list. What it returns matters only if there were none.
    fn each_record(&self, list: &List, take: RecordSink<'_>) -> Result<Absence, Failure>;
}

pub type RecordSink<'a> = &'a mut dyn FnMut(Record) -> Result<(), Failure>;

pub struct Record {
    /// The list's name or the record's type, which stands in for a missing word for the result. It is never a row's content.
    pub name: Word,
    /// False for a record that has the fields of a row's key, but belongs to no list.
    pub is_listed: bool,
    /// A value for each of [`Options::record_fields`].
    pub values: Vec<Value>,
}

/// What the answer has in the place of a list's records.
#[derive(Clone, Copy)]
pub enum Absence {
    EmptyList,
    Nothing,
    /// Something at this offset has nearly their name, or has it in another place.
    SimilarName(u64),
}

pub fn read(format: &dyn Format, options: &Options, findings: &mut Findings) -> Result<FileKind, Failure> {
    let values = if options.file_fields.is_empty() { Vec::new() } else { format.file_values()? };
    let file = Values { fields: &options.file_fields, values: &values };
    if file.holds("require") == Some(false) {
        return Err(
            "the answer does not meet the setting \"require\": see whether it is cut off or reports an error".into()
        );
    }
    let report = Report {
        options,
        file,
        delivery: file.required("file_delivery_field")?,
        result: file.required("file_result_field")?,
    };
    let mut tally = RecordTally::default();
    for list in &options.lists {
        report.read_list(format, list, findings, &mut tally)?;
    }
    // If no record can be understood, the settings are wrong or the file is an error message.
    if let Some(failure) = tally.first_failure.filter(|_| tally.understood == 0) {
        return Err(failure);
    }
    report.finish(findings).map(|()| FileKind::Answer)
}

#[derive(Default)]
struct RecordTally {
    understood: u64,
    first_failure: Option<Failure>,
}

struct Report<'a> {
    options: &'a Options,
    file: Values<'a>,
    delivery: Option<&'a Piece>,
    result: Option<&'a Piece>,
}

impl Report<'_> {
    fn read_list(
        &self,
        format: &dyn Format,
        list: &List,
        findings: &mut Findings,
        tally: &mut RecordTally,
    ) -> Result<(), Failure> {
        let (mut place, mut has_findings) = (Place { row: 0, of: 0 }, false);
        if self.options.by_position {
            format.each_record(list, &mut |record| {
                place.of += u32::from(record.is_listed);
                Ok(())
            })?;
        }
        let absence = format.each_record(list, &mut |record| {
            place.row += u32::from(record.is_listed);
            let values = Values { fields: &self.options.record_fields, values: &record.values };
            if !record.is_listed || values.holds("only_if") == Some(false) {
                let skipped = self.skipped(&record.name, values, place);
                return skipped.map_or(Ok(()), |one| findings.report_for_review(one, Review::Skipped));
            }
            has_findings = true;
            match self.statement(list, &record.name, values, place) {
                Ok(statement) => {
                    tally.understood += 1;
                    findings.report_statement(statement)
                }
                Err(why) => {
                    tally
                        .first_failure
                        .get_or_insert_with(|| why.about(&format!("record {} of {:?}", place.row, list.place)));
                    let at = values.all_words().next().unwrap_or(&record.name).span().at;
                    findings.report_unclear(at, values.all_words())
                }
            }
        })?;
        if has_findings { Ok(()) } else { self.check_empty(list, (place.row == 0).then_some(absence)) }
    }

    /// What the host is told of a record that the settings skip. It is `None` if the record names no row.
    fn skipped(&self, name: &Word, record: Values<'_>, place: Place) -> Option<Statement> {
        let (key, unexpected) = (record.pieces("row_fields"), record.unexpected_word("only_if"));
        let code = unexpected.map_or(name, |piece| &piece.word);
        let (finding, row) = if key.is_empty() {
            let line = record.pieces("line_field").first().map(|piece| RowNumber::Line(piece.word.trim().span()));
            (Finding::file(code), Some(line.or(self.options.by_position.then_some(RowNumber::Position(place)))?))
        } else {
            (Finding::row(key.iter().map(|piece| &piece.word), code), None)
        };
        let finding = finding.escaped(key.iter().find_map(Piece::escaping).unwrap_or(Escaping::Plain));
        let verdict = unexpected.is_none().then_some(Verdict::Accepted);
        Some(Statement { finding, row, verdict, is_notice: false })
    }

    fn statement(&self, list: &List, name: &Word, record: Values<'_>, place: Place) -> Result<Statement, Failure> {
        let code = if list.verdict.is_some() {
            record.pieces("result_field").into_iter().next()
        } else if self.options.has_blank_results && record.pieces("result_field").is_empty() {
            Some(Piece::literal(name.slice(0..0)))
        } else {
            record.required("result_field")?.cloned()
        };
        let key = record.words("row_fields").collect::<Result<Option<Vec<_>>, _>>()?.unwrap_or_default();
        let line = if key.is_empty() { record.required("line_field")? } else { None };
        if line.is_none() {
            record.required("row_fields")?;
        }
        let word = code.as_ref().map_or(name, |code| &code.word);
        let finding =
            if key.is_empty() { Finding::file(word) } else { Finding::row(key.iter().map(|piece| &piece.word), word) };
        let delivery = record.required("delivery_field")?.or(self.delivery);
        let ids: Vec<_> = key.into_iter().chain(delivery).chain(&code).collect();
        let finding = Finding { delivery: delivery.map(|piece| piece.word.trim().span()), ..finding };
        let line = line.map(|piece| RowNumber::Line(piece.word.trim().span()));
        Ok(Statement {
            finding: complete(finding, &ids, &record.pieces("reason_fields"))?,
            row: line.or(self.options.by_position.then_some(RowNumber::Position(place))),
            verdict: list.verdict,
            is_notice: list.setting == "notice_records",
        })
    }

    /// Fails unless the answer shows that the list has rightly given no finding. `absence` is `None` if `only_if` passed over its records.
    fn check_empty(&self, list: &List, absence: Option<Absence>) -> Result<(), Failure> {
        const NEXT: &str = "If the partner writes that when all is well, set \"refused_count\" or \"empty_if\"";
        let count = |setting| self.file.pieces(setting).first().and_then(|piece| piece.word.text().parse::<u64>().ok());
        let accepts_all = count("total_count").is_some() && count("total_count") == count("accepted_count");
        if self.accepts_nothing() || count("refused_count").map_or(accepts_all, |refused| refused == 0) {
            return Ok(());
        }
        let has_refusals_elsewhere = list.verdict == Some(Verdict::Accepted)
            && (self.options.has("records") || self.options.has("refused_records"));
        let List { setting, place, .. } = list;
        match absence {
            Some(Absence::EmptyList) => Ok(()),
            Some(Absence::SimilarName(at)) => {
                Err(format!("the answer has no {place:?}, but a similar name at byte {at}: check the setting {setting:?}").into())
            }
            _ if has_refusals_elsewhere || self.file.holds("empty_if") == Some(true) => Ok(()),
            Some(Absence::Nothing) => Err(format!("the answer has no {place:?}: see whether it reports an error, and check the setting {setting:?}, which has a `/` between names. {NEXT}").into()),
            None => Err(format!("no record of {place:?} meets the setting \"only_if\". {NEXT}").into()),
        }
    }

    /// True if the file is undecided or refused as a whole, so that a missing list can hide nothing.
    fn accepts_nothing(&self) -> bool {
        self.result.is_some_and(|result| UNDECIDED.iter().chain(REFUSALS).any(|word| result.word.is(word)))
    }

    fn finish(&self, findings: &mut Findings) -> Result<(), Failure> {
        let delivery = self.delivery.map(|piece| piece.word.trim().span());
        let escaping = self.delivery.and_then(Piece::escaping).unwrap_or(Escaping::Plain);
        let may_lack_counts = self.accepts_nothing() || self.file.holds("empty_if") == Some(true);
        for (setting, verdict) in COUNTS {
            let rows = if may_lack_counts { self.file.optional(setting)? } else { self.file.required(setting)? };
            if let Some(rows) = rows {
                findings.count(Count { delivery, verdict, escaping, ..Count::total(&rows.word) })?;
            }
        }
        let Some(result) = self.result else {
            return self.delivery.map_or(Ok(()), |piece| findings.name_delivery(&piece.word, escaping));
        };
        let ids: Vec<_> = self.delivery.into_iter().chain([result]).collect();
        let finding = Finding { delivery, ..Finding::file(&result.word) };
        findings.report(complete(finding, &ids, &self.file.pieces("file_reason_fields"))?)
    }
}
