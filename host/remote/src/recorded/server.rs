//! What a recording says about the server.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

/// What is kept of the server itself.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RecordedServer {
    pub banner: String,
    pub extensions: BTreeMap<String, String>,
    pub directory: String,
    /// What is not even asked for.
    pub lacks: BTreeSet<MissingFeature>,
    /// A created file appears whole or not at all.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub creates_whole: bool,
    /// The largest file that can be created, where there is a bound.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub largest_bytes: Option<u64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MissingFeature {
    HardLinks,
    Renames,
    PosixRenames,
}
