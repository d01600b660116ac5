//! The `[api]` table of a manifest: the routes of a partner's API, and what their replies prove.
//!
//! Only the route `commit` gives the partner the delivery. The other routes are assumed to be harmless, which the
//! partner must confirm because no check can test it. A status that the table does not list proves nothing.

mod check;
mod check_chunks;
mod check_fields;
mod check_meanings;
mod chunks;
mod fields;
mod meaning;
mod route;
mod signing;
mod status;

use std::collections::BTreeMap;

pub use chunks::{Chunks, OF_A_CHUNK, PRESIGNED_REPLY_HEADERS};
pub use fields::{KeptFields, ReplyFields, fields_in_words};
pub use meaning::{ApiRefusal, Meaning, Reply};
pub use route::{PartnerRoute, fill, header_of, node_at, path_steps, placeholders, text_of};
use serde::{Deserialize, Serialize};
pub use signing::SigningTerms;
pub use status::{
    COMPLETE_UPLOAD, COMPLETED_EARLY, DELIVERY, UNLISTED_STATUS, UncommittedUpload, commit_got_an_error,
    shows_only_a_size,
};

/// The prefix of the made-up delivery key with which the host tests a status route.
pub const MADE_UP_KEY: &str = "waybill-check-";

/// The placeholders that the host fills in every route.
pub const OF_THE_DELIVERY: [&str; 2] = ["key", "name"];
/// The placeholders that the host fills in the routes `stage` and `commit`.
pub const OF_THE_ATTEMPT: [&str; 4] = ["attempt", "bytes", "sha256", "sha256_base64"];
/// The placeholders that the host fills for each page of a result.
pub const OF_A_PAGE: [&str; 3] = ["cursor", "offset", "page"];
/// The `route` of a reader that reads the commit's own reply.
pub const COMMIT: &str = "commit";

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ApiTerms {
    /// The header of the commit that carries the delivery key.
    #[serde(default = "usual_idempotency_header")]
    pub idempotency_header: String,
    /// The partner keeps no row of an import that has failed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub all_or_nothing: bool,
    /// The one irreversible request.
    pub commit: PartnerRoute,
    /// Says whether the partner has a delivery. The host requests it itself, without the plugin.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub status: Option<PartnerRoute>,
    /// Requests that prepare the commit, and on which the partner does not act.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub stage: BTreeMap<String, PartnerRoute>,
    /// Requests that change nothing.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub look: BTreeMap<String, PartnerRoute>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub signing: Option<SigningTerms>,
    /// With the built-in plugin: the stages in the order of the manifest, in which the host sends them.
    #[serde(skip_deserializing, skip_serializing_if = "Vec::is_empty")]
    pub steps: Vec<String>,
    /// The routes that readers of answers name.
    #[serde(skip_deserializing, skip_serializing_if = "Vec::is_empty")]
    pub results: Vec<String>,
}

fn usual_idempotency_header() -> String {
    "Idempotency-Key".to_owned()
}

impl ApiTerms {
    /// Sets each route's `name` to its name in the manifest.
    pub fn name_routes(&mut self) {
        COMMIT.clone_into(&mut self.commit.name);
        if let Some(status) = &mut self.status {
            "status".clone_into(&mut status.name);
        }
        for (table, routes) in [("stage", &mut self.stage), ("look", &mut self.look)] {
            for (name, route) in routes {
                route.name = format!("{table}.{name}");
            }
        }
    }

    /// True if the partner tells deliveries apart by their keys alone, because the commit does not name the file.
    pub fn knows_only_keys(&self) -> bool {
        self.commit.placeholders().all(|placeholder| placeholder != "name")
    }

    /// A sentence for each route, in the order of a delivery.
    pub fn in_words(&self) -> Vec<String> {
        let looks = self.look.values().map(|route| format!("{} is read-only", route.request));
        let mut stages: Vec<_> = self.stage.iter().collect();
        stages.sort_by_key(|(name, _)| self.steps.iter().position(|step| step == *name));
        let stages = stages.into_iter().map(|(_, route)| match route.chunk_bytes {
            Some(bytes) => format!("{} uploads the file in chunks of {bytes} bytes", route.request),
            None => format!("{} prepares the delivery", route.request),
        });
        let commit = format!("{} delivers, and is sent once: {}", self.commit.request, self.commit.meanings_in_words());
        let status = self.status.as_ref().map(|route| {
            format!("{} reports whether the partner has a delivery: {}", route.request, route.meanings_in_words())
        });
        looks
            .chain(stages)
            .chain([commit])
            .chain(status)
            .chain(self.all_or_nothing.then(|| "the partner keeps no row of an import that has failed".to_owned()))
            .chain(self.signing.iter().map(SigningTerms::in_words))
            .collect()
    }
}
