//! The filter and the function `label`, which say what the partner quotes in order to name a row.

use std::io::{self, Write};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use minijinja::value::Kwargs;
use minijinja::{Environment, Error, Value};
use waybill_guest::{Failure, Label, Output};

use crate::error::wrong;
use crate::escape::text;
use crate::row::RowSource;

/// The labels that the template has given since it last wrote something.
#[derive(Clone, Default)]
pub struct Labels(Arc<Mutex<Vec<(RowSource, Label)>>>);

impl Labels {
    /// Adds the filter, which leaves its value as it is, and the function, which writes nothing.
    pub fn add(environment: &mut Environment<'_>) -> Self {
        let labels = Self::default();
        let (of_filter, of_function) = (labels.clone(), labels.clone());
        environment.add_filter("label", move |value: &Value, row: &Value| {
            of_filter.give(row, Label::Word(text(value)?)).map(|()| value.clone())
        });
        environment.add_function("label", move |row: &Value, named: Kwargs| {
            let number =
                |name| text(&named.get(name)?)?.parse().map_err(|_| wrong(format!("`{name}` must be a whole number")));
            let label = match named.args().collect::<Vec<_>>()[..] {
                ["word"] => Label::Word(text(&named.get("word")?)?),
                ["line"] => Label::Line(number("line")?),
                ["position"] => Label::Position(number("position")?),
                _ => return Err(wrong("give one of `word`, `line` and `position`, as in label(row, line=loop.index)")),
            };
            of_function.give(row, label).map(|()| Value::from_safe_string(String::new()))
        });
        labels
    }

    pub fn report(&self, output: &mut Output<'_>) -> Result<(), Failure> {
        self.waiting().drain(..).try_for_each(|(source, label)| output.label_row(&source.query, source.row, label))
    }

    fn give(&self, row: &Value, label: Label) -> Result<(), Error> {
        let source =
            RowSource::of(row).ok_or_else(|| wrong("`label` needs a whole row of a query, as in label(row)"))?;
        self.waiting().push((source, label));
        Ok(())
    }

    fn waiting(&self) -> MutexGuard<'_, Vec<(RowSource, Label)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Reports the labels along with the text, so that they do not pile up.
pub struct LabeledOutput<'a, 'file> {
    /// `None` for a template that gives none.
    pub labels: Option<&'a Labels>,
    pub output: &'a mut Output<'file>,
}

impl Write for LabeledOutput<'_, '_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if let Some(labels) = self.labels {
            labels.report(self.output)?;
        }
        self.output.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
