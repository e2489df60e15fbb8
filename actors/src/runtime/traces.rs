//! OpenTelemetry spans, linked across nodes and processes by the trace context of a job or pass.
//!
//! User code runs inside a `tracing` span, whose parent is set by [`adopt`]. Other intervals, such
//! as the time in a queue, are known only afterwards. `tracing` cannot start a span in the past, so
//! [`begin`] creates those spans directly.
//!
//! Without the `otel` feature, every function here does nothing. With it, each costs one atomic
//! load until `enable` is called.

pub use self::spans::*;

#[cfg(feature = "otel")]
mod spans {
    use std::fmt::Display;
    use std::sync::OnceLock;
    use std::time::{Duration, SystemTime};

    use meshwork_protocol::job::trace::TraceContext;
    use opentelemetry::global::{BoxedSpan, BoxedTracer};
    use opentelemetry::trace::{Span, SpanContext, Status, TraceContextExt, Tracer};
    use opentelemetry::{Context, KeyValue, SpanId, TraceFlags, TraceId};
    use tracing_opentelemetry::OpenTelemetrySpanExt;

    static TRACER: OnceLock<BoxedTracer> = OnceLock::new();

    /// Enables spans, which `tracer` creates. Only the first call in a process has an effect.
    pub fn enable(tracer: BoxedTracer) {
        TRACER.get_or_init(|| tracer);
    }

    /// Returns `true` if spans are enabled.
    #[inline]
    pub fn is_enabled() -> bool {
        TRACER.get().is_some()
    }

    /// Returns the trace context of the caller's current span.
    pub fn current() -> Option<TraceContext> {
        TRACER.get()?;
        let of = |context: Context| headers(context.span().span_context());
        of(Context::current()).or_else(|| of(tracing::Span::current().context()))
    }

    /// Makes `span`, which was not entered yet, a child of `parent`.
    pub fn adopt(span: &tracing::Span, parent: Option<&TraceContext>) {
        if is_enabled()
            && let Some(parent) = parent.and_then(context)
        {
            // This fails if the span is filtered out, in which case it needs no parent.
            let _ = span.set_parent(parent);
        }
    }

    /// Marks `span` as failed.
    pub fn fail(span: &tracing::Span, error: &str) {
        if is_enabled() {
            span.set_status(Status::error(error.to_owned()));
        }
    }

    /// Creates a span whose start time is `ago` in the past. Without a parent, the span starts a
    /// new trace.
    pub fn begin(
        name: &'static str,
        parent: Option<&TraceContext>,
        ago: Duration,
        attributes: &[(&'static str, &dyn Display)],
    ) -> Option<OpenSpan> {
        let tracer = TRACER.get()?;
        let attributes = attributes.iter().map(|(key, it)| KeyValue::new(*key, it.to_string()));
        let span = tracer
            .span_builder(name)
            .with_start_time(SystemTime::now().checked_sub(ago)?)
            .with_attributes(attributes)
            .start_with_context(tracer, &parent.and_then(context).unwrap_or_default());
        Some(OpenSpan(span))
    }

    /// A span, which ends when this is dropped.
    pub struct OpenSpan(BoxedSpan);

    impl OpenSpan {
        /// Returns the trace context to use as the parent of child spans.
        pub fn context(&self) -> Option<TraceContext> {
            headers(self.0.span_context())
        }
    }

    fn headers(span: &SpanContext) -> Option<TraceContext> {
        let (trace, id, sampled) = (span.trace_id(), span.span_id(), u8::from(span.is_sampled()));
        TraceContext::new(&format!("00-{trace}-{id}-{sampled:02x}"), &span.trace_state().header())
    }

    fn context(headers: &TraceContext) -> Option<Context> {
        let mut fields = headers.traceparent().split('-').skip(1);
        let trace = TraceId::from_hex(fields.next()?).ok()?;
        let id = SpanId::from_hex(fields.next()?).ok()?;
        let flags = TraceFlags::new(u8::from_str_radix(fields.next()?, 16).ok()?);
        let state = headers.tracestate().parse().unwrap_or_default();
        Some(
            Context::new()
                .with_remote_span_context(SpanContext::new(trace, id, flags, true, state)),
        )
    }
}

#[cfg(not(feature = "otel"))]
#[allow(missing_docs, reason = "the items above, empty")]
mod spans {
    use std::fmt::Display;
    use std::time::Duration;

    use meshwork_protocol::job::trace::TraceContext;

    #[inline]
    pub fn is_enabled() -> bool {
        false
    }

    #[inline]
    pub fn current() -> Option<TraceContext> {
        None
    }

    #[inline]
    pub fn adopt(_: &tracing::Span, _: Option<&TraceContext>) {}

    #[inline]
    pub fn fail(_: &tracing::Span, _: &str) {}

    #[inline]
    pub fn begin(
        _: &'static str,
        _: Option<&TraceContext>,
        _: Duration,
        _: &[(&'static str, &dyn Display)],
    ) -> Option<OpenSpan> {
        None
    }

    pub enum OpenSpan {}

    impl OpenSpan {
        pub fn context(&self) -> Option<TraceContext> {
            match *self {}
        }
    }
}
