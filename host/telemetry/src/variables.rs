//! OpenTelemetry's standard environment variables: whether they ask for traces, and which of them have no effect here.

use std::collections::BTreeMap;

/// Variables that the libraries or this crate obey with any value, without `OTEL_`.
const OBEYED: [&str; 15] = [
    "EXPORTER_OTLP_ENDPOINT",
    "EXPORTER_OTLP_TRACES_ENDPOINT",
    "EXPORTER_OTLP_HEADERS",
    "EXPORTER_OTLP_TRACES_HEADERS",
    "EXPORTER_OTLP_TIMEOUT",
    "EXPORTER_OTLP_TRACES_TIMEOUT",
    "SERVICE_NAME",
    "RESOURCE_ATTRIBUTES",
    "TRACES_SAMPLER_ARG",
    "BSP_SCHEDULE_DELAY",
    "BSP_MAX_QUEUE_SIZE",
    "BSP_MAX_EXPORT_BATCH_SIZE",
    "SPAN_ATTRIBUTE_COUNT_LIMIT",
    "SPAN_EVENT_COUNT_LIMIT",
    "SPAN_LINK_COUNT_LIMIT",
];

/// The variables that are set and not empty, by their names without `OTEL_`.
pub(crate) struct Variables(BTreeMap<String, String>);

impl Variables {
    pub fn read() -> Self {
        let all = std::env::vars_os().filter_map(|(name, value)| {
            Some((name.to_str()?.strip_prefix("OTEL_")?.to_owned(), value.to_str()?.to_owned()))
        });
        Self(all.filter(|(_, value)| !value.is_empty()).collect())
    }

    /// True if a collector is named, and no switch turns the export off.
    pub fn exports(&self) -> bool {
        let is_otlp = |names: &String| names.split(',').any(|name| name.trim().eq_ignore_ascii_case("otlp"));
        !self.is("SDK_DISABLED", "true")
            && self.0.get("TRACES_EXPORTER").is_none_or(is_otlp)
            && (self.0.contains_key("EXPORTER_OTLP_ENDPOINT") || self.0.contains_key("EXPORTER_OTLP_TRACES_ENDPOINT"))
    }

    pub fn names_service(&self) -> bool {
        let is_name = |attribute: &str| attribute.split_once('=').is_some_and(|(key, _)| key.trim() == "service.name");
        self.0.contains_key("SERVICE_NAME")
            || self.0.get("RESOURCE_ATTRIBUTES").is_some_and(|attributes| attributes.split(',').any(is_name))
    }

    /// The variables that have no effect, each with what happens instead. Their values are left out, as some are secrets.
    pub fn ignored(&self) -> Vec<(String, &'static str)> {
        if self.is("SDK_DISABLED", "true") || self.is("TRACES_EXPORTER", "none") {
            return Vec::new();
        }
        self.0.keys().filter_map(|name| Some((format!("OTEL_{name}"), self.instead_of(name)?))).collect()
    }

    fn instead_of(&self, name: &str) -> Option<&'static str> {
        let unless = |values: &[&str], instead| (!values.iter().any(|value| self.is(name, value))).then_some(instead);
        match name {
            _ if OBEYED.contains(&name) => None,
            "SDK_DISABLED" => unless(&["false"], "only the value true turns traces off"),
            "TRACES_EXPORTER" if self.exports() => unless(&["otlp"], "spans are exported only as OTLP"),
            "TRACES_EXPORTER" => Some("spans are exported only with otlp, and need OTEL_EXPORTER_OTLP_ENDPOINT"),
            "METRICS_EXPORTER" => unless(&["none", "prometheus"], "Prometheus reads the metrics at /metrics"),
            "LOGS_EXPORTER" => unless(&["none"], "the log goes to standard error"),
            "PROPAGATORS" => unless(&["tracecontext"], "only the header traceparent is read"),
            "TRACES_SAMPLER" => {
                let sampler = self.0.get(name)?.as_str();
                let sampler = sampler.strip_prefix("parentbased_").unwrap_or(sampler);
                (!["always_on", "always_off", "traceidratio"].contains(&sampler))
                    .then_some("the sampler is parentbased_always_on")
            }
            "EXPORTER_OTLP_PROTOCOL" | "EXPORTER_OTLP_TRACES_PROTOCOL" => {
                unless(&["http/protobuf"], "spans are sent as http/protobuf, which collectors take at port 4318")
            }
            "EXPORTER_OTLP_COMPRESSION" | "EXPORTER_OTLP_TRACES_COMPRESSION" => {
                unless(&["none"], "spans are sent without compression")
            }
            "EXPORTER_OTLP_CERTIFICATE" | "EXPORTER_OTLP_TRACES_CERTIFICATE" => {
                Some("Waybill uses the system's CA certificates, or those in SSL_CERT_FILE")
            }
            _ => Some("Waybill has no such setting"),
        }
    }

    fn is(&self, name: &str, value: &str) -> bool {
        self.0.get(name).is_some_and(|own| own.trim().eq_ignore_ascii_case(value))
    }
}
