//! State exchange (anti-entropy): two nodes reconcile their member tables.
//!
//! The initiator sends a digest of its table. If the peer's digest is equal, the exchange is over.
//! Otherwise the peer sends its table, and the initiator replies with the records that the peer
//! lacks.
//!
//! If an exchange brings many changes, they are not gossiped, because they would fill datagrams for
//! minutes. Suspicions are the exception, since the suspect must learn of them. Instead the node
//! soon starts another exchange with a different peer, and repeats this until few changes remain.

use std::net::SocketAddr;

use super::{DIAL_EXPIRY, Dial, DialError, Effect, Members, Phase, Purpose, Source, Target};
use crate::id::Generation;
use crate::limits::{ADMITTER_MEMBERS_MAX, SYNC_DIALS_MAX};
use crate::member::Member;
use crate::membership::sync::spread_max;
use crate::time::Instant;
use crate::wire::datagram::Sender;
use crate::wire::stream::{Request, Response};

impl Members {
    /// With whom to exchange state next: any other member. At first it is the one that admitted this node, which knows
    /// of all who came at the same moment; but not in a large mesh, where it would be asked for too much at once.
    pub(super) fn sync_partner(&mut self) -> Option<Member> {
        let first = self.admitted_by.take().filter(|_| self.table.len() <= ADMITTER_MEMBERS_MAX);
        let first = first.and_then(|id| self.table.get(&id)).filter(|member| member.is_present());
        first.cloned().or_else(|| self.random_other())
    }

    pub(super) fn sync_with(&mut self, now: Instant, purpose: Purpose, addr: SocketAddr) {
        let request = self.sync_request();
        self.dial_within_bound(now, purpose, addr, request);
    }

    fn dial_within_bound(
        &mut self,
        now: Instant,
        purpose: Purpose,
        addr: SocketAddr,
        request: Request,
    ) {
        let is_exchange =
            |d: &&Dial| matches!(d.purpose, Purpose::Sync | Purpose::Tell | Purpose::Redial(_));
        if self.dials.values().filter(is_exchange).count() >= SYNC_DIALS_MAX {
            self.dial_failed(now, purpose, DialError::TimedOut);
            return;
        }
        self.dial(now, purpose, Target::Addr(addr), request, DIAL_EXPIRY);
    }

    pub(super) fn sync_request(&self) -> Request {
        Request::Sync { digest: self.table.digest() }
    }

    pub(super) fn respond_with_state(&mut self, id: u64, highest: Option<Generation>) {
        let members = self.table.iter().cloned().collect();
        self.respond(id, Response::State { members, highest });
    }

    pub(super) fn take_state(
        &mut self,
        now: Instant,
        purpose: &Purpose,
        by: &Sender,
        members: Vec<Member>,
        highest: Option<Generation>,
    ) {
        self.counters.syncs += 1;
        let mine = self.me().generation;
        if purpose.joins() {
            if let Some(highest) = highest.filter(|highest| *highest >= mine) {
                self.outranked(highest);
            } else if self.phase == (Phase::Joining { asked: None }) {
                self.phase = Phase::Member;
                self.admitted_by = Some(by.node.clone());
                self.effects.push_back(Effect::Joined);
                self.syncs.joined(now, &mut self.rng);
            }
        } else if let Some(highest) = highest.filter(|highest| *highest > mine) {
            self.outranked(highest);
        }
        let lacks = if purpose.joins() { Vec::new() } else { self.table.beyond(&members) };
        self.merge_state(now, members);
        if let Some(addr) = self.table.get(&by.node).map(|by| by.gossip)
            && !lacks.is_empty()
            && !self.is_over()
        {
            let request = Request::Tell { members: lacks };
            self.dial_within_bound(now, Purpose::Tell, addr, request);
        }
    }

    /// Takes in records of another's table.
    pub(super) fn merge_state(&mut self, now: Instant, members: Vec<Member>) {
        self.flush();
        for member in members {
            self.merge(now, member, Source::State);
        }
        if self.changed.members.len() > spread_max(self.table.len()) {
            self.changed.by_exchange = true;
            self.syncs.hurry(now, &mut self.rng);
        }
        self.flush();
    }
}
