//! Checks that due jobs start, and that a limit's permits go to the jobs with higher priority.
//!
//! A job is *startable* while it is due and some node has a free slot and no obstacle for it. A job
//! must not stay startable for [`STARTS_WITHIN`] while either of these holds:
//!
//! - The job's limits have free permits, and no job of equal or higher priority starts instead.
//!   Permits that live nodes hold only for unstarted claims count as free.
//! - Jobs of a lower priority keep starting under one of the job's limits, while no job of equal or
//!   higher priority starts under any of those limits.
//!
//! A message to a durable actor needs no free slot. The message is startable if some node has the
//! message's handler and has no per-node limits.
//!
//! After a fault, the check is suspended for [`RECOVERY`], so that the mesh can notice the fault.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::fair::Sharing;
use crate::id::{JobId, NodeId};
use crate::job::{Claim, JobSpec};
use crate::sim::host::HostIx;
use crate::sim::jobs::{HandlerPoll, Jobs, Output as JobsOutput};
use crate::sim::machines::Output;
use crate::sim::world::{Invariant, Transition, World};
use crate::store::limits::gates::{Gate, Names};
use crate::time::Instant;

/// The time within which a startable job must start. It allows 2 s for other lanes to go ahead of
/// the job's lane, plus one polling interval with jitter.
const STARTS_WITHIN: Duration = Duration::from_millis(3_500);

/// How long the check is suspended after a fault. This is long enough for a node that has missed
/// every nudge to find the jobs by polling the store.
const RECOVERY: Duration = Duration::from_secs(12);

const SAMPLE_EVERY: Duration = Duration::from_millis(250);

/// How often a waiting job may be overtaken by lower priorities. This is not zero, because every
/// eighth claim takes a job of a lower priority.
const OVERTAKEN_MAX: u32 = 2;

/// The time of the latest job start, by priority.
#[derive(Debug, Default)]
struct LastStarts(BTreeMap<i16, Instant>);

impl LastStarts {
    fn last(&self, priorities: impl std::ops::RangeBounds<i16>) -> Instant {
        self.0.range(priorities).map(|(_, at)| *at).max().unwrap_or_default()
    }
}

/// A job that can start.
#[derive(Debug, Default)]
struct StartableJob {
    since: Instant,
    /// For each `LimitScope`, the last time that its limit had no free permit for the job.
    closed_at: [Instant; 4],
    overtaken: u32,
}

#[derive(Debug, Default)]
pub(super) struct DueJobsStart {
    sampled_at: Instant,
    /// The end of the grace period after the latest fault.
    recovered_at: Instant,
    processes: BTreeMap<HostIx, u64>,
    free_since: BTreeMap<HostIx, Instant>,
    running: BTreeMap<JobId, Claim>,
    on_hosts: BTreeMap<HostIx, LastStarts>,
    at_gates: BTreeMap<Gate, LastStarts>,
    waiting: BTreeMap<JobId, StartableJob>,
}

fn jobs_of(world: &World, host: HostIx) -> Option<&Jobs> {
    world.hosts()[host].machines.as_ref()?.jobs.as_deref().filter(|_| !world.hosts()[host].leaving)
}

fn is_hosted(world: &World, job: &JobSpec) -> bool {
    world.with_jobs().store.hosted.contains_key(&job.id)
}

impl DueJobsStart {
    fn follow(&mut self, Transition { world, host, outputs }: &Transition<'_>) {
        for output in *outputs {
            let Output::Jobs(JobsOutput::Polled(HandlerPoll { job, .. })) = output else {
                continue;
            };
            if self.running.insert(job.spec.id, job.claim()) == Some(job.claim()) {
                continue;
            }
            self.waiting.remove(&job.spec.id);
            if !is_hosted(world, &job.spec) {
                self.on_hosts.entry(*host).or_default().0.insert(job.spec.priority, world.now());
            }
            for (scope, name, _) in world.limit_rules().gates(Names::of(&job.spec)) {
                let begins = self.at_gates.entry((scope, name.into())).or_default();
                begins.0.insert(job.spec.priority, world.now());
            }
        }
        if jobs_of(world, *host).is_some_and(Jobs::has_free_slot) {
            self.free_since.entry(*host).or_insert(world.now());
        } else {
            self.free_since.remove(host);
        }
    }

