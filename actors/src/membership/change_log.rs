//! Logs each membership change once, with a rate limit.

use std::collections::{HashMap, HashSet};
use std::net::SocketAddr;
use std::time::Duration;

use meshwork_protocol::id::{Generation, NodeId};
use meshwork_protocol::membership::members::Members;
use meshwork_protocol::membership::{Change, MembershipEvent};
use meshwork_protocol::time::Instant;
use tracing::field::debug;

use crate::runtime::throttle::Throttle;

/// The maximum number of log lines per [`WINDOW`]. This suffices for joining a mesh of hundreds of
/// nodes, but truncates a storm of changes.
const LINES_MAX: u32 = 500;
const WINDOW: Duration = Duration::from_secs(10);
/// The number of extra entries that `histories` may hold for members that are no longer in the
/// member table.
const GONE_MAX: usize = 256;

/// Logs membership changes.
#[derive(Debug)]
pub(super) struct MembershipLog {
    histories: HashMap<NodeId, MemberHistory>,
    /// When `histories` reaches this length, members that are no longer in the member table are
    /// removed from it.
    prune_threshold: usize,
    lines: Throttle,
}

impl Default for MembershipLog {
    fn default() -> Self {
        Self {
            histories: HashMap::new(),
            prune_threshold: 0,
            lines: Throttle::with_burst(WINDOW, LINES_MAX),
        }
    }
}

/// Facts about a member's past, which are included in the log lines about that member.
#[derive(Debug, Default)]
struct MemberHistory {
    /// The member's last address and generation, used to recognize a rejoin. `None` until it joins.
    last: Option<(SocketAddr, Generation)>,
    /// When this node last received a message from the member.
    last_contact: Option<Instant>,
}

impl MembershipLog {
    /// Records that a message from `from` has arrived.
    pub(super) fn record_contact(&mut self, now: Instant, from: &NodeId) {
        if let Some(past) = self.histories.get_mut(from) {
            past.last_contact = Some(now);
        }
    }

    /// Logs a membership event that the `members` state machine has emitted.
    pub(super) fn log(&mut self, now: Instant, members: &Members, event: &MembershipEvent) {
        let MembershipEvent { change, member, .. } = event;
        let (me, id) = (&members.me().id, &member.id);
        if id == me {
            match change {
                Change::Isolated => tracing::warn!(
                    runbook = "docs/runbook/nodes.md#cannot-join",
                    "this node is isolated: no member answers its probes; it keeps trying to \
                     reach them",
                ),
                Change::Reconnected => tracing::info!(
                    "this node is no longer isolated: members answer its probes again"
                ),
                _ => {}
            }
            return;
        }
        self.prune(members);
        let has_room = self.has_room(now);
        let past = self.histories.entry(id.clone()).or_default();
        let before = match change {
            Change::Left => past.last.take(),
            _ => past.last.replace((member.gossip, member.generation)),
        };
        let silent_for = past.last_contact.map(|heard| debug(now.saturating_since(heard)));
        let accusers: Vec<&str> = member.accusers.iter().map(NodeId::as_str).collect();
        let by = accusers.join(", ");
        if !has_room {
            return;
        }
        let (generation, gossip) = (member.generation, member.gossip);
        match (change, before) {
            (Change::Joined, None) => {
                tracing::info!(member = %id, %generation, %gossip, "member joined");
            }
            (Change::Updated, Some(before)) if before == (gossip, generation) => {
                tracing::info!(member = %id, tags = %member.tags, "member changed its tags");
            }
            (Change::Joined | Change::Updated, Some((before, _))) => {
                tracing::info!(member = %id, %generation, %gossip, %before, "member rejoined");
            }
            (Change::Suspected, _) => {
                tracing::info!(member = %id, %by, silent_for, "member is suspected of failure");
            }
            (Change::Recovered, _) => {
                tracing::info!(member = %id, "member refuted the suspicion and is alive");
            }
            (Change::Died, _) => {
                tracing::info!(member = %id, %generation, silent_for, "member declared dead");
            }
            (Change::Left, _) => tracing::info!(member = %id, %generation, "member left"),
            _ => tracing::info!(member = %id, change = change.name(), "member changed"),
        }
    }

    /// Drops the histories of members that are no longer in the member table, if the number of
    /// histories has reached `prune_threshold`.
    fn prune(&mut self, members: &Members) {
        if self.histories.len() >= self.prune_threshold {
            let known: HashSet<&NodeId> = members.table().map(|member| &member.id).collect();
            self.histories.retain(|id, _| known.contains(id));
            self.prune_threshold = 2 * self.histories.len() + GONE_MAX;
        }
    }

    fn has_room(&self, now: Instant) -> bool {
        let Some(changes) = self.lines.admit(now) else { return false };
        if changes > 0 {
            tracing::info!(
                changes,
                "membership changed too often to log every change; the `changes` field counts \
                 those that were omitted"
            );
        }
        true
    }
}
