//! The host's side of the contract, one file an interface, over the state of one call.
//!
//! Everything that a guest can reach in a call hangs from [`State`]; what a call may not do is not in its state. Business
//! refusals are answers of the contract; a broken limit is a trap. A guest is told of rows or a file that it cannot have, so
//! that it can end in good order; what it was told is noted, and its call cannot end well any more: no guest can swallow it.

mod convert;
mod entropy;
mod input;
pub(crate) mod link;
mod log;
pub(crate) mod output;
mod redaction;
mod remote;
pub(crate) mod source;
pub(crate) mod wasi;

use std::sync::Arc;

use time::OffsetDateTime;
use uuid::Uuid;
use wasmtime::component::ResourceTable;
use waybill_remote::Names;
use waybill_rules::job::names::Parts;
use waybill_spool::Draft;

pub(crate) use self::convert::{baseline, file_facts, guest_listing, job, observation, receipt, typed_failure};
use self::log::Log;
pub(crate) use self::output::too_large;
pub use self::redaction::RedactionSet;
use crate::destination::open_query::OpenQuery;
use crate::sandbox::bindings;
use crate::sandbox::call_error::{Fault, HostTrap, LimitKind};
use crate::sandbox::engine::Consumption;
use crate::sandbox::measure::Usage;
use crate::sandbox::reported::{bounded, bounded_lines, bounded_name};
use crate::sandbox::source_wait::SourceWait;

/// Host objects that a call may hold at once.
const OBJECTS: usize = 64;
/// Queries that a call may have open at once: each is a connection to the tenant's database.
const QUERIES: usize = 4;
/// The contract's own words: no data, whatever a row may hold, and compared as they are.
const WORDS: [&str; 7] = ["accepted", "refused", "duplicate", "pending", "file", "directory", "other"];

/// What one call has in its hands.
pub(crate) struct State {
    pub(crate) source_wait: SourceWait,
    pub(crate) input: Option<waybill_spool::SpoolFile>,
    pub(crate) table: ResourceTable,
    pub(crate) consumption: Consumption,
    pub(crate) usage: Usage,
    /// Where the clock stands of a runtime that reads one: when the job was created, at every call.
    clock: OffsetDateTime,
    log: Log,
    handed: Arc<RedactionSet>,
    /// Words and names that are not the guest's, and stay although a row may hold the same.
    own: Vec<String>,
    /// Builders only.
    source: Option<Arc<dyn OpenQuery>>,
    /// Builders only.
    output: Option<output::Output>,
    queries: usize,
    /// Builders only: a query that is not read to its end is a fault.
    reads_all: bool,
    /// The template builder computes with values, so it is told which `text` columns are exact numbers (`decimal`) and
    /// which are known not to be (`string`). Other builders keep the word `text` that they were written for.
    pub(crate) tells_numerics: bool,
    /// Queries that the guest let go of before their end; still open, and counted.
    let_go: Vec<crate::sandbox::resources::OpenRows>,
    /// The first that the guest was told of; the host's own is not hidden behind one of the data.
    fault: Option<Fault>,
}

/// Whom a call is for; every log line of its guest carries it.
#[derive(Debug, Clone)]
pub(crate) struct About {
    pub partner: Arc<str>,
    pub call: &'static str,
    pub job: Uuid,
    pub attempt: Uuid,
}

impl State {
    /// The state of a call that is handed no data and no file.
    pub(crate) fn new(about: About, clock: OffsetDateTime, memory_bytes: usize, usage: Usage) -> Self {
        let mut table = ResourceTable::new();
        table.set_max_capacity(OBJECTS);
        Self {
            table,
            consumption: Consumption::new(memory_bytes, usage.clone()),
            usage,
            clock,
            log: Log::new(about),
            handed: Arc::default(),
            own: Vec::new(),
            source: None,
            input: None,
            output: None,
            queries: 0,
            source_wait: SourceWait::default(),
            reads_all: true,
            tells_numerics: false,
            let_go: Vec::new(),
            fault: None,
        }
    }

