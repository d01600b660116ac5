//! Interprets the replies of a partner's API.
//!
//! The commit, the status route and the routes of a result share four meanings: done, waiting, refused and absent. A
//! manifest defines each of them by HTTP statuses or by the values of one field.

use super::route::{PartnerRoute, header_of, node_at, text_of};
use super::{ApiTerms, COMMIT};
use crate::answers::MOST_REASON_CHARACTERS;

/// The states in which an import has ended without processing all its rows.
const WORDS_FOR_A_FAILURE: &str = "rejected refused declined error errored failed failure fatal invalid abort aborted \
    cancel canceled cancelled terminated stopped expired timeout timedout";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Meaning {
    /// The partner has the delivery or the chunk, or has finished the result.
    Done,
    /// The partner has not decided yet.
    Waiting,
    /// The partner has refused the request, or the import has failed. [`ApiTerms::refusal`] says whether rows may remain.
    Refused,
    /// The partner does not have the delivery now.
    Absent,
    /// The manifest does not list this reply, so it proves nothing.
    Unlisted,
}

/// The parts of an HTTP reply that a route can refer to.
#[derive(Debug, Clone, Copy)]
pub struct Reply<'a> {
    pub status: u16,
    pub headers: &'a [(String, String)],
    pub body: &'a [u8],
}

/// What is known after a reply that means [`Meaning::Refused`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ApiRefusal {
    /// The partner has certainly kept no row. Otherwise the import may have failed halfway.
    pub kept_nothing: bool,
    /// The partner's own text, if the route names a field that has one.
    pub words: Option<String>,
}

impl Reply<'_> {
    /// A header, or a text, number or boolean in a JSON document, as text.
    fn value_at(&self, place: &str) -> Option<String> {
        if let Some(header) = header_of(place) {
            return self
                .headers
                .iter()
                .find(|(name, _)| name.eq_ignore_ascii_case(header))
                .map(|(_, value)| value.clone());
        }
        text_of(node_at(&serde_json::from_str(&crate::text::decode(self.body).ok()?).ok()?, place)?)
    }

    fn number_at(&self, place: &str) -> Option<u64> {
        self.value_at(place)?.parse().ok()
    }
}

impl PartnerRoute {
    pub fn meaning(&self, reply: Reply<'_>) -> Meaning {
        if let Some(meaning) = self.meaning_of_status(reply.status) {
            return meaning;
        }
        match (&self.field, &self.total) {
            _ if !self.is_success(reply.status) => Meaning::Unlisted,
            (None, _) => Meaning::Done,
            (Some(field), Some(total)) if self.compares_sizes() => {
                match reply.number_at(field).zip(reply.number_at(total)) {
                    Some((stored, total)) if stored < total => Meaning::Absent,
                    Some((stored, total @ 1..)) if stored == total => Meaning::Done,
                    _ => Meaning::Unlisted,
                }
            }
            (Some(field), _) => reply.value_at(field).map_or(Meaning::Unlisted, |value| self.meaning_of_value(&value)),
        }
    }

    /// True if `field` decides after this status.
    fn is_success(&self, status: u16) -> bool {
        if self.delivered.is_empty() { (200..300).contains(&status) } else { self.delivered.contains(&status) }
    }

    /// The meaning of a status that decides without `field`.
    pub fn meaning_of_status(&self, status: u16) -> Option<Meaning> {
        [(&self.refused, Meaning::Refused), (&self.absent, Meaning::Absent), (&self.waiting, Meaning::Waiting)]
            .into_iter()
            .find_map(|(statuses, meaning)| statuses.contains(&status).then_some(meaning))
    }

    pub fn meaning_of_value(&self, value: &str) -> Meaning {
        // A bundle from before `refused_values` existed lists every final state under `ready_values`. If "Aborted"
        // counted as ready there, such an import with an empty list of errors would be taken to accept all its rows.
        let letters = value.replace(|one: char| !one.is_alphabetic(), "").to_lowercase();
        let state = ["job", "import", "batch"].iter().find_map(|noun| letters.strip_prefix(noun)).unwrap_or(&letters);
        let is_failure = WORDS_FOR_A_FAILURE.split(' ').any(|word| word == state);
        let finished = if is_failure { Meaning::Refused } else { Meaning::Done };
        [
            (&self.refused_values, Meaning::Refused),
            (&self.absent_values, Meaning::Absent),
            (&self.waiting_values, Meaning::Waiting),
            (&self.delivered_values, if self.is_look() { finished } else { Meaning::Done }),
            (&self.ready_values, finished),
        ]
        .into_iter()
        .find_map(|(values, meaning)| values.iter().any(|listed| listed == value).then_some(meaning))
        .unwrap_or(Meaning::Unlisted)
    }

