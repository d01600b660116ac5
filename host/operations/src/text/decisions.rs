//! People's decisions about jobs, in words.

use waybill_store::decisions::{Decision, DecisionKind};

use crate::text::words::{bounded, stopped};

/// For example `rosa approved the file: “The total is right”.`
pub fn in_words(decision: &Decision) -> String {
    let what = match decision.kind {
        DecisionKind::Approved => "approved the file",
        DecisionKind::Refused => "refused to approve the file",
        DecisionKind::Canceled => "canceled the job",
        DecisionKind::GaveUp => "gave up what was not delivered",
        DecisionKind::Settled => "settled whether the file arrived",
        DecisionKind::Retried => "retried the delivery",
        DecisionKind::Resent => "resent the file",
        DecisionKind::RetriedRows => "marked rows to be sent again",
        DecisionKind::ResentRows => "marked the file's rows to be sent again",
        DecisionKind::WroteOffRows => "wrote rows off",
        DecisionKind::Checked => "asked for a check of the partner's server",
    };
    with_reason(&decision.by, what, decision.reason.as_deref())
}

pub(crate) fn with_reason(by: &str, what: &str, reason: Option<&str>) -> String {
    let reason = reason.map_or_default(|reason| format!(": “{}”", bounded(reason, 400)));
    stopped(&format!("{} {what}{reason}", bounded(by, 200)))
}
