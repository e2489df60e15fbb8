//! Decides whose turn it is in the next claim, from the jobs that the earlier claims returned.
//!
//! A *round* gives each tenant of a priority one turn. If a claim is full before the round is over, the
//! next claim resumes it. That claim skips the *late* tenants, whose oldest job became due after the
//! round began. Otherwise a stream of new tenants with ascending names would keep the round from ending.
//!
//! A queue or handler that has reached a mesh-wide limit has a round of its own. The round of its
//! priority would not do, because other jobs move it and every short claim ends it.
//!
//! At a limit key, each lane [offers](crate::store::limits::turns) its own jobs, and the first that the
//! claim meets get the permits. So after a short claim, the round of the priority goes on from the tenant
//! that had the last permit of such a key.

use std::collections::{HashMap, HashSet};
use std::hash::Hash;
use std::sync::Arc;
use std::time::Duration;

use indexmap::IndexMap;

use super::{ClaimDue, is_heavy};
use crate::fair::ClaimFilter;
use crate::id::{JobId, Tenant};
use crate::job::{ClaimedJob, JobSpec, Permit};
use crate::sort::OrderBy;
use crate::store::bounds::{CLAIM_MAX, LOWER_EVERY};
use crate::store::jobs::affinity::ReservedRange;
use crate::store::limits::rules::{Gate, LimitScope};
use crate::store::limits::turns::KeyRounds;

/// The maximum number of unfinished rounds of priorities, and again of gates. A claim may have to send
/// them all. Beyond it, the round that has been idle the longest starts over.
const ROUNDS_MAX: usize = 128;

/// Where the searches of a claim begin.
#[derive(Clone, Debug, Default)]
pub struct ClaimPlan {
    /// The number of earlier claims.
    pub nth: u64,
    /// The lower priorities take turns in ascending order. This one had the last turn.
    pub last_lower: Option<i16>,
    /// The unfinished rounds of priorities.
    pub rounds: IndexMap<i16, Round>,
    /// The unfinished rounds of gates. Within a priority, the claim serves the lanes of these gates in
    /// this order, and then the other lanes.
    pub gate_rounds: IndexMap<(i16, Gate), Round>,
    /// The priorities whose other lanes come first instead, because the gates have filled the last claim
    /// that reached them. A claim for successors does not count.
    pub gates_last: Vec<i16>,
    /// The rounds among the lanes' offers at the limit keys that jobs wait for.
    pub(super) offer_rounds: IndexMap<(i16, Arc<str>), Round>,
}

/// A round among tenants that a claim has left unfinished.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Round {
    /// Identifies the round in a [`ClaimReport`].
    pub id: u64,
    /// The tenant that was served last.
    pub last: Tenant,
    /// The number of jobs that remain of that tenant's turn.
    pub left: usize,
    /// When the round began, on the store's monotonic clock.
    pub began_ms: u64,
}

/// What a claim has found, apart from its jobs.
#[derive(Clone, Debug, Default)]
pub struct ClaimReport {
    /// The gates that the claim has left without room.
    pub scarce: Vec<Gate>,
    /// The scarce gates of queues that share their lane with other queues. A store cannot search such a
    /// queue alone, so its tenants take their turns in the round of the priority.
    pub laneless: Vec<Gate>,
    /// The held flows among the claim's jobs. They have a turn order of their own.
    pub held: HashSet<JobId>,
    /// The ids of the rounds that the claim has completed. The jobs do not show that, because the next
    /// round may begin with a later name. [`ClaimPlanner::select`] records these itself.
    pub completed: Vec<u64>,
}

/// What a store's claims remember of each other.
#[derive(Clone, Debug, Default)]
pub struct ClaimPlanner {
    /// The plans for jobs and for actors' messages, which a node claims apart.
    pub(super) plans: [ClaimPlan; 2],
    /// The jobs that the current claim has found to be reserved for other nodes.
    pub(super) reserved: Vec<ReservedRange>,
    /// The ids of the rounds that the current claim has completed.
    pub(super) completed: Vec<u64>,
    /// The id of the latest round.
    pub(super) last_id: u64,
    /// The unfinished rounds at limit keys.
    pub key_rounds: KeyRounds,
    /// The tenant whose held flows were visited last.
    pub resumed: Option<Tenant>,
}

impl ClaimPlanner {
    /// Returns the plan of the next claim with this filter.
    pub fn plan(&self, filter: &ClaimFilter) -> &ClaimPlan {
        &self.plans[usize::from(filter.is_for_messages)]
    }

