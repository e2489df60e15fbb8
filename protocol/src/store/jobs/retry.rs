//! Decides which dead and cancelled jobs a [`RetryJobs`] requeues, and what they wait for.
//!
//! Each store reads the [`RetryCandidate`]s, calls [`plan`] and applies the result in one transaction.

use std::collections::{HashMap, HashSet};
use std::fmt;

use crate::id::JobId;
use crate::job::JobState;
use crate::sort::OrderBy;
use crate::store::request::Request;

/// Requeues dead and cancelled jobs, unless a [`RetryRefusal`] applies.
///
/// A requeued job is due immediately and has no owner, error or expiry. Its counts of attempts,
/// crashes and lease expiries start from zero, its token grows by one, and its error history stays.
/// It waits again for its unfinished prerequisites, including those that the same request requeues.
/// A job with a serial key returns to its original position among the key's waiting jobs.
/// An actor's timer keeps a due time that is still in the future.
///
/// A [debounced](super::debounce) job is requeued together with the jobs that it replaced, which
/// share its outcome. A replaced job never runs. If the replacement has succeeded, the replaced job
/// gets the replacement's result instead.
///
/// The entry of a child in its parent's [mailbox](crate::store::flows::mailbox) becomes pending again.
///
/// Expired jobs are cancelled first, so that they hold no unique key.
///
/// The store notifies the nodes, so that an idle one starts the job without waiting for its next poll.
/// Callers and dependants that were notified of the first outcome are not notified again.
#[derive(Clone, Debug)]
pub struct RetryJobs {
    /// The ids of the jobs. If several have the same unique key, only the first can be requeued.
    pub jobs: Vec<JobId>,
}

impl Request for RetryJobs {
    /// The jobs of the request that were requeued or got a result, in the order of the request.
    type Response = Vec<JobId>;
}

/// Reads which jobs a [`RetryJobs`] would refuse, and why. Changes nothing.
#[derive(Clone, Debug)]
pub struct CheckRetry {
    /// The ids of the jobs. Those that are not dead or cancelled are ignored.
    pub jobs: Vec<JobId>,
}

impl Request for CheckRetry {
    /// The refused jobs, oldest first.
    type Response = Vec<(JobId, RetryRefusal)>;
}

/// Finds the direct dependants of `jobs` that were cancelled because a required prerequisite
/// failed. Dependants of debounced jobs that share an outcome with `jobs` are included.
#[derive(Clone, Debug)]
pub struct CancelledDependants {
    /// The ids of the prerequisites, in any state.
    pub jobs: Vec<JobId>,
    /// The maximum number of dependants. If there are more, the store chooses which to return.
    pub max: usize,
}

impl Request for CancelledDependants {
    /// The seq and id of each dependant, oldest first and without duplicates.
    type Response = Vec<(u64, JobId)>;
}

/// Why a dead or cancelled job is not requeued.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RetryRefusal {
    /// This prerequisite must succeed, but is dead or cancelled.
    PrerequisiteFailed(JobId, JobState),
    /// A prerequisite that must succeed was never stored, or was deleted without having succeeded.
    PrerequisiteMissing,
    /// This job is unfinished and has the same unique key.
    UniqueKeyHeld(JobId),
    /// The store has not yet applied the job's outcome to all its dependants.
    Settling,
    /// The given newer job, which has the same debounce key, has replaced the job. The newer job
    /// has not succeeded, and is not requeued by the same request.
    Replaced(JobId),
    /// The compensations of the job or an ancestor have been enqueued, or an ancestor has been
    /// rewound to before the job was started. A retry would skip steps that were undone, or do work
    /// that is no longer wanted.
    Compensated,
    /// A [rewind](crate::store::flows::runs::Rewind) would discard this [busy](crate::store::flows::compensation) descendant, whose work
    /// or compensations could then overlap with the new run.
    DescendantBusy(JobId),
    /// The job has used its only attempt, and the retry does not name its id.
    RunsOnce,
    /// The flow would replay the failure of a step after which it has requested others.
    StandingFailure,
}

