//! The state machine that manages a node's lease across generations. It renews the lease, registers
//! a new generation when the lease is lost, and monitors the leases of other nodes.

#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use indexmap::IndexSet;

use super::LeaseConfig;
use super::held::{HeldLease, HeldLeaseEffect, LossReason, RenewOutcome};
use super::link_watch::{LinkEffect, LinkWatch};
use super::observer::{Observer, ObserverEffect, ReapOutcome};
use super::orphans::{Orphans, OrphansEffect};
use crate::bounds::LEASE_EXPIRY_DELAY;
use crate::dispatch::audit::Audit;
use crate::id::{Generation, JobId, NodeId, Owner};
use crate::job::{Claim, ClaimedJob, Disposition};
use crate::machine::Machine;
use crate::member::MemberState;
use crate::member::links::{LinkObservation, LinkReport, Links};
use crate::sort::IntoSorted;
use crate::store::{LeaseRow, Reaped, Registered, StoreError, StoreResult};
use crate::time::Instant;
use crate::wire::nudge::Nudge;

/// An input to a [`LeaseHolder`].
#[derive(Clone, Debug)]
pub enum Input {
    /// The answer to [`Effect::Renew`].
    Renewed {
        /// The generation from the request.
        generation: Generation,
        /// The time of the request.
        sent_at: Instant,
        /// The store's reply: the claims of the cancelled jobs that are running on this node.
        answer: StoreResult<Vec<Claim>>,
    },
    /// A hint reports that a job running here was cancelled. The next renewal returns which one.
    JobCancelled,
    /// The answer to [`Effect::CancelHandlers`]: no handler will be polled again.
    HandlersCancelled,
    /// The answer to [`Effect::Register`].
    Registered(StoreResult<Registered>),
    /// The mesh remembers a newer generation of this node than the store does.
    RegisterAgain {
        /// The minimum generation to register.
        at_least: Generation,
    },
    /// The answer to [`Effect::ListLeases`].
    Leases(StoreResult<Vec<LeaseRow>>),
    /// The answer to [`Effect::Reap`].
    Reaped {
        /// The owner from the request.
        owner: Owner,
        /// The store's reply. `None` means that the lease was renewed, or ended by another node.
        answer: StoreResult<Option<Reaped>>,
    },
    /// The answer to [`Effect::CheckProcess`], if the process has exited.
    Exited(Owner),
    /// The answer to [`Effect::ReleaseUnstarted`]: this number of claims was released.
    Released(usize),
    /// The answer to [`Effect::ListClaims`]. It is not sent if listing the claims failed.
    Audited(Audit),
    /// The answer to [`Effect::Interrupt`].
    Interrupted(StoreResult<Vec<bool>>),
    /// The answer to [`Effect::Readopt`].
    Readopted {
        /// The generation from the request.
        generation: Generation,
        /// The store's reply: the recovered jobs.
        answer: StoreResult<Vec<ClaimedJob>>,
    },
    /// Gossip reports the state of a member.
    Member(NodeId, MemberState),
    /// This node or a peer has observed something about whether two nodes can reach each other.
    Link(LinkObservation),
    /// The node has held a job since the previous `Activity` input.
    Activity,
    /// An insert, a claim or a transfer has failed, or the store has reconnected. The lease may be
    /// lost, and the node may own jobs without knowing it.
    RequestFailed,
}

impl Input {
    /// Returns the store error in this input, if any.
    pub fn store_error(&self) -> Option<&StoreError> {
        match self {
            Self::Renewed { answer, .. } => answer.as_ref().err(),
            Self::Registered(answer) => answer.as_ref().err(),
            Self::Leases(answer) => answer.as_ref().err(),
            Self::Reaped { answer, .. } => answer.as_ref().err(),
            Self::Readopted { answer, .. } => answer.as_ref().err(),
            Self::Interrupted(answer) => answer.as_ref().err(),
            _ => None,
        }
    }
}

