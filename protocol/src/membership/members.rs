//! The state machine that owns the member table. It handles precedence, refutation, admission,
//! departure and state exchange.
//!
//! It also decides when and to whom to connect for joins and state exchanges, because both concern
//! the table. The socket only carries the streams, and the detector owns datagrams and the stream
//! ping.
//!
//! Invariants:
//!
//! - Of two records with the same id, the one with the greater [`Member::precedence`] wins.
//! - A present member is declared dead only by this node's own detector, never on a peer's report.
//! - Only this node advances its own record, and no report from a peer stops the node. A process
//!   that learns of a newer process with its name requests a higher generation, which the store
//!   grants to only one of the two.
//! - A member that has left is never dialled.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use crate::id::{Generation, NodeId};
use crate::limits::{
    ADMISSIONS_MAX, CONNECT_TIMEOUT, GENERATION_HEARD_MAX, MEMBERS_MAX, RESPONSE_TIMEOUT,
    SEEDS_MAX, SYNC_DIALS_MAX,
};
use crate::load::LoadTable;
use crate::machine::Machine;
use crate::member::{Accusers, Member, MemberState};
use crate::membership::parts::Parts;
use crate::membership::records::Records;
use crate::membership::sync::{Redials, Seeds, Syncs};
use crate::membership::table::Table;
use crate::membership::{Changed, Heard, MembershipSnapshot, SwimConfig, Verdict};
use crate::time::Instant;
use crate::wire::datagram::Sender;
use crate::wire::stream::{Request, Response, StreamError};

mod admission;
mod effect;
mod exchange;
mod own_record;
#[cfg(test)]
mod tests;

pub use effect::{Counters, DialError, Effect, Input, Target};

/// A dial that brought no answer by then never will: connecting and answering, with room for a
/// slow caller.
const DIAL_EXPIRY: Duration = Duration::from_secs(10);

/// Most dials at one time: one a seed, one for want of seeds, those for admissions, and those of
/// state exchange.
pub const DIALS_MAX: usize = SEEDS_MAX + 1 + ADMISSIONS_MAX + SYNC_DIALS_MAX;

/// The membership of one node. [`Input::Start`] comes once, before any other input.
#[derive(Debug)]
pub struct Members {
    config: SwimConfig,
    me: NodeId,
    phase: Phase,
    /// The generation that it was told to take as a member, and has not taken.
    asked: Option<Generation>,
    table: Table,
    parts: Parts,
    loads: LoadTable,
    rng: fastrand::Rng,
    seeds: Seeds,
    syncs: Syncs,
    /// Who admitted this node, until it is asked who came since.
    admitted_by: Option<NodeId>,
    redials: Redials,
    dials: BTreeMap<u64, Dial>,
    next_dial: u64,
    changed: Changed,
    counters: Counters,
    effects: VecDeque<Effect>,
}

/// How far this node has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// Nobody has admitted it yet. What it hears of its own name may still be of an earlier process.
    /// `asked` is the generation that it was told to take and has not taken.
    Joining { asked: Option<Generation> },
    /// A member among others.
    Member,
    /// It has announced its leave.
    Left,
    /// It must stop.
    Stopped,
}

#[derive(Debug)]
struct Dial {
    purpose: Purpose,
    expires: Instant,
}

#[derive(Debug, PartialEq, Eq)]
enum Purpose {
    /// A seed, by its index; whether it was asked to admit this node.
    Seed { index: usize, join: bool },
    /// A member that was asked to admit this node, for want of a seed.
    Join,
    /// A random member.
    Sync,
    /// One whose table lacked something.
    Tell,
    /// A dead one.
    Redial(NodeId),
    /// The holder of a newcomer's name.
    Admission { request: u64, newcomer: Box<Member>, holder: Box<Member> },
}

impl Purpose {
    /// Whether it asks for this node's admission.
    fn joins(&self) -> bool {
        matches!(self, Self::Seed { join: true, .. } | Self::Join)
    }
}

/// Where a record comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Source {
    /// The dissemination of something that just happened.
    Datagram,
    /// A full table: what it says of the dead may be an old story.
    State,
}

impl Machine for Members {
    type Input = Input;
    type Effect = Effect;

    fn handle(&mut self, now: Instant, input: Input) {
        match input {
            Input::Start => self.start(now),
            Input::Heard(heard) => self.handle_heard(now, heard),
            Input::Verdict(verdict) => self.handle_verdict(now, &verdict),
            Input::Request { id, from, request } => self.handle_request(now, id, &from, request),
            Input::Response { id, result } => self.handle_response(now, id, result),
            Input::GenerationChanged(generation) => self.set_generation(now, generation),
            Input::JoinSeeds(seeds) => self.add_seeds(now, seeds),
            Input::Isolated(is_isolated) => self.set_isolated(is_isolated),
            Input::SetTags(tags) => self.set_tags(now, tags),
            Input::Leave => self.leave(now),
        }
    }

