//! Simulates the `ActorHost` actor and its callers by routing the effects of the real [`Host`].

use std::collections::BTreeMap;

use super::actor_shard::SimActorShard;
use super::actors::Actors;
use super::ledger::{Ledger, Version};
use super::{JobKind, Jobs, Message, NodePart, Output, Refused, SimStoreCall, ToActors, ToDeque};
use crate::dispatch::notice::Notice;
use crate::dispatch::placement::RunsAt;
use crate::dispatch::{deque, lease, outcomes, steal};
use crate::durable::host::{Effect, Event, Input};
use crate::durable::{Host, HostConfig, HostFrame, Reply};
use crate::job::HandlerRetries;
use crate::machine::Machine;
use crate::store::Release;
use crate::time::Instant;

/// An actor host counts as busy-looping if its deadline is still in the past after this many
/// consecutive timeouts.
const OVERDUE_MAX: u32 = 3;

impl Jobs {
    /// Adds an actor host to a new node.
    pub(in crate::sim) fn with_actors(mut self, version: Version, seed: u64) -> Self {
        let (here, names) = (self.handlers.clone(), JobKind::MESSAGES.map(JobKind::handler));
        let hosted = names.iter().filter(|name| here.contains(name)).cloned().collect();
        let at = |name| if here.contains(name) { RunsAt::Here } else { RunsAt::Elsewhere };
        let config = HostConfig {
            known: names.iter().map(|name| (name.clone(), at(name))).collect(),
            types: names.iter().map(|name| (name.clone(), Ledger::NAME.into())).collect(),
            policies: names
                .iter()
                .map(|name| {
                    (name.clone(), HandlerRetries { policy: self.config.retry, period: None })
                })
                .collect(),
            sharing: self.config.sharing.clone(),
            polling: self.config.polling,
            affinity_wait: self.config.deque.affinity_wait,
            here,
        };
        self.dispatcher = self.dispatcher.with_host(hosted);
        self.actors = Some(Box::new(Actors {
            host: Host::new(self.owner(), config, seed),
            shard: SimActorShard::new(version),
            callers: BTreeMap::new(),
            last_caller: 0,
            is_flush_sent: false,
            is_draining: false,
            overdue: 0,
            timeouts: 0,
        }));
        self
    }

    /// Sends an input to the actor host, if the node has one.
    pub(super) fn post_to_host(&mut self, from: NodePart, input: Input) {
        if self.actors.is_some() {
            self.post(from, Message::Actors(ToActors::Input(input.into())));
        }
    }

    /// Sends the executor's reply to the lease keeper, through the actor host if the node has one.
    pub(super) fn answer_leases(&mut self, input: lease::Input) {
        let message = match self.actors {
            Some(_) => Message::Actors(ToActors::Leases(input)),
            None => Message::Leases(input),
        };
        self.post(NodePart::Executor, message);
    }

    /// Takes the actors out of the node, and refreshes the actor host's time and generation.
    fn take_actors(&mut self, now: Instant) -> Option<Box<Actors>> {
        let mut it = self.actors.take()?;
        it.host.handle(now, Input::Time(self.now_ms));
        it.host.handle(now, Input::Generation(self.lease.generation));
        Some(it)
    }

