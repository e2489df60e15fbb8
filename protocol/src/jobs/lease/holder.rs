//! The state machine that manages a node's lease across generations. It renews the lease, registers
//! a new generation when the lease is lost, and monitors the leases of other nodes.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use super::LeaseConfig;
use super::held::{HeldLease, HeldLeaseEffect, LossReason, RenewOutcome};
use super::link_watch::{LinkEffect, LinkWatch};
use super::observer::{Observer, ObserverEffect, ReapOutcome};
use super::orphans::{Orphans, OrphansEffect};
use crate::id::{Generation, JobId, NodeId, Owner};
use crate::job::{Claim, ClaimedJob, Disposition};
use crate::jobs::audit::Audit;
use crate::jobs::nudge::Nudge;
use crate::limits::LAPSE_PAUSE;
use crate::links::{LinkReport, Links, Observation};
use crate::machine::Machine;
use crate::member::MemberState;
use crate::store::{LeaseRow, Reaped, Registered, StoreError, StoreResult};
use crate::time::Instant;

/// What a [`LeaseHolder`] is told.
#[derive(Clone, Debug)]
pub enum Input {
    /// The answer to [`Effect::Renew`].
    Renewed {
        /// As asked.
        generation: Generation,
        /// As asked.
        sent_at: Instant,
        /// What the store said: the claims of jobs that run here and that somebody has cancelled.
        answer: StoreResult<Vec<Claim>>,
    },
    /// Somebody has cancelled a job that runs here, by hearsay: the next renewal says which.
    JobCancelled,
    /// The answer to [`Effect::CancelHandlers`]: none will be polled again.
    HandlersCancelled,
    /// The answer to [`Effect::Register`].
    Registered(StoreResult<Registered>),
    /// The mesh remembers a newer generation of this node than the store does.
    RegisterAgain {
        /// The lowest that will do.
        at_least: Generation,
    },
    /// The answer to [`Effect::ListLeases`].
    Leases(StoreResult<Vec<LeaseRow>>),
    /// The answer to [`Effect::Reap`].
    Reaped {
        /// As asked.
        owner: Owner,
        /// What the store said; `None`: the lease was renewed, or ended by another node.
        answer: StoreResult<Option<Reaped>>,
    },
    /// The answer to [`Effect::CheckProcess`], if the process has exited.
    Exited(Owner),
    /// The answer to [`Effect::ReleaseUnstarted`]: this number of claims was released.
    Released(usize),
    /// The answer to [`Effect::ListClaims`]; a listing that failed needs none.
    Audited(Audit),
    /// The answer to [`Effect::Interrupt`].
    Interrupted(StoreResult<Vec<bool>>),
    /// The answer to [`Effect::Readopt`].
    Readopted {
        /// As asked.
        generation: Generation,
        /// What the store said.
        answer: StoreResult<Vec<ClaimedJob>>,
    },
    /// Gossip reports the state of a member.
    Member(NodeId, MemberState),
    /// This node or a peer has observed something about a link.
    Link(Observation),
    /// The node has held a job since it last reported this.
    Activity,
    /// An insert, a claim or a transfer has failed, or the store has reconnected. The lease may be
    /// lost, and the node may own jobs without knowing it.
    RequestFailed,
}

