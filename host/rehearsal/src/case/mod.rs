//! One test case of a bundle: `tests/NAME.toml` in the bundle, with the files that it names beside it.
//!
//! ```toml
//! key = "K-1001"                          # the delivery key
//! created_at = 2026-03-02T08:15:00Z       # when the job was created; this is also the default
//! final_name = "inbox/contacts-K-1001.csv"
//! golden = "golden/contacts.csv"          # the expected bytes; `waybill plugin test --bless` writes them.
//!                                         # For a gzip file, the unpacked bytes
//! file = "files/contacts.csv"             # a finished file that comes with the job
//! serial = 17                             # its serial number; 1 by default
//! time_zone = "Europe/Berlin"             # the destination's
//! repeatable = true                       # false: no two builds are the same, even before the host encrypts them
//! compute_seconds = 10                    # a call that computes for longer is taken for an endless loop
//! last = "golden/last-week.csv"           # the previous delivery, still there under the same name
//!
//! [calendar]                              # as in destinations.toml; its file is relative to the bundle
//! file = "days-off.txt"
//!
//! [scope]                                 # what the job's creator wrote
//! country = "DE"
//!
//! [settings]                              # the operator's settings of the destination; they override [options]
//! encoding = "utf-8"
//!
//! [rows]                                  # the rows of each query, as JSON lines
//! contacts = "rows/contacts.jsonl"
//!
//! [[acknowledgment]]                      # a file that the partner creates
//! when = "published"                      # or "later": only before a later check
//! name = "ack/{key}.txt"                  # placeholders as in the manifest, and {sha256}; in the text too
//! text = "accepted {key}"                 # without a text, the partner renames our file
//!
//! [[beside]]                              # the expected bytes of an auxiliary file
//! name = "{final}.done"
//! golden = "golden/contacts.csv.done"     # `--bless` writes it too
//!
//! [[member]]                              # for a set: each of its files, in their order
//! name = "orders-K-1001.csv"
//! golden = "golden/orders.csv"
//!
//! [server]                                # how the partner's server differs from OpenSSH
//! hard_links = false                      # it has none, so that files are published by a rename
//! collects = true                         # the partner takes our file at once
//! collects_later = true                   # the partner takes it before a later check
//! hides = ["drop"]                        # folders whose contents it hides
//!
//! [replies.create]                        # what an API answers to this route of [api.stage] or [api.look]
//! status = 201                            # 200 by default
//! headers = { location = "/uploads/17" }
//! body = '{"id": "17"}'
//!
//! [expects]                               # what the host must conclude without a fault
//! at_once = "Completed(checksum)"         # in full, or without what is in brackets
//! later = "Unknown(partner_refused)"      # after a later check, from all that is there then
//! ```
//!
//! Paths are relative to `tests/`. An unknown key is an error, and every error comes with its file and line.

use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use serde::Deserialize;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use toml::Spanned;
use waybill_bundle::{Manifest, Part, WrittenCalendar, with_fix};
use waybill_rules::calendar::DestinationCalendar;
use waybill_rules::job::status::FailureReason;
use waybill_rules::job::verdict::Conclusion;
use waybill_rules::zone::Zone;
use waybill_source::FileRows;

use super::template::Template;

#[derive(Debug, Clone)]
pub(super) struct Case {
    /// The file's name without its ending.
    pub name: String,
    pub key: String,
    key_line: usize,
    pub created_at: OffsetDateTime,
    pub final_name: Option<String>,
    pub golden: Option<PathBuf>,
    /// The file to deliver, where the bundle has no builder.
    pub file: Option<Arc<[u8]>>,
    pub repeatable: bool,
    /// How long one call of a plugin may compute.
    pub compute_limit: Option<Duration>,
    /// The job's serial number, and its file once that is in the spool.
    pub inputs: waybill_plugin::JobInputs,
    pub time_zone: Option<Zone>,
    pub calendar: Option<DestinationCalendar>,
    pub scope: serde_json::Value,
    pub settings: BTreeMap<String, String>,
    pub rows: BTreeMap<String, FileRows>,
    pub acknowledgments: Vec<Acknowledgment>,
    pub beside: Vec<AuxiliaryFile>,
    pub members: Vec<ExpectedMember>,
    /// The previous delivery's file, which is still there under the same name.
    pub last: Option<Vec<u8>>,
    pub server: Server,
    /// By the name of a route.
    pub replies: BTreeMap<String, RouteReply>,
    /// The golden file of the requests to an API. It need not exist.
    pub requests: PathBuf,
    pub expects: Expects,
}

