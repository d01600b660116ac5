//! Cuts the values of fields out of records.

use answer_fields::text::Piece;
use answer_fields::{Absence, Format, List, Record, RecordSink, Value};
use waybill_guest::Failure;
use waybill_guest::answers::Answer;

use crate::layout::{FieldPlace, Layout, OTHER_RECORDS, TRAILER};
use crate::records::{Line, each_line};

pub struct FixedWidthFile<'a> {
    pub answer: &'a Answer,
    pub layout: Layout<'a>,
}

impl Format for FixedWidthFile<'_> {
    fn file_values(&self) -> Result<Vec<Value>, Failure> {
        let fields = &self.layout.file_fields;
        let mut values = vec![Value::default(); fields.len()];
        each_line(self.answer.reopen(), &self.layout, |line| {
            let mut own = fields.iter().zip(&mut values).filter(|(field, _)| {
                field.within.is_some_and(|within| self.layout.type_in(line.text.bytes(), within).is_some())
            });
            own.try_for_each(|(field, value)| self.cut(line, field, value))
        })?;
        Ok(values)
    }

    fn each_record(&self, list: &List, take: RecordSink<'_>) -> Result<Absence, Failure> {
        let fields = &self.layout.record_fields;
        let mut values = vec![Value::default(); fields.len()];
        // This record has a row's key, and no record of a list has used it yet.
        let mut unused: Option<Record> = None;
        each_line(self.answer.reopen(), &self.layout, |line| {
            let (is_listed, mut has_key) = (line.setting == list.setting, false);
            for (field, value) in fields.iter().zip(&mut values) {
                if field.within.map_or(is_listed, |within| self.layout.type_in(line.text.bytes(), within).is_some()) {
                    *value = Value::default();
                    self.cut(line, field, value)?;
                    has_key |= field.is_key;
                }
            }
            let record = || Record { name: line.text.slice(line.type_name.clone()), is_listed, values: values.clone() };
            if ![OTHER_RECORDS, TRAILER].contains(&line.setting) {
                unused = None;
            } else if has_key && let Some(earlier) = unused.replace(record()) {
                take(earlier)?;
            }
            if is_listed { take(record()) } else { Ok(()) }
        })?;
        unused.map_or(Ok(()), take)?;
        // Every record had a type that the settings know.
        Ok(Absence::EmptyList)
    }
}

impl FixedWidthFile<'_> {
    fn cut(&self, line: &Line, field: &FieldPlace<'_>, value: &mut Value) -> Result<(), Failure> {
        let (bytes, mut range) = (line.text.bytes(), field.range.clone());
        if !line.is_whole && !field.is_reason && bytes.len() < range.end {
            return Err("the file is cut off in its trailer: ask the partner for all of it".into());
        }
        let is_ascii = bytes.get(..range.end).unwrap_or(bytes).is_ascii();
        if let Some(text) = (!is_ascii).then(|| std::str::from_utf8(bytes).ok()).flatten() {
            if self.layout.counts_characters.is_none() && !field.is_reason {
                let at = line.text.span().at;
                return Err(format!("the record at byte {at} has a character of several bytes: set \"positions\" to `bytes` or `characters`, as the partner counts").into());
            }
            if self.layout.counts_characters != Some(false) {
                let offset = |characters| text.char_indices().nth(characters).map_or(text.len(), |(at, _)| at);
                range = offset(range.start)..offset(range.end);
            }
        }
        let word = line.text.slice(range);
        if !word.is_blank() {
            value.add(vec![Piece::literal(word)]);
        }
        Ok(())
    }
}
