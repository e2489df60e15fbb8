//! Delivers the outcomes of jobs to the callers that await them.
//!
//! When a job finishes on this node, its *origin* is notified: the node that accepted the job, or the
//! client that called it. Successful outcomes are also cached for a while. Other outcomes are always
//! read from the store, because the job may have been retried manually since.
//!
//! Jobs that finish on other nodes are looked up in the store: when a caller starts waiting, when a
//! hint names the job, and periodically in case a hint was lost. A hint only triggers a lookup. The
//! outcome always comes from the store.
//!
//! The first lookup of a new job is briefly delayed, because such a job has rarely finished yet,
//! and often finishes on this node. The delay is longer if recently awaited jobs have finished on
//! this node.
//!
//! A client, and a node with unlinked peers, also *watches* the jobs that it awaits: it asks the
//! nodes to send those hints through the store. A client's calls need no watch.
//!
//! Invariant: each caller gets exactly one response, and no caller is starved, however many are
//! waiting.

mod early;
mod lookups;
mod pace;
mod recent;
#[cfg(test)]
mod tests;
mod watches;

use std::collections::{BTreeSet, HashMap, HashSet, VecDeque};
use std::time::Duration;

use indexmap::IndexMap;

use self::early::EarlyLookups;
use self::lookups::LookupQueue;
use self::pace::LookupPacer;
use self::recent::OutcomeCache;
use self::watches::{OwnWatches, Watchers};
use super::bounds::{AWAITS_MAX, EARLY_LOOKUP_TICK, OUTCOME_POLL, WATCH_TERM};
use crate::bounds::FINISHED_IDS_MAX;
use crate::id::{JobId, NodeId};
use crate::job::Recorded;
use crate::machine::Machine;
use crate::sort::{CollectOrdered, IntoSorted};
use crate::store::{Cancelled, JobRow, StoreResult};
use crate::time::Instant;
use crate::wire::hint::{Hint, is_client};

/// The minimum interval between notifications of finished jobs to their origins. The first
/// notification is sent at once, because a caller may be waiting for it.
const NOTIFY_ORIGINS_EVERY: Duration = Duration::from_millis(2);

/// Identifies a caller that waits for an outcome. The driver assigns the ids and never reuses them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct WaiterId(pub u64);

/// An input to [`Outcomes`].
#[derive(Clone, Debug)]
pub enum Input {
    /// A caller waits for a job's outcome.
    Await {
        /// The caller.
        waiter: WaiterId,
        /// The job.
        job: JobId,
    },
    /// A caller waits for a job that was created a moment ago.
    AwaitNew {
        /// The caller.
        waiter: WaiterId,
        /// The job.
        job: JobId,
    },
    /// A caller waits for a job that this client has just enqueued.
    AwaitOwn {
        /// The caller.
        waiter: WaiterId,
        /// The job.
        job: JobId,
        /// The job's handler. The durations of its recent jobs determine when this job is looked
        /// up.
        handler: &'static str,
    },
    /// A caller waits for a job that this client has just stored with itself as the origin.
    AwaitCall {
        /// The caller.
        waiter: WaiterId,
        /// The job.
        job: JobId,
    },
    /// The answer to [`Effect::FindAbandoned`]: the callers that have stopped waiting.
    Abandoned(HashSet<WaiterId>),
    /// A job has finished on this node, and its final outcome is stored.
    Ended {
        /// The job.
        job: JobId,
        /// The node that accepted the job, or the client that called it.
        origin: NodeId,
        /// The job's outcome.
        recorded: Recorded,
    },
    /// The store's reply to a cancellation that was requested on this node.
    Cancelled(Cancelled),
    /// Another node reports that it has finished these jobs.
    EndedElsewhere(Vec<JobId>),
    /// Another process awaits these jobs.
    Watched(NodeId, Vec<JobId>),
    /// The answer to [`Effect::LookUp`].
    LookedUp {
        /// The jobs that were looked up.
        asked: Vec<JobId>,
        /// The store's reply, which omits unknown jobs.
        answer: StoreResult<Vec<JobRow>>,
    },
}