/// How the partner's server differs from OpenSSH, under every fault.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct Server {
    pub hard_links: bool,
    pub collects: bool,
    pub collects_later: bool,
    pub hides: Vec<String>,
}

impl Default for Server {
    fn default() -> Self {
        Self { hard_links: true, collects: false, collects_later: false, hides: Vec::new() }
    }
}

/// What the simulated API replies to a route of `[api.stage]` or `[api.look]`.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct RouteReply {
    pub status: Option<u16>,
    pub headers: BTreeMap<String, String>,
    pub body: String,
}

/// What the host must conclude without a fault. By default, any outcome is accepted if the file was delivered.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct Expects {
    #[serde(deserialize_with = "expected")]
    pub at_once: Option<String>,
    #[serde(deserialize_with = "expected")]
    pub later: Option<String>,
}

/// Refuses an outcome that no delivery can have.
fn expected<'de, D: serde::Deserializer<'de>>(from: D) -> Result<Option<String>, D::Error> {
    let text = String::deserialize(from)?;
    let conclusions = Conclusion::all().map(|conclusion| conclusion.to_string());
    let failures = FailureReason::ALL.iter().map(|reason| format!("Failed({reason})"));
    let known: Vec<String> =
        conclusions.chain(failures).chain(["Queued again", "Stopped"].map(str::to_owned)).collect();
    let group = |name: &str| name.split('(').next().unwrap_or_default().to_owned();
    if known.iter().any(|name| *name == text || group(name) == text) {
        return Ok(Some(text));
    }
    let of_the_group: Vec<&str> = known.iter().filter(|name| group(name) == group(&text)).map(String::as_str).collect();
    let there_is = match &of_the_group[..] {
        [] => "Completed, NotDelivered, Unknown and Failed, each with or without a code, Queued again, and Stopped"
            .to_owned(),
        names => names.join(", "),
    };
    Err(serde::de::Error::custom(format!("{text:?} is not a possible outcome; the outcomes are {there_is}")))
}

/// A file that the simulated partner creates.
#[derive(Debug, Clone)]
pub(super) struct Acknowledgment {
    pub when: Moment,
    pub name: Template,
    /// If `None`, the partner renames the delivered file to `name`.
    pub text: Option<Template>,
}

/// An auxiliary file, and the golden file with its expected content.
#[derive(Debug, Clone)]
pub(super) struct AuxiliaryFile {
    pub name: Template,
    pub golden: PathBuf,
}

