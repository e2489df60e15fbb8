//! The methods of [`Mesh`] that report the node's load, metrics and health.

use meshwork_actors::jobs::messages::ReadDepths;
use meshwork_actors::runtime::clock::Clock;
use meshwork_actors::runtime::metrics::MetricsSnapshot;
use meshwork_protocol::activity::ByName;
use meshwork_protocol::member::load::Load;
use meshwork_protocol::membership::LocalHealth;

use super::mesh::{Inner, Mesh};
use crate::monitoring::HealthReport;
use crate::monitoring::sample::Sample;
use crate::node::handle::health;
use crate::wiring::record::WiringRecord;

impl Mesh {
    /// Returns this node's current load.
    pub fn load(&self) -> Load {
        self.0.wired.load.load()
    }

    /// Returns a snapshot of this node's counters.
    pub fn metrics(&self) -> MetricsSnapshot {
        self.0.wired.metrics.snapshot()
    }

    /// Returns a snapshot of all of this node's metrics.
    ///
    /// This sends no actor message, so it also works when the node is stalled.
    pub fn sample(&self) -> Sample {
        Sample {
            node: self.id().clone(),
            started_us: self.0.started.as_micros(),
            taken_us: Clock.now().as_micros(),
            members: self.members().present().count(),
            load: self.load(),
            counters: self.metrics(),
            activity: self.0.wired.metrics.activity(),
        }
    }

    /// Returns the number of jobs in this node's deque (its local run queue) for each tenant.
    ///
    /// As in a [`Sample`], at most 64 tenants are listed by name, and the rest are combined under
    /// `other`. The result is empty if the node has stopped.
    #[doc(alias = "queue_depth")]
    pub async fn depths(&self) -> ByName<u64> {
        let tenants = self.0.wired.deque.send(ReadDepths).await.unwrap_or_default();
        let (activity, mut depths) = (self.0.wired.metrics.jobs(), ByName::default());
        for (tenant, jobs) in &tenants {
            *depths.row(activity.tenants.label(tenant.as_str())) += *jobs as u64;
        }
        depths
    }

    /// Returns the failure detector's assessment of this node: whether it is slow, and whether it
    /// is isolated from all other members.
    pub fn health(&self) -> LocalHealth {
        let metrics = &self.0.wired.metrics;
        let score = u32::try_from(metrics.health_score.value()).unwrap_or(u32::MAX);
        LocalHealth::new(score, metrics.isolated.value() > 0)
    }

    /// Checks that the node's threads are responsive, for use as a liveness probe.
    ///
    /// The check passes if the `control` and `work` threads and at least one handler thread respond
    /// within 2 s. Restart a node that fails it repeatedly. The store is not checked, because
    /// restarting the node cannot fix a database outage.
    pub async fn liveness(&self) -> HealthReport {
        health::liveness(&self.0.arbiters, &self.0.shutdown).await
    }

    /// Checks whether the node should receive work, for use as a readiness probe.
    ///
    /// The node is ready if all of these conditions hold:
    ///
    /// - Its store responds within 2 s, and its lease is valid.
    /// - It is not shutting down, and the thread that accepts jobs responds within 2 s.
    ///
    /// A node that reaches no other node is ready, because it works through the store. The report
    /// describes its links.
    pub async fn readiness(&self) -> HealthReport {
        let mut seeding = self.0.wired.seeding.borrow().clone();
        seeding.joining.joined |= self.members().members.len() > 1;
        let has_unlinked = !self.0.identity.links().is_complete();
        let mesh =
            health::membership(self.health().is_isolated, has_unlinked, &seeding, self.0.seeds);
        let Inner { store, identity, arbiters, shutdown, .. } = &*self.0;
        health::readiness(mesh, store, identity, &arbiters[1].1, shutdown).await
    }

    /// Returns a description of the node's actors and of the messages that they send to each other.
    #[doc(hidden)]
    pub fn wiring(&self) -> &WiringRecord {
        &self.0.wired.record
    }
}