/// An action that a [`LeaseHolder`] requests from its driver.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Allow only this generation's handlers to be polled, and only until the deadline. Precedes
    /// every effect that depends on the lease.
    SetDeadline {
        /// The present generation.
        generation: Generation,
        /// When its lease ends unless it is renewed.
        deadline: Instant,
    },
    /// Renew the lease, ahead of everything else that waits for the store; [`Input::Renewed`] is the
    /// answer.
    Renew {
        /// The generation to renew.
        generation: Generation,
        /// The time of the request, to be passed back with the result.
        sent_at: Instant,
    },
    /// These running jobs have been cancelled. Repeated at each renewal until they have stopped.
    Cancelled(Vec<Claim>),
    /// The lease is lost. The cleanup follows as separate effects.
    Lost {
        /// The reason.
        reason: LossReason,
    },
    /// The present generation's lease is over: no handler may be polled under it.
    EndLease,
    /// Forget every claim that waits in the deque.
    ClearDeque,
    /// Forget every steal.
    ForgetSteals,
    /// Drop every handler; [`Input::HandlersCancelled`] is the answer.
    CancelHandlers,
    /// Register another generation; [`Input::Registered`] is the answer.
    Register {
        /// The minimum generation to register.
        at_least: Generation,
        /// The newest generation that this node expects the store to have. A newer one means that
        /// another process has taken this node's name.
        over: Generation,
    },
    /// A new generation is registered.
    GenerationChanged(Generation),
    /// Stop this process, because another process has registered the node's name with a newer
    /// generation.
    Yield {
        /// The other process's generation.
        to: Generation,
    },
    /// The registration has requeued the jobs of this node's older generations.
    Requeued {
        /// The generation that was registered.
        by: Owner,
        /// The jobs that can be claimed again.
        jobs: Vec<JobId>,
        /// The number of jobs that had started. They are at the end of `jobs`.
        begun: usize,
        /// The jobs that will not run again, because they have no attempts left or have crashed too
        /// often.
        dead: Vec<JobId>,
    },
    /// List all leases; [`Input::Leases`] is the answer.
    ListLeases,
    /// Reap this lease if its renewal count is unchanged; [`Input::Reaped`] is the answer.
    Reap {
        /// The lease's owner.
        owner: Owner,
        /// The observed renewal count.
        renewals: u64,
        /// Whether the lease has not expired, but its process has exited.
        ended: bool,
    },
    /// Check whether the process that holds this lease has exited; [`Input::Exited`] is the answer if so.
    CheckProcess(Owner),
    /// List the claims of this dead member and release the unstarted ones; [`Input::Released`] is the
    /// answer. If a request fails, the claims are released when the lease is reaped.
    ReleaseUnstarted(Owner),
    /// Notify a member, which may be this node, that the store has jobs.
    Nudge(NodeId, Nudge),
    /// The unlinked nodes have changed.
    Links(Arc<Links>),
    /// Send a peer this report about its network link with this node.
    ReportLink(NodeId, LinkReport),
    /// This node has reaped another node's lease, and requeued its jobs.
    Reaped {
        /// The lease's owner.
        from: Owner,
        /// The lease's jobs.
        reaped: Reaped,
    },
    /// List this node's claims in the store, and pass an [`Audit`] of them to the deque and then to
    /// the executor; [`Input::Audited`] is the answer.
    ListClaims {
        /// The generation that holds the claims.
        generation: Generation,
        /// The time of the request, to be included in the audit.
        sent_at: Instant,
    },
    /// End the attempts that the store wrongly shows as running on this node;
    /// [`Input::Interrupted`] is the answer.
    Interrupt(Vec<(Claim, Disposition)>),
    /// The store has recorded this many attempts as interrupted. At least 1.
    Interrupted(usize),
    /// Cancel the handlers of these claims, which the store does not list as this node's.
    Disown(Vec<Claim>),
    /// Recover claims that the node is not tracking; [`Input::Readopted`] is the answer.
    Readopt {
        /// The generation that holds the claims.
        generation: Generation,
        /// The claims from the audit.
        claims: Vec<Claim>,
    },
    /// Push recovered jobs into the deque.
    Adopt {
        /// The jobs, at least one.
        jobs: Vec<ClaimedJob>,
    },
}

