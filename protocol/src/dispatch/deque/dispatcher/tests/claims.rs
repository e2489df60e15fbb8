//! Tests the size and the timing of the claims of a node that has no peer with the same handlers.

use super::*;
use crate::dispatch::deque::dispatcher::claims::share;
use crate::dispatch::polling::poll_jitter;

const fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

/// Creates the dispatcher of "worker-1", with its first claim in flight. It polls every 1,041 ms.
/// It has ample credits, but its claims start no jobs.
fn claiming(polling: PollConfig) -> Dispatcher {
    let (config, here) = ((DequeConfig::default(), polling), handlers(&["digest"]));
    let mut it =
        Dispatcher::new(owner("worker-1"), config, here, digest_here(), Sharing::default(), 1);
    let pace = ExecutorPace { spare_credits: usize::MAX, ..ExecutorPace::default() };
    report(&mut it, at_ms(0), ExecutorReport::Credit { more: 1_000, left: vec![], pace });
    assert_eq!(trace(&mut it), ["claim 16"]);
    it
}

/// Creates a dispatcher that found the store empty at 0 ms, and has a `NextDue` in flight.
fn drained() -> Dispatcher {
    let mut it = claiming(PollConfig::default());
    assert_eq!(found(&mut it, 0, 0), ["look", "steal 56"]);
    it
}

/// Describes the pending requests, and answers any steal with no jobs.
fn requests(it: &mut Dispatcher, ms: u64) -> Vec<String> {
    let mut effects = effects(it);
    effects.retain(|it| {
        !matches!(it, Effect::Executor(_) | Effect::ReadUnserved { .. } | Effect::ReadHandlers(_))
    });
    for effect in &effects {
        if let Effect::FindWork { space } = effect {
            it.handle(at_ms(ms), Input::Release(*space));
        }
    }
    effects.iter().map(describe).collect()
}

/// Answers the claim with this number of jobs.
fn found(it: &mut Dispatcher, ms: u64, jobs: u64) -> Vec<String> {
    let first = it.counters.local_pops + it.queued() as u64;
    answer(it, at_ms(ms), (first..first + jobs).map(job));
    requests(it, ms)
}

fn input(it: &mut Dispatcher, ms: u64, input: Input) -> Vec<String> {
    it.handle(at_ms(ms), input);
    requests(it, ms)
}

fn nudged(it: &mut Dispatcher, ms: u64, priority: i16, due_in: u64) -> Vec<String> {
    input(it, ms, Input::Nudged(Nudge { priority, due_in: Duration::from_millis(due_in) }))
}

fn due_checked(
    it: &mut Dispatcher,
    now: u64,
    due_in: Option<u64>,
    highest: Option<i16>,
) -> Vec<String> {
    let upcoming = Upcoming { due_in: due_in.map(ms), highest, tenants: vec![] };
    input(it, now, Input::DueChecked(Some(upcoming)))
}

fn next_ms(it: &Dispatcher) -> u64 {
    it.claim_loop.poller.poll_timeout(&it.roles).expect("a timer").as_micros() / 1_000
}

fn wait(it: &mut Dispatcher, ms: u64) -> Vec<String> {
    it.handle_timeout(at_ms(ms));
    requests(it, ms)
}

/// Adds `n` members, whose handlers differ from this node's.
fn know_peers(it: &mut Dispatcher, n: u64) {
    let peer =
        |n| PeerProfile { handlers: HandlersDigest(n), is_suspect: n % 2 == 0, is_linked: true };
    let others = (0..n).map(|n| (node(&format!("x{n}")), peer(n))).collect();
    input(it, 0, Input::Members(others));
}

/// Creates a dispatcher with 16 queued jobs and no credit.
fn with_queued_jobs() -> Dispatcher {
    let mut it = claiming(PollConfig::default());
    it.budget = StartBudget::default();
    assert_eq!(found(&mut it, 0, 16), NONE);
    it
}

