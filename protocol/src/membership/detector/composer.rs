//! Chooses which membership updates and load reports go into each datagram, and in which order.

use std::time::Duration;

use super::peer_records::PeerRecords;
use crate::id::{Generation, NodeId};
use crate::member::load::{Load, LoadReport, LoadTable};
use crate::member::tags::Tags;
use crate::member::{Member, MemberState};
use crate::membership::dissemination::GossipQueue;
use crate::time::Instant;
use crate::wire::datagram::{DatagramBody, DatagramWriter, Sender};

/// The maximum age of a forwarded load report. An older report is useless, because its jobs have
/// since finished or been stolen.
const LOAD_AGE_MAX: Duration = Duration::from_secs(10);

/// One in this many datagrams carries the sender's record, even if that is unchanged.
const OWN_RECORD_EVERY: u32 = 8;

/// The maximum number of members whose load reports are looked up for one datagram. Members without
/// a report count too.
const LOADS_CHECKED_MAX: usize = 64;

/// Builds datagrams from this node's record and load, the queued updates, and other members' loads.
#[derive(Debug)]
pub(super) struct Composer {
    pub(super) me: Member,
    /// Until this time, every datagram includes this node's record.
    announce_until: Instant,
    /// The number of datagrams written.
    written: u32,
    pub(super) load: Option<Load>,
    pub(super) loads: LoadTable,
    pub(super) queue: GossipQueue,
    load_cursor: Option<NodeId>,
    /// Whether every datagram to an accused member includes the accusation, so that the member can
    /// refute it (Lifeguard's buddy system).
    pub(super) has_buddy: bool,
}

/// One datagram to be written.
#[derive(Debug)]
pub(super) struct Outgoing<'a> {
    pub(super) receiver: &'a NodeId,
    /// The receiver's generation, if the receiver has stated it.
    pub(super) receiver_generation: Option<Generation>,
    pub(super) body: DatagramBody,
    pub(super) piggyback: Piggyback,
}

/// The gossip that a datagram carries besides its body and the records of its sender and receiver.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Piggyback {
    All,
    None,
}

impl Composer {
    pub(super) fn new(me: Member) -> Self {
        let (loads, queue) = (LoadTable::default(), GossipQueue::default());
        Self {
            me,
            announce_until: Instant::FAR_FUTURE,
            written: 0,
            load: None,
            loads,
            queue,
            load_cursor: None,
            has_buddy: true,
        }
    }

    /// Sets this node's record, and includes it in every datagram until `announce_until`.
    pub(super) fn set_me(&mut self, me: Member, announce_until: Instant) {
        (self.me, self.announce_until) = (me, announce_until);
    }

    /// Encodes a datagram.
    ///
    /// The receiver's own record comes first, if the record says that the receiver is not alive, or
    /// has a newer generation than the receiver. This node's record follows, if it changed recently
    /// or the receiver might not know it. Then come the queued updates, each sent at most `limit`
    /// times, and the load reports. Space is reserved for this node's own load.
    pub(super) fn compose(
        &mut self,
        now: Instant,
        outgoing: Outgoing<'_>,
        limit: u32,
        peers: &PeerRecords,
    ) -> Vec<u8> {
        let (node, generation) = (self.me.id.clone(), self.me.generation);
        let mut writer =
            DatagramWriter::new(Sender { node: node.clone(), generation }, outgoing.body);
        if let Some(record) = peers.get(outgoing.receiver).filter(|_| self.has_buddy) {
            let outlived = outgoing.receiver_generation.is_some_and(|g| g < record.generation);
            if record.state != MemberState::Alive || outlived {
                // Omit the tags, because the receiver already knows its own.
                writer.update(&Member { tags: Tags::default(), ..record.clone() });
            }
        }
        let is_known =
            peers.get(outgoing.receiver).is_some_and(|it| it.state == MemberState::Alive)
                && outgoing.piggyback == Piggyback::All
                && now >= self.announce_until;
        // Resend the record periodically, in case a member missed it.
        if !is_known || self.written.is_multiple_of(OWN_RECORD_EVERY) {
            writer.update(&self.me);
        }
        self.written = self.written.wrapping_add(1);
        if outgoing.piggyback == Piggyback::All {
            if let Some(load) = self.load {
                writer.load(&LoadReport { node, generation, load, age_ms: 0 });
            }
            let is_told = self.has_buddy.then_some(outgoing.receiver);
            self.queue.fill(&mut writer, is_told, limit);
            self.forward_loads(now, outgoing.receiver, peers, &mut writer);
        }
        writer.finish()
    }

    /// Adds other members' load reports while they fit, continuing from where the last datagram
    /// stopped.
    fn forward_loads(
        &mut self,
        now: Instant,
        receiver: &NodeId,
        peers: &PeerRecords,
        writer: &mut DatagramWriter,
    ) {
        if self.loads.is_empty() {
            return;
        }
        let start = self.load_cursor.clone();
        for id in peers.round_from(start.as_ref()).take(LOADS_CHECKED_MAX) {
            let report = self.loads.report_of(now, id).filter(|_| id != receiver);
            let fresh = report.filter(|r| Duration::from_millis(r.age_ms.into()) < LOAD_AGE_MAX);
            if fresh.is_some_and(|report| !writer.load(&report)) {
                return;
            }
            self.load_cursor = Some(id.clone());
        }
    }
}
