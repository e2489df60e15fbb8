//! Numbers the frames between this hub and one peer, so that they are handled once and in order.
//!
//! A frame takes one of two *routes*: a direct link, or the store. Each route keeps its frames in
//! order. But frames on a new link can overtake those that are still in the store, and a new link
//! drops frames until both ends know each other. The receiver therefore acknowledges frames with
//! *receipts*, and the sender resends the frames that get none.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use indexmap::IndexMap;

use super::bounds::{TERM, TICK, WINDOW_BYTES};
use super::effect::{Effect, Effects};
use super::frame::{FrameReceipt, HubFrame, LivePayload, NumberedFrame};
use super::subject::Subject;
use crate::id::NodeId;
use crate::time::Instant;
use crate::wire::codec;

/// How long a receipt (an acknowledgement) is delayed so that an outgoing frame can carry it.
/// Between unlinked processes, sending a receipt separately costs two commits.
const RECEIPT_DELAY: Duration = Duration::from_secs(1);

/// How long a sender waits for a receipt before it resends frames, unless a loss is reported
/// sooner. The time covers [`RECEIPT_DELAY`] and a poll of the store at each end.
const RECEIPT_WAIT: Duration = Duration::from_secs(5);

/// The maximum size of each of two queues: the sent frames that have no receipt, and the received
/// frames that wait for an earlier frame. It is twice the flow-control window of all tenants, which
/// leaves room for `Subscribe` frames.
const QUEUE_BYTES: usize = 4 * WINDOW_BYTES as usize;

/// The maximum number of bytes that are resent at once, so that resending cannot swamp a slow
/// route.
const RESEND_BYTES: usize = 512 << 10;

/// The number of frame sequences that are tracked per peer. A restarted peer begins a new sequence,
/// but frames of its earlier sequences may still arrive.
const SEQUENCES_MAX: usize = 3;

#[derive(Debug, Default)]
struct Outgoing {
    next: u64,
    /// The sent frames without a receipt, each with the time after which it is no longer resent.
    unconfirmed: VecDeque<(NumberedFrame, Instant)>,
    bytes: usize,
    /// The frames below this number may be lost.
    doubted: u64,
    /// The number of the first frame that the last round of resending did not include, and the time
    /// of that round.
    resent: (u64, Instant),
    /// The number of rounds of resending since the last receipt.
    rounds: u32,
    resend_at: Instant,
}

impl Outgoing {
    fn oldest(&self) -> u64 {
        self.next - self.unconfirmed.len() as u64
    }

    fn forget_below(&mut self, number: u64) {
        while self.oldest() < number
            && let Some((sent, _)) = self.unconfirmed.pop_front()
        {
            self.bytes -= sent.frame.weight();
        }
    }

    fn confirm(&mut self, now: Instant, count: u64) {
        if count > self.oldest() {
            self.forget_below(count);
            let needs_round = (self.resent.0..self.doubted).contains(&count);
            (self.rounds, self.resend_at) = (0, if needs_round { now } else { now + RECEIPT_WAIT });
        }
    }

    fn doubt(&mut self, backoff: Duration) {
        self.doubted = self.next;
        self.resend_at = self.resend_at.min(self.resent.1 + backoff);
    }
}

#[derive(Debug)]
struct Incoming {
    handled: FrameReceipt,
    waiting: BTreeMap<u64, NumberedFrame>,
    bytes: usize,
    receipt_at: Option<Instant>,
    is_relayed: bool,
}

impl Incoming {
    fn push(&mut self, now: Instant, numbered: NumberedFrame) {
        let next = self.handled.count.max(numbered.oldest);
        self.handled.count = next;
        self.is_relayed |= numbered.is_relayed;
        let is_regular = numbered.number == next && !numbered.is_relayed;
        self.receipt_at =
            Some(if is_regular { self.receipt_at.unwrap_or(now + RECEIPT_DELAY) } else { now });
        if numbered.number == next || self.bytes < QUEUE_BYTES {
            self.bytes += numbered.frame.weight();
            let repeated = self.waiting.insert(numbered.number, numbered);
            self.bytes -= repeated.map_or(0, |it| it.frame.weight());
        }
    }

    fn pop(&mut self) -> Option<NumberedFrame> {
        while *self.waiting.first_key_value()?.0 <= self.handled.count {
            let (number, numbered) = self.waiting.pop_first()?;
            self.bytes -= numbered.frame.weight();
            if number == self.handled.count {
                self.handled.count = number.saturating_add(1);
                return Some(numbered);
            }
        }
        None
    }
}

