//! Tracks the probes in flight.
//!
//! One probe starts in each protocol period. Its timeout depends on the target: one period on a
//! fast link and several on a slow one, so a round trip may take longer than a period.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use crate::id::{Incarnation, NodeId};
use crate::limits::CONNECT_TIMEOUT;
use crate::member::{GenerationAt, Member};
use crate::time::Instant;
use crate::wire::datagram::Sender;

/// Probes that may be in flight: with round trips of up to [`CONNECT_TIMEOUT`] one lasts for 30 default periods at
/// most. Over shorter periods, a ping beyond these is sent, and proves nothing.
const PROBES_MAX: usize = 32;

/// Pings that are remembered, so that late answers tell how far a member is.
const PINGS_MAX: usize = 2 * PROBES_MAX;

/// A member that was pinged, and has not answered.
#[derive(Clone, Debug)]
pub(super) struct Probe {
    pub(super) target: NodeId,
    pub(super) process: GenerationAt,
    pub(super) incarnation: Incarnation,
    pub(super) began: Instant,
    /// When others are asked; `None` once they were.
    pub(super) indirect_at: Option<Instant>,
    /// When it is given up.
    pub(super) ends: Instant,
    pub(super) stream: Option<u64>,
    pub(super) helpers: usize,
    pub(super) nacks: usize,
    /// Whether it refused a stream, or took none.
    is_stream_failed: bool,
}

impl Probe {
    /// It need not last until its time is over once all that were asked have no answer, and a stream has found none.
    pub(super) fn end_if_decided(&mut self, now: Instant) {
        if self.helpers > 0 && self.nacks == self.helpers && self.is_stream_failed {
            self.ends = self.ends.min(now);
        }
    }
}

/// All that are in flight, by the numbers of their pings.
#[derive(Debug, Default)]
pub(super) struct Probes {
    by_seq: BTreeMap<u32, Probe>,
    latest: u32,
    pings: VecDeque<(u32, NodeId, Instant)>,
}

impl Probes {
    /// Notes that `target` is pinged. It has half a `period` to answer, or the time that `answers` take, if that is
    /// more; then by others as long again, or twice that time.
    pub(super) fn begin(
        &mut self,
        now: Instant,
        seq: u32,
        target: &Member,
        period: Duration,
        answers: Duration,
    ) {
        if self.pings.len() == PINGS_MAX {
            self.pings.pop_front();
        }
        self.pings.push_back((seq, target.id.clone(), now));
        if self.by_seq.len() == PROBES_MAX {
            return;
        }
        let direct = answers.max(period / 2);
        let probe = Probe {
            target: target.id.clone(),
            process: target.generation_at(),
            incarnation: target.incarnation,
            began: now,
            indirect_at: Some(now + direct),
            ends: now + period.max(direct + 2 * answers),
            stream: None,
            helpers: 0,
            nacks: 0,
            is_stream_failed: false,
        };
        self.latest = seq;
        self.by_seq.insert(seq, probe);
    }

    /// The last one that began, if it is in flight.
    pub(super) fn latest(&self) -> Option<(u32, &NodeId)> {
        self.by_seq.get(&self.latest).map(|probe| (self.latest, &probe.target))
    }

    /// How long `by` took to answer this ping, also if it was given up. What took longer than a connection may is left
    /// out: `by` is not far, but stood still, and if that counted, its death would be noticed minutes late.
    pub(super) fn round_trip(&mut self, now: Instant, seq: u32, by: &NodeId) -> Option<Duration> {
        let at = self.pings.iter().position(|(known, target, _)| (*known, target) == (seq, by))?;
        let (_, _, sent) = self.pings.remove(at)?;
        Some(now.saturating_since(sent)).filter(|took| *took <= CONNECT_TIMEOUT)
    }

    /// An answer ends the probe if it comes from the probed id. An older generation than the probed one
    /// proves nothing; a newer one means that the probed generation is over, which its own record tells.
    pub(super) fn answered(&mut self, seq: u32, by: &Sender) -> bool {
        let is_answer = self.by_seq.get(&seq).is_some_and(|probe| {
            probe.target == by.node && probe.process.generation <= by.generation
        });
        is_answer && self.by_seq.remove(&seq).is_some()
    }

    /// The probe that this stream was opened for.
    pub(super) fn of_stream(&self, id: u64) -> Option<u32> {
        self.by_seq.iter().find(|(_, probe)| probe.stream == Some(id)).map(|(seq, _)| *seq)
    }

    /// Nobody answered on this stream.
    pub(super) fn stream_failed(&mut self, now: Instant, id: u64) {
        if let Some(probe) = self.of_stream(id).and_then(|seq| self.by_seq.get_mut(&seq)) {
            probe.is_stream_failed = true;
            probe.end_if_decided(now);
        }
    }

    pub(super) fn get_mut(&mut self, seq: u32) -> Option<&mut Probe> {
        self.by_seq.get_mut(&seq)
    }

    /// A probe that others are to help with by now.
    pub(super) fn take_indirect(&mut self, now: Instant) -> Option<(u32, Probe)> {
        let is_due = |probe: &Probe| probe.indirect_at.is_some_and(|at| at <= now);
        let (seq, probe) = self.by_seq.iter_mut().find(|(_, probe)| is_due(probe))?;
        probe.indirect_at = None;
        Some((*seq, probe.clone()))
    }

    /// A probe that is to be given up by now.
    pub(super) fn take_failed(&mut self, now: Instant) -> Option<Probe> {
        let seq = *self.by_seq.iter().find(|(_, probe)| probe.ends <= now)?.0;
        self.by_seq.remove(&seq)
    }

    pub(super) fn next_at(&self) -> Option<Instant> {
        self.by_seq.values().map(|probe| probe.indirect_at.unwrap_or(probe.ends)).min()
    }

    /// Gives up those of `id`, but for one of this very record.
    pub(super) fn forget(&mut self, id: &NodeId, but: Option<&Member>) {
        let is_of = |probe: &Probe, member: &Member| {
            (probe.process, probe.incarnation) == (member.generation_at(), member.incarnation)
        };
        self.by_seq
            .retain(|_, probe| probe.target != *id || but.is_some_and(|but| is_of(probe, but)));
    }

    /// Nothing that was sent so far proves anything.
    pub(super) fn clear(&mut self) {
        self.by_seq.clear();
        self.pings.clear();
    }
}
