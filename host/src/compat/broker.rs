//! What version 0.2.0 exported as `waybill::broker`.

pub use waybill_broker::{BrokerError, Published, Publisher, Receiver, Subscription, Wakeup};
