//! The transport for a partner's API over HTTPS.
//!
//! `settings` reads the operator's address and credentials into an `account`. `client` sends one request over a
//! connection of its own, `credentials` authorizes it, `signer` signs it, and `session` opens and observes. The routes
//! are the manifest's, and `writer` decides when the commit may be sent.
//!
//! Promised:
//! - No request is repeated, for any reason, and no redirect is followed.
//! - Nothing is sent before the server has shown a certificate for its name from a trusted authority.
//! - Requests go only to paths below `url`, to `oauth_url`, to `credential_origins`, and without credentials to `presigned_origins`.
//! - A file is streamed from the spool with its length announced, so its size costs no memory.
//! - Replies are handed on without cookies, and without the account's secrets as they were sent.
//!
//! Not promised:
//! - That the partner's own proxies pass a request on once. The idempotency key lets their API notice a repetition.
//! - Files. There is nothing to list, read back or remove, and the only observation is the status route's.

mod account;
mod client;
mod credentials;
mod presigned;
mod session;
pub(crate) mod settings;
mod signer;
pub(crate) mod signing;