    /// True for a status route that says only how much of the file is stored. In a result, `total` counts the `items`.
    pub const fn compares_sizes(&self) -> bool {
        self.total.is_some() && self.items.is_none()
    }

    /// How much of the file the partner has, by the reply to a status route that compares sizes.
    pub fn stored_bytes(&self, reply: Reply<'_>) -> Option<u64> {
        reply.number_at(self.field.as_deref().filter(|_| self.is_success(reply.status))?)
    }

    /// The partner's own text in a reply, on one line: the text at `reason`, or else the value of `field` if that
    /// decides.
    pub fn words_in(&self, reply: Reply<'_>) -> Option<String> {
        let text_at = |place: &String| reply.value_at(place).filter(|text| !text.trim().is_empty());
        let field = self.field.as_ref().filter(|_| self.is_success(reply.status));
        let state = || field.and_then(|field| Some(format!("{field} {}", text_at(field)?)));
        let words = self.reason.as_ref().and_then(text_at).or_else(state)?;
        Some(words.chars().take(MOST_REASON_CHARACTERS).map(|one| if one.is_control() { ' ' } else { one }).collect())
    }

    pub(super) fn meanings_in_words(&self) -> String {
        let either = |statuses: &[u16]| statuses.iter().map(u16::to_string).collect::<Vec<_>>().join(" or ");
        let expected =
            self.total.as_ref().map_or_else(|| self.delivered_values.join(" or "), |total| format!("equal to {total}"));
        let with = self.field.as_ref().map(|field| format!(" with {field} {expected}"));
        let mut words = format!("{}{} means delivered", either(&self.delivered), with.unwrap_or_default());
        for (statuses, values, meaning) in [
            (&self.waiting, &self.waiting_values, "undecided"),
            (&self.refused, &self.refused_values, "refused"),
            (&self.absent, &self.absent_values, "not there"),
        ] {
            let by_status = statuses.iter().map(u16::to_string);
            let by_value =
                self.field.iter().flat_map(|field| values.iter().map(move |value| format!("{field} {value}")));
            let all: Vec<_> = by_status.chain(by_value).collect();
            if !all.is_empty() {
                words += &format!("; {} means {meaning}", all.join(" or "));
            }
        }
        words
    }
}

impl ApiTerms {
    /// Works out what the partner has kept after a reply that means [`Meaning::Refused`]. The partner's count takes
    /// precedence over what the manifest declares.
    pub fn refusal(&self, route: &PartnerRoute, reply: Reply<'_>) -> ApiRefusal {
        let accepted = route.accepted_count.as_deref().and_then(|place| reply.number_at(place));
        // Listing a reply under the commit's `refused` declares that the partner kept nothing.
        let is_declared = self.all_or_nothing || route.name == COMMIT;
        ApiRefusal { kept_nothing: accepted.map_or(is_declared, |rows| rows == 0), words: route.words_in(reply) }
    }

    /// The values that all mean "finished", if a route that leads to this result has several. One of them may be a
    /// failure that Waybill does not recognize.
    pub fn several_finished_values(&self, result: &str) -> Vec<String> {
        let mut of_each = self.way_to(result).into_iter().map(|(_, route)| {
            let listed = route.ready_values.iter().chain(&route.delivered_values);
            listed.filter(|value| route.meaning_of_value(value) == Meaning::Done).cloned().collect::<Vec<_>>()
        });
        of_each.find(|values| values.len() > 1).unwrap_or_default()
    }

