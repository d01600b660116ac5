//! A builder that fills a Jinja template: nested XML and JSON, several kinds of records, counts and sums anywhere.
//!
//! | setting | meaning | default |
//! | --- | --- | --- |
//! | `template` | the template; keep it in a file of its own, named under `[files]` | must be set |
//! | `format` | how values are escaped: `xml`, `json` (with their quotes), `text` (a control character fails the build), `x12` (so does a separator) or `edifact` (a separator is escaped) | must be set |
//! | `separators` | for `x12`, all its separators; for `edifact`, the six characters that follow `UNA` | `*:^~`; `:+.? '` |
//! | `query` | name of the query that `rows` stands for, and whose rows are counted | `rows` |
//! | `line_ending` | `lf`, `crlf` or `none`, whatever the template was saved with | `lf` |
//! | `record_length` | every line must have this length | not checked |
//! | `count` | what `record_length` and the widths of filters count: `characters` or `bytes` | characters; one of several bytes fails the build under `record_length`, and in a padded field outside XML and JSON |
//! | `column_zone` | the time zone in which date filters read a time that is given in UTC | the destination's |
//! | `encoding`, `compose`, `replace` | as for `csv` | |
//!
//! Rows stream: each loop, count and sum runs its query again, in the build's one snapshot.
//!
//! Every operator, test and filter gives the exact result for a number with decimals, or fails the build. `number` is that
//! value; `program`, `operators`, `compare`, `builtins` and `sorting` teach it to Jinja.

mod builtins;
mod checks;
mod compare;
mod dates;
mod edi;
mod error;
mod escape;
mod fields;
mod filters;
mod labels;
mod lines;
mod number;
mod operators;
mod program;
mod queries;
mod reference;
mod row;
mod sorting;
#[cfg(test)]
mod tests;
mod zones;

use minijinja::value::Kwargs;
use minijinja::{Environment, ErrorKind, UndefinedBehavior, Value, context};
use waybill_guest::table::{Charset, Spelling, Widths};
use waybill_guest::{Builder, Built, Declaration, Failure, Job, Output};

use crate::escape::Format;
use crate::labels::{LabeledOutput, Labels};
use crate::lines::Lines;
use crate::program::Program;
use crate::queries::Queries;
use crate::reference::Reference;
use crate::zones::Zones;

const TEMPLATE: &str = "template";

struct TemplateBuilder;

impl Builder for TemplateBuilder {
    fn settings() -> Option<Vec<Declaration>> {
        let mut all = Vec::from(
            ["query", "encoding", "replace", "separators", "reference", "column_zone"].map(Declaration::text),
        );
        all.extend([
            Declaration::text(TEMPLATE).required(),
            Declaration::choice("format", &Format::NAMES).required(),
            Declaration::choice("line_ending", &["lf", "crlf", "none"]),
            Declaration::choice("compose", &["necessary", "always"]),
            Declaration::number("record_length"),
            Widths::declared(),
        ]);
        Some(all)
    }

    fn check(job: &Job) -> Result<(), Failure> {
        job.reference()?;
        Spelling::read(job, charset(job)?)?;
        Lines::new(job, charset(job)?, &Format::read(job)?, std::io::sink())?;
        Zones::read(job, "")?;
        compile(&source(job)?).map(drop)
    }

