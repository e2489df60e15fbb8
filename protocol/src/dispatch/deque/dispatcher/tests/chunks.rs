//! Tests when the jobs of a batch handler go to the executor.

use super::*;
use crate::dispatch::deque::chunk_buffer::CHUNK_BUFFERED_MAX;
use crate::dispatch::executor::ChunkRule;
use crate::job::Permit;

/// A dispatcher whose chunks have three jobs and wait for `wait_ms`.
fn batching(slots: usize, wait_ms: u64, sharing: Sharing) -> Dispatcher {
    let rule = ChunkRule { max_jobs: 3, max_wait: Duration::from_millis(wait_ms) };
    let it = build(DequeConfig::default(), handlers(&["digest"]), digest_here(), sharing);
    let mut it = it.with_chunks([(handler("digest"), rule)].into());
    credit(&mut it, at_ms(0), slots);
    it
}

fn tenants(others: TenantOptions) -> Sharing {
    Sharing {
        tenants: TenantOptionsMap { others, ..TenantOptionsMap::default() },
        ..Sharing::default()
    }
}

fn concurrency(jobs: u32) -> Sharing {
    let limits = Limits { concurrency: Some(jobs), rate: None };
    Sharing { handlers: [(handler("digest"), limits)].into(), ..Sharing::default() }
}

fn plain(n: u64, priority: i16) -> ClaimedJob {
    claimed(JobSpec { handler: handler("plain"), priority, ..spec(n) }, 1)
}

/// Adds jobs, and describes the jobs and chunks that have gone to the executor since the last call.
fn feed(it: &mut Dispatcher, ms: u64, jobs: impl IntoIterator<Item = ClaimedJob>) -> String {
    it.handle(
        at_ms(ms),
        Input::PushSorted { jobs: Vec::from_iter(jobs), source: JobSource::Readopted },
    );
    let describe = |input| match input {
        executor::Input::Run(it) => Some(numbers([&it.job.spec.id])[0].to_string()),
        executor::Input::RunChunk(jobs) => {
            Some(format!("{:?}", numbers(jobs.iter().map(|it| &it.job.spec.id))))
        }
        _ => None,
    };
    it.to_executor.drain(..).filter_map(describe).collect::<Vec<_>>().join(" ")
}

/// Reports that a job has left its chunk. For the chunk's last job, `charged_to` is the job that
/// the slot was charged to.
fn leave_chunk(it: &mut Dispatcher, n: u64, charged_to: Option<u64>) {
    let (ran, charged_to) = (Some(Duration::ZERO), charged_to.map(id));
    let left = vec![DepartedJob { job: job(n).into(), is_urgent: false, ran, charged_to }];
    report(
        it,
        at_ms(0),
        ExecutorReport::Credit { more: charged_to.iter().len(), left, pace: it.pace },
    );
}

#[test]
fn neither_an_insert_nor_a_claim_starts_a_job_that_waits_for_a_chunk() {
    let mut it = batching(4, 100, Sharing::default());
    let serial =
        JobSpec { terms: Terms { serial: Some("s".into()), ..Terms::default() }, ..spec(2) };
    let plans = planned(&mut it, 0, &[spec(1), serial.clone()]);
    assert_eq!([plans[0].claim, plans[0].start(), plans[1].start()], [true, false, true]);
    it.handle(at_ms(0), Input::Nudged(Nudge::now(0)));
    let claim = claim_conditions(&mut it);
    assert_eq!(
        [job(1), claimed(serial, 1), plain(3, 0)].map(|it| claim.may_start(&it)),
        [false, true, true]
    );
}

#[test]
fn chunk_uses_no_slot_while_it_fills_and_one_slot_while_it_runs() {
    let queue = Sharing { queues: [(None, 1)].into(), ..Sharing::default() };
    for (slots, sharing) in [(1, Sharing::default()), (4, queue)] {
        let mut it = batching(slots, 100, sharing);
        assert_eq!(feed(&mut it, 0, (1..=4).map(job)), "[1, 2, 3]");
        [3, 1].into_iter().for_each(|n| leave_chunk(&mut it, n, None));
        assert_eq!(feed(&mut it, 0, [plain(5, 0)]), "");
        leave_chunk(&mut it, 2, Some(3));
        assert_eq!(feed(&mut it, 0, []), "5");
        assert_eq!(
            (it.poll_timeout(), it.knows(&id(4)), it.knows(&id(3))),
            (Some(at_ms(100)), true, false)
        );
        assert_eq!(feed(&mut it, 100, [job(6)]), "", "a due chunk waits for its slot");
        assert!(it.poll_timeout() > Some(at_ms(100)));
        leave(&mut it, at_ms(101), (*plain(5, 0).spec).clone());
        assert_eq!(feed(&mut it, 101, []), "[4, 6]");
    }
}

#[test]
fn rate_and_concurrency_limits_count_each_job_of_a_chunk() {
    for sharing in [concurrency(2), tenants(TenantOptions::new().concurrency(2))] {
        let mut it = batching(4, 100, sharing);
        assert_eq!(feed(&mut it, 0, (1..=6).map(job)), "[1, 2]");
        leave_chunk(&mut it, 1, None);
        assert_eq!([99, 100].map(|ms| feed(&mut it, ms, [])), ["", "[3]"]);
    }

    let mut it = batching(4, 100, tenants(TenantOptions::new().rate(4, Duration::from_secs(60))));
    assert_eq!(feed(&mut it, 0, (1..=6).map(job)), "[1, 2, 3]");
    assert_eq!(feed(&mut it, 100, []), "[4]");
}

