//! The state of a simulated node's durable actors and their callers.

use std::collections::BTreeMap;

use super::actor_shard::SimActorShard;
use crate::durable::Host;
use crate::job::JobSpec;
use crate::machine::Machine;
use crate::time::Instant;

/// The durable actors of a node.
#[derive(Debug)]
pub struct Actors {
    pub(super) host: Host,
    pub(super) shard: SimActorShard,
    pub(super) callers: BTreeMap<u64, JobSpec>,
    pub(super) last_caller: u64,
    pub(super) is_flush_sent: bool,
    pub(super) is_draining: bool,
    pub(super) overdue: u32,
    /// The number of times that the actor host's timer has fired.
    pub timeouts: u64,
}

impl Actors {
    /// Returns `true` if every caller has its reply, no turn is left, and any drain has ended.
    pub fn is_idle(&self) -> bool {
        self.host.is_idle()
            && self.callers.is_empty()
            && !self.is_draining
            && self.running().next().is_none()
    }

    /// Returns the messages whose handlers are running.
    pub(in crate::sim) fn running(&self) -> impl Iterator<Item = &JobSpec> {
        self.shard.running()
    }

    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        self.host.poll_timeout().into_iter().chain(self.shard.poll_timeout()).min()
    }
}