    fn build(job: &Job, output: &mut Output<'_>) -> Result<Built, Failure> {
        let (format, source) = (Format::read(job)?, source(job)?);
        let queries = Queries::new(job, Spelling::read(job, charset(job)?)?, &format);
        let mut environment = environment(job, format.clone(), &source)?;
        let reference = Reference::add(&mut environment);
        let labels = Labels::add(&mut environment);
        let shared = queries.clone();
        environment
            .add_function("query", move |name: &str, parameters: Kwargs| shared.with_parameters(name, &parameters));
        let values = context! {
            rows => queries.main(),
            key => job.delivery_key.as_str(),
            tenant => job.tenant.as_str(),
            time => job.local_time(),
            period_start => job.scope("period_start").map_or(Value::UNDEFINED, Value::from),
            period_end => job.scope("period_end").map_or(Value::UNDEFINED, Value::from),
            serial => job.serial().map_or(Value::UNDEFINED, Value::from),
            part => number_in(job, "part"),
            day_serial => number_in(job, "day-serial"),
            rows_before => number_in(job, "rows-before"),
            scope => Value::from_pairs(job.scope.iter().map(|entry| (entry.name.as_str(), entry.value.as_str()))),
        };
        let labeled = LabeledOutput { labels: source.contains("label").then_some(&labels), output };
        let mut lines = Lines::new(job, charset(job)?, &format, labeled)?;
        let rendered = compile(&source)?.render(&environment, values, &mut lines);
        if let Some(name) = row::AMBIGUOUS_COLUMN.take() {
            return Err(Failure::Invalid(format!(
                "the template uses {name:?}, but the query returns several columns named so; rename the others with AS"
            )));
        }
        // A query that failed looks to the template like one that ended.
        let rows = queries.rows_read()?;
        rendered.map_err(|error| {
            if has_unknown_name(&error) {
                return Failure::Invalid(described(&error));
            }
            let place = queries.place().unwrap_or_else(|| format!("while writing line {}", lines.number()));
            Failure::from(format!("{place}: {}", described(&error)))
        })?;
        lines.finish()?;
        labels.report(output)?;
        match reference.word() {
            Some(word) => output.reference(word)?,
            None => output.reference_of(job)?,
        }
        Ok(Built { rows })
    }
}

waybill_guest::export_builder!(TemplateBuilder);

fn number_in(job: &Job, name: &str) -> Value {
    let given = job.extra.iter().find(|one| one.name == name);
    given.and_then(|one| one.value.parse::<u64>().ok()).map_or(Value::UNDEFINED, Value::from)
}

fn charset(job: &Job) -> Result<Charset, Failure> {
    Charset::named(job.setting_or("encoding", "utf-8"))
}

fn source(job: &Job) -> Result<String, Failure> {
    Ok(job.required(TEMPLATE)?.replace("\r\n", "\n"))
}

fn compile(source: &str) -> Result<Program<'_>, Failure> {
    Program::compile(source).map_err(|error| Failure::Invalid(described(&error)))
}

fn environment(job: &Job, format: Format, source: &str) -> Result<Environment<'static>, Failure> {
    let mut environment = Environment::new();
    environment.set_undefined_behavior(UndefinedBehavior::Strict);
    environment.set_debug(true);
    environment.set_auto_escape_callback(program::auto_escape);
    operators::add(&mut environment);
    builtins::add(&mut environment);
    filters::add(&mut environment);
    checks::add(&mut environment);
    fields::add(&mut environment, Widths::read(job, charset(job)?)?, &format);
    dates::add(&mut environment, job.calendar(), Zones::read(job, source)?);
    environment.set_formatter(move |output, _, value| Ok(output.write_str(&format.escaped(value)?)?));
    Ok(environment)
}

/// True if the fault is the template's, and no row's. An undefined value alone may come from a row, as in `codes[row.country]`.
fn has_unknown_name(error: &minijinja::Error) -> bool {
    let is_undefined = error.kind() == ErrorKind::UndefinedError || described(error).contains("there is no such value");
    matches!(error.kind(), ErrorKind::UnknownFilter | ErrorKind::UnknownFunction | ErrorKind::UnknownTest)
        || (is_undefined && row::HAS_MISSED_A_COLUMN.get())
}

fn described(error: &minijinja::Error) -> String {
    let line = error.line().map_or_default(|line| format!(", in its line {line}"));
    let text = error.template_source().zip(error.range()).and_then(|(source, range)| source.get(range));
    let at = text.map_or_default(|text| format!(" at `{text:.60}`"));
    let why = std::error::Error::source(error).map(ToString::to_string).or(error.detail().map(str::to_owned));
    format!("the setting {TEMPLATE:?}{line}{at}: {}", why.unwrap_or_else(|| error.kind().to_string()))
}
