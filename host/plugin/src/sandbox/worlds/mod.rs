//! The host's side of the plugin interface, with one file for each WIT interface.
//!
//! A plugin can reach only what its call's [`State`] holds. An ordinary refusal is returned as a failure, and an
//! exceeded limit is a trap. If the host cannot supply rows or store the file, the plugin gets a failure, so that it
//! can end cleanly. The fault is also recorded, so the call fails even if the plugin ignores it.

mod convert;
mod entropy;
pub(crate) mod findings;
mod input;
pub(crate) mod link;
mod log;
pub(crate) mod output;
mod redaction;
mod remote;
mod scratch;
pub(crate) mod signing;
pub(crate) mod source;
pub(crate) mod wasi;

use std::sync::Arc;

use time::OffsetDateTime;
use uuid::Uuid;
use wasmtime::component::ResourceTable;
use waybill_remote::Names;
use waybill_rules::job::names::Parts;
use waybill_spool::Draft;

pub(crate) use self::convert::{
    baseline, file_facts, job, observation, plugin_listing, reader_settings, receipt, typed_failure,
};
use self::log::Log;
pub(crate) use self::output::too_large;
pub use self::redaction::RedactionSet;
use crate::destination::open_query::OpenQuery;
use crate::sandbox::bindings;
use crate::sandbox::call_error::{HostCallFault, HostTrap, LimitKind};
use crate::sandbox::engine::Consumption;
use crate::sandbox::measure::Usage;
use crate::sandbox::reported::{bounded, bounded_lines, bounded_name};
use crate::sandbox::source_wait::SourceWait;

/// Host objects that a call may hold at once.
const OBJECTS: usize = 64;
/// Queries that a call may have open at once: each is a connection to the tenant's database.
const QUERIES: usize = 4;
/// Keywords of the plugin interface. They are never redacted, because the host compares them.
const KEYWORDS: [&str; 7] = ["accepted", "refused", "duplicate", "pending", "file", "directory", "other"];

/// Everything that a plugin can reach during one call.
pub(crate) struct State {
    pub(crate) source_wait: SourceWait,
    pub(crate) input: Option<waybill_spool::SpoolFile>,
    /// Readers only.
    pub(crate) reading: Option<findings::Reading>,
    /// Only in `sign`.
    pub(crate) recipe: Option<waybill_remote::Recipe>,
    pub(crate) table: ResourceTable,
    pub(crate) consumption: Consumption,
    pub(crate) usage: Usage,
    /// The fixed time that the plugin's clock shows: when the job was created.
    clock: OffsetDateTime,
    log: Log,
    scratch: scratch::Scratch,
    redaction: Arc<RedactionSet>,
    /// Keywords and names that come from the host. They are not redacted, even if a row contains them.
    own: Vec<String>,
    /// Builders only.
    source: Option<Arc<dyn OpenQuery>>,
    /// Builders only.
    output: Option<output::Output>,
    queries: usize,
    /// Builders only: the build fails if a query is not read to its end.
    reads_all: bool,
    /// The builder's name if it is built in. The builders `template` and `xlsx` are told what a `text` column really
    /// holds. Other builders keep the word `text` that they were written for.
    pub(crate) builtin_builder: Option<&'static str>,
    /// Queries that the plugin dropped before their end. They stay open and count towards the limit.
    dropped_early: Vec<crate::sandbox::resources::OpenRows>,
    /// The first failed host call. A failure of the host replaces one that was caused by the data.
    fault: Option<HostCallFault>,
}

/// The fields that identify a call in each line that its plugin logs.
#[derive(Debug, Clone)]
pub(crate) struct CallIdentity {
    pub partner: Arc<str>,
    pub call: &'static str,
    pub job: Uuid,
    pub attempt: Uuid,
}

impl State {
    /// Creates the state of a call that has no rows and no file.
    pub(crate) fn new(identity: CallIdentity, clock: OffsetDateTime, memory_bytes: usize, usage: Usage) -> Self {
        let mut table = ResourceTable::new();
        table.set_max_capacity(OBJECTS);
        Self {
            table,
            consumption: Consumption::new(memory_bytes, usage.clone()),
            usage,
            clock,
            log: Log::new(identity),
            scratch: scratch::Scratch::default(),
            redaction: Arc::default(),
            own: Vec::new(),
            source: None,
            input: None,
            reading: None,
            recipe: None,
            output: None,
            queries: 0,
            source_wait: SourceWait::default(),
            reads_all: true,
            builtin_builder: None,
            dropped_early: Vec::new(),
            fault: None,
        }
    }

    /// Gives a builder its rows and its output file.
    pub(crate) fn with_building(mut self, source: Arc<dyn OpenQuery>, draft: Draft, reads_all: bool) -> Self {
        self.reads_all = reads_all;
        self.source = Some(source);
        self.output = Some(output::Output::new(draft));
        self
    }