#[derive(Debug)]
pub(super) struct PeerChannel {
    peer: NodeId,
    sequence: u64,
    outgoing: Outgoing,
    /// The receive state for each of the peer's frame sequences, oldest first.
    incoming: Vec<Incoming>,
    /// The receipt for the frame that was handled last.
    handled: Option<FrameReceipt>,
    /// For each subject, the frame number of an `Unsubscribe` that the peer is not yet known to
    /// have handled.
    unsubscribed: IndexMap<Subject, u64>,
    active_at: Instant,
}

impl PeerChannel {
    pub(super) fn new(now: Instant, peer: NodeId, sequence: u64) -> Self {
        Self {
            peer,
            sequence,
            outgoing: Outgoing::default(),
            incoming: Vec::new(),
            handled: None,
            unsubscribed: IndexMap::new(),
            active_at: now,
        }
    }

    pub(super) fn send(&mut self, now: Instant, frame: HubFrame, effects: &mut Effects) {
        self.active_at = now;
        let frame = match frame {
            // These frames need no numbers, because a client has only one route and handles their
            // loss itself.
            HubFrame::Forward(..) | HubFrame::Forwarded(_) => frame,
            _ => HubFrame::Numbered(self.number(now, &frame)),
        };
        effects.push_back(self.route(frame, false));
    }

    /// Returns whether the peer has sent a numbered frame on this channel.
    pub(super) fn has_answered(&self) -> bool {
        !self.incoming.is_empty()
    }

    fn number(&mut self, now: Instant, frame: &HubFrame) -> NumberedFrame {
        let outgoing = &mut self.outgoing;
        if let HubFrame::Unsubscribe(subject) = frame {
            self.unsubscribed.insert(subject.clone(), outgoing.next);
        }
        let is_covered = |it: &&mut Incoming| {
            Some(it.handled) == self.handled && it.waiting.is_empty() && !it.is_relayed
        };
        if let Some(incoming) = self.incoming.iter_mut().find(is_covered) {
            incoming.receipt_at = None;
        }
        if outgoing.unconfirmed.is_empty() {
            outgoing.resend_at = now + RECEIPT_WAIT;
        }
        let numbered = NumberedFrame {
            sequence: self.sequence,
            number: outgoing.next,
            oldest: outgoing.oldest(),
            handled: self.handled,
            is_relayed: false,
            frame: LivePayload(codec::encode(frame)),
        };
        outgoing.next += 1;
        outgoing.bytes += numbered.frame.weight();
        outgoing.unconfirmed.push_back((numbered.clone(), now + TERM));
        numbered
    }

    fn route(&self, frame: HubFrame, is_relayed: bool) -> Effect {
        let peer = self.peer.clone();
        if is_relayed { Effect::Relay(peer, frame) } else { Effect::Send(peer, frame) }
    }

    /// Processes a frame from the peer. Returns an unnumbered frame if the hub should handle it.
    /// Numbered frames are queued for [`next_frame`](Self::next_frame) instead.
    pub(super) fn receive(&mut self, now: Instant, frame: HubFrame) -> Option<HubFrame> {
        self.active_at = now;
        match frame {
            HubFrame::Numbered(numbered) => {
                self.outgoing.confirm(now, self.count_of(numbered.handled));
                self.sequence_of_peer(numbered.sequence).push(now, numbered);
            }
            HubFrame::Receipt(receipt, has_hole) => {
                self.outgoing.confirm(now, self.count_of(Some(receipt)));
                if has_hole {
                    self.outgoing.doubt(RECEIPT_DELAY);
                }
            }
            _ => return Some(frame),
        }
        None
    }

    /// Returns how many of this channel's frames a receipt confirms.
    fn count_of(&self, receipt: Option<FrameReceipt>) -> u64 {
        receipt.filter(|it| it.sequence == self.sequence).map_or(0, |it| it.count)
    }

    fn sequence_of_peer(&mut self, sequence: u64) -> &mut Incoming {
        let known = self.incoming.iter().position(|it| it.handled.sequence == sequence);
        if known.is_none() {
            if !self.incoming.is_empty() {
                // The peer may have restarted. Resend the unconfirmed frames at once, because they
                // may have gone to its previous process.
                self.outgoing.rounds = 0;
                self.outgoing.doubt(Duration::ZERO);
            }
            if self.incoming.len() == SEQUENCES_MAX {
                self.incoming.remove(0);
            }
            let handled = FrameReceipt { sequence, count: 0 };
            self.incoming.push(Incoming {
                handled,
                waiting: BTreeMap::new(),
                bytes: 0,
                receipt_at: None,
                is_relayed: false,
            });
        }
        let at = known.unwrap_or(self.incoming.len() - 1);
        &mut self.incoming[at]
    }

