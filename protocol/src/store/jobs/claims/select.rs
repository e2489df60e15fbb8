//! Searches a store's due jobs as a [plan](super::ClaimPlan) directs.
//!
//! A job is *reserved* if it has a routing key and its affinity is another node. A claim with a
//! [`Reserve`](crate::fair::Reserve) skips reserved jobs that became due only recently, and takes older
//! ones only as far as the node needs them.
//!
//! This module skips the tenants that the claiming node reports as being at a limit. The store skips the
//! handlers that are at a limit.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::time::Duration;

use indexmap::IndexMap;

use super::due::{AffinityFilter, DueJob, DueJobs};
use super::plan::{ClaimPlan, ClaimPlanner, Round};
use super::{LATE_PER_JOB, LATE_TENANTS_MAX};
use crate::fair::ClaimFilter;
use crate::id::{NodeId, Tenant};
use crate::job::queue::{HandlerQueue, queue_name};
use crate::sort::OrderBy;
use crate::store::jobs::affinity::{ReservedRange, SKIPPED_JOBS_MAX, SKIPPED_TENANTS_MAX};
use crate::store::limits::rules::LimitScope;

impl ClaimPlanner {
    /// Selects up to `max` jobs for the current claim, and returns their sequence numbers in order.
    ///
    /// `handlers` lists the node's available handlers that have due jobs, each with its highest
    /// priority. `tenants` gives the tenants to skip and the weights of the others. `now_ms` is the
    /// store's monotonic time.
    ///
    /// # Errors
    /// Returns any error from `due`.
    pub fn select<D: DueJobs>(
        &mut self,
        due: &mut D,
        mut handlers: Vec<(D::Handler, i16)>,
        tenants: &ClaimFilter,
        max: usize,
        now_ms: u64,
    ) -> Result<Vec<u64>, D::Error> {
        let (taken, known, reserved) = (Vec::new(), IndexMap::new(), Reserved::default());
        let plan = self.plan(tenants);
        let mut claim = ClaimSelection {
            due,
            plan,
            tenants,
            now_ms,
            taken,
            known,
            reserved,
            completed: Vec::new(),
        };
        if max > 0 && plan.takes_lower() && !tenants.progress.has_first {
            claim.take_lower(&handlers, plan.last_lower)?;
            if plan.last_lower.is_some() {
                claim.take_lower(&handlers, None)?;
            }
        }
        let affinities: &[_] = match tenants.affinity_window() {
            Some(_) => &[AffinityFilter::Own, AffinityFilter::Any],
            None => &[AffinityFilter::Any],
        };
        while claim.has_room(max)
            && let Some(priority) = handlers.iter().map(|(_, level)| *level).max()
            && tenants.progress.lowest.is_none_or(|lowest| i32::from(priority) >= lowest)
        {
            let here = handlers.iter().filter(|(_, highest)| *highest == priority);
            let here = here.map(|(handler, _)| *handler).collect();
            claim.take_level(Level { priority, handlers: here, affinities }, max)?;
            if claim.has_room(max) {
                let mut lower = Vec::with_capacity(handlers.len());
                for (handler, highest) in handlers {
                    let next = match highest == priority {
                        true => claim.due.level(handler, priority)?,
                        false => Some(highest),
                    };
                    lower.extend(next.map(|next| (handler, next)));
                }
                handlers = lower;
            }
        }
        let reserved =
            claim.reserved.oldest_ms.into_iter().map(|((node, priority, tenant), due_ms)| {
                let due_for = Duration::from_millis(now_ms.saturating_sub(due_ms));
                ReservedRange { node, priority, tenant, due_for }
            });
        let (taken, completed) = (claim.taken, claim.completed);
        self.reserved = reserved.collect();
        self.completed.extend(completed);
        Ok(taken)
    }
}

/// The due jobs of one priority.
struct Level<H> {
    priority: i16,
    handlers: Vec<H>,
    /// The order in which a tenant's jobs are searched.
    affinities: &'static [AffinityFilter],
}

/// Tenants, each with the handlers of its due jobs.
type WaitingTenants<H> = BTreeMap<Tenant, Vec<H>>;

