//! Routes a call to its actor, and stores the call if it cannot be answered soon.
//!
//! Storing a call is always safe, even while a turn on any node is committing the same call. Both
//! writes insert the same job id, and only the first has an effect.

use std::sync::Arc;
use std::time::Duration;

use super::Host;
use super::actor::{Actor, ActorCall, ActorPhase, MUST_LEAD, Novelty, ReadNeed};
use super::effect::{Effect, Event, HostRequest};
use super::repeats::has_new_id;
use crate::dispatch::placement::check_job;
use crate::durable::bounds::{PEER_BACKOFF, REPEATS_SUSPECTED_FOR, VERDICTS_MAX};
use crate::durable::frame::{HostFrame, Reply, WireMessage};
use crate::id::NodeId;
use crate::job::queue::HandlerQueue;
use crate::job::{ClaimedJob, Due, JobSpec, Permit};
use crate::store::actors::state::StateKey;
use crate::store::jobs::insert::insert_units;
use crate::store::{Insert, Inserted, NewJob, StoreError, StoreResult};
use crate::wire::nudge::Nudge;

/// The maximum size of the calls that a node holds in memory, in units: one per call, plus one per
/// KiB of arguments. One tenant can use half. Further calls are enqueued like ordinary jobs.
const CALL_UNITS_MAX: usize = 32_768;

/// A call is stored once it has waited or run for this long. Operators can then see and cancel it.
const STORE_CALL_AFTER: Duration = Duration::from_secs(1);

/// The maximum number of stored calls whose arrival times an actor remembers (24 KiB). A call
/// beyond that number can be overtaken by a timer that became due after the call arrived.
const ARRIVALS_MAX: usize = 1_024;

/// How long a node waits for another node to answer or store a call, before it stores the call itself.
const RELAYED_CALL_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a node caches the store's answer that a kind of message is neither paused nor under a
/// mesh-wide limit. Each commit checks and renews the answer. This value therefore only bounds how
/// long handlers do wasted work after a new pause or limit.
const CLEARANCE_TTL: Duration = Duration::from_secs(1);

impl Host {
    /// Handles a call from a caller on this node.
    pub(super) fn call(&mut self, caller: u64, job: JobSpec, is_of_handler: bool) {
        self.handlers.extend(is_of_handler.then_some((caller, false)));
        let is_new = has_new_id(&job);
        let is_job =
            self.config.here.contains(&job.handler) && !self.accepts.contains(&job.handler);
        let is_welcome = is_of_handler || !self.is_draining;
        let may_route = is_welcome && !is_job && self.config.known.contains_key(&job.handler);
        // As a last resort, use this host even if it is closed.
        let me = || (self.is_leased && self.hosts(&job)).then(|| self.owner.node.clone());
        let node = self.host_of(&job).or_else(me).filter(|_| may_route);
        let call = self.admit((None, caller), node.as_ref().map(|_| job), 0, is_new);
        match call.zip(node) {
            Some((call, node)) if node == self.owner.node => self.deliver(call),
            Some((call, node)) => self.relay(call, node),
            None => {}
        }
    }

    pub(super) fn receive(&mut self, from: NodeId, frame: HostFrame) {
        match frame {
            HostFrame::Call { number, hops, is_new, message } => {
                let job = self.config.here.apply_defaults(message.into_spec());
                let job = Some(job).filter(|job| self.is_open() && self.hosts(job));
                if let Some(call) = self.admit((Some(from), number), job, hops, is_new) {
                    self.deliver(call);
                }
            }
            HostFrame::Reply(number, reply) => match (self.relayed.remove(&number), reply) {
                (Some((node, call)), Reply::Declined) => {
                    self.readers.invalidate_peer(self.now, &node);
                    self.unlinked.insert(node, self.now + PEER_BACKOFF);
                    self.take_back(call);
                }
                (Some((_, call)), reply) => self.reply(call, reply),
                (None, _) => {}
            },
            HostFrame::Stored(tenant, key) => self.wake(&StateKey { tenant, key }),
            HostFrame::Inspect { question, actor, record }
                if self.is_open() && self.kinds.contains(&actor) =>
            {
                self.effects.push_back(Effect::Inspect { peer: from, question, actor, record });
            }
            HostFrame::Inspect { question, .. } => {
                self.effects.push_back(Effect::Send(from, HostFrame::Inspected(question, false)));
            }
            HostFrame::Inspected(question, can_read) => {
                self.readers.answered(question, from, can_read);
                self.resume_settled();
            }
        }
    }

