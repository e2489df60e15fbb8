//! Admits joining nodes and resolves name conflicts.
//!
//! If no present member has the newcomer's name, the newcomer is admitted immediately, from any
//! address. Otherwise the address on record is pinged first, and a process that answers there keeps
//! the name.

use crate::limits::{ADMISSION_WAIT, ADMISSIONS_MAX};
use crate::member::{Member, MemberState};
use crate::membership::members::{DialError, Effect, Members, Phase, Purpose, Source, Target};
use crate::time::Instant;
use crate::wire::datagram::Sender;
use crate::wire::stream::{Request, Response};

impl Members {
    pub(super) fn handle_join(&mut self, now: Instant, id: u64, newcomer: Member) {
        if newcomer.id == self.me {
            // A generation is unique in one store: two stores may give the same.
            let me = self.me();
            let itself =
                newcomer.generation_at() == me.generation_at() && newcomer.gossip == me.gossip;
            let response = if itself {
                Response::State { members: Vec::new(), highest: None }
            } else {
                self.counters.newcomers_refused += 1;
                Response::Refused { holder: self.me().gossip }
            };
            self.respond(id, response);
            return;
        }
        match self.table.get(&newcomer.id) {
            Some(holder) if holder.is_present() && holder.gossip != newcomer.gossip => {
                self.ask_holder(now, id, newcomer, holder.clone());
            }
            _ => self.admit(now, id, newcomer),
        }
    }

    /// A name that someone present has at another address: the process that answers there keeps it.
    fn ask_holder(&mut self, now: Instant, request: u64, newcomer: Member, holder: Member) {
        let pending =
            self.dials.values().filter(|d| matches!(d.purpose, Purpose::Admission { .. })).count();
        if pending >= ADMISSIONS_MAX {
            self.effects.push_back(Effect::Decline { id: request });
            return;
        }
        let to = Target::Addr(holder.gossip);
        let (newcomer, holder) = (newcomer.into(), holder.into());
        let purpose = Purpose::Admission { request, newcomer, holder };
        self.dial(now, purpose, to, Request::Ping, ADMISSION_WAIT);
    }

    /// Admits a newcomer, from whatever address, unless the mesh knows a process of its name that is
    /// not older: then it is told to come back above that.
    fn admit(&mut self, now: Instant, id: u64, newcomer: Member) {
        let known = self.table.get(&newcomer.id);
        let same_process = |k: &&Member| {
            k.generation_at() == newcomer.generation_at() && k.state != MemberState::Left
        };
        let highest = known.filter(|k| !same_process(k)).map(|known| known.generation);
        if highest.is_some_and(|highest| highest >= newcomer.generation) {
            self.respond(id, Response::State { members: Vec::new(), highest });
            return;
        }
        let name = newcomer.id.clone();
        self.merge(now, newcomer, Source::State);
        if self.table.get(&name).is_none() {
            self.effects.push_back(Effect::Decline { id });
            return;
        }
        if self.phase == (Phase::Joining { asked: None }) && self.seeds.is_empty() {
            self.phase = Phase::Member;
        }
        self.flush();
        self.respond_with_state(id, highest);
    }

    pub(super) fn decide_admission(
        &mut self,
        now: Instant,
        request: u64,
        newcomer: Member,
        holder: &Member,
        result: Result<(Sender, Response), DialError>,
    ) {
        if self.is_over() {
            self.effects.push_back(Effect::Decline { id: request });
            return;
        }
        let held = result.is_ok_and(|(by, response)| {
            // The newcomer itself may answer at its old address, as the newer process that it is.
            let itself = by.generation == newcomer.generation && by.generation > holder.generation;
            response == Response::Pong
                && by.node == holder.id
                && by.generation >= holder.generation
                && !itself
        });
        if held {
            self.counters.newcomers_refused += 1;
            self.respond(request, Response::Refused { holder: holder.gossip });
        } else {
            self.admit(now, request, newcomer);
        }
    }
}
