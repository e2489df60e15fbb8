//! Checks mesh-wide limits. Concurrency is measured on the handlers that are actually polled, and
//! rates on the starts recorded in the store.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::id::JobId;
use crate::job::{Claim, JobSpec, JobState};
use crate::sim::jobs::{HandlerPoll, Output as JobsOutput, SimStoreCall};
use crate::sim::machines::Output;
use crate::sim::store::Applied;
use crate::sim::world::{Invariant, Transition, World};
use crate::store::ClaimStatus;
use crate::store::limits::gates::{Gate, Names};
use crate::store::limits::rules::Limit;

/// Checks mesh-wide concurrency limits.
///
/// A run lasts from its handler's first poll to its last. A paused node may poll a handler again
/// later, so each poll marks its run as overlapping all runs that started since its previous poll.
#[derive(Debug, Default)]
pub(super) struct MeshConcurrency {
    /// For each gate, one entry per run, in start order. An entry holds the number of concurrent
    /// runs and the limit at the start of the run. The entry is `None` if a limit had just changed
    /// and did not have to apply yet.
    overlaps: BTreeMap<Gate, Vec<Option<(u32, u32)>>>,
    /// For each run and gate, how many runs had started at that gate when the run's handler was
    /// last polled.
    seen: BTreeMap<(Claim, Gate), usize>,
}

impl Invariant for MeshConcurrency {
    fn name(&self) -> &'static str {
        "no mesh-wide concurrency limit is exceeded"
    }

    fn needs_durable_commits(&self) -> bool {
        true
    }

    fn check(&mut self, transition: &Transition<'_>) -> Result<(), String> {
        for output in transition.outputs {
            let Output::Jobs(JobsOutput::Polled(HandlerPoll { job, .. })) = output else {
                continue;
            };
            let applies =
                transition.world.now() >= transition.world.with_jobs().store.limits_apply_at;
            for (scope, name, limit) in transition.world.limit_rules().gates(Names::of(&job.spec)) {
                // A paused gate has a concurrency of 0, but lets its running jobs finish.
                let Some(most @ 1..) = limit.concurrency else { continue };
                let gate: Gate = (scope, name.into());
                let overlaps = self.overlaps.entry(gate.clone()).or_default();
                let seen = self.seen.entry((job.claim(), gate)).or_insert_with(|| {
                    overlaps.push(applies.then_some((0, most)));
                    overlaps.len() - 1
                });
                let from = std::mem::replace(seen, overlaps.len());
                for (runs, most) in overlaps[from..].iter_mut().flatten() {
                    *runs += 1;
                    if *runs > *most {
                        return Err(format!("{runs} handlers of {scope:?} {name} ran, {most} may"));
                    }
                }
            }
        }
        Ok(())
    }
}

/// Checks that no time window has more job starts than a rate limit and its burst allowance permit.
/// A start that is undone does not count, and neither does the wake of a flow.
#[derive(Debug, Default)]
pub(super) struct MeshRates {
    jobs: BTreeMap<JobId, Arc<JobSpec>>,
    /// For each gate, the times in milliseconds at which jobs have started since its limit last
    /// changed, each with its cost.
    starts: BTreeMap<Gate, Vec<(JobId, u64, u128)>>,
    limits: BTreeMap<Gate, Limit>,
}

impl Invariant for MeshRates {
    fn name(&self) -> &'static str {
        "no mesh-wide rate is exceeded by more than its burst"
    }

    fn needs_durable_commits(&self) -> bool {
        true
    }

    fn check_store(&mut self, world: &World, applied: &Applied) -> Result<(), String> {
        let (rules, now_ms) = (world.limit_rules(), world.store_time().monotonic_ms);
        if !rules.has_rates() {
            return Ok(());
        }
        self.jobs.extend(applied.inserted().into_iter().map(|job| (job.id, job.clone().into())));
        let runs =
            |it: &Option<ClaimStatus>| it.as_ref().is_some_and(|it| it.state == JobState::Running);
        let table = &world.with_jobs().store.table;
        let counted = || applied.changes.iter().filter(|it| !table.is_wake(&it.job));
        for change in counted().filter(|_| matches!(applied.call, SimStoreCall::Unstart(..))) {
            for starts in self.starts.values_mut() {
                let last = starts.iter().rposition(|(job, ..)| *job == change.job);
                last.filter(|_| runs(&change.before)).map(|at| starts.remove(at));
            }
        }
        let started = counted().filter(|it| runs(&it.after) && !runs(&it.before));
        for job in started.filter_map(|change| self.jobs.get(&change.job)) {
            for (scope, name, limit) in rules.gates(Names::of(job)) {
                let Some((rate, per)) = limit.rate else { continue };
                let burst = u128::from(limit.burst.unwrap_or(rate));
                let starts = self.starts.entry((scope, name.into())).or_default();
                if self.limits.insert((scope, name.into()), limit) != Some(limit) {
                    starts.clear();
                }
                let cost = u128::from(Names::of(job).cost(scope, name));
                starts.push((job.id, now_ms, cost));
                // A job whose cost is above the burst starts on a full bucket, and later jobs repay it.
                let (burst, mut count) = (burst.max(cost), 0);
                for (_, at_ms, cost) in starts.iter().rev() {
                    let since_ms = now_ms - at_ms;
                    count += cost;
                    if count > burst + u128::from(since_ms) * u128::from(rate) / per.as_millis() {
                        return Err(format!("{count} starts of {scope:?} {name} in {since_ms} ms"));
                    }
                }
            }
        }
        Ok(())
    }
}
