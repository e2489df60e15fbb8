//! Receives claimed jobs, and decides when each goes to the executor.

use super::Dispatcher;
use crate::dispatch::bounds::WORK_AHEAD;
use crate::dispatch::deque::order::{Deque, DequeEntry};
use crate::dispatch::executor::{self, Assignment, CompletionBatch, DepartedJob, ExecutorReport};
use crate::fair::bounds::BATCH_SERVICE_MAX;
use crate::job::{ClaimedJob, JobSpec, Permit};
use crate::store::bounds::SHARED_BATCH_UNITS;
use crate::time::{Instant, micros};
use crate::wire::nudge::Nudge;

impl Dispatcher {
    /// Receives jobs from a claim, a steal or an audit.
    pub(super) fn receive(&mut self, now: Instant, jobs: Vec<ClaimedJob>, stolen: bool) {
        if !jobs.is_empty() {
            self.exclusions.suspect_routing.expects_suspects =
                jobs.iter().any(|job| job.is_suspect);
            if !self.unlinked.is_empty() {
                self.chunk_size =
                    jobs.iter().map(|job| self.chunk_size_of(&job.spec)).fold(1, usize::max);
            }
        }
        let mut entries = Vec::with_capacity(jobs.len());
        for job in jobs {
            let entry =
                DequeEntry { owned: self.placement.owns(&job.spec), job, queued_at: now, stolen };
            if entry.job.started_in.is_some() {
                // If the executor cannot run the job, it undoes the start.
                let is_urgent = self.is_urgent(&entry.job);
                self.bypass(now, entry, is_urgent);
            } else {
                entries.push(entry);
            }
        }
        self.add(now, entries);
    }

    /// Adds unstarted jobs to the deque. Urgent jobs may go straight to the executor instead, and
    /// jobs that cannot run here are released.
    pub(super) fn add(&mut self, now: Instant, entries: Vec<DequeEntry>) {
        for entry in self.admit(now, entries) {
            let ClaimedJob { spec, is_suspect, .. } = &entry.job;
            if let Some(old) = self.chunk_buffer.take_superseded(&entry) {
                self.deque.leave_chunk(now, &old.job.spec);
            } else if self.chunk_buffer.contains(&spec.id) {
                continue;
            }
            // An urgent job bypasses the deque only while credits are granted in batches. Otherwise
            // a credit arrives as soon as a slot is free. A job with a scarce permit also takes a
            // credit that was held back for it.
            let is_awaited = entry.job.permit == Permit::Scarce && self.budget.credits() > 0;
            if (self.pace.is_batching || is_awaited)
                && self.is_urgent(&entry.job)
                && self.obstacle(spec, *is_suspect).is_none()
                && !self.deque.contains(&spec.id)
                && !self.chunk_buffer.accepts(&entry.job)
            {
                self.bypass(now, entry, true);
            } else {
                self.claim_loop.permits.watch([&entry]);
                self.deque.push(entry);
                self.has_grown = true;
            }
        }
    }

    /// Spends the credits on queued jobs and due chunks.
    pub(super) fn feed_executor(&mut self, now: Instant) {
        while self.budget.credits() > 0 {
            if self.run_chunk(now) {
                continue;
            }
            let Some(entry) = self.deque.take_next(now) else { break };
            if self.chunk_buffer.accepts(&entry.job) {
                self.add_to_chunk(now, entry);
            } else {
                self.deque.enter(now, &entry.job, true);
                let is_urgent = self.is_urgent(&entry.job);
                self.run(now, entry, is_urgent);
            }
        }
        self.feed_contended_gates(now);
        self.deque.handle_timeout(now);
        if let Some(priority) = self.deque.take_awaited(now) {
            self.claim_loop.poller.nudged(now, Nudge::now(priority), &self.roles);
        }
    }

    /// Hands the next job to the executor without a credit, if a contended gate has a permit for it.
    /// The permit would otherwise stay unused until the next batch of credits.
    fn feed_contended_gates(&mut self, now: Instant) {
        while self.pace.is_batching && self.deque.has_lines() {
            let is_wanted = |deque: &Deque, DequeEntry { job, .. }: &DequeEntry| {
                deque.is_contended(now, &job.spec, self.pace.slots)
                    && !job.is_suspect
                    && !executor::is_last_attempt(job)
                    && !self.chunk_buffer.accepts(job)
            };
            let Some(entry) = self.deque.take_next_if(now, is_wanted) else { break };
            self.deque.enter(now, &entry.job, true);
            self.run(now, entry, false);
        }
    }

    /// Hands a job directly to the executor, bypassing the deque.
    pub(super) fn bypass(&mut self, now: Instant, entry: DequeEntry, is_urgent: bool) {
        self.deque.bypass(now, &entry.job);
        self.run(now, entry, is_urgent);
    }

