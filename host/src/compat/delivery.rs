//! What version 0.2.0 exported as `waybill::delivery`.

pub use waybill_delivery::{Bounds, Worker, WorkerParts, policy_input};

pub mod keeper {
    pub use waybill_delivery::keeper::{Held, Keeper, Renew, Renewal};
}

pub mod stop_watcher {
    pub use waybill_delivery::stop_watcher::{StopRequestQuery as Asked, StopWatcher, Watched};
}
