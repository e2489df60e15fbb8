//! Tests the delivery of outcomes by asserting its exact effects.

use super::recent::{RECENT_OUTCOMES_BYTES_MAX, RECENT_OUTCOMES_KEPT, RECENT_OUTCOMES_MAX};
use super::*;
use crate::dispatch::bounds::LOOKUP_JOBS_MAX;
use crate::dispatch::deque::fixtures::{at_ms, id, node};
use crate::job::JobState;
use crate::store::StoreError;

/// Creates the `Outcomes` state machine of node `me` at 0 ms.
fn outcomes() -> Outcomes {
    Outcomes::new(node("me"), at_ms(0))
}

fn effects(outcomes: &mut Outcomes) -> Vec<Effect> {
    std::iter::from_fn(|| outcomes.poll_effect()).collect()
}

fn wait(waiter: u64, job: u64) -> Input {
    Input::Await { waiter: WaiterId(waiter), job: id(job) }
}

fn recorded() -> Recorded {
    Recorded::Succeeded("1".into())
}

fn ended(job: u64, origin: &str) -> Input {
    Input::Ended { job: id(job), origin: node(origin), recorded: recorded() }
}

fn row(job: u64, recorded: Option<Recorded>) -> JobRow {
    let state = recorded.as_ref().map_or(JobState::Running, |_| JobState::Succeeded);
    JobRow { id: id(job), state, attempts: 1, recorded, last_error: None, progress: None }
}

fn looked_up(asked: &[u64], answer: StoreResult<Vec<JobRow>>) -> Input {
    Input::LookedUp { asked: ids(asked), answer }
}

fn ids(jobs: &[u64]) -> Vec<JobId> {
    jobs.iter().map(|n| id(*n)).collect()
}

fn look_up(jobs: &[u64]) -> Effect {
    Effect::LookUp { jobs: ids(jobs) }
}

fn outcome(waiter: u64) -> Effect {
    Effect::Answer { waiter: WaiterId(waiter), answer: AwaitReply::Outcome(recorded()) }
}

fn no_such_job(waiter: u64, job: u64) -> Effect {
    Effect::Answer { waiter: WaiterId(waiter), answer: AwaitReply::NoSuchJob(id(job)) }
}

fn failed() -> StoreError {
    StoreError::Failed("disk".into())
}

#[test]
fn local_success_is_returned_to_callers_without_another_lookup() {
    let mut outcomes = outcomes();
    outcomes.handle(at_ms(1), wait(1, 7));
    outcomes.handle(at_ms(1), wait(2, 7));
    assert_eq!(effects(&mut outcomes), [look_up(&[7])], "it may have ended before");
    outcomes.handle(at_ms(2), looked_up(&[7], Ok(vec![row(7, None)])));
    assert_eq!(effects(&mut outcomes), [look_up(&[7])], "or before the second came");
    outcomes.handle(at_ms(3), ended(7, "me"));
    outcomes.handle(at_ms(4), wait(3, 7));
    assert_eq!(effects(&mut outcomes), [outcome(1), outcome(2), outcome(3)]);
}

#[test]
fn dead_outcome_is_not_cached_because_the_job_may_be_retried() {
    let mut outcomes = outcomes();
    let dead = Recorded::Dead { error: "no".into(), attempts: 1 };
    outcomes.handle(at_ms(1), wait(1, 7));
    outcomes.handle(at_ms(1), looked_up(&[7], Ok(vec![row(7, None)])));
    let ended = Input::Ended { job: id(7), origin: node("me"), recorded: dead.clone() };
    outcomes.handle(at_ms(2), ended);
    outcomes.handle(at_ms(2), looked_up(&[7], Ok(vec![row(7, Some(dead.clone()))])));
    let answer = Effect::Answer { waiter: WaiterId(1), answer: AwaitReply::Outcome(dead) };
    assert_eq!(effects(&mut outcomes), [look_up(&[7]), look_up(&[7]), answer]);
    outcomes.handle(at_ms(3), wait(2, 7));
    assert_eq!(effects(&mut outcomes), [look_up(&[7])]);
    outcomes.handle(at_ms(4), looked_up(&[7], Ok(vec![row(7, Some(recorded()))])));
    assert_eq!(effects(&mut outcomes), [outcome(2)], "it has succeeded in another life");
}