impl Input {
    /// The error that the store answered, if it did.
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

/// What a [`LeaseHolder`] asks for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// From now on handlers of this generation may be polled until the deadline, and no others. Comes
    /// before every effect that rests on it.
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
        /// To be repeated in the answer.
        sent_at: Instant,
    },
    /// Somebody has cancelled the jobs of these claims, which run here. Said at each renewal until they have
    /// ended.
    Cancelled(Vec<Claim>),
    /// The lease is lost; what follows from it comes as further effects.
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
        /// The lowest that will do.
        at_least: Generation,
        /// The newest that may be on record; if another one is, its registrant has this node's name.
        over: Generation,
    },
    /// A new generation is registered.
    GenerationChanged(Generation),
    /// Another process has this node's name, and a newer generation: this one must stop.
    Yield {
        /// The newer one.
        to: Generation,
    },
    /// Older generations of this node had jobs, which are requeued by the registration.
    Requeued {
        /// The generation that was registered.
        by: Owner,
        /// To be claimed again.
        jobs: Vec<JobId>,
        /// How many of those jobs had begun. They are the last ones.
        begun: usize,
        /// Not to be claimed again: they have no attempt left, or have crashed once too often.
        dead: Vec<JobId>,
    },
    /// List all leases; [`Input::Leases`] is the answer.
    ListLeases,
    /// End this lease if it still has these renewals; [`Input::Reaped`] is the answer.
    Reap {
        /// The lease's owner.
        owner: Owner,
        /// As observed.
        renewals: u64,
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
    /// Send a peer this report about its link.
    ReportLink(NodeId, LinkReport),
    /// Another node's lease was ended by this one, and its jobs are requeued.
    Reaped {
        /// The lease's owner.
        from: Owner,
        /// Its jobs.
        reaped: Reaped,
    },
    /// List this node's claims in the store, and pass an [`Audit`] of them to the deque and then to
    /// the executor; [`Input::Audited`] is the answer.
    ListClaims {
        /// The generation that holds them.
        generation: Generation,
        /// To be repeated in the audit.
        sent_at: Instant,
    },
    /// Record the ends of attempts that the store shows as running here, but that do not run;
    /// [`Input::Interrupted`] is the answer.
    Interrupt(Vec<(Claim, Disposition)>),
    /// The store has recorded this number of such ends, at least one.
    Interrupted(usize),
    /// Cancel the handlers of these claims, which the store does not have for this node.
    Disown(Vec<Claim>),
    /// Take up claims that the node has no memory of; [`Input::Readopted`] is the answer.
    Readopt {
        /// The generation that holds them.
        generation: Generation,
        /// As listed.
        claims: Vec<Claim>,
    },
    /// Claims that were taken up again belong into the deque.
    Adopt {
        /// The jobs, at least one.
        jobs: Vec<ClaimedJob>,
    },
}

/// How far a node is with the lease of its present generation.
#[derive(Debug)]
enum Stage {
    /// It has one.
    Held(HeldLease),
    /// It has none, and its handlers are being dropped.
    Cancelling { at_least: Generation },
    /// The store was asked for another generation.
    Registering { at_least: Generation, sent_at: Instant },
    /// The store gave none; it is asked again at `at`.
    Waiting { at_least: Generation, at: Instant },
    /// Another process has the node's name.
    Yielded,
}

/// A node's leases, from generation to generation: it holds its own, and watches those of others.
///
/// A generation whose lease is lost is followed by another. Before that is registered, the lease is
/// ended, every claim forgotten and every handler dropped: registering gives this node's jobs to
/// others, and no poll of an old handler may fall under a new lease.
///
/// Answers that speak of an older generation change nothing.
#[derive(Debug)]
pub struct LeaseHolder {
    config: LeaseConfig,
    me: Owner,
    stage: Stage,
    observer: Observer,
    link_watch: LinkWatch,
    orphans: Orphans,
    effects: VecDeque<Effect>,
}

