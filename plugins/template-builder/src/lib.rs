//! A builder that fills a Jinja template: nested XML and JSON, several kinds of records, counts and sums anywhere.
//!
//! | setting | meaning | default |
//! | --- | --- | --- |
//! | `template` | the template; keep it in a file of its own, named under `[files]` | must be set |
//! | `format` | how values are escaped: `xml`, `json` (with their quotes) or `text` (a control character fails the build) | must be set |
//! | `query` | name of the query that `rows` stands for, and whose rows are counted | `rows` |
//! | `line_ending` | `lf`, `crlf` or `none`, whatever the template was saved with | `lf` |
//! | `record_length` | every line must have so many characters | not checked |
//! | `encoding`, `compose`, `replace` | as for `csv` | |
//!
//! Rows stream: each loop, count and sum runs its query again, in the build's one snapshot.

mod escape;
mod filters;
mod lines;
mod queries;

use minijinja::syntax::SyntaxConfig;
use minijinja::value::Kwargs;
use minijinja::{AutoEscape, Environment, UndefinedBehavior, Value, context};
use waybill_guest::table::{Charset, Spelling};
use waybill_guest::{Builder, Built, Declaration, Failure, Job, Output};

use crate::escape::Format;
use crate::lines::Lines;
use crate::queries::Queries;

const TEMPLATE: &str = "template";

struct TemplateBuilder;

impl Builder for TemplateBuilder {
    fn settings() -> Option<Vec<Declaration>> {
        let mut all = Vec::from(["query", "encoding", "replace"].map(Declaration::text));
        all.extend([
            Declaration::text(TEMPLATE).required(),
            Declaration::choice("format", &["xml", "json", "text"]).required(),
            Declaration::choice("line_ending", &["lf", "crlf", "none"]),
            Declaration::choice("compose", &["necessary", "always"]),
            Declaration::number("record_length"),
        ]);
        Some(all)
    }

    fn check(job: &Job) -> Result<(), Failure> {
        Spelling::read(job, charset(job)?)?;
        Lines::new(job, charset(job)?, std::io::sink())?;
        environment(job).map(drop)
    }

    fn build(job: &Job, output: &mut Output<'_>) -> Result<Built, Failure> {
        let (mut environment, queries) = (environment(job)?, Queries::new(job, Spelling::read(job, charset(job)?)?));
        let shared = queries.clone();
        environment
            .add_function("query", move |name: &str, parameters: Kwargs| shared.with_parameters(name, &parameters));
        let values = context! {
            rows => queries.main(),
            key => job.delivery_key.as_str(),
            tenant => job.tenant.as_str(),
            time => job.local_time(),
            serial => job.serial().map_or(Value::UNDEFINED, Value::from),
            scope => Value::from_pairs(job.scope.iter().map(|entry| (entry.name.as_str(), entry.value.as_str()))),
        };
        let mut lines = Lines::new(job, charset(job)?, output)?;
        let rendered = environment
            .get_template(TEMPLATE)
            .and_then(|template| template.render_captured_to(values, &mut lines).map(drop));
        // A query that failed looks to the template like one that ended.
        let rows = queries.rows_read()?;
        rendered.map_err(|error| format!("line {} of the file: {}", lines.number(), described(&error)))?;
        lines.finish()?;
        Ok(Built { rows })
    }
}

waybill_guest::export_builder!(TemplateBuilder);

fn charset(job: &Job) -> Result<Charset, Failure> {
    Charset::named(job.setting_or("encoding", "utf-8"))
}

fn environment(job: &Job) -> Result<Environment<'static>, Failure> {
    job.required("format")?;
    let format = job.one_of("format", &[("xml", Format::Xml), ("json", Format::Json), ("text", Format::Text)])?;
    let wrong = |error| Failure::Invalid(described(&error));
    let mut environment = Environment::new();
    environment.set_syntax(
        SyntaxConfig::builder()
            .trim_blocks(true)
            .lstrip_blocks(true)
            .keep_trailing_newline(true)
            .build()
            .map_err(wrong)?,
    );
    environment.set_undefined_behavior(UndefinedBehavior::Strict);
    environment.set_debug(true);
    environment.set_auto_escape_callback(|_| AutoEscape::Custom("format".into()));
    environment.set_formatter(move |output, _, value| Ok(output.write_str(&format.escaped(value)?)?));
    filters::add(&mut environment);
    environment.add_template_owned(TEMPLATE, job.required(TEMPLATE)?.replace("\r\n", "\n")).map_err(wrong)?;
    Ok(environment)
}

fn described(error: &minijinja::Error) -> String {
    let line = error.line().map(|line| format!(", in its line {line}")).unwrap_or_default();
    let text = error.template_source().zip(error.range()).and_then(|(source, range)| source.get(range));
    let at = text.map(|text| format!(" at `{text:.60}`")).unwrap_or_default();
    let why = std::error::Error::source(error).map(ToString::to_string).or(error.detail().map(str::to_owned));
    format!("the setting {TEMPLATE:?}{line}{at}: {}", why.unwrap_or_else(|| error.kind().to_string()))
}
