//! Per-tenant resource usage, in the form that is reported to operators and monitoring.

use meshwork_protocol::fair::{Ledger, Usage};
use meshwork_protocol::id::Tenant;
use meshwork_protocol::sort::OrderBy;
use meshwork_protocol::time::micros;
use serde::{Deserialize, Serialize};

/// The resources that one tenant's jobs have used on a node since the node started.
///
/// The tenant's waits for the store are in its `JobCounters`, which `Mesh::sample` returns.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct TenantMetrics {
    /// The tenant that these metrics belong to, or `None` if they are the combined totals of the
    /// least active tenants.
    pub tenant: Option<Tenant>,
    /// The number of attempts started.
    pub attempts: u64,
    /// The number of jobs rejected because the tenant's queueing time exceeded its `wait_max`.
    pub shed: u64,
    /// The mean time that a job spent in the node's local queue before an attempt, in microseconds.
    pub queued_us_mean: u64,
    /// The longest time that a job spent in the node's local queue, in microseconds.
    pub queued_us_max: u64,
    /// The mean delay between waking a handler and polling it, in microseconds.
    pub delay_us_mean: u64,
    /// The longest delay between waking a handler and polling it, in microseconds.
    pub delay_us_max: u64,
    /// The total delay between waking handlers and polling them, in microseconds.
    #[serde(default)]
    pub delay_us: u64,
    /// The total time spent polling async handlers and running blocking handlers, in microseconds.
    /// This equals CPU time if the handlers never block.
    pub busy_us: u64,
    /// The duration of the longest single poll of a handler, in microseconds.
    pub poll_us_max: u64,
    /// The total time of the polls that took at least 100 ms, in microseconds. Each has delayed all other
    /// handlers on its thread.
    #[serde(default)]
    pub stall_us: u64,
    /// The number of times that handlers were polled.
    pub polls: u64,
    /// The number of times that handlers were woken.
    pub wakes: u64,
    /// The largest amount by which the tenant has exceeded its share of thread time, in
    /// microseconds.
    pub debt_us_max: u64,
}

impl TenantMetrics {
    fn new(tenant: Option<Tenant>, usage: &Usage) -> Self {
        Self {
            tenant,
            attempts: usage.begun,
            shed: usage.shed,
            queued_us_mean: micros(usage.queued) / usage.begun.max(1),
            queued_us_max: micros(usage.queued_max),
            delay_us_mean: micros(usage.delay) / usage.polls.max(1),
            delay_us_max: micros(usage.delay_max),
            delay_us: micros(usage.delay),
            busy_us: micros(usage.busy),
            poll_us_max: micros(usage.busy_max),
            stall_us: 0,
            polls: usage.polls,
            wakes: usage.wakes,
            debt_us_max: micros(usage.debt_max),
        }
    }

    /// Returns one row per tenant, busiest first, and a final row for any remaining tenants.
    pub(super) fn of(ledger: &Ledger<Tenant>) -> Vec<Self> {
        let row = |(tenant, usage): (&Tenant, &Usage)| Self {
            stall_us: micros(ledger.stalled(tenant)),
            ..Self::new(Some(tenant.clone()), usage)
        };
        let mut rows: Vec<Self> = ledger.rows().map(row).collect();
        rows.order_by_key(|row| std::cmp::Reverse((row.busy_us, row.attempts)));
        let others = ledger.others();
        rows.extend((*others != Usage::default()).then(|| Self::new(None, others)));
        rows
    }
}
