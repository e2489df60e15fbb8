//! Orders and refills the jobs that wait at a gate which tenants share.
//!
//! Each tenant's jobs at such a gate form a *line*. While the gate is *contended*, its next permit
//! goes to the line that has used the least of the gate for its weight, whatever the tenants do
//! elsewhere. Otherwise the gate is no bottleneck, and only the tenants' shares of the slots count.
//!
//! An ordinary claim skips a closed gate. A line's next job would thus be in the store whenever its
//! turn came, and lose the slot to newer jobs. Each line therefore keeps a *stock* of jobs in the
//! deque. A [`Refill`] claims more when half of the stock is left, and a line with more than twice
//! its stock releases the excess.

use std::time::Duration;

use indexmap::{IndexMap, IndexSet};

use crate::fair::{NodeGate, NodeGates, Shares};
use crate::id::Tenant;
use crate::job::{ClaimedJob, JobSpec, Permit};
use crate::time::{Instant, micros};

/// How long a gate counts as contended after it has opened. A gate that takes longer to close again
/// is waiting for slots.
const CONTENDED_FOR: Duration = Duration::from_secs(1);

/// The stocks of a gate last this long, or for two jobs per permit if that is longer.
const STOCK_TIME: Duration = Duration::from_millis(500);

/// How long refills skip a tenant whose next job was not at the gate.
const SKIPPED_FOR: Duration = Duration::from_secs(1);

/// What a job costs at a gate that limits only the rate of starts, however long the job runs.
const START_COST: Duration = Duration::from_millis(1);

/// A claim that does not skip some closed gates.
#[derive(Clone, Debug)]
pub(super) struct Refill {
    /// The gates whose jobs the claim may take.
    pub(super) gates: Vec<NodeGate>,
    pub(super) max: usize,
    /// The tenants that the claim skips.
    pub(super) skipped: Vec<Tenant>,
    pub(super) cause: RefillCause,
}

#[derive(Clone, Debug)]
pub(super) enum RefillCause {
    /// The lines of these tenants are low.
    Stock(Vec<Tenant>),
    /// The store has a job of this priority, and only lower priorities are queued at the gates.
    Priority(i16),
}

/// The lines at one gate.
#[derive(Clone, Debug, Default)]
struct GateLines {
    /// The tenants' use of the gate. A tenant has "stored" jobs if the store may continue its line.
    shares: Shares,
    /// The length of each line. Entries are removed at 0.
    queued: IndexMap<Tenant, usize>,
    contended_until: Instant,
    /// Whether the last job held a permit of a mesh-wide limit. A stock would keep those idle.
    has_permits: bool,
    /// Whether the store has jobs of a tenant that has none in the deque.
    has_newcomer: bool,
    /// The tenants that refills skip, and until when.
    skipped: (IndexSet<Tenant>, Instant),
}

impl GateLines {
    fn len(&self, tenant: &Tenant) -> usize {
        self.queued.get(tenant).copied().unwrap_or(0)
    }

    /// Returns the stock of a line. All stocks of a gate together take at most half of the deque.
    fn stock(&self, gate: &NodeGate, tenant: &Tenant, gates: &NodeGates, capacity: usize) -> usize {
        let (limits, time_us) = (gates.limits(gate), u128::from(micros(STOCK_TIME)));
        let per_stock_time =
            |jobs: u32, time| u128::from(jobs) * time_us / u128::from(micros(time).max(1));
        let duration = self.shares.duration(tenant).unwrap_or(STOCK_TIME).min(STOCK_TIME / 2);
        let by_permits = limits.concurrency.map(|permits| per_stock_time(permits, duration));
        let by_rate = limits.rate.map(|rate| per_stock_time(rate.max, rate.per).max(2));
        let jobs = by_permits.into_iter().chain(by_rate).min().unwrap_or(0);
        let jobs = usize::try_from(jobs).unwrap_or(usize::MAX).min(capacity / 2);
        jobs.div_ceil(self.queued.len().max(1)).max(1)
    }
}

/// Whether the gate has fewer permits than the node has `slots`.
fn is_narrow(gate: &NodeGate, gates: &NodeGates, slots: usize) -> bool {
    gates.limits(gate).concurrency.is_some_and(|permits| slots > permits as usize)
}

