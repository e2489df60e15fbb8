//! Tests the executor by asserting its exact effects.

use indexmap::IndexMap;

use super::*;
use crate::dispatch::bounds::STARTED_AHEAD_WAIT;
use crate::dispatch::credit::ExecutorPace;
use crate::dispatch::deque::fixtures::{at_ms, claimed, id, spec};
use crate::id::FencingToken;
use crate::job::RetryPolicy;
use crate::job::{Claim, JobSpec, Overrides, Terms};
use crate::store::{Holdings, StoreError};
use crate::time::backoff::with_jitter;

pub(super) const NOW: Generation = Generation(3);
const BEFORE: Generation = Generation(1);

fn executor(slots: usize) -> Executor {
    sharded(slots, 1)
}

pub(super) fn sharded(slots: usize, shards: usize) -> Executor {
    let policy = RetryPolicy { backoff: Duration::from_millis(8), ..RetryPolicy::default() };
    let policies = IndexMap::from([(spec(0).handler, HandlerRetries { policy, period: None })]);
    Executor::new(ExecutorConfig { slots, shards, threads: 1, policies })
}

/// Creates an executor, and discards its initial grant of credits.
pub(super) fn opened(slots: usize) -> Executor {
    let mut executor = executor(slots);
    effects(&mut executor);
    executor
}

/// Flushes at a time when no delayed completion is due, and returns the effects.
pub(super) fn effects(executor: &mut Executor) -> Vec<Effect> {
    effects_at(executor, at_ms(0))
}

/// Returns the effects, acting as a dispatcher that has no claim to attach completions to. Keeps
/// only the count of each credit report, and drops attempt reports and timings.
fn effects_at(executor: &mut Executor, now: Instant) -> Vec<Effect> {
    let mut effects = Vec::new();
    while let Some(effect) = executor.poll_effect() {
        match effect {
            Effect::RequestFlush => executor.handle(now, Input::Flush),
            Effect::Reports(reports) => {
                for report in reports {
                    match report {
                        ExecutorReport::Handover { completions, .. } => {
                            executor.handle(now, Input::Record(completions.serials));
                        }
                        ExecutorReport::Credit { more, .. } => effects.push(credit(more)),
                        ExecutorReport::Attempt { .. } => {}
                        report => effects.push(Effect::Reports(vec![report])),
                    }
                }
            }
            Effect::Finish(it) => {
                effects.push(Effect::Finish(CompletionBatch { runs: Vec::new(), ..it }));
            }
            effect => effects.push(effect),
        }
    }
    effects
}

/// Flushes, and returns the unmodified reports.
fn reports(executor: &mut Executor) -> Vec<ExecutorReport> {
    executor.handle(at_ms(0), Input::Flush);
    match std::iter::from_fn(|| executor.poll_effect()).last() {
        Some(Effect::Reports(reports)) => reports,
        _ => Vec::new(),
    }
}

pub(super) fn credit(more: usize) -> Effect {
    Effect::Reports(vec![ExecutorReport::Credit {
        more,
        left: Vec::new(),
        pace: ExecutorPace::default(),
    }])
}

fn credits_of(effect: &Effect) -> Option<usize> {
    let Effect::Reports(reports) = effect else { return None };
    if let [ExecutorReport::Credit { more, .. }] = reports[..] { Some(more) } else { None }
}

fn requeued(due_in: Duration) -> Effect {
    Effect::Reports(vec![ExecutorReport::Requeued(Nudge { priority: 0, due_in })])
}

fn unstart(n: u64) -> Effect {
    Effect::Unstart { serial: Serial(n), generation: NOW, claim: claim(n), due_for: None }
}

/// Handles and flushes each input separately, and returns all effects.
fn handle_each<const N: usize>(executor: &mut Executor, inputs: [(u64, Input); N]) -> Vec<Effect> {
    let handle_one = |(ms, input)| {
        executor.handle(at_ms(ms), input);
        effects(executor)
    };
    inputs.into_iter().flat_map(handle_one).collect()
}

pub(super) fn job(n: u64) -> ClaimedJob {
    claimed(JobSpec { max_attempts: 2, ..spec(n) }, 1)
}

fn foreign(n: u64) -> ClaimedJob {
    claimed(JobSpec { handler: HandlerName::new("elsewhere").unwrap(), ..spec(n) }, 1)
}

pub(super) fn claim(n: u64) -> Claim {
    Claim { job: id(n), token: FencingToken(1) }
}

fn assignment(job: ClaimedJob) -> Assignment {
    let waited = Duration::from_millis(5);
    Assignment {
        job,
        generation: NOW,
        waited,
        stolen: false,
        is_urgent: false,
        has_credit: true,
        is_limited: false,
        is_contended: false,
        needs_thread: false,
        cap: None,
    }
}

pub(super) fn run(job: ClaimedJob) -> Input {
    Input::Run(assignment(job))
}

fn begin(n: u64) -> Effect {
    begin_on(0, n)
}

fn begin_on(shard: usize, n: u64) -> Effect {
    Effect::Begin {
        chunk_position: None,
        serial: Serial(n),
        job: Arc::new(job(n)),
        generation: NOW,
        waited: Duration::from_millis(5),
        stolen: false,
        shard,
    }
}

pub(super) fn may_run(n: u64) -> Input {
    Input::StartAnswered { serial: Serial(n), may_run: true }
}

fn start(n: u64) -> Effect {
    starts(n..n + 1)
}

fn starts(jobs: std::ops::Range<u64>) -> Effect {
    let (serials, claims) = jobs.map(|n| (Serial(n), claim(n))).unzip();
    Effect::Start { serials, generation: NOW, claims }
}

/// Returns the report that the tenant and handler of the fixture jobs are blocked, or no longer
/// blocked.
fn held_up(are_held_up: bool) -> Effect {
    let kind = are_held_up.then(|| (spec(0).tenant, spec(0).handler));
    Effect::Reports(vec![ExecutorReport::BlockedKinds(kind.into_iter().collect())])
}

fn unstarted(n: u64) -> Input {
    Input::Unstarted { serial: Serial(n), is_done: true }
}

pub(super) fn returned(n: u64) -> Input {
    Input::Returned { serial: Serial(n), end: AttemptEnd::Succeeded("1".into()) }
}

#[allow(clippy::needless_pass_by_value, reason = "keeps the expectations short")]
fn finish(n: u64, disposition: Disposition) -> Effect {
    finishes(n..n + 1, &disposition)
}