    fn handle_timeout(&mut self, now: Instant) {
        let expired = self.dials.iter().filter(|(_, dial)| dial.expires <= now);
        let expired: Vec<u64> = expired.map(|(id, _)| *id).collect();
        for id in expired {
            self.handle_response(now, id, Err(DialError::TimedOut));
        }
        if self.is_over() {
            return;
        }
        while let Some(id) = self.table.pop_expired(now, self.config.tombstone_retention) {
            self.forget(id);
        }
        self.dial_seeds(now);
        if self.syncs.take_due(now, &mut self.rng)
            && let Some(member) = self.sync_partner()
        {
            self.sync_with(now, Purpose::Sync, member.gossip);
        }
        while let Some(id) = self.redials.take_due(now) {
            match self.table.get(&id).map(|member| member.gossip) {
                Some(addr) => self.sync_with(now, Purpose::Redial(id), addr),
                None => self.redials.remove(&id),
            }
        }
        self.flush();
    }

    fn poll_effect(&mut self) -> Option<Effect> {
        self.effects.pop_front()
    }

    fn poll_timeout(&self) -> Option<Instant> {
        let dials = self.dials.values().map(|dial| dial.expires).min();
        if self.is_over() {
            return dials;
        }
        let expiry = self.table.next_expiry(self.config.tombstone_retention);
        let (seeds, syncs) = (self.seeds.next_at(), self.syncs.next_at());
        [dials, expiry, seeds, syncs, self.redials.next_at()].into_iter().flatten().min()
    }
}

impl Members {
    /// The membership of `me`, which joins by `seeds` (host names or addresses, with a port). Its
    /// randomness is from `seed`. It does nothing before [`Input::Start`].
    pub fn new(config: SwimConfig, me: Member, seeds: Vec<String>, seed: u64) -> Self {
        let mut members = Self {
            me: me.id.clone(),
            phase: Phase::Joining { asked: None },
            asked: None,
            table: Table::default(),
            parts: Parts::default(),
            loads: LoadTable::default(),
            rng: fastrand::Rng::with_seed(seed),
            seeds: Seeds::new(&config),
            syncs: Syncs::new(&config),
            admitted_by: None,
            redials: Redials::new(&config),
            dials: BTreeMap::new(),
            next_dial: 0,
            changed: Changed::default(),
            counters: Counters::default(),
            effects: VecDeque::new(),
            config,
        };
        members.put(Instant::ZERO, me);
        members.counters.seeds_ignored = members.seeds.add(Instant::ZERO, seeds) as u64;
        members
    }

    /// Keeps records in common with others. Before the first input.
    pub fn share_records(&mut self, records: Records) {
        self.table.records = records;
    }

    /// Leaves out what keeps healthy members alive, to see what it is worth. Before the first input.
    #[cfg(feature = "sim")]
    pub fn keep_only(&mut self, parts: Parts) {
        self.parts = parts;
    }

    fn start(&mut self, now: Instant) {
        self.syncs.restart(now, &mut self.rng);
        self.flush();
        self.dial_seeds(now);
    }

    fn add_seeds(&mut self, now: Instant, seeds: Vec<String>) {
        self.counters.seeds_ignored += self.seeds.add(now, seeds) as u64;
        self.dial_seeds(now);
    }

    /// Every record, tombstones included, by id.
    pub fn table(&self) -> impl Iterator<Item = &Member> {
        self.table.iter()
    }

    /// This node's own record.
    pub fn me(&self) -> &Member {
        self.table.get(&self.me).expect("the own record is put at construction and never evicted")
    }

    /// The members present, as all events so far leave them: those among the effects that wait to
    /// be polled, too.
    pub fn snapshot(&self) -> MembershipSnapshot {
        self.table.snapshot()
    }

    /// The number of the last event.
    pub fn epoch(&self) -> u64 {
        self.table.epoch()
    }

    /// Equal for two nodes that see the same members present, in the same incarnations.
    pub fn digest(&self) -> u64 {
        self.table.digest()
    }

    /// The newest known loads of present members.
    pub fn loads(&self) -> &LoadTable {
        &self.loads
    }

    /// Dials that have brought no answer yet; at most [`DIALS_MAX`].
    pub fn open_dials(&self) -> usize {
        self.dials.len()
    }

    /// What was counted.
    pub fn counters(&self) -> &Counters {
        &self.counters
    }

