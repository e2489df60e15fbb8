//! Tracks the indirect probes that this node sends on behalf of other members.

use std::net::SocketAddr;
use std::time::Duration;

use indexmap::IndexMap;

use crate::id::NodeId;
use crate::membership::bounds::RELAYS_MAX;
use crate::time::Instant;

/// The member that asked for an indirect probe.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Requester {
    pub(super) id: NodeId,
    pub(super) addr: SocketAddr,
    /// The sequence number of the request, which every reply repeats.
    pub(super) seq: u32,
}

/// The indirect probes in flight, by ping sequence number.
#[derive(Debug, Default)]
pub(super) struct IndirectProbes {
    by_seq: IndexMap<u32, IndirectProbe>,
}

#[derive(Debug)]
struct IndirectProbe {
    asker: Requester,
    target: NodeId,
    /// When to send a nack to the requester, or `None` once it was sent.
    nack_at: Option<Instant>,
    ends: Instant,
}

impl IndirectProbes {
    /// Records that ping `seq` is sent to `target` on behalf of `asker`. Returns `false` if too
    /// many are in flight.
    ///
    /// The nack must arrive before the requester's probe times out, which takes half a `period`.
    /// The nack is therefore sent after a fifth of a period, leaving time for the request and the
    /// nack to cross the network.
    ///
    /// An ack that arrives after the nack is still forwarded until the indirect probe expires. The
    /// indirect probe lasts for one period or twice `reply_timeout` (the target's round-trip
    /// timeout), whichever is longer.
    pub(super) fn begin(
        &mut self,
        now: Instant,
        [period, reply_timeout]: [Duration; 2],
        seq: u32,
        target: NodeId,
        asker: Requester,
    ) -> bool {
        if self.by_seq.len() >= RELAYS_MAX {
            return false;
        }
        let nack_at = Some(now + period / 5);
        let ends = now + period.max(2 * reply_timeout);
        self.by_seq.insert(seq, IndirectProbe { asker, target, nack_at, ends });
        true
    }

    /// Completes the probe that `by` answered, and returns its requester.
    pub(super) fn answered(&mut self, seq: u32, by: &NodeId) -> Option<Requester> {
        self.by_seq.get(&seq).filter(|relay| relay.target == *by)?;
        self.by_seq.swap_remove(&seq).map(|relay| relay.asker)
    }

    /// Removes expired probes, and returns the requesters whose nack is due.
    pub(super) fn take_due_nacks(&mut self, now: Instant) -> Vec<Requester> {
        let mut due = Vec::new();
        self.by_seq.retain(|_, relay| {
            if relay.nack_at.is_some_and(|at| at <= now) {
                relay.nack_at = None;
                due.push(relay.asker.clone());
            }
            relay.ends > now
        });
        due
    }

    pub(super) fn next_at(&self) -> Option<Instant> {
        self.by_seq.values().map(|relay| relay.nack_at.unwrap_or(relay.ends)).min()
    }

    pub(super) fn clear(&mut self) {
        self.by_seq.clear();
    }

    pub(super) fn len(&self) -> usize {
        self.by_seq.len()
    }
}
