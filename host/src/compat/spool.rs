//! What version 0.2.0 exported as `waybill::spool`.

pub use waybill_spool::{Draft, Spool, SpoolError, SpoolFile};
