//! Decides whether a job is allowed to start on this node. A job that is not allowed to start is
//! released to the store.

use std::time::Duration;

use indexmap::IndexMap;

use super::{Dispatcher, Effect};
use crate::bounds::RIVAL_CHECK;
use crate::dispatch::deque::chunk_buffer::ChunkBuffer;
use crate::dispatch::deque::order::{Deque, DequeEntry};
use crate::dispatch::deque::permits;
use crate::dispatch::quarantine;
use crate::fair::NodeGate;
use crate::job::obstacle::{Exclusion, Obstacle};
use crate::job::{ClaimedJob, JobSpec};
use crate::sort::OrderBy;
use crate::store::Release;
use crate::time::Instant;
use crate::wire::datagram::DatagramBody;
use crate::wire::nudge::Nudge;

/// The longest time that a per-node limit keeps a job waiting in the deque while the node has
/// enough slots for all its jobs. The job is then released to the store. Such a node releases at
/// most one job per slot in this time.
const HIDDEN_WAIT_MAX: Duration = Duration::from_secs(1);

/// Why claims are released, which decides who is notified.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ReleaseReason {
    /// This node cannot start the jobs.
    Obstacle(Obstacle),
    /// Other jobs need their room in the deque.
    NoRoom,
    /// The jobs have waited too long for a slot, and either hold permits or cannot be stolen.
    NoSlot,
}

impl Dispatcher {
    /// Returns why this node would not start the job now, even with a free slot.
    pub fn obstacle(&self, job: &JobSpec, is_suspect: bool) -> Option<Obstacle> {
        if self.closed {
            return Some(Obstacle::Draining);
        }
        // The node can receive jobs that it does not serve. A victim may have based its offer on
        // the queues that this node served before a restart. An audit may also recover an actor's
        // message.
        if !self.placement.runners().here().serves(job.terms.queue.as_ref())
            || self.is_hosted(&job.handler)
        {
            return Some(Obstacle::OtherQueue);
        }
        let obstacle = self.exclusions.obstacle(job, is_suspect, self.router.peers());
        obstacle.or_else(|| self.deque.gates().obstacle(job))
    }

    /// Lists the jobs that this node's claims skip, each with its [obstacle](Self::obstacle).
    pub fn exclusions(&self) -> Vec<Exclusion> {
        self.exclusions_except(&[])
    }

    pub(super) fn exclusions_except(&self, gates: &[NodeGate]) -> Vec<Exclusion> {
        let mut list = self.exclusions.list(self.router.peers());
        list.extend(self.deque.gates().exclusions(gates));
        list
    }

    /// Returns the arriving jobs that can stay, and releases the others. An obstacle may have
    /// appeared since they were claimed or offered.
    pub(super) fn admit(&mut self, now: Instant, mut entries: Vec<DequeEntry>) -> Vec<DequeEntry> {
        if self.exclusions.quarantine.is_diverting() {
            // A quarantined node runs one job as a probe, so put the job with the most attempts
            // left first.
            entries.order_by_key(|entry| entry.job.attempt);
        }
        let mut refused = Vec::<(DequeEntry, ReleaseReason)>::new();
        let mut admitted = Vec::with_capacity(entries.len());
        for entry in entries {
            match self.refusal(now, &entry.job) {
                Some(obstacle) => refused.push((entry, ReleaseReason::Obstacle(obstacle))),
                None => admitted.push(entry),
            }
        }
        self.release(now, refused);
        admitted
    }

    fn refusal(&mut self, now: Instant, job: &ClaimedJob) -> Option<Obstacle> {
        if self.exclusions.last_retries.refuse(now, &job.spec) {
            return Some(Obstacle::LastRetry);
        }
        let lasting = self.obstacle(&job.spec, job.is_suspect).filter(|it| !it.is_brief());
        if lasting.is_none()
            && job.is_suspect
            && let Some(suspect_runner) = self.exclusions.suspect_routing.defer(now, &self.roles)
        {
            self.nudge(now, suspect_runner, Nudge::now(job.spec.priority));
            return Some(Obstacle::Isolator);
        }
        let quarantine = &mut self.exclusions.quarantine;
        lasting.or_else(|| (!quarantine.admit(now, job)).then_some(Obstacle::Quarantine))
    }