/// The lines at all shared gates of a node.
#[derive(Clone, Debug, Default)]
pub(super) struct Lines(IndexMap<NodeGate, GateLines>);

impl Lines {
    fn each(
        &mut self,
        job: &JobSpec,
        gates: &NodeGates,
        change: &dyn Fn(&mut GateLines, &NodeGate),
    ) {
        for gate in gates.shared(job) {
            let lines = self.0.entry(gate.clone()).or_insert_with(|| {
                let mut lines = GateLines::default();
                lines.shares.set_slots(gates.limits(&gate).concurrency.unwrap_or(1) as usize);
                lines
            });
            change(lines, &gate);
            lines.shares.take_moved();
        }
    }

    /// Returns `true` if no job has been at a shared gate yet.
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Advances the time. Call this before a gate can open.
    pub(super) fn advance(&mut self, now: Instant, gates: &NodeGates) {
        for (gate, lines) in &mut self.0 {
            lines.shares.advance(now);
            if gates.is_used_up(gate) {
                lines.contended_until = now + CONTENDED_FOR;
            }
        }
    }

    /// Notes that a job has entered the deque.
    pub(super) fn push(&mut self, job: &ClaimedJob, gates: &NodeGates) {
        let tenant = &job.spec.tenant;
        self.each(&job.spec, gates, &|lines, _| {
            lines.shares.join(tenant, gates.weight(tenant));
            *lines.queued.entry(tenant.clone()).or_default() += 1;
            lines.has_permits = job.permit != Permit::None;
        });
    }

    /// Notes that a job has left the deque.
    pub(super) fn remove(&mut self, job: &JobSpec, gates: &NodeGates) {
        self.each(job, gates, &|lines, _| match lines.queued.get_mut(&job.tenant) {
            Some(jobs @ 2..) => *jobs -= 1,
            _ => {
                lines.queued.swap_remove(&job.tenant);
                lines.shares.emptied(&job.tenant);
            }
        });
    }

    /// Charges a job's tenant for passing its gates.
    pub(super) fn enter(&mut self, job: &JobSpec, gates: &NodeGates) {
        self.each(job, gates, &|GateLines { shares, queued, .. }, gate| {
            if !shares.has_account(&job.tenant) {
                shares.admit(&job.tenant, gates.weight(&job.tenant));
            }
            let position = shares.position(&job.tenant);
            let is_next = queued.keys().all(|other| position <= shares.position(other));
            shares.start(job.id, &job.tenant, is_next);
            if gates.limits(gate).concurrency.is_none() {
                shares.finish(&job.id, Some(START_COST));
            }
        });
    }

    /// Corrects the charge for a job that has run for `ran`, or not at all.
    pub(super) fn leave(&mut self, job: &JobSpec, ran: Option<Duration>, gates: &NodeGates) {
        self.each(job, gates, &|lines, _| lines.shares.finish(&job.id, ran));
    }

    /// Sets whether the store may continue the lines of `job`.
    pub(super) fn set_stored(&mut self, job: &JobSpec, is_stored: bool, gates: &NodeGates) {
        self.each(job, gates, &|lines, _| {
            lines.shares.admit(&job.tenant, gates.weight(&job.tenant));
            lines.shares.set_stored(&job.tenant, is_stored.then_some(job.priority));
        });
    }

    /// Records that a claim skips the closed gates, so that the store may continue all their lines.
    pub(super) fn skip_closed(&mut self, gates: &NodeGates) {
        for (_, lines) in self.0.iter_mut().filter(|(gate, _)| gates.is_closed(gate)) {
            for tenant in lines.queued.keys() {
                if !lines.shares.has_stored(tenant) {
                    lines.shares.set_stored(tenant, Some(i16::MIN));
                }
            }
        }
    }

    /// Records that the store has jobs of an unknown tenant, which may wait at a closed gate.
    pub(super) fn expect_newcomer(&mut self, gates: &NodeGates) {
        self.0.iter_mut().for_each(|(gate, lines)| lines.has_newcomer |= gates.is_closed(gate));
    }

    /// Whether one of the job's gates is contended, and has fewer permits than there are `slots`.
    pub(super) fn is_contended(
        &self,
        now: Instant,
        job: &JobSpec,
        gates: &NodeGates,
        slots: usize,
    ) -> bool {
        let was_closed = |gate: &_| self.0.get(gate).is_some_and(|it| now < it.contended_until);
        gates
            .shared(job)
            .filter(|gate| is_narrow(gate, gates, slots))
            .any(|gate| gates.is_used_up(&gate) || was_closed(&gate))
    }

