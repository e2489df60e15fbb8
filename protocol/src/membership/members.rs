//! The state machine that owns the member table. It handles precedence, refutation, admission,
//! departure and state exchange.
//!
//! It also decides when and to whom to connect for joins and state exchanges, because both concern
//! the table. The gossip socket only does the I/O, and the failure detector handles datagrams and
//! TCP pings.
//!
//! Invariants:
//!
//! - Of two records with the same id, the one with the greater [`Member::precedence`] wins.
//! - A present (alive or suspected) member is declared dead only by this node's own failure
//!   detector, never on a peer's report.
//! - Only this node updates its own record, and no report from a peer stops the node. If a process
//!   learns of a newer process with the same name, the older process requests a higher generation.
//!   The store grants a higher generation to only one of the two processes.
//! - A member that has left is never dialled.

mod effect;
#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::time::Duration;

use indexmap::IndexMap;

pub use self::effect::{DialError, Effect, Input, MemberCounters, Target};
use super::bounds::{ADMISSION_WAIT, SEEDS_MAX};
use crate::bounds::{CONNECT_TIMEOUT, MEMBERS_MAX, RESPONSE_TIMEOUT};
use crate::id::{Generation, Incarnation, NodeId, Owner};
use crate::machine::Machine;
use crate::member::load::LoadTable;
use crate::member::tags::Tags;
use crate::member::{Accusers, Member, MemberState};
use crate::membership::discovery::Discovery;
use crate::membership::parts::Parts;
use crate::membership::records::Records;
use crate::membership::sync::{Redials, Seeds, Syncs, spread_max};
use crate::membership::table::RecordTable;
use crate::membership::{
    ChangedRecords, MembershipSnapshot, ProbeVerdict, ReceivedGossip, SwimConfig,
};
use crate::time::Instant;
use crate::wire::datagram::Sender;
use crate::wire::stream::{GossipResponse, Request, StreamError};

/// The highest generation or incarnation that a node accepts from a peer.
///
/// Incarnations are counters. Generations are counters or milliseconds since the Unix epoch, and as
/// a timestamp this limit is in the year 10889. A higher value must be forged, and accepting it
/// could leave a node with no higher number to move to.
const GENERATION_ACCEPTED_MAX: u64 = 1 << 48;

/// The maximum number of waiting join requests. A request waits while this node pings the current
/// holder of the requested name.
const ADMISSIONS_MAX: usize = 64;

/// The maximum number of concurrent outgoing streams for state exchanges. Streams to seeds, and
/// pings that check a joining node's name, do not count.
const SYNC_DIALS_MAX: usize = 16;

/// In a mesh with more members than this, a new node does its first state exchange with a random
/// member instead of the seed that admitted it. If 256 nodes joined at once, the seed would
/// otherwise send 256 tables of 256 records, which is 3 MB at 50 bytes per record.
const ADMITTER_MEMBERS_MAX: usize = 256;

/// The timeout of a dial. It covers connecting and the response, with a margin in case the actor
/// that makes the dial is slow.
const DIAL_EXPIRY: Duration = Duration::from_secs(10);

/// The maximum number of concurrent dials: one per seed, one for a join without seeds, and those
/// for admissions and state exchanges.
pub const DIALS_MAX: usize = SEEDS_MAX + 1 + ADMISSIONS_MAX + SYNC_DIALS_MAX;

/// The state machine for one node's member table. [`Input::Start`] must be sent once, before any
/// other input.
#[derive(Debug)]
pub struct Members {
    config: SwimConfig,
    me: NodeId,
    phase: JoinPhase,
    /// The generation that this node requested after becoming a member, and has not received yet.
    asked: Option<Generation>,
    table: RecordTable,
    parts: Parts,
    loads: LoadTable,
    rng: fastrand::Rng,
    seeds: Seeds,
    discovery: Option<Discovery>,
    syncs: Syncs,
    /// The member that admitted this node, kept until the first state exchange.
    admitted_by: Option<NodeId>,
    redials: Redials,
    dials: IndexMap<u64, PendingDial>,
    next_dial: u64,
    changed: ChangedRecords,
    counters: MemberCounters,
    effects: VecDeque<Effect>,
}

