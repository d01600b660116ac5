//! What version 0.2.0 exported as `waybill::app`.

pub use waybill_service::app::{Embedded, Host, connect, start_embedded};