/// The lifecycle phase of the current generation's lease.
#[derive(Debug)]
enum LeasePhase {
    /// The node holds a lease.
    Held(HeldLease),
    /// The lease has ended, and the handlers are being dropped.
    Cancelling { at_least: Generation },
    /// The registration of a new generation is in flight.
    Registering { at_least: Generation, sent_at: Instant },
    /// The registration has failed, and is retried at `at`.
    Waiting { at_least: Generation, at: Instant },
    /// Another process has the node's name.
    Yielded,
}

/// Maintains a node's own lease across generations, and monitors the leases of other nodes.
///
/// When the lease is lost, the node ends it, discards every claim and drops every handler before it
/// registers a new generation. The order matters, because registering requeues this node's jobs,
/// and an old handler must not be polled under the new lease.
///
/// Replies that concern an older generation are ignored.
#[derive(Debug)]
pub struct LeaseHolder {
    config: LeaseConfig,
    me: Owner,
    phase: LeasePhase,
    observer: Observer,
    link_watch: LinkWatch,
    orphans: Orphans,
    effects: VecDeque<Effect>,
}

impl LeaseHolder {
    /// Creates the holder from a registration that was requested at `sent_at`. `seed` randomizes
    /// the timing of its scans.
    pub fn new(
        config: LeaseConfig,
        node: NodeId,
        registered: Registered,
        sent_at: Instant,
        seed: u64,
        now: Instant,
    ) -> Self {
        let me = Owner { node, generation: registered.generation };
        let mut holder = Self {
            phase: LeasePhase::Held(HeldLease::new(config, sent_at)),
            observer: Observer::new(config, me.clone(), seed, now),
            link_watch: LinkWatch::new(config, me.node.clone()),
            orphans: Orphans::new(config, now),
            config,
            me,
            effects: VecDeque::new(),
        };
        holder.report_requeued(registered);
        holder
    }

    /// Returns the node and its current generation.
    pub fn owner(&self) -> &Owner {
        &self.me
    }

    /// Returns the term of this node's leases.
    pub fn term(&self) -> Duration {
        self.config.term()
    }

    fn renewed(&mut self, now: Instant, sent_at: Instant, answer: &StoreResult<Vec<Claim>>) {
        let LeasePhase::Held(lease) = &mut self.phase else { return };
        let outcome = match answer {
            Ok(_) => RenewOutcome::Renewed,
            Err(StoreError::LeaseLost(_)) => RenewOutcome::Lost,
            Err(_) => RenewOutcome::Failed,
        };
        let before = lease.deadline();
        lease.handle_renewed(now, sent_at, outcome);
        if lease.deadline() != before {
            let (generation, deadline) = (self.me.generation, lease.deadline());
            self.effects.push_back(Effect::SetDeadline { generation, deadline });
        }
        if let Ok(cancelled) = answer
            && !cancelled.is_empty()
        {
            self.effects.push_back(Effect::Cancelled(cancelled.clone()));
        }
    }

    fn renew_soon(&mut self, now: Instant) {
        if let LeasePhase::Held(lease) = &mut self.phase {
            lease.renew_soon(now);
        }
    }

    /// Discards the current generation's jobs and steals, so that a new generation can be
    /// registered.
    fn register_again(&mut self, at_least: Generation) {
        self.phase = LeasePhase::Cancelling { at_least };
        self.effects.extend([
            Effect::EndLease,
            Effect::ClearDeque,
            Effect::ForgetSteals,
            Effect::CancelHandlers,
        ]);
    }

    fn register(&mut self, now: Instant, at_least: Generation) {
        self.phase = LeasePhase::Registering { at_least, sent_at: now };
        // Even if this generation was reaped, it is still the newest in the store.
        self.effects.push_back(Effect::Register { at_least, over: self.me.generation });
    }