#[test]
fn claim_size_is_a_quarter_of_the_deque_divided_by_the_number_of_nodes() {
    let sizes = [0, 1, 2, 3, 4, 7, 15, 16, usize::MAX].map(|peers| share(64, peers));
    assert_eq!(sizes, [16, 8, 5, 4, 3, 2, 1, 1, 1]);
    assert_eq!([0, 1, 3, 4, 10, 1_000].map(|capacity| share(capacity, 0)), [1, 1, 1, 1, 2, 250]);
}

#[test]
fn poll_jitter_differs_by_node_and_is_under_half_a_period() {
    let jitter = |name: &str, period| poll_jitter(&node(name), ms(period));
    assert_eq!(
        ["worker-0", "worker-1", "us-east-1"].map(|it| jitter(it, 500)),
        [181, 41, 26].map(ms)
    );
    assert!((0..100).all(|n| jitter(&format!("n{n}"), 500) < ms(250)));
    assert_eq!([jitter("a", 1), jitter("a", 0)], [Duration::ZERO; 2]);
}

#[test]
fn claim_size_follows_the_number_of_live_members() {
    let mut it = claiming(PollConfig::default());
    assert_eq!(found(&mut it, 1, 16), ["claim 16"]);
    know_peers(&mut it, 2);
    assert_eq!(found(&mut it, 2, 16), ["claim 5"]);
    know_peers(&mut it, 1);
    assert_eq!(found(&mut it, 2, 5), ["claim 8"]);
    assert_eq!(found(&mut it, 3, 3), ["look", "steal 56"]);
}

#[test]
fn claim_size_follows_throughput_while_the_store_has_a_backlog() {
    let mut it = drained();
    know_peers(&mut it, 15);
    let pace = ExecutorPace { claim: 20, ..it.pace };
    set_pace(&mut it, pace);
    assert_eq!(nudged(&mut it, 1, 0, 0), ["claim 1"]);
    assert_eq!(found(&mut it, 1, 1), ["claim 20"]);
    assert_eq!(found(&mut it, 1, 20), ["claim 20"]);
    assert_eq!(found(&mut it, 2, 19), ["look", "steal 56"]);
    assert_eq!(wait(&mut it, 2_000), ["claim 1"]);
}

#[test]
fn an_empty_store_is_polled_while_the_deque_is_low() {
    let mut it = drained();
    assert_eq!((next_ms(&it), wait(&mut it, 1_040)), (1_041, vec![]));
    assert_eq!(wait(&mut it, 1_041), ["claim 16"]);
    assert_eq!(it.poll_timeout(), None, "a claim is in flight");
    assert_eq!(found(&mut it, 1_043, 0), ["look", "steal 56"]);
    assert_eq!(next_ms(&it), 2_084);
}

#[test]
fn nudge_during_a_claim_causes_another_claim() {
    let mut it = drained();
    assert_eq!(nudged(&mut it, 10, 0, 0), ["claim 16"]);
    assert_eq!(nudged(&mut it, 11, 0, 0), NONE);
    assert_eq!(found(&mut it, 12, 1), ["claim 16"], "the answer may be older than the nudge");
    assert_eq!(found(&mut it, 13, 1), ["look", "steal 56"]);
}

#[test]
fn nudge_is_remembered_until_the_deque_has_room() {
    let mut it = claiming(PollConfig::default());
    it.budget = StartBudget::default();
    assert_eq!(found(&mut it, 0, 15), ["look"]);
    assert_eq!(nudged(&mut it, 10, 0, 0), NONE);
    credit(&mut it, at_ms(500), 13);
    assert_eq!(requests(&mut it, 500), ["claim 16"]);
}

#[test]
fn failed_claims_back_off_exponentially_despite_nudges() {
    let (mut it, mut now) = (claiming(PollConfig::default()), 0);
    for pause in [250, 500, 1_000, 1_000, 1_000] {
        assert_eq!(input(&mut it, now, Input::Claimed(None)), ["steal 56"]);
        assert_eq!((nudged(&mut it, now, 0, 0), next_ms(&it)), (vec![], now + pause));
        now += pause;
        assert_eq!(wait(&mut it, now), ["claim 16"]);
    }
    found(&mut it, now, 16);
    input(&mut it, now, Input::Claimed(None));
    assert_eq!(next_ms(&it), now + 250, "a success ends the series");
}