    fn sample(&mut self, world: &World) -> Result<(), String> {
        let (now, sampled_at) = (world.now(), std::mem::replace(&mut self.sampled_at, world.now()));
        let up = (0..world.hosts().len()).filter(|host| jobs_of(world, *host).is_some());
        let up: BTreeMap<HostIx, u64> = up.map(|it| (it, world.hosts()[it].process)).collect();
        let has_lost_a_process = self.processes.iter().any(|(host, it)| up.get(host) != Some(it));
        if has_lost_a_process || world.has_faults() {
            self.recovered_at = now + RECOVERY;
        }
        self.processes = up;
        let mut before = std::mem::take(&mut self.waiting);
        if now < self.recovered_at
            || (self.free_since.is_empty() && world.with_jobs().store.hosted.is_empty())
        {
            return Ok(());
        }
        let is_up = |node: &NodeId| self.processes.keys().any(|it| world.hosts()[*it].id == *node);
        let mut waiting = BTreeMap::new();
        let has_begun = |claim: Claim| self.running.get(&claim.job) == Some(&claim);
        let table = &world.with_jobs().store.table;
        for (job, closed) in table.due_jobs(world.store_time(), &is_up, has_begun) {
            let could_run = |(host, _): &(&HostIx, _)| {
                jobs_of(world, **host).is_some_and(|node| node.would_start(job))
            };
            let free = self.free_since.iter().filter(could_run).min_by_key(|(_, since)| **since);
            let could_host = |node: &Jobs| {
                is_hosted(world, job)
                    && node.handlers().runs(job)
                    && *node.sharing() == Sharing::default()
            };
            let hosts =
                self.processes.keys().filter(|it| jobs_of(world, **it).is_some_and(could_host));
            let free = free.or_else(|| hosts.min().zip(Some(&Instant::ZERO)));
            let Some((&host, &free_since)) = free else { continue };
            let mut state =
                before.remove(&job.id).unwrap_or(StartableJob { since: now, ..<_>::default() });
            state.since = state.since.max(free_since);
            closed.into_iter().for_each(|scope| state.closed_at[scope as usize] = now);
            self.judge(world, (job, host), &mut state, sampled_at)?;
            waiting.insert(job.id, state);
        }
        self.waiting = waiting;
        Ok(())
    }

    fn judge(
        &self,
        world: &World,
        (job, host): (&JobSpec, HostIx),
        state: &mut StartableJob,
        sampled_at: Instant,
    ) -> Result<(), String> {
        let gates = world.limit_rules().gates(Names::of(job));
        let gates = gates.map(|(scope, name, _)| (scope, self.at_gates.get(&(scope, name.into()))));
        let gates: Vec<_> = gates.filter_map(|(scope, begins)| Some((scope, begins?))).collect();
        let served = gates.iter().map(|(_, begins)| begins.last(job.priority..));
        let since = served.fold(state.since, Instant::max);
        let on_host = self
            .on_hosts
            .get(&host)
            .filter(|_| !is_hosted(world, job))
            .map(|begins| begins.last(job.priority..));
        let idle_since = state.closed_at.into_iter().chain(on_host).fold(since, Instant::max);
        if idle_since + STARTS_WITHIN < world.now() {
            let row = world.status_of(&job.id);
            return Err(format!("host {host} could start {job:?} since {idle_since:?}: {row:?}"));
        }
        let is_overtaken = gates.iter().any(|(scope, begins)| {
            let others =
                state.closed_at.iter().enumerate().filter(|(at, _)| *at != *scope as usize);
            let overdue_at = others.map(|(_, at)| *at).fold(since, Instant::max) + STARTS_WITHIN;
            begins.last(..job.priority) > overdue_at.max(sampled_at)
        });
        state.overtaken += u32::from(is_overtaken);
        match state.overtaken > OVERTAKEN_MAX {
            true => Err(format!("lower priorities keep overtaking {job:?} since {since:?}")),
            false => Ok(()),
        }
    }
}

impl Invariant for DueJobsStart {
    fn name(&self) -> &'static str {
        "a due job starts if its limits have room and a node has a free slot"
    }

    fn needs_durable_commits(&self) -> bool {
        true
    }

    fn check(&mut self, transition: &Transition<'_>) -> Result<(), String> {
        self.follow(transition);
        let is_due = transition.world.now() >= self.sampled_at + SAMPLE_EVERY;
        if is_due { self.sample(transition.world) } else { Ok(()) }
    }
}
