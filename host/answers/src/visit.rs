//! What both steps of a round work with.

use waybill_plugin::ServedDestination;
use waybill_rules::answers::AnswerRules;
use waybill_spool::Spool;
use waybill_store::Pool;
use waybill_store::answers::fetching::Round;
use waybill_uploads::Uploads;

/// A round at one destination, with the host's parts that it uses.
pub(crate) struct Visit<'a> {
    pub pool: &'a Pool,
    pub spool: &'a Spool,
    pub uploads: &'a Uploads,
    pub served: &'a ServedDestination,
    pub rules: &'a AnswerRules,
    pub round: Round,
}
