//! Finds the waiting jobs that are halted, that no node can run, or that a mesh-wide limit holds back.

use std::cmp::Reverse;

use indexmap::{IndexMap, IndexSet};

use super::attention::{Attention, AttentionKind, HALT_REMEDY, HALT_RUNBOOK, ITEMS_MAX, Urgency};
use super::format::{counted, number, period};
use super::sum::{Evidence, JobEstimate};
use crate::id::{HandlerName, QueueName};
use crate::job::handlers::HandlerSet;
use crate::sort::{IntoSorted, OrderBy};
use crate::store::JobStatus;
use crate::store::inspect::census::{CensusPart, JobTally};
use crate::store::jobs::queues::{HandlerQueue, unless_default};
use crate::store::limits::gates::{Names, Rules};
use crate::store::limits::rules::{Limit, LimitScope, LimitTarget, SetLimit};

/// A rate limit is reported if it needs at least this long to admit the waiting jobs.
const RATE_DELAY_MS: u128 = 10_000;

/// The jobs of one limit key, tenant, queue or handler.
#[derive(Clone, Copy, Debug, Default)]
struct GateBacklog {
    running: JobEstimate,
    waiting: JobEstimate,
    /// The tokens that the waiting jobs need.
    tokens: JobEstimate,
    has_parked: bool,
    /// Whether any job takes several tokens.
    has_costs: bool,
}

impl GateBacklog {
    /// Returns a description of the concurrency limit or rate limit in `limit` that holds back the
    /// waiting jobs, or `None` if neither does.
    fn reached(&self, limit: Limit) -> Option<String> {
        let (running, waiting) = (self.running.certain_jobs(), self.waiting.certain_jobs());
        // Count only running jobs. Claimed and parked jobs may just be waiting for a free slot.
        let is_full = |max: &u32| waiting > 0 && running >= u64::from(*max);
        if let Some(max) = limit.concurrency.filter(is_full) {
            return Some(format!("{} at a time", counted(max.into(), false, "job")));
        }
        let (starts, per) = limit.rate?;
        let tokens = self.tokens.certain_jobs();
        let beyond_burst = tokens.saturating_sub(limit.burst.unwrap_or(starts).into());
        // Jobs are parked only after the rate limit's burst allowance is used up, so in that case
        // every waiting job is delayed.
        let delayed = if self.has_parked { tokens } else { beyond_burst };
        let is_slow = u128::from(delayed) * per.as_millis() >= RATE_DELAY_MS * u128::from(starts);
        let starts = counted(starts.into(), false, if self.has_costs { "token" } else { "job" });
        is_slow.then(|| format!("{starts} per {}", period(per.as_millis() as u64)))
    }
}

/// Works out from the job counts of a census why waiting jobs cannot run.
pub(super) struct Blockers<'a> {
    rules: Rules,
    sets: &'a [HandlerSet],
    paused: IndexSet<&'a QueueName>,
    is_served: IndexMap<(&'a HandlerName, &'a QueueName), bool>,
    /// For each unserved handler and queue, the number of waiting jobs, and whether any of them is
    /// due.
    unserved: IndexMap<(&'a HandlerName, &'a QueueName), (JobEstimate, bool)>,
    halted: IndexMap<(&'a HandlerName, &'a QueueName), JobEstimate>,
    gates: IndexMap<(LimitScope, &'a str), (Limit, GateBacklog)>,
}

impl<'a> Blockers<'a> {
    pub(super) fn new(
        stored: &[SetLimit],
        sets: &'a [HandlerSet],
        paused: &'a [(QueueName, u64)],
    ) -> Self {
        let mut rules = Rules::default();
        for rule in stored {
            rules.set(rule);
        }
        let paused = paused.iter().map(|(queue, _)| queue).collect();
        let (is_served, unserved, halted, gates) = Default::default();
        Self { rules, sets, paused, is_served, unserved, halted, gates }
    }

    pub(super) fn add(&mut self, evidence: Evidence, tally: &'a JobTally) {
        let (Some(handler), queue) = (&tally.handler, &tally.queue) else { return };
        let is_held = tally.part == CensusPart::Held;
        if tally.part == CensusPart::Dead {
            return;
        }
        if tally.is_halted() {
            self.halted.entry((handler, queue)).or_default().add(evidence, tally.jobs);
        }
        let is_served = *self.is_served.entry((handler, queue)).or_insert_with(|| {
            let of =
                HandlerQueue { handler: handler.clone(), queue: unless_default(queue.clone()) };
            self.sets.iter().any(|set| set.runs_in(&of))
        });
        if !is_held && !is_served {
            let (jobs, has_due) = self.unserved.entry((handler, queue)).or_default();
            jobs.add(evidence, tally.jobs);
            *has_due |= tally.status == JobStatus::Due;
        } else if is_held || tally.status == JobStatus::Due && !self.paused.contains(queue) {
            let is_parked = tally.part == CensusPart::Parked;
            let key = tally.limit_key.as_deref().filter(|_| is_held || is_parked);
            let names =
                [key, tally.tenant.as_deref(), Some(queue.as_str()), Some(handler.as_str())];
            let names = Names(names, tally.limit_costs.as_ref());
            for (scope, name, limit) in self.rules.gates(names) {
                let cost = if is_parked && scope == LimitScope::Key {
                    tally.cost
                } else {
                    names.cost(scope, name)
                };
                let (_, gate) =
                    self.gates.entry((scope, name)).or_insert((limit, GateBacklog::default()));
                gate.has_costs |= cost > 1;
                if tally.status == JobStatus::Running {
                    gate.running.add(evidence, tally.jobs);
                } else if !is_held && is_parked == (scope == LimitScope::Key) {
                    gate.waiting.add(evidence, tally.jobs);
                    gate.tokens.add(evidence, tally.jobs.saturating_mul(cost));
                    gate.has_parked |= is_parked;
                }
            }
        }
    }

