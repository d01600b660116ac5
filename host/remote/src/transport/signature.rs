//! What a request keeps from its signing until it is sent.

use std::collections::BTreeMap;

use tokio::time::Instant;

use crate::transport::recipe::DigestAlgorithm;

/// The digests of a request's body that are known already.
pub(crate) type BodyDigests = BTreeMap<DigestAlgorithm, Vec<u8>>;

/// It has no `Debug`, so that it cannot be logged by accident.
#[derive(Default)]
pub(crate) struct Signature {
    /// `None` if the request is not signed.
    pub made_at: Option<Instant>,
    pub headers: Vec<(String, String)>,
    /// For a login: further fields of its form, already encoded.
    pub form_fields: String,
    /// The texts in both that depend on a key.
    pub secrets: Vec<String>,
    /// With these, the request can be signed again without another reading of its body.
    pub body_digests: BodyDigests,
}