fn finishes(jobs: std::ops::Range<u64>, disposition: &Disposition) -> Effect {
    let end = |n| (Serial(n), (claim(n), disposition.clone()));
    let (serials, ended) = jobs.map(end).unzip();
    Effect::Finish(CompletionBatch { serials, ended, ..CompletionBatch::default() })
}

/// Returns the last effect other than a report. This is the batch of completions, if there is one.
fn last_request(executor: &mut Executor) -> Effect {
    effects(executor).into_iter().rfind(|it| !matches!(it, Effect::Reports(_))).expect("a request")
}

fn succeeded() -> Disposition {
    Disposition::Succeeded("1".into())
}

pub(super) fn finished(n: u64, outcome: FinishOutcome) -> Input {
    Input::FinishAnswered { serial: Serial(n), outcome }
}

/// Assigns the jobs `0..n`, and confirms their starts.
fn started(executor: &mut Executor, n: u64) {
    for n in 0..n {
        executor.handle(at_ms(0), run(job(n)));
    }
    for n in 0..n {
        executor.handle(at_ms(0), may_run(n));
    }
    effects(executor);
}

#[test]
fn job_frees_its_slot_before_its_result_is_recorded() {
    let mut executor = executor(1);
    assert_eq!(effects(&mut executor), [credit(1)], "the slot");
    executor.handle(at_ms(0), run(job(0)));
    executor.handle(at_ms(0), run(job(1)));
    assert_eq!(effects(&mut executor), [starts(0..2)]);
    assert_eq!(executor.in_hand(), 2);
    executor.handle(at_ms(1), may_run(0));
    executor.handle(at_ms(1), may_run(1));
    assert_eq!(effects(&mut executor), [begin(0)], "there is one slot");
    executor.handle(at_ms(9), returned(0));
    assert_eq!(
        effects(&mut executor),
        [begin(1), finish(0, succeeded()), credit(3)],
        "the next begins at once"
    );
    assert_eq!((executor.in_hand(), executor.service_us()), (1, 8_000));
    executor.handle(at_ms(10), finished(0, FinishOutcome::Recorded));
    let ended = Effect::Ended {
        failed: false,
        job: Arc::new(job(0)),
        stolen: false,
        ran: Duration::from_millis(8),
        recorded: Some(Recorded::Succeeded("1".into())),
        again_in: None,
        error: None,
        is_step_backoff: false,
    };
    assert_eq!(effects(&mut executor), [ended]);
    // The second job turns out to be long.
    assert_eq!(executor.poll_timeout(), Some(at_ms(9) + STARTED_AHEAD_WAIT));
    executor.handle_timeout(at_ms(9) + STARTED_AHEAD_WAIT);
    assert_eq!(
        effects(&mut executor),
        [Effect::Reports(vec![ExecutorReport::Outlasted]), credit(0)]
    );
    assert_eq!((executor.service_us(), executor.poll_timeout()), (250_000, None));
}

/// Creates an executor with three started jobs of a handler whose concurrency limit is 1.
fn capped() -> Executor {
    let mut executor = opened(4);
    for n in 0..3 {
        executor.handle(at_ms(0), Input::Run(Assignment { cap: Some(1), ..assignment(job(n)) }));
    }
    assert_eq!(effects(&mut executor), [starts(0..3), credit(2)], "two jobs need no credit yet");
    let answers = [2, 1, 0].map(|n| (1, may_run(n)));
    assert_eq!(handle_each(&mut executor, answers), [begin(0)]);
    executor
}

fn begins(effects: Vec<Effect>) -> Vec<Effect> {
    effects.into_iter().filter(|it| matches!(it, Effect::Begin { .. })).collect()
}

#[test]
fn started_jobs_get_the_permits_of_their_handler_in_order() {
    let mut executor = capped();
    assert_eq!((executor.in_hand(), executor.load()), (3, 1));
    for n in 0..2 {
        assert_eq!(begins(handle_each(&mut executor, [(2, returned(n))])), [begin(n + 1)]);
    }
}

#[test]
fn last_attempt_without_a_permit_is_released_and_holds_up_no_other_handler() {
    let mut executor = capped();
    let last = ClaimedJob { attempt: job(3).spec.max_attempts, ..job(3) };
    executor.handle(at_ms(2), Input::Run(Assignment { cap: Some(1), ..assignment(last) }));
    executor.handle(at_ms(2), Input::Run(assignment(job(4))));
    let effects = effects(&mut executor);
    assert!(effects.contains(&Effect::Release { claim: claim(3), generation: NOW }), "{effects:?}");
    assert!(effects.contains(&starts(4..5)), "{effects:?}");
}

#[test]
fn job_that_waits_for_a_permit_does_not_run_after_a_drain_an_abort_or_its_cancellation() {
    for input in [Input::AwaitIdle, Input::CancelAll, Input::Cancelled(vec![claim(1), claim(2)])] {
        let mut executor = capped();
        assert_eq!(begins(handle_each(&mut executor, [(2, input), (3, returned(0))])), []);
        assert_eq!(executor.in_hand(), 0);
    }
}

#[test]
fn job_whose_start_the_store_refuses_returns_its_credit_without_running() {
    let mut executor = opened(1);
    executor.handle(at_ms(0), run(job(0)));
    effects(&mut executor);
    let refused = Input::StartAnswered { serial: Serial(0), may_run: false };
    executor.handle(at_ms(0), refused.clone());
    assert_eq!(effects(&mut executor), [credit(1)]);
    assert_eq!(executor.in_hand(), 0);
    executor.handle(at_ms(0), refused);
    executor.handle(at_ms(0), may_run(0));
    assert_eq!(effects(&mut executor), [], "answers that come twice change nothing");
}

#[test]
fn failed_attempt_is_retried_according_to_the_policy_of_its_handler() {
    let failed = |error: &str| AttemptEnd::Retry { error: error.into(), after: None };
    let mut executor = opened(1);
    started(&mut executor, 1);
    executor.handle(at_ms(0), Input::Returned { serial: Serial(0), end: failed("io") });
    let delay = with_jitter(Duration::from_millis(8), &id(0), 1);
    let retry = Disposition::RetryAfter { delay, error: "io".into() };
    assert_eq!(effects(&mut executor), [finish(0, retry), credit(3)]);
    executor.handle(at_ms(0), finished(0, FinishOutcome::Recorded));
    let ended = |n, attempt, recorded: Option<Recorded>, error: &str| Effect::Ended {
        failed: true,
        job: Arc::new(ClaimedJob { attempt, ..job(n) }),
        stolen: false,
        ran: Duration::ZERO,
        again_in: recorded.is_none().then_some(delay),
        recorded,
        error: Some(error.into()),
        is_step_backoff: false,
    };
    assert_eq!(effects(&mut executor), [ended(0, 1, None, "io"), requeued(delay)]);

    executor.handle(at_ms(0), run(ClaimedJob { attempt: 2, ..job(1) }));
    executor.handle(at_ms(0), may_run(1));
    executor.handle(at_ms(0), Input::Returned { serial: Serial(1), end: failed("io") });
    effects(&mut executor);
    executor.handle(at_ms(0), finished(1, FinishOutcome::Recorded));
    let error = "io (attempt 2 of 2)";
    let dead = Recorded::Dead { error: error.into(), attempts: 2 };
    assert_eq!(effects(&mut executor).last(), Some(&ended(1, 2, Some(dead), error)));
}