#[test]
fn the_next_claim_is_sent_when_the_next_job_becomes_due() {
    let mut it = drained();
    for (due_in, next) in [(None, 1_041), (Some(5_000), 1_041), (Some(300), 301)] {
        assert_eq!((due_checked(&mut it, 1, due_in, None), next_ms(&it)), (vec![], next));
    }
    assert_eq!(wait(&mut it, 301), ["claim 16"]);
}

#[test]
fn next_due_time_is_cached_until_it_passes() {
    let poll = |it: &mut Dispatcher| {
        let now = next_ms(it);
        assert_eq!(wait(it, now), ["claim 16"]);
        (now, found(it, now, 0).contains(&"look".into()))
    };
    let mut it = drained();
    due_checked(&mut it, 1, Some(3_000), None);
    let polls = [(); 4].map(|()| poll(&mut it));
    assert_eq!(polls, [(1_041, false), (2_082, false), (3_001, true), (4_042, true)]);
    due_checked(&mut it, 4_042, None, None);
    let looks: Vec<_> = (0..20).filter(|_| poll(&mut it).1).collect();
    assert_eq!(looks, (9..20).collect::<Vec<_>>(), "none of these was answered");
}

#[test]
fn nudge_invalidates_the_cached_due_time() {
    let mut it = drained();
    due_checked(&mut it, 1, None, None);
    // Only the first of two due times is remembered.
    assert_eq!([100, 300].map(|later| nudged(&mut it, 2, 0, later).len()), [0, 0]);
    assert_eq!((next_ms(&it), wait(&mut it, 102)), (102, vec!["claim 16".into()]));
    assert_eq!(found(&mut it, 103, 1)[0], "look");
    due_checked(&mut it, 104, Some(198), None);
    assert_eq!((next_ms(&it), wait(&mut it, 302)), (302, vec!["claim 16".into()]));
    // A reply to a request from before the nudge does not cover the nudged job.
    found(&mut it, 303, 0);
    nudged(&mut it, 304, 0, 5_000);
    due_checked(&mut it, 305, None, None);
    wait(&mut it, 1_344);
    assert_eq!(found(&mut it, 1_344, 0)[0], "look");
}

#[test]
fn the_longest_poll_interval_does_not_overflow() {
    let mut it = claiming(PollConfig { poll_interval: Duration::MAX, ..PollConfig::default() });
    found(&mut it, 0, 0);
    due_checked(&mut it, 1, None, None);
    assert!(next_ms(&it) > 1 << 40);
}

#[test]
fn claim_reply_is_ignored_if_no_claim_is_in_flight() {
    let mut it = drained();
    assert_eq!((found(&mut it, 0, 5), it.counters().local_pops), (vec![], 0));
    assert_eq!((input(&mut it, 0, Input::Claimed(None)), next_ms(&it)), (vec![], 1_041));
}

#[test]
fn jobs_claimed_by_an_old_generation_return_to_the_store() {
    let mut it = claiming(PollConfig::default());
    input(&mut it, 1, Input::Generation(Generation(2)));
    answer(&mut it, at_ms(2), [job(1), ClaimedJob { started_in: Some(Generation(1)), ..job(2) }]);
    let [Effect::Release(release), Effect::Claim { request, .. }] = &effects(&mut it)[..] else {
        panic!("expected a release and a claim");
    };
    assert_eq!((&release.owner, release.claims.len()), (&owner("worker-1"), 2));
    assert_eq!((request.owner.generation, request.max), (Generation(2), 16));
}

#[test]
fn new_generation_claims_at_once_despite_an_earlier_failed_claim() {
    let mut it = claiming(PollConfig::default());
    input(&mut it, 1, Input::Claimed(None));
    assert_eq!((input(&mut it, 2, Input::Generation(Generation(1))), next_ms(&it)), (vec![], 251));
    assert_eq!(input(&mut it, 3, Input::Generation(Generation(2))), ["claim 16"]);
}