/// The phase of this node's own membership.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum JoinPhase {
    /// The node has not been admitted yet, so records with its name may describe an earlier
    /// process. `asked` is the generation that it has requested and not received yet.
    Joining { asked: Option<Generation> },
    /// The node is a member of the mesh.
    Member,
    /// The node has announced its departure.
    Left,
    /// The node must stop.
    Stopped,
}

#[derive(Debug)]
struct PendingDial {
    purpose: DialPurpose,
    expires: Instant,
}

#[derive(Debug, PartialEq, Eq)]
enum DialPurpose {
    /// A dial to the seed at `index`. `join` is set if it requests admission.
    Seed { index: usize, join: bool },
    /// A request for admission, sent to a member because there are no seeds.
    Join,
    /// A state exchange with a random member, or with a node that only the store lists.
    Sync,
    /// A push of the records that a peer's table lacks.
    Push,
    /// An attempt to reconnect to a dead member.
    Redial(NodeId),
    /// A ping to the member that currently holds a newcomer's name.
    Admission { request: u64, newcomer: Box<Member>, holder: Box<Member> },
}

impl DialPurpose {
    /// Returns whether the dial requests this node's admission.
    fn joins(&self) -> bool {
        matches!(self, Self::Seed { join: true, .. } | Self::Join)
    }
}

/// Where a record comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RecordSource {
    /// Gossip about a recent change.
    Datagram,
    /// A full table, whose tombstones may be old.
    State,
}

impl Members {
    /// Creates the state machine for `me`, which joins through `seeds` (host names or addresses,
    /// with a port). `seed` is its random seed. It is idle until [`Input::Start`].
    pub fn new(config: SwimConfig, me: Member, seeds: Vec<String>, seed: u64) -> Self {
        let mut members = Self {
            me: me.id.clone(),
            phase: JoinPhase::Joining { asked: None },
            asked: None,
            table: RecordTable::default(),
            parts: Parts::default(),
            loads: LoadTable::default(),
            rng: fastrand::Rng::with_seed(seed),
            seeds: Seeds::new(&config),
            discovery: None,
            syncs: Syncs::new(&config),
            admitted_by: None,
            redials: Redials::new(&config),
            dials: IndexMap::new(),
            next_dial: 0,
            changed: ChangedRecords::default(),
            counters: MemberCounters::default(),
            effects: VecDeque::new(),
            config,
        };
        members.put(Instant::ZERO, me);
        members.counters.seeds_ignored = members.seeds.add(Instant::ZERO, seeds) as u64;
        members
    }

    /// Sets whether this node dials nodes that appear in [`Input::Listed`] but not in its member
    /// table. By default it does not.
    pub fn with_discovery(self, is_enabled: bool) -> Self {
        Self { discovery: is_enabled.then(Discovery::default), ..self }
    }

    /// Shares interned member records with other tables. Call this before the first input.
    pub fn share_records(&mut self, records: Records) {
        self.table.records = records;
    }

    /// Enables only the given safeguards against false failure detection, to measure their effect.
    /// Call this before the first input.
    #[cfg(feature = "sim")]
    pub fn keep_only(&mut self, parts: Parts) {
        self.parts = parts;
    }

    /// Returns all records in id order, including tombstones.
    pub fn table(&self) -> impl Iterator<Item = &Member> {
        self.table.iter()
    }

    /// Returns this node's own record.
    pub fn me(&self) -> &Member {
        self.table.get(&self.me).expect("the own record is put at construction and never evicted")
    }

    /// Returns the alive and suspected members after all events so far, including events that have
    /// not been polled yet.
    pub fn snapshot(&self) -> MembershipSnapshot {
        self.table.snapshot()
    }

    /// Returns the sequence number of the latest event.
    pub fn epoch(&self) -> u64 {
        self.table.epoch()
    }

    /// Returns a hash of the member table. It is equal on nodes that know the same alive or
    /// suspected members, with the same incarnations.
    pub fn digest(&self) -> u64 {
        self.table.digest()
    }

    /// Returns the latest known loads of present members.
    pub fn loads(&self) -> &LoadTable {
        &self.loads
    }

    /// Returns the number of dials in flight, which is at most [`DIALS_MAX`].
    pub fn open_dials(&self) -> usize {
        self.dials.len()
    }