#[test]
fn late_report_of_an_old_outcome_does_not_answer_the_caller_of_a_retried_job() {
    let dead = Recorded::Dead { error: "no".into(), attempts: 1 };
    let died = Input::Ended { job: id(7), origin: node("me"), recorded: dead };
    let cancelled = Input::Cancelled(Cancelled { ended: ids(&[7]), running: Vec::new() });
    for late in [died, cancelled] {
        let mut outcomes = outcomes();
        outcomes.handle(at_ms(1), wait(1, 7));
        outcomes.handle(at_ms(2), looked_up(&[7], Ok(vec![row(7, None)])));
        outcomes.handle(at_ms(3), late);
        outcomes.handle(at_ms(4), looked_up(&[7], Ok(vec![row(7, None)])));
        assert_eq!(effects(&mut outcomes), [look_up(&[7]), look_up(&[7])]);
        outcomes.handle(at_ms(5), ended(7, "me"));
        assert_eq!(effects(&mut outcomes), [outcome(1)]);
    }
}

#[test]
fn new_caller_reuses_a_pending_lookup_only_if_the_job_succeeded() {
    let dead = Recorded::Dead { error: "no".into(), attempts: 1 };
    for read in [Some(dead), Some(Recorded::Cancelled), None] {
        let mut outcomes = outcomes();
        outcomes.handle(at_ms(1), wait(1, 7));
        outcomes.handle(at_ms(2), wait(2, 7));
        let rows = Vec::from_iter(read.clone().map(|recorded| row(7, Some(recorded))));
        outcomes.handle(at_ms(3), looked_up(&[7], Ok(rows.clone())));
        let answer = read.map_or(AwaitReply::NoSuchJob(id(7)), AwaitReply::Outcome);
        let to = |waiter| Effect::Answer { waiter: WaiterId(waiter), answer: answer.clone() };
        assert_eq!(effects(&mut outcomes), [look_up(&[7]), to(1), look_up(&[7])]);
        outcomes.handle(at_ms(4), wait(3, 7));
        outcomes.handle(at_ms(5), looked_up(&[7], Ok(rows)));
        assert_eq!(effects(&mut outcomes), [to(2), look_up(&[7])], "each waits for one more");
        outcomes.handle(at_ms(6), wait(4, 7));
        outcomes.handle(at_ms(7), looked_up(&[7], Ok(vec![row(7, Some(recorded()))])));
        assert_eq!(effects(&mut outcomes), [outcome(3), outcome(4)], "a success is final");
    }
}

#[test]
fn jobs_awaited_during_a_lookup_share_the_next_one() {
    let mut outcomes = outcomes();
    for n in 1..=3 {
        outcomes.handle(at_ms(0), wait(n, n));
    }
    assert_eq!(effects(&mut outcomes), [look_up(&[1])]);
    outcomes.handle(at_ms(5), looked_up(&[1], Ok(vec![row(1, Some(recorded()))])));
    assert_eq!(effects(&mut outcomes), [outcome(1), look_up(&[2, 3])]);
    outcomes.handle(at_ms(9), looked_up(&[2, 3], Ok(vec![row(3, None)])));
    assert_eq!(effects(&mut outcomes), [no_such_job(2, 2)], "the store does not have 2");
}

#[test]
fn report_of_finished_jobs_triggers_a_lookup_only_for_those_that_are_awaited() {
    let mut outcomes = outcomes();
    outcomes.handle(at_ms(0), wait(1, 1));
    outcomes.handle(at_ms(0), looked_up(&[1], Ok(vec![row(1, None)])));
    effects(&mut outcomes);
    outcomes.handle(at_ms(1), Input::EndedElsewhere(ids(&[5, 1])));
    assert_eq!(effects(&mut outcomes), [look_up(&[1])]);
}

#[test]
fn failed_lookup_is_retried_at_the_next_poll() {
    let mut outcomes = outcomes();
    outcomes.handle(at_ms(0), wait(1, 1));
    outcomes.handle(at_ms(0), looked_up(&[1], Err(failed())));
    outcomes.handle_timeout(at_ms(999));
    assert_eq!(effects(&mut outcomes), [look_up(&[1])], "the first, and no other yet");
    assert_eq!(outcomes.poll_timeout(), Some(at_ms(1_000)));
    outcomes.handle_timeout(at_ms(1_000));
    assert_eq!(effects(&mut outcomes), [Effect::FindAbandoned]);
    outcomes.handle(at_ms(1_000), Input::Abandoned(HashSet::new()));
    assert_eq!(effects(&mut outcomes), [look_up(&[1])]);
    assert_eq!(outcomes.poll_timeout(), Some(at_ms(2_000)));
}