    /// If several tenants contend for one of the job's gates, returns that gate and their use of it.
    pub(super) fn contended(
        &self,
        now: Instant,
        job: &JobSpec,
        gates: &NodeGates,
    ) -> Option<(&NodeGate, &Shares)> {
        let all = gates.shared(job).filter_map(|gate| self.0.get_key_value(&gate));
        all.filter(|(_, lines)| lines.queued.len() > 1)
            .max_by_key(|(_, lines)| lines.contended_until)
            .filter(|(_, lines)| now < lines.contended_until)
            .map(|(gate, lines)| (gate, &lines.shares))
    }

    /// Returns the claim for the first gate that has a low line, and is closed or has fewer permits
    /// than `slots`. `capacity` is the deque's.
    pub(super) fn refill(
        &mut self,
        now: Instant,
        gates: &NodeGates,
        (capacity, slots): (usize, usize),
    ) -> Option<Refill> {
        self.0.iter_mut().find_map(|(gate, lines)| {
            if !(gates.is_closed(gate) || is_narrow(gate, gates, slots)) || lines.has_permits {
                return None;
            }
            if lines.skipped.1 <= now {
                lines.skipped.0.clear();
            }
            let lacking = |tenant: &Tenant| {
                let (len, stock) = (lines.len(tenant), lines.stock(gate, tenant, gates, capacity));
                if len <= stock / 2 { stock - len } else { 0 }
            };
            let is_low = |tenant: &&Tenant| gates.is_open_to(tenant) && lacking(tenant) > 0;
            let low: Vec<Tenant> = lines.shares.stored().filter(is_low).cloned().collect();
            let max = low.iter().map(lacking).sum::<usize>().max(lines.has_newcomer.into());
            if max == 0 {
                return None;
            }
            let stocked = lines.queued.keys().filter(|tenant| lacking(tenant) == 0);
            let skipped = stocked.chain(&lines.skipped.0).filter(|it| !low.contains(it));
            let (skipped, cause) = (skipped.cloned().collect(), RefillCause::Stock(low));
            Some(Refill { gates: vec![gate.clone()], max, skipped, cause })
        })
    }

    /// Handles the reply to a refill of the lines `low` at `gate`.
    ///
    /// The store returns jobs in its usual order, so the reply can have jobs that are not at the
    /// gate. If it has only such jobs and `may_retry`, the refill is repeated without their tenants.
    pub(super) fn refilled(
        &mut self,
        now: Instant,
        (gate, low): (&NodeGate, &[Tenant]),
        (jobs, may_retry): (&[ClaimedJob], bool),
        gates: &NodeGates,
    ) {
        let Some(lines) = self.0.get_mut(gate) else { return };
        let is_here = |job: &&ClaimedJob| gates.shared(&job.spec).any(|it| it == *gate);
        let here: IndexSet<Tenant> =
            jobs.iter().filter(is_here).map(|job| job.spec.tenant.clone()).collect();
        if lines.skipped.0.is_empty() {
            lines.skipped.1 = now + SKIPPED_FOR;
        }
        let tenants = jobs.iter().map(|job| &job.spec.tenant);
        lines.skipped.0.extend(tenants.filter(|it| !here.contains(*it)).cloned());
        let retries = may_retry && here.is_empty();
        lines.has_newcomer &= retries;
        for tenant in low.iter().filter(|it| !retries || lines.skipped.0.contains(*it)) {
            lines.shares.set_stored(tenant, None);
        }
    }

    /// Returns a line at a closed gate that has more than twice its stock, and the size of the stock.
    pub(super) fn overstocked(
        &self,
        gates: &NodeGates,
        capacity: usize,
    ) -> Option<(&NodeGate, &Tenant, usize)> {
        for (gate, lines) in self.0.iter().filter(|(gate, _)| gates.is_closed(gate)) {
            for (tenant, len) in &lines.queued {
                let stock = lines.stock(gate, tenant, gates, capacity);
                if *len > 2 * stock && lines.shares.duration(tenant).is_some() {
                    return Some((gate, tenant, stock));
                }
            }
        }
        None
    }
}