impl fmt::Display for RetryRefusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::PrerequisiteFailed(job, state) => {
                write!(f, "its prerequisite {job} is {state}; retry that job as well")
            }
            Self::PrerequisiteMissing => f.write_str(
                "one of its prerequisites did not succeed and is not in the store; enqueue the job \
                 again instead",
            ),
            Self::UniqueKeyHeld(job) => {
                write!(f, "another unfinished job holds its unique key: {job}")
            }
            Self::Replaced(job) => write!(
                f,
                "the newer job {job} of its debounce key replaced it; retry that job, or try again \
                 when it has succeeded"
            ),
            Self::Compensated => f.write_str(
                "compensations undo its work or that of its parent; enqueue a new job instead",
            ),
            Self::DescendantBusy(job) => write!(
                f,
                "its descendant {job} is running or has compensations to finish; try again when \
                 it and they have finished, or rewind that job instead. Cancelling it can fail \
                 a flow that waits for it; see \"Rewinding\" in docs/flows/long-lived.md"
            ),
            Self::StandingFailure => f.write_str(
                "it would replay the step failure that its error names; run that step again with \
                 --step, rewind the flow with --from, or add --accept-changes if its code has changed",
            ),
            Self::RunsOnce => {
                f.write_str("it may run only once; check its effect, and then retry it by its id")
            }
            Self::Settling => f.write_str(
                "the jobs that depend on it are still being updated; try again while a node is \
                 running",
            ),
        }
    }
}

/// A dead or cancelled job, with the facts that decide whether it can be retried.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RetryCandidate {
    /// The id of the job.
    pub id: JobId,
    /// The job's position in the order of insertion.
    pub seq: u64,
    /// The job's unique key, in a form that also identifies its handler and tenant.
    pub unique: Option<String>,
    /// The unfinished job that has the same unique key.
    pub holder: Option<JobId>,
    /// See [`RetryRefusal::Compensated`].
    pub is_compensated: bool,
    /// See [`RetryRefusal::Settling`].
    pub is_settling: bool,
    /// See [`RetryRefusal::Replaced`].
    pub replaced_by: Option<JobId>,
    /// Whether the job in `replaced_by` has succeeded.
    pub is_covered: bool,
    /// See [`RetryRefusal::PrerequisiteMissing`].
    pub has_missing_prerequisite: bool,
    /// The prerequisites that are in the store, in the order in which the job names them.
    pub after: Vec<DependencyEdge>,
}

/// One prerequisite of a [`RetryCandidate`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DependencyEdge {
    /// The position in the candidate's list of prerequisites.
    pub nth: u32,
    /// The id of the prerequisite.
    pub job: JobId,
    /// The state of the prerequisite.
    pub state: JobState,
    /// Whether the prerequisite must succeed.
    pub must_succeed: bool,
}

/// A job to requeue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequeuedJob {
    /// The id of the job.
    pub id: JobId,
    /// The job's position in the order of insertion.
    pub seq: u64,
    /// The positions of the prerequisites to wait for. All others count as finished.
    pub open: Vec<u32>,
}

/// The decisions about one request. All lists are oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RetryPlan {
    /// The jobs to requeue.
    pub requeued: Vec<RequeuedJob>,
    /// The replaced jobs that succeed without a run, each with the job whose result it gets.
    pub covered: Vec<(JobId, JobId)>,
    /// The jobs to leave as they are.
    pub refused: Vec<(JobId, RetryRefusal)>,
}

impl RetryPlan {
    /// Returns the response to `request`.
    pub fn response(&self, request: &RetryJobs) -> Vec<JobId> {
        let covered = self.covered.iter().map(|(job, _)| *job);
        let mut changed: HashSet<JobId> =
            self.requeued.iter().map(|job| job.id).chain(covered).collect();
        request.jobs.iter().copied().filter(|job| changed.remove(job)).collect()
    }

