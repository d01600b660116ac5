//! The contract: what was agreed with a partner about files and about evidence of delivery.
//!
//! A term that is absent is not promised.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::names::NamePattern;

/// The `[contract]` table of a manifest.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[expect(clippy::struct_excessive_bools, reason = "each is a sentence that people sign, on its own")]
pub struct Contract {
    /// Free text that says where the agreement can be found.
    pub agreement: String,
    /// Final names appear only whole: the partner's server publishes by rename or link.
    pub publishes_whole: bool,
    /// The server renames atomically, so the file is always under exactly one of its two names.
    pub rename_one_step: bool,
    /// The temporary and the final name are in one name space, so a publish never copies the file.
    pub one_name_space: bool,
    /// We may remove our own temporary files.
    pub may_remove_temporaries: bool,
    /// The minimum time for which a final name stays visible.
    #[serde(with = "seconds", rename = "keeps_seconds")]
    pub keeps: Option<Duration>,
    /// The partner may take a file as soon as it is published.
    pub collects: bool,
    /// How long after an operation the server may still show its state from before.
    #[serde(with = "seconds", rename = "settle_seconds")]
    pub settle: Option<Duration>,
    /// Name and size are enough to identify a delivery.
    pub name_and_size_identify: bool,
    /// A strictly newer modification time proves an overwrite.
    pub time_proves_overwrite: bool,
    /// The server does not allow listing, and we may publish to a final name that is not visible.
    pub listing_hidden: bool,
    /// A file name may be used again for another delivery key, once the delivery that last had it is settled.
    pub names_reused: bool,
    /// The reference of the agreement that we may overwrite the file that we delivered last under a reused name.
    pub overwrites_last: Option<String>,
    /// Allows creating the final name exclusively, followed by a trigger file. This is for servers that have no other
    /// way to refuse an existing name.
    pub exclusive_create: bool,
    /// The server takes names that Windows does not, such as one with a colon.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub any_names: bool,
    /// The reference of the agreement that only we write the final names. An observation can then replace the server's
    /// refusal of an existing name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sole_writer: Option<String>,
    /// The reference of the agreement that the partner gets a file only once it is closed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub whole_at_close: Option<String>,
    /// The reference of the agreement that the folder shows no files, and that the server's replies count as evidence.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub drop_box: Option<String>,
    /// The only method to use.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub publish_by: Option<PublishBy>,
    /// How long the partner may hold a file after its upload.
    #[serde(with = "seconds", rename = "wait_before_publish_seconds", skip_serializing_if = "Option::is_none")]
    pub wait_before_publish: Option<Duration>,
    /// What to do with an export without rows.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub empty: Option<SmallExportRule>,
    /// What to do with an export below `min_rows` or `min_percent`. By default it waits.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub small: Option<SmallExportRule>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub min_rows: Option<u64>,
    /// The minimum size, as a percentage of the destination's last delivery.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub min_percent: Option<u16>,
    /// The partner's acknowledgment files.
    pub acknowledgment: Option<Acknowledgment>,
    /// Files that the partner expects beside the data file, in order.
    pub auxiliary: Vec<Auxiliary>,
}

/// How a partner says what it did with a delivery: by what is in a file, by a file's name, or by both.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Acknowledgment {
    /// Name pattern of the file whose bytes the expressions below read.
    #[serde(default, deserialize_with = "acknowledgment_name", skip_serializing_if = "Option::is_none")]
    pub name: Option<NamePattern>,
    /// Regular expression over its bytes that means accepted. Named groups, such as `key`, capture what it names.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub accept: Option<String>,
    /// Like `accept`, for a file that means refused.
    pub refuse: Option<String>,
    /// Like `accept`, for a file that means that the partner had this delivery before.
    pub duplicate: Option<String>,
    /// Name pattern of a file whose mere presence means accepted.
    #[serde(default, deserialize_with = "acknowledgment_name", skip_serializing_if = "Option::is_none")]
    pub accept_name: Option<NamePattern>,
    /// Name pattern of a file whose mere presence means refused.
    #[serde(default, deserialize_with = "acknowledgment_name", skip_serializing_if = "Option::is_none")]
    pub refuse_name: Option<NamePattern>,
    /// How long after a delivery an acknowledgment may come.
    #[serde(with = "required_seconds", rename = "period_seconds")]
    pub period: Duration,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SmallExportRule {
    Deliver,
    /// The job ends without a file.
    Skip,
    /// The job waits for a person's approval.
    Wait,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PublishBy {
    Link,
    Rename,
}

/// A term under which the partner's assurance replaces something that the server cannot do.
pub struct Concession<'a> {
    pub term: &'static str,
    pub agreement: &'a str,
    pub weaker: &'static str,
    pub completed_by: &'static str,
}

impl std::fmt::Display for Concession<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "agreed in {:?}; risk: {}; proof of delivery: {}", self.agreement, self.weaker, self.completed_by)
    }
}

impl Contract {
    pub const fn is_hidden(&self) -> bool {
        self.listing_hidden || self.drop_box.is_some()
    }

