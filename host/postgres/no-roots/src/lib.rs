//! An empty list of certificate authorities, which replaces the one that is built into sqlx.
//!
//! sqlx always trusts its built-in list in addition to `sslrootcert`. With `verify-ca`, any public certificate would
//! then be accepted as the database's.

pub const TLS_SERVER_ROOTS: &[rustls_pki_types::TrustAnchor<'static>] = &[];
