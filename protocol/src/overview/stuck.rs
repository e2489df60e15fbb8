//! Finds the jobs that keep failing, wait for an operator, or are queued behind a stalled serial
//! key.
//!
//! [`requests`] lists candidate jobs from the front of each index. Only a few per lane are then
//! read in full, so the cost is independent of the number of stuck jobs and sleeping flows.

use std::time::Duration;

use indexmap::{IndexMap, IndexSet};

use super::attention::{Attention, AttentionKind, Urgency};
use super::count::{CensusBudget, CensusFindings};
use super::stalls::STUCK_AFTER_MS;
use crate::durable::type_of;
use crate::id::{JobId, QueueName};
use crate::job::JobState;
use crate::job::encoding::{FailedTry, StepBackoff};
use crate::job::retries;
use crate::sort::{IntoSorted, OrderBy};
use crate::store::inspect::census::{LANES_MAX, Lane};
use crate::store::inspect::stuck::{FindStuck, StuckCandidate, StuckReason};
use crate::store::inspect::waits::WaitReason;
use crate::store::{FoundJob, JobRecord, JobStatus};

/// The search for stuck jobs divides the census budget by this number. It reads that many waiting
/// jobs, and as many claimed jobs. The search also reads failed and blocked jobs, and in total adds
/// about a seventh to the budget.
const BUDGET_PER_STUCK_ROW: usize = 20;

/// The minimum number of jobs that the search reads per lane, however many lanes there are.
const STUCK_DEPTH_MIN: usize = 4;

/// The maximum number of failing jobs whose full records are read. Each takes a request.
const FAILING_READ_MAX: usize = 40;

/// The maximum number of errors read for halted flows. The same maximum applies to dead
/// compensations. Reading each error takes a request.
const STOPPED_READ_MAX: usize = 20;

/// The maximum number of compensations that the search checks. It considers only those that have
/// been dead at some point. Each check takes an index lookup.
const COMPENSATIONS_READ_MAX: usize = 5_000;

/// The maximum number of serial keys whose first jobs are read. Two requests cover all of them.
const KEYS_READ_MAX: usize = 100;

/// The number of consecutive failures at which a job counts as stuck. With the default backoff,
/// they take 15 s.
const STUCK_FAILURES: u32 = 5;

/// How long the same job must be observed blocking others before it is reported. This time is
/// included in [`STUCK_AFTER_MS`].
pub const BLOCKER_SEEN_MS: u64 = 20_000;

/// The maximum length of an error that an attention item quotes, in bytes. It is small because all
/// items are stored together in one database row.
const QUOTED_BYTES_MAX: usize = 500;

/// Returns the store requests that list the jobs that may be stuck.
pub fn requests(budget: CensusBudget, lanes: &[Lane]) -> Vec<FindStuck> {
    let rows = budget.total / BUDGET_PER_STUCK_ROW;
    let lanes: Vec<_> = lanes.iter().filter(|it| it.has_queued || it.has_later).cloned().collect();
    let depth = (rows / 2 / lanes.len().max(1)).max(STUCK_DEPTH_MIN);
    let request = |nth: usize| FindStuck {
        behind_for: Duration::from_millis(STUCK_AFTER_MS - BLOCKER_SEEN_MS),
        lanes: lanes.chunks(LANES_MAX).nth(nth).unwrap_or_default().to_vec(),
        depth,
        held_max: if nth == 0 { rows } else { 0 },
        failed_max: if nth == 0 { rows / 4 } else { 0 },
        compensations_max: if nth == 0 { COMPENSATIONS_READ_MAX } else { 0 },
    };
    (0..lanes.len().div_ceil(LANES_MAX).max(1)).map(request).collect()
}

/// Returns up to `max` of `jobs`, taken round-robin from their lanes.
fn evenly<'a>(jobs: impl Iterator<Item = &'a StuckCandidate>, max: usize) -> Vec<JobId> {
    let (mut lane_counts, mut ranked) = (IndexMap::<i64, usize>::new(), Vec::new());
    for it in jobs {
        let rank = lane_counts.entry(it.lane).or_default();
        *rank += 1;
        ranked.push((*rank, it.job));
    }
    ranked.order_by(Ord::cmp);
    ranked.into_iter().take(max).map(|(_, job)| job).collect()
}

