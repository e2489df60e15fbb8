//! Sizes and sends the node's claims, and processes the replies.
//!
//! One claim is in flight at a time. It is a refill (`refills.rs`), comes with a signal
//! (`signals.rs`), or has one of these causes:
//!
//! - **The deque is low.** If the last claim returned fewer jobs than requested, the store is
//!   nearly empty, so the next one takes only this node's share. Otherwise the next one is sized by
//!   the node's throughput.
//! - **A job of a higher priority waits in the store.** If the deque is full, one queued job is
//!   released to make room for it.
//! - **A scarce permit of a mesh-wide limit was freed.** The claim is sent with the completion,
//!   however full the deque is, so that one commit ends a job and starts the next.
//!
//! If the deque is low and the store is empty, the node tries to fill the free space by stealing.

use std::sync::Arc;

use super::{ClaimInFlight, ClaimPurpose, Dispatcher, Effect};
use crate::bounds::RIVAL_CHECK;
use crate::dispatch::bounds::DEQUE_CAPACITY_MAX;
use crate::dispatch::deque::claim_loop::{ClaimReply, FollowUp, SentClaim};
use crate::dispatch::executor;
use crate::dispatch::polling::{ClaimTrigger, Fill};
use crate::fair::ClaimFilter;
use crate::id::Owner;
use crate::job::obstacle::ExcludedJobs;
use crate::job::queue::HandlerQueue;
use crate::job::{ClaimedJob, Permit};
use crate::store::bounds::SHARED_BATCH_UNITS;
use crate::store::jobs::affinity::{Claimed, Routed};
use crate::store::jobs::claims::is_heavy;
use crate::store::{ClaimDue, NextDue, Release, Upcoming};
use crate::time::Instant;
use crate::wire::nudge::Nudge;

/// Returns the size of a claim from a nearly empty store: a quarter of the deque, shared with the
/// other nodes, and at least one.
pub(super) fn share(capacity: usize, peers: usize) -> usize {
    (capacity / 4 / peers.saturating_add(1)).max(1)
}

impl Dispatcher {
    /// Claims the *successors* of finished jobs. A successor waits for a scarce permit that a
    /// finished job has freed. This runs before queued jobs are dispatched, so that the successors
    /// get the new credits.
    pub(super) fn claim_successors(&mut self, now: Instant) {
        let regains = self.claim_loop.permits.may_regain();
        let Some((freed, priority)) = self.claim_loop.permits.take_freed() else { return };
        // Update the per-node limits first: a tenant may have been excluded only because of the
        // jobs that have just finished.
        self.deque.handle_timeout(now);
        // This node cannot use the freed permit now, for example because jobs with permits already
        // wait here for a slot. A peer may have a free slot for the next job.
        if self.deque.scarce() > 0 || self.claim_loop.poller.is_backing_off(now) {
            return self.offer_permit(now, Nudge { priority, due_in: RIVAL_CHECK });
        }
        let is_tenant = |jobs| matches!(jobs, ExcludedJobs::Tenant(_) | ExcludedJobs::Kind(..));
        let skips_tenants = self.exclusions().into_iter().any(|(jobs, _)| is_tenant(jobs));
        if self.claim_loop.permits.is_offer_due(now, skips_tenants)
            && self.nudge_groups(now, Nudge { priority, due_in: RIVAL_CHECK }, |_, _| true)
        {
            self.return_handover();
            return self.claim_loop.poller.defer(now + 2 * RIVAL_CHECK, priority);
        }
        // The store serves tenants in turn, so leave room in the claim for one job of each other
        // tenant before the successors.
        let rotation_len = self.deque.depths().count() + 1;
        let has_room = self.taken() + freed + rotation_len <= self.capacity.max() * 7 / 8;
        let (wanted, taken) = (if has_room { freed + rotation_len } else { freed }, self.taken());
        let max = (0..wanted).take_while(|_| self.capacity.acquire_one(taken)).count();
        self.claim_loop.poller.reported(now, Nudge::now(priority));
        if max > 0 {
            let starts = freed.min(self.free_credits().max(self.urgent_room(priority)));
            let trigger = self.claim_loop.poller.take_trigger();
            self.send_claim(now, trigger, (max, starts), ClaimPurpose::Successors(priority));
            self.claim.iter_mut().for_each(|claim| claim.goes_first |= regains);
        } else {
            self.offer_permit(now, Nudge { priority, due_in: RIVAL_CHECK });
        }
    }

