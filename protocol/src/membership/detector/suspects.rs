//! The failure detector's handling of suspicions: which members it suspects, and when each
//! suspicion times out.

use std::time::Duration;

use super::composer::Piggyback;
use super::probes::Probe;
use super::{Detector, Effect};
use crate::member::MemberState;
use crate::membership::Verdict;
use crate::membership::suspicion::{self, Timing};
use crate::time::Instant;
use crate::wire::datagram::Body;

/// Periods of this node, as long as they are, that a suspicion lasts at least.
pub(super) const SUSPECT_PERIODS: u32 = 3;

/// Suspects that this node's own probes accused and that it goes on pinging, once a period each: a
/// suspicion must not stand because one datagram was lost.
const ACCUSED_MAX: usize = 8;

/// Members that are asked whether they hear this node, after each probe without a word of anybody.
const PINGED_AT_ONCE: usize = 3;

impl Detector {
    /// How long suspicions stand now. While this node does not trust itself, and asks less often, a suspect is asked
    /// some times all the same.
    pub(super) fn suspicion_timing(&self) -> Timing {
        let (period, members) = (self.config.protocol_period, self.members());
        let min = suspicion::timeout(self.config.suspicion_multiplier, members, period);
        let min = min.max(SUSPECT_PERIODS * self.own_period());
        let others = u32::try_from(members.saturating_sub(2)).unwrap_or(u32::MAX);
        Timing {
            min,
            max: suspicion::MAX_FACTOR * min,
            expected: if self.parts.confirmations {
                others.min(suspicion::CONFIRMATIONS)
            } else {
                0
            },
            pause: period / suspicion::starts_max(members),
            period,
        }
    }

    pub(super) fn end_suspicions(&mut self, now: Instant) {
        let timing = self.suspicion_timing();
        while let Some((id, suspicion)) = self.suspicions.pop_ended(now, &timing) {
            self.effects.push_back(Effect::Verdict(Verdict {
                id,
                generation: suspicion.generation,
                incarnation: suspicion.incarnation,
                state: MemberState::Dead,
            }));
        }
    }

    pub(super) fn end_probes(&mut self, now: Instant) {
        while let Some(probe) = self.probes.take_failed(now) {
            self.counters.probes_failed += 1;
            if self.parts.local_health {
                self.health.probe_failed(probe.helpers - probe.nacks);
            }
            if !self.testifies(now, &probe) {
                self.counters.accusations_withheld += 1;
                continue;
            }
            self.counters.accusations += 1;
            if self.accused.len() < ACCUSED_MAX {
                self.accused.insert(probe.target.clone());
            }
            self.effects.push_back(Effect::Verdict(Verdict {
                id: probe.target,
                generation: probe.process.generation,
                incarnation: probe.incarnation,
                state: MemberState::Suspect,
            }));
        }
    }

    /// Somebody has answered: it heard this node, and is heard.
    pub(super) fn note_contact(&mut self, now: Instant) {
        let Some(since) = self.isolation.answered(now) else { return };
        self.effects.push_back(Effect::Isolated(false));
        // What this node believes of them it has told nobody yet, them neither.
        self.suspicions.postpone(now.saturating_since(since));
        for suspect in self.peers.suspects().cloned().collect::<Vec<_>>() {
            self.composer.queue.push(suspect);
        }
        self.want_to_tell(now);
    }

    /// Whether a probe that failed says something of its target, and not of this node alone.
    fn testifies(&mut self, now: Instant, probe: &Probe) -> bool {
        if !self.isolation.is_silent_since(probe.began) || !self.parts.own_verdicts {
            return true;
        }
        if self.isolation.unanswered(now) {
            self.effects.push_back(Effect::Isolated(true));
        }
        // They may be dead, and others live.
        for (id, addr) in self.peers.choose(&mut self.rng, PINGED_AT_ONCE, Some(&probe.target)) {
            let seq = self.next_seq();
            let body = Body::Ping { seq, to: id.clone() };
            self.transmit(now, addr, &id, None, body, Piggyback::All);
        }
        // Where there is nobody else to ask, its silence is all that there is to go by.
        self.isolation.is_isolated() || probe.helpers == 0
    }

    /// A period as long as this node's health asks for. Who hears nobody is to know soon whether it is cut off, and when
    /// it is so no longer: it does not ask less often.
    pub(super) fn own_period(&self) -> Duration {
        let period = self.config.protocol_period;
        if self.isolation.is_doubtful() { period } else { self.health.stretched(period) }
    }
}