    /// Returns the response to `request`.
    pub fn refusals(mut self, request: &CheckRetry) -> Vec<(JobId, RetryRefusal)> {
        let named: HashSet<&JobId> = request.jobs.iter().collect();
        self.refused.retain(|(job, _)| named.contains(job));
        self.refused
    }
}

/// Plans the retry of `candidates`. The list has the request's jobs in order, followed by the
/// replaced jobs that share their outcomes. It may contain duplicates.
pub fn plan(mut candidates: Vec<RetryCandidate>) -> RetryPlan {
    // A prerequisite is older than its dependants, so it is decided first.
    let mut oldest_first = candidates.clone();
    oldest_first.order_by_key(|job| job.seq);
    oldest_first.dedup_by_key(|job| job.seq);
    let mut plan = decide(&oldest_first);

    // If several jobs of the request have the same unique key, the first one that can be requeued
    // gets the key.
    let possible: HashSet<JobId> = plan.requeued.iter().map(|job| job.id).collect();
    candidates.retain(|job| possible.contains(&job.id));
    let mut holders = HashMap::new();
    for job in &candidates {
        if let Some(key) = &job.unique {
            holders.entry(key).or_insert(job.id);
        }
    }
    if !holders.is_empty() {
        for job in &mut oldest_first {
            let first = job.unique.as_ref().and_then(|key| holders.get(key)).copied();
            job.holder = job.holder.or(first.filter(|first| *first != job.id));
        }
        plan = decide(&oldest_first);
    }
    plan
}

/// The effect of a retry on a debounced job that is not refused.
#[derive(Clone, Copy)]
enum RetryEffect {
    Requeued,
    /// The job gets the result of the given job.
    Covered(JobId),
}

/// Returns the effect of the retry on each job, omitting the jobs that the rules of debouncing
/// refuse. A replaced job gets the same effect as its replacement.
fn effects(jobs: &[RetryCandidate]) -> HashMap<JobId, RetryEffect> {
    let (mut decided, mut followers) = (Vec::new(), HashMap::<JobId, Vec<JobId>>::new());
    // A debounced job has no prerequisites and no unique key, so neither can cause its retry to be
    // refused later.
    for job in jobs.iter().filter(|job| !job.is_settling) {
        match job.replaced_by {
            None => decided.push((job.id, RetryEffect::Requeued)),
            Some(newer) if job.is_covered => decided.push((job.id, RetryEffect::Covered(newer))),
            Some(newer) => followers.entry(newer).or_default().push(job.id),
        }
    }
    let mut effects = HashMap::new();
    while let Some((job, effect)) = decided.pop() {
        decided.extend(followers.remove(&job).into_iter().flatten().map(|job| (job, effect)));
        effects.insert(job, effect);
    }
    effects
}

fn decide(oldest_first: &[RetryCandidate]) -> RetryPlan {
    let (mut plan, effects) = (RetryPlan::default(), effects(oldest_first));
    // The new states of the jobs that have been decided.
    let mut states = HashMap::new();
    for job in oldest_first {
        match (effects.get(&job.id), job.replaced_by) {
            (Some(RetryEffect::Covered(by)), _) => {
                states.insert(job.id, JobState::Succeeded);
                plan.covered.push((job.id, *by));
            }
            (None, Some(newer)) if !job.is_settling => {
                plan.refused.push((job.id, RetryRefusal::Replaced(newer)));
            }
            _ => match open_edges(job, &states) {
                Ok(open) => {
                    states.insert(job.id, JobState::Scheduled);
                    plan.requeued.push(RequeuedJob { id: job.id, seq: job.seq, open });
                }
                Err(refusal) => plan.refused.push((job.id, refusal)),
            },
        }
    }
    plan
}

