//! What the actors of a node count: counters, all lock-free, and tables, of which the failure detector has its own.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use meshwork_protocol::activity::{Activity, GossipActivity, JobActivity};
use meshwork_protocol::fair::{Ledger, Usage};
use meshwork_protocol::id::Tenant;
use serde::{Deserialize, Serialize};

use super::tenant_metrics::TenantMetrics;

macro_rules! counters {
    ($($(#[doc = $doc:literal])* $name:ident),* $(,)?) => {
        /// The counters of a node, written by its actors.
        #[derive(Debug, Default)]
        pub struct Metrics {
            $($(#[doc = $doc])* pub $name: Counter,)*
            /// What each tenant uses.
            pub tenants: Arc<Mutex<Ledger<Tenant>>>,
            jobs: Mutex<JobActivity>,
            gossip: Mutex<GossipActivity>,
        }

        /// The counters as they were at one moment; each is read atomically.
        #[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
        #[non_exhaustive]
        pub struct MetricsSnapshot {
            $($(#[doc = $doc])* pub $name: u64,)*
            /// What tenants used, who used most first: 64 by name, and the others together. To a tenth of a
            /// second.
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
            /// What each of the [`rows`](Self::rows) means.
            pub const HELP: &[&str] = &[$(concat!($($doc),*).trim_ascii(),)*];

            /// Names and values of the counters, in order of declaration.
            pub fn rows(&self) -> Vec<(&'static str, u64)> {
                vec![$((stringify!($name), self.$name),)*]
            }
        }
    };
}

counters! {
    /// Claims that brought at least one job from the store.
    prefetch_count,
    /// Jobs that came with them.
    prefetch_jobs,
    /// Jobs popped from the deque to run here.
    local_pops,
    /// Steal requests sent.
    steals_initiated,
    /// Steal requests that brought at least one job.
    steals_succeeded,
    /// Jobs that came with them.
    jobs_stolen_in,
    /// Steal requests that got no answer: no connection, a failed handshake, a time-out.
    steals_failed,
    /// Jobs that thieves transferred from here.
    jobs_stolen_out,
    /// Hash rings computed after a change of membership.
    ring_recalculations,
    /// Attempts started here.
    jobs_started,
    /// Jobs that succeeded here.
    jobs_succeeded,
    /// Jobs that failed for good here.
    jobs_failed,
    /// Attempts that failed here and are to be repeated.
    jobs_retried,
    /// Jobs refused here because those of their tenant waited for too long.
    jobs_shed,
    /// Jobs of dead nodes that this node requeued.
    jobs_requeued,
    /// Handlers whose jobs wait because no node runs them, now.
    handlers_unserved,
    /// Leases of dead nodes that this node reaped.
    leases_reaped,
    /// Leases that this node lost.
    leases_lost,
    /// Datagrams sent.
    datagrams_sent,
    /// Datagrams received that were this mesh's.
    datagrams_received,
    /// Datagrams dropped because they were not meshwork's, of another version of it, or malformed.
    datagrams_foreign,
    /// Datagrams dropped because they were of another mesh.
    datagrams_of_other_mesh,
    /// Datagrams dropped because they had a key that this node lacks, or none where one is required.
    datagrams_wrong_key,
    /// Datagrams dropped because their seal did not hold: forged, damaged, or for another node.
    datagrams_unauthentic,
    /// Sealed datagrams dropped because they had come before, or were for an earlier process of this node.
    datagrams_replayed,
    /// Datagrams received that were not sent as this node sends: with another of its keys, or in the clear. While it
    /// grows, some node is at another stage of a rotation.
    datagrams_other_stage,
    /// Datagrams dropped because their sender had sent too many.
    datagrams_over_rate,
    /// Datagrams dropped because this node, or the network under it, could not keep up.
    datagrams_dropped,
    /// Size of the largest datagram sent, in bytes.
    datagram_bytes_max,
    /// Bytes sent for gossip, in datagrams and in streams, without the headers of IP, UDP and TCP.
    gossip_bytes_sent,
    /// Streams closed because of what the peer sent, or did not send or take in time.
    streams_refused,
    /// Streams closed to make room for newer ones.
    streams_displaced,
    /// Probes that only a stream answered: datagrams are lost, or a firewall drops them.
    probes_answered_by_stream,
    /// Probes that nobody answered.
    probes_failed,
    /// Those of them that accused a member.
    accusations,
    /// Members that this node accused and that refuted it.
    false_alarms,
    /// Accusations of this node that it refuted.
    refutations,
    /// Pings that were meant for another node, which had this address before.
    pings_misaddressed,
    /// Pings of nodes that are no members, left unanswered because there were too many.
    stranger_replies_withheld,
    /// Records of members that nobody can have: no usable address, or a forged number.
    records_unusable,
    /// Exchanges of the member table.
    syncs,
    /// Members that are suspected here, now.
    suspects,
    /// Updates of members that are still to be told, now.
    updates_queued,
    /// The round trip to other members, smoothed, in microseconds; 0 before the first.
    round_trip_us,
    /// Signs that this node itself is slow or hard to reach, now: 0, well, to 8.
    health_score,
    /// 1 while nobody answers this node.
    isolated,
}

impl Metrics {
    /// The tables of the actors of jobs, which all run on the arbiter `work`.
    pub fn jobs(&self) -> MutexGuard<'_, JobActivity> {
        self.jobs.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The tables of the failure detector.
    pub fn gossip(&self) -> MutexGuard<'_, GossipActivity> {
        self.gossip.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A copy of both; they are not locked together.
    pub fn activity(&self) -> Activity {
        let jobs = self.jobs().clone();
        Activity { jobs, gossip: self.gossip().clone() }
    }

    fn ledger(&self) -> MutexGuard<'_, Ledger<Tenant>> {
        self.tenants.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A job of each of these tenants begins, after so long in the deque.
    pub fn queued(&self, jobs: Vec<(Tenant, Duration)>) {
        let mut ledger = self.ledger();
        for (tenant, queued) in jobs {
            ledger.add(&tenant, &Usage { queued, queued_max: queued, ..Usage::default() });
        }
    }

    /// A tenant has used more.
    pub fn used(&self, tenant: &Tenant, usage: &Usage) {
        self.ledger().add(tenant, usage);
    }
}

/// One counter.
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

    /// Sets it, where it says how much there is now.
    pub fn set(&self, n: u64) {
        self.0.store(n, Ordering::Relaxed);
    }

    /// Raises it to `n` if it is less.
    pub fn raise(&self, n: usize) {
        self.0.fetch_max(n as u64, Ordering::Relaxed);
    }

    /// Its value.
    pub fn value(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}
