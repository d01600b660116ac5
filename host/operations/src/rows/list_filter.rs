//! Searches for rows as people type them: `partner:bank state:returned month:2026-12`, or a key or a payee's name.

use time::OffsetDateTime;
use uuid::Uuid;
use waybill_rules::zone::Zone;
use waybill_store::DestinationState;
use waybill_store::answers::read::RefusalDecision;

use super::listed_row::{ListedRow, RowOutcome};
use crate::jobs::search::{destinations_named, terms};
use crate::text::times::{TimeRange, TypedRange};

/// The values of `state:`, each with its title.
pub const STATES: [(&str, &str); 5] = [
    ("open", "Needs a decision"),
    ("refused", "Refused"),
    ("returned", "Returned"),
    ("owed", "Owed"),
    ("written-off", "Written off"),
];
const QUALIFIERS: &str = "partner: destination: job: state: reason: month: on: since: before: zone:";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum State {
    /// Only among the rows that words find.
    Accepted,
    Open,
    Refused,
    Returned,
    Owed,
    WrittenOff,
}

/// The terms of a search, each with its qualifier, which is empty for a plain word.
#[derive(Debug, Clone, Default)]
pub struct RowFilter(Vec<(String, String)>);

impl RowFilter {
    pub fn parse(text: &str) -> Result<Self, String> {
        let mut all = terms(text)?;
        for (qualifier, value) in &mut all {
            *qualifier = qualifier.to_lowercase().replace("status", "state");
            if !qualifier.is_empty() && !QUALIFIERS.split(' ').any(|known| known.strip_suffix(':') == Some(qualifier)) {
                return Err(format!("`{qualifier}:` is none of {QUALIFIERS} Put a name that has a colon in quotes"));
            } else if value.is_empty() {
                return Err(format!("`{qualifier}:` needs a value right after its colon"));
            }
        }
        let filter = Self(all);
        let mut single = ["job", "reason", "month", "on", "since", "before", "zone"].into_iter();
        if let Some(repeated) = single.find(|name| filter.all(name).count() > 1) {
            return Err(format!("`{repeated}:` can be given only once"));
        }
        filter.states().map(|_| filter)
    }

    fn all<'a>(&'a self, qualifier: &'a str) -> impl Iterator<Item = &'a str> {
        self.0.iter().filter(move |(its, _)| its == qualifier).map(|(_, value)| value.as_str())
    }

    pub fn get<'a>(&'a self, qualifier: &'a str) -> Option<&'a str> {
        self.all(qualifier).next()
    }

    /// The plain words: a key, a label, or a value of a column in `find_by`.
    pub fn text(&self) -> Option<String> {
        Some(self.all("").collect::<Vec<_>>().join(" ")).filter(|text| !text.is_empty())
    }

    /// The same search with another value for one qualifier. An empty value removes the qualifier.
    #[must_use]
    pub fn with(&self, qualifier: &str, value: &str) -> Self {
        let others = self.0.iter().filter(|(its, _)| its != qualifier).cloned();
        Self(others.chain((!value.is_empty()).then(|| (qualifier.to_owned(), value.to_owned()))).collect())
    }

    /// Without plain words or a job, there is nothing else to list, so the default is the rows that need a decision.
    pub(super) fn states(&self) -> Result<Vec<State>, String> {
        let read = |word: &str| match word.to_lowercase().replace(['_', ' '], "-").as_str() {
            "accepted" if self.text().is_some() && self.all("state").eq([word]) => Ok(State::Accepted),
            "accepted" => Err("`state:accepted` needs a key or a name to search for, and no other state".to_owned()),
            "open" => Ok(State::Open),
            "refused" => Ok(State::Refused),
            "returned" => Ok(State::Returned),
            "owed" => Ok(State::Owed),
            "written-off" => Ok(State::WrittenOff),
            _ => Err(format!("{word:?} is not a state of rows; use {}", STATES.map(|(name, _)| name).join(", "))),
        };
        let is_vague = self.text().is_none() && ["job", "state"].iter().all(|name| self.get(name).is_none());
        self.all("state").flat_map(|list| list.split(',')).chain(is_vague.then_some("open")).map(read).collect()
    }

    /// Those of the destinations that the search names, or all of them.
    pub(super) fn destinations(&self, all: &[DestinationState]) -> Result<Vec<Uuid>, String> {
        let named = self.0.iter().filter(|(kind, _)| kind == "partner" || kind == "destination");
        let named: Vec<_> = named.map(|(kind, name)| destinations_named(all, kind, name)).collect::<Result<_, _>>()?;
        let is_meant = |id: &Uuid| named.is_empty() || named.iter().any(|ids| ids.contains(id));
        Ok(all.iter().map(|one| one.id).filter(is_meant).collect())
    }

    pub(super) fn range(&self, zone: &Zone, now: OffsetDateTime) -> Result<TimeRange, String> {
        let [on, since, before] = ["on", "since", "before"].map(|name| self.get(name).map(str::to_owned));
        TypedRange { on, since, before }.read(zone, now)
    }
}

impl std::fmt::Display for RowFilter {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let term = |(qualifier, value): &(String, String)| {
            let colon = if qualifier.is_empty() { "" } else { ":" };
            let quote = if value.contains(|one: char| one.is_whitespace() || one == ':') { "\"" } else { "" };
            format!("{qualifier}{colon}{quote}{value}{quote}")
        };
        formatter.write_str(&self.0.iter().map(term).collect::<Vec<_>>().join(" "))
    }
}

impl State {
    pub fn has(self, row: &ListedRow) -> bool {
        match self {
            Self::Open => row.is_open(),
            Self::Refused => row.decision.is_some() && row.outcome == RowOutcome::Refused,
            Self::Returned => row.outcome == RowOutcome::Returned,
            Self::Accepted => row.outcome == RowOutcome::Accepted,
            Self::Owed => row.why_owed.is_some() || row.is_open(),
            Self::WrittenOff => {
                row.outcome == RowOutcome::WrittenOff || row.decision == Some(RefusalDecision::WrittenOff)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_not_understood_is_refused_and_never_widens_the_search() {
        for text in [
            "stat:open",
            "state:",
            "state:lost",
            "state:open,",
            "state:accepted",
            "a state:accepted,open",
            "job:a job:b",
            "\"open",
        ] {
            assert!(RowFilter::parse(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_changed_search_can_be_read_again() {
        let filter = RowFilter::parse("“Smith: Sons” Status:Owed reason:AC04").unwrap().with("reason", "on hold");
        assert_eq!(filter.to_string(), r#""Smith: Sons" state:Owed reason:"on hold""#);
        let again = RowFilter::parse(&filter.to_string()).unwrap();
        assert_eq!((again.text().unwrap().as_str(), again.get("reason")), ("Smith: Sons", Some("on hold")));
    }
}