/// An action that [`Outcomes`] requests from its driver.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Reply to a caller, which ends its wait.
    Answer {
        /// The caller.
        waiter: WaiterId,
        /// The reply.
        answer: AwaitReply,
    },
    /// Look these jobs up in the store; [`Input::LookedUp`] is the answer. Only one lookup is in
    /// flight at a time.
    LookUp {
        /// The jobs, at most [`LOOKUP_JOBS_MAX`](super::bounds::LOOKUP_JOBS_MAX).
        jobs: Vec<JobId>,
    },
    /// Notify the node that accepted these jobs that they have finished.
    NotifyFinished {
        /// The node.
        node: NodeId,
        /// The jobs, at most [`FINISHED_IDS_MAX`].
        jobs: Vec<JobId>,
    },
    /// Notify a node, possibly this one, that one of its running jobs was cancelled.
    NotifyCancelled {
        /// The node.
        node: NodeId,
    },
    /// Send a hint through the store, to one process or to all nodes.
    Relay(Option<NodeId>, Hint),
    /// Find the callers that have stopped waiting, and reply immediately with [`Input::Abandoned`].
    FindAbandoned,
}

/// The reply to a caller that awaits an outcome.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AwaitReply {
    /// The job's outcome.
    Outcome(Recorded),
    /// The store has no such job.
    NoSuchJob(JobId),
    /// [`AWAITS_MAX`] callers are already waiting.
    Busy,
}

/// The state machine that delivers job outcomes to the callers in one process.
#[derive(Debug)]
pub struct Outcomes {
    /// The node's id and next poll time. `None` in a process without jobs.
    node: Option<NodePolling>,
    waiting: HashMap<JobId, Vec<WaiterId>>,
    waiting_count: usize,
    recent: OutcomeCache,
    pace: LookupPacer,
    to_look_up: LookupQueue,
    early: EarlyLookups,
    has_hints: bool,
    /// Until when a client relies on being notified of finished jobs, instead of polling early.
    /// Each such notification extends the time.
    hinted_until: Instant,
    /// The job of the last [`Input::AwaitOwn`].
    last_own: Option<JobId>,
    /// This process's requests to be notified through the store when its awaited jobs finish.
    /// `None` if it sends no such requests.
    watches: Option<OwnWatches>,
    watchers: Watchers,
    /// Whether the last caller got its answer without a lookup.
    ends_here: bool,
    /// The most recent jobs that were reported as possibly finished while no caller was waiting for
    /// them.
    unawaited: VecDeque<JobId>,
    is_lookup_in_flight: bool,
    /// The callers that came after the lookup in flight was sent.
    late: HashSet<WaiterId>,
    to_notify: IndexMap<NodeId, Vec<JobId>>,
    notify_at: Option<Instant>,
    effects: VecDeque<Effect>,
}

#[derive(Debug)]
struct NodePolling {
    me: NodeId,
    next_poll: Instant,
}

impl Outcomes {
    /// Creates the state machine for the node `me`.
    pub fn new(me: NodeId, now: Instant) -> Self {
        let node = Some(NodePolling { me, next_poll: now + OUTCOME_POLL });
        Self { node, ..Self::without_jobs() }
    }

    /// Creates the state machine for a process that is not a member. It receives no datagrams, and
    /// so polls sooner.
    pub fn without_hints(me: NodeId, now: Instant) -> Self {
        Self { has_hints: false, ..Self::new(me, now) }
    }

    /// Creates the state machine for a process that has no jobs and no store.
    pub fn without_jobs() -> Self {
        Self {
            node: None,
            waiting: HashMap::new(),
            waiting_count: 0,
            recent: OutcomeCache::default(),
            pace: LookupPacer::default(),
            to_look_up: LookupQueue::default(),
            early: EarlyLookups::default(),
            has_hints: true,
            hinted_until: Instant::ZERO,
            last_own: None,
            watches: None,
            watchers: Watchers::default(),
            ends_here: false,
            unawaited: VecDeque::new(),
            is_lookup_in_flight: false,
            late: HashSet::new(),
            to_notify: IndexMap::new(),
            notify_at: None,
            effects: VecDeque::new(),
        }
    }