    /// Releases the jobs in the deque and the chunk buffer that are now excluded.
    pub(super) fn release_excluded(&mut self, now: Instant) {
        let (exclusions, peers) = (&self.exclusions, self.router.peers());
        let obstacle = |job: &ClaimedJob| exclusions.obstacle(&job.spec, job.is_suspect, peers);
        let is_excluded = |entry: &DequeEntry| obstacle(&entry.job).is_some();
        let entries = take_where(now, &mut self.deque, &mut self.chunk_buffer, is_excluded);
        let reason =
            |entry: DequeEntry| obstacle(&entry.job).map(|it| (entry, ReleaseReason::Obstacle(it)));
        self.release(now, entries.into_iter().filter_map(reason).collect());
    }

    pub(super) fn drive_quarantine(&mut self, now: Instant) {
        while let Some(effect) = self.exclusions.quarantine.poll_effect() {
            match effect {
                quarantine::Effect::Send(to, survey) => {
                    self.effects.push_back(Effect::Send(to, DatagramBody::Survey(survey)));
                }
                quarantine::Effect::Changed(change) => {
                    self.effects.push_back(Effect::Quarantine(change));
                }
                quarantine::Effect::Open => {
                    self.claim_loop.poller.nudged(now, Nudge::WAKE, &self.roles);
                }
                quarantine::Effect::Hold => {
                    let quarantine = &self.exclusions.quarantine;
                    let is_held = |entry: &DequeEntry| quarantine.diverts(&entry.job.spec);
                    let held = take_where(now, &mut self.deque, &mut self.chunk_buffer, is_held);
                    self.release(now, all(held, ReleaseReason::Obstacle(Obstacle::Quarantine)));
                }
            }
        }
    }

    /// Adds a job for which no space was reserved, or releases it if the deque is full.
    pub(super) fn add_or_release(&mut self, now: Instant, entry: DequeEntry) {
        match self.capacity.lacking(self.taken()) {
            0 => self.add(now, vec![entry]),
            _ => self.release(now, vec![(entry, ReleaseReason::NoRoom)]),
        }
    }

    /// Releases the job that `pop` chooses, if that frees space. Returns whether it did.
    pub(super) fn give_way(
        &mut self,
        now: Instant,
        pop: impl FnOnce(&mut Deque) -> Option<DequeEntry>,
    ) -> bool {
        let entry = self.capacity.would_free(self.taken()).then(|| pop(&mut self.deque)).flatten();
        entry.map(|entry| self.release(now, vec![(entry, ReleaseReason::NoRoom)])).is_some()
    }

    /// Releases half of the jobs that a per-node limit blocks, but no fewer than `least`. Releases
    /// none if fewer than `least` are blocked.
    pub(super) fn evict_held_up(&mut self, now: Instant, least: usize) {
        let entries = self.deque.pop_held_up(least);
        self.release(now, all(entries, ReleaseReason::NoRoom));
    }

    /// Releases the unstarted jobs that have held permits for too long.
    pub(super) fn release_overdue(&mut self, now: Instant) {
        let buffered = self.chunk_buffer.permit_deadlines(now);
        let is_overdue = |entry: &DequeEntry| {
            let in_chunk = buffered.get(&entry.job.spec.id).copied();
            in_chunk.or_else(|| permits::deadline(entry)).is_some_and(|at| at <= now)
        };
        let entries = take_where(now, &mut self.deque, &mut self.chunk_buffer, is_overdue);
        self.release(now, all(entries, ReleaseReason::NoSlot));
        self.claim_loop.permits.check_by(buffered.into_values().filter(|at| *at > now));
        self.claim_loop.permits.watch(self.deque.entries());
    }

    /// Releases the jobs that a per-node limit has blocked for too long although slots are free.
    /// The node does not look busy, so no peer would steal those jobs. Once the jobs are back in
    /// the store, they are claimed by a node that can start them.
    pub(super) fn release_hidden(&mut self, now: Instant) {
        let is_hiding = self.deque.stealable() > 0
            && self.deque.len() + self.budget.in_executor() <= self.pace.slots
            && self.roles.mesh_peers() > 0;
        let gates = self.deque.gates();
        let held_up = || {
            let entries = self.deque.stealable_entries();
            entries.filter_map(|entry| Some((entry, gates.obstacle(&entry.job.spec)?)))
        };
        let oldest = is_hiding.then(|| held_up().map(|(entry, _)| entry.queued_at).min());
        self.release_hidden_at = oldest.flatten().map(|since| since + HIDDEN_WAIT_MAX);
        if self.release_hidden_at.take_if(|at| *at <= now).is_none() {
            return;
        }
        // Release the newer jobs too, or they would overtake the oldest.
        let jobs: IndexMap<_, _> = held_up().map(|(it, why)| (it.job.spec.id, why)).collect();
        let entries = self.deque.take_where(|entry| jobs.contains_key(&entry.job.spec.id));
        let priority = entries.iter().map(|it| it.job.spec.priority).fold(i16::MIN, i16::max);
        let with_reason = |entry: DequeEntry| {
            let reason = ReleaseReason::Obstacle(jobs[&entry.job.spec.id]);
            (entry, reason)
        };
        self.release(now, entries.into_iter().map(with_reason).collect());
        self.announce_release(now, priority);
    }