    /// Returns the cumulative counters.
    pub fn counters(&self) -> &MemberCounters {
        &self.counters
    }

    // Inputs.

    fn start(&mut self, now: Instant) {
        self.syncs.restart(now, &mut self.rng);
        self.flush();
        self.dial_seeds(now);
    }

    fn add_seeds(&mut self, now: Instant, seeds: Vec<String>) {
        self.counters.seeds_ignored += self.seeds.add(now, seeds) as u64;
        self.dial_seeds(now);
    }

    /// Dials nodes that have a lease in the store but are missing from the member table. The store
    /// has already decided which process holds each name, so this starts a state exchange instead
    /// of requesting admission.
    fn discover(&mut self, now: Instant, mut leases: Vec<(Owner, SocketAddr)>) {
        // Wait for any pending join, whose response will contain all members.
        if self.is_over() || self.dials.values().any(|dial| dial.purpose.joins()) {
            return;
        }
        let own = self.me().gossip;
        let Some(discovery) = &mut self.discovery else { return };
        // Skip all known members, even dead ones, because those are redialled separately.
        leases.retain(|(owner, _)| {
            let known = self.table.get(&owner.node);
            owner.node != self.me && known.is_none_or(|it| it.generation < owner.generation)
        });
        for address in discovery.take_due(now, &mut self.rng, &self.config, own, leases) {
            self.sync_with(now, DialPurpose::Sync, address);
        }
    }

    fn handle_heard(&mut self, now: Instant, heard: ReceivedGossip) {
        if self.is_over() {
            return;
        }
        for member in heard.updates {
            self.merge(now, member, RecordSource::Datagram);
        }
        for report in heard.loads {
            let is_present = self.table.get(&report.node).is_some_and(Member::is_present);
            if is_present && report.node != self.me && self.loads.observe(now, &report) {
                self.effects.push_back(Effect::Load(report));
            }
        }
        let alone = self.seeds.is_empty() && self.table.present().nth(1).is_some();
        if alone && self.phase == (JoinPhase::Joining { asked: None }) {
            self.phase = JoinPhase::Member;
        }
        self.flush();
    }