    /// Sets whether this process asks to be notified through the store when its awaited jobs
    /// finish.
    pub fn set_watching(&mut self, is_watching: bool) {
        if is_watching != self.watches.is_some() {
            self.watches = is_watching.then(OwnWatches::default);
        }
    }

    fn watch(&mut self, now: Instant, job: JobId, is_put_off: bool) {
        if let Some(watches) = &mut self.watches {
            watches.add(now, job, is_put_off);
        }
        self.send_watches(now);
    }

    fn send_watches(&mut self, now: Instant) {
        let Some(watches) = &mut self.watches else { return };
        for jobs in watches.take(now, &self.waiting).chunks(FINISHED_IDS_MAX) {
            self.effects.push_back(Effect::Relay(None, Hint::Watch(jobs.to_vec())));
        }
    }

    /// Records that `watcher` wants to be notified when these jobs finish. If some have already
    /// finished, notifies `watcher` of those at once. Jobs that did not succeed stay watched,
    /// because they may run again.
    fn watched(&mut self, now: Instant, watcher: NodeId, mut jobs: Vec<JobId>) {
        for job in jobs.iter().filter(|job| self.recent.get(**job).is_none()) {
            self.watchers.add(now, *job, &watcher);
        }
        jobs.retain(|job| self.recent.get(*job).is_some() || self.unawaited.contains(job));
        if !jobs.is_empty() {
            self.effects.push_back(Effect::Relay(Some(watcher), Hint::Finished(jobs)));
        }
    }

    fn notify_watchers(&mut self, job: JobId) {
        for watcher in self.watchers.take(job) {
            self.effects.push_back(Effect::Relay(Some(watcher), Hint::Finished(vec![job])));
        }
    }

    fn wait(&mut self, now: Instant, waiter: WaiterId, job: JobId, is_new: bool) {
        let answer = if let Some(recorded) = self.recent.get(job) {
            AwaitReply::Outcome(recorded.clone())
        } else if self.node.is_none() {
            AwaitReply::NoSuchJob(job)
        } else if self.waiting_count >= AWAITS_MAX {
            AwaitReply::Busy
        } else {
            if !self.has_hints && !self.waiting.contains_key(&job) {
                self.early.add(now, job);
            }
            self.waiting.entry(job).or_default().push(waiter);
            self.waiting_count += 1;
            self.watch(now, job, is_new && self.ends_here);
            if self.is_lookup_in_flight {
                self.late.insert(waiter);
            }
            if is_new && !self.unawaited.contains(&job) {
                self.early.add_once(now, job, self.ends_here);
                return self.to_look_up.add_to_rotation(job);
            }
            self.to_look_up.add(job);
            self.look_up();
            return;
        };
        self.effects.push_back(Effect::Answer { waiter, answer });
    }

    /// Adds a caller of a job that this client has just stored. Returns `true` if the job's first
    /// lookup has yet to be scheduled.
    fn wait_for_stored(&mut self, now: Instant, waiter: WaiterId, job: JobId) -> bool {
        let is_known = self.recent.get(job).is_some()
            || self.waiting.contains_key(&job)
            || self.unawaited.contains(&job);
        if is_known || self.node.is_none() || self.waiting_count >= AWAITS_MAX {
            self.wait(now, waiter, job, false);
            return false;
        }
        self.waiting.insert(job, vec![waiter]);
        self.waiting_count += 1;
        self.late.extend(self.is_lookup_in_flight.then_some(waiter));
        self.to_look_up.add_to_rotation(job);
        true
    }

    fn wait_for_call(&mut self, now: Instant, waiter: WaiterId, job: JobId) {
        if self.wait_for_stored(now, waiter, job) {
            // No node reports a job that expires or is cancelled while it is queued.
            self.early.add(now + EARLY_LOOKUP_TICK, job);
            if self.watches.as_ref().is_some_and(|it| !it.is_listening(now)) {
                self.watch(now, job, false);
            }
        }
    }

    fn wait_for_own(&mut self, now: Instant, waiter: WaiterId, job: JobId, handler: &'static str) {
        if !self.wait_for_stored(now, waiter, job) {
            return;
        }
        // If the previous job is still awaited, poll instead of relying on hints. Concurrent
        // callers share their lookups, whereas watches are rate-limited and would cap their
        // throughput.
        let overlaps = self.last_own.replace(job).is_some_and(|it| self.waiting.contains_key(&it));
        self.watch(now, job, overlaps);
        if now < self.hinted_until && !overlaps {
            self.early.add(now + EARLY_LOOKUP_TICK, job);
        } else {
            self.pace.add(now, job, handler);
        }
    }

