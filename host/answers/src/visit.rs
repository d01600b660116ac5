//! The context of a round (one poll of a destination), which fetching and reading share.

use waybill_plugin::ServedDestination;
use waybill_rules::answers::{AnswerRules, readers_to_try};
use waybill_spool::Spool;
use waybill_store::Pool;
use waybill_store::answers::fetching::Round;
use waybill_uploads::Uploads;

use crate::rivals::AbsentRival;

/// A round at one destination, with the services of the host that it uses.
#[derive(Clone, Copy)]
pub(crate) struct Visit<'a> {
    pub pool: &'a Pool,
    pub spool: &'a Spool,
    pub uploads: &'a Uploads,
    pub served: &'a ServedDestination,
    /// The index of the current reader among the destination's readers. `rules` are that reader's.
    pub reader: usize,
    pub rules: &'a AnswerRules,
    pub round: Round,
    /// While a file is read, these destinations share its folder and will not read it themselves.
    pub absent_rivals: &'a [AbsentRival],
}

impl Visit<'_> {
    /// Returns a copy of this context for each of the destination's readers.
    pub fn readers(&self) -> Vec<Self> {
        let all = self.served.destination.answer_rules().iter().enumerate();
        all.map(|(reader, rules)| Self { reader, rules, ..*self }).collect()
    }

    /// Returns a copy of this context for each reader that should try the file with this name.
    pub fn readers_of(&self, name: &str) -> Vec<Self> {
        let mut all = self.readers();
        let tried = readers_to_try(all.iter().map(|one| &one.rules.name), |pattern| pattern.matches(name));
        all.retain(|one| tried.contains(&one.reader));
        all
    }

    /// The account, directory and name of a file, by which other destinations recognize it.
    pub fn path_of(&self, name: &str) -> String {
        format!("{}{name}", self.rules.root.as_deref().unwrap_or_default())
    }

    /// The size up to which the file with this name is fetched.
    pub fn most_bytes(&self, name: &str) -> u64 {
        self.readers_of(name).iter().map(|one| one.rules.most_bytes).max().unwrap_or_default()
    }
}