/// Returns the positions of the prerequisites that `job` has to wait for.
fn open_edges(
    job: &RetryCandidate,
    states: &HashMap<JobId, JobState>,
) -> Result<Vec<u32>, RetryRefusal> {
    if job.is_compensated {
        return Err(RetryRefusal::Compensated);
    }
    if job.has_missing_prerequisite {
        return Err(RetryRefusal::PrerequisiteMissing);
    }
    let state = |edge: &DependencyEdge| states.get(&edge.job).copied().unwrap_or(edge.state);
    let (open, ended): (Vec<&DependencyEdge>, Vec<&DependencyEdge>) =
        job.after.iter().partition(|edge| !state(edge).is_final());
    if let Some(edge) = ended.iter().find(|it| it.must_succeed && state(it) != JobState::Succeeded)
    {
        return Err(RetryRefusal::PrerequisiteFailed(edge.job, edge.state));
    }
    if let Some(holder) = job.holder {
        return Err(RetryRefusal::UniqueKeyHeld(holder));
    }
    if job.is_settling {
        return Err(RetryRefusal::Settling);
    }
    Ok(open.iter().map(|edge| edge.nth).collect())
}

/// Finds the replaced jobs that share, or will share, the outcome of the given
/// [debounced](super::debounce) jobs.
#[derive(Clone, Debug)]
pub struct ReadBursts {
    /// The ids of the jobs.
    pub jobs: Vec<JobId>,
}

impl Request for ReadBursts {
    /// The jobs of the request and the replaced ones, in any order and possibly repeated.
    type Response = Vec<JobId>;
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(n: u64) -> JobId {
        JobId::from_parts(n, [0; 10])
    }

    fn job(n: u64, after: &[(u64, JobState, bool)]) -> RetryCandidate {
        let edge = |(nth, &(n, state, must_succeed))| DependencyEdge {
            nth,
            job: id(n),
            state,
            must_succeed,
        };
        RetryCandidate {
            id: id(n),
            seq: n,
            unique: None,
            holder: None,
            is_covered: false,
            is_compensated: false,
            is_settling: false,
            replaced_by: None,
            has_missing_prerequisite: false,
            after: (0..).zip(after).map(edge).collect(),
        }
    }

    fn requeued_job(n: u64, open: &[u32]) -> RequeuedJob {
        RequeuedJob { id: id(n), seq: n, open: open.to_vec() }
    }

    #[test]
    fn state_of_a_prerequisite_decides_whether_a_retry_waits_proceeds_or_is_refused() {
        for state in JobState::ALL {
            for must_succeed in [false, true] {
                let RetryPlan { requeued, refused, .. } =
                    plan(vec![job(2, &[(1, state, must_succeed)])]);
                let expected = match state {
                    JobState::Dead | JobState::Cancelled if must_succeed => {
                        (vec![], vec![(id(2), RetryRefusal::PrerequisiteFailed(id(1), state))])
                    }
                    _ if state.is_final() => (vec![requeued_job(2, &[])], vec![]),
                    _ => (vec![requeued_job(2, &[0])], vec![]),
                };
                assert_eq!((requeued, refused), expected, "{state}, {must_succeed}");
            }
        }
    }

    #[test]
    fn unique_key_conflict_blocks_the_retry_of_a_job_and_its_dependants() {
        let unique = |job| RetryCandidate { unique: Some("k".into()), ..job };
        let blocked = unique(job(4, &[(0, JobState::Dead, true)]));
        let dependant = job(3, &[(1, JobState::Dead, true)]);
        let [older, newer] = [1, 2].map(|n| unique(job(n, &[])));
        let RetryPlan { requeued, refused, .. } =
            plan(vec![blocked, dependant, newer.clone(), older, newer]);
        assert_eq!(requeued, [requeued_job(2, &[])]);
        assert_eq!(
            refused,
            [
                (id(1), RetryRefusal::UniqueKeyHeld(id(2))),
                (id(3), RetryRefusal::PrerequisiteFailed(id(1), JobState::Dead)),
                (id(4), RetryRefusal::PrerequisiteFailed(id(0), JobState::Dead)),
            ]
        );
    }
}