    /// Sends a claim that was deferred for lack of a slot, before a lower-priority job takes the
    /// free slot.
    pub(super) fn claim_deferred(&mut self, now: Instant) {
        let priority = self.claim_loop.permits.take_deferred();
        if self.outranks(priority) {
            self.claim_loop.poller.changed(priority);
            self.seek_work(now);
            self.claim.iter_mut().for_each(|claim| claim.goes_first = true);
        }
    }

    /// Nudges the groups of nodes with other handlers, because this node does not use a permit that
    /// it has freed. The jobs that wait for the permit may be in lanes that only those nodes serve.
    fn offer_permit(&mut self, now: Instant, nudge: Nudge) {
        self.nudge_groups(now, nudge, |_, is_own_group| !is_own_group);
    }

    /// Sends a claim if one is due and there is room, or else lets the thief look for work.
    pub(super) fn seek_work(&mut self, now: Instant) {
        let is_low = self.is_low();
        // A victim refuses a thief that is as busy as the victim, so try to steal again when a slot
        // becomes free.
        let is_busy =
            self.budget.in_executor() >= self.pace.slots.max(1) && self.roles.mesh_peers() > 0;
        self.may_steal |= !is_low || (std::mem::replace(&mut self.was_busy, is_busy) && !is_busy);
        if let Some((_, priority)) = self.handover.as_ref().filter(|_| is_low) {
            self.claim_loop.poller.reported(now, Nudge::now(*priority));
        }
        let wants_reserved = is_low && self.claim_loop.affinity.is_due(now) && self.need(None) > 0;
        if wants_reserved {
            self.claim_loop.poller.changed(None);
        }
        if self.claim_loop.poller.is_due(now, is_low && self.may_steal, &self.roles) {
            let trigger = self.claim_loop.poller.take_trigger();
            self.deque.expect_priority(trigger.priority);
            let starts = self.free_credits().div_ceil(2);
            let max = self.acquire_to_claim(now, trigger, starts);
            if max > 0 {
                self.may_steal |=
                    !wants_reserved && !self.claim_loop.poller.is_polling_quickly(&self.roles);
                return self.send_claim(now, trigger, (max, starts), ClaimPurpose::Work);
            }
            self.claim_loop.poller.decline(now, trigger, &self.roles);
        } else if is_low && self.may_steal {
            let space = self.acquire_to_steal(now);
            self.may_steal = space == 0 && !self.exclusions.leaves_jobs();
            self.effects.extend((space > 0).then_some(Effect::FindWork { space }));
        }
        self.claim_loop.poller.wait(now, is_low, &self.roles);
    }

    /// Returns `true` if few queued jobs can start, so that the node looks for more.
    pub(super) fn is_low(&self) -> bool {
        let trip = self.low_water.max(self.pace.low_water);
        let mark = self.config.steal_threshold.max(trip.min(self.capacity.max() / 2));
        let queued = self.deque.startable();
        let is_short_of =
            |ahead: usize| queued <= ahead / 2 && self.budget.credits() + ahead > queued;
        !self.closed && queued <= mark && self.jobs_ahead().is_none_or(is_short_of)
    }

    /// Returns by how many jobs the deque's length may exceed the credits, or `None` if there is no
    /// such bound.
    fn jobs_ahead(&self) -> Option<usize> {
        let of_limits = self.claim_loop.permits.jobs_ahead(&self.pace);
        of_limits.into_iter().chain(self.unlinked_ahead(self.chunk_size)).min()
    }

    /// Returns the number of jobs that the node needs to keep its slots busy. A claim takes at most
    /// this many jobs that are reserved for other nodes.
    ///
    /// The number is unbounded in two cases. Either the claim fetches jobs for another tenant whose
    /// turn it is, or the claim fetches a job whose priority (`above`) outranks a queued job.
    fn need(&self, above: Option<i16>) -> usize {
        if self.outranks(above) || self.deque.is_paused() {
            return DEQUE_CAPACITY_MAX;
        }
        (self.budget.credits() + self.pace.capacity / 2).saturating_sub(self.deque.startable())
    }