#[test]
fn job_backoff_overrides_handler_backoff() {
    let mut executor = opened(1);
    let backoff = Duration::from_millis(300);
    let retry = Some(RetryPolicy { backoff, backoff_max: Duration::from_millis(400) });
    let overrides = Overrides { retry, timeout: None };
    let attempt = |n: u32| {
        let spec = JobSpec { max_attempts: 9, overrides, ..spec(1) };
        ClaimedJob { attempt: n, ..claimed(spec, 1) }
    };
    for (n, delay_ms) in [(1, 300), (2, 400)] {
        let serial = u64::from(n) - 1;
        executor.handle(at_ms(0), run(attempt(n)));
        executor.handle(at_ms(0), may_run(serial));
        let end = AttemptEnd::Retry { error: "io".into(), after: None };
        executor.handle(at_ms(0), Input::Returned { serial: Serial(serial), end });
        let seen = effects(&mut executor).into_iter().find_map(|effect| match effect {
            Effect::Finish(CompletionBatch { ended, .. }) => match ended[0].1 {
                Disposition::RetryAfter { delay, .. } => Some(delay),
                _ => None,
            },
            _ => None,
        });
        assert_eq!(seen, Some(with_jitter(Duration::from_millis(delay_ms), &id(1), n)));
        executor.handle(at_ms(0), finished(serial, FinishOutcome::Recorded));
        effects(&mut executor);
    }
}

#[test]
fn lease_expiry_requeues_the_job_without_using_an_attempt() {
    let mut executor = opened(1);
    executor.handle(at_ms(0), run(ClaimedJob { attempt: 2, ..job(0) }));
    executor.handle(at_ms(0), may_run(0));
    effects(&mut executor);
    executor.handle(at_ms(0), Input::LeaseExpired { serial: Serial(0) });
    let error = "aborted because its node's lease expired".into();
    let again = Disposition::GivenUp { delay: Duration::from_secs(1), error, kind: None };
    assert_eq!(effects(&mut executor), [finish(0, again), credit(3)]);
}

#[test]
fn snoozed_job_runs_again_unless_it_is_at_most_once() {
    let (delay, reason) = (Duration::from_secs(5), "not paid yet".to_owned());
    let later = Disposition::Snoozed { delay, reason: reason.clone(), kind: None };
    for (at_most_once, expected) in
        [(false, later), (true, Disposition::Interrupted(reason.clone()))]
    {
        let mut executor = opened(1);
        let terms = Terms { at_most_once, ..Terms::default() };
        executor.handle(at_ms(0), run(claimed(JobSpec { terms, ..spec(0) }, 1)));
        executor.handle(at_ms(0), may_run(0));
        effects(&mut executor);
        let end = AttemptEnd::Snoozed { reason: reason.clone(), delay, kind: None };
        executor.handle(at_ms(0), Input::Returned { serial: Serial(0), end });
        assert_eq!(last_request(&mut executor), finish(0, expected));
    }
}

#[test]
fn continued_run_is_reported_as_finished_but_a_snooze_is_not() {
    let snooze = AttemptEnd::Snoozed {
        reason: crate::job::CONTINUING.into(),
        delay: Duration::ZERO,
        kind: None,
    };
    for (end, expected) in [(AttemptEnd::Continued, vec![7]), (snooze, vec![])] {
        let mut executor = opened(1);
        started(&mut executor, 1);
        executor.handle(at_ms(7), Input::Returned { serial: Serial(0), end });
        let runs = effects(&mut executor).into_iter().filter_map(|effect| match effect {
            Effect::Continued { ran, .. } => Some(ran.as_millis()),
            _ => None,
        });
        assert_eq!(runs.collect::<Vec<_>>(), expected);
    }
}

#[test]
fn completion_is_retried_after_a_transient_store_error() {
    let mut executor = opened(1);
    started(&mut executor, 1);
    executor.handle(at_ms(0), returned(0));
    effects(&mut executor);
    executor.handle(at_ms(5), finished(0, FinishOutcome::NotYet));
    assert_eq!((effects(&mut executor), executor.poll_timeout()), (vec![], Some(at_ms(105))));
    executor.handle_timeout(at_ms(104));
    assert_eq!(effects(&mut executor), []);
    executor.handle_timeout(at_ms(105));
    assert_eq!(effects(&mut executor), [finish(0, succeeded())]);
    assert_eq!(executor.poll_timeout(), None, "the answer decides");
    executor.handle(at_ms(106), finished(0, FinishOutcome::TooLate));
    executor.handle(at_ms(106), Input::AwaitIdle);
    assert_eq!(effects(&mut executor), [Effect::Idle], "no event: the end is another's to tell");
}

#[test]
fn start_is_retried_after_a_transient_store_error() {
    let failed = || Input::StartFailed { serial: Serial(0) };
    let asked_again = || {
        let mut executor = opened(1);
        executor.handle(at_ms(0), run(job(0)));
        executor.handle(at_ms(5), failed());
        assert_eq!((effects(&mut executor), executor.in_hand()), (vec![start(0)], 1));
        assert_eq!(executor.poll_timeout(), Some(at_ms(105)));
        executor.handle_timeout(at_ms(105));
        assert_eq!(effects(&mut executor), [start(0)]);
        executor
    };
    let mut executor = asked_again();
    executor.handle(at_ms(106), may_run(0));
    assert_eq!(effects(&mut executor), [begin(0)]);

    // The retry is refused. The start is undone anyway, because the first request may have been
    // committed and only its answer lost.
    let mut executor = asked_again();
    let refused = Input::StartAnswered { serial: Serial(0), may_run: false };
    executor.handle(at_ms(106), refused);
    assert_eq!(effects(&mut executor), [unstart(0), credit(1)]);

    let mut executor = opened(1);
    let found =
        handle_each(&mut executor, [(0, run(job(0))), (1, Input::AwaitIdle), (2, failed())]);
    let idle = [start(0), Effect::Idle];
    assert_eq!(found, idle, "the claim ends with the lease");
}

