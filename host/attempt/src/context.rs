//! The inputs of one attempt, and the resources that all attempts of a host share.

use std::sync::Arc;

use waybill_plugin::{Bundle, Destination};
use waybill_remote::SessionCache;
use waybill_rules::job::model::ClaimedJob;
use waybill_spool::Spool;

use super::stop::StopSignal;

/// What all attempts of a host share: the spool, and the sessions that are kept open.
#[derive(Clone)]
pub struct SharedResources {
    pub spool: Spool,
    pub sessions: SessionCache,
}

/// What one attempt works with. It keeps the plugins and the contract of its claim, even if the bundle changes.
#[derive(Clone)]
pub struct AttemptContext {
    pub job: ClaimedJob,
    pub bundle: Arc<Bundle>,
    pub destination: Arc<Destination>,
    pub resources: SharedResources,
    pub stop: StopSignal,
}