    fn outranks(&self, priority: Option<i16>) -> bool {
        self.deque.lowest().is_some_and(|lowest| Some(lowest) < priority)
    }

    /// Acquires deque space for a claim that may start `starts` jobs.
    fn acquire_to_claim(&mut self, now: Instant, trigger: ClaimTrigger, starts: usize) -> usize {
        if self.is_low() || trigger.is_probe {
            // No peer polls the store during this node's window for fast polling, so no share has
            // to be left for peers.
            let peers =
                if self.claim_loop.poller.is_in_window() { 0 } else { self.roles.mesh_peers() };
            // Also take the jobs that can start here almost at once, since no other node would be
            // much faster.
            let size = share(self.config.capacity, peers).max(starts).max(self.pace.capacity / 4);
            let size =
                if self.claim_loop.poller.was_full() { size.max(self.pace.claim) } else { size };
            // Other tenants' requests wait while the store executes a claim.
            let backlogs = self.deque.shares().backlogs_if_shared();
            let size = backlogs.map_or(size, |it| size.min(SHARED_BATCH_UNITS * it.max(1)));
            let space = self.acquire(now, size);
            if space > 0 {
                return space;
            }
        }
        let above = trigger.priority.filter(|_| self.outranks(trigger.priority));
        let Some(above) = above.filter(|above| !self.claim_loop.permits.defer(*above)) else {
            return 0;
        };
        if self.has_enough_urgent() {
            return 0;
        }
        let has_space = self.capacity.acquire_one(self.taken())
            || (self.give_way(now, |deque| deque.pop_below(above))
                && self.capacity.acquire_one(self.taken()));
        usize::from(has_space)
    }

    /// Acquires up to `max` units of space, and leaves some free for jobs that are enqueued here.
    /// If none is free, evicts jobs that are blocked by a per-node limit.
    pub(super) fn acquire(&mut self, now: Instant, max: usize) -> usize {
        let room = self.jobs_ahead().map(|ahead| ahead + self.budget.credits());
        let max = room.map_or(max, |room| max.min(room.saturating_sub(self.deque.startable())));
        if self.deque.is_paused() && self.taken() > self.capacity.max() * 3 / 4 {
            // Make room for a larger claim, because small claims would keep the slots waiting for
            // the store.
            self.evict_held_up(now, 1);
        }
        if self.deque.is_heavy() && max > 0 {
            self.evict_held_up(now, 1);
        }
        let max = if self.deque.is_heavy() { 0 } else { max };
        let lacking = self.capacity.lacking(self.taken());
        if lacking > 0 && max > 0 {
            self.evict_held_up(now, lacking);
        }
        let space = match self.pace.spare_credits {
            0 => self.capacity.acquire(self.taken()),
            _ => self.capacity.acquire_most(self.taken()),
        };
        self.capacity.release(space.saturating_sub(max));
        space.min(max)
    }

    /// Sends a claim for `max` jobs, whose space is already acquired.
    pub(super) fn send_claim(
        &mut self,
        now: Instant,
        trigger: ClaimTrigger,
        size: (usize, usize),
        purpose: ClaimPurpose,
    ) {
        let request = self.begin_claim(now, trigger, size, purpose);
        let after = self.handover.take().map(|(completions, _)| completions);
        self.effects.push_back(Effect::Claim { request, after });
    }