#[test]
fn job_without_a_handler_returns_to_the_store_unstarted() {
    let mut executor = opened(1);
    executor.handle(at_ms(0), run(foreign(0)));
    let release = Effect::Release { claim: foreign(0).claim(), generation: NOW };
    assert_eq!(effects(&mut executor), [release, credit(1)]);
    assert_eq!((executor.in_hand(), executor.poll_timeout()), (0, None));
}

#[test]
fn job_started_in_advance_is_requeued_if_no_slot_is_freed_in_time() {
    let mut executor = opened(1);
    started(&mut executor, 1);
    executor.handle(at_ms(0), returned(0));
    assert!(effects(&mut executor).contains(&credit(3)), "jobs are short");
    executor.handle(at_ms(2), finished(0, FinishOutcome::Recorded));
    for n in 1..=3 {
        executor.handle(at_ms(2), run(job(n)));
    }
    effects(&mut executor);
    for n in 1..=3 {
        executor.handle(at_ms(2 + n), may_run(n));
    }
    effects(&mut executor);
    assert_eq!(executor.poll_timeout(), Some(at_ms(4) + STARTED_AHEAD_WAIT));
    executor.handle_timeout(at_ms(3) + STARTED_AHEAD_WAIT);
    assert_eq!(effects(&mut executor), []);
    executor.handle_timeout(at_ms(5) + STARTED_AHEAD_WAIT);
    assert_eq!(effects(&mut executor), [unstart(2), unstart(3), credit(0)]);
    assert_eq!((executor.in_hand(), executor.poll_timeout()), (1, None));
    let again = requeued(Duration::ZERO);
    executor.handle(at_ms(300), unstarted(2));
    assert_eq!(effects(&mut executor), [again]);
    executor.handle(at_ms(9_000), returned(1));
    assert!(effects(&mut executor).contains(&credit(1)), "none is started ahead any more");
}

#[test]
fn drain_returns_every_job_that_is_not_yet_running_to_the_store() {
    let mut executor = opened(1);
    started(&mut executor, 2);
    executor.handle(at_ms(0), run(job(2)));
    effects(&mut executor);
    executor.handle(at_ms(1), Input::AwaitIdle);
    assert_eq!(effects(&mut executor), [unstart(1)]);
    executor.handle(at_ms(1), may_run(2));
    executor.handle(at_ms(1), run(job(3)));
    let release = Effect::Release { claim: job(3).claim(), generation: NOW };
    let asked = effects(&mut executor);
    assert_eq!(asked[..2], [unstart(2), release]);
    assert_eq!(executor.in_hand(), 1);
    executor.handle(at_ms(2), returned(0));
    executor.handle(at_ms(2), finished(0, FinishOutcome::Recorded));
    executor.handle(at_ms(3), unstarted(1));
    let left = effects(&mut executor);
    assert!(!left.iter().any(|e| matches!(e, Effect::Begin { .. } | Effect::Idle)), "{left:?}");
    executor.handle(at_ms(3), unstarted(2));
    assert_eq!(effects(&mut executor).last(), Some(&Effect::Idle));
}

#[test]
fn cancel_all_aborts_handlers_and_keeps_pending_completions() {
    let mut executor = opened(2);
    started(&mut executor, 3);
    executor.handle(at_ms(0), run(job(3)));
    executor.handle(at_ms(8), returned(0));
    // Job 0 is being recorded, jobs 1 and 2 are running, job 3 is starting, and job 4 is ready.
    executor.handle(at_ms(8), run(job(4)));
    executor.handle(at_ms(8), may_run(4));
    effects(&mut executor);
    executor.handle(at_ms(9), Input::CancelAll);
    let abort = |n| Effect::Abort { serial: Serial(n) };
    let cancelled = effects(&mut executor);
    assert_eq!(cancelled[..2], [abort(1), abort(2)]);
    assert!(matches!(&cancelled[2..], [last] if credits_of(last).is_some()), "{cancelled:?}");
    assert_eq!(executor.in_hand(), 0);
    for late in [may_run(3), returned(1), Input::LeaseExpired { serial: Serial(2) }] {
        executor.handle(at_ms(9), late);
    }
    assert_eq!(
        handle_each(&mut executor, [(9, run(job(5))), (9, may_run(5))]),
        [start(5), begin(5)],
        "every slot is free again"
    );
    executor.handle(at_ms(9), Input::CancelAll);
    effects(&mut executor);
    executor.handle(at_ms(9), Input::AwaitIdle);
    assert_eq!(effects(&mut executor), [], "0 is still to be recorded");
    executor.handle(at_ms(9), finished(0, FinishOutcome::Recorded));
    assert!(matches!(effects(&mut executor)[..], [Effect::Ended { .. }, Effect::Idle]));
}

#[test]
fn draining_executor_reports_only_once_that_it_is_idle() {
    let mut idle = opened(1);
    idle.handle(at_ms(0), Input::AwaitIdle);
    assert_eq!(effects(&mut idle), [Effect::Idle], "at once, when it is idle already");
    let mut executor = opened(1);
    started(&mut executor, 1);
    executor.handle(at_ms(0), Input::AwaitIdle);
    executor.handle(at_ms(0), Input::AwaitIdle);
    assert_eq!(effects(&mut executor), []);
    executor.handle(at_ms(0), Input::CancelAll);
    let abort = Effect::Abort { serial: Serial(0) };
    assert_eq!(effects(&mut executor), [abort, Effect::Idle]);
}

#[test]
fn executor_grants_more_credits_when_starts_take_long_to_commit() {
    let mut executor = opened(4);
    started(&mut executor, 4);
    executor.handle(at_ms(20), returned(0));
    let credits =
        |executor: &mut Executor| effects(executor).iter().filter_map(credits_of).sum::<usize>();
    assert_eq!(credits(&mut executor), 1, "one has left, and starts take no time");
    executor.handle(at_ms(20), run(job(4)));
    executor.handle(at_ms(180), may_run(4));
    executor.handle(at_ms(180), returned(1));
    assert_eq!(credits(&mut executor), 4, "as many as finish while one starts, and one");
}

#[test]
fn executor_without_slots_grants_no_credits() {
    assert_eq!(effects(&mut executor(0)), []);
}