impl LeaseHolder {
    /// The holder of the lease of `node` that came with `registered`, which was asked for at
    /// `sent_at`. `seed` spreads the scans of many nodes.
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
            stage: Stage::Held(HeldLease::new(config, sent_at)),
            observer: Observer::new(config, me.clone(), seed, now),
            link_watch: LinkWatch::new(config, me.node.clone()),
            orphans: Orphans::new(config, now),
            config,
            me,
            effects: VecDeque::new(),
        };
        holder.tell_requeued(registered);
        holder
    }

    /// The node and its present generation.
    pub fn owner(&self) -> &Owner {
        &self.me
    }

    /// Returns the term of this node's leases.
    pub fn term(&self) -> Duration {
        self.config.term()
    }

    fn renewed(&mut self, now: Instant, sent_at: Instant, answer: &StoreResult<Vec<Claim>>) {
        let Stage::Held(lease) = &mut self.stage else { return };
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
        if let Stage::Held(lease) = &mut self.stage {
            lease.renew_soon(now);
        }
    }

    /// Forgets all that the present generation holds, so that another can be registered.
    fn register_again(&mut self, at_least: Generation) {
        self.stage = Stage::Cancelling { at_least };
        self.effects.extend([
            Effect::EndLease,
            Effect::ClearDeque,
            Effect::ForgetSteals,
            Effect::CancelHandlers,
        ]);
    }

    fn register(&mut self, now: Instant, at_least: Generation) {
        self.stage = Stage::Registering { at_least, sent_at: now };
        // Also when this generation was reaped, it is the newest on record.
        self.effects.push_back(Effect::Register { at_least, over: self.me.generation });
    }

    fn registered(&mut self, now: Instant, answer: StoreResult<Registered>) {
        let Stage::Registering { at_least, sent_at } = self.stage else { return };
        match answer {
            Ok(registered) => {
                let generation = registered.generation;
                let lease = HeldLease::new(self.config, sent_at);
                let deadline = lease.deadline();
                self.stage = Stage::Held(lease);
                self.me.generation = generation;
                self.observer.handle_registered(self.me.clone());
                self.orphans = Orphans::new(self.config, now);
                self.effects.push_back(Effect::SetDeadline { generation, deadline });
                self.tell_requeued(registered);
                self.effects.push_back(Effect::GenerationChanged(generation));
            }
            // Of two processes of one name that live, the newer generation goes on.
            Err(StoreError::Taken(_, to)) => {
                self.stage = Stage::Yielded;
                self.effects.push_back(Effect::Yield { to });
            }
            Err(_) => {
                self.stage = Stage::Waiting { at_least, at: now + self.config.spacing() };
            }
        }
    }

    fn tell_requeued(&mut self, registered: Registered) {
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
                self.nudge_all(Nudge { due_in: LAPSE_PAUSE, ..Nudge::WAKE });
            }
            self.effects.push_back(Effect::Reaped { from: owner, reaped });
        }
    }

    /// Notifies every member of requeued jobs, because their handlers are not known here.
    fn nudge_all(&mut self, nudge: Nudge) {
        let unlinked = self.link_watch.links().unlinked().map(|(node, _)| node);
        let others: BTreeSet<&NodeId> = self.observer.present().chain(unlinked).collect();
        let members = others.into_iter().chain([&self.me.node]);
        self.effects.extend(members.map(|node| Effect::Nudge(node.clone(), nudge)));
    }

    /// Takes over the effects of its parts, the own lease's first.
    fn collect(&mut self, now: Instant) {
        let generation = self.me.generation;
        while let Stage::Held(lease) = &mut self.stage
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
                ObserverEffect::Reap { owner, renewals } => Effect::Reap { owner, renewals },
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
                if let Stage::Cancelling { at_least } = self.stage {
                    self.register(now, at_least);
                }
            }
            Input::Registered(answer) => self.registered(now, answer),
            // While there is no lease, a registration is to come, and its outcome decides whether
            // another is needed.
            Input::RegisterAgain { at_least } => {
                if matches!(self.stage, Stage::Held(_)) && at_least > present {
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
            // Without a lease the node holds nothing, and its next registration requeues the jobs.
            Input::Audited(audit) => {
                if audit.generation == present && matches!(self.stage, Stage::Held(_)) {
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
                // The sender's lease may have begun or ended since the last scan.
                if matches!(observation, Observation::Report(..)) {
                    self.observer.scan_soon(now);
                }
                self.link_watch.observe(now, observation);
            }
            // Answers to an older generation, and answers that failed: the next listing comes by
            // itself.
            Input::Renewed { .. } | Input::Leases(Err(_)) | Input::Readopted { .. } => {}
        }
        self.collect(now);
    }

    fn handle_timeout(&mut self, now: Instant) {
        match &mut self.stage {
            Stage::Held(lease) => lease.handle_timeout(now),
            Stage::Waiting { at_least, at } if *at <= now => {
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
        let own = match &self.stage {
            Stage::Held(lease) => lease.poll_timeout(),
            Stage::Waiting { at, .. } => Some(*at),
            Stage::Cancelling { .. } | Stage::Registering { .. } | Stage::Yielded => None,
        };
        let parts = [
            self.observer.poll_timeout(),
            self.orphans.poll_timeout(),
            self.link_watch.poll_timeout(),
        ];
        parts.into_iter().chain([own]).flatten().min()
    }
}

#[cfg(test)]
mod tests;