    fn handle_verdict(&mut self, now: Instant, verdict: &ProbeVerdict) {
        if self.is_over() || verdict.id == self.me {
            return;
        }
        let Some(known) = self.table.get(&verdict.id) else { return };
        if (known.generation, known.incarnation) != (verdict.generation, verdict.incarnation) {
            return;
        }
        let mut member = Member { state: verdict.state, ..known.clone() };
        let is_changed = match verdict.state {
            // If the member is already suspected, this node becomes one more accuser.
            MemberState::Suspect => known.is_present() && member.accusers.add(&self.me),
            state => known.state < state,
        };
        if is_changed {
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
            Request::Ping => self.respond(id, GossipResponse::Pong),
            Request::Sync { digest } if digest == self.table.digest() => {
                self.respond(id, GossipResponse::Pong);
            }
            Request::Sync { .. } => {
                let highest = self.table.get(&from.node).map(|known| known.generation);
                self.respond_with_state(id, highest);
            }
            Request::Push { members } => {
                self.merge_state(now, members);
                self.respond(id, GossipResponse::Pong);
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

    fn handle_response(
        &mut self,
        now: Instant,
        id: u64,
        result: Result<(Sender, GossipResponse), DialError>,
    ) {
        let Some(dial) = self.dials.swap_remove(&id) else { return };
        self.finish_dial(now, dial.purpose, result);
    }

    fn leave(&mut self, now: Instant) {
        if self.is_over() {
            return;
        }
        self.phase = JoinPhase::Left;
        let me = Member { state: MemberState::Left, ..self.me().clone() };
        self.put(now, me);
        self.flush();
    }

    // This node's own membership record. Only this node advances the record, and no peer's report
    // can stop the node.

    /// Joins again with the generation that was asked for by [`Effect::GenerationTooLow`].
    fn set_generation(&mut self, now: Instant, generation: Generation) {
        if self.is_over() {
            return;
        }
        let me = Member { generation, incarnation: Incarnation(0), ..self.me().clone() };
        (self.phase, self.asked) = (JoinPhase::Joining { asked: None }, None);
        // Forget the pending joins, whose responses apply only to the old generation.
        self.dials
            .retain(|_, d| !matches!(d.purpose, DialPurpose::Seed { .. } | DialPurpose::Join));
        self.put(now, me);
        self.flush();
        self.syncs.restart(now, &mut self.rng);
        self.seeds.restart(now);
        self.dial_seeds(now);
        if self.seeds.is_empty()
            && let Some(member) = self.random_other()
        {
            let request = Request::Join { me: self.me().clone() };
            self.dial(now, DialPurpose::Join, Target::Addr(member.gossip), request, DIAL_EXPIRY);
        }
    }

    fn set_isolated(&mut self, is_isolated: bool) {
        if self.is_over() {
            return;
        }
        let me = self.me().clone();
        self.effects.push_back(Effect::Event(self.table.set_isolated(is_isolated, &me)));
    }

    /// Sets this node's tags, and increments its incarnation so that peers accept the change.
    fn set_tags(&mut self, now: Instant, tags: Tags) {
        if self.is_over() || tags == self.me().tags {
            return;
        }
        let me = self.me();
        let (generation, is_last) = (me.generation, me.incarnation.0 >= GENERATION_ACCEPTED_MAX);
        let incarnation = if is_last { me.incarnation } else { me.incarnation.next() };
        self.put(now, Member { incarnation, tags, ..me.clone() });
        self.flush();
        if is_last {
            // Peers would reject a higher incarnation, so request a new generation.
            self.request_generation_above(generation);
        }
    }

    /// Handles a peer's record of this node. Refutes an accusation with a higher incarnation. If
    /// the record has a newer generation, requests a still higher one from the store.
    fn handle_own_record(&mut self, now: Instant, said: &Member) {
        let me = self.me();
        if said.generation > me.generation {
            self.request_generation_above(said.generation);
        } else if said.generation_at() == me.generation_at() && said.precedence() > me.precedence()
        {
            if said.incarnation.0 == GENERATION_ACCEPTED_MAX {
                // Peers would reject a higher incarnation, so request a new generation.
                return self.request_generation_above(me.generation);
            }
            let me = Member { incarnation: said.incarnation.next(), ..me.clone() };
            self.counters.refutations += 1;
            self.put(now, me);
        }
    }

    /// Requests a generation above `by`, because the mesh knows a newer process with this name.
    ///
    /// The newer process is either another live process, or an earlier run of this node whose store
    /// has since been lost. The store's response to the request distinguishes the two cases.
    fn request_generation_above(&mut self, by: Generation) {
        // Ignore a generation in the upper half of the accepted range, so that enough higher
        // generations always remain.
        if by.0 > GENERATION_ACCEPTED_MAX / 2 {
            return;
        }
        let asked = match &mut self.phase {
            JoinPhase::Joining { asked } => asked,
            JoinPhase::Member => &mut self.asked,
            JoinPhase::Left | JoinPhase::Stopped => return,
        };
        let at_least = by.next();
        if asked.is_none_or(|asked| asked < at_least) {
            *asked = Some(at_least);
            self.effects.push_back(Effect::GenerationTooLow { at_least });
        }
    }

    fn is_over(&self) -> bool {
        matches!(self.phase, JoinPhase::Left | JoinPhase::Stopped)
    }

    // Admission of joining nodes, and name conflicts.
    //
    // If no alive or suspected member has the newcomer's name, the newcomer is admitted
    // immediately, from any address. Otherwise that member's address is pinged first, and a process
    // that answers there keeps the name.

    fn handle_join(&mut self, now: Instant, id: u64, newcomer: Member) {
        if newcomer.id == self.me {
            // Compare the address too, because two different stores may grant the same generation.
            let me = self.me();
            let itself =
                newcomer.generation_at() == me.generation_at() && newcomer.gossip == me.gossip;
            let response = if itself {
                GossipResponse::State { members: Vec::new(), highest: None }
            } else {
                self.counters.newcomers_refused += 1;
                GossipResponse::Refused { holder: self.me().gossip }
            };
            self.respond(id, response);
            return;
        }
        match self.table.get(&newcomer.id) {
            Some(holder) if holder.is_present() && holder.gossip != newcomer.gossip => {
                self.ping_name_holder(now, id, newcomer, holder.clone());
            }
            _ => self.admit(now, id, newcomer),
        }
    }

    /// Pings `holder`, a member with the newcomer's name at a different address. If `holder`
    /// answers, it keeps the name.
    fn ping_name_holder(&mut self, now: Instant, request: u64, newcomer: Member, holder: Member) {
        let pending = self
            .dials
            .values()
            .filter(|d| matches!(d.purpose, DialPurpose::Admission { .. }))
            .count();
        if pending >= ADMISSIONS_MAX {
            self.effects.push_back(Effect::Decline { id: request });
            return;
        }
        let to = Target::Addr(holder.gossip);
        let (newcomer, holder) = (newcomer.into(), holder.into());
        let purpose = DialPurpose::Admission { request, newcomer, holder };
        self.dial(now, purpose, to, Request::Ping, ADMISSION_WAIT);
    }

    /// Admits a newcomer from any address. If the mesh knows another process with the same name and
    /// an equal or higher generation, the newcomer must instead join again with a still higher
    /// generation.
    fn admit(&mut self, now: Instant, id: u64, newcomer: Member) {
        let known = self.table.get(&newcomer.id);
        let same_process = |k: &&Member| {
            k.generation_at() == newcomer.generation_at() && k.state != MemberState::Left
        };
        let highest = known.filter(|k| !same_process(k)).map(|known| known.generation);
        if highest.is_some_and(|highest| highest >= newcomer.generation) {
            self.respond(id, GossipResponse::State { members: Vec::new(), highest });
            return;
        }
        let name = newcomer.id.clone();
        self.merge(now, newcomer, RecordSource::State);
        if self.table.get(&name).is_none() {
            self.effects.push_back(Effect::Decline { id });
            return;
        }
        if self.phase == (JoinPhase::Joining { asked: None }) && self.seeds.is_empty() {
            self.phase = JoinPhase::Member;
        }
        self.flush();
        self.respond_with_state(id, highest);
    }

    fn decide_admission(
        &mut self,
        now: Instant,
        request: u64,
        newcomer: Member,
        holder: &Member,
        result: Result<(Sender, GossipResponse), DialError>,
    ) {
        if self.is_over() {
            self.effects.push_back(Effect::Decline { id: request });
            return;
        }
        let held = result.is_ok_and(|(by, response)| {
            // The process that answers at the old address may be the newcomer itself, in its newer
            // generation.
            let itself = by.generation == newcomer.generation && by.generation > holder.generation;
            response == GossipResponse::Pong
                && by.node == holder.id
                && by.generation >= holder.generation
                && !itself
        });
        if held {
            self.counters.newcomers_refused += 1;
            self.respond(request, GossipResponse::Refused { holder: holder.gossip });
        } else {
            self.admit(now, request, newcomer);
        }
    }

    // State exchange (anti-entropy): two nodes reconcile their member tables.
    //
    // The initiator sends a digest of its table. If the peer's digest is equal, the exchange is over.
    // Otherwise the peer sends its table, and the initiator replies with the records that the peer
    // lacks.
    //
    // If an exchange brings many changes, they are not gossiped, because they would fill datagrams for
    // minutes. Suspicions are the exception, since the suspect must learn of them. Instead the node
    // soon starts another exchange with a different peer, and repeats this until few changes remain.

    /// Chooses the peer for the next state exchange, normally at random.
    ///
    /// The first exchange is with the member that admitted this node, because that member knows
    /// which other nodes joined concurrently. A large mesh skips this rule, to avoid overloading
    /// that member.
    fn sync_partner(&mut self) -> Option<Member> {
        let first = self.admitted_by.take().filter(|_| self.table.len() <= ADMITTER_MEMBERS_MAX);
        let first = first.and_then(|id| self.table.get(&id)).filter(|member| member.is_present());
        first.cloned().or_else(|| self.random_other())
    }

    fn sync_with(&mut self, now: Instant, purpose: DialPurpose, addr: SocketAddr) {
        let request = self.sync_request();
        self.dial_within_bound(now, purpose, addr, request);
    }

    fn dial_within_bound(
        &mut self,
        now: Instant,
        purpose: DialPurpose,
        addr: SocketAddr,
        request: Request,
    ) {
        let is_exchange = |d: &&PendingDial| {
            matches!(d.purpose, DialPurpose::Sync | DialPurpose::Push | DialPurpose::Redial(_))
        };
        if self.dials.values().filter(is_exchange).count() >= SYNC_DIALS_MAX {
            self.dial_failed(now, purpose, DialError::TimedOut);
            return;
        }
        self.dial(now, purpose, Target::Addr(addr), request, DIAL_EXPIRY);
    }

    fn sync_request(&self) -> Request {
        Request::Sync { digest: self.table.digest() }
    }

    fn respond_with_state(&mut self, id: u64, highest: Option<Generation>) {
        let members = self.table.iter().cloned().collect();
        self.respond(id, GossipResponse::State { members, highest });
    }

    fn take_state(
        &mut self,
        now: Instant,
        purpose: &DialPurpose,
        by: &Sender,
        members: Vec<Member>,
        highest: Option<Generation>,
    ) {
        self.counters.syncs += 1;
        let mine = self.me().generation;
        if purpose.joins() {
            if let Some(highest) = highest.filter(|highest| *highest >= mine) {
                self.request_generation_above(highest);
            } else if self.phase == (JoinPhase::Joining { asked: None }) {
                self.phase = JoinPhase::Member;
                self.admitted_by = Some(by.node.clone());
                self.effects.push_back(Effect::Joined);
                self.syncs.joined(now, &mut self.rng);
            }
        } else if let Some(highest) = highest.filter(|highest| *highest > mine) {
            self.request_generation_above(highest);
        }
        let lacks = if purpose.joins() { Vec::new() } else { self.table.newer_than(&members) };
        self.merge_state(now, members);
        if let Some(addr) = self.table.get(&by.node).map(|by| by.gossip)
            && !lacks.is_empty()
            && !self.is_over()
        {
            let request = Request::Push { members: lacks };
            self.dial_within_bound(now, DialPurpose::Push, addr, request);
        }
    }

    /// Merges records from a peer's table.
    fn merge_state(&mut self, now: Instant, members: Vec<Member>) {
        self.flush();
        for member in members {
            self.merge(now, member, RecordSource::State);
        }
        if self.changed.members.len() > spread_max(self.table.len()) {
            self.changed.by_exchange = true;
            self.syncs.accelerate(now, &mut self.rng);
        }
        self.flush();
    }

    // Streams: dialling peers and responding to them.

    fn dial_seeds(&mut self, now: Instant) {
        if self.is_over() {
            return;
        }
        loop {
            let (me, table) = (&self.me, &self.table);
            let present = |id: &NodeId| id == me || table.get(id).is_some_and(Member::is_present);
            let Some((index, seed)) = self.seeds.take_due(now, present) else { return };
            let join = matches!(self.phase, JoinPhase::Joining { .. });
            let request =
                if join { Request::Join { me: self.me().clone() } } else { self.sync_request() };
            let purpose = DialPurpose::Seed { index, join };
            self.dial(now, purpose, Target::Seed(seed), request, DIAL_EXPIRY);
        }
    }

    fn dial(
        &mut self,
        now: Instant,
        purpose: DialPurpose,
        to: Target,
        request: Request,
        within: Duration,
    ) {
        self.next_dial += 1;
        let id = self.next_dial;
        self.dials.insert(id, PendingDial { purpose, expires: now + within });
        self.effects.push_back(Effect::Dial { id, to, request });
    }

    fn finish_dial(
        &mut self,
        now: Instant,
        purpose: DialPurpose,
        result: Result<(Sender, GossipResponse), DialError>,
    ) {
        if let DialPurpose::Admission { request, newcomer, holder } = purpose {
            self.decide_admission(now, request, *newcomer, &holder, result);
            return;
        }
        if self.is_over() {
            return;
        }
        match result {
            Ok((by, GossipResponse::State { members, highest })) => {
                let myself = by.node == self.me && by.generation == self.me().generation;
                if !myself {
                    self.take_state(now, &purpose, &by, members, highest);
                }
                self.dial_answered(now, purpose, by);
            }
            Ok((by, GossipResponse::Pong)) if !purpose.joins() => {
                self.counters.syncs += u64::from(purpose != DialPurpose::Push);
                self.dial_answered(now, purpose, by);
            }
            Ok((_, GossipResponse::Refused { holder })) => {
                self.phase = JoinPhase::Stopped;
                self.effects.push_back(Effect::Refused { holder });
            }
            Ok((_, GossipResponse::Pong)) => {
                let error = StreamError::Unexpected(
                    "the peer replied with a pong, but the request was not a ping",
                );
                self.dial_failed(now, purpose, error.into());
            }
            Err(error) => self.dial_failed(now, purpose, error),
        }
    }

    fn dial_answered(&mut self, now: Instant, purpose: DialPurpose, by: Sender) {
        match purpose {
            DialPurpose::Seed { index, .. } if by.node == self.me => {
                let was_alone = self.seeds.are_all_self();
                self.seeds.echoed(now, &mut self.rng, index);
                if !was_alone && self.seeds.are_all_self() {
                    self.effects.push_back(Effect::OwnSeed);
                }
            }
            DialPurpose::Seed { index, .. } => {
                self.seeds.answered(now, &mut self.rng, index, by.node);
            }
            DialPurpose::Redial(id) => self.redials.failed(now, &mut self.rng, &id),
            _ => {}
        }
    }

    fn dial_failed(&mut self, now: Instant, purpose: DialPurpose, error: DialError) {
        match purpose {
            DialPurpose::Seed { index, .. } => {
                if let Some(seed) = self.seeds.failed(now, &mut self.rng, index) {
                    self.effects.push_back(Effect::SeedUnreachable { seed, error });
                }
            }
            DialPurpose::Redial(id) => self.redials.failed(now, &mut self.rng, &id),
            _ => {}
        }
    }

    fn respond(&mut self, id: u64, response: GossipResponse) {
        self.effects.push_back(Effect::Respond { id, response });
    }

    fn random_other(&mut self) -> Option<Member> {
        let me = &self.me;
        let others: Vec<&Member> = self.table.present().filter(|m| m.id != *me).collect();
        self.rng.choice(others).cloned()
    }

    // Writing to the table.

    /// Merges a record into the table, according to precedence.
    fn merge(&mut self, now: Instant, mut member: Member, source: RecordSource) {
        let ip = member.gossip.ip();
        let is_forged = member.generation.0 > GENERATION_ACCEPTED_MAX
            || member.incarnation.0 > GENERATION_ACCEPTED_MAX;
        if member.gossip.port() == 0 || ip.is_unspecified() || ip.is_multicast() || is_forged {
            self.counters.records_unusable += 1;
            return;
        }
        if member.id == self.me {
            self.handle_own_record(now, &member);
            return;
        }
        if member.state == MemberState::Alive {
            // Clear the accusers of an alive record, because a full list would block new
            // accusations.
            member.accusers = Accusers::default();
        }
        match self.table.get(&member.id) {
            // Ignore a peer's tombstones of unknown members. Otherwise the tombstones would
            // circulate forever. A node that has joined recently does keep such tombstones, so that
            // it can reject stale records of long-dead members.
            None if !member.is_present()
                && source == RecordSource::State
                && !self.syncs.is_young() =>
            {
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

    /// Stores a record, notifies subscribers, and queues the change for the detector.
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
        if changed != ChangedRecords::default() {
            self.effects.push_back(Effect::Changed(changed));
        }
    }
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
            Input::Listed(leases) => self.discover(now, leases),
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
            self.sync_with(now, DialPurpose::Sync, member.gossip);
        }
        while let Some(id) = self.redials.take_due(now) {
            match self.table.get(&id).map(|member| member.gossip) {
                Some(addr) => self.sync_with(now, DialPurpose::Redial(id), addr),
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

const _: () = assert!(
    DIAL_EXPIRY.as_millis() > 2 * (CONNECT_TIMEOUT.as_millis() + RESPONSE_TIMEOUT.as_millis()),
    "a dial is given up by who made it before it is given up here"
);
const _: () = assert!(MEMBERS_MAX > 2, "a table has room for this node and another");
