//! Stores the `tracing` events of an attempt if it fails. Requires the feature `logs`.
//!
//! The dashboard, `meshwork jobs ID` and [`Mesh::attempts`](crate::MeshHandle::attempts) show them.
//!
//! # Examples
//!
//! ```
//! use tracing_subscriber::{filter::LevelFilter, prelude::*};
//!
//! tracing_subscriber::registry()
//!     .with(tracing_subscriber::fmt::layer().with_filter(LevelFilter::WARN))
//!     .with(meshwork::logs::layer().with_filter(LevelFilter::INFO))
//!     .init();
//! ```

use std::fmt;

use meshwork_actors::jobs::attempt_log::AttemptLog;
use meshwork_actors::runtime::clock::unix_ms;
use serde_json::{Map, Value, json};
use tracing::field::{Field, Visit};
use tracing::{Event, Subscriber};
use tracing_subscriber::layer::{Context, Layer};

/// The maximum length of a field's value. A longer value would displace many other events.
const VALUE_BYTES_MAX: usize = 1_024;

/// Returns a layer that keeps the last 8 KiB of each attempt's events, with values cut to 1 KiB.
///
/// It records every level, so give it a filter. It covers async and blocking handlers, but not the tasks
/// and threads that they spawn, nor worker processes.
pub fn layer<S: Subscriber>() -> impl Layer<S> {
    AttemptLog::enable();
    Capture
}

struct Capture;

impl<S: Subscriber> Layer<S> for Capture {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let Some(log) = AttemptLog::current() else { return };
        let mut fields = FieldVisitor(Map::new());
        event.record(&mut fields);
        let (level, target) = (event.metadata().level().as_str(), event.metadata().target());
        let event =
            json!({ "at_ms": unix_ms(), "level": level, "target": target, "fields": fields.0 });
        log.push(event.to_string());
    }
}

struct FieldVisitor(Map<String, Value>);

impl Visit for FieldVisitor {
    fn record_str(&mut self, field: &Field, value: &str) {
        let kept = &value[..value.floor_char_boundary(VALUE_BYTES_MAX)];
        let more = if kept.len() < value.len() { "…" } else { "" };
        self.0.insert(field.name().into(), format!("{kept}{more}").into());
    }

    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.record_str(field, &format!("{value:?}"));
    }
}
