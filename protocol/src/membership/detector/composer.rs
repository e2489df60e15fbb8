//! Chooses which membership updates and load reports go into each datagram, and in which order.

use std::time::Duration;

use super::others::Others;
use crate::id::{Generation, NodeId};
use crate::load::{Load, LoadReport, LoadTable};
use crate::member::{Member, MemberState};
use crate::membership::dissemination::Queue;
use crate::tags::Tags;
use crate::time::Instant;
use crate::wire::datagram::{Body, Sender, Writer};

/// A load older than this is not passed on: the work that it speaks of is done or was stolen.
const LOAD_AGE_MAX: Duration = Duration::from_secs(10);

/// One datagram of this number has the record of its sender even if that is no news.
const OWN_RECORD_EVERY: u32 = 8;

/// Members whose loads are looked up for one datagram, whether or not there is one to pass on.
const LOADS_LOOKED_AT_MAX: usize = 64;

/// What datagrams are made of: this node's record and load, news, and the loads of others.
#[derive(Debug)]
pub(super) struct Composer {
    pub(super) me: Member,
    /// Until then that is news, and in every datagram.
    news_until: Instant,
    /// Datagrams that were written.
    written: u32,
    pub(super) load: Option<Load>,
    pub(super) loads: LoadTable,
    pub(super) queue: Queue,
    load_cursor: Option<NodeId>,
    /// Whether the receiver is told what it has to refute.
    pub(super) has_buddy: bool,
}

/// One datagram to be written.
#[derive(Debug)]
pub(super) struct Outgoing<'a> {
    pub(super) receiver: &'a NodeId,
    /// The generation that is spoken to, where it has said so.
    pub(super) receiver_generation: Option<Generation>,
    pub(super) body: Body,
    pub(super) news: Piggyback,
}

/// How much a datagram carries beside its body and the records of the two who speak.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Piggyback {
    All,
    None,
}

impl Composer {
    pub(super) fn new(me: Member) -> Self {
        let (loads, queue) = (LoadTable::default(), Queue::default());
        Self {
            me,
            news_until: Instant::FAR_FUTURE,
            written: 0,
            load: None,
            loads,
            queue,
            load_cursor: None,
            has_buddy: true,
        }
    }

    /// This node's own record has changed, and is news until then.
    pub(super) fn set_me(&mut self, me: Member, news_until: Instant) {
        (self.me, self.news_until) = (me, news_until);
    }

    /// Writes a datagram: first the receiver's own record if it should refute or obey it, then this
    /// node's record, where it is news or may not be known, then news, each sent at most
    /// `limit` times, then loads. This node's load has its bytes reserved.
    pub(super) fn compose(
        &mut self,
        now: Instant,
        outgoing: Outgoing<'_>,
        limit: u32,
        peers: &Others,
    ) -> Vec<u8> {
        let (node, generation) = (self.me.id.clone(), self.me.generation);
        let mut writer = Writer::new(Sender { node: node.clone(), generation }, outgoing.body);
        if let Some(record) = peers.get(outgoing.receiver).filter(|_| self.has_buddy) {
            let outlived = outgoing.receiver_generation.is_some_and(|g| g < record.generation);
            if record.state != MemberState::Alive || outlived {
                // Its tags are known to itself.
                writer.update(&Member { tags: Tags::default(), ..record.clone() });
            }
        }
        let is_known =
            peers.get(outgoing.receiver).is_some_and(|it| it.state == MemberState::Alive)
                && outgoing.news == Piggyback::All
                && now >= self.news_until;
        // Now and then all the same: somebody may have missed it.
        if !is_known || self.written.is_multiple_of(OWN_RECORD_EVERY) {
            writer.update(&self.me);
        }
        self.written = self.written.wrapping_add(1);
        if outgoing.news == Piggyback::All {
            if let Some(load) = self.load {
                writer.load(&LoadReport { node, generation, load, age_ms: 0 });
            }
            let is_told = self.has_buddy.then_some(outgoing.receiver);
            self.queue.fill(&mut writer, is_told, limit);
            self.pass_on_loads(now, outgoing.receiver, peers, &mut writer);
        }
        writer.finish()
    }

    /// Adds loads of others while there is room, going on where the last datagram stopped.
    fn pass_on_loads(
        &mut self,
        now: Instant,
        receiver: &NodeId,
        peers: &Others,
        writer: &mut Writer,
    ) {
        if self.loads.is_empty() {
            return;
        }
        let start = self.load_cursor.clone();
        for id in peers.round_from(start.as_ref()).take(LOADS_LOOKED_AT_MAX) {
            let report = self.loads.report_of(now, id).filter(|_| id != receiver);
            let fresh = report.filter(|r| Duration::from_millis(r.age_ms.into()) < LOAD_AGE_MAX);
            if fresh.is_some_and(|report| !writer.load(&report)) {
                return;
            }
            self.load_cursor = Some(id.clone());
        }
    }
}
