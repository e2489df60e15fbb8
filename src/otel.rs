//! Distributed tracing with OpenTelemetry.
//!
//! A job appears in the trace of the request that enqueued it, whichever node or worker process runs the
//! job. The spans are nested as follows:
//!
//! ```text
//! request                  your own span, in which Enqueue::new is called
//! └─ enqueue               lasts until the job and its trace context are stored
//!    ├─ wait               from the due time to the start; one per attempt
//!    ├─ steal              on the node that stole the job, if any
//!    └─ attempt            the handler; parent of the spans and jobs that it creates
//!       ├─ job             in the worker process, if the handler runs in one
//!       └─ pass call       Passes::call
//!          └─ pass         in the worker
//! ```
//!
//! This module requires the `otel` feature, which is off by default because it adds an HTTP client and
//! protobuf code to the build.
//!
//! # Examples
//!
//! ```no_run
//! use tracing_subscriber::prelude::*;
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let provider = meshwork::otel::provider("shop")?;
//! tracing_subscriber::registry().with(meshwork::otel::layer(&provider)).init();
//! // Start the node and run jobs. Before exiting, flush the remaining spans:
//! provider.shutdown()?;
//! # Ok(()) }
//! ```
//!
//! If your program already has a `tracing-opentelemetry` 0.34 layer, call [`enable`] with your existing
//! provider instead.

use meshwork_actors::runtime::traces;
use opentelemetry::global::BoxedTracer;
use opentelemetry::trace::TracerProvider;
pub use opentelemetry_otlp::ExporterBuildError;
use opentelemetry_otlp::SpanExporter;
use opentelemetry_sdk::Resource;
pub use opentelemetry_sdk::trace::SdkTracerProvider;
use tracing::Subscriber;
use tracing_subscriber::Layer;
use tracing_subscriber::filter::LevelFilter;
use tracing_subscriber::registry::LookupSpan;

/// The instrumentation scope.
const SCOPE: &str = "meshwork";

/// Creates a tracer provider that exports spans with OTLP over plain HTTP.
///
/// Spans are sent in batches from a background thread. If the collector cannot keep up, spans are
/// dropped, so exporting never delays a job. For TLS or gRPC, build your own provider.
///
/// The standard environment variables apply: `OTEL_EXPORTER_OTLP_ENDPOINT` (default
/// `http://localhost:4318`), `OTEL_TRACES_SAMPLER`, and `OTEL_SERVICE_NAME`, which overrides `service`.
///
/// # Errors
/// Returns [`ExporterBuildError`] if an environment variable is invalid. This function does not contact
/// the collector, so an unreachable collector is not an error.
pub fn provider(service: &str) -> Result<SdkTracerProvider, ExporterBuildError> {
    let service = std::env::var("OTEL_SERVICE_NAME").unwrap_or_else(|_| service.into());
    Ok(SdkTracerProvider::builder()
        .with_batch_exporter(SpanExporter::builder().with_http().build()?)
        .with_resource(Resource::builder().with_service_name(service).build())
        .build())
}

/// Returns a `tracing` layer that sends spans at level `INFO` and above to `provider`.
///
/// This function also calls [`enable`].
pub fn layer<S>(provider: &SdkTracerProvider) -> impl Layer<S> + use<S>
where
    S: Subscriber + for<'a> LookupSpan<'a>,
{
    enable(provider);
    tracing_opentelemetry::layer()
        .with_tracer(provider.tracer(SCOPE))
        .with_filter(LevelFilter::INFO)
}

/// Enables tracing through `provider` for all nodes and workers in this process.
///
/// After this call, each new job joins the trace in which it is created. Only the first call has an
/// effect.
pub fn enable(provider: &SdkTracerProvider) {
    traces::enable(BoxedTracer::new(Box::new(provider.tracer(SCOPE))));
}
