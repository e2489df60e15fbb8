//! Converts the host's events into metrics, log lines and job events.

use std::time::Duration;

use meshwork_protocol::durable::host::Event;
use meshwork_protocol::id::NodeId;
use meshwork_protocol::store::StoreError;

use crate::jobs::messages::{JobEvent, MessageEvents};
use crate::jobs::records::{self, ErrorLog};
use crate::runtime::clock::Clock;
use crate::runtime::metrics::Metrics;
use crate::runtime::throttle::Throttle;
use crate::store::health::log_if_gone;

#[derive(Default)]
pub(super) struct EventReporter {
    events: Vec<(JobEvent, bool)>,
    failures: ErrorLog,
    unreadable: Throttle,
    undelivered: Throttle,
    store_errors: Throttle,
}

impl EventReporter {
    pub(super) fn add(&mut self, metrics: &Metrics, node: &NodeId, event: Event) {
        match event {
            Event::Accepted(job) => metrics.jobs().tenants.row(job.tenant.as_str()).enqueued += 1,
            Event::Began(job) => {
                records::started(metrics, &job.spec, node, job.due_for);
                let (job, attempt, waited) = (job.spec.id, job.attempt, Duration::ZERO);
                self.events
                    .push((JobEvent::Started { job, attempt, stolen: false, waited }, false));
            }
            Event::Ended { job, disposition, ran, is_answered } => {
                let (failed, again_in) = (disposition.is_failure(), disposition.delay());
                let (recorded, error) = disposition.into_outcome(job.attempt);
                records::ended(
                    metrics,
                    &job.spec,
                    recorded.as_ref(),
                    error.as_deref(),
                    failed,
                    ran,
                );
                if let Some(error) = &error {
                    self.failures.log(metrics, &job, error, failed, again_in);
                }
                let (job, attempt, origin) = (job.spec.id, job.attempt, job.spec.origin.clone());
                let ended =
                    JobEvent::Ended { job, attempt, stolen: false, ran, origin, recorded, error };
                self.events.push((ended, !is_answered));
            }
            Event::Loaded(actor) => {
                tracing::debug!(target: "meshwork::actor_loads", actor = &*actor.key, "loaded an actor's state");
            }
            Event::Unreadable(actor) => {
                let Some(untold) = self.unreadable.admit(Clock.now()) else { return };
                tracing::warn!(
                    actor = &*actor.key,
                    tenant = %actor.tenant,
                    untold,
                    runbook = "docs/runbook/jobs.md#unreadable-actor",
                    "an actor's state cannot be read by this node or its peers, so its messages wait; \
                     deploy code that can read it, or replace the state",
                );
            }
            Event::TimerDelayed(timer, delay) => {
                tracing::warn!(
                    actor = timer.key.as_deref(),
                    tenant = %timer.tenant,
                    job = %timer.id,
                    ?delay,
                    runbook = "docs/runbook/jobs.md#dead-job",
                    "a repeating timer is delayed because crashes made its last message a dead letter; \
                     fix the cause, and run this job now to resume the timer",
                );
            }
            Event::Undelivered(actor, signal) => {
                let Some(untold) = self.undelivered.admit(Clock.now()) else { return };
                tracing::warn!(
                    actor = &*actor.key,
                    signal = %signal.signal,
                    receiver = %signal.to,
                    untold,
                    runbook = "docs/runbook/jobs.md#undelivered-signal",
                    "an actor's signal was dropped because its receiver is unknown or has finished",
                );
            }
        }
    }

    /// Logs a failed request. Returns `false` if the log line was throttled.
    pub(super) fn store_failed(&self, error: &StoreError) -> bool {
        let Some(untold) = self.store_errors.admit(Clock.now()) else { return false };
        if !log_if_gone(error) {
            tracing::warn!(
                %error,
                untold,
                runbook = "docs/runbook/stores.md#store-fails",
                "a store request for durable actors failed; will retry",
            );
        }
        true
    }

    pub(super) fn take(&mut self) -> Option<MessageEvents> {
        (!self.events.is_empty()).then(|| MessageEvents(std::mem::take(&mut self.events)))
    }
}
