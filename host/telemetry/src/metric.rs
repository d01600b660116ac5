//! The metrics. Their labels are bounded by the configuration: never a job's id, a key or a path.

use std::sync::LazyLock;

use metrics_exporter_prometheus::{PrometheusBuilder, PrometheusHandle};

macro_rules! metrics {
    ($($describe:ident $constant:ident = $name:literal, $help:literal;)*) => {
        $(#[doc = $help] pub const $constant: &str = $name;)*

        fn describe() {
            $(metrics::$describe!($name, $help);)*
        }
    };
}

metrics! {
    describe_counter ATTEMPTS = "waybill_attempts_total", "Job attempts on this host, by the resulting job state.";
    describe_histogram ATTEMPT_SECONDS = "waybill_attempt_duration_seconds", "Time from claiming a job to the end of the attempt.";
    describe_counter LEASES_LOST = "waybill_leases_lost_total", "Attempts of this host whose job was taken over.";
    describe_counter TAKEOVERS = "waybill_takeovers_total", "Unresponsive attempts that this host took over.";
    describe_counter CONTRADICTIONS = "waybill_contradictions_total", "Server checks that found evidence against a recorded outcome.";
    describe_counter DRAINED = "waybill_outbox_drained_total", "Outbox entries that this host handled, by result.";
    describe_histogram DUTY_SECONDS = "waybill_duty_duration_seconds", "Runs of periodic background tasks.";
    describe_counter DUTY_FAILURES = "waybill_duty_failures_total", "Failed runs of periodic background tasks.";
    describe_histogram REQUEST_SECONDS = "waybill_http_request_duration_seconds", "Time from receiving an HTTP request to the start of the response.";
    describe_gauge DATABASE_UP = "waybill_database_up", "1 if the database answered this scrape; otherwise the other gauges are stale.";
    describe_gauge TASKS = "waybill_tasks", "Tasks that are alive in this host.";
    describe_gauge JOBS = "waybill_jobs", "Jobs of the installation that are not settled, by state.";
    describe_gauge UNDELIVERED = "waybill_undelivered_files", "Files that failed, were rejected, are disputed or are overdue, and that nobody has dismissed.";
    describe_gauge OLDEST_QUEUED = "waybill_oldest_queued_seconds", "How long the oldest queued job has been due.";
    describe_gauge SWEPT_OFTEN = "waybill_jobs_swept_often", "Queued jobs that workers had to be reminded of three times or more.";
    describe_gauge OUTBOX = "waybill_outbox_entries", "Outbox entries that are ready, retrying, expired, reclaimed or dead.";
    describe_gauge OLDEST_UNSENT = "waybill_oldest_unsent_event_seconds", "The age of the oldest event or message that a channel has still to send.";
    describe_gauge HOSTS = "waybill_hosts", "Running hosts, by role.";
    describe_gauge CHECK = "waybill_doctor_findings", "Number of findings for each waybill doctor check; 0 is healthy.";
}

const BUCKETS: [f64; 12] = [0.005, 0.025, 0.1, 0.25, 1.0, 2.5, 10.0, 30.0, 60.0, 300.0, 900.0, 3600.0];

static RECORDER: LazyLock<Option<PrometheusHandle>> = LazyLock::new(|| {
    let installed = PrometheusBuilder::new()
        // The gauges of a destination that was renamed must not stay for ever.
        .idle_timeout(metrics_util::MetricKindMask::GAUGE, Some(std::time::Duration::from_mins(5)))
        .set_buckets(&BUCKETS)
        .and_then(PrometheusBuilder::install_recorder);
    describe();
    for name in [LEASES_LOST, CONTRADICTIONS, TAKEOVERS] {
        metrics::counter!(name).increment(0);
    }
    installed.inspect_err(|error| tracing::warn!(%error, "no metrics are collected")).ok()
});

/// Starts collecting. Call it again every few seconds, so that samples do not pile up while nobody scrapes.
pub fn collect() {
    if let Some(recorder) = &*RECORDER {
        recorder.run_upkeep();
    }
}

/// Renders the metrics in the text format of Prometheus.
pub fn render() -> String {
    RECORDER.as_ref().map_or_default(PrometheusHandle::render)
}