    /// Returns the attention items, grouped by kind. Within a kind, those that affect the most jobs
    /// come first.
    pub(super) fn attention(mut self) -> Vec<Attention> {
        (self.halted, self.unserved, self.gates) =
            (self.halted.into_sorted(), self.unserved.into_sorted(), self.gates.into_sorted());
        let largest = |mut items: Vec<(u64, Attention)>| {
            items.order_by_key(|(jobs, _)| Reverse(*jobs));
            items.into_iter().take(ITEMS_MAX).map(|(_, item)| item)
        };
        [self.halted(), self.unserved(), self.limits()].into_iter().flat_map(largest).collect()
    }

    fn halted(&self) -> Vec<(u64, Attention)> {
        let mut items = Vec::new();
        for (&(handler, queue), sum) in &self.halted {
            let flows = counted(sum.jobs(), sum.is_estimate(), "halted flow");
            let message = format!("Handler {handler} has {flows} in queue {queue}.");
            let item = Attention {
                queue: Some(queue.clone()),
                handler: Some(handler.clone()),
                ..Attention::new(AttentionKind::HaltedFlow, Urgency::Critical, message)
                    .with_runbook(HALT_REMEDY, HALT_RUNBOOK)
            };
            items.push((sum.jobs(), item));
        }
        items
    }

    fn unserved(&self) -> Vec<(u64, Attention)> {
        let mut items = Vec::new();
        // If there are no nodes at all, the `NoNodes` item covers every job.
        for (&(handler, queue), (sum, has_due)) in
            self.unserved.iter().filter(|_| !self.sets.is_empty())
        {
            let reason = if self.sets.iter().any(|set| set.contains(handler)) {
                format!("the nodes that have the handler {handler} do not serve this queue")
            } else {
                format!("no node has the handler {handler}")
            };
            let jobs = counted(sum.jobs(), sum.is_estimate(), "job");
            let message = format!("No node can run {jobs} in queue {queue}: {reason}.");
            let urgency = if *has_due { Urgency::Critical } else { Urgency::Warning };
            let item = Attention {
                queue: Some(queue.clone()),
                handler: Some(handler.clone()),
                ..Attention::new(AttentionKind::Unserved, urgency, message)
                    .with_hint("Start a node with this handler and queue, or cancel the jobs")
            };
            items.push((sum.jobs(), item));
        }
        items
    }

    fn limits(&self) -> Vec<(u64, Attention)> {
        let mut reached = IndexMap::<&LimitTarget, Vec<_>>::new();
        for (&(scope, name), (limit, gate)) in &self.gates {
            if let (Some(what), Some(target)) =
                (gate.reached(*limit), self.rules.target(scope, name))
            {
                reached.entry(target).or_default().push((gate.waiting, name, what));
            }
        }
        let item = |(target, gates): (&LimitTarget, Vec<(JobEstimate, &str, String)>)| {
            let (sum, name, what) =
                gates.iter().min_by_key(|(sum, ..)| Reverse(sum.certain_jobs()))?;
            let (scope, jobs) = (target.scope.name(), sum.certain_jobs());
            let held = counted(jobs, sum.is_estimate(), "due job");
            let others = match gates.len() as u64 - 1 {
                0 => String::new(),
                n => format!(", and jobs of {} more under {}", number(n, false), target.pattern),
            };
            let message =
                format!("The limit of {what} holds back {held} of {scope} {name}{others}.");
            let named = |of: LimitScope| (target.scope == of).then_some(*name);
            let item = Attention {
                queue: named(LimitScope::Queue).and_then(|name| name.parse().ok()),
                handler: named(LimitScope::Handler).and_then(|name| name.parse().ok()),
                limit: Some(target.clone()),
                ..Attention::new(AttentionKind::Limit, Urgency::Warning, message)
                    .with_hint("Raise the limit if the jobs should not wait")
            };
            Some((jobs, item))
        };
        reached.into_sorted().into_iter().filter_map(item).collect()
    }
}
