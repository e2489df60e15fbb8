//! Traces by OpenTelemetry: the trace of a request shows its job, on whichever node or worker process that runs.
//!
//! ```text
//! request                  a span of the program, in which Enqueue::new is called
//! └─ enqueue               until the job is stored, with its place in the trace
//!    ├─ wait               from due to begun; one for each attempt
//!    ├─ steal              on the thief, if there is one
//!    └─ attempt            the handler; its own spans and jobs are children
//!       ├─ job             in a worker process, where the handler runs in one
//!       └─ pass call       Passes::call
//!          └─ pass         in the worker
//! ```
//!
//! ```no_run
//! use tracing_subscriber::prelude::*;
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let provider = meshwork::otel::provider("shop")?;
//! tracing_subscriber::registry().with(meshwork::otel::layer(&provider)).init();
//! // Start the node, and work. At the end, send what is left:
//! provider.shutdown()?;
//! # Ok(()) }
//! ```
//!
//! A program that has a layer of `tracing-opentelemetry` 0.34 already calls [`enable`] with its provider instead.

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

/// Exports spans by OTLP over plain HTTP, in batches, from a thread of its own; where the collector does not keep up,
/// spans are dropped and no job waits.
///
/// The standard variables hold: `OTEL_EXPORTER_OTLP_ENDPOINT` (`http://localhost:4318` without it),
/// `OTEL_TRACES_SAMPLER`, and `OTEL_SERVICE_NAME`, which counts more than `service`. For TLS or gRPC, build a provider
/// of your own.
///
/// # Errors
/// [`ExporterBuildError`] where a variable is wrong. The collector is not asked.
pub fn provider(service: &str) -> Result<SdkTracerProvider, ExporterBuildError> {
    let service = std::env::var("OTEL_SERVICE_NAME").unwrap_or_else(|_| service.into());
    Ok(SdkTracerProvider::builder()
        .with_batch_exporter(SpanExporter::builder().with_http().build()?)
        .with_resource(Resource::builder().with_service_name(service).build())
        .build())
}

/// A layer that gives spans of the level `INFO` and above to `provider`; calls [`enable`].
pub fn layer<S>(provider: &SdkTracerProvider) -> impl Layer<S> + use<S>
where
    S: Subscriber + for<'a> LookupSpan<'a>,
{
    enable(provider);
    tracing_opentelemetry::layer()
        .with_tracer(provider.tracer(SCOPE))
        .with_filter(LevelFilter::INFO)
}

/// From now on the nodes and workers of this process make spans by `provider`, and jobs are part of the trace in which
/// they are made. The first call counts.
pub fn enable(provider: &SdkTracerProvider) {
    traces::enable(BoxedTracer::new(Box::new(provider.tracer(SCOPE))));
}