    fn registered(&mut self, now: Instant, answer: StoreResult<Registered>) {
        let LeasePhase::Registering { at_least, sent_at } = self.phase else { return };
        match answer {
            Ok(registered) => {
                let generation = registered.generation;
                let lease = HeldLease::new(self.config, sent_at);
                let deadline = lease.deadline();
                self.phase = LeasePhase::Held(lease);
                self.me.generation = generation;
                self.observer.handle_registered(self.me.clone());
                self.orphans = Orphans::new(self.config, now);
                self.effects.push_back(Effect::SetDeadline { generation, deadline });
                self.report_requeued(registered);
                self.effects.push_back(Effect::GenerationChanged(generation));
            }
            // If two live processes have the same name, the newer generation wins.
            Err(StoreError::Taken(_, to)) => {
                self.phase = LeasePhase::Yielded;
                self.effects.push_back(Effect::Yield { to });
            }
            Err(_) => {
                self.phase = LeasePhase::Waiting { at_least, at: now + self.config.spacing() };
            }
        }
    }

    fn report_requeued(&mut self, registered: Registered) {
        let Registered { generation: _, requeued: jobs, begun, dead } = registered;
        if !jobs.is_empty() || !dead.is_empty() {
            self.effects.push_back(Effect::Requeued { by: self.me.clone(), jobs, begun, dead });
        }
    }

    fn reaped(&mut self, now: Instant, owner: Owner, answer: StoreResult<Option<Reaped>>) {
        let outcome = match &answer {
            Ok(Some(_)) => ReapOutcome::Reaped,
            Ok(None) => ReapOutcome::Moved,
            Err(_) => ReapOutcome::Failed,
        };
        self.observer.handle_reaped(now, &owner, outcome);
        if let Ok(Some(reaped)) = answer {
            if !reaped.buffered.is_empty() || !reaped.interrupted.is_empty() {
                self.nudge_all(Nudge::WAKE);
            }
            if !reaped.interrupted.is_empty() {
                self.nudge_all(Nudge { due_in: LEASE_EXPIRY_DELAY, ..Nudge::WAKE });
            }
            self.effects.push_back(Effect::Reaped { from: owner, reaped });
        }
    }

    /// Notifies every member of requeued jobs, because this state machine does not know which
    /// members can run them.
    fn nudge_all(&mut self, nudge: Nudge) {
        let unlinked = self.link_watch.links().unlinked().map(|(node, _)| node);
        let others: IndexSet<&NodeId> = self.observer.present().chain(unlinked).collect();
        let members = others.into_sorted().into_iter().chain([&self.me.node]);
        self.effects.extend(members.map(|node| Effect::Nudge(node.clone(), nudge)));
    }

    /// Collects the effects of the inner state machines, starting with this node's own lease.
    fn collect(&mut self, now: Instant) {
        let generation = self.me.generation;
        while let LeasePhase::Held(lease) = &mut self.phase
            && let Some(effect) = lease.poll_effect()
        {
            match effect {
                HeldLeaseEffect::Renew { sent_at } => {
                    self.effects.push_back(Effect::Renew { generation, sent_at });
                }
                HeldLeaseEffect::Lost { reason } => {
                    self.effects.push_back(Effect::Lost { reason });
                    self.register_again(generation.next());
                }
            }
        }
        while let Some(effect) = self.link_watch.poll_effect() {
            self.effects.push_back(match effect {
                LinkEffect::Changed(links) => Effect::Links(links),
                LinkEffect::Send(node, report) => Effect::ReportLink(node, report),
            });
        }
        self.observer.set_unlinked(now, !self.link_watch.links().is_complete());
        while let Some(effect) = self.observer.poll_effect() {
            self.effects.push_back(match effect {
                ObserverEffect::Scan => Effect::ListLeases,
                ObserverEffect::Reap { owner, renewals, ended } => {
                    Effect::Reap { owner, renewals, ended }
                }
                ObserverEffect::ReleaseUnstarted(owner) => Effect::ReleaseUnstarted(owner),
                ObserverEffect::CheckProcess(owner) => Effect::CheckProcess(owner),
            });
        }
        while let Some(effect) = self.orphans.poll_effect() {
            self.effects.push_back(match effect {
                OrphansEffect::List { sent_at } => Effect::ListClaims { generation, sent_at },
                OrphansEffect::Readopt(claims) => Effect::Readopt { generation, claims },
                OrphansEffect::Interrupt(ended) => Effect::Interrupt(ended),
                OrphansEffect::Disown(claims) => Effect::Disown(claims),
            });
        }
    }
}