    fn run(&mut self, now: Instant, entry: DequeEntry, is_urgent: bool) {
        self.observe_wait(now, &entry);
        let has_credit = self.budget.enter(&entry.job, is_urgent);
        let assignment = self.assign(now, entry, is_urgent, has_credit);
        self.to_executor.push(executor::Input::Run(assignment));
    }

    /// Records a job's queueing delay for load shedding.
    pub(super) fn observe_wait(&mut self, now: Instant, entry: &DequeEntry) {
        // How long a stolen job had waited elsewhere is not known.
        if !entry.stolen {
            let waited = entry.job.due_for + now.saturating_since(entry.queued_at);
            self.overload.observe(now, &entry.job.spec.tenant, waited);
        }
    }

    /// Counts a job that goes to the executor, and returns its assignment.
    pub(super) fn assign(
        &mut self,
        now: Instant,
        entry: DequeEntry,
        is_urgent: bool,
        has_credit: bool,
    ) -> Assignment {
        let DequeEntry { job, owned, queued_at, stolen } = entry;
        let waited = now.saturating_since(queued_at);
        self.counters.local_pops += 1;
        self.counters.keyed_jobs += u64::from(job.spec.key.is_some());
        self.counters.keyed_jobs_on_owner += u64::from(job.spec.key.is_some() && owned);
        let (generation, is_limited) = (self.owner.generation, self.deque.has_limits(&job.spec));
        let is_contended = self.deque.is_contended(now, &job.spec, self.pace.slots);
        let needs_thread = self.deque.gates().needs_thread(&job.spec.handler);
        let cap = self.cap(&job.spec);
        Assignment {
            job,
            generation,
            waited,
            stolen,
            is_urgent,
            has_credit,
            is_limited,
            is_contended,
            needs_thread,
            cap,
        }
    }

    /// Returns the concurrency limit of the job's handler, if jobs may be started ahead of it. Those
    /// of a batch handler may not, because a chunk would need all of its permits at once.
    fn cap(&self, job: &JobSpec) -> Option<u32> {
        let permits = self.deque.gates().concurrency_of(&job.handler)?;
        (!self.chunk_buffer.has_rule(&job.handler)).then_some(permits)
    }

    // The start budget.

    /// Returns `true` if a store request is allowed to mark `job` as started before this node has
    /// seen the answer. If `job` is `None`, the result applies to any jobs that a claim finds.
    /// Starting early saves a commit, but skips the checks of the deque and the executor.
    pub(super) fn may_start_early(&self, job: Option<&JobSpec>) -> bool {
        let shares = self.deque.shares();
        let is_unrestricted = match job {
            None => !self.deque.has_any_limits() && !shares.may_any_crowd(),
            Some(job) if self.chunk_buffer.rule(job).is_some() => false,
            Some(job) => {
                // A tenant is charged for a job only once the insert is answered, so the shares are
                // up to date only if no request in flight starts jobs.
                let is_charged = self.budget.starting_since().is_none();
                let has_room = is_charged && !shares.must_leave_room(&job.tenant);
                let has_thread = is_charged || !self.deque.gates().needs_thread(&job.handler);
                !self.deque.has_limits(job)
                    && has_thread
                    && (has_room || !shares.may_crowd(&job.tenant))
            }
        };
        is_unrestricted && !self.budget.has_suspect() && !self.exclusions.quarantine.is_diverting()
    }

    /// Returns the number of credits with which a store request can start jobs. That is 0 while a
    /// queued job or a chunk could use them. Credits that the executor has granted only to fill a
    /// batch are not counted.
    pub(super) fn free_credits(&self) -> usize {
        let credits = self.budget.credits().saturating_sub(self.pace.spare_credits);
        let is_wanted = self.deque.startable() > 0 || self.startable_chunks().next().is_some();
        if is_wanted { 0 } else { credits }
    }

    /// Returns how many more jobs of this priority can be treated as urgent. Urgent jobs get at
    /// most half of the slots, so they cannot starve the others.
    pub(super) fn urgent_room(&self, priority: i16) -> usize {
        let is_outranked = self.deque.startable() > 0 && self.deque.highest() > Some(priority);
        if is_outranked { 0 } else { (self.pace.slots / 2).saturating_sub(self.budget.urgent()) }
    }

    /// Returns `true` if the job is urgent: either other jobs wait for its permit, or it is a new
    /// job of a quiet tenant.
    fn is_urgent(&self, job: &ClaimedJob) -> bool {
        match job.permit {
            Permit::Scarce => self.urgent_room(job.spec.priority) > 0,
            _ => job.due_for < WORK_AHEAD && self.is_quiet(&job.spec),
        }
    }

