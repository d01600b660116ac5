//! The transport for a bucket of an S3 object store: Amazon's own, or a compatible one.
//!
//! `account` reads the settings. `client` sends one request over a connection of its own, signed with `credentials`.
//! `failure` classifies failed requests, and `session` makes single requests. The
//! library `object_store` builds the requests and parses listings, but sends nothing by itself.
//!
//! Promised:
//! - A file is created by one PUT with `If-None-Match: *`. It appears complete or not at all, and replaces nothing if
//!   the store honours that condition. Some stores ignore it. The server check finds those out, and nothing is
//!   delivered to them without `sole_writer`.
//! - No request is repeated. The library's retries are off, and each connection serves one request. If a PUT that took
//!   effect were repeated, the store would reply "exists already", and a delivery would look like a refusal.
//! - The digest of a file is signed with its request, so a store that checks signatures accepts no other bytes.
//! - A file is streamed from the spool in blocks, so its size costs no memory. One PUT carries at most 5 GiB, and a
//!   larger file is refused before the publish fence. Multipart uploads can be larger, but the library cannot make
//!   their last step conditional.
//! - Nothing is sent over TLS before the store has shown a certificate for its name from a trusted authority.
//! - A name counts as absent only if the store says that the object is missing. The reply to a HEAD does not tell a
//!   missing object from a missing bucket, so a GET follows, whose reply has an error code.
//!
//! Not promised:
//! - That a store behind a proxy gets a request once. A proxy that repeats a PUT may turn a delivery into a refusal.
//!   The host never takes a refusal alone as proof.
//! - Absence, if the credential may not list. Without `s3:ListBucket`, Amazon's store replies "forbidden" for a missing
//!   object, which counts as not visible.
//! - Folders. A `/` is part of an object's name, and making a directory succeeds without doing anything.
//! - Hard links, renames and overwrites. They are never requested.
//! - Listings of folders with keys that are not valid paths, such as `a//b`. The library cannot parse them, so the
//!   listing fails.
//! - Permanent removal in a versioned bucket. The scratch files of a check stay there as old versions.

pub(crate) mod account;
mod client;
mod credentials;
mod failure;
mod session;