    /// Records the `jobs` of a claim, and plans the next one. Returns the reserved jobs that
    /// [`select`](Self::select) has found.
    pub fn end_claim(
        &mut self,
        request: &ClaimDue,
        jobs: &[ClaimedJob],
        report: &ClaimReport,
        now_ms: u64,
    ) -> Vec<ReservedRange> {
        let filter = &*request.except;
        let plan = &mut self.plans[usize::from(filter.is_for_messages)];
        let is_full = jobs.len() >= request.max.min(CLAIM_MAX) || is_heavy(jobs);
        let stops = if is_full { plan.stops(jobs) } else { [None; 2] };
        let skips_jobs =
            !(filter.tenants.is_empty() && filter.kinds.is_empty() && filter.queues.is_empty());
        let keeps_rounds = skips_jobs || !report.laneless.is_empty();
        let mut scarce = report.scarce.clone();
        scarce.retain(|gate| !report.laneless.contains(gate));
        let completed = [&std::mem::take(&mut self.completed)[..], &report.completed].concat();
        let mut end = ClaimEnd { filter, completed, last_id: &mut self.last_id, now_ms };
        for jobs in jobs.chunk_by(|a, b| a.spec.priority == b.spec.priority) {
            let priority = jobs[0].spec.priority;
            let has_stopped = stops.contains(&Some(priority));
            let mut jobs =
                Vec::from_iter(jobs.iter().filter(|it| !report.held.contains(&it.spec.id)));
            let count = jobs.len();
            plan.serve_gates(priority, &mut jobs, &scarce, &mut end);
            plan.serve_keys(priority, &jobs, &scarce, &mut end);
            plan.gates_last.retain(|it| *it != priority);
            if jobs.is_empty() {
                // Successors are meant to fill their claim. If the next such claim took other jobs first,
                // its permit would stay unused.
                let is_crowded_out = has_stopped && count > 0 && !filter.is_for_successors;
                plan.gates_last.extend(is_crowded_out.then_some(priority));
            } else if has_stopped || keeps_rounds {
                let served = in_turn_order(jobs, plan.rounds.get(&priority), filter);
                // A cut turn is not continued, because the node shares its slots by time and not by jobs.
                end.advance(&mut plan.rounds, priority, &served, 1);
            } else if let Some(round) = plan.offer_round(priority) {
                keep(&mut plan.rounds, priority, round);
            } else {
                plan.rounds.shift_remove(&priority);
            }
        }
        plan.gates_last.retain(|it| plan.gate_rounds.keys().any(|(priority, _)| priority == it));
        if plan.takes_lower() {
            // The store may have reordered the jobs, so the first need not be the one of the turn.
            let priorities = || jobs.iter().map(|job| Some(job.spec.priority));
            let highest = priorities().max().flatten();
            let next = priorities().filter(|it| plan.last_lower < *it && *it < highest).min();
            plan.last_lower = next.or_else(|| priorities().min()).unwrap_or(plan.last_lower);
        }
        plan.nth += 1;
        std::mem::take(&mut self.reserved)
    }
}

impl ClaimPlan {
    /// Returns whether the claim begins with one job of a priority below the highest that has jobs.
    pub fn takes_lower(&self) -> bool {
        (self.nth + 1).is_multiple_of(LOWER_EVERY)
    }

    /// Returns the priorities at which a full claim may have left jobs. It has drained the higher ones.
    fn stops(&self, jobs: &[ClaimedJob]) -> [Option<i16>; 2] {
        let priorities = || jobs.iter().map(|job| job.spec.priority);
        let lowest = priorities().min();
        [lowest, priorities().filter(|it| self.takes_lower() && Some(*it) > lowest).min()]
    }

    /// Moves the rounds of the limit keys of `jobs`. A key that is not `scarce` loses its round.
    fn serve_keys(
        &mut self,
        priority: i16,
        jobs: &[&ClaimedJob],
        scarce: &[Gate],
        end: &mut ClaimEnd<'_>,
    ) {
        for (job, key) in
            jobs.iter().flat_map(|job| job.spec.terms.limit_keys().map(move |key| (job, key)))
        {
            let of = (priority, key.clone());
            if job.permit == Permit::Scarce && scarce.contains(&(LimitScope::Key, key.clone())) {
                end.advance(
                    &mut self.offer_rounds,
                    of,
                    &[job],
                    end.filter.weight(&job.spec.tenant),
                );
            } else {
                self.offer_rounds.shift_remove(&of);
            }
        }
    }

    /// Returns the round of one of the priority's keys. The claims use each in turn.
    fn offer_round(&self, priority: i16) -> Option<Round> {
        let rounds = Vec::from_iter(self.offer_rounds.iter().filter(|(of, _)| of.0 == priority));
        Some(rounds[(self.nth as usize).checked_rem(rounds.len())?].1.clone())
    }