    /// Returns the next received frame, in the order of sending. Frames and positions that concern
    /// an earlier subscription are dropped, because they would wrongly confirm or end the current
    /// one.
    pub(super) fn next_frame(&mut self) -> Option<HubFrame> {
        loop {
            let (at, numbered) =
                self.incoming.iter_mut().enumerate().find_map(|(at, it)| Some((at, it.pop()?)))?;
            self.handled = Some(self.incoming[at].handled);
            let (is_of_predecessor, seen) =
                (at + 1 < self.incoming.len(), self.count_of(numbered.handled));
            match HubFrame::decode(&numbered.frame.0) {
                Some(HubFrame::Unsubscribe(_) | HubFrame::Goodbye(_)) if is_of_predecessor => {}
                Some(HubFrame::Positions(mut positions)) => {
                    self.unsubscribed.retain(|_, number| *number >= seen);
                    positions.retain(|(subject, _)| {
                        seen > 0 && !self.unsubscribed.contains_key(subject)
                    });
                    return Some(HubFrame::Positions(positions));
                }
                None => {}
                frame => return frame,
            }
        }
    }

    /// Handles a route's report that frames may be lost.
    pub(super) fn lost(&mut self, now: Instant, effects: &mut Effects) {
        self.outgoing.doubt(TICK * (1 << self.outgoing.rounds.min(4)));
        self.resend(now, effects);
    }

    /// Sends the oldest frames again if that is due. The rounds alternate between the store and the
    /// usual route, because either may be the one that fails.
    fn resend(&mut self, now: Instant, effects: &mut Effects) {
        if self.outgoing.unconfirmed.is_empty() || now < self.outgoing.resend_at {
            return;
        }
        let (oldest, is_relayed) = (self.outgoing.oldest(), self.outgoing.rounds.is_multiple_of(2));
        // After three unanswered rounds, the peer is probably gone. Resend only one frame per
        // round, which is enough to notice if the peer returns.
        let bytes_max = if self.outgoing.rounds < 3 { RESEND_BYTES } else { 0 };
        let (mut next, mut bytes) = (oldest, 0);
        for (sent, _) in &self.outgoing.unconfirmed {
            let again = NumberedFrame { oldest, is_relayed, ..sent.clone() };
            effects.push_back(self.route(HubFrame::Numbered(again), is_relayed));
            (next, bytes) = (next + 1, bytes + sent.frame.weight());
            if bytes >= bytes_max {
                break;
            }
        }
        let outgoing = &mut self.outgoing;
        outgoing.rounds += 1;
        (outgoing.doubted, outgoing.resent, outgoing.resend_at) =
            (outgoing.next, (next, now), now + RECEIPT_WAIT);
    }

    /// Sends the receipts and resends the frames that are due. Returns `true` if any unconfirmed
    /// frames were dropped, because they were too old or the queue was full.
    pub(super) fn tick(&mut self, now: Instant, effects: &mut Effects) -> bool {
        for at in 0..self.incoming.len() {
            let incoming = &mut self.incoming[at];
            if incoming.receipt_at.take_if(|due| *due <= now).is_some() {
                let receipt = HubFrame::Receipt(incoming.handled, !incoming.waiting.is_empty());
                let is_relayed = std::mem::take(&mut incoming.is_relayed);
                effects.push_back(self.route(receipt, is_relayed));
            }
        }
        let outgoing = &mut self.outgoing;
        let before = outgoing.oldest();
        while outgoing
            .unconfirmed
            .front()
            .is_some_and(|(_, until)| *until <= now || outgoing.bytes > QUEUE_BYTES)
        {
            outgoing.forget_below(outgoing.oldest() + 1);
        }
        let oldest = outgoing.oldest();
        if oldest > before {
            self.unsubscribed.retain(|_, number| *number >= oldest);
        }
        self.resend(now, effects);
        oldest > before
    }

    /// Returns whether the channel has been unused for so long that neither end can still be
    /// resending frames.
    pub(super) fn is_idle(&self, now: Instant) -> bool {
        self.active_at + 2 * TERM <= now
    }
}
