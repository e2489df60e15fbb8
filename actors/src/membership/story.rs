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

/// Lines in [`WINDOW`]: the joining of a mesh of hundreds is told whole, a storm is not.
const LINES_MAX: u32 = 500;
const WINDOW: Duration = Duration::from_secs(10);
/// Members whose past is kept besides those in the table.
const GONE_MAX: usize = 256;

/// Logs membership changes.
#[derive(Debug)]
pub(super) struct Story {
    past: HashMap<NodeId, Past>,
    /// From this many on those that are in no table any more are forgotten.
    past_max: usize,
    lines: Throttle,
}

impl Default for Story {
    fn default() -> Self {
        Self { past: HashMap::new(), past_max: 0, lines: Throttle::with_burst(WINDOW, LINES_MAX) }
    }
}

/// What is remembered of a member.
#[derive(Debug, Default)]
struct Past {
    /// Where it was last, and in which generation, for when it comes back; `None` while it has not joined.
    last: Option<(SocketAddr, Generation)>,
    /// When it said something to this node.
    heard: Option<Instant>,
}

impl Story {
    /// A node has said something.
    pub(super) fn hear(&mut self, now: Instant, from: &NodeId) {
        if let Some(past) = self.past.get_mut(from) {
            past.heard = Some(now);
        }
    }

    /// Logs an event of `members`.
    pub(super) fn tell(&mut self, now: Instant, members: &Members, event: &MembershipEvent) {
        let MembershipEvent { change, member, .. } = event;
        let (me, id) = (&members.me().id, &member.id);
        if id == me {
            match change {
                Change::Isolated => tracing::warn!(
                    runbook = "docs/RUNBOOK.md#cannot-join",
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
        self.forget(members);
        let has_room = self.has_room(now);
        let past = self.past.entry(id.clone()).or_default();
        let before = match change {
            Change::Left => past.last.take(),
            _ => past.last.replace((member.gossip, member.generation)),
        };
        let silent_for = past.heard.map(|heard| debug(now.saturating_since(heard)));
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

    /// Forgets those of whom the table has no record any more, once they are many.
    fn forget(&mut self, members: &Members) {
        if self.past.len() >= self.past_max {
            let known: HashSet<&NodeId> = members.table().map(|member| &member.id).collect();
            self.past.retain(|id, _| known.contains(id));
            self.past_max = 2 * self.past.len() + GONE_MAX;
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
