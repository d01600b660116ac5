//! Fields and types that several requests and responses share.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use waybill_operations::OperationError;
use waybill_rules::job::status::Status;

/// The most characters of a free text that is recorded with a request, such as a reason.
pub(crate) const MOST_WORDS: usize = 2000;

/// Refuses a request in which a free text is too long. All requests use the same names for such fields.
pub(crate) fn check_length_of_free_text(input: &serde_json::Value) -> Result<(), OperationError> {
    for field in ["reason", "evidence", "lost", "cannot_upload", "overwrite_agreement"] {
        let length = input.get(field).and_then(|value| value.as_str()).map_or(0, |text| text.chars().count());
        if length > MOST_WORDS {
            return Err(OperationError::invalid(format!(
                "{field} has {length} characters, and the limit is {MOST_WORDS}; nothing was done. Shorten it, or name a ticket that has the rest"
            )));
        }
    }
    Ok(())
}

/// Free text that is recorded with the request. It must not be blank.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(try_from = "String")]
#[schemars(inline, extend("minLength" = 1, "maxLength" = MOST_WORDS))]
pub struct Words(pub String);

impl TryFrom<String> for Words {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, &'static str> {
        if text.trim().is_empty() { Err("must not be blank; it is recorded") } else { Ok(Self(text.trim().to_owned())) }
    }
}

/// The maximum number of results, from 1 to 500.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(try_from = "u16")]
#[schemars(inline, extend("minimum" = 1, "maximum" = 500))]
pub struct Limit(pub u16);

impl Default for Limit {
    fn default() -> Self {
        Self(50)
    }
}

impl TryFrom<u16> for Limit {
    type Error = &'static str;

    fn try_from(limit: u16) -> Result<Self, &'static str> {
        if (1..=waybill_store::LARGEST_PAGE).contains(&limit) { Ok(Self(limit)) } else { Err("must be from 1 to 500") }
    }
}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "{T}Page")]
pub struct Page<T> {
    pub items: Vec<T>,
    /// The `cursor` of the next page; null after the last.
    pub next: Option<String>,
    /// How the search or filter was interpreted, as a sentence.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub understood: Option<String>,
}

impl<T> Page<T> {
    /// Makes a page. The caller reads one item more than the limit, which shows whether another page follows.
    pub(crate) fn of(mut items: Vec<T>, limit: &Limit, cursor: impl Fn(&T) -> String) -> Self {
        let has_more = items.len() > limit.0.into();
        items.truncate(limit.0.into());
        Self { next: items.last().filter(|_| has_more).map(cursor), items, understood: None }
    }
}

/// The result of a request.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "{T}")]
pub struct Done<T> {
    /// A stable code.
    pub outcome: String,
    /// The outcome as a sentence for people.
    pub sentence: String,
    #[serde(flatten)]
    pub about: T,
}

impl<T> Done<T> {
    pub(crate) fn new(outcome: &str, sentence: impl Into<String>, about: T) -> Self {
        Self { outcome: outcome.to_owned(), sentence: sentence.into(), about }
    }
}

/// A job's `ETag`. An edit depends on the version in it, a correction on the state.
pub fn job_tag(version: i32, status: &str) -> String {
    format!("\"{version}-{status}\"")
}

pub(crate) fn read_job_tag(tag: &str) -> Result<(i32, Status), OperationError> {
    // A proxy that compresses the response turns the `ETag` into a weak one.
    let parts = tag.trim_start_matches("W/").trim_matches('"').rsplit_once('-');
    let read = parts.and_then(|(version, status)| version.parse().ok().zip(status.parse().ok()));
    read.ok_or_else(|| {
        OperationError::invalid("If-Match must be the ETag that came with the job, such as \"1-Queued\"")
    })
}
