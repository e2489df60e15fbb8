//! Decides when one node starts, stops and releases one singleton.
//!
//! The candidate reads the record, computes the desired record, and writes it if the two differ. It
//! repeats this after every write, so conflicts and lost replies need no special handling.
//!
//! If a lease ends while the actor is running, that counts as a crash. If the process was only
//! paused or partitioned, it later removes that crash from the record itself.

use std::collections::VecDeque;
use std::time::Duration;

use super::record::{Holder, POLL_EVERY};
use crate::id::{Generation, NodeId, Owner};
use crate::machine::Machine;
use crate::store::LeaseRow;
use crate::time::Instant;

/// How often the node that holds a singleton checks that the record still names it. A live node can
/// lose the singleton only if the database loses a commit.
const VERIFY_EVERY: Duration = Duration::from_secs(5);

/// How long a singleton must run before its earlier failures are forgotten. This is longer than
/// typical connection timeouts.
const FAILURES_FORGOTTEN_AFTER: Duration = Duration::from_secs(60);

/// How long a singleton must run before its earlier crashes are forgotten. A crashed node has
/// normally restarted by then, so crashes that are further apart cannot take a mesh down.
const CRASHES_FORGOTTEN_AFTER: Duration = Duration::from_secs(600);

/// How long a draining node tries to release a singleton. The singleton is also released when the
/// node's lease ends.
const RELEASE_WAIT_MAX: Duration = Duration::from_secs(1);

/// The settings of a candidate.
#[derive(Clone, Debug)]
pub struct Config {
    /// This node, with the first generation of its process.
    pub first: Owner,
    /// The number of crashes in a row that halt the singleton.
    pub crash_budget: usize,
    /// The revision of the actor's code on this node.
    pub revision: u32,
}

/// The result of [`Effect::Read`].
#[derive(Clone, Debug)]
pub struct Reading {
    /// The record.
    pub holder: Holder,
    /// The newest lease of the node that the record names. It is read after the record.
    pub lease: Option<LeaseRow>,
    /// This node's generation.
    pub generation: Generation,
    /// The wall-clock time.
    pub unix_ms: u64,
}

/// An event for a candidate.
#[derive(Clone, Debug)]
pub enum Input {
    /// The record was read. `None` if the store failed or this node has no valid lease.
    Read(Option<Box<Reading>>),
    /// Whether the write is known to be committed.
    Written(bool),
    /// The actor has ended. The value is the reason, if it panicked or stopped by itself.
    Ended(Option<String>),
    /// The node shuts down.
    Drain,
}

/// A request of a candidate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Read the record.
    Read,
    /// Replace the record, unless it has changed since the latest read.
    Write(Holder),
    /// Create the actor with this fencing token, and poll it only while this generation's lease is
    /// valid.
    Start(Generation, u64),
    /// Ask the actor to stop.
    Stop,
    /// Drop the actor.
    Abort,
    /// Log that the singleton is halted after this many crashes.
    Halted(usize),
    /// The drain is complete.
    Done,
}

#[derive(Debug)]
enum CandidatePhase {
    Waiting(Instant),
    Reading,
    /// A write is in flight. The value is the effect to emit once it commits.
    Writing(Option<Effect>),
    Done,
}

/// The state machine with which one node competes for one singleton.
#[derive(Debug)]
pub struct SingletonCandidate {
    config: Config,
    phase: CandidatePhase,
    /// The fencing token and the start time of the actor on this node.
    running: Option<(u64, Instant)>,
    /// The latest failure of the actor on this node: the fencing token of that run, and the reason.
    failure: Option<(u64, String)>,
    /// The record's fencing token while no node holds the singleton, and the time when this node
    /// first noticed that.
    free_since: Option<(u64, Instant)>,
    /// Set during a drain: the deadline for releasing the singleton after its actor has ended.
    release_by: Option<Instant>,
    effects: VecDeque<Effect>,
}

impl SingletonCandidate {
    /// Creates a candidate that reads the record at once.
    pub fn new(config: Config) -> Self {
        let (running, failure, free_since, release_by) = Default::default();
        let effects = [Effect::Read].into();
        Self {
            config,
            phase: CandidatePhase::Reading,
            running,
            failure,
            free_since,
            release_by,
            effects,
        }
    }

    fn is_draining(&self) -> bool {
        self.release_by.is_some()
    }

    fn enter(&mut self, phase: CandidatePhase, effect: Effect) {
        self.phase = phase;
        self.effects.push_back(effect);
    }

    fn reconcile(&mut self, now: Instant, reading: &Reading) {
        let mut next = reading.holder.clone();
        let mut then = None;
        let mut read_at = now + POLL_EVERY;
        if let Some((token, since)) = self.running {
            read_at = now + VERIFY_EVERY;
            if next.token == token && next.lease.as_ref().is_some_and(|it| self.is_own(it, reading))
            {
                next.is_stopping = self.is_draining();
                if now >= since + CRASHES_FORGOTTEN_AFTER {
                    next.resume();
                } else if now >= since + FAILURES_FORGOTTEN_AFTER {
                    next.forget_failures();
                }
            } else {
                self.effects.push_back(Effect::Abort);
            }
        } else {
            self.settle(&mut next, reading);
            match self.start_time(now, &next, reading.unix_ms) {
                Some(at) if at <= now => then = Some(self.acquire(&mut next, reading)),
                Some(at) => read_at = read_at.min(at),
                None if next.is_halted() && !reading.holder.is_halted() => {
                    then = Some(Effect::Halted(next.crashes.len()));
                }
                None => {}
            }
        }
        if next != reading.holder {
            self.enter(CandidatePhase::Writing(then), Effect::Write(next));
        } else if self.is_draining() && self.running.is_none() {
            self.enter(CandidatePhase::Done, Effect::Done);
        } else {
            self.phase = CandidatePhase::Waiting(read_at);
        }
    }