    fn abandoned(&mut self, gave_up: &HashSet<WaiterId>) {
        self.waiting.retain(|_, waiters| {
            let before = waiters.len();
            waiters.retain(|waiter| !gave_up.contains(waiter));
            self.waiting_count -= before - waiters.len();
            !waiters.is_empty()
        });
        self.late.retain(|waiter| !gave_up.contains(waiter));
        self.pace.retain(|job| self.waiting.contains_key(job));
        self.to_look_up.begin_round(|job| self.waiting.contains_key(job));
        self.look_up();
    }

    fn ended(&mut self, now: Instant, job: JobId, origin: NodeId, recorded: Recorded) {
        self.notify_watchers(job);
        if self.node.as_ref().is_some_and(|node| node.me != origin) {
            self.to_notify.entry(origin).or_default().push(job);
            if self.notify_at.is_none() {
                self.notify_origins(now);
            }
        }
        match recorded {
            Recorded::Succeeded(_) => {
                self.ends_here |= self.waiting.contains_key(&job);
                self.succeeded(now, job, recorded);
            }
            // Read any other outcome from the store. The job may have been retried since, and a
            // caller may be waiting for the new outcome.
            _ => self.may_have_ended([job]),
        }
    }

    fn may_have_ended(&mut self, jobs: impl IntoIterator<Item = JobId>) {
        for job in jobs {
            if self.waiting.contains_key(&job) {
                self.to_look_up.prioritize(job);
            } else {
                self.unawaited.truncate(FINISHED_IDS_MAX);
                self.unawaited.push_front(job);
            }
        }
        self.look_up();
    }

    /// Handles a cancellation. Notifies the nodes that run the jobs, so that those nodes learn of
    /// the cancellation before their next regular lease renewal.
    fn cancelled(&mut self, Cancelled { ended, running }: Cancelled) {
        ended.iter().for_each(|job| self.notify_watchers(*job));
        self.may_have_ended(ended);
        let nodes: BTreeSet<NodeId> = running.into_iter().map(|(_, node)| node).collect_ordered();
        let tell = nodes.into_iter().map(|node| Effect::NotifyCancelled { node });
        self.effects.extend(tell);
    }

    fn succeeded(&mut self, now: Instant, job: JobId, recorded: Recorded) {
        self.answer(job, &AwaitReply::Outcome(recorded.clone()));
        self.recent.insert(now, job, recorded);
    }

    /// Replies to every caller that waits for `job`.
    fn answer(&mut self, job: JobId, answer: &AwaitReply) {
        for waiter in self.waiting.remove(&job).unwrap_or_default() {
            self.waiting_count -= 1;
            self.late.remove(&waiter);
            self.effects.push_back(Effect::Answer { waiter, answer: answer.clone() });
        }
    }

    /// Replies to the callers that were waiting for `job` when the lookup was sent. A later caller
    /// waits for the next lookup, because that caller may have enqueued or retried the job after
    /// the read.
    fn answer_earlier(&mut self, job: JobId, answer: &AwaitReply) {
        let Some(waiters) = self.waiting.get_mut(&job) else { return };
        let late: Vec<_> = waiters.extract_if(.., |waiter| self.late.contains(waiter)).collect();
        self.answer(job, answer);
        if !late.is_empty() {
            self.waiting.insert(job, late);
        }
    }

    fn looked_up(&mut self, now: Instant, asked: Vec<JobId>, answer: StoreResult<Vec<JobRow>>) {
        self.is_lookup_in_flight = false;
        let waiting_before = self.waiting_count;
        // After a failed lookup, the periodic rotation looks the jobs up again.
        if let Ok(rows) = answer {
            let mut rows: HashMap<JobId, JobRow> =
                rows.into_iter().map(|row| (row.id, row)).collect();
            for job in asked {
                match rows.remove(&job).map(|row| row.recorded) {
                    Some(Some(success @ Recorded::Succeeded(_))) => {
                        self.succeeded(now, job, success);
                    }
                    Some(Some(other)) => self.answer_earlier(job, &AwaitReply::Outcome(other)),
                    Some(None) => {}
                    None => self.answer_earlier(job, &AwaitReply::NoSuchJob(job)),
                }
            }
        }
        self.ends_here &= self.waiting_count == waiting_before;
        self.late.clear();
        self.look_up();
    }