    /// Returns the call if it is valid and there is room for it. Otherwise replies to the caller
    /// with `Declined` or `Overloaded`.
    fn admit(
        &mut self,
        caller: (Option<NodeId>, u64),
        job: Option<JobSpec>,
        hops: u8,
        is_new: bool,
    ) -> Option<ActorCall> {
        let (all, by_tenant) = &mut self.call_units;
        let has_room = |job: &JobSpec| {
            *all < CALL_UNITS_MAX
                && by_tenant.get(&job.tenant).is_none_or(|it| *it < CALL_UNITS_MAX / 2)
        };
        let job =
            job.filter(WireMessage::is_direct).filter(has_room).and_then(|job| check_job(job).ok());
        let Some((key, job)) = job.as_ref().and_then(StateKey::of).zip(job) else {
            self.send_reply(caller, Reply::Declined);
            return None;
        };
        if let Some(max) = self.config.sharing.tenants.of(&job.tenant).longest_wait()
            && let Some(waited) = self.busy.get(&key).map(|it| it.waited).filter(|it| *it > max)
        {
            self.send_reply(caller, Reply::Overloaded(waited));
            return None;
        }
        *all += insert_units(&job);
        *by_tenant.entry(job.tenant.clone()).or_default() += insert_units(&job);
        let novelty = self.novelty(&job, is_new);
        Some(ActorCall { caller, key, job: job.into(), number: 0, since: self.now, hops, novelty })
    }

    pub(super) fn reply(&mut self, ActorCall { caller, job, .. }: ActorCall, reply: Reply) {
        let (all, by_tenant) = &mut self.call_units;
        *all -= insert_units(&job);
        if *by_tenant
            .entry(job.tenant.clone())
            .and_modify(|it| *it -= insert_units(&job))
            .or_default()
            == 0
        {
            by_tenant.swap_remove(&job.tenant);
        }
        self.send_reply(caller, reply);
    }

    fn send_reply(&mut self, (node, number): (Option<NodeId>, u64), reply: Reply) {
        let is_of_handler = node.is_none() && self.handlers.swap_remove(&number).is_some();
        if is_of_handler && !matches!(reply, Reply::Done(_)) {
            self.handlers.insert(number, true);
            if std::mem::take(&mut self.is_closed) {
                self.intake.expect(self.now, Duration::ZERO);
            }
        }
        self.effects.push_back(match (node, reply) {
            (None, reply) => Effect::Reply(number, reply),
            (Some(node), Reply::Failed(_)) => {
                Effect::Send(node, HostFrame::Reply(number, Reply::Declined))
            }
            (Some(node), reply) => Effect::Send(node, HostFrame::Reply(number, reply)),
        });
    }

    fn deliver(&mut self, call: ActorCall) {
        let call = ActorCall { number: self.number(), since: self.now, ..call };
        self.with(&call.key.clone(), |_, actor| actor.mailbox.push_back(call));
    }

    // Other nodes.

    pub(super) fn is_linked(&self, node: &NodeId) -> bool {
        !self.mesh.roles.unlinked().contains(node)
            && self.unlinked.get(node).is_none_or(|until| *until <= self.now)
    }

    /// Returns the first node on the hash ring that can run a message and can be reached.
    pub(super) fn host_of(&self, job: &JobSpec) -> Option<NodeId> {
        let (router, me, of) = (&self.mesh.router, &self.owner.node, HandlerQueue::of(job));
        let is_able = |node: &NodeId| match node == me {
            true => self.is_open() && self.hosts(job),
            false => self.is_linked(node) && router.peers().runs(node, &of),
        };
        let owner = router.ring().owner_among(job.terms.serial.as_deref()?, is_able);
        owner.or_else(|| is_able(me).then_some(me)).cloned()
    }

    /// Chooses a job's affinity on the hash ring. A job without a routing key stays on `preferred`
    /// if that node can run it.
    pub(super) fn place(&self, job: &JobSpec, preferred: &NodeId) -> NodeId {
        let (router, of) = (&self.mesh.router, HandlerQueue::of(job));
        let runs = |node: &NodeId| {
            router.peers().runs(node, &of) && !(self.is_closed && *node == self.owner.node)
        };
        let node = match &job.key {
            Some(key) => router.ring().owner_among(key, runs),
            None if runs(preferred) => None,
            None => router.ring().owner_among(&job.id.to_string(), runs),
        };
        node.unwrap_or(preferred).clone()
    }

