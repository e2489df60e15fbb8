//! The metrics of a node: lock-free counters, and tables of recent activity.
//!
//! The job actors and the failure detector have separate tables, so they never contend for a lock.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use meshwork_protocol::activity::{Activity, ByName, GossipActivity, JobActivity, PendingPeriods};
use meshwork_protocol::fair::{Ledger, Usage};
use meshwork_protocol::history::{Figures, HandlerTable};
use meshwork_protocol::id::{JobId, Tenant};
use meshwork_protocol::report::RecentAttempts;
use meshwork_protocol::time::Instant;
use serde::{Deserialize, Serialize};

use super::clock::Clock;
use super::failure_log::FailureLog;
use super::tenant_metrics::TenantMetrics;

/// The maximum number of interrupted jobs waiting to be added to the history. This is enough for
/// all running jobs of many large nodes, and takes 1 MiB.
const INTERRUPTED_MAX: usize = 65_536;

macro_rules! counters {
    ($($(#[doc = $doc:literal])* $name:ident),* $(,)?) => {
        /// The counters of a node, written by its actors.
        #[derive(Debug, Default)]
        pub struct Metrics {
            $($(#[doc = $doc])* pub $name: Counter,)*
            /// Resource usage per tenant.
            pub tenants: Arc<Mutex<Ledger<Tenant>>>,
            /// The log of dead jobs and halted flows.
            pub failures: FailureLog,
            jobs: Mutex<JobActivity>,
            store_pending: Mutex<ByName<PendingPeriods>>,
            attempts: Mutex<RecentAttempts>,
            history: Mutex<HandlerTable<Figures>>,
            interrupted: Mutex<Vec<JobId>>,
            unanswered: Mutex<Option<std::time::Instant>>,
            gossip: Mutex<GossipActivity>,
        }

        /// A snapshot of a node's counters and gauges. Returned by `Mesh::metrics`.
        ///
        /// Counters start at zero when the node starts. Each value is read atomically, but
        /// different values may be read at slightly different times.
        #[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
        #[serde(default)]
        #[non_exhaustive]
        pub struct MetricsSnapshot {
            $($(#[doc = $doc])* pub $name: u64,)*
            /// Resource usage per tenant, busiest first, updated about every 100 ms. Up to 64
            /// tenants have their own row, and one more row sums up the rest.
            pub tenants: Vec<TenantMetrics>,
        }

        impl Metrics {
            /// Reads every counter.
            pub fn snapshot(&self) -> MetricsSnapshot {
                let tenants = TenantMetrics::of(&self.ledger());
                MetricsSnapshot { $($name: self.$name.value(),)* tenants }
            }
        }

        impl MetricsSnapshot {
            /// The description of each counter, in the same order as [`rows`](Self::rows).
            pub const HELP: &[&str] = &[$(concat!($($doc),*).trim_ascii(),)*];

            /// Returns the name and value of each counter, in declaration order.
            pub fn rows(&self) -> Vec<(&'static str, u64)> {
                vec![$((stringify!($name), self.$name),)*]
            }
        }
    };
}

counters! {
    /// Claim requests that fetched at least one job from the store.
    prefetch_count,
    /// Jobs fetched from the store by claim requests.
    prefetch_jobs,
    /// Jobs taken from the local queue to run on this node.
    local_pops,
    /// Jobs with a key that were taken from the local queue to run on this node.
    keyed_jobs,
    /// Those of the keyed jobs whose key this node owned. Their share is the affinity hit rate.
    keyed_jobs_on_owner,
    /// Steal requests sent to other nodes.
    steals_initiated,
    /// Steal requests that obtained at least one job.
    steals_succeeded,
    /// Jobs that this node stole from other nodes.
    jobs_stolen_in,
    /// Steal requests that failed because of a connection error, a failed handshake or a timeout.
    steals_failed,
    /// Jobs that other nodes stole from this node.
    jobs_stolen_out,
    /// Times the hash ring was recomputed after a membership change.
    ring_recalculations,
    /// Job attempts started on this node.
    jobs_started,
    /// Jobs that succeeded on this node.
    jobs_succeeded,
    /// Jobs that failed permanently on this node, or with a lease that it ended.
    jobs_failed,
    /// Attempts on this node after which the job was scheduled to run again, except for snoozes.
    jobs_retried,
    /// Jobs that this node rejected because their tenant's queueing time exceeded its limit.
    jobs_shed,
    /// Jobs of dead nodes that this node requeued.
    jobs_requeued,
    /// Current number of handlers that have queued jobs but no node to run them.
    handlers_unserved,
    /// Current number of handlers, each for one tenant or all, whose jobs this node leaves to its peers because they fail here.
    quarantines,
    /// Expired leases of other nodes that this node ended in order to release their jobs.
    leases_reaped,
    /// Times this node lost its own lease.
    leases_lost,
    /// Gossip datagrams sent.
    datagrams_sent,
    /// Valid gossip datagrams received from this mesh.
    datagrams_received,
    /// Datagrams dropped because they were malformed, not from meshwork, or of another protocol
    /// version.
    datagrams_foreign,
    /// Datagrams dropped because they came from a different mesh.
    datagrams_of_other_mesh,
    /// Datagrams dropped because they used an unknown key, or were unencrypted when a key is
    /// required.
    datagrams_wrong_key,
    /// Datagrams dropped because authentication failed: forged, corrupted, or meant for another
    /// node.
    datagrams_unauthentic,
    /// Encrypted datagrams dropped because they were replays, or meant for an earlier process of
    /// this node.
    datagrams_replayed,
    /// Datagrams accepted whose key (or lack of one) differs from what this node sends with. While
    /// this grows, some node is at a different stage of a key rotation.
    datagrams_other_stage,
    /// Datagrams dropped because their sender exceeded the rate limit.
    datagrams_over_rate,
    /// Datagrams dropped because a mailbox was full or the socket could not send them.
    datagrams_dropped,
    /// Size of the largest datagram sent, in bytes.
    datagram_bytes_max,
    /// Bytes of gossip sent over UDP and TCP, excluding IP, UDP and TCP headers.
    gossip_bytes_sent,
    /// TCP connections closed because the peer sent invalid data or timed out.
    streams_refused,
    /// TCP connections closed to make room for newer ones.
    streams_displaced,
    /// Probes that were answered only over TCP, which suggests UDP packet loss or a firewall.
    probes_answered_by_stream,
    /// Probes that received no answer.
    probes_failed,
    /// Failed probes that made this node suspect a member.
    accusations,
    /// Suspicions raised by this node that the suspected member refuted.
    false_alarms,
    /// Times this node refuted a suspicion about itself.
    refutations,
    /// Pings received that were meant for a node that previously had this address.
    pings_misaddressed,
    /// Pings from non-members that were not answered because of the rate limit.
    stranger_replies_withheld,
    /// Member records rejected because they had an unusable address or an implausible number.
    records_unusable,
    /// Exchanges of the full member table with a peer.
    syncs,
    /// Current number of members that this node suspects.
    suspects,
    /// Current number of membership updates waiting to be gossiped.
    updates_queued,
    /// Smoothed round-trip time to other members, in microseconds; 0 until the first measurement.
    round_trip_us,
    /// Current local health score, from 0 (healthy) to 8 (this node is slow or hard to reach).
    health_score,
    /// 1 while no member answers this node, otherwise 0.
    isolated,
    /// Current number of live nodes with which this node shares only the store.
    nodes_unlinked,
    /// Messages for subscribers that this node dropped because a peer was behind or a queue was full.
    live_messages_dropped,
    /// Messages that subscribers on this node are known to have missed, counted for each subscriber.
    live_messages_missed,
    /// Gaps reported to subscribers on this node, including those of unknown size.
    live_gaps,
    /// Subscriptions and published messages that this node refused for lack of room.
    live_refusals,
}

impl Metrics {
    /// Locks the activity tables of jobs. Only flows' steps write to them from outside the `work`
    /// arbiter.
    pub fn jobs(&self) -> MutexGuard<'_, JobActivity> {
        self.jobs.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Locks the statistics of the attempts that have finished since the node last published its
    /// report.
    pub fn attempts(&self) -> MutexGuard<'_, RecentAttempts> {
        self.attempts.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Locks the per-handler statistics that have not been added to the history yet.
    pub fn history(&self) -> MutexGuard<'_, HandlerTable<Figures>> {
        self.history.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Locks the list of interrupted jobs that are not in the history yet. A job is interrupted if
    /// its attempt was aborted when a lease ended.
    pub fn interrupted(&self) -> MutexGuard<'_, Vec<JobId>> {
        self.interrupted.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Appends `jobs` to [`interrupted`](Self::interrupted), dropping any that exceed its limit.
    pub fn add_interrupted<'a>(&self, jobs: impl Iterator<Item = &'a JobId>) {
        let mut all = self.interrupted();
        all.extend(jobs);
        all.truncate(INTERRUPTED_MAX);
    }

    /// Locks the send time of the first unanswered lease renewal since the last successful renewal.
    pub fn unanswered(&self) -> MutexGuard<'_, Option<std::time::Instant>> {
        self.unanswered.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Locks the activity tables of the failure detector.
    pub fn gossip(&self) -> MutexGuard<'_, GossipActivity> {
        self.gossip.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns a copy of the job and gossip tables. They are locked one after the other.
    pub fn activity(&self) -> Activity {
        let jobs = self.jobs().clone();
        Activity { jobs, gossip: self.gossip().clone() }
    }

    fn ledger(&self) -> MutexGuard<'_, Ledger<Tenant>> {
        self.tenants.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records, by tenant, how long each starting job waited in the deque.
    pub fn record_queue_times(&self, jobs: Vec<(Tenant, Duration)>) {
        let mut ledger = self.ledger();
        for (tenant, queued) in jobs {
            ledger.add(&tenant, &Usage { queued, queued_max: queued, ..Usage::default() });
        }
    }

    /// Records that the store has just answered `operations`. Each is given by its tenant and the
    /// time at which it was issued. Consecutive operations of one tenant share the lookup of its row.
    pub fn record_store_waits<'a>(
        &self,
        operations: impl IntoIterator<Item = (&'a Tenant, Instant)>,
    ) {
        let mut operations = operations.into_iter().peekable();
        if operations.peek().is_none() {
            return;
        }
        let tenants = &mut self.jobs().tenants;
        let mut pending = self.store_pending.lock().unwrap_or_else(PoisonError::into_inner);
        // The clock is read under the lock, so that the waits of all threads end in order.
        let now = Clock.now();
        while let Some(&(tenant, _)) = operations.peek() {
            let label = tenants.label(tenant.as_str());
            let (row, mut oldest) = (tenants.row(label), now);
            while let Some((_, since)) = operations.next_if(|(next, _)| *next == tenant) {
                row.store_waits.observe(now.saturating_since(since));
                oldest = oldest.min(since);
            }
            row.store_pending += pending.row(label).add(oldest, now);
        }
    }

    /// Adds `usage` to the totals of `tenant`.
    pub fn record_usage(&self, tenant: &Tenant, usage: &Usage) {
        self.ledger().add(tenant, usage);
    }
}

/// A lock-free counter or gauge.
#[derive(Debug, Default)]
pub struct Counter(AtomicU64);

impl Counter {
    /// Adds one.
    pub fn increment(&self) {
        self.add(1);
    }

    /// Adds `n`.
    pub fn add(&self, n: usize) {
        self.0.fetch_add(n as u64, Ordering::Relaxed);
    }

    /// Sets the value of a gauge.
    pub fn set(&self, n: u64) {
        self.0.store(n, Ordering::Relaxed);
    }

    /// Raises the value to at least `n`.
    pub fn raise(&self, n: usize) {
        self.0.fetch_max(n as u64, Ordering::Relaxed);
    }

    /// Returns the current value.
    pub fn value(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}
