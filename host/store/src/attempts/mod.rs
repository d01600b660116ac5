//! A worker's writes, from the claim to the attempt's end.

pub mod append_evidence;
pub mod authorize_delivery;
pub mod claim;
pub mod finish_delivery;
pub mod finish_failed;
pub mod finish_stopped;
pub mod intend_publish;
pub mod policy_facts;
pub mod reject;
pub mod release;
pub mod renew;
pub mod watch_stop;