    pub(super) fn relay(&mut self, call: ActorCall, node: NodeId) {
        let (number, call) =
            (self.number(), ActorCall { since: self.now, hops: call.hops + 1, ..call });
        let message = WireMessage::new(call.job.clone());
        let is_new = call.novelty == Novelty::New;
        let frame = HostFrame::Call { number, hops: call.hops, is_new, message };
        self.effects.push_back(Effect::Send(node.clone(), frame));
        self.relayed.insert(number, (node, call));
    }

    /// Stops waiting for a peer's replies, and sends it no calls for `PEER_BACKOFF`.
    pub(super) fn unlink(&mut self, node: &NodeId) {
        self.suspects_repeats_until = self.now + REPEATS_SUSPECTED_FOR;
        self.unlinked.retain(|_, until| self.now < *until);
        if self.unlinked.insert(node.clone(), self.now + PEER_BACKOFF).is_none() {
            // The nudge makes up for any notifications of stored messages that the peer has missed.
            self.effects.push_back(Effect::Nudge(node.clone(), Nudge::now(0)));
        }
        let calls = self.relayed.extract_if(.., |_, (to, _)| to == node).collect::<Vec<_>>();
        calls.into_iter().for_each(|(_, (_, call))| self.take_back(call));
        self.readers.invalidate_peer(self.now, node);
        self.resume_settled();
    }

    /// Stores a forwarded call that the peer has not answered. The call may have been handled
    /// there, or may have crashed the peer.
    fn take_back(&mut self, call: ActorCall) {
        let call = ActorCall { novelty: Novelty::Repeat, ..call };
        if self.hosts(&call.job) {
            self.deliver(call);
        } else {
            self.insert(vec![call], false, false);
        }
    }

    /// Notifies `node` of a job that this node has stored. For a due message, the notification
    /// names the actor.
    pub(super) fn announce(&mut self, job: &JobSpec, node: NodeId) {
        let due_in = Duration::from_millis(match job.due {
            Due::AtOnce => 0,
            Due::At { unix_ms } => unix_ms.saturating_sub(self.unix_ms),
            Due::After { ms } => ms,
        });
        let key = StateKey::of(job).filter(|_| job.is_message() && due_in.is_zero());
        match (key, node == self.owner.node) {
            (Some(key), true) if self.hosts(job) => self.to_wake.push(key),
            (_, true) if self.accepts.runs(job) => self.intake.expect(self.now, due_in),
            (Some(StateKey { tenant, key }), false) if self.is_linked(&node) => {
                self.effects.push_back(Effect::Send(node, HostFrame::Stored(tenant, key)));
            }
            _ => self
                .effects
                .push_back(Effect::Nudge(node, Nudge { priority: job.priority, due_in })),
        }
    }

    // The store.

    /// Returns `Some(true)` if jobs like `job` are neither paused nor under a mesh-wide limit, and
    /// `None` if the store has not been asked recently.
    pub(super) fn clearance(&self, job: &JobSpec) -> Option<bool> {
        let (is_free, until) = self.clearances.get(&(job.tenant.clone(), HandlerQueue::of(job)))?;
        (self.now < *until).then_some(*is_free)
    }

    pub(super) fn set_clearance(&mut self, job: &JobSpec, is_free: Option<bool>) {
        if self.clearances.len() >= VERDICTS_MAX {
            self.clearances.clear();
        }
        let kind = (job.tenant.clone(), HandlerQueue::of(job));
        match is_free {
            Some(is_free) => self.clearances.insert(kind, (is_free, self.now + CLEARANCE_TTL)),
            None => self.clearances.swap_remove(&kind),
        };
    }

    pub(super) fn sweep_calls(&mut self) {
        let now = self.now;
        while let Some((node, _)) =
            self.relayed.values().next().filter(|it| it.1.since + RELAYED_CALL_TIMEOUT <= now)
        {
            self.unlink(&node.clone());
        }
        let is_late = |it: &Actor| {
            it.mailbox.front().is_some_and(|call| call.since + STORE_CALL_AFTER <= now)
        };
        self.with_each(is_late, Self::store_mailbox);
    }