    /// Adds what a builder has: rows and the file.
    pub(crate) fn with_building(mut self, source: Arc<dyn OpenQuery>, draft: Draft, reads_all: bool) -> Self {
        self.reads_all = reads_all;
        self.source = Some(source);
        self.output = Some(output::Output::new(draft));
        self
    }

    /// Of a destination: what its job's builder was handed, which a partner's answer may quote, and the names that the host
    /// minted for the attempt.
    pub(crate) fn after(mut self, handed: &Arc<RedactionSet>, names: &Names) -> Self {
        self.handed = Arc::clone(handed);
        let Names { final_name, temporary, auxiliary, acknowledgments, key, attempt } = names;
        let parts = Parts { key, attempt, final_name };
        let minted = [final_name, key, attempt].into_iter().chain(temporary).cloned();
        let beside = auxiliary.iter().map(|declared| declared.name.clone());
        let answers = acknowledgments.iter().filter_map(|pattern| pattern.mint(parts).ok());
        self.own = WORDS.map(str::to_owned).into_iter().chain(minted).chain(beside).chain(answers).collect();
        self
    }

    /// A guest's words as they may be kept: without the data that it was handed, and bounded. Every text of a guest that outlives
    /// its call comes through here, through [`State::lines`] or through [`State::name`].
    pub(crate) fn words(&self, text: &str) -> String {
        bounded(&self.cleaned(text))
    }

    /// The same with its lines.
    fn lines(&self, text: &str) -> String {
        bounded_lines(&self.cleaned(text))
    }

    /// The same for a name: those of the host's own stay exact, because they are compared.
    pub(crate) fn name(&self, name: &str) -> String {
        bounded_name(&self.cleaned(name))
    }

    fn cleaned(&self, text: &str) -> String {
        // Cut first, far behind what is kept, so that a text of megabytes costs nothing.
        let beginning = beginning(text);
        let mut kept = self.handed.without(beginning, &self.own);
        if beginning.len() < text.len() {
            // What was cut in two there was not recognised.
            kept = kept.chars().take(kept.chars().count().saturating_sub(redaction::PIECE)).chain(['…']).collect();
        }
        kept
    }

    /// What the guest logged last as an error, as it may be kept: a panic's text, most often.
    pub(crate) fn last_error(&mut self) -> Option<String> {
        self.settle_last_error();
        let said = self.log.last_error()?;
        Some(said.split(log::RUNTIMES_OWN).next().unwrap_or(said).to_owned())
    }

    pub(crate) fn fault(&self) -> Option<&Fault> {
        self.fault.as_ref()
    }

    fn note_fault(&mut self, fault: Fault) {
        match (&self.fault, &fault) {
            (None, _) | (Some(Fault::Rows { .. }), Fault::Host { .. }) => self.fault = Some(fault),
            (Some(_), _) => {}
        }
    }

    pub(crate) fn output(&self) -> Option<&output::Output> {
        self.output.as_ref()
    }

    /// The file, and the data that came on the way to it.
    pub(crate) fn into_built(mut self) -> Option<(Draft, Arc<RedactionSet>)> {
        Arc::make_mut(&mut self.handed).unpack();
        Some((self.output?.into_draft(), self.handed))
    }

    /// Puts a host object into the table; a full table is a limit, and ends the call.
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

/// As much of a guest's text as is looked at.
fn beginning(text: &str) -> &str {
    const CHARACTERS: usize = 2000;
    text.char_indices().nth(CHARACTERS).map_or(text, |(end, _)| text.get(..end).unwrap_or(text))
}

#[cfg(test)]
impl State {
    /// Of a call for nobody.
    fn of_a_test() -> Self {
        let about = About { partner: "acme".into(), call: "build", job: Uuid::nil(), attempt: Uuid::nil() };
        Self::new(about, OffsetDateTime::UNIX_EPOCH, 1 << 20, Usage::default())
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
        let mut state = State::of_a_test();
        for number in 0..OBJECTS {
            assert!(state.push(number).is_ok());
        }
        let error = state.push(OBJECTS).unwrap_err();
        assert!(error.to_string().contains("more than 64 host objects"), "{error}");
    }
}
