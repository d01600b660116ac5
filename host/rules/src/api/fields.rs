//! The fields of an API's replies: which routes need them, and which of them are recorded.
//!
//! A field that the host uses to request a status or a result is called an id. No two jobs may have the same id.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::route::{PartnerRoute, placeholders};
use super::{ApiTerms, OF_THE_DELIVERY};

/// The values that an API has given for one job, by the names that the manifest has for them.
pub type ReplyFields = BTreeMap<String, String>;

/// What is recorded of an attempt's replies. Events have it under `api`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeptFields {
    pub fields: ReplyFields,
    /// The names of those fields that are ids.
    pub ids: BTreeSet<String>,
    /// A reader of answers names a route.
    pub awaits_result: bool,
}

impl ApiTerms {
    /// True if the status route needs a value from the partner, and so cannot be asked before anything is sent.
    pub fn asks_by_id(&self) -> bool {
        self.status.iter().flat_map(PartnerRoute::placeholders).any(|name| !OF_THE_DELIVERY.contains(&name))
    }

    /// True if the status route needs ids, and `ids` has all of them.
    pub fn can_ask_by(&self, ids: &ReplyFields) -> bool {
        let mut needed = self.status.iter().flat_map(PartnerRoute::placeholders);
        self.asks_by_id() && needed.all(|name| OF_THE_DELIVERY.contains(&name) || ids.contains_key(name))
    }

    /// True if a request goes to the presigned address that this field holds.
    pub fn is_address(&self, name: &str) -> bool {
        self.presigned().any(|route| route.address() == Some(name))
    }

    pub fn presigned(&self) -> impl Iterator<Item = &PartnerRoute> {
        self.stage.values().chain([&self.commit]).chain(self.look.values()).filter(|route| route.address().is_some())
    }

    /// The routes that must be requested for a result, in order. The last one is `result` itself.
    pub fn way_to(&self, result: &str) -> Vec<(&String, &PartnerRoute)> {
        let back = std::iter::successors(self.look.get_key_value(result), |(_, route)| {
            self.look.get_key_value(route.after.as_deref()?)
        });
        let mut way: Vec<_> = back.take(self.look.len()).collect();
        way.reverse();
        way
    }

    pub fn is_id(&self, name: &str) -> bool {
        let of_results = self.results.iter().flat_map(|result| self.way_to(result)).map(|(_, route)| route);
        of_results.chain(&self.status).flat_map(PartnerRoute::placeholders).any(|one| one == name)
    }

    /// True if a plugin's argument of the commit is recorded. One in a header or a query may be a token.
    pub fn keeps_argument(&self, name: &str) -> bool {
        self.is_id(name) || self.commit.target().split('?').take(1).flat_map(placeholders).any(|one| one == name)
    }

    /// Leaves out what belongs to a presigned request, and anything else that looks like a signed address.
    pub fn recorded(&self, known: &ReplyFields) -> KeptFields {
        let is_signed = |name: &str| self.presigned().flat_map(PartnerRoute::placeholders).any(|one| one == name);
        let mut fields = known.clone();
        fields.retain(|name, value| {
            let may_be_signed = value.contains("://") && value.contains('?');
            !may_be_signed && (self.is_id(name) || !is_signed(name))
        });
        let ids = fields.keys().filter(|name| self.is_id(name)).cloned().collect();
        KeptFields { fields, ids, awaits_result: !self.results.is_empty() }
    }
}

/// Lists the fields for a sentence, as in `id 7, batch B2`.
pub fn fields_in_words(fields: &ReplyFields) -> String {
    fields.iter().map(|(name, value)| format!("{name} {value}")).collect::<Vec<_>>().join(", ")
}