    /// Stores all calls in an actor's mailbox. If possible, the insert also claims the first call,
    /// so that it can start the next turn.
    pub(super) fn store_mailbox(&mut self, actor: &mut Actor) {
        if actor.mailbox.is_empty() || std::mem::replace(&mut actor.is_storing, true) {
            return;
        }
        if matches!(actor.phase, ActorPhase::Queued(_)) && actor.leader.is_none() {
            self.release_turn_slot(actor);
        }
        let has_begun = matches!(actor.phase, ActorPhase::Running(_)) || actor.deferred.is_some();
        let lane = self.turn_slots.lane(&actor.key.tenant, &actor.kind, None);
        let may_lead = has_begun || (self.may_claim(actor) && self.turn_slots.is_quiet(&lane));
        let room = ARRIVALS_MAX - actor.known.arrivals.len();
        actor
            .known
            .arrivals
            .extend(actor.mailbox.iter().take(room).map(|it| (it.job.id, it.since)));
        actor.unreported.get_or_insert(actor.mailbox[0].since);
        self.insert(actor.mailbox.drain(..).collect(), true, may_lead && actor.leader.is_none());
    }

    fn insert(&mut self, calls: Vec<ActorCall>, is_of_mailbox: bool, may_lead: bool) {
        let (number, me) = (self.number(), &self.owner.node);
        let jobs = calls.iter().enumerate().map(|(nth, ActorCall { job, novelty, .. })| {
            let leads = may_lead && nth == 0;
            let affinity = self.host_of(job).unwrap_or_else(|| self.place(job, me));
            let mut spec = job.clone();
            if *novelty == Novelty::Repeat && self.now < self.suspects_repeats_until {
                Arc::make_mut(&mut spec).due = MUST_LEAD;
            }
            NewJob { spec, affinity, claim: leads, start: leads }
        });
        let insert = Insert { owner: self.owner.clone(), jobs: jobs.collect() };
        self.effects.push_back(Effect::Store(HostRequest::Insert(number, insert)));
        self.storing.insert(number, (calls, is_of_mailbox));
    }

    pub(super) fn stored(&mut self, number: u64, response: StoreResult<Vec<Inserted>>) {
        let Some((mut calls, is_of_mailbox)) = self.storing.swap_remove(&number) else { return };
        let (key, first) = (calls[0].key.clone(), calls[0].job.clone());
        let mut leader = None;
        match response {
            Ok(all) => {
                leader = all.first().and_then(|inserted| self.leader_of(&first, *inserted));
                for (call, inserted) in calls.into_iter().zip(all) {
                    let is_new = inserted != Inserted::Duplicate;
                    self.effects
                        .extend(is_new.then(|| Effect::Event(Event::Accepted(call.job.clone()))));
                    self.reply(call, Reply::Stored);
                }
            }
            // Retry without claiming, because only the claim needs the lease.
            Err(StoreError::LeaseLost(_)) => return self.insert(calls, is_of_mailbox, false),
            // One bad message must not fail the others.
            Err(StoreError::Unusable(_)) if calls.len() > 1 => {
                let last = calls.split_off(calls.len() - 1);
                calls.into_iter().for_each(|call| self.insert(vec![call], false, false));
                return self.insert(last, is_of_mailbox, false);
            }
            Err(error) => {
                calls.into_iter().for_each(|call| self.reply(call, Reply::Failed(error.clone())));
            }
        }
        if !is_of_mailbox {
            let node = self.host_of(&first).unwrap_or_else(|| self.place(&first, &self.owner.node));
            return self.announce(&first, node);
        }
        self.with(&key, |_, actor| {
            actor.is_storing = false;
            actor.arrived = leader.or(actor.arrived.take());
            actor.request_read(ReadNeed::Hinted);
        });
    }

    fn leader_of(&self, job: &Arc<JobSpec>, inserted: Inserted) -> Option<ClaimedJob> {
        let (token, is_started) = inserted.claim()?;
        let permit =
            if matches!(inserted, Inserted::Gated { .. }) { Permit::Spare } else { Permit::None };
        let started_in = is_started.then_some(self.owner.generation);
        Some(ClaimedJob { token, started_in, permit, ..ClaimedJob::unclaimed(job.clone()) })
    }
}