    /// True if the status route says only how much of the file is stored.
    pub fn compares_sizes(&self) -> bool {
        self.status.as_ref().is_some_and(PartnerRoute::compares_sizes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reply(status: u16, body: &str) -> Reply<'_> {
        Reply { status, headers: &[], body: body.as_bytes() }
    }

    #[test]
    fn only_a_listed_status_or_a_listed_value_means_anything() {
        let route: PartnerRoute = toml::from_str(
            "request = 'GET /files/{key}'\ndelivered = [200]\nwaiting = [202]\nrefused = [422]\nabsent = [404]\n\
             field = 'file.state'\ndelivered_values = ['done', 'true']\nwaiting_values = ['busy']\n\
             refused_values = ['aborted']\nabsent_values = ['open']",
        )
        .unwrap();
        for (status, body, meaning) in [
            (200, r#"{"file": {"state": "done"}}"#, Meaning::Done),
            (200, "\u{feff}{\"file\": {\"state\": true}}", Meaning::Done),
            (200, r#"{"file": {"state": "busy"}}"#, Meaning::Waiting),
            (200, r#"{"file": {"state": "aborted"}}"#, Meaning::Refused),
            (200, r#"{"file": {"state": "open"}}"#, Meaning::Absent),
            (200, r#"{"file": {"state": "failed"}}"#, Meaning::Unlisted),
            (200, r#"{"file": {"state": "done"#, Meaning::Unlisted),
            (200, "<html>", Meaning::Unlisted),
            (201, r#"{"file": {"state": "done"}}"#, Meaning::Unlisted),
            (500, r#"{"file": {"state": "aborted"}}"#, Meaning::Unlisted),
            (202, "", Meaning::Waiting),
            (422, "", Meaning::Refused),
            (404, "", Meaning::Absent),
            (401, "", Meaning::Unlisted),
        ] {
            assert_eq!(route.meaning(reply(status, body)), meaning, "{status} {body}");
        }
    }

    #[test]
    fn a_word_for_a_refusal_under_ready_values_means_that_the_import_has_failed() {
        let route: PartnerRoute =
            toml::from_str("request = 'GET /'\nready_values = ['Complete', 'Failed']\ndelivered_values = ['error']")
                .unwrap();
        let meanings = ["Complete", "Failed", "failed", "error"].map(|value| route.meaning_of_value(value));
        assert_eq!(meanings, [Meaning::Done, Meaning::Refused, Meaning::Unlisted, Meaning::Done]);
        for (value, meaning) in [
            ("Aborted", Meaning::Refused),
            ("JOB_CANCELLED", Meaning::Refused),
            ("timed-out", Meaning::Refused),
            ("JobComplete", Meaning::Done),
            ("CompletedWithErrors", Meaning::Done),
        ] {
            let route = PartnerRoute { ready_values: vec![value.to_owned()], ..route.clone() };
            assert_eq!(route.meaning_of_value(value), meaning, "{value}");
        }
    }

    #[test]
    fn nothing_was_kept_only_if_the_count_or_the_manifest_says_so() {
        let routes = "commit = { request = 'POST /', accepted_count = 'done' }\n\
                      look.state = { request = 'GET /', accepted_count = 'done', field = 'state', reason = 'why' }";
        for (all_or_nothing, is_commit, body, kept_nothing) in [
            (false, false, "{}", false),
            (false, false, r#"{"done": 0}"#, true),
            (false, false, r#"{"done": "none"}"#, false),
            (true, false, "{}", true),
            (true, false, r#"{"done": 2}"#, false),
            (false, true, "{}", true),
            (false, true, r#"{"done": 2}"#, false),
        ] {
            let mut terms: ApiTerms = toml::from_str(&format!("all_or_nothing = {all_or_nothing}\n{routes}")).unwrap();
            terms.name_routes();
            let route = if is_commit { &terms.commit } else { &terms.look["state"] };
            assert_eq!(terms.refusal(route, reply(200, body)).kept_nothing, kept_nothing, "{all_or_nothing} {body}");
        }
    }

    #[test]
    fn the_partners_text_is_its_reason_or_else_its_state() {
        let route: PartnerRoute =
            toml::from_str("request = 'GET /'\nfield = 'state'\nreason = 'errors[0]/text'").unwrap();
        for (body, words) in [
            (r#"{"state": "Failed", "errors": [{"text": "Too many\nimports"}]}"#, Some("Too many imports")),
            (r#"{"state": "Failed", "errors": [{"text": " "}]}"#, Some("state Failed")),
            ("<html>", None),
        ] {
            assert_eq!(route.words_in(reply(200, body)).as_deref(), words);
        }
        assert_eq!(route.words_in(reply(422, r#"{"state": "open"}"#)), None);
    }
}
