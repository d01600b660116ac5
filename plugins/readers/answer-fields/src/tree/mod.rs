//! Finds records and fields by their paths, in a format with nested names.
//!
//! A record's field may lie in an element around it, and even after it. So each such level has a scan of its own, which
//! runs ahead to that element's end.

mod path;
mod scan;
mod xml;

use std::collections::BTreeSet;
use std::marker::PhantomData;

use waybill_guest::Failure;
use waybill_guest::answers::{Answer, Meaning, Word};

use self::path::{FieldPath, list_path};
use self::scan::Scan;
pub use self::xml::XmlParser;
use crate::{Absence, Field, Format, List, Options, Record, RecordSink, Value};

const MOST_LEVELS: usize = 100;

pub enum Token {
    /// An element begins, with this name.
    Open(Word),
    Close,
    Literal(Word),
    /// Text with XML's references, which the next token may continue.
    Escaped(Word),
    /// A name with an empty list, or with no value.
    EmptyList(Word),
    Null(Word),
}

/// A format's parser. It fails on a file that is empty, damaged or cut off.
pub trait Parser: Sized {
    /// True if paths begin with the outermost element's name, and a list is an element around its records.
    const IS_XML: bool;

    fn new(answer: Answer) -> Result<Self, Failure>;
    fn next_token(&mut self) -> Result<Option<Token>, Failure>;
}

/// Fails if a parser has so many open levels that it must not open another.
pub fn check_depth(open: usize) -> Result<(), Failure> {
    if open < MOST_LEVELS {
        Ok(())
    } else {
        Err(format!("the file is nested more than {MOST_LEVELS} levels deep: ask the partner").into())
    }
}

pub struct Tree<'a, P> {
    answer: &'a Answer,
    options: &'a Options,
    parser: PhantomData<P>,
}

impl<'a, P: Parser> Tree<'a, P> {
    pub const fn new(answer: &'a Answer, options: &'a Options) -> Self {
        Self { answer, options, parser: PhantomData }
    }

    /// Checks the paths, and returns the words for results.
    pub fn meanings(options: &Options) -> Result<Vec<Meaning>, Failure> {
        Self::paths(&options.file_fields, 0)?;
        for list in &options.lists {
            Self::paths(&options.record_fields, list_path(list, P::IS_XML)?.len())?;
        }
        Ok(crate::meanings())
    }

    fn paths(fields: &[Field], level: usize) -> Result<Vec<FieldPath<'_>>, Failure> {
        fields.iter().map(|field| FieldPath::parse(field, level, P::IS_XML)).collect()
    }
}

impl<P: Parser> Format for Tree<'_, P> {
    fn file_values(&self) -> Result<Vec<Value>, Failure> {
        let fields = Self::paths(&self.options.file_fields, 0)?;
        let mut scan = Scan::<P>::new(self.answer, &[], &fields)?;
        scan.advance()?;
        Ok(scan.values().map(|(_, value)| value.clone()).collect())
    }

    fn each_record(&self, list: &List, take: RecordSink<'_>) -> Result<Absence, Failure> {
        let path = list_path(list, P::IS_XML)?;
        let fields = Self::paths(&self.options.record_fields, path.len())?;
        let levels: BTreeSet<_> = fields.iter().map(|field| field.level).filter(|level| *level < path.len()).collect();
        let around = levels.into_iter().map(|level| Scan::<P>::new(self.answer, path.split_at(level).0, &fields));
        let mut around = around.collect::<Result<Vec<_>, _>>()?;
        let mut records = Scan::<P>::new(self.answer, &path, &fields)?;
        while records.advance()? {
            for outer in &mut around {
                while outer.tokens_read < records.tokens_read && outer.advance()? {}
            }
            let mut values: Vec<_> = around.iter().chain([&records]).flat_map(Scan::values).collect();
            values.sort_unstable_by_key(|(index, _)| *index);
            take(Record {
                name: records.name.clone(),
                is_listed: true,
                values: values.into_iter().map(|(_, value)| value.clone()).collect(),
            })?;
        }
        let namesakes = self
            .options
            .lists
            .iter()
            .filter(|other| other.place.rsplit('/').next() == path.last().map(|step| step.name));
        Ok(match records.absence() {
            Absence::SimilarName(_) if namesakes.count() > 1 => Absence::Nothing,
            absence => absence,
        })
    }
}