/// Chooses up to two jobs per lane for [`add_failing`]: the job with the most attempts, and the
/// oldest job with the fewest. The latter matters because some failures do not use up an attempt.
pub fn failing(suspects: &[StuckCandidate]) -> Vec<JobId> {
    let mut lanes = IndexMap::<i64, Vec<&StuckCandidate>>::new();
    for it in suspects.iter().filter(|it| !it.is_behind && it.stop.is_none() && it.error.is_none())
    {
        lanes.entry(it.lane).or_default().push(it);
    }
    let lanes = lanes.into_sorted();
    let chosen = lanes.values().flat_map(|jobs| {
        let most = jobs.iter().copied().max_by_key(|it| it.attempts);
        let fewest = jobs.iter().copied().min_by_key(|it| (!it.backs_off, it.attempts, it.job));
        most.filter(|it| it.attempts >= STUCK_FAILURES && most != fewest).into_iter().chain(fewest)
    });
    evenly(chosen, FAILING_READ_MAX)
}

/// Chooses the jobs for [`add_stopped`]: a halted flow and a dead compensation of each lane.
pub fn stopped(suspects: &[StuckCandidate]) -> Vec<(JobId, StuckReason)> {
    let mut chosen = Vec::new();
    for stop in [StuckReason::Halted, StuckReason::DeadCompensation] {
        let mut lanes = IndexMap::<i64, JobId>::new();
        for it in suspects.iter().filter(|it| it.stop == Some(stop)) {
            let newest = lanes.entry(it.lane).or_insert(it.job);
            *newest = it.job.max(*newest);
        }
        chosen.extend(
            lanes.into_sorted().into_values().take(STOPPED_READ_MAX).map(|job| (job, stop)),
        );
    }
    chosen
}

/// Chooses one waiting job of each serial key.
pub fn behind(suspects: &[StuckCandidate]) -> Vec<JobId> {
    let mut keys = IndexSet::new();
    evenly(suspects.iter().filter(|it| it.is_behind && keys.insert(it.key.clone())), KEYS_READ_MAX)
}

/// Returns the first job of each serial key, for [`add_blocking`]. `waits` lists the reasons why
/// the jobs chosen by [`behind`] are waiting.
pub fn fronts(waits: Vec<(JobId, Vec<WaitReason>)>) -> Vec<JobId> {
    let front =
        |wait: WaitReason| if let WaitReason::SerialKey { job } = wait { Some(job) } else { None };
    let fronts: IndexSet<_> = waits.into_iter().flat_map(|it| it.1).filter_map(front).collect();
    fronts.into_sorted().into_iter().collect()
}

/// Adds an item, unless one with the same kind, handler and queue already exists.
fn add(findings: &mut CensusFindings, item: Attention) {
    let is_same = |it: &Attention| {
        it.kind == item.kind && it.handler == item.handler && it.queue == item.queue
    };
    if !findings.attention.iter().any(is_same) {
        findings.attention.push(item);
    }
}

/// Reports a job if its latest attempts have all failed.
pub fn add_failing(findings: &mut CensusFindings, record: &JobRecord) {
    let JobRecord { summary: job, spec, errors, .. } = record;
    findings.cost_max += Duration::from_micros(500);
    // A flow keeps its old errors after it makes progress, so check that the last one is current.
    let Some(last) = errors.last().filter(|it| job.error.as_ref() == Some(&it.error)) else {
        return;
    };
    if job.state.is_final() || job.is_halted() {
        return;
    }
    let used = job.attempts.saturating_sub(u32::from(job.state == JobState::Running));
    let repeats = errors.iter().rev().take_while(|it| it.attempt == last.attempt).count();
    let is_current =
        job.state == JobState::Failed || findings.counted_ms < last.at_ms + STUCK_AFTER_MS;
    let has_failed = |count: u32, max_attempts: u32| {
        let of = retries::count(max_attempts).map(|max| format!("of its {max} "));
        format!("has failed {count} {}attempts", of.unwrap_or_default())
    };
    let mut remedy = "Fix the cause, roll back or cancel";
    // A step's tries use none of the flow's attempts, although the flow does run.
    let (urgency, symptom) = match StepBackoff::failed_try(&last.error) {
        Some(FailedTry { step, attempt, max_attempts })
            if attempt >= STUCK_FAILURES && is_current =>
        {
            remedy = "Fix the cause, and the flow continues by itself";
            let failures = has_failed(attempt, max_attempts);
            (Urgency::Warning, format!("is retrying the step `{step}`, which {failures}"))
        }
        None if used < last.attempt && repeats >= STUCK_FAILURES as usize && is_current => {
            (Urgency::Critical, "cannot run on the nodes that have tried it".to_owned())
        }
        _ if used >= STUCK_FAILURES => (Urgency::Warning, has_failed(used, job.max_attempts)),
        _ => return,
    };
    let (id, handler) = (job.id, &job.handler);
    let queue = spec.terms.queue.clone().unwrap_or_else(QueueName::default_queue);
    let error = &last.error[..last.error.floor_char_boundary(QUOTED_BYTES_MAX)];
    let message =
        format!("Jobs of handler {handler} keep failing in queue {queue}: job {id} {symptom}.");
    let address = spec.terms.serial.as_deref().filter(|_| spec.is_message());
    let item = Attention {
        queue: Some(queue),
        handler: Some(handler.clone()),
        actor: address.map(|it| type_of(it).to_owned()),
        job: Some(id),
        ..Attention::new(AttentionKind::StuckJob, urgency, message)
            .with_runbook(remedy, "docs/runbook/jobs.md#stuck-job")
            .with_last_error(error)
    };
    add(findings, item);
}