/// Starts jobs 0 to 2 on their tenant's shard. Returns that shard and the other one.
fn crowded(executor: &mut Executor) -> (usize, usize) {
    let own = executor.shards.of(&spec(0).tenant)[0];
    for n in 0..3 {
        assert_eq!(
            handle_each(executor, [(0, run(job(n))), (0, may_run(n))]),
            [start(n), begin_on(own, n)]
        );
    }
    (own, 1 - own)
}

fn of_other(n: u64) -> ClaimedJob {
    let tenant = Tenant::new("other").unwrap();
    claimed(JobSpec { tenant, max_attempts: 2, ..spec(n) }, 1)
}

#[test]
fn jobs_stalled_by_a_blocking_handler_free_their_slots() {
    let mut executor = sharded(3, 2);
    effects(&mut executor);
    let (own, other) = crowded(&mut executor);
    executor.handle(at_ms(50), Input::Blocked { shard: own, serial: Serial(0) });
    executor.handle(at_ms(51), Input::Blocked { shard: own, serial: Serial(0) });
    let recall = |n| Effect::Recall { serial: Serial(n) };
    let blocked = effects(&mut executor);
    assert_eq!(blocked, [recall(2), recall(1), held_up(true), credit(2)]);
    // Jobs with the blocking job's tenant and handler would block the next shard too, so they
    // return to the store.
    executor.handle(at_ms(51), Input::Recalled { serial: Serial(1) });
    let unstart = unstart(1);
    assert_eq!(effects(&mut executor), [unstart, credit(0)]);
    let found =
        handle_each(&mut executor, [(51, unstarted(1)), (51, run(of_other(3))), (51, may_run(3))]);
    let begun = Effect::Begin {
        chunk_position: None,
        serial: Serial(3),
        job: Arc::new(of_other(3)),
        generation: NOW,
        waited: Duration::from_millis(5),
        stolen: false,
        shard: other,
    };
    assert_eq!(found[2..], [begun]);
    // The shard is unblocked, and all three slots are taken.
    executor.handle(at_ms(60), Input::Unblocked { shard: own });
    executor.handle(at_ms(60), run(job(4)));
    executor.handle(at_ms(60), may_run(4));
    assert_eq!(effects(&mut executor), [start(4), held_up(false)]);
    assert_eq!(executor.running, 3);
    for (n, credits) in [(0, 0), (2, 1), (3, 1), (4, 1)] {
        executor.handle(at_ms(61), returned(n));
        let given: usize = effects(&mut executor).iter().filter_map(credits_of).sum();
        assert_eq!(given, credits, "{n}: there is one more than slots");
    }
    assert_eq!((executor.in_hand(), executor.running), (0, 0));
}

#[test]
fn a_blocking_handler_keeps_its_slot() {
    let mut executor = sharded(1, 2);
    effects(&mut executor);
    let own = executor.shards.of(&spec(0).tenant)[0];
    let inputs = [run(job(0)), may_run(0), run(job(1)), may_run(1)].map(|input| (0, input));
    assert_eq!(handle_each(&mut executor, inputs), [start(0), begin_on(own, 0), start(1)]);
    executor.handle(at_ms(50), Input::Blocked { shard: own, serial: Serial(0) });
    assert_eq!(effects(&mut executor), [held_up(true)], "one runs at once");
    executor.handle(at_ms(90), returned(0));
    // A stale `Blocked` must be ignored, or the shard would stay blocked forever.
    executor.handle(at_ms(91), Input::Unblocked { shard: own });
    effects(&mut executor);
    executor.handle(at_ms(92), Input::Blocked { shard: own, serial: Serial(0) });
    assert_eq!(executor.shards.choose(&spec(0)), Some(own));
}

#[test]
fn job_returns_to_the_store_if_its_shard_stays_blocked() {
    let mut executor = sharded(2, 2);
    effects(&mut executor);
    let own = executor.shards.of(&spec(0).tenant)[0];
    let inputs = [
        (0, run(job(0))),
        (0, may_run(0)),
        (50, Input::Blocked { shard: own, serial: Serial(0) }),
        // Another job with the blocking job's tenant and handler was already on its way. It takes
        // the last credit, but cannot run.
        (51, run(job(1))),
        (51, may_run(1)),
    ];
    assert_eq!(
        handle_each(&mut executor, inputs),
        [start(0), begin_on(own, 0), held_up(true), start(1)]
    );
    executor.handle(at_ms(75), Input::Blocked { shard: own, serial: Serial(0) });
    let unstart = unstart(1);
    assert_eq!(executor.left.len(), 1);
    assert_eq!(effects(&mut executor), [unstart.clone(), credit(1)]);
    // A failed `Unstart` is retried, because no other node would find the job.
    executor.handle(at_ms(75), Input::Unstarted { serial: Serial(1), is_done: false });
    executor.handle_timeout(at_ms(75) + RECORD_AGAIN);
    assert_eq!(effects(&mut executor), [unstart]);
    executor.handle(at_ms(76), unstarted(1));
    assert_eq!(effects(&mut executor), [requeued(Duration::ZERO)]);
}

fn cancel(n: u64) -> Input {
    Input::Cancelled(vec![claim(n)])
}

#[test]
fn job_cancelled_while_running_is_recorded_as_cancelled_unless_it_succeeds() {
    let mut executor = opened(2);
    started(&mut executor, 2);
    for n in 0..2 {
        executor.handle(at_ms(1), cancel(n));
        executor.handle(at_ms(2), cancel(n));
        assert_eq!(effects(&mut executor), [Effect::Cancel { serial: Serial(n) }]);
    }
    let end = AttemptEnd::Retry { error: "told to leave off".into(), after: None };
    executor.handle(at_ms(3), Input::Returned { serial: Serial(0), end });
    assert_eq!(last_request(&mut executor), finish(0, Disposition::Cancelled));
    executor.handle(at_ms(3), returned(1));
    assert_eq!(last_request(&mut executor), finish(1, succeeded()));
}

#[test]
fn success_committed_by_the_handler_overrides_cancellation() {
    let mut executor = opened(1);
    started(&mut executor, 1);
    executor.handle(at_ms(1), cancel(0));
    let end = AttemptEnd::Recorded("1".into());
    executor.handle(at_ms(2), Input::Returned { serial: Serial(0), end });
    let recorded = effects(&mut executor).into_iter().find_map(|effect| match effect {
        Effect::Ended { recorded, .. } => recorded,
        _ => None,
    });
    assert_eq!(recorded, Some(Recorded::Succeeded("1".into())));
}

