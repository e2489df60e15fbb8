//! Logs store failures, and distinguishes an outage from a database that was replaced.
//!
//! The two need opposite responses. A node rides out an outage, so the operator only has to bring the
//! database back. A node cannot continue on a database that was removed or replaced, and the operator
//! has to stop all nodes. Only [`StoreError::Gone`] may link to the runbook entry that says so.

use meshwork_protocol::store::StoreError;
use meshwork_protocol::time::Instant;

/// Logs `error` and returns `true` if it means that the store is permanently gone.
///
/// Call this before logging a failure as one that will be retried.
pub(crate) fn log_if_gone(error: &StoreError) -> bool {
    let is_gone = matches!(error, StoreError::Gone(_));
    if is_gone {
        tracing::error!(
            %error,
            runbook = "docs/runbook/stores.md#store-lost",
            "the store is lost: its database was removed, replaced, restored or upgraded while in \
             use; this node cannot continue",
        );
    }
    is_gone
}

/// The state of the store as the lease keeper sees it. Each change is logged once.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) enum StoreHealth {
    #[default]
    Available,
    Failing {
        since: Instant,
    },
    Gone,
}

impl StoreHealth {
    /// Records a successful lease renewal.
    pub(crate) fn renewed(&mut self, now: Instant) {
        if let Self::Failing { since } = *self {
            *self = Self::Available;
            let after = now.saturating_since(since);
            tracing::info!(?after, "lease renewal succeeded; the store is available again");
        }
    }

    /// Records a failed lease renewal, or any request that failed with [`StoreError::Gone`].
    pub(crate) fn failed(&mut self, now: Instant, error: &StoreError) {
        match (*self, error) {
            // `LeaseLost` does not indicate an outage, because only a working store returns it. It
            // is logged elsewhere.
            (Self::Gone, _) | (_, StoreError::LeaseLost(_)) => {}
            (_, StoreError::Gone(_)) => {
                *self = Self::Gone;
                log_if_gone(error);
            }
            (Self::Failing { .. }, _) => {}
            (Self::Available, StoreError::Unusable(_)) => {
                *self = Self::Failing { since: now };
                tracing::warn!(
                    %error,
                    runbook = "docs/runbook/stores.md#store-refuses",
                    "lease renewal failed because the database is unusable; retrying",
                );
            }
            (Self::Available, _) => {
                *self = Self::Failing { since: now };
                tracing::warn!(
                    %error,
                    runbook = "docs/runbook/stores.md#store-unavailable",
                    "lease renewal failed because the store is unavailable; retrying",
                );
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fmt::Debug;
    use std::sync::mpsc::{Sender, channel};

    use meshwork_protocol::id::{Generation, NodeId, Owner};
    use tracing::field::Field;
    use tracing::span::{Attributes, Id, Record};
    use tracing::{Event, Metadata, Subscriber};

    use super::*;

    /// Sends the level and the runbook link of each log line.
    struct Lines(Sender<String>);

    impl Subscriber for Lines {
        fn event(&self, event: &Event<'_>) {
            let mut line = event.metadata().level().to_string();
            event.record(&mut |field: &Field, value: &dyn Debug| {
                if field.name() == "runbook" {
                    line = format!("{line} {value:?}").replace('"', "");
                }
            });
            self.0.send(line).unwrap();
        }

        fn enabled(&self, _: &Metadata<'_>) -> bool {
            true
        }

        fn new_span(&self, _: &Attributes<'_>) -> Id {
            Id::from_u64(1)
        }

        fn record(&self, _: &Id, _: &Record<'_>) {}
        fn record_follows_from(&self, _: &Id, _: &Id) {}
        fn enter(&self, _: &Id) {}
        fn exit(&self, _: &Id) {}
    }

    fn logged(renewals: &[&Result<(), StoreError>]) -> Vec<String> {
        let (sender, lines) = channel();
        // If only one subscriber exists, tracing lets another test's thread disable a callsite for
        // all threads. A second subscriber prevents that.
        let _second = tracing::Dispatch::new(Lines(channel().0));
        tracing::subscriber::with_default(Lines(sender), || {
            let mut health = StoreHealth::default();
            for renewal in renewals {
                match renewal {
                    Ok(()) => health.renewed(Instant::ZERO),
                    Err(error) => health.failed(Instant::ZERO, error),
                }
            }
        });
        lines.try_iter().collect()
    }

    #[test]
    fn logs_cite_different_runbook_entries_for_an_outage_and_a_replaced_database() {
        let unavailable = "WARN docs/runbook/stores.md#store-unavailable";
        let lost = "ERROR docs/runbook/stores.md#store-lost";
        let down = Err(StoreError::Failed("connection refused".into()));
        let busy = Err(StoreError::Busy("too many requests".into()));
        let damaged = Err(StoreError::Unusable("damaged".into()));
        let gone = Err(StoreError::Gone("replaced".into()));
        let ok = Ok(());
        let owner = Owner { node: NodeId::new("a").unwrap(), generation: Generation(1) };
        let reaped = Err(StoreError::LeaseLost(owner));

        assert_eq!(logged(&[&ok, &down, &down, &ok, &busy]), [unavailable, "INFO", unavailable]);
        assert_eq!(logged(&[&gone, &gone, &down]), [lost]);
        // A database is usually replaced while its server is down.
        assert_eq!(logged(&[&down, &gone]), [unavailable, lost]);
        assert_eq!(logged(&[&damaged]), ["WARN docs/runbook/stores.md#store-refuses"]);
        assert_eq!(logged(&[&reaped, &ok]), [""; 0]);
    }
}