/// Reports a dead compensation. For a halted flow, appends its error to the existing attention item
/// for its handler and queue.
pub fn add_stopped(findings: &mut CensusFindings, record: &JobRecord, stop: StuckReason) {
    let JobRecord { summary: job, spec, .. } = record;
    findings.cost_max += Duration::from_micros(500);
    let (id, handler) = (job.id, &job.handler);
    let queue = spec.terms.queue.clone().unwrap_or_else(QueueName::default_queue);
    let error = job.error.as_deref().unwrap_or("none");
    let error = &error[..error.floor_char_boundary(QUOTED_BYTES_MAX)];
    if stop == StuckReason::DeadCompensation && job.state == JobState::Dead {
        let message = format!(
            "Compensation {id} of handler {handler} is dead in queue {queue}, so a step of its flow has not \
             been undone."
        );
        let remedy = "Fix the cause and retry it, or undo the step yourself and delete the job";
        let item = Attention::new(AttentionKind::DeadCompensation, Urgency::Critical, message)
            .with_runbook(remedy, "docs/runbook/jobs.md#dead-compensation")
            .with_last_error(error);
        add(
            findings,
            Attention { queue: Some(queue), handler: Some(handler.clone()), job: Some(id), ..item },
        );
    } else if stop == StuckReason::Halted && job.is_halted() {
        let counted = findings.attention.iter_mut().find(|it| {
            it.kind == AttentionKind::HaltedFlow
                && it.handler.as_ref() == Some(handler)
                && it.queue.as_ref() == Some(&queue)
        });
        if let Some(item) = counted {
            item.job = Some(id);
            *item = item.clone().with_error(" The error of one flow: ", error);
        }
    }
}

/// Keeps an attention item from [`add_blocking`] only if `previous` shows that the same job has
/// been blocking its serial key for [`BLOCKER_SEEN_MS`]. Returns the jobs that are blocking now.
///
/// This avoids reporting a busy serial key whose first job is always a waiting flow, but a
/// different flow each time.
pub fn confirm_blockers(
    findings: &mut CensusFindings,
    previous: &[(JobId, u64)],
) -> Vec<(JobId, u64)> {
    let (now_ms, mut blockers) = (findings.counted_ms, Vec::new());
    findings.attention.retain(|item| {
        let (AttentionKind::BlockedKey, Some(job)) = (item.kind, item.job) else { return true };
        let since_ms = previous.iter().find(|it| it.0 == job).map_or(now_ms, |it| it.1.min(now_ms));
        blockers.push((job, since_ms));
        now_ms >= since_ms + BLOCKER_SEEN_MS
    });
    blockers
}

/// Reports `front`, the first job of a serial key whose later jobs have waited a long time. Does
/// nothing if the job is running or about to run.
pub fn add_blocking(findings: &mut CensusFindings, front: FoundJob) {
    let FoundJob { id, queue, handler, status, halted, due_ms, .. } = front;
    findings.cost_max += Duration::from_micros(200);
    let cause = match status {
        // A halted flow is reported by a separate attention item.
        _ if halted
            || due_ms.is_some_and(|ms| ms.abs_diff(findings.counted_ms) < STUCK_AFTER_MS) =>
        {
            return;
        }
        JobStatus::Retrying => "backs off after a failure",
        JobStatus::Scheduled => "is delayed, or waits for a signal or another job",
        _ => return,
    };
    let message = format!(
        "Job {id} of handler {handler} {cause}, and holds up the later jobs of its serial key or actor."
    );
    let remedy = "Unless that is intended, check what it waits for, or cancel it";
    let item = Attention::new(AttentionKind::BlockedKey, Urgency::Warning, message)
        .with_runbook(remedy, "docs/runbook/jobs.md#blocked-key");
    add(findings, Attention { queue: Some(queue), handler: Some(handler), job: Some(id), ..item });
}
