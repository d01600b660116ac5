//! Later looks at a partner's server.

pub mod claim_look;
pub mod find_look;
pub mod finish_look;
pub mod intend_removal;
pub mod request_look;