/// A claim in progress.
struct ClaimSelection<'a, D> {
    due: &'a mut D,
    plan: &'a ClaimPlan,
    /// The tenants that are skipped, and the weights of the others.
    tenants: &'a ClaimFilter,
    now_ms: u64,
    taken: Vec<u64>,
    /// The taken jobs by tenant. The store still lists them as due.
    known: IndexMap<Tenant, HashSet<u64>>,
    reserved: Reserved,
    /// The ids of the completed rounds.
    completed: Vec<u64>,
}

/// The jobs that a claim has found to be reserved for other nodes.
#[derive(Default)]
struct Reserved {
    /// The due time of each reserved job, by sequence number.
    due_ms: BTreeMap<u64, u64>,
    /// The earliest due time, by affinity, priority and tenant.
    oldest_ms: BTreeMap<(NodeId, i16, Tenant), u64>,
    /// The tenants that were skipped because the claim could take none of their jobs.
    skipped: BTreeSet<Tenant>,
    /// Whether the claim has ended because the node needs no more reserved jobs.
    has_enough: bool,
}

impl<D: DueJobs> ClaimSelection<'_, D> {
    fn has_room(&self, max: usize) -> bool {
        self.taken.len() < max && !self.reserved.has_enough
    }

    /// Begins an empty claim with a job of the lowest priority between `above` and the highest, whatever
    /// its affinity.
    fn take_lower(
        &mut self,
        handlers: &[(D::Handler, i16)],
        mut above: Option<i16>,
    ) -> Result<(), D::Error> {
        let highest = handlers.iter().map(|(_, level)| *level).max();
        while self.taken.is_empty() {
            let mut lowest = Vec::with_capacity(handlers.len());
            for (handler, _) in handlers {
                lowest.extend(self.due.lowest(*handler, above)?.map(|level| (level, *handler)));
            }
            above = lowest.iter().map(|(level, _)| *level).min();
            let Some(priority) = above.filter(|_| above < highest) else { break };
            let here = lowest.iter().filter(|(lowest, _)| *lowest == priority);
            let handlers = here.map(|(_, handler)| *handler).collect();
            self.take_level(Level { priority, handlers, affinities: &[AffinityFilter::Any] }, 1)?;
        }
        Ok(())
    }

    /// Takes jobs of one priority until the claim has `max`. The lanes of each gate that has a round are
    /// one group, and the other lanes another.
    fn take_level(&mut self, level: Level<D::Handler>, max: usize) -> Result<(), D::Error> {
        let (plan, priority) = (self.plan, level.priority);
        let group_of = |lane: &HandlerQueue| {
            plan.gate_rounds.keys().position(|(of, (scope, name))| {
                *of == priority
                    && match scope {
                        LimitScope::Queue => **name == *queue_name(lane.queue.as_ref()),
                        _ => **name == *lane.handler.as_str(),
                    }
            })
        };
        let mut lanes = Vec::with_capacity(level.handlers.len());
        for handler in level.handlers {
            let group = match plan.gate_rounds.is_empty() {
                true => None,
                false => group_of(&self.due.lane(handler)?),
            };
            lanes.push((group, handler));
        }
        let others_last = !plan.gates_last.contains(&priority);
        lanes.order_by_key(|(group, _)| (group.is_none() && others_last, *group));
        for lanes in lanes.chunk_by(|a, b| a.0 == b.0) {
            let group = lanes[0].0;
            let planned =
                group.map_or(plan.rounds.get(&priority), |at| Some(&plan.gate_rounds[at]));
            let round = match &self.tenants.progress.last {
                Some((of, lane, last)) if *of == priority && group_of(lane) == group => {
                    let (id, began_ms) = planned.map_or((0, u64::MAX), |it| (it.id, it.began_ms));
                    Some(Round { id, last: last.clone(), left: 0, began_ms })
                }
                _ => planned.cloned(),
            };
            let handlers = lanes.iter().map(|(_, handler)| *handler).collect();
            self.take_turns(&Level { handlers, ..level }, round, max)?;
        }
        Ok(())
    }

    /// Lets the tenants take turns until the claim has `max`, beginning with the rest of a round.
    fn take_turns(
        &mut self,
        level: &Level<D::Handler>,
        mut resumed: Option<Round>,
        max: usize,
    ) -> Result<(), D::Error> {
        while self.has_room(max) {
            let room = max - self.taken.len();
            let tenants = self.tenants(level, resumed.as_ref(), room)?;
            let (last, has_more) = self.take_rounds(level, &tenants, resumed.as_ref(), room)?;
            match resumed {
                Some(round) => {
                    self.completed.extend(last.is_none().then_some(round.id));
                    resumed = last.map(|last| Round { last, left: 0, ..round });
                }
                None if last.is_none() || !has_more => break,
                None => {}
            }
        }
        Ok(())
    }

    /// Finds up to `max` waiting tenants per handler, either from the start or in the rest of the
    /// `resumed` round.
    fn tenants(
        &mut self,
        level: &Level<D::Handler>,
        resumed: Option<&Round>,
        max: usize,
    ) -> Result<WaitingTenants<D::Handler>, D::Error> {
        let mut waiting = WaitingTenants::new();
        for &handler in &level.handlers {
            if let Some(Round { last, left: 1.., .. }) = resumed
                && !self.tenants.tenants.contains(last)
                && !self.jobs(AffinityFilter::Any, &[handler], level, last, 1)?.is_empty()
            {
                waiting.entry(last.clone()).or_default().push(handler);
            }
            let mut after = resumed.map(|round| round.last.clone());
            let (mut found, mut late) = (0, 0);
            while found < max
                && let Some(head) = self.due.head(handler, level.priority, after.as_ref())?
            {
                let tenant = after.insert(head.tenant);
                if self.tenants.tenants.contains(tenant) {
                    continue;
                }
                let is_known = self.known.contains_key(tenant);
                if (is_known
                    || self.tenants.suspects
                    || self.is_skipped(level, tenant, head.seq, head.due_ms)?)
                    && self.jobs(AffinityFilter::Any, &[handler], level, tenant, 1)?.is_empty()
                {
                    if !is_known {
                        self.reserved.skipped.insert(tenant.clone());
                    }
                    continue;
                }
                let is_late = resumed.is_some_and(|round| head.due_ms > round.began_ms);
                if is_late && late < LATE_TENANTS_MAX.max(LATE_PER_JOB * max) {
                    late += 1;
                } else {
                    found += 1;
                    waiting.entry(tenant.clone()).or_default().push(handler);
                }
            }
        }
        Ok(waiting)
    }

    /// Takes up to `room` jobs: the rest of the `resumed` round, or else as many new rounds as would
    /// fill the room if every tenant had enough jobs. Returns the tenant of the last job, and whether any
    /// tenant may have more jobs.
    fn take_rounds(
        &mut self,
        level: &Level<D::Handler>,
        tenants: &WaitingTenants<D::Handler>,
        resumed: Option<&Round>,
        room: usize,
    ) -> Result<(Option<Tenant>, bool), D::Error> {
        let weights: usize = tenants.keys().map(|tenant| self.tenants.weight(tenant)).sum();
        let is_alone = resumed.is_none() && tenants.len() == 1 && level.affinities.len() > 1;
        let (mut rotation, mut has_more) = (Vec::new(), false);
        for (tenant, handlers) in tenants.iter().take(room) {
            let weight = self.tenants.weight(tenant);
            let quota = room.min(match resumed {
                Some(round) if round.last == *tenant => round.left.min(weight),
                Some(_) => weight,
                None => room.div_ceil(weights) * weight,
            });
            let mut seqs = Vec::new();
            for &affinity in level.affinities {
                if seqs.len() < quota {
                    let own: HashSet<u64> = seqs.iter().copied().collect();
                    let jobs = self.jobs(affinity, handlers, level, tenant, quota)?;
                    seqs.extend(jobs.iter().map(|job| job.seq).filter(|seq| !own.contains(seq)));
                }
            }
            seqs.truncate(quota);
            has_more |= seqs.len() == quota;
            rotation
                .extend(seqs.into_iter().enumerate().map(|(nth, seq)| (nth / weight, tenant, seq)));
        }
        rotation.order_by_key(|(round, ..)| *round);
        rotation.truncate(room);
        if let Some(reserve) = self.tenants.reserve.filter(|_| is_alone) {
            while self.taken.len() + rotation.len() > reserve.need
                && rotation.pop_if(|(.., seq)| self.reserved.due_ms.contains_key(seq)).is_some()
            {
                self.reserved.has_enough = true;
            }
        }
        let is_full = rotation.len() == room;
        for &(_, tenant, seq) in &rotation {
            self.taken.push(seq);
            // `known` is needed only if this claim searches again. Once `room` is used up, it does so
            // only after `take_lower`.
            if !is_full || room == 1 {
                self.known.entry(tenant.clone()).or_default().insert(seq);
            }
        }
        Ok((rotation.last().map(|&(_, tenant, _)| tenant.clone()), has_more))
    }

    /// Records a job if it is reserved for another node. Returns `true` if the job is reserved and
    /// became due too recently for this node to take it.
    fn is_skipped(
        &mut self,
        level: &Level<D::Handler>,
        tenant: &Tenant,
        seq: u64,
        due_ms: u64,
    ) -> Result<bool, D::Error> {
        let Some(reserve) = self.tenants.reserve else { return Ok(false) };
        if !self.reserved.due_ms.contains_key(&seq) {
            let Some(node) = self.due.reserved_for(seq)? else { return Ok(false) };
            self.reserved.due_ms.insert(seq, due_ms);
            let range = (node, level.priority, tenant.clone());
            let oldest_ms = self.reserved.oldest_ms.entry(range).or_insert(due_ms);
            *oldest_ms = due_ms.min(*oldest_ms);
        }
        let age = Duration::from_millis(self.now_ms.saturating_sub(self.reserved.due_ms[&seq]));
        Ok(age < reserve.age && self.reserved.skipped.len() < SKIPPED_TENANTS_MAX)
    }

    /// Returns up to `max` of a tenant's oldest jobs that the claim may take and has not taken yet.
    fn jobs(
        &mut self,
        affinity: AffinityFilter,
        handlers: &[D::Handler],
        level: &Level<D::Handler>,
        tenant: &Tenant,
        max: usize,
    ) -> Result<Vec<DueJob>, D::Error> {
        if let (AffinityFilter::Own, Some(window)) = (affinity, self.tenants.affinity_window()) {
            let mut own = self.oldest(affinity, handlers, level, tenant, max)?;
            if !own.is_empty()
                && let Some(first) =
                    self.oldest(AffinityFilter::Any, handlers, level, tenant, 1)?.pop()
            {
                own.retain(|job| Duration::from_millis(job.due_ms - first.due_ms) <= window);
            }
            return Ok(own);
        }
        if self.tenants.reserve.is_none() {
            return self.oldest(affinity, handlers, level, tenant, max);
        }
        let mut jobs = Vec::new();
        for window in [max, max + SKIPPED_JOBS_MAX] {
            let oldest = self.oldest(affinity, handlers, level, tenant, window)?;
            let is_all = oldest.len() < window;
            jobs.clear();
            for job in oldest {
                if jobs.len() < max && !self.is_skipped(level, tenant, job.seq, job.due_ms)? {
                    jobs.push(job);
                }
            }
            if is_all || jobs.len() == max {
                break;
            }
        }
        Ok(jobs)
    }

    /// Returns up to `max` of a tenant's oldest jobs that are not taken yet.
    fn oldest(
        &mut self,
        affinity: AffinityFilter,
        handlers: &[D::Handler],
        level: &Level<D::Handler>,
        tenant: &Tenant,
        max: usize,
    ) -> Result<Vec<DueJob>, D::Error> {
        let known = self.known.get(tenant);
        let asked = max + known.map_or(0, HashSet::len);
        let mut jobs = Vec::new();
        for &handler in handlers {
            jobs.extend(self.due.jobs(affinity, handler, level.priority, tenant, asked)?);
        }
        jobs.retain(|job| known.is_none_or(|known| !known.contains(&job.seq)));
        jobs.order_by(Ord::cmp);
        jobs.truncate(max);
        Ok(jobs)
    }
}