    /// Moves the rounds of the queues and handlers that `jobs` have passed, and removes those jobs. A job
    /// moves only the first of its gates, whose round has selected it. A gate that is not `scarce` loses
    /// its round.
    fn serve_gates(
        &mut self,
        priority: i16,
        jobs: &mut Vec<&ClaimedJob>,
        scarce: &[Gate],
        end: &mut ClaimEnd<'_>,
    ) {
        let known = self.gate_rounds.keys().filter(|(of, _)| *of == priority);
        let mut gates = Vec::from_iter(known.map(|(_, gate)| gate.clone()));
        let mut new = Vec::from_iter(scarce.iter().filter(|it| it.0 >= LimitScope::Queue));
        new.retain(|gate| !gates.contains(gate));
        new.order_by(Ord::cmp);
        gates.extend(new.into_iter().cloned());
        let mut passed =
            |gate| Vec::from_iter(jobs.extract_if(.., |job| has_gate(&job.spec, gate)));
        let groups = Vec::from_iter(gates.iter().map(|gate| (gate, passed(gate))));
        // A served gate moves to the back, so the one that came first now comes last.
        for (gate, served) in groups.into_iter().rev() {
            let Some(last) = served.last() else { continue };
            let (of, weight) = ((priority, gate.clone()), end.filter.weight(&last.spec.tenant));
            if scarce.contains(gate) {
                end.advance(&mut self.gate_rounds, of, &served, weight);
            } else {
                self.gate_rounds.shift_remove(&of);
            }
        }
    }
}

fn has_gate(job: &JobSpec, (scope, name): &Gate) -> bool {
    scope.of(job) == Some(name)
}

/// Returns `jobs` in the order in which they were selected after the round `before`.
fn in_turn_order<'a>(
    jobs: Vec<&'a ClaimedJob>,
    before: Option<&Round>,
    filter: &ClaimFilter,
) -> Vec<&'a ClaimedJob> {
    // Only jobs with a scarce permit are out of order: the store has moved them to the front.
    if jobs.iter().all(|job| job.permit != Permit::Scarce) {
        return jobs;
    }
    let mut counts = HashMap::<&Tenant, usize>::new();
    let mut turns = Vec::from_iter(jobs.into_iter().map(|job| {
        let tenant = &job.spec.tenant;
        let count = counts.entry(tenant).or_default();
        let has_wrapped = before.is_some_and(|round| *tenant <= round.last);
        let round = *count / filter.weight(tenant) + usize::from(has_wrapped);
        *count += 1;
        ((round, tenant), job)
    }));
    turns.order_by_key(|(turn, _)| *turn);
    turns.into_iter().map(|(_, job)| job).collect()
}

/// The end of a claim, which moves the rounds.
struct ClaimEnd<'a> {
    filter: &'a ClaimFilter,
    completed: Vec<u64>,
    last_id: &'a mut u64,
    now_ms: u64,
}

impl ClaimEnd<'_> {
    /// Moves the round `of` past `jobs`. `weight` is the length of the last tenant's turn.
    fn advance<K: Hash + Eq>(
        &mut self,
        rounds: &mut IndexMap<K, Round>,
        of: K,
        jobs: &[&ClaimedJob],
        weight: usize,
    ) {
        let served = Vec::from_iter(jobs.iter().map(|job| &job.spec.tenant));
        let Some(&last) = served.last() else { return };
        let before = rounds.shift_remove(&of);
        let continued = before.as_ref().map_or(0, |round| {
            served.iter().take(round.left).take_while(|it| ***it == round.last).count()
        });
        let since = &served[continued..];
        let left = match &before {
            Some(round) if since.is_empty() => round.left - continued,
            _ => {
                let had = since.iter().rev().take_while(|it| **it == last).count();
                had.next_multiple_of(weight) - had
            }
        };
        // A search may run past the end of a round although a gate admits none of the jobs that follow.
        let is_over = |round: &Round| {
            let age = Duration::from_millis(self.now_ms.saturating_sub(round.began_ms));
            let has_wrapped =
                !since.is_sorted() || since.first().is_some_and(|it| **it <= round.last);
            self.completed.contains(&round.id)
                && (has_wrapped || jobs.iter().any(|job| job.due_for < age))
        };
        let (id, began_ms) = match before {
            Some(round) if !is_over(&round) => (round.id, round.began_ms),
            _ => {
                *self.last_id += 1;
                (*self.last_id, self.now_ms)
            }
        };
        keep(rounds, of, Round { id, last: last.clone(), left, began_ms });
    }
}

fn keep<K: Hash + Eq>(rounds: &mut IndexMap<K, Round>, of: K, round: Round) {
    if rounds.insert(of, round).is_none() && rounds.len() > ROUNDS_MAX {
        rounds.shift_remove_index(0);
    }
}
