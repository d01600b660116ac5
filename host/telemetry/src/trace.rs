//! OpenTelemetry, set up by its standard environment variables. A trace crosses processes as a W3C `traceparent`.

use std::collections::HashMap;
use std::sync::OnceLock;

use opentelemetry::propagation::TextMapPropagator;
use opentelemetry::trace::TracerProvider;
use opentelemetry_otlp::{ExporterBuildError, SpanExporter};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::propagation::TraceContextPropagator;
use opentelemetry_sdk::trace::SdkTracerProvider;
use tracing::{Level, Span};
use tracing_opentelemetry::OpenTelemetrySpanExt;
use tracing_subscriber::filter::{FilterExt, Targets};
use tracing_subscriber::{Layer, Registry};

use crate::masking::WithoutContent;
use crate::variables::Variables;

const HEADER: &str = "traceparent";

static PROVIDER: OnceLock<SdkTracerProvider> = OnceLock::new();

/// The layer that exports spans; none unless the variables ask for it.
pub fn layer() -> Result<Option<Box<dyn Layer<Registry> + Send + Sync>>, ExporterBuildError> {
    let variables = Variables::read();
    if !variables.exports() {
        return Ok(None);
    }
    let exporter = SpanExporter::builder().with_http().build()?;
    let resource =
        if variables.names_service() { Resource::builder() } else { Resource::builder().with_service_name("waybill") };
    let provider = PROVIDER.get_or_init(|| {
        SdkTracerProvider::builder().with_resource(resource.build()).with_batch_exporter(exporter).build()
    });
    let layer = tracing_opentelemetry::layer().with_tracer(provider.tracer("waybill")).with_location(false);
    let filter = FilterExt::<Registry>::and(Targets::new().with_target("waybill", Level::INFO), WithoutContent);
    Ok(Some(layer.with_filter(filter).boxed()))
}

/// Logs each of OpenTelemetry's variables that is set and has no effect. A host calls this once, as it starts.
pub fn name_ignored_variables() {
    for (variable, instead) in Variables::read().ignored() {
        tracing::warn!("{variable} is ignored: {instead}");
    }
}

/// Sends what is left, before the process ends.
pub fn flush() {
    if let Some(Err(error)) = PROVIDER.get().map(SdkTracerProvider::shutdown) {
        tracing::warn!(%error, "the last spans were not exported");
    }
}

/// The context of the current span, for another process to continue.
pub fn current_parent() -> Option<String> {
    PROVIDER.get()?;
    let mut headers = HashMap::new();
    TraceContextPropagator::new().inject_context(&Span::current().context(), &mut headers);
    headers.remove(HEADER)
}

/// Makes a new span part of another process's trace.
pub fn continued(span: Span, parent: Option<&str>) -> Span {
    if let Some(parent) = PROVIDER.get().and(parent) {
        let headers = HashMap::from([(HEADER.to_owned(), parent.to_owned())]);
        if let Err(error) = span.set_parent(TraceContextPropagator::new().extract(&headers)) {
            tracing::debug!(%error, "a span begins a trace of its own");
        }
    }
    span
}