#[test]
fn job_cancelled_before_getting_a_slot_never_runs() {
    let mut executor = opened(1);
    started(&mut executor, 2);
    executor.handle(at_ms(1), cancel(1));
    assert_eq!(effects(&mut executor), [unstart(1), credit(1)]);
    executor.handle(at_ms(1), run(job(2)));
    executor.handle(at_ms(1), cancel(2));
    assert_eq!(effects(&mut executor), [start(2)], "the store is still to answer");
    executor.handle(at_ms(2), may_run(2));
    assert_eq!(effects(&mut executor)[0], unstart(2));
    executor.handle(at_ms(3), unstarted(2));
    let [Effect::Ended { recorded: Some(Recorded::Cancelled), again_in: None, .. }] =
        &effects(&mut executor)[..]
    else {
        panic!("it has ended")
    };
    executor.handle(at_ms(9), returned(0));
    assert!(!effects(&mut executor).iter().any(|effect| matches!(effect, Effect::Begin { .. })));
    assert_eq!(executor.in_hand(), 0);
}

#[test]
fn executor_either_runs_or_requeues_a_job_that_is_already_marked_as_started() {
    let is_started = |n| run(ClaimedJob { started_in: Some(BEFORE), ..job(n) });
    let mut executor = opened(1);
    executor.handle(at_ms(0), is_started(0));
    executor.handle(at_ms(0), is_started(1));
    let found = effects(&mut executor);
    let begins = matches!(found[..], [Effect::Begin { generation: BEFORE, .. }]);
    assert!(begins, "under the lease that it was started by: {found:?}");
    executor.handle(at_ms(1), Input::AwaitIdle);
    executor.handle(at_ms(1), is_started(2));
    let taken_back = |n| Effect::Unstart {
        serial: Serial(n),
        generation: BEFORE,
        claim: claim(n),
        due_for: None,
    };
    let found = effects(&mut executor);
    assert!(found.contains(&taken_back(1)) && found.contains(&taken_back(2)), "{found:?}");
    handle_each(&mut executor, [(1, returned(0))]);
    executor.handle(at_ms(2), finished(0, FinishOutcome::Recorded));
    executor.handle(at_ms(2), unstarted(1));
    executor.handle(at_ms(2), unstarted(2));
    assert_eq!(effects(&mut executor).last(), Some(&Effect::Idle));
}

/// A job that has waited in the store for a second.
fn overdue(job: ClaimedJob) -> Input {
    run(ClaimedJob { due_for: Duration::from_secs(1), ..job })
}

/// Creates an executor with 4 slots that has measured jobs to take 100 ms. The time is 100 ms, jobs
/// 1 to 4 are running, and extra credits have been granted for the backlog.
fn backlogged(first: ClaimedJob) -> Executor {
    let mut executor = opened(4);
    started(&mut executor, 1);
    executor.handle(at_ms(100), returned(0));
    executor.handle(at_ms(100), finished(0, FinishOutcome::Recorded));
    effects(&mut executor);
    for job in [first, job(2), job(3), job(4)] {
        executor.handle(at_ms(100), overdue(job));
    }
    assert_eq!(effects(&mut executor), [starts(1..5), credit(8)]);
    (1..5).for_each(|n| executor.handle(at_ms(100), may_run(n)));
    effects(&mut executor);
    executor
}

/// Like `backlogged`, but jobs 5 to 12 have also been started, and are waiting for slots.
fn batching(first: ClaimedJob) -> Executor {
    let mut executor = backlogged(first);
    (5..13).for_each(|n| executor.handle(at_ms(100), overdue(job(n))));
    effects(&mut executor);
    (5..13).for_each(|n| executor.handle(at_ms(100), may_run(n)));
    executor
}

/// Flushes at `ms`, and returns the credits and store requests.
fn sent(executor: &mut Executor, ms: u64) -> Vec<Effect> {
    let mut effects = effects_at(executor, at_ms(ms));
    effects.retain(|effect| !matches!(effect, Effect::Begin { .. }) && *effect != credit(0));
    effects
}

#[test]
fn under_a_backlog_completions_are_sent_with_the_next_batch_of_starts() {
    let mut executor = batching(job(1));
    for (n, ms) in (1..).zip([200, 200, 200, 200, 300, 300, 300]) {
        executor.handle(at_ms(ms), returned(n));
        assert_eq!(sent(&mut executor, ms), Vec::from_iter((n == 7).then_some(credit(7))));
    }
    (13..20).for_each(|n| executor.handle(at_ms(300), overdue(job(n))));
    assert_eq!(sent(&mut executor, 300), [starts(13..20), finishes(1..8, &succeeded())]);
}

#[test]
fn completion_is_held_back_for_at_most_two_job_durations() {
    let mut executor = batching(job(1));
    executor.handle(at_ms(200), returned(1));
    assert_eq!(sent(&mut executor, 200), []);
    for (ms, effect) in [(395, credit(1)), (400, finish(1, succeeded()))] {
        assert_eq!(executor.poll_timeout(), Some(at_ms(ms)));
        executor.handle_timeout(at_ms(ms));
        assert_eq!(sent(&mut executor, ms), [effect]);
    }
}

#[test]
fn delayed_completions_are_sent_when_a_drain_begins_or_a_crash_suspect_arrives() {
    for input in [Input::AwaitIdle, run(ClaimedJob { is_suspect: true, ..job(9) })] {
        let mut executor = batching(job(1));
        executor.handle(at_ms(200), returned(1));
        assert_eq!(sent(&mut executor, 200), []);
        executor.handle(at_ms(201), input);
        assert_eq!(last_request(&mut executor), finish(1, succeeded()));
    }
}

#[test]
fn completion_is_not_delayed_for_a_last_attempt_or_a_job_with_a_serial_or_unique_key() {
    let with = |terms| claimed(JobSpec { terms, max_attempts: 2, ..spec(1) }, 1);
    for first in [
        ClaimedJob { attempt: 2, ..job(1) },
        with(Terms { at_most_once: true, ..Terms::default() }),
        with(Terms { serial: Some("key".into()), ..Terms::default() }),
        with(Terms { unique: Some("key".into()), ..Terms::default() }),
    ] {
        let mut executor = batching(first);
        executor.handle(at_ms(200), returned(1));
        assert_eq!(sent(&mut executor, 200), [finish(1, succeeded())]);
    }
}