    fn handle_heard(&mut self, now: Instant, heard: Heard) {
        if self.is_over() {
            return;
        }
        for member in heard.updates {
            self.merge(now, member, Source::Datagram);
        }
        for report in heard.loads {
            let is_present = self.table.get(&report.node).is_some_and(Member::is_present);
            if is_present && report.node != self.me && self.loads.observe(now, &report) {
                self.effects.push_back(Effect::Load(report));
            }
        }
        let alone = self.seeds.is_empty() && self.table.present().nth(1).is_some();
        if alone && self.phase == (Phase::Joining { asked: None }) {
            self.phase = Phase::Member;
        }
        self.flush();
    }

    fn handle_verdict(&mut self, now: Instant, verdict: &Verdict) {
        if self.is_over() || verdict.id == self.me {
            return;
        }
        let Some(known) = self.table.get(&verdict.id) else { return };
        if (known.generation, known.incarnation) != (verdict.generation, verdict.incarnation) {
            return;
        }
        let mut member = Member { state: verdict.state, ..known.clone() };
        let is_news = match verdict.state {
            // One that others suspect already is accused by one more.
            MemberState::Suspect => known.is_present() && member.accusers.add(&self.me),
            state => known.state < state,
        };
        if is_news {
            self.put(now, member);
            self.flush();
        }
    }

    fn handle_request(&mut self, now: Instant, id: u64, from: &Sender, request: Request) {
        if self.is_over() {
            self.effects.push_back(Effect::Decline { id });
            return;
        }
        match request {
            Request::Ping => self.respond(id, Response::Pong),
            Request::Sync { digest } if digest == self.table.digest() => {
                self.respond(id, Response::Pong);
            }
            Request::Sync { .. } => {
                let highest = self.table.get(&from.node).map(|known| known.generation);
                self.respond_with_state(id, highest);
            }
            Request::Tell { members } => {
                self.merge_state(now, members);
                self.respond(id, Response::Pong);
            }
            Request::Join { me: newcomer } => {
                if (&newcomer.id, newcomer.generation) == (&from.node, from.generation)
                    && newcomer.state == MemberState::Alive
                {
                    self.handle_join(now, id, newcomer);
                } else {
                    self.effects.push_back(Effect::Decline { id });
                }
            }
        }
    }

    fn respond(&mut self, id: u64, response: Response) {
        self.effects.push_back(Effect::Respond { id, response });
    }

    fn handle_response(
        &mut self,
        now: Instant,
        id: u64,
        result: Result<(Sender, Response), DialError>,
    ) {
        let Some(dial) = self.dials.remove(&id) else { return };
        self.finish_dial(now, dial.purpose, result);
    }

    fn finish_dial(
        &mut self,
        now: Instant,
        purpose: Purpose,
        result: Result<(Sender, Response), DialError>,
    ) {
        if let Purpose::Admission { request, newcomer, holder } = purpose {
            self.decide_admission(now, request, *newcomer, &holder, result);
            return;
        }
        if self.is_over() {
            return;
        }
        match result {
            Ok((by, Response::State { members, highest })) => {
                let myself = by.node == self.me && by.generation == self.me().generation;
                if !myself {
                    self.take_state(now, &purpose, &by, members, highest);
                }
                self.dial_answered(now, purpose, by);
            }
            Ok((by, Response::Pong)) if !purpose.joins() => {
                self.counters.syncs += u64::from(purpose != Purpose::Tell);
                self.dial_answered(now, purpose, by);
            }
            Ok((_, Response::Refused { holder })) => {
                self.phase = Phase::Stopped;
                self.effects.push_back(Effect::Refused { holder });
            }
            Ok((_, Response::Pong)) => {
                let error = StreamError::Unexpected("a pong to another request");
                self.dial_failed(now, purpose, error.into());
            }
            Err(error) => self.dial_failed(now, purpose, error),
        }
    }

    fn dial_answered(&mut self, now: Instant, purpose: Purpose, by: Sender) {
        match purpose {
            Purpose::Seed { index, .. } if by.node == self.me => {
                self.seeds.echoed(now, &mut self.rng, index);
            }
            Purpose::Seed { index, .. } => {
                self.seeds.answered(now, &mut self.rng, index, by.node);
            }
            Purpose::Redial(id) => self.redials.failed(now, &mut self.rng, &id),
            _ => {}
        }
    }

    fn dial_failed(&mut self, now: Instant, purpose: Purpose, error: DialError) {
        match purpose {
            Purpose::Seed { index, .. } => {
                if let Some(seed) = self.seeds.failed(now, &mut self.rng, index) {
                    self.effects.push_back(Effect::SeedUnreachable { seed, error });
                }
            }
            Purpose::Redial(id) => self.redials.failed(now, &mut self.rng, &id),
            _ => {}
        }
    }

