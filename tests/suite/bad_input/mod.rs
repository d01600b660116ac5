//! Bad input: whatever is wrong, people get one sentence that says what, where and what to do, and nothing half-written remains.
//!
//! Manifests are tested in `plugin`. Partners that cannot be reached or that refuse us are tested in `delivery::reached` and
//! `sftp_sessions::connect`.

mod builds;
mod data;
mod disks;
mod start;

use waybill_rules::job::status::EventKind;
use waybill_tests::InProcessHost;

/// Why the job ended before anything was sent, as its event tells it.
async fn cause(host: &InProcessHost, job: uuid::Uuid) -> anyhow::Result<String> {
    let events = host.events(job).await?;
    let failed = events.into_iter().find(|event| event.kind == EventKind::Failed);
    let detail = failed.and_then(|event| event.detail).unwrap_or_default();
    let cause = detail.get("cause").and_then(|cause| cause.as_str()).map(str::to_owned);
    cause.ok_or_else(|| anyhow::anyhow!("the event tells no cause: {detail}"))
}

/// Asserts that the message is one sentence on one line, and contains all of `names`.
fn assert_sentence(sentence: &str, names: &[&str]) {
    for name in names {
        assert!(sentence.contains(name), "{name:?} is not in: {sentence}");
    }
    assert_eq!(sentence.trim_end().lines().count(), 1, "{sentence}");
    for noise in ["panicked", "backtrace", "Os {", "Custom {"] {
        assert!(!sentence.contains(noise), "{noise:?} is in: {sentence}");
    }
}