    /// Records a claim as in flight, and returns its request.
    pub(super) fn begin_claim(
        &mut self,
        now: Instant,
        trigger: ClaimTrigger,
        (max, starts): (usize, usize),
        purpose: ClaimPurpose,
    ) -> ClaimDue {
        let (mut except, opened, need) = match &purpose {
            ClaimPurpose::Refill(refill) => {
                let mut except = self.deque.gates().weights();
                except.tenants.extend(refill.skipped.iter().cloned());
                (except, &refill.gates[..], max)
            }
            ClaimPurpose::Signal => (self.deque.gates().weights(), &[][..], max),
            ClaimPurpose::Work | ClaimPurpose::Successors(_) => {
                self.claim_loop.poller.begin_claim();
                (self.deque.begin_claim(), &[][..], self.need(trigger.priority))
            }
        };
        let freed = purpose.freed();
        for (jobs, _) in self.exclusions_except(opened) {
            match jobs {
                ExcludedJobs::Tenant(tenant) => _ = except.tenants.insert(tenant),
                ExcludedJobs::Handler(handler) => _ = except.handlers.insert(handler),
                ExcludedJobs::Queue(queue) => _ = except.queues.insert(queue),
                ExcludedJobs::Kind(tenant, handler) => _ = except.kinds.insert((tenant, handler)),
                ExcludedJobs::Suspects => except.suspects = true,
            }
        }
        let ClaimFilter { tenants, handlers, queues, kinds, .. } = &except;
        let excludes_lanes = !handlers.is_empty() && !self.roles.group().is_empty();
        let has_exclusions = tenants.len() + handlers.len() + queues.len() + kinds.len() > 0;
        except.handlers.extend(self.hosted.iter().flatten().cloned());
        (except.by_age, except.is_for_successors) = (freed.is_some(), freed.is_some());
        let skips_lanes = excludes_lanes || self.has_hosted();
        self.claim_loop.constrain(now, (&self.router, &self.roles), &mut except, need, skips_lanes);
        except.chunked = self.chunk_buffer.handlers();
        except.chunked.extend(self.deque.gates().blocking().iter().cloned());
        let may_start = self.may_start_early(None) && !self.exclusions.last_retries.is_near(now);
        let start = if may_start { starts.min(max) } else { 0 };
        let starts = (start > 0).then(|| self.budget.reserve(now, start, false));
        let (owner, need) = (self.owner.clone(), except.reserve.map_or(0, |it| it.need));
        let generation = owner.generation;
        self.claim = Some(ClaimInFlight {
            generation,
            sent_at: now,
            max,
            sent: SentClaim { trigger, need, has_exclusions },
            starts,
            purpose,
            has_completions: self.handover.is_some(),
            goes_first: start == 0 && self.outranks(freed),
        });
        ClaimDue { owner, max, start, except: Arc::new(except) }
    }

    /// Returns the pending completions for the executor to record, because no claim will carry
    /// them.
    pub(super) fn return_handover(&mut self) {
        if let Some((completions, _)) = self.handover.take() {
            self.to_executor.push(executor::Input::Record(completions.serials));
        }
    }