#[test]
fn job_on_its_last_attempt_is_not_started_early_to_fill_a_batch() {
    let deferred = || {
        let mut executor = backlogged(job(1));
        executor.handle(at_ms(100), overdue(ClaimedJob { attempt: 2, ..job(5) }));
        assert_eq!(sent(&mut executor, 100), []);
        executor
    };
    let mut executor = deferred();
    executor.handle(at_ms(200), returned(1));
    assert_eq!(sent(&mut executor, 200), [start(5), finish(1, succeeded())]);

    let mut executor = deferred();
    assert_eq!(executor.poll_timeout(), Some(at_ms(600)));
    executor.handle_timeout(at_ms(600));
    let release = Effect::Release { claim: claim(5), generation: NOW };
    assert_eq!(sent(&mut executor, 600), [release, requeued(Duration::ZERO)]);
}

fn rejected(serials: &[Serial]) -> Vec<Input> {
    let receipt = FinishReceipt { serials: serials.to_vec(), is_handed_over: false };
    Input::of_ends(&receipt, &Err(StoreError::Unusable("no \0 or \u{e9}".into())))
}

#[test]
fn completions_are_resent_separately_if_the_claim_that_carried_them_fails() {
    let mut executor = opened(2);
    started(&mut executor, 1);
    handle_each(&mut executor, [(1, returned(0))]);
    let receipt = FinishReceipt { serials: vec![Serial(0)], is_handed_over: true };
    let error = Err(StoreError::Unusable("the claim is bad".into()));
    let [input] = Input::of_ends(&receipt, &error).try_into().unwrap();
    assert_eq!(handle_each(&mut executor, [(2, input)]), [finish(0, succeeded())]);
}

#[test]
fn only_the_bad_result_is_replaced_when_the_store_rejects_a_batch_of_completions() {
    let mut executor = opened(2);
    started(&mut executor, 2);
    handle_each(&mut executor, [(1, returned(0)), (1, returned(1))]);
    let mut answer = |inputs: Vec<Input>| {
        inputs.into_iter().for_each(|input| executor.handle(at_ms(2), input));
        effects(&mut executor)
    };
    let alone = [finish(0, succeeded()), finish(1, succeeded())];
    assert_eq!(answer(rejected(&[Serial(0), Serial(1)])), alone);
    let error = "the handler succeeded, but its result could not be stored: no ? or ?";
    assert_eq!(answer(rejected(&[Serial(1)])), [finish(1, Disposition::Dead(error.into()))]);
    let ended = answer([0, 1].map(|n| finished(n, FinishOutcome::Recorded)).into());
    assert!(matches!(
        ended[..],
        [
            Effect::Ended { recorded: Some(Recorded::Succeeded(_)), .. },
            Effect::Ended { recorded: Some(Recorded::Dead { .. }), .. },
        ]
    ));
}

#[test]
fn unstorable_error_text_is_replaced_without_changing_the_retry_delay() {
    let mut executor = opened(1);
    started(&mut executor, 1);
    let delay = Duration::from_secs(7);
    let end = AttemptEnd::Retry { error: "\0".into(), after: Some(delay) };
    handle_each(&mut executor, [(1, Input::Returned { serial: Serial(0), end })]);
    let error = "the error of this attempt could not be stored: no ? or ?".into();
    let reject = || [(2, rejected(&[Serial(0)]).remove(0))];
    assert_eq!(
        handle_each(&mut executor, reject()),
        [finish(0, Disposition::RetryAfter { delay, error })]
    );
    assert_eq!(handle_each(&mut executor, reject()), []);
    assert_eq!(audited(&executor, &[0]).stranded.len(), 1, "the audit ends the attempt");
}

/// Audits the executor against a store that lists these jobs as running.
fn audited(executor: &Executor, running: &[u64]) -> Audit {
    let mut holdings = Holdings::default();
    running.iter().for_each(|&n| holdings.add(claim(n), true, false));
    let mut audit = Audit::new(NOW, at_ms(0), holdings);
    executor.audit(&mut audit);
    audit
}

#[test]
fn audit_stops_a_handler_whose_claim_is_lost_without_cancelling_its_job() {
    let mut executor = opened(4);
    started(&mut executor, 3);
    handle_each(&mut executor, [(1, returned(0)), (1, run(job(3)))]);
    // Job 0 is being recorded, jobs 1 and 2 are running, and job 3 is starting.
    let audit = audited(&executor, &[0, 1, 3, 9]);
    assert_eq!(audit.stranded.iter().map(|it| it.claim).collect::<Vec<_>>(), [claim(9)]);
    assert_eq!(audit.disowned, [claim(2)]);
    let disown = || (2, Input::Disowned(vec![claim(2)]));
    assert_eq!(
        handle_each(&mut executor, [disown(), disown()]),
        [Effect::Cancel { serial: Serial(2) }]
    );
    assert_eq!(audited(&executor, &[1]).disowned, []);
    let dropped = Input::Returned { serial: Serial(2), end: AttemptEnd::Cancelled };
    let error = "aborted because its node had lost the claim".into();
    let given_up = finish(2, Disposition::GivenUp { delay: LEASE_EXPIRY_DELAY, error, kind: None });
    assert!(handle_each(&mut executor, [(3, dropped)]).contains(&given_up));
}

#[test]
fn urgent_job_waits_neither_for_a_credit_nor_for_a_batch() {
    let mut executor = batching(job(1));
    let (granted, job) = (executor.granted(), ClaimedJob { started_in: Some(NOW), ..job(13) });
    let urgent = Assignment { is_urgent: true, has_credit: false, ..assignment(job) };
    executor.handle(at_ms(150), Input::Run(urgent));
    assert_eq!(executor.granted(), granted + 1);
    executor.handle(at_ms(200), returned(1));
    let begins = effects_at(&mut executor, at_ms(200));
    assert!(matches!(begins[0], Effect::Begin { serial: Serial(13), .. }), "{begins:?}");
    executor.handle(at_ms(201), returned(13));
    let Some(Effect::Finish(completions)) = sent(&mut executor, 201).pop() else {
        panic!("delayed")
    };
    assert_eq!(completions.serials, [Serial(1), Serial(13)]);
}

