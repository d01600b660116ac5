//! An empty replacement for the list of public certificate authorities that is built into sqlx.
//!
//! sqlx adds the authority that an address names to its built-in list, and cannot be told not to. With `verify-ca`, any
//! public certificate would then be accepted as the database's. The workspace therefore replaces that list with this empty
//! one.

pub const TLS_SERVER_ROOTS: &[rustls_pki_types::TrustAnchor<'static>] = &[];