    pub(super) fn claimed(&mut self, now: Instant, answer: Option<Claimed>) {
        let Some(claim) = self.claim.take() else { return };
        if claim.has_completions {
            // A finished job may have held the serial key or the permit that a message waits for.
            self.nudge_host(Nudge::now(0));
        }
        self.capacity.release(claim.max);
        claim.starts.into_iter().for_each(|starts| self.budget.settle(starts));
        if claim.generation != self.owner.generation {
            // The claim belongs to an earlier lease, so release its jobs and ignore any failure.
            let claims: Vec<_> =
                answer.iter().flat_map(|it| &it.jobs).map(ClaimedJob::claim).collect();
            let owner = Owner { generation: claim.generation, ..self.owner.clone() };
            let release = (!claims.is_empty()).then_some(Release { owner, claims });
            return self.effects.extend(release.map(Effect::Release));
        }
        let Some(Claimed { jobs, left, rivals }) = answer else {
            // The claim failed. Remember the priority of the job that triggered the claim, so that
            // the retry makes room for that job even in a full deque. A signal may have woken a flow.
            if claim.sent.trigger.priority.is_some()
                || matches!(claim.purpose, ClaimPurpose::Signal)
            {
                self.claim_loop.poller.changed(claim.sent.trigger.priority);
            }
            return self.claim_loop.poller.failed(now);
        };
        if let ClaimPurpose::Signal = claim.purpose {
            // The claim may have been skipped, so it does not show what the store has. If the flow is
            // not among its jobs, the store has notified a node.
            self.claim_loop.permits.claimed(now, &jobs);
            return self.receive(now, jobs, false);
        }
        let (got, leaves_jobs) = (jobs.len(), self.exclusions.leaves_jobs());
        let (is_full, freed) = (got >= claim.max || is_heavy(&jobs), claim.purpose.freed());
        if let ClaimPurpose::Refill(refill) = &claim.purpose {
            self.deque.refilled(now, refill, (&jobs, is_full), self.capacity.max());
        }
        if is_full {
            self.deque.expect_more(&jobs);
        }
        if let ClaimPurpose::Refill(_) = claim.purpose {
            // A refill skips too many jobs to show what the store has.
            self.claim_loop.permits.claimed(now, &jobs);
            return self.receive(now, jobs, false);
        }
        let is_small = got == 1 || got < share(self.config.capacity, 0);
        let fill = match is_full {
            false => Fill::Short,
            true if is_small && freed.is_none() && self.is_low() => Fill::Share,
            true => Fill::Full,
        };
        let may_overflow = fill == Fill::Short && !leaves_jobs;
        let reply = ClaimReply { jobs: &jobs, fill, left, leaves_jobs, may_overflow };
        let FollowUp { is_empty, owners, route } =
            self.claim_loop.claimed(now, (&self.router, &self.roles), claim.sent, reply);
        if fill != Fill::Short && !self.unlinked.is_empty() {
            // The job that triggered this claim may still be in the store, and the unlinked peers
            // have not been notified of it.
            self.claim_loop.poller.keep_report(claim.sent.trigger);
        }
        owners.into_iter().for_each(|(node, priority)| self.nudge(now, node, Nudge::now(priority)));
        self.effects.extend(route.map(Effect::Route));

        let is_reused = !rivals.is_empty() || jobs.iter().any(|job| job.permit == Permit::Scarce);
        if let Some(priority) = freed.filter(|_| !is_reused) {
            self.offer_permit(now, Nudge::now(priority));
        }
        let is_hosted =
            |lane: &HandlerQueue| self.hosted.as_ref().is_some_and(|it| it.contains(&lane.handler));
        let mesh = (&self.router, &self.roles);
        for (node, nudge) in self.claim_loop.yield_to(now, mesh, rivals, &is_hosted) {
            if node == self.owner.node {
                self.nudge_host(nudge);
            } else {
                self.nudge(now, node, nudge);
            }
        }
        self.may_steal |= got > 0;
        if self.deque.claimed(now, &jobs)
            && !claim.sent.has_exclusions
            && let Some(priority) = jobs.iter().map(|job| job.spec.priority).max()
        {
            self.spilled
                .keep_below(claim.sent_at, priority, |of| self.deque.shares().has_stored(of));
        }
        self.receive(now, jobs, false);
        if is_empty {
            self.spilled.keep(claim.sent_at, |of| self.deque.was_skipped(of, claim.sent_at));
            self.deque.drained(now, claim.sent_at);
            let polls =
                self.deque.waits_for_shared_limit() && self.claim_loop.poller.poll_after_claim(now);
            if self.claim_loop.poller.check_after_claim(now) || polls {
                self.check_due();
            }
        }
    }

    pub(super) fn check_due(&mut self) {
        self.effects.push_back(Effect::CheckDue(NextDue::of(self.owner.node.clone())));
    }

    pub(super) fn due_checked(&mut self, now: Instant, upcoming: &Upcoming) {
        self.deque.expect_priority(upcoming.highest);
        if self.claim_loop.poller.due_checked(now, upcoming, &self.roles)
            && let Some(priority) = upcoming.highest
        {
            self.deque.make_way(now, priority, &upcoming.tenants, self.capacity.max());
        }
    }

    pub(super) fn routed(&mut self, now: Instant, routed: Routed) {
        self.claim_loop.affinity.routed(now, !routed.is_empty());
        for (node, priority) in routed {
            if node == self.owner.node {
                self.claim_loop.poller.changed(Some(priority));
                self.nudge_host(Nudge::now(priority));
            } else {
                self.nudge(now, node, Nudge::now(priority));
            }
        }
    }
}