    fn look_up(&mut self) {
        if self.is_lookup_in_flight || self.node.is_none() {
            return;
        }
        let jobs = self.to_look_up.next_batch(|job| self.waiting.contains_key(job));
        if !jobs.is_empty() {
            self.is_lookup_in_flight = true;
            self.effects.push_back(Effect::LookUp { jobs });
        }
    }

    fn notify_origins(&mut self, now: Instant) {
        self.notify_at = (!self.to_notify.is_empty()).then_some(now + NOTIFY_ORIGINS_EVERY);
        for (node, jobs) in std::mem::take(&mut self.to_notify).into_sorted() {
            for jobs in jobs.chunks(FINISHED_IDS_MAX).map(<[_]>::to_vec) {
                self.effects.push_back(match is_client(&node) {
                    true => Effect::Relay(Some(node.clone()), Hint::Finished(jobs)),
                    false => Effect::NotifyFinished { node: node.clone(), jobs },
                });
            }
        }
    }
}

impl Machine for Outcomes {
    type Input = Input;
    type Effect = Effect;

    fn handle(&mut self, now: Instant, input: Input) {
        match input {
            Input::Await { waiter, job } => self.wait(now, waiter, job, false),
            Input::AwaitNew { waiter, job } => self.wait(now, waiter, job, true),
            Input::AwaitOwn { waiter, job, handler } => {
                self.wait_for_own(now, waiter, job, handler);
            }
            Input::AwaitCall { waiter, job } => self.wait_for_call(now, waiter, job),
            Input::Abandoned(gave_up) => self.abandoned(&gave_up),
            Input::Ended { job, origin, recorded } => self.ended(now, job, origin, recorded),
            Input::Cancelled(cancelled) => self.cancelled(cancelled),
            Input::EndedElsewhere(jobs) => {
                self.hinted_until = now + WATCH_TERM;
                jobs.iter().for_each(|job| self.pace.mark_asked(*job));
                self.may_have_ended(jobs);
            }
            Input::Watched(watcher, jobs) => self.watched(now, watcher, jobs),
            Input::LookedUp { asked, answer } => {
                let paced = self.pace.among(&asked);
                self.looked_up(now, asked, answer);
                for job in paced {
                    if self.pace.looked_up(now, job, !self.waiting.contains_key(&job)) {
                        self.early.add(now, job);
                    }
                }
            }
        }
    }

    fn handle_timeout(&mut self, now: Instant) {
        self.recent.evict(now);
        if self.notify_at.is_some_and(|at| at <= now) {
            self.notify_origins(now);
        }
        self.send_watches(now);
        self.watchers.expire(now);
        while let Some(job) = self.pace.pop(now) {
            self.to_look_up.prioritize(job);
        }
        for job in self.early.take(now, |job| self.waiting.contains_key(job)) {
            self.to_look_up.prioritize(job);
            // The hint may be missing because the connection that listened has broken.
            self.watches.iter_mut().for_each(OwnWatches::listen_again);
        }
        self.look_up();
        if let Some(node) = self.node.as_mut().filter(|node| node.next_poll <= now) {
            node.next_poll = now + OUTCOME_POLL;
            self.effects.push_back(Effect::FindAbandoned);
        }
    }

    fn poll_effect(&mut self) -> Option<Effect> {
        self.effects.pop_front()
    }

    fn poll_timeout(&self) -> Option<Instant> {
        let poll = self.node.as_ref().map(|node| node.next_poll);
        let watches = self.watches.as_ref().and_then(OwnWatches::next_deadline);
        let early = self.early.next_deadline().into_iter().chain(watches);
        poll.into_iter().chain(self.notify_at).chain(early).chain(self.pace.next_deadline()).min()
    }
}