    /// Releases the jobs that wait longer than expected, if unlinked peers could run them.
    pub(super) fn release_surplus(&mut self, now: Instant) {
        let started = self.counters.local_pops;
        let jobs = self.surplus.take_due(now, started, &self.deque);
        if let Some(jobs) = jobs.filter(|jobs| !jobs.is_empty()) {
            let entries = self.deque.take_where(|entry| jobs.contains(&entry.job.spec.id));
            let with_reason = |entry: DequeEntry| {
                let obstacle = self.deque.gates().obstacle(&entry.job.spec);
                (entry, obstacle.map_or(ReleaseReason::NoSlot, ReleaseReason::Obstacle))
            };
            let entries = entries.into_iter().map(with_reason).collect();
            self.release(now, entries);
            self.wake_peers(Nudge { due_in: RIVAL_CHECK, ..Nudge::WAKE });
        }
        self.surplus.watch(now, started, !self.unlinked.is_empty() && self.deque.stealable() > 0);
    }

    /// Returns claims to the store, and makes sure that some node claims the jobs again.
    pub(super) fn release(&mut self, now: Instant, entries: Vec<(DequeEntry, ReleaseReason)>) {
        if entries.is_empty() {
            return;
        }
        let claims = entries.iter().map(|(entry, _)| entry.job.claim()).collect();
        self.effects.push_back(Effect::Release(Release { owner: self.owner.clone(), claims }));
        for (DequeEntry { job, .. }, reason) in entries {
            let spec = &job.spec;
            // If this node nudges itself, its claim reaches the store after the release. If that
            // claim cannot take the job, the node wakes the peers with the same handlers.
            let claims_again = match reason {
                ReleaseReason::Obstacle(obstacle) if obstacle.is_for_peers() => !self.closed,
                ReleaseReason::Obstacle(_) | ReleaseReason::NoRoom => {
                    self.leave_in_store(now, spec)
                }
                ReleaseReason::NoSlot => {
                    self.leave_in_store(now, spec);
                    self.claim_loop.poller.changed(None);
                    self.give_up_permit(now, &job);
                    false
                }
            };
            if reason != ReleaseReason::NoRoom {
                self.deque.give_up(spec);
            }
            if claims_again {
                self.nudge(now, self.owner.node.clone(), Nudge::now(spec.priority));
            }
        }
    }

    /// Remembers that a due job for this node is in the store. Returns `false` if an obstacle would
    /// make a claim skip the job for now. In that case, a claim is sent when the obstacle clears.
    pub(super) fn leave_in_store(&mut self, now: Instant, job: &JobSpec) -> bool {
        self.spilled.add(now, &job.tenant, job.priority);
        self.obstacle(job, false) != Some(Obstacle::BlockedThread) && !self.deque.await_opening(job)
    }

    /// Records that this node released a permit for lack of a slot, and nudges one peer in each
    /// group of nodes with the same handlers.
    pub(super) fn give_up_permit(&mut self, now: Instant, job: &ClaimedJob) {
        self.claim_loop.permits.stall(job);
        self.announce_release(now, job.spec.priority);
    }

    pub(super) fn announce_release(&mut self, now: Instant, priority: i16) {
        // The delay lets the release reach the store first.
        self.nudge_groups(now, Nudge { priority, due_in: RIVAL_CHECK }, |_, _| true);
    }
}

/// Removes the matching jobs from the chunk buffer and the deque.
fn take_where(
    now: Instant,
    deque: &mut Deque,
    chunk_buffer: &mut ChunkBuffer,
    predicate: impl Fn(&DequeEntry) -> bool,
) -> Vec<DequeEntry> {
    let mut entries = chunk_buffer.take_where(&predicate);
    entries.iter().for_each(|entry| deque.leave_chunk(now, &entry.job.spec));
    entries.extend(deque.take_where(predicate));
    entries
}

fn all(entries: Vec<DequeEntry>, reason: ReleaseReason) -> Vec<(DequeEntry, ReleaseReason)> {
    entries.into_iter().map(|entry| (entry, reason)).collect()
}