#[test]
fn chunk_with_a_max_wait_of_zero_still_takes_matching_jobs_from_the_deque() {
    let mut it = batching(9, 0, Sharing::default());
    let once = JobSpec { terms: Terms { at_most_once: true, ..Terms::default() }, ..spec(3) };
    let suspect = ClaimedJob { is_suspect: true, ..job(4) };
    let jobs = [job(1), plain(2, 0), claimed(once, 1), suspect, job(5), job(6), job(7)];
    assert_eq!(feed(&mut it, 0, jobs), "[1, 5, 6] 2 3 4 [7]");
}

#[test]
fn higher_priorities_overtake_a_due_chunk_but_do_not_starve_it() {
    let mut it = batching(9, 100, Sharing::default());
    assert_eq!(feed(&mut it, 0, [job(0)]), "");
    assert_eq!(feed(&mut it, 100, (1..=9).map(|n| plain(n, 1))), "1 2 3 4 5 6 7 [0] 8");
}

#[test]
fn chunk_stops_filling_early_if_one_of_its_jobs_holds_a_permit() {
    for (permit, ms) in [(Permit::Scarce, 250), (Permit::Spare, 1_000), (Permit::None, 9_000)] {
        let mut it = batching(1, 9_000, Sharing::default());
        assert_eq!(feed(&mut it, 0, [job(1), ClaimedJob { permit, ..job(2) }]), "");
        assert_eq!([ms - 1, ms].map(|ms| feed(&mut it, ms, [])), ["", "[1, 2]"]);
    }
}

#[test]
fn job_that_is_claimed_again_stays_in_its_chunk_once_with_the_newest_claim() {
    let mut it = batching(1, 100, concurrency(2));
    for token in [1, 3, 2] {
        assert_eq!(feed(&mut it, 0, [claimed(spec(1), token)]), "");
    }
    assert_eq!((it.exclusions(), it.close()), (vec![], vec![claim(1, 3)]));
}

#[test]
fn jobs_removed_from_a_filling_chunk_no_longer_count_against_limits() {
    let mut it = batching(1, 100, concurrency(3));
    feed(&mut it, 0, [1, 2].map(job));
    it.handle(at_ms(0), Input::LeaseLost);
    assert_eq!(feed(&mut it, 0, [3, 4].map(job)), "");
    effects(&mut it);
    report(
        &mut it,
        at_ms(0),
        ExecutorReport::BlockedKinds([(spec(0).tenant, spec(0).handler)].into()),
    );
    assert_eq!(trace(&mut it), ["release [3, 4]"]);
    report(&mut it, at_ms(0), ExecutorReport::BlockedKinds(BlockedKinds::new()));
    assert_eq!(feed(&mut it, 0, [5, 6, 7].map(job)), "[5, 6, 7]");
}

#[test]
fn oldest_chunk_starts_early_when_the_buffer_is_full() {
    let mut it = batching(2, 100, Sharing::default());
    for n in 1..=CHUNK_BUFFERED_MAX as u64 {
        let started = feed(&mut it, 0, [claimed(of(n, &format!("t{n}")), 1)]);
        assert_eq!(started, if n == CHUNK_BUFFERED_MAX as u64 { "[1]" } else { "" });
    }
}

#[test]
fn chunks_start_early_when_their_tenant_reaches_its_concurrency_limit() {
    let rule = ChunkRule { max_jobs: 3, max_wait: Duration::from_secs(9) };
    let it = batching(4, 0, tenants(TenantOptions::new().concurrency(2)));
    let mut it = it.with_chunks(["digest", "plain"].map(|name| (handler(name), rule)).into());
    assert_eq!(feed(&mut it, 0, [job(1), plain(2, 0), job(3)]), "[1] [2]");
}

#[test]
fn chunk_starts_without_waiting_if_one_of_its_jobs_can_expire() {
    let mut it = batching(1, 9_000, Sharing::default());
    let terms = Terms { expires: Some(Due::After { ms: 500 }), ..Terms::default() };
    assert_eq!(feed(&mut it, 0, [job(1), claimed(JobSpec { terms, ..spec(2) }, 1)]), "[1, 2]");
}

#[test]
fn chunk_releases_jobs_with_permits_after_waiting_too_long_for_a_slot() {
    for (permit, wait_ms, ms) in [(Permit::Scarce, 100, 350), (Permit::Spare, 9_000, 2_000)] {
        let mut it = batching(1, wait_ms, Sharing::default());
        assert_eq!(feed(&mut it, 0, [job(1), ClaimedJob { permit, ..job(2) }]), "");
        assert_eq!(feed(&mut it, 0, [plain(3, 0)]), "3");
        let released_at = (1..=ms).find(|ms| {
            it.handle_timeout(at_ms(*ms));
            effects(&mut it).iter().any(|effect| matches!(effect, Effect::Release(_)))
        });
        assert_eq!((released_at, it.knows(&id(1)), it.knows(&id(2))), (Some(ms), true, false));
    }
}