#[test]
fn abandoned_waiters_get_no_reply_and_cause_no_lookup() {
    let mut outcomes = outcomes();
    outcomes.handle(at_ms(0), wait(1, 1));
    outcomes.handle(at_ms(0), wait(2, 2));
    outcomes.handle(at_ms(0), wait(3, 2));
    outcomes.handle(at_ms(0), looked_up(&[1], Ok(vec![row(1, None)])));
    outcomes.handle(at_ms(0), looked_up(&[2], Ok(vec![row(2, None)])));
    effects(&mut outcomes);
    outcomes.handle(at_ms(1_000), Input::Abandoned([1, 3].map(WaiterId).into()));
    assert_eq!(effects(&mut outcomes), [look_up(&[2])]);
    outcomes.handle(at_ms(1_001), ended(1, "me"));
    outcomes.handle(at_ms(1_001), ended(2, "me"));
    assert_eq!(effects(&mut outcomes), [outcome(2)]);
}

#[test]
fn new_callers_are_refused_while_too_many_are_waiting() {
    let mut outcomes = outcomes();
    for n in 0..AWAITS_MAX as u64 {
        outcomes.handle(at_ms(0), wait(n, n % 2));
    }
    effects(&mut outcomes);
    let more = AWAITS_MAX as u64;
    outcomes.handle(at_ms(0), wait(more, 1));
    let busy = Effect::Answer { waiter: WaiterId(more), answer: AwaitReply::Busy };
    assert_eq!(effects(&mut outcomes), [busy]);
    outcomes.handle(at_ms(0), ended(0, "me"));
    assert_eq!(effects(&mut outcomes).len(), AWAITS_MAX / 2);
    outcomes.handle(at_ms(0), wait(more, 1));
    outcomes.handle(at_ms(0), ended(1, "me"));
    assert_eq!(effects(&mut outcomes).len(), AWAITS_MAX / 2 + 1);
}

#[test]
fn outcome_notifications_are_batched_after_the_first_one() {
    let mut outcomes = outcomes();
    outcomes.handle(at_ms(10), ended(0, "me"));
    assert_eq!(outcomes.poll_timeout(), Some(at_ms(1_000)), "nobody is to be told");
    let tell = |name, jobs: &[u64]| Effect::NotifyFinished { node: node(name), jobs: ids(jobs) };
    outcomes.handle(at_ms(10), ended(1_000, "a"));
    assert_eq!(effects(&mut outcomes), [tell("a", &[1_000])]);
    let jobs = FINISHED_IDS_MAX as u64 + 1;
    for n in 1..=jobs {
        outcomes.handle(at_ms(10), ended(n, "b"));
    }
    outcomes.handle(at_ms(11), ended(jobs + 1, "a"));
    assert_eq!(outcomes.poll_timeout(), Some(at_ms(12)));
    outcomes.handle_timeout(at_ms(11));
    assert_eq!(effects(&mut outcomes), []);
    outcomes.handle_timeout(at_ms(12));
    let first: Vec<u64> = (1..jobs).collect();
    assert_eq!(
        effects(&mut outcomes),
        [tell("a", &[jobs + 1]), tell("b", &first), tell("b", &[jobs])]
    );
    outcomes.handle_timeout(at_ms(14));
    assert_eq!(effects(&mut outcomes), []);
    assert_eq!(outcomes.poll_timeout(), Some(at_ms(1_000)));
}

#[test]
fn outcome_cache_is_bounded_by_count() {
    let mut outcomes = outcomes();
    for n in 0..=RECENT_OUTCOMES_MAX as u64 {
        outcomes.handle(at_ms(0), ended(n, "me"));
    }
    outcomes.handle(at_ms(0), wait(1, 0));
    outcomes.handle(at_ms(0), wait(2, 1));
    assert_eq!(effects(&mut outcomes), [look_up(&[0]), outcome(2)], "the oldest is forgotten");
}

#[test]
fn all_awaited_jobs_are_looked_up_in_batches_of_bounded_size() {
    let mut outcomes = outcomes();
    let all: Vec<u64> = (0..=LOOKUP_JOBS_MAX as u64 + 1).collect();
    for n in &all {
        outcomes.handle(at_ms(0), wait(*n, *n));
    }
    assert_eq!(effects(&mut outcomes), [look_up(&[0])]);
    let mut asked = vec![0];
    for batch in [1..LOOKUP_JOBS_MAX + 1, LOOKUP_JOBS_MAX + 1..LOOKUP_JOBS_MAX + 2] {
        let rows = asked.iter().map(|n| row(*n, None)).collect();
        outcomes.handle(at_ms(0), looked_up(&asked, Ok(rows)));
        asked = all[batch].to_vec();
        assert_eq!(effects(&mut outcomes), [look_up(&asked)]);
    }
}

