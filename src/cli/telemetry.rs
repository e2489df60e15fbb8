//! Sets up logging, and OpenTelemetry trace export if the environment names a collector.
//!
//! Trace export requires the `otel` feature. That feature is off by default, so that running the demo does
//! not require building an HTTP client and protobuf code.

use std::io::IsTerminal;

use tracing_subscriber::EnvFilter;
use tracing_subscriber::prelude::*;

use crate::cli::args::LogFormat;
use crate::cli::no_color;
use crate::cli::output::Log;

/// A guard that exports the remaining spans when dropped.
pub(crate) struct Telemetry {
    #[cfg(feature = "otel")]
    provider: Option<crate::otel::SdkTracerProvider>,
}

impl Telemetry {
    /// Installs the `tracing` subscriber. By default, a node logs at `info`. Other commands log at
    /// `warn`, because they have their own output. Only a node exports traces.
    pub(crate) fn start(format: LogFormat, is_node: bool) -> Result<Self, String> {
        // `actix_http` is silenced, because an HTTP client's mistakes are reported to that client.
        let level = if is_node { "info" } else { "warn" };
        let default = |_| format!("{level},actix_server=warn,actix_http=off").into();
        let log = tracing_subscriber::fmt::layer().log_internal_errors(false).with_writer(|| Log);
        let log = match format {
            LogFormat::Text => {
                log.with_ansi(std::io::stderr().is_terminal() && !no_color()).boxed()
            }
            LogFormat::Json => log.json().flatten_event(true).with_ansi(false).boxed(),
        };
        let log = log.with_filter(EnvFilter::try_from_default_env().unwrap_or_else(default));
        let subscriber = tracing_subscriber::registry().with(log);
        let variable = ["OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", "OTEL_EXPORTER_OTLP_ENDPOINT"]
            .into_iter()
            .find(|name| is_node && std::env::var_os(name).is_some_and(|it| !it.is_empty()));
        #[cfg(feature = "otel")]
        {
            let provider =
                |name| crate::otel::provider("meshwork").map_err(|e| format!("{name}: {e}"));
            let provider = variable.map(provider).transpose()?;
            subscriber.with(provider.as_ref().map(crate::otel::layer)).init();
            Ok(Self { provider })
        }
        #[cfg(not(feature = "otel"))]
        {
            subscriber.init();
            if let Some(variable) = variable {
                tracing::warn!(
                    variable,
                    runbook = "docs/runbook/nodes.md#traces-not-exported",
                    "an OTLP endpoint is set, but this build cannot export traces; rebuild with --features otel",
                );
            }
            Ok(Self {})
        }
    }
}

impl Drop for Telemetry {
    fn drop(&mut self) {
        #[cfg(feature = "otel")]
        if let Some(Err(error)) = self.provider.take().map(|provider| provider.shutdown()) {
            tracing::warn!(
                %error,
                runbook = "docs/runbook/nodes.md#traces-not-exported",
                "failed to export the remaining trace spans at shutdown; they are lost",
            );
        }
    }
}