#[test]
fn node_with_queued_jobs_keeps_claiming_while_it_finds_jobs_of_higher_priority() {
    let mut it = with_queued_jobs();
    assert_eq!(nudged(&mut it, 1, 7, 0), ["claim 1"]);
    nudged(&mut it, 1, 5, 0);
    answer(&mut it, at_ms(2), [claimed(JobSpec { priority: 7, ..spec(99) }, 1)]);
    assert_eq!(requests(&mut it, 2), ["claim 1"], "more of them may wait");
    assert_eq!(found(&mut it, 3, 1), NONE);
    assert_eq!((next_ms(&it), wait(&mut it, 3)), (3, vec!["look".into()]), "a lower one came");
    assert_eq!(next_ms(&it), 3 + 1_041);
}

#[test]
fn node_with_queued_jobs_polls_the_store_for_jobs_of_higher_priority() {
    let mut it = with_queued_jobs();
    assert_eq!((next_ms(&it), wait(&mut it, 1_041)), (1_041, vec!["look".into()]));
    assert_eq!(due_checked(&mut it, 1_042, Some(5_000), Some(0)), NONE);
    assert_eq!(due_checked(&mut it, 1_042, Some(5_000), Some(2)), ["claim 1"]);
    answer(&mut it, at_ms(1_043), []);
    assert_eq!(requests(&mut it, 1_043), ["look"]);
    // The priority of the job that becomes due is not known.
    assert_eq!((due_checked(&mut it, 1_044, Some(100), None), next_ms(&it)), (vec![], 1_144));
    assert_eq!(wait(&mut it, 1_144), ["claim 1"]);
}

#[test]
fn nudged_node_queries_the_next_due_time_only_if_its_claim_finds_no_job() {
    for got in [0, 1] {
        let mut it = drained();
        due_checked(&mut it, 1, None, None);
        nudged(&mut it, 2, 0, 0);
        assert_eq!(found(&mut it, 3, got).contains(&"look".into()), got == 0);
    }
}

#[test]
fn store_notice_that_is_meant_for_a_peer_is_forwarded_as_a_nudge() {
    let mut it = drained();
    let notice = |to| Input::Notice(Notice::For(node(to), Nudge::now(2)));
    assert_eq!(input(&mut it, 1, notice("worker-2")), ["nudge worker-2"]);
    assert_eq!(input(&mut it, 1, notice("worker-1")), ["claim 16"]);
}

#[test]
fn signal_comes_with_a_claim_only_on_an_idle_node_and_does_not_delay_its_polls() {
    let size = |it: &mut Dispatcher| it.claim_with_signal(at_ms(5)).map(|it| (it.max, it.start));
    let mut it = drained();
    assert_eq!(size(&mut it), None, "the node has no slot");
    set_pace(&mut it, ExecutorPace { slots: 1, ..ExecutorPace::default() });
    requests(&mut it, 0);
    let poll_ms = next_ms(&it);

    assert_eq!(size(&mut it), Some((1, 1)));
    assert_eq!(size(&mut it), None, "one claim is in flight at a time");
    assert_eq!((found(&mut it, 6, 0), next_ms(&it)), (vec![], poll_ms));

    assert_eq!(size(&mut it), Some((1, 1)));
    found(&mut it, 7, 1);
    assert_eq!(it.counters.local_pops, 1);
    assert_eq!(size(&mut it), None, "the flow has the only slot");
}

#[test]
fn failed_claim_of_a_signal_is_followed_by_an_ordinary_one() {
    let mut it = drained();
    set_pace(&mut it, ExecutorPace { slots: 1, ..ExecutorPace::default() });
    requests(&mut it, 0);
    assert!(it.claim_with_signal(at_ms(5)).is_some());
    input(&mut it, 6, Input::Claimed(None));
    assert_eq!(next_ms(&it), 256);
    assert_eq!(wait(&mut it, 256), ["claim 32 start 32"]);
}