    /// Returns whether the given lease is a current or earlier lease of this process.
    fn is_own(&self, (node, generation): &(NodeId, Generation), reading: &Reading) -> bool {
        let first = &self.config.first;
        *node == first.node && (first.generation..=reading.generation).contains(generation)
    }

    /// Records the outcome of the singleton's latest run, if that run has ended. Called only while
    /// this node runs no actor.
    fn settle(&self, next: &mut Holder, reading: &Reading) {
        next.crashes.retain(|lease| !self.is_own(lease, reading));
        if next.crashes.last() != reading.holder.crashes.last()
            || next.crashes.len() < self.config.crash_budget.min(reading.holder.crashes.len())
        {
            next.halted_until_ms = None;
        }
        let Some(lease) = &reading.holder.lease else { return };
        if self.is_own(lease, reading) {
            match &self.failure {
                Some((token, error)) if *token == next.token => {
                    next.charge_failure(&lease.0, error);
                }
                _ if self.is_draining() => next.resume(),
                _ => {}
            }
        } else if reading
            .lease
            .as_ref()
            .is_some_and(|it| it.owner.generation == lease.1 && !it.reaped)
        {
            return;
        } else if !next.is_stopping {
            next.charge_crash(self.config.crash_budget, reading.unix_ms);
        }
        next.release();
    }

    /// Returns when this node may start the actor, or `None` if something other than a backoff
    /// prevents the start.
    fn start_time(&mut self, now: Instant, holder: &Holder, unix_ms: u64) -> Option<Instant> {
        if holder.lease.is_some() || self.is_draining() {
            return None;
        }
        if self.config.revision > holder.revision {
            return Some(now);
        }
        if holder.halted_until_ms.is_some_and(|until| unix_ms < until) {
            return None;
        }
        self.free_since.take_if(|(token, _)| *token != holder.token);
        let (_, since) = *self.free_since.get_or_insert((holder.token, now));
        Some(since + holder.backoff(&self.config.first.node))
    }

    fn acquire(&self, next: &mut Holder, reading: &Reading) -> Effect {
        next.lease = Some((self.config.first.node.clone(), reading.generation));
        next.started_ms = Some(reading.unix_ms);
        next.restarts += u64::from(next.token > 0);
        // Using the wall-clock time as a minimum makes the fencing token grow even if the database
        // has lost the latest record.
        next.token = next.token.saturating_add(1).max(reading.unix_ms);
        (next.revision, next.halted_until_ms) = (self.config.revision, None);
        Effect::Start(reading.generation, next.token)
    }

    fn committed(&mut self, now: Instant) {
        if let CandidatePhase::Writing(Some(then)) =
            std::mem::replace(&mut self.phase, CandidatePhase::Waiting(now))
        {
            if let Effect::Start(_, token) = then {
                if self.is_draining() {
                    return;
                }
                self.running = Some((token, now));
            }
            self.effects.push_back(then);
        }
    }

    fn give_up_at(&self) -> Option<Instant> {
        self.release_by
            .filter(|_| self.running.is_none() && !matches!(self.phase, CandidatePhase::Done))
    }
}

impl Machine for SingletonCandidate {
    type Input = Input;
    type Effect = Effect;

    fn handle(&mut self, now: Instant, input: Input) {
        match input {
            _ if matches!(self.phase, CandidatePhase::Done) => return,
            Input::Read(Some(reading)) => return self.reconcile(now, &reading),
            Input::Read(None) | Input::Written(false) => {
                self.phase = CandidatePhase::Waiting(now + POLL_EVERY);
                return;
            }
            Input::Written(true) => self.committed(now),
            Input::Ended(error) => {
                let token = self.running.take().map(|(token, _)| token);
                self.failure = token.zip(error).filter(|_| !self.is_draining());
                self.release_by = self.release_by.map(|_| now + RELEASE_WAIT_MAX);
            }
            Input::Drain if self.is_draining() => return,
            Input::Drain => {
                self.release_by = Some(now + RELEASE_WAIT_MAX);
                self.effects.extend(self.running.map(|_| Effect::Stop));
            }
        }
        if matches!(self.phase, CandidatePhase::Waiting(_)) {
            self.enter(CandidatePhase::Reading, Effect::Read);
        }
    }

    fn handle_timeout(&mut self, now: Instant) {
        if self.give_up_at().is_some_and(|at| at <= now) {
            self.enter(CandidatePhase::Done, Effect::Done);
        } else if matches!(self.phase, CandidatePhase::Waiting(at) if at <= now) {
            self.enter(CandidatePhase::Reading, Effect::Read);
        }
    }

    fn poll_effect(&mut self) -> Option<Effect> {
        self.effects.pop_front()
    }

    fn poll_timeout(&self) -> Option<Instant> {
        let read_at = if let CandidatePhase::Waiting(at) = self.phase { Some(at) } else { None };
        read_at.into_iter().chain(self.give_up_at()).min()
    }
}