#[test]
fn a_completion_that_other_jobs_wait_for_is_handed_to_the_dispatcher() {
    let terms = Terms { serial: Some("key".into()), ..Terms::default() };
    for first in
        [claimed(JobSpec { terms, ..spec(0) }, 1), ClaimedJob { permit: Permit::Scarce, ..job(0) }]
    {
        let mut executor = opened(1);
        handle_each(&mut executor, [(0, run(first.clone())), (0, may_run(0))]);
        executor.handle(at_ms(3), returned(0));
        let [
            ExecutorReport::Credit { left, .. },
            ExecutorReport::Handover { completions, priority: 0 },
        ] = &reports(&mut executor)[..]
        else {
            panic!("expected a credit and then the completion");
        };
        assert_eq!((&*left[0].job, left[0].ran), (&first, Some(Duration::from_millis(3))));
        assert_eq!(completions.ended, [(claim(0), succeeded())]);
        executor.handle(at_ms(4), finished(0, FinishOutcome::Recorded));
        let attempt = ExecutorReport::Attempt { job: first.spec, has_failed: false };
        assert_eq!(reports(&mut executor), [attempt], "the claim has found the successor");
    }
}

#[test]
fn failure_that_frees_a_permit_travels_with_a_claim_only_if_its_tenant_is_alone() {
    for (second_tenant, is_handed_over) in [(spec(0).tenant, true), ("b".parse().unwrap(), false)] {
        let mut executor = opened(2);
        let first = ClaimedJob { permit: Permit::Scarce, ..job(0) };
        let second = claimed(JobSpec { tenant: second_tenant, ..spec(1) }, 1);
        handle_each(&mut executor, [(0, run(first)), (0, may_run(0)), (0, run(second))]);
        let end = AttemptEnd::Retry { error: "429".into(), after: None };
        executor.handle(at_ms(3), Input::Returned { serial: Serial(0), end });
        let is_handover = |it: &ExecutorReport| matches!(it, ExecutorReport::Handover { .. });
        assert_eq!(reports(&mut executor).iter().any(is_handover), is_handed_over);
    }
}

#[test]
fn undoing_the_start_of_a_job_with_a_permit_requests_a_refund_of_its_rate_token() {
    let mut executor = opened(1);
    started(&mut executor, 1);
    let (permit, due_for) = (Permit::Spare, Duration::from_millis(20));
    handle_each(
        &mut executor,
        [(0, run(ClaimedJob { permit, due_for, ..job(1) })), (0, may_run(1))],
    );
    let due_for = Some(Duration::from_millis(25));
    let unstart = Effect::Unstart { serial: Serial(1), generation: NOW, claim: claim(1), due_for };
    assert_eq!(handle_each(&mut executor, [(1, Input::AwaitIdle)]), [unstart]);
}

#[test]
fn flow_that_waits_in_memory_gives_up_its_slot_until_it_resumes() {
    let (mut executor, serial) = (opened(1), Serial(0));
    started(&mut executor, 2);
    let granted = Effect::Slot { serial, is_granted: true };
    assert_eq!(
        handle_each(&mut executor, [(1, Input::Rest { serial })])[..2],
        [granted.clone(), begin(1)]
    );
    assert_eq!(handle_each(&mut executor, [(2, Input::Resume { serial })]), []);
    assert_eq!((executor.in_hand(), executor.held_up()), (1, 0));

    let effects = handle_each(&mut executor, [(3, returned(1))]);
    assert!(effects.contains(&granted));
    assert!(effects.contains(&Effect::Reports(vec![ExecutorReport::Resumed(job(0).into())])));
    handle_each(&mut executor, [(4, Input::Rest { serial }), (5, returned(0))]);
    assert_eq!((executor.in_hand(), executor.running, executor.residents.len()), (0, 0, 0));
}

#[test]
fn flow_cannot_wait_in_memory_if_it_is_under_a_limit_or_on_its_last_attempt() {
    let assignments = [
        Assignment { is_limited: true, ..assignment(job(0)) },
        assignment(ClaimedJob { permit: Permit::Spare, ..job(0) }),
        assignment(ClaimedJob { attempt: 2, ..job(0) }),
    ];
    for assignment in assignments {
        let (mut executor, serial) = (opened(1), Serial(0));
        handle_each(&mut executor, [(0, Input::Run(assignment)), (0, may_run(0))]);
        let refused = Effect::Slot { serial, is_granted: false };
        assert_eq!(handle_each(&mut executor, [(1, Input::Rest { serial })]), [refused]);
    }
}

fn chunk(jobs: std::ops::Range<u64>) -> Input {
    Input::RunChunk(jobs.map(job).map(assignment).collect())
}

#[test]
fn chunk_holds_one_slot_and_one_credit_even_if_the_store_refuses_some_of_its_jobs() {
    for (refused, is_reversed) in (0..8).flat_map(|mask| [(mask, false), (mask, true)]) {
        let mut executor = opened(1);
        assert_eq!(handle_each(&mut executor, [(0, chunk(0..3))]), [starts(0..3)]);
        let mut jobs: Vec<u64> = (0..3).filter(|n| refused & (1 << n) == 0).collect();
        for n in if is_reversed { [2, 1, 0] } else { [0, 1, 2] } {
            assert_eq!((executor.in_hand(), executor.granted(), executor.running), (1, 1, 0));
            executor.handle(
                at_ms(0),
                Input::StartAnswered { serial: Serial(n), may_run: jobs.contains(&n) },
            );
        }
        for (nth, n) in jobs.iter().enumerate() {
            let seat = ChunkPosition { chunk: claim(jobs[0]), nth, len: jobs.len() };
            assert_eq!(executor.jobs[&Serial(*n)].chunk_position, Some(seat));
        }
        if is_reversed {
            jobs.reverse();
        }
        for n in &jobs {
            assert_eq!((executor.in_hand(), executor.granted(), executor.running), (1, 1, 1));
            executor.handle(at_ms(60), returned(*n));
        }
        assert_eq!((executor.in_hand(), executor.granted(), executor.running), (0, 0, 0));
        let charges: Vec<_> = executor.left.iter().map(|it| it.charged_to).collect();
        assert_eq!(charges, [None, None, Some(id(2))]);
        let per_job = executor.credits.pace().service_us;
        assert_eq!(per_job * jobs.len() as u64, executor.credits.service_us());
    }
}

#[test]
fn drain_releases_all_jobs_of_a_chunk_that_waits_behind_a_crash_suspect() {
    let mut executor = opened(2);
    executor.handle(at_ms(0), run(ClaimedJob { is_suspect: true, ..job(0) }));
    assert_eq!(handle_each(&mut executor, [(0, chunk(1..3))]), [start(0)]);
    let releases = [1, 2, 3, 4].map(|n| Effect::Release { claim: claim(n), generation: NOW });
    assert_eq!(handle_each(&mut executor, [(0, Input::AwaitIdle), (0, chunk(3..5))]), releases);
    assert_eq!(executor.in_hand(), 1);
}
