//! Tracks the probes in flight.
//!
//! One probe starts in each protocol period. Its timeout depends on the target: one period on a
//! fast link and several on a slow one, so a round trip may take longer than a period.

use std::collections::VecDeque;
use std::time::Duration;

use indexmap::IndexMap;

use crate::bounds::CONNECT_TIMEOUT;
use crate::id::{Incarnation, NodeId};
use crate::member::{GenerationAt, Member};
use crate::time::Instant;
use crate::wire::datagram::Sender;

/// The maximum number of probes in flight.
///
/// With round trips of up to [`CONNECT_TIMEOUT`], a probe lasts at most 30 protocol periods of the
/// default length. With shorter periods, this maximum can be reached. Further pings are then still
/// sent, but cannot make their target a suspect.
const PROBES_MAX: usize = 32;

/// The number of pings remembered, so that late acks still yield round-trip times.
const PINGS_MAX: usize = 2 * PROBES_MAX;

/// A probe that has not been answered yet.
#[derive(Clone, Debug)]
pub(super) struct PendingProbe {
    pub(super) target: NodeId,
    pub(super) process: GenerationAt,
    pub(super) incarnation: Incarnation,
    pub(super) began: Instant,
    /// When to start the indirect probes, or `None` once they have started.
    pub(super) indirect_at: Option<Instant>,
    /// When the probe times out.
    pub(super) ends: Instant,
    pub(super) stream: Option<u64>,
    pub(super) helpers: usize,
    pub(super) nacks: usize,
    /// Whether the TCP ping has failed.
    is_stream_failed: bool,
}

impl PendingProbe {
    /// Fails the probe early if every indirect prober has sent a nack and the TCP ping has failed.
    pub(super) fn end_if_decided(&mut self, now: Instant) {
        if self.helpers > 0 && self.nacks == self.helpers && self.is_stream_failed {
            self.ends = self.ends.min(now);
        }
    }
}

/// The probes in flight, by ping sequence number.
#[derive(Debug, Default)]
pub(super) struct Probes {
    by_seq: IndexMap<u32, PendingProbe>,
    latest: u32,
    pings: VecDeque<(u32, NodeId, Instant)>,
}

impl Probes {
    /// Records a ping to `target`.
    ///
    /// The direct ping times out after half a `period`, or after the round-trip timeout `reply_timeout`
    /// if that is longer. Indirect probes then get the rest of the period, and at least twice
    /// `reply_timeout`.
    pub(super) fn begin(
        &mut self,
        now: Instant,
        seq: u32,
        target: &Member,
        period: Duration,
        reply_timeout: Duration,
    ) {
        if self.pings.len() == PINGS_MAX {
            self.pings.pop_front();
        }
        self.pings.push_back((seq, target.id.clone(), now));
        if self.by_seq.len() == PROBES_MAX {
            return;
        }
        let direct = reply_timeout.max(period / 2);
        let probe = PendingProbe {
            target: target.id.clone(),
            process: target.generation_at(),
            incarnation: target.incarnation,
            began: now,
            indirect_at: Some(now + direct),
            ends: now + period.max(direct + 2 * reply_timeout),
            stream: None,
            helpers: 0,
            nacks: 0,
            is_stream_failed: false,
        };
        self.latest = seq;
        self.by_seq.insert(seq, probe);
    }

    /// Returns the latest probe, if it is still in flight.
    pub(super) fn latest(&self) -> Option<(u32, &NodeId)> {
        self.by_seq.get(&self.latest).map(|probe| (self.latest, &probe.target))
    }

    /// Returns how long `by` took to answer ping `seq`, even if the probe has timed out.
    ///
    /// Times above the connect timeout are ignored. They indicate a stall rather than distance, and
    /// would delay detecting the member's death by minutes.
    pub(super) fn round_trip(&mut self, now: Instant, seq: u32, by: &NodeId) -> Option<Duration> {
        let at = self.pings.iter().position(|(known, target, _)| (*known, target) == (seq, by))?;
        let (_, _, sent) = self.pings.remove(at)?;
        Some(now.saturating_since(sent)).filter(|took| *took <= CONNECT_TIMEOUT)
    }

    /// Completes probe `seq` if the reply is from the probe's target. Returns `true` if the probe
    /// was completed.
    ///
    /// A reply from an older generation is ignored. A reply from a newer one is accepted, because
    /// that generation's record supersedes the probed one.
    pub(super) fn answered(&mut self, seq: u32, by: &Sender) -> bool {
        let is_answer = self.by_seq.get(&seq).is_some_and(|probe| {
            probe.target == by.node && probe.process.generation <= by.generation
        });
        is_answer && self.by_seq.swap_remove(&seq).is_some()
    }

    /// Returns the sequence number of the probe that the TCP ping `id` belongs to.
    pub(super) fn of_stream(&self, id: u64) -> Option<u32> {
        self.by_seq.iter().find(|(_, probe)| probe.stream == Some(id)).map(|(seq, _)| *seq)
    }

    /// Records that the TCP ping `id` has failed.
    pub(super) fn stream_failed(&mut self, now: Instant, id: u64) {
        if let Some(probe) = self.of_stream(id).and_then(|seq| self.by_seq.get_mut(&seq)) {
            probe.is_stream_failed = true;
            probe.end_if_decided(now);
        }
    }

    pub(super) fn get_mut(&mut self, seq: u32) -> Option<&mut PendingProbe> {
        self.by_seq.get_mut(&seq)
    }

    /// Returns a probe whose indirect phase is due, and marks that phase as started.
    pub(super) fn take_indirect(&mut self, now: Instant) -> Option<(u32, PendingProbe)> {
        let is_due = |probe: &PendingProbe| probe.indirect_at.is_some_and(|at| at <= now);
        let (seq, probe) = self.by_seq.iter_mut().find(|(_, probe)| is_due(probe))?;
        probe.indirect_at = None;
        Some((*seq, probe.clone()))
    }

    /// Removes and returns a probe that has timed out.
    pub(super) fn take_failed(&mut self, now: Instant) -> Option<PendingProbe> {
        let seq = *self.by_seq.iter().find(|(_, probe)| probe.ends <= now)?.0;
        self.by_seq.swap_remove(&seq)
    }

    pub(super) fn next_at(&self) -> Option<Instant> {
        self.by_seq.values().map(|probe| probe.indirect_at.unwrap_or(probe.ends)).min()
    }

    /// Cancels the probes of `id`, except those that target the same process and incarnation as the
    /// record `but`.
    pub(super) fn forget(&mut self, id: &NodeId, but: Option<&Member>) {
        let is_of = |probe: &PendingProbe, member: &Member| {
            (probe.process, probe.incarnation) == (member.generation_at(), member.incarnation)
        };
        self.by_seq
            .retain(|_, probe| probe.target != *id || but.is_some_and(|but| is_of(probe, but)));
    }

    /// Discards all probes and pings, so that they lead to no verdict or measurement.
    pub(super) fn clear(&mut self) {
        self.by_seq.clear();
        self.pings.clear();
    }
}
