//! Records the reference that a builder has reported for each file, by which the partner's answers can name it.

use waybill_attempt::{AttemptEnd, ReleaseReason};
use waybill_plugin::BuiltDelivery;
use waybill_rules::job::remedy::Remedy;
use waybill_store::answers::record_reference;
use waybill_telemetry::log::error_chain;

use super::JobRecord;

impl JobRecord {
    /// A reference is stored by the checksum of the file that is sent, so it also applies to a later job that sends the
    /// kept file.
    pub(super) async fn record_references(&self, built: &BuiltDelivery) -> Result<(), AttemptEnd> {
        for one in &built.files {
            let Some(reference) = one.reference() else { continue };
            let record = || record_reference(&self.pool, self.destination, one.file.sha256(), reference);
            self.with_retries(record).await.map_err(|error| {
                let why = format!("the file's reference could not be recorded: {}", error_chain(&error));
                AttemptEnd::Released(ReleaseReason::Host { why, remedy: Remedy::AnotherAttempt })
            })?;
        }
        self.record_labels(&built.files).await
    }
}
