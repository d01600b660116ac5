//! What a recording says about the server.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

/// The server's identity and features at the time of the recording.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RecordedServer {
    pub banner: String,
    pub extensions: BTreeMap<String, String>,
    pub directory: String,
    pub lacks: BTreeSet<MissingFeature>,
    /// A new file appears complete or not at all.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub creates_whole: bool,
    /// The size limit of a file, if there is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub largest_bytes: Option<u64>,
}

/// A kind of request that the server does not offer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MissingFeature {
    HardLinks,
    Renames,
    PosixRenames,
}