impl Machine for LeaseHolder {
    type Input = Input;
    type Effect = Effect;

    fn handle(&mut self, now: Instant, input: Input) {
        let present = self.me.generation;
        match input {
            Input::Renewed { generation, sent_at, answer } if generation == present => {
                self.renewed(now, sent_at, &answer);
            }
            Input::JobCancelled => self.renew_soon(now),
            Input::Activity => {
                self.orphans.handle_activity();
                self.observer.handle_activity(now);
            }
            Input::Exited(owner) => self.observer.handle_exited(now, &owner),
            Input::Released(0) => {}
            Input::Released(_) => self.nudge_all(Nudge::WAKE),
            Input::RequestFailed => {
                self.orphans.handle_activity();
                self.renew_soon(now);
            }
            Input::HandlersCancelled => {
                if let LeasePhase::Cancelling { at_least } = self.phase {
                    self.register(now, at_least);
                }
            }
            Input::Registered(answer) => self.registered(now, answer),
            // Ignore the request while the node has no lease. A registration is then already
            // pending, and its outcome decides whether another is needed.
            Input::RegisterAgain { at_least } => {
                if matches!(self.phase, LeasePhase::Held(_)) && at_least > present {
                    self.register_again(at_least);
                }
            }
            Input::Leases(Ok(rows)) => {
                self.link_watch.handle_leases(now, &rows);
                let live = rows.into_iter().filter(|row| !row.reaped);
                self.observer
                    .handle_leases(now, live.map(|row| (row.owner, row.renewals, row.term)));
            }
            Input::Reaped { owner, answer } => self.reaped(now, owner, answer),
            // Ignore the audit while the node has no lease. It then holds no jobs, and its next
            // registration requeues those that the store lists.
            Input::Audited(audit) => {
                if audit.generation == present && matches!(self.phase, LeasePhase::Held(_)) {
                    self.orphans.handle_audit(now, audit);
                }
            }
            Input::Interrupted(answer) => {
                let jobs = answer.iter().flatten().filter(|is_recorded| **is_recorded).count();
                self.effects.extend((jobs > 0).then_some(Effect::Interrupted(jobs)));
            }
            Input::Readopted { generation, answer: Ok(jobs) } if generation == present => {
                if !jobs.is_empty() {
                    self.effects.push_back(Effect::Adopt { jobs });
                }
            }
            Input::Member(node, state) => {
                self.link_watch.handle_member(now, &node, state);
                self.observer.handle_member(now, &node, state);
            }
            Input::Link(observation) => {
                // Scan the leases, because the sender's lease may have begun or ended since the
                // last scan.
                if matches!(observation, LinkObservation::Report(..)) {
                    self.observer.scan_soon(now);
                }
                self.link_watch.observe(now, observation);
            }
            // Ignore failures, and replies for an older generation. A failed request needs no
            // retry, because the next scan or audit is already scheduled.
            Input::Renewed { .. } | Input::Leases(Err(_)) | Input::Readopted { .. } => {}
        }
        self.collect(now);
    }

    fn handle_timeout(&mut self, now: Instant) {
        match &mut self.phase {
            LeasePhase::Held(lease) => lease.handle_timeout(now),
            LeasePhase::Waiting { at_least, at } if *at <= now => {
                let at_least = *at_least;
                self.register(now, at_least);
            }
            _ => {}
        }
        self.link_watch.handle_timeout(now);
        self.observer.handle_timeout(now);
        self.orphans.handle_timeout(now);
        self.collect(now);
    }

    fn poll_effect(&mut self) -> Option<Effect> {
        self.effects.pop_front()
    }

    fn poll_timeout(&self) -> Option<Instant> {
        let own = match &self.phase {
            LeasePhase::Held(lease) => lease.poll_timeout(),
            LeasePhase::Waiting { at, .. } => Some(*at),
            LeasePhase::Cancelling { .. }
            | LeasePhase::Registering { .. }
            | LeasePhase::Yielded => None,
        };
        let parts = [
            self.observer.poll_timeout(),
            self.orphans.poll_timeout(),
            self.link_watch.poll_timeout(),
        ];
        parts.into_iter().chain([own]).flatten().min()
    }
}