#[test]
fn process_without_a_job_store_answers_that_no_such_job_exists() {
    let mut outcomes = Outcomes::without_jobs();
    outcomes.handle(at_ms(0), wait(1, 1));
    assert_eq!(effects(&mut outcomes), [no_such_job(1, 1)]);
    assert_eq!(outcomes.poll_timeout(), None);
}

#[test]
fn cancellation_answers_waiters_and_notifies_nodes_with_running_jobs() {
    let mut outcomes = outcomes();
    outcomes.handle(at_ms(0), wait(1, 7));
    outcomes.handle(at_ms(0), looked_up(&[7], Ok(vec![row(7, None)])));
    effects(&mut outcomes);
    let running = [(8, "me"), (9, "x"), (10, "x")].map(|(n, name)| (id(n), node(name)));
    let cancelled = Cancelled { ended: ids(&[7]), running: running.into() };
    outcomes.handle(at_ms(1), Input::Cancelled(cancelled));
    outcomes.handle(at_ms(2), looked_up(&[7], Ok(vec![row(7, Some(Recorded::Cancelled))])));
    let tell = |name| Effect::NotifyCancelled { node: node(name) };
    let answer = AwaitReply::Outcome(Recorded::Cancelled);
    let answer = Effect::Answer { waiter: WaiterId(1), answer };
    assert_eq!(effects(&mut outcomes), [look_up(&[7]), tell("me"), tell("x"), answer]);
}

#[test]
fn first_lookup_of_a_new_job_is_delayed_unless_it_is_reported_as_finished() {
    let mut outcomes = outcomes();
    outcomes.handle(at_ms(0), Input::EndedElsewhere(ids(&[3])));
    for n in 1..=3 {
        outcomes.handle(at_ms(1), Input::AwaitNew { waiter: WaiterId(n), job: id(n) });
    }
    outcomes.handle(at_ms(2), ended(1, "me"));
    outcomes.handle(at_ms(2), looked_up(&[3], Ok(vec![row(3, Some(recorded()))])));
    assert_eq!(effects(&mut outcomes), [look_up(&[3]), outcome(1), outcome(3)]);
    assert_eq!(outcomes.poll_timeout(), Some(at_ms(25)));
    outcomes.handle_timeout(at_ms(25));
    assert_eq!(effects(&mut outcomes), [look_up(&[2])]);
    assert_eq!(outcomes.poll_timeout(), Some(at_ms(0) + OUTCOME_POLL));
}

#[test]
fn local_completion_lengthens_the_delay_before_the_next_lookup() {
    let mut outcomes = outcomes();
    let new = |n| Input::AwaitNew { waiter: WaiterId(n), job: id(n) };
    outcomes.handle(at_ms(1), new(1));
    outcomes.handle(at_ms(2), ended(1, "me"));
    outcomes.handle(at_ms(3), new(2));
    outcomes.handle_timeout(at_ms(199));
    assert_eq!(effects(&mut outcomes), [outcome(1)]);
    outcomes.handle_timeout(at_ms(200));
    outcomes.handle(at_ms(201), looked_up(&[2], Ok(vec![row(2, Some(recorded()))])));
    assert_eq!(effects(&mut outcomes), [look_up(&[2]), outcome(2)]);
    outcomes.handle(at_ms(202), new(3));
    assert_eq!(outcomes.poll_timeout(), Some(at_ms(225)));
}

#[test]
fn cached_outcomes_are_bounded_by_age_and_size() {
    let expiry = at_ms(0) + RECENT_OUTCOMES_KEPT;
    for (bytes, now) in [(1, expiry), (RECENT_OUTCOMES_BYTES_MAX, at_ms(2))] {
        let mut outcomes = outcomes();
        let recorded = Recorded::Succeeded("1".repeat(bytes).into());
        outcomes.handle(at_ms(0), Input::Ended { job: id(0), origin: node("me"), recorded });
        outcomes.handle(at_ms(1), ended(1, "me"));
        outcomes.handle_timeout(now);
        effects(&mut outcomes);
        outcomes.handle(now, wait(1, 0));
        outcomes.handle(now, wait(2, 1));
        assert_eq!(effects(&mut outcomes), [look_up(&[0]), outcome(2)]);
    }
}