    fn leave(&mut self, now: Instant) {
        if self.is_over() {
            return;
        }
        self.phase = Phase::Left;
        let me = Member { state: MemberState::Left, ..self.me().clone() };
        self.put(now, me);
        self.flush();
    }

    fn is_over(&self) -> bool {
        matches!(self.phase, Phase::Left | Phase::Stopped)
    }

    fn dial_seeds(&mut self, now: Instant) {
        if self.is_over() {
            return;
        }
        loop {
            let (me, table) = (&self.me, &self.table);
            let present = |id: &NodeId| id == me || table.get(id).is_some_and(Member::is_present);
            let Some((index, seed)) = self.seeds.take_due(now, present) else { return };
            let join = matches!(self.phase, Phase::Joining { .. });
            let request =
                if join { Request::Join { me: self.me().clone() } } else { self.sync_request() };
            let purpose = Purpose::Seed { index, join };
            self.dial(now, purpose, Target::Seed(seed), request, DIAL_EXPIRY);
        }
    }

    fn dial(
        &mut self,
        now: Instant,
        purpose: Purpose,
        to: Target,
        request: Request,
        within: Duration,
    ) {
        self.next_dial += 1;
        let id = self.next_dial;
        self.dials.insert(id, Dial { purpose, expires: now + within });
        self.effects.push_back(Effect::Dial { id, to, request });
    }

    fn random_other(&mut self) -> Option<Member> {
        let me = &self.me;
        let others: Vec<&Member> = self.table.present().filter(|m| m.id != *me).collect();
        self.rng.choice(others).cloned()
    }

    /// Takes in a record by precedence.
    fn merge(&mut self, now: Instant, mut member: Member, source: Source) {
        let ip = member.gossip.ip();
        let is_forged = member.generation.0 > GENERATION_HEARD_MAX
            || member.incarnation.0 > GENERATION_HEARD_MAX;
        if member.gossip.port() == 0 || ip.is_unspecified() || ip.is_multicast() || is_forged {
            self.counters.records_unusable += 1;
            return;
        }
        if member.id == self.me {
            self.hear_of_myself(now, &member);
            return;
        }
        if member.state == MemberState::Alive {
            // With others' names in their place nobody could accuse it any more.
            member.accusers = Accusers::default();
        }
        match self.table.get(&member.id) {
            // Old tombstones would go round among old members indefinitely; a young node needs them,
            // lest it believe a straggler's record of someone long dead.
            None if !member.is_present() && source == Source::State && !self.syncs.is_young() => {
                return;
            }
            Some(known) if !self.parts.own_verdicts && known.precedence() < member.precedence() => {
            }
            Some(known) => match known.after(&member) {
                Some(after) => member = after,
                None => return,
            },
            None => {}
        }
        self.put(now, member);
    }

    /// Writes a record down, tells subscribers, and keeps it for the detector.
    fn put(&mut self, now: Instant, member: Member) {
        let is_false_alarm = member.state == MemberState::Alive
            && self.table.get(&member.id).is_some_and(|known| {
                known.generation_at() == member.generation_at()
                    && matches!(known.state, MemberState::Suspect | MemberState::Dead)
                    && known.accusers.iter().any(|it| *it == self.me)
            });
        self.counters.false_alarms += u64::from(is_false_alarm);
        let Ok(put) = self.table.put(now, member.clone()) else {
            self.counters.table_full += 1;
            return;
        };
        if let Some(id) = put.evicted {
            self.forget(id);
        }
        if member.id != self.me {
            if member.state == MemberState::Dead {
                let stale = put.event.is_none();
                self.redials.add(now, &mut self.rng, &member.id, stale);
            } else {
                self.redials.remove(&member.id);
            }
            if !member.is_present() {
                self.loads.remove(&member.id);
                self.seeds.gone(now, &mut self.rng, &member.id);
            }
        }
        self.effects.extend(put.event.map(Effect::Event));
        self.changed.members.push(member);
    }

    fn forget(&mut self, id: NodeId) {
        self.redials.remove(&id);
        self.loads.remove(&id);
        self.changed.forgotten.push(id);
    }

    fn flush(&mut self) {
        let mut changed = std::mem::take(&mut self.changed);
        if !changed.forgotten.is_empty() {
            changed.members.retain(|member| self.table.get(&member.id).is_some());
        }
        if changed != Changed::default() {
            self.effects.push_back(Effect::Changed(changed));
        }
    }
}

const _: () = assert!(
    DIAL_EXPIRY.as_millis() > 2 * (CONNECT_TIMEOUT.as_millis() + RESPONSE_TIMEOUT.as_millis()),
    "a dial is given up by who made it before it is given up here"
);
const _: () = assert!(MEMBERS_MAX > 2, "a table has room for this node and another");