    /// How long after a delivery the partner may acknowledge it, by a file or by removing a trigger.
    pub fn acknowledgment_period(&self) -> Option<Duration> {
        let removals = self.auxiliary.iter().filter_map(Auxiliary::removed_within);
        removals.chain(self.acknowledgment.as_ref().map(|acknowledgment| acknowledgment.period)).max()
    }

    pub fn concessions(&self) -> Vec<Concession<'_>> {
        const USUAL: &str = "the file's checksum, or the other evidence in the contract";
        [
            (
                "sole_writer",
                &self.sole_writer,
                "a file may be overwritten if it appears after Waybill's last check, or if the server's cache hides it",
                USUAL,
            ),
            (
                "whole_at_close",
                &self.whole_at_close,
                "an interrupted upload leaves the outcome unknown, and only the partner's server prevents a partial \
                 file from being imported",
                USUAL,
            ),
            (
                "drop_box",
                &self.drop_box,
                "Waybill cannot verify the file's name, size or content, and a lost reply leaves the outcome unknown",
                "the server's confirmation of every write, the close and the publish request",
            ),
        ]
        .into_iter()
        .filter_map(|(term, agreement, weaker, completed_by)| {
            Some(Concession { term, agreement: agreement.as_ref()?, weaker, completed_by })
        })
        .collect()
    }
}

impl Acknowledgment {
    /// The name patterns of all acknowledgments, each with its key in the manifest.
    pub fn names(&self) -> impl Iterator<Item = (&'static str, &NamePattern)> {
        [("name", &self.name), ("accept_name", &self.accept_name), ("refuse_name", &self.refuse_name)]
            .into_iter()
            .filter_map(|(key, name)| Some((key, name.as_ref()?)))
    }
}

/// One file beside the data file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "WrittenAuxiliary", into = "WrittenAuxiliary")]
pub struct Auxiliary {
    pub name: NamePattern,
    /// A trigger: the partner acts on it, so an unconfirmed one leaves the outcome unknown.
    pub trigger: bool,
    /// The file must be on the server before the data file is published, or the host does not publish. This cannot be
    /// combined with `trigger`.
    pub before_publish: bool,
}

impl Auxiliary {
    /// Set if the partner removes this trigger once it has taken the data file, and says how long that may take.
    pub const fn removed_within(&self) -> Option<Duration> {
        self.name.removed_within
    }
}

/// An [`Auxiliary`] as it is written in the manifest and stored in the database.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename = "Auxiliary", expecting = "struct Auxiliary")]
struct WrittenAuxiliary {
    name: NamePattern,
    #[serde(default)]
    trigger: bool,
    #[serde(default)]
    before_publish: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    removed_within_seconds: Option<u64>,
}

impl From<WrittenAuxiliary> for Auxiliary {
    fn from(WrittenAuxiliary { mut name, trigger, before_publish, removed_within_seconds }: WrittenAuxiliary) -> Self {
        name.removed_within = removed_within_seconds.map(Duration::from_secs);
        Self { name, trigger, before_publish }
    }
}

impl From<Auxiliary> for WrittenAuxiliary {
    fn from(Auxiliary { name, trigger, before_publish }: Auxiliary) -> Self {
        let removed_within_seconds = name.removed_within.map(|within| within.as_secs());
        Self { name, trigger, before_publish, removed_within_seconds }
    }
}

fn acknowledgment_name<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<Option<NamePattern>, D::Error> {
    let text = Option::<String>::deserialize(deserializer)?;
    text.map(|text| NamePattern::parse_acknowledgment(&text).map_err(serde::de::Error::custom)).transpose()
}

mod seconds {
    use std::time::Duration;

    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    #[expect(clippy::ref_option, reason = "serde's `with` hands over a reference to the field")]
    pub fn serialize<S: Serializer>(value: &Option<Duration>, serializer: S) -> Result<S::Ok, S::Error> {
        value.map(|duration| duration.as_secs()).serialize(serializer)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Duration>, D::Error> {
        Ok(Option::<u64>::deserialize(deserializer)?.map(Duration::from_secs))
    }
}

mod required_seconds {
    use std::time::Duration;

    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    pub fn serialize<S: Serializer>(value: &Duration, serializer: S) -> Result<S::Ok, S::Error> {
        value.as_secs().serialize(serializer)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Duration, D::Error> {
        u64::deserialize(deserializer).map(Duration::from_secs)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_absent_is_not_promised() {
        let contract: Contract = toml::from_str("agreement = 'mail of 2026-03-02'").unwrap();
        assert!(!contract.publishes_whole && !contract.may_remove_temporaries && contract.keeps.is_none());
    }

    #[test]
    fn a_misspelt_promise_is_refused() {
        let error = toml::from_str::<Contract>("publishes_hole = true").unwrap_err();
        assert!(error.to_string().contains("publishes_hole"), "{error}");
    }

    #[test]
    fn durations_are_seconds_with_the_unit_in_the_name() {
        let contract: Contract = toml::from_str("keeps_seconds = 86400").unwrap();
        assert_eq!(contract.keeps, Some(Duration::from_hours(24)));
        let json = serde_json::to_value(&contract).unwrap();
        assert_eq!(json["keeps_seconds"], 86_400);
    }
}