    pub(super) fn handle_actors(&mut self, now: Instant, message: ToActors) {
        let Some(mut it) = self.take_actors(now) else { return };
        let is_batched = matches!(message, ToActors::CallActor(_) | ToActors::Input(_));
        match message {
            ToActors::CallActor(job) => {
                it.last_caller += 1;
                it.callers.insert(it.last_caller, (*job).clone());
                let call = Input::Call { caller: it.last_caller, job: *job, is_of_handler: false };
                it.host.handle(now, call);
            }
            ToActors::Input(input) => {
                if matches!(&*input, Input::Response(response) if response.error().is_some()) {
                    self.post(NodePart::Actors, Message::Leases(lease::Input::RequestFailed));
                }
                it.host.handle(now, *input);
            }
            ToActors::Flush => it.is_flush_sent = false,
            ToActors::Leases(mut input) => {
                match &mut input {
                    lease::Input::Audited(audit) => it.host.audit(audit),
                    _ => it.host.handle(now, Input::CancelAll),
                }
                self.post(NodePart::Actors, Message::Leases(input));
            }
            ToActors::Drain => {
                self.thief.handle(now, steal::Input::Close);
                let claims = self.dispatcher.close();
                self.ask(SimStoreCall::Release(Release { owner: self.owner(), claims }));
                it.is_draining = true;
                it.host.handle(now, Input::Close);
            }
        }
        if !is_batched {
            self.drive_actors(now, &mut it);
        } else if !std::mem::replace(&mut it.is_flush_sent, true) {
            self.post(NodePart::Actors, Message::Actors(ToActors::Flush));
        }
        self.actors = Some(it);
    }

    pub(super) fn wake_actors(&mut self, now: Instant) {
        let Some(mut it) = self.take_actors(now) else { return };
        let is_due = |host: &Host| host.poll_timeout().is_some_and(|at| at <= now);
        if is_due(&it.host) {
            it.host.handle_timeout(now);
            self.drive_actors(now, &mut it);
            it.timeouts += 1;
            it.overdue = if is_due(&it.host) { it.overdue + 1 } else { 0 };
            assert!(it.overdue < OVERDUE_MAX, "the host spins at {now:?}: {:?}", it.host);
        }
        self.poll_shard(now, &mut it.shard);
        self.actors = Some(it);
    }

    fn poll_shard(&mut self, now: Instant, shard: &mut SimActorShard) {
        shard.poll(now, (now < self.lease.deadline).then_some(self.lease.generation));
        self.outputs.extend(shard.outputs.drain(..));
    }

    fn drive_actors(&mut self, now: Instant, it: &mut Actors) {
        while let Some(effect) = it.host.poll_effect() {
            match effect {
                Effect::Store(request) => self.ask(SimStoreCall::Host(request)),
                Effect::Run(task) => it.shard.begin(now, task),
                Effect::Cancel(task) => it.shard.cancel(now, task),
                Effect::Abort(task) => it.shard.abort(task),
                Effect::Inspect { peer, question, record, .. } => {
                    let answer = HostFrame::Inspected(question, it.shard.can_read(record));
                    self.outputs.push_back(Output::Frame(peer, answer));
                }
                Effect::Send(node, frame) => self.outputs.push_back(Output::Frame(node, frame)),
                Effect::Nudge(node, nudge) => {
                    let notice = deque::Input::Notice(Notice::For(node, nudge));
                    self.post(NodePart::Actors, Message::Deque(ToDeque::Input(notice)));
                }
                Effect::Shed(late) => self.dispatcher.shed_messages(late),
                Effect::Reply(caller, reply) => {
                    let job = it.callers.remove(&caller).expect("a caller gets only one reply");
                    self.outputs.push_back(match reply {
                        Reply::Done(result) => Output::Answered(job.id, result),
                        Reply::Stored => Output::Accepted(job.id, Ok(job.id)),
                        Reply::Declined => {
                            Output::Post(NodePart::Outside, Message::Deque(ToDeque::Enqueue(job)))
                        }
                        Reply::Overloaded(_) | Reply::Failed(_) => {
                            Output::Accepted(job.id, Err(Refused))
                        }
                    });
                }
                Effect::Event(Event::Ended { job, disposition, is_answered: false, .. }) => {
                    if let (Some(recorded), _) = disposition.into_outcome(job.attempt) {
                        let (job, origin) = (job.spec.id, job.spec.origin.clone());
                        self.post(
                            NodePart::Actors,
                            Message::Outcomes(outcomes::Input::Ended { job, origin, recorded }),
                        );
                    }
                }
                Effect::Event(_) => {}
                Effect::Idle => {
                    it.is_draining = false;
                    assert!(it.is_idle(), "a drain has ended early: {it:?}");
                }
            }
        }
        self.poll_shard(now, &mut it.shard);
    }
}
