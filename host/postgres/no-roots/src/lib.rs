//! sqlx adds the authority that an address names to a built-in list, and cannot be told not to. With `verify-ca`, any
//! public certificate would then pass for the database's. The workspace puts this empty list in that one's place.

pub const TLS_SERVER_ROOTS: &[rustls_pki_types::TrustAnchor<'static>] = &[];