    /// Sets up redaction for a destination plugin: the builder's values are removed, and the attempt's own names stay.
    pub(crate) fn with_redaction(mut self, redaction: &Arc<RedactionSet>, names: &Names) -> Self {
        self.redaction = Arc::clone(redaction);
        let Names { final_name, temporary, auxiliary, acknowledgments, key, attempt } = names;
        let parts = Parts { key, attempt, final_name };
        let minted = [final_name, key, attempt].into_iter().chain(temporary).cloned();
        let beside = auxiliary.iter().map(|declared| declared.name.clone());
        let answers = acknowledgments.iter().filter_map(|pattern| pattern.mint(parts).ok());
        self.own = KEYWORDS.map(str::to_owned).into_iter().chain(minted).chain(beside).chain(answers).collect();
        self
    }

    /// Redacts a plugin's text and bounds it to one line. Every text of a plugin that outlives its call must pass
    /// through this method, [`State::safe_lines`] or [`State::safe_name`].
    pub(crate) fn safe_text(&self, text: &str) -> String {
        bounded(&self.redacted(text))
    }

    /// Like [`State::safe_text`], but keeps line breaks.
    fn safe_lines(&self, text: &str) -> String {
        bounded_lines(&self.redacted(text))
    }

    /// Like [`State::safe_text`], with the limit for names.
    pub(crate) fn safe_name(&self, name: &str) -> String {
        bounded_name(&self.redacted(name))
    }

    fn redacted(&self, text: &str) -> String {
        // Cutting first keeps a text of megabytes cheap. The cut lies far beyond the part that is kept.
        let beginning = beginning(text);
        let mut kept = match &self.reading {
            Some(reading) => reading.without_content(beginning),
            None => self.redaction.without(beginning, &self.own),
        };
        if beginning.len() < text.len() {
            // A value that the cut split was not recognised, so the end is dropped.
            kept = kept.chars().take(kept.chars().count().saturating_sub(redaction::PIECE)).chain(['…']).collect();
        }
        kept
    }

    /// The last error that the plugin logged, redacted. It is usually the text of a panic.
    pub(crate) fn last_error(&mut self) -> Option<String> {
        self.redact_last_error();
        let said = self.log.last_error()?;
        Some(said.split(log::PYTHON_PANIC_START).next().unwrap_or(said).to_owned())
    }

    pub(crate) fn fault(&self) -> Option<&HostCallFault> {
        self.fault.as_ref()
    }

    fn note_fault(&mut self, fault: HostCallFault) {
        match (&self.fault, &fault) {
            (None, _) | (Some(HostCallFault::Rows { .. }), HostCallFault::Host { .. }) => self.fault = Some(fault),
            (Some(_), _) => {}
        }
    }

    pub(crate) fn output(&self) -> Option<&output::Output> {
        self.output.as_ref()
    }

    /// Returns the file and the values that the builder received.
    pub(crate) fn into_built(mut self) -> Option<(Draft, Arc<RedactionSet>)> {
        Arc::make_mut(&mut self.redaction).unpack();
        Some((self.output?.into_draft(), self.redaction))
    }

    /// Puts a host object into the table. A full table ends the call.
    fn push<T: Send + 'static>(&mut self, object: T) -> wasmtime::Result<wasmtime::component::Resource<T>> {
        self.table.push(object).map_err(|_| {
            HostTrap::Limit {
                limit: LimitKind::Handles,
                detail: format!("more than {OBJECTS} host objects were open at the same time"),
            }
            .into()
        })
    }

    pub(crate) fn lend<T: Send + 'static>(&mut self, object: T) -> wasmtime::Result<wasmtime::component::Resource<T>> {
        let owned = self.push(object)?;
        Ok(wasmtime::component::Resource::new_borrow(owned.rep()))
    }
}

/// The part of a plugin's text that is searched for values to redact.
fn beginning(text: &str) -> &str {
    const CHARACTERS: usize = 2000;
    text.char_indices().nth(CHARACTERS).map_or(text, |(end, _)| text.get(..end).unwrap_or(text))
}

#[cfg(test)]
impl State {
    fn for_test() -> Self {
        let identity = CallIdentity { partner: "acme".into(), call: "build", job: Uuid::nil(), attempt: Uuid::nil() };
        Self::new(identity, OffsetDateTime::UNIX_EPOCH, 1 << 20, Usage::default())
    }
}

/// These interfaces have no functions, so nothing can be called on them.
impl bindings::types::Host for State {}
impl bindings::settings::Host for State {}
impl bindings::evidence::Host for State {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_call_holds_at_most_64_host_objects() {
        let mut state = State::for_test();
        for number in 0..OBJECTS {
            assert!(state.push(number).is_ok());
        }
        let error = state.push(OBJECTS).unwrap_err();
        assert!(error.to_string().contains("more than 64 host objects"), "{error}");
    }
}