/// A file of a set, and the golden file with its expected content.
#[derive(Debug, Clone)]
pub(super) struct ExpectedMember {
    pub name: String,
    pub golden: Option<PathBuf>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Moment {
    Published,
    Later,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("tests/{file}{}: {what}", at_line(*.line))]
pub struct CaseFault {
    /// Relative to `tests/`.
    pub file: String,
    /// Counted from 1; 0 where no line can be named.
    pub line: usize,
    pub what: String,
}

fn at_line(line: usize) -> String {
    if line == 0 { String::new() } else { format!(" line {line}") }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Written {
    key: Spanned<String>,
    created_at: Option<Spanned<WrittenTime>>,
    serial: Option<u32>,
    time_zone: Option<Zone>,
    calendar: Option<Spanned<WrittenCalendar>>,
    final_name: Option<String>,
    golden: Option<Spanned<String>>,
    file: Option<Spanned<String>>,
    #[serde(default = "yes")]
    repeatable: bool,
    /// Every row is always required. The key is accepted because the cases of existing projects have it.
    #[serde(default, rename = "require_every_row")]
    _require_every_row: bool,
    compute_seconds: Option<NonZeroU32>,
    #[serde(default)]
    scope: BTreeMap<String, Spanned<toml::Value>>,
    #[serde(default)]
    settings: BTreeMap<String, String>,
    #[serde(default)]
    rows: BTreeMap<String, Spanned<String>>,
    #[serde(default)]
    acknowledgment: Vec<WrittenAcknowledgment>,
    #[serde(default)]
    beside: Vec<WrittenAuxiliaryFile>,
    #[serde(default)]
    member: Vec<WrittenMember>,
    last: Option<Spanned<String>>,
    #[serde(default)]
    server: Server,
    #[serde(default)]
    replies: BTreeMap<String, RouteReply>,
    #[serde(default)]
    expects: Expects,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct WrittenAcknowledgment {
    when: Moment,
    name: Spanned<String>,
    text: Option<Spanned<String>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct WrittenAuxiliaryFile {
    name: Spanned<String>,
    golden: Spanned<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct WrittenMember {
    name: String,
    golden: Option<Spanned<String>>,
}

#[derive(Deserialize)]
#[serde(untagged)]
enum WrittenTime {
    Time(toml::value::Datetime),
    Text(String),
}

const fn yes() -> bool {
    true
}

/// The creation time of a case that sets none.
const CREATED_AT: OffsetDateTime = time::macros::datetime!(2026-03-02 08:15:00 UTC);

pub(super) fn all(tests: &Path) -> Result<Vec<Case>, CaseFault> {
    let unreadable =
        |error: std::io::Error| CaseFault { file: String::new(), line: 0, what: format!("cannot be read ({error})") };
    let mut files = Vec::new();
    match std::fs::read_dir(tests) {
        Ok(entries) => {
            for entry in entries {
                let path = entry.map_err(unreadable)?.path();
                if path.extension().is_some_and(|extension| extension == "toml") {
                    files.push(path);
                }
            }
        }
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
        Err(error) => return Err(unreadable(error)),
    }
    files.sort();
    files.iter().map(|file| read(tests, file)).collect()
}

fn read(tests: &Path, path: &Path) -> Result<Case, CaseFault> {
    let file = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
    let text = std::fs::read(path).and_then(waybill_rules::text::from_file).map_err(|error| CaseFault {
        file: file.clone(),
        line: 0,
        what: format!("cannot be read ({error})"),
    })?;
    let fault = |offset: usize, what: String| CaseFault { file: file.clone(), line: line_at(&text, offset), what };
    let written: Written = toml::from_str(&text).map_err(|error| {
        let message = error.message().lines().map(str::trim).collect::<Vec<_>>().join(", ");
        let offset = error.span().map_or(0, |span| span.start);
        fault(offset, with_fix(&message) + &waybill_rules::text::look_alike_hint(&text, offset))
    })?;
    let created_at = match &written.created_at {
        None => CREATED_AT,
        Some(time) => {
            let text = match time.get_ref() {
                WrittenTime::Time(time) => time.to_string(),
                WrittenTime::Text(text) => text.clone(),
            };
            OffsetDateTime::parse(&text, &Rfc3339).map_err(|_| {
                fault(
                    time.span().start,
                    format!("created_at {text:?} is not a point in time; write it as 2026-03-02T08:15:00Z"),
                )
            })?
        }
    };
    let scope = written.scope.iter().map(|(name, value)| match in_json(value.get_ref()) {
        Ok(value) => Ok((name.clone(), value)),
        Err(what) => Err(fault(value.span().start, format!("the scope's {name:?}: {what}"))),
    });
    let scope = scope.collect::<Result<serde_json::Map<_, _>, CaseFault>>()?;
    let calendar = written.calendar.as_ref().map(|table| {
        table.get_ref().read(tests.parent().unwrap_or(tests)).map_err(|(_, what)| fault(table.span().start, what))
    });
    let calendar = calendar.transpose()?;
    let mut rows = BTreeMap::new();
    for (query, named) in &written.rows {
        let inside = inside(named).map_err(|what| fault(named.span().start, what))?;
        let read = FileRows::read(&tests.join(inside)).map_err(|wrong| match wrong.line {
            0 => {
                fault(named.span().start, format!("the rows of {query:?} in tests/{}: {}", named.get_ref(), wrong.what))
            }
            line => CaseFault { file: named.get_ref().clone(), line, what: wrong.what },
        })?;
        rows.insert(query.clone(), read);
    }
    let below = |named: &Spanned<String>| {
        inside(named).map(|path| tests.join(path)).map_err(|what| fault(named.span().start, what))
    };
    let golden = written.golden.as_ref().map(below).transpose()?;
    let filled = |written: &Spanned<String>, read: fn(&str) -> Result<Template, String>| {
        read(written.get_ref()).map_err(|what| fault(written.span().start, what))
    };
    let answer = |one: &WrittenAcknowledgment| -> Result<Acknowledgment, CaseFault> {
        let text = one.text.as_ref().map(|text| filled(text, Template::text)).transpose()?;
        Ok(Acknowledgment { when: one.when, name: filled(&one.name, Template::name)?, text })
    };
    let acknowledgments = written.acknowledgment.iter().map(answer).collect::<Result<_, _>>()?;
    let file_beside = |one: &WrittenAuxiliaryFile| -> Result<AuxiliaryFile, CaseFault> {
        Ok(AuxiliaryFile { name: filled(&one.name, Template::name)?, golden: below(&one.golden)? })
    };
    let beside = written.beside.iter().map(file_beside).collect::<Result<_, _>>()?;
    let member = |one: &WrittenMember| -> Result<ExpectedMember, CaseFault> {
        Ok(ExpectedMember { name: one.name.clone(), golden: one.golden.as_ref().map(below).transpose()? })
    };
    let members = written.member.iter().map(member).collect::<Result<_, _>>()?;
    let content = |named: &Option<Spanned<String>>| {
        let Some(named) = named else { return Ok(None) };
        let at = |what| fault(named.span().start, what);
        let bytes = std::fs::read(tests.join(inside(named).map_err(at)?));
        bytes.map(Some).map_err(|error| at(format!("tests/{} cannot be read ({error})", named.get_ref())))
    };
    let (last, ready) = (content(&written.last)?, content(&written.file)?);
    Ok(Case {
        name: path.file_stem().unwrap_or_default().to_string_lossy().into_owned(),
        requests: tests.join("golden").join(&file).with_extension("requests"),
        key_line: line_at(&text, written.key.span().start),
        key: written.key.into_inner(),
        created_at,
        final_name: written.final_name,
        golden,
        file: ready.map(Arc::from),
        repeatable: written.repeatable,
        compute_limit: written.compute_seconds.map(|seconds| Duration::from_secs(seconds.get().into())),
        inputs: waybill_plugin::JobInputs::numbered(Some(written.serial.unwrap_or(1).into())),
        time_zone: written.time_zone,
        calendar,
        scope: serde_json::Value::Object(scope),
        settings: written.settings,
        rows,
        acknowledgments,
        beside,
        members,
        last,
        server: written.server,
        replies: written.replies,
        expects: written.expects,
    })
}

/// Converts an entry of the scope. JSON has no dates and no infinite numbers.
fn in_json(value: &toml::Value) -> Result<serde_json::Value, String> {
    let quoted = |what: &str| Err(format!("{what} cannot be written in JSON; put it in quotes"));
    match value {
        toml::Value::String(text) => Ok(text.as_str().into()),
        toml::Value::Integer(number) => Ok((*number).into()),
        toml::Value::Boolean(yes) => Ok((*yes).into()),
        toml::Value::Float(number) => match serde_json::Number::from_f64(*number) {
            Some(number) => Ok(number.into()),
            None => quoted(&format!("the number {number}")),
        },
        toml::Value::Datetime(time) => quoted(&format!("the date {time}")),
        toml::Value::Array(values) => values.iter().map(in_json).collect(),
        toml::Value::Table(entries) => {
            let entries = entries.iter().map(|(name, value)| Ok((name.clone(), in_json(value)?)));
            entries.collect::<Result<serde_json::Map<_, _>, String>>().map(serde_json::Value::Object)
        }
    }
}

/// Refuses a path that leaves `tests/`.
fn inside(named: &Spanned<String>) -> Result<&Path, String> {
    let path = Path::new(named.get_ref());
    let plain = path.components().all(|part| matches!(part, std::path::Component::Normal(_)));
    if plain && !named.get_ref().is_empty() {
        return Ok(path);
    }
    Err(format!("{:?} is outside tests/; use a file below it", named.get_ref()))
}

fn line_at(text: &str, offset: usize) -> usize {
    text.bytes().take(offset).filter(|byte| *byte == b'\n').count() + 1
}

impl Case {
    /// Checks that the manifest accepts the case's key, and that the case describes what the bundle builds.
    pub fn suits(&self, manifest: &Manifest) -> Result<(), CaseFault> {
        let fault = |line, what| Err(CaseFault { file: format!("{}.toml", self.name), line, what });
        if let Some(pattern) = manifest.names.key.as_ref().filter(|pattern| !pattern.accepts(&self.key)) {
            let what = format!(
                "the key {:?} does not match `{pattern}`, which partner.toml demands (`key` under [names])",
                self.key
            );
            return fault(self.key_line, what);
        }
        let is_route = |name: &String| {
            manifest.api().is_some_and(|api| api.stage.contains_key(name) || api.look.contains_key(name))
        };
        if let Some(name) = self.replies.keys().find(|name| !is_route(name)) {
            return fault(0, format!("[replies.{name}] names no route of [api.stage] or [api.look] in partner.toml"));
        }
        let is_set = !manifest.members().is_empty();
        let what = match (manifest.has(Part::Builder), &self.file) {
            _ if is_set && self.golden.is_some() => {
                "the bundle builds several files: replace `final_name` and `golden` with a [[member]] for each file, with its `name` and `golden`"
            }
            _ if !is_set && !self.members.is_empty() => "partner.toml has no members: use `final_name` and `golden`",
            (true, _) | (false, Some(_)) => return Ok(()),

            (false, None) => {
                "the bundle has only a destination (`part` in partner.toml): set the file to deliver, as in file = \"files/contacts.csv\""
            }
        };
        fault(0, what.to_owned())
    }
}

#[cfg(test)]
mod tests;