    /// Returns `true` if the tenant of a new job is quiet, and the job should skip the
    /// batch of other tenants' jobs that it would wait behind.
    pub(super) fn is_quiet(&self, job: &JobSpec) -> bool {
        let shares = self.deque.shares();
        // Very short jobs leave the executor before the next claim returns, so it may not notice
        // their backlog. They still queue up for the store.
        let are_short = (1..=micros(BATCH_SERVICE_MAX)).contains(&self.pace.service_us);
        (self.pace.is_batching || are_short && shares.backlogs_if_shared() > Some(0))
            && shares.is_quiet(&job.tenant)
            && self.urgent_room(job.priority) > 0
    }

    // The executor's reports.

    pub(super) fn report(&mut self, now: Instant, report: ExecutorReport) {
        match report {
            ExecutorReport::Credit { more, left, pace } => {
                self.deque.share_unused(pace.unused.saturating_sub(self.pace.unused));
                self.pace = pace;
                self.deque.set_slots(pace.slots);
                if self.config.capacity > 0 {
                    // Very short jobs would empty a deque of the configured size before a claim returns.
                    self.capacity.resize(self.config.capacity.max(pace.capacity), self.taken());
                }
                left.iter().for_each(|left| self.leave(now, left));
                self.budget.grant(more);
            }
            ExecutorReport::Resumed(job) => {
                self.deque.bypass(now, &job);
                // The executor has already counted a credit for the resumed flow. If `enter` spends
                // a second credit, give the second one back.
                if self.budget.enter(&job, false) {
                    self.to_executor.push(executor::Input::Repaid(1));
                }
            }
            ExecutorReport::Outlasted => {
                let repaid = executor::Input::Repaid(self.budget.take_credits());
                self.to_executor.push(repaid);
            }
            ExecutorReport::Handover { completions, priority } => {
                let is_full = |(all, _): &(CompletionBatch, _)| {
                    all.units() + completions.units() > SHARED_BATCH_UNITS
                };
                if self.deque.shares().backlogs_if_shared().is_some()
                    && self.handover.as_ref().is_some_and(is_full)
                {
                    self.return_handover();
                }
                let (all, highest) =
                    self.handover.get_or_insert((CompletionBatch::default(), priority));
                all.append(completions);
                *highest = priority.max(*highest);
            }
            ExecutorReport::BlockedKinds(blocking) => {
                if !self.exclusions.blocking.is_subset(&blocking) {
                    self.claim_loop.poller.nudged(now, Nudge::WAKE, &self.roles);
                }
                self.exclusions.blocking = blocking;
                self.release_excluded(now);
            }
            ExecutorReport::AbandonedThreads(count) => self.deque.set_abandoned_threads(now, count),
            ExecutorReport::ExclusiveRun(is_active) => {
                if !is_active {
                    self.claim_loop.poller.nudged(now, Nudge::WAKE, &self.roles);
                    self.has_grown = true;
                }
                self.exclusions.suspect_routing.is_active = is_active;
                self.release_excluded(now);
            }
            ExecutorReport::Requeued(nudge) => self.claim_loop.poller.reported(now, nudge),
            ExecutorReport::PermitFreed => _ = self.claim_loop.poller.changed(None),
            ExecutorReport::Attempt { job, has_failed } => {
                if !has_failed && self.exclusions.last_retries.succeeded(&job) {
                    self.claim_loop.poller.changed(None);
                }
                self.exclusions.quarantine.record(now, &job, has_failed, self.router.peers());
                self.drive_quarantine(now);
            }
            ExecutorReport::Moved(node, nudge, last) => {
                if let Some(job) = last.filter(|_| self.unlinked.contains(&node)) {
                    self.exclusions.last_retries.moved(job, now + nudge.due_in);
                }
                self.claim_loop.poller.moved_retry(now + nudge.due_in);
                self.nudge(now, node, nudge);
            }
        }
    }

    fn leave(&mut self, now: Instant, left: &DepartedJob) {
        self.budget.leave(left);
        if self.cap(&left.job.spec).is_some() {
            // A last attempt is not started without a permit, so admitting it early gains nothing.
            let gains = !executor::is_last_attempt(&left.job)
                && !self.deque.gates().has_other_limits(&left.job.spec);
            let ran = left.ran.filter(|_| gains);
            self.deque.observe_capped(&left.job.spec.handler, ran);
        }
        match &left.charged_to {
            Some(charged_to) => self.deque.free_slot(now, &left.job.spec, charged_to, left.ran),
            None => self.deque.leave_chunk(now, &left.job.spec),
        }
        if left.ran.is_some() {
            return self.claim_loop.permits.finished(left);
        }
        // The job left without running. A changed limit may have revoked its claim and those of
        // other jobs, so check the store.
        self.claim_loop.poller.changed(None);
        if left.job.permit != Permit::None || !self.unlinked.is_empty() {
            self.give_up_permit(now, &left.job);
        }
    }
}
