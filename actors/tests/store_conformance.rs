//! One suite over every store: the same messages, the same answers.

#![cfg(all(feature = "postgres", feature = "sqlite"))]
#![allow(clippy::unwrap_used, reason = "a test ends at the first surprise")]

mod store_common;

use std::sync::Arc;
use std::time::Duration;

use meshwork_protocol::fair::{AtLimit, TenantOptions, Tenants};
use meshwork_protocol::handlers::HandlersDigest;
use meshwork_protocol::id::{FencingToken, Generation, JobId, Owner};
use meshwork_protocol::job::{
    Claim, ClaimedJob, Disposition, Due, JobSpec, JobState, Overrides, Prerequisite, Recorded,
    RetryPolicy, Terms,
};
use meshwork_protocol::progress::Progress;
use meshwork_protocol::store::limits::{ATTEMPT_ERRORS_MAX, CLAIM_MAX, PROMOTE_MAX, SETTLE_MAX};
use meshwork_protocol::store::rules::{Charges, INTERRUPTED, LeaseEnd};
use meshwork_protocol::store::*;
use meshwork_protocol::trace::TraceContext;

use store_common::*;

macro_rules! conformance {
    ($($test:ident),* $(,)?) => {
        mod memory {
            $(#[actix::test]
            async fn $test() {
                super::$test(super::Subject::memory()).await;
            })*
        }

        mod sqlite {
            $(#[actix::test]
            async fn $test() {
                super::$test(super::Subject::sqlite()).await;
            })*
        }

        mod postgres {
            $(#[actix::test]
            async fn $test() {
                super::$test(super::Subject::postgres().await).await;
            })*
        }
    };
}

conformance! {
    an_insert_sent_again_writes_nothing,
    one_duplicate_does_not_stop_the_others,
    of_a_unique_key_one_job_is_there_until_it_has_ended,
    a_unique_key_is_free_after_every_end,
    each_tenant_has_a_job_of_its_own_of_a_unique_key,
    a_job_is_inserted_claimed_only_when_asked_and_due,
    accepting_needs_no_lease_but_claiming_does,
    the_most_urgent_are_claimed_first_and_of_equals_own_ones,
    a_claim_returns_what_was_inserted,
    a_claim_takes_no_more_than_is_asked_for,
    a_claim_is_started_once,
    a_job_is_inserted_as_started_where_it_is_claimed_and_has_no_terms,
    a_claim_starts_as_many_of_its_first_jobs_as_it_is_asked_to,
    a_finish_needs_the_token_of_the_run,
    a_stale_owner_changes_nothing,
    a_transfer_moves_an_unstarted_claim_under_a_new_token,
    only_the_holder_of_the_right_token_gives_a_claim_away,
    a_late_transfer_after_a_retake_fails,
    a_retake_after_a_transfer_hits_no_row,
    a_thief_without_a_lease_gets_nothing,
    released_jobs_are_anyones_and_keep_their_age,
    a_lease_is_reaped_only_if_it_did_not_move,
    reaping_requeues_and_fences,
    a_third_crash_ends_the_job_that_was_running,
    buffered_jobs_are_never_charged,
    each_registration_has_a_greater_generation,
    of_two_processes_started_at_once_one_is_told_of_the_other,
    a_claim_takes_only_what_its_node_runs,
    a_claim_leaves_out_who_is_at_a_limit,
    a_claim_takes_jobs_of_tenants_by_their_weights,
    a_claim_tells_how_long_its_jobs_were_due,
    a_start_is_taken_back_with_its_attempt,
    a_crash_costs_an_attempt_whatever_was_started,
    a_crash_makes_suspects_and_is_charged_to_one_that_was_started_alone,
    a_job_is_never_begun_more_often_than_it_has_attempts,
    what_runs_at_most_once_is_over_by_whatever_cuts_it_off,
    a_lapse_is_no_crash,
    a_lease_ends_as_it_was_foretold,
    what_is_given_up_counts_no_attempt,
    what_waits_is_told_by_priority,
    what_nobody_runs_is_counted_and_sets_are_on_record,
    registering_reaps_the_older_generation,
    a_generation_that_cannot_be_stored_is_refused,
    leases_are_listed_until_they_end,
    retiring_requeues_without_a_charge,
    hidden_claims_are_listed_and_readopted,
    scheduled_jobs_become_due,
    the_time_of_day_moves_what_is_due_by_it_and_nothing_else,
    a_job_at_a_time_of_day_comes_when_the_clock_shows_it,
    failed_jobs_are_tried_again_at_their_time,
    what_no_handler_has_begun_ends_when_it_is_cancelled,
    what_runs_is_marked_and_its_node_hears_of_it_until_it_has_ended,
    what_was_cancelled_never_waits_again,
    what_no_handler_has_begun_in_time_has_expired_and_never_is,
    a_job_expires_by_its_own_clock_and_not_once_it_has_begun,
    what_has_begun_once_is_run_again_past_its_time_whatever_its_node_does,
    jobs_of_a_serial_key_are_claimed_one_after_another_in_their_order,
    whatever_ends_a_job_lets_the_next_of_its_serial_key_follow,
    a_replayed_job_keeps_to_its_keys,
    progress_is_noted_of_jobs_that_run_by_the_claim,
    a_job_is_due_once_all_that_it_waits_for_has_ended,
    a_clock_that_is_ahead_when_a_prerequisite_ends_holds_no_job_back,
    whatever_ends_a_job_lets_those_follow_that_wait_for_it,
    however_many_wait_for_a_job_all_hear_of_its_end,
    what_depends_on_a_job_that_fails_ends_and_so_does_what_depends_on_that,
    what_has_ended_counts_at_once_and_what_is_unknown_has_failed,
    nobody_waits_for_another_life_of_a_job,
    what_others_have_waited_for_is_kept_and_read_in_its_order,
    no_job_of_a_paused_queue_is_claimed_or_started,
    jobs_that_became_due_elsewhere_hold_up_no_others,
    jobs_that_name_no_queue_are_in_the_default_one,
    what_is_of_a_handler_is_of_all_its_queues,
    lookups_tell_the_outcome,
    what_is_unknown_is_left_out,
    a_closed_store_has_answered_what_was_sent_before,
    jobs_are_listed_newest_first_in_pages,
    a_list_has_what_its_filter_says,
    a_summary_tells_how_a_job_stands,
    a_job_is_read_whole_with_the_errors_of_its_last_attempts,
    the_dead_are_replayed_from_the_beginning,
    old_jobs_are_pruned_in_steps_by_the_time_of_their_end,
}

async fn an_insert_sent_again_writes_nothing(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    let jobs = vec![claimed(1, &a), unclaimed(spec(2), "a")];
    assert_eq!(
        insert(&t.store, &a, jobs.clone()).await,
        [Inserted::Claimed(FencingToken(1)), Inserted::Unclaimed]
    );
    assert_eq!(insert(&t.store, &a, jobs).await, [Inserted::Duplicate, Inserted::Duplicate]);
    assert_eq!(ask(&t.store, CountJobs).await.unwrap().total(), 2);
    assert_eq!(start(&t.store, &a, vec![claim(1, 1)]).await, [true], "the first claim stands");
}

async fn one_duplicate_does_not_stop_the_others(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    insert(&t.store, &a, vec![unclaimed(spec(2), "a")]).await;
    let mut other = spec(2);
    other.arguments = "\"another\"".into();
    let jobs = vec![
        unclaimed(spec(1), "a"),
        unclaimed(other, "a"),
        unclaimed(spec(3), "a"),
        unclaimed(spec(3), "a"),
    ];
    assert_eq!(
        insert(&t.store, &a, jobs).await,
        [Inserted::Unclaimed, Inserted::Duplicate, Inserted::Unclaimed, Inserted::Duplicate]
    );
    let claimed = claim_due(&t.store, &a, 10).await;
    assert_eq!(brief(&claimed), [(id(2), 1, 1), (id(1), 1, 1), (id(3), 1, 1)]);
    assert_eq!(claimed[0].spec.arguments, spec(2).arguments, "the first one is kept");
}

fn unique(n: u64, key: &str) -> JobSpec {
    JobSpec { terms: Terms { unique: Some(key.into()), ..Terms::default() }, ..spec(n) }
}

async fn of_a_unique_key_one_job_is_there_until_it_has_ended(t: Subject) {
    let [a, b] = register(&t.store, ["a", "b"]).await;
    let elsewhere = JobSpec { handler: handler("archive"), ..unique(4, "k") };
    let jobs = vec![
        unclaimed(unique(1, "k"), "a"),
        NewJob { claim: true, ..unclaimed(unique(2, "k"), "a") },
        unclaimed(unique(3, "other"), "a"),
        unclaimed(elsewhere, "a"),
        unclaimed(spec(5), "a"),
        unclaimed(unique(1, "k"), "a"),
    ];
    assert_eq!(
        insert(&t.store, &a, jobs).await,
        [
            Inserted::Unclaimed,
            Inserted::Another(id(1)),
            Inserted::Unclaimed,
            Inserted::Unclaimed,
            Inserted::Unclaimed,
            Inserted::Duplicate
        ]
    );
    assert_eq!(ask(&t.store, Lookup { jobs: vec![id(2)] }).await, Ok(vec![]), "it is not there");
    let again = || insert(&t.store, &b, vec![unclaimed(unique(6, "k"), "b")]);
    let another = [Inserted::Another(id(1))];
    assert_eq!(claim_due(&t.store, &a, 1).await[0].spec.terms.unique.as_deref(), Some("k"));
    assert_eq!(again().await, another, "claimed");
    start(&t.store, &a, vec![claim(1, 1)]).await;
    assert_eq!(again().await, another, "running");
    let disposition = Disposition::RetryAfter { delay: Duration::ZERO, error: "io".into() };
    finish(&t.store, vec![Ended { claim: claim(1, 1), disposition }]).await;
    assert_eq!(again().await, another, "to be tried again");
    claim_due(&t.store, &a, 1).await;
    start(&t.store, &a, vec![claim(1, 2)]).await;
    ask(&t.store, Reap { owner: a, renewals: 0, ended: true }).await.unwrap().unwrap();
    assert_eq!(again().await, another, "requeued");
    ask(&t.store, Cancel { jobs: vec![id(1)] }).await.unwrap();
    assert_eq!(again().await, [Inserted::Unclaimed]);
    let old = insert(&t.store, &b, vec![unclaimed(unique(1, "k"), "b")]).await;
    assert_eq!(old, [Inserted::Duplicate], "its id has an outcome, and another has the key");
}

async fn a_unique_key_is_free_after_every_end(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    let ends = [
        Disposition::Succeeded("1".into()),
        Disposition::Dead("no".into()),
        Disposition::Interrupted("cut off".into()),
    ];
    for (n, disposition) in (0..).zip(ends) {
        let job = NewJob { claim: true, ..unclaimed(unique(n, "k"), "a") };
        assert_eq!(insert(&t.store, &a, vec![job]).await, [Inserted::Claimed(FencingToken(1))]);
        start(&t.store, &a, vec![claim(n, 1)]).await;
        finish(&t.store, vec![Ended { claim: claim(n, 1), disposition }]).await;
    }
}

async fn each_tenant_has_a_job_of_its_own_of_a_unique_key(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    let of = |n, tenant: &str| {
        unclaimed(JobSpec { tenant: tenant.parse().unwrap(), ..unique(n, "k") }, "a")
    };
    let jobs = vec![of(1, "x"), of(2, "y"), of(3, "x"), of(4, "y")];
    assert_eq!(
        insert(&t.store, &a, jobs).await,
        [
            Inserted::Unclaimed,
            Inserted::Unclaimed,
            Inserted::Another(id(1)),
            Inserted::Another(id(2))
        ]
    );
    cancel(&t, [1, 2]).await;
    assert_eq!(insert(&t.store, &a, vec![of(5, "y")]).await, [Inserted::Unclaimed]);
    let replay = Replay { jobs: vec![id(1), id(2)] };
    assert_eq!(ask(&t.store, replay).await, Ok(vec![id(1)]), "only its own tenant has taken a key");
}

async fn a_job_is_inserted_claimed_only_when_asked_and_due(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    let mut later = claimed(2, &a);
    later.spec = JobSpec { due: Due::At { unix_ms: START_MS + 1 }, ..spec(2) }.into();
    let mut now = claimed(3, &a);
    now.spec = JobSpec { due: Due::At { unix_ms: START_MS }, ..spec(3) }.into();
    assert_eq!(
        insert(&t.store, &a, vec![claimed(1, &a), later, now, unclaimed(spec(4), "a")]).await,
        [
            Inserted::Claimed(FencingToken(1)),
            Inserted::Unclaimed,
            Inserted::Claimed(FencingToken(1)),
            Inserted::Unclaimed
        ]
    );
    assert_eq!(state(&t.store, 1).await, JobState::Claimed);
    assert_eq!(state(&t.store, 2).await, JobState::Scheduled);
    assert_eq!(state(&t.store, 3).await, JobState::Claimed);
    assert_eq!(state(&t.store, 4).await, JobState::Queued);
}

async fn accepting_needs_no_lease_but_claiming_does(t: Subject) {
    let stranger = owner("a", 1);
    assert_eq!(
        insert(&t.store, &stranger, vec![unclaimed(spec(1), "a")]).await,
        [Inserted::Unclaimed]
    );
    let jobs = vec![unclaimed(spec(2), "a"), claimed(3, &stranger)];
    assert_eq!(
        ask(&t.store, Insert { owner: stranger.clone(), jobs }).await,
        Err(StoreError::LeaseLost(stranger.clone()))
    );
    assert_eq!(ask(&t.store, CountJobs).await.unwrap().total(), 1, "all or none");
    let claim = ClaimDue { owner: stranger.clone(), max: 1, start: 0, except: Arc::default() };
    assert_eq!(ask(&t.store, claim).await, Err(StoreError::LeaseLost(stranger)));
}

async fn the_most_urgent_are_claimed_first_and_of_equals_own_ones(t: Subject) {
    let [a, b] = register(&t.store, ["a", "b"]).await;
    let job = |n, priority, affinity| {
        let spec = JobSpec { priority, ..spec(n) };
        unclaimed(spec, affinity)
    };
    insert(&t.store, &a, vec![job(1, 0, "b"), job(2, 0, "a")]).await;
    t.clock.advance(Duration::from_millis(5));
    let jobs = vec![
        job(3, 7, "b"),
        job(4, 7, "a"),
        job(5, 0, "a"),
        job(6, -3, "a"),
        job(7, 0, "nobody"),
        job(8, i16::MAX, "b"),
        job(9, i16::MIN, "a"),
    ];
    insert(&t.store, &b, jobs).await;
    let first = claim_due(&t.store, &a, 6).await;
    assert_eq!(
        brief(&first),
        [8, 4, 3, 2, 5, 1].map(|n| (id(n), 1, 1)),
        "by priority; within one own ones by age, then others"
    );
    let rest = claim_due(&t.store, &a, 100).await;
    assert_eq!(brief(&rest), [7, 6, 9].map(|n| (id(n), 1, 1)));
    assert_eq!(claim_due(&t.store, &b, 100).await, []);
}

const PARENT: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";

async fn a_claim_returns_what_was_inserted(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    let full = JobSpec {
        arguments: "{\"text\":\"ü\u{1}\\u0000 🦀\"}".into(),
        key: Some("tenant/42".into()),
        tenant: "acme".parse().unwrap(),
        priority: -7,
        due: Due::At { unix_ms: 1 },
        max_attempts: u32::MAX,
        pinned: true,
        origin: node("elsewhere"),
        enqueued_ms: START_MS + 3,
        overrides: Overrides {
            retry: Some(RetryPolicy {
                backoff: Duration::from_millis(5),
                backoff_max: Duration::from_secs(7),
            }),
            timeout: Some(Duration::from_millis(1)),
        },
        terms: Terms {
            at_most_once: true,
            unique: Some("user/ü".into()),
            expires: Some(Due::At { unix_ms: START_MS + 4 }),
            serial: Some("".into()),
            trace: TraceContext::new(PARENT, "vendor=a b"),
            after: None,
            queue: Some("ü".parse().unwrap()),
        },
        ..spec(1)
    };
    let patient = Overrides { retry: None, timeout: Some(Duration::from_secs(86_400)) };
    let trace = TraceContext::new(PARENT, "");
    let terms = Terms { expires: Some(Due::After { ms: 9 }), trace, ..Terms::default() };
    let patient = JobSpec { overrides: patient, terms, ..spec(2) };
    let jobs = [full.clone(), patient.clone()].map(|spec| unclaimed(spec, "a"));
    insert(&t.store, &a, jobs.into()).await;
    let mut claimed = claim_due(&t.store, &a, 2).await;
    claimed.sort_by_key(|job| job.spec.id);
    assert_eq!((&*claimed[0].spec, &*claimed[1].spec), (&full, &patient));
}

async fn a_claim_takes_no_more_than_is_asked_for(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    insert(&t.store, &a, (0..5).map(|n| unclaimed(spec(n), "b")).collect()).await;
    assert_eq!(claim_due(&t.store, &a, 0).await, []);
    assert_eq!(brief(&claim_due(&t.store, &a, 2).await), [(id(0), 1, 1), (id(1), 1, 1)]);
    assert_eq!(claim_due(&t.store, &a, usize::MAX).await.len(), 3);
}

async fn a_claim_is_started_once(t: Subject) {
    let [a, b] = register(&t.store, ["a", "b"]).await;
    insert(&t.store, &a, (1..=3).map(|n| claimed(n, &a)).collect()).await;
    assert_eq!(start(&t.store, &b, vec![claim(1, 1)]).await, [false], "not the owner");
    assert_eq!(
        start(&t.store, &a, vec![claim(1, 1), claim(2, 2), claim(9, 1), claim(1, 1)]).await,
        [true, false, false, false],
        "each claim by itself: held, wrong token, unknown job, started already"
    );
    assert_eq!(state(&t.store, 1).await, JobState::Running);
    assert_eq!(state(&t.store, 2).await, JobState::Claimed);
}

async fn a_job_is_inserted_as_started_where_it_is_claimed_and_has_no_terms(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    let started = |n| NewJob { start: true, ..claimed(n, &a) };
    let once = Terms { at_most_once: true, ..Terms::default() };
    let later = JobSpec { due: Due::After { ms: 60_000 }, ..spec(4) };
    let jobs = vec![
        started(1),
        NewJob { claim: false, ..started(2) },
        NewJob { spec: JobSpec { terms: once, ..spec(3) }.into(), ..started(3) },
        NewJob { spec: later.into(), ..started(4) },
    ];
    let token = FencingToken(1);
    let (unclaimed, claimed) = (Inserted::Unclaimed, Inserted::Claimed(token));
    let made = insert(&t.store, &a, jobs).await;
    assert_eq!(made, [Inserted::Started(token), unclaimed, claimed, unclaimed]);
    assert_eq!(state(&t.store, 1).await, JobState::Running);
    let again = insert(&t.store, &a, vec![started(1), started(3)]).await;
    assert_eq!(again, [Inserted::Duplicate; 2], "a job that is there is not started by it");
    assert_eq!(state(&t.store, 3).await, JobState::Claimed);
    assert_eq!(start(&t.store, &a, vec![claim(1, 1)]).await, [false], "it has started");
    assert_eq!(finish(&t.store, vec![succeeded(1, 1)]).await, [true]);
    let row = &ask(&t.store, Lookup { jobs: vec![id(1)] }).await.unwrap()[0];
    assert_eq!((row.state, row.attempts), (JobState::Succeeded, 1));
    // What a drain takes back has not counted.
    insert(&t.store, &a, vec![started(5)]).await;
    let unstart = Unstart { owner: a.clone(), claims: vec![claim(5, 1)] };
    assert_eq!(ask(&t.store, unstart).await, Ok(1));
    let again = claim_due(&t.store, &a, 9).await;
    assert_eq!(brief(&again), [(id(2), 1, 1), (id(5), 3, 1)]);
}

async fn a_claim_starts_as_many_of_its_first_jobs_as_it_is_asked_to(t: Subject) {
    let [a, b] = register(&t.store, ["a", "b"]).await;
    let in_a_minute = Some(Due::After { ms: 60_000 });
    let terms = [
        Terms::default(),
        Terms { at_most_once: true, ..Terms::default() },
        Terms { unique: Some("k".into()), ..Terms::default() },
        Terms { serial: Some("k".into()), ..Terms::default() },
        Terms { expires: in_a_minute, ..Terms::default() },
        Terms { expires: Some(at(60_000)), ..Terms::default() },
        Terms { queue: Some("q".parse().unwrap()), ..Terms::default() },
        Terms::default(),
    ];
    let job = |(n, terms)| unclaimed(JobSpec { terms, ..spec(n) }, "a");
    insert(&t.store, &a, (1..).zip(terms).map(job).collect()).await;
    let claim_due = async |start| {
        let due = ClaimDue { owner: a.clone(), max: 9, start, except: Arc::default() };
        ask(&t.store, due).await.unwrap()
    };
    let got = claim_due(7).await;
    let started = got.iter().map(|job| job.started_in.is_some()).collect::<Vec<_>>();
    assert_eq!(started, [true, false, false, false, false, false, true, false]);
    assert_eq!(got[0].started_in, Some(a.generation));
    assert!(brief(&got).into_iter().eq((1..=8).map(|n| (id(n), 1, 1))), "no other attempt");
    let states = ask(&t.store, Lookup { jobs: vec![id(1), id(8)] }).await.unwrap();
    let states: Vec<_> = states.iter().map(|row| (row.state, row.attempts)).collect();
    assert_eq!(states, [(JobState::Running, 1), (JobState::Claimed, 0)]);
    assert_eq!(start(&t.store, &a, vec![claim(1, 1), claim(8, 1)]).await, [false, true]);
    let ended = [1, 7, 8].map(|n| succeeded(n, 1));
    assert_eq!(finish(&t.store, ended.into()).await, [true; 3]);
    // One of two has taken its node down: they are begun alone.
    let more = [9, 10].map(|n| NewJob { start: true, ..claimed(n, &a) });
    insert(&t.store, &a, more.into()).await;
    ask(&t.store, Reap { owner: a, renewals: 0, ended: true }).await.unwrap();
    let due = ClaimDue { owner: b, max: 20, start: 20, except: Arc::default() };
    let got = ask(&t.store, due).await.unwrap();
    let started: Vec<_> = got.iter().filter(|job| job.started_in.is_some()).collect();
    assert_eq!((got.iter().filter(|job| job.is_suspect).count(), started.len()), (2, 0));
}

async fn a_finish_needs_the_token_of_the_run(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    insert(&t.store, &a, vec![claimed(1, &a), claimed(2, &a)]).await;
    assert_eq!(finish(&t.store, vec![succeeded(1, 1)]).await, [false], "it was never started");
    start(&t.store, &a, vec![claim(1, 1), claim(2, 1)]).await;
    assert_eq!(
        finish(&t.store, vec![succeeded(1, 2), succeeded(1, 1), succeeded(1, 1), succeeded(2, 1)])
            .await,
        [false, true, false, true]
    );
    let row = &ask(&t.store, Lookup { jobs: vec![id(1)] }).await.unwrap()[0];
    assert_eq!(row.recorded, Some(Recorded::Succeeded("1".into())));
}

/// The write of an owner that was thought dead must not win over the one that took its place.
async fn a_stale_owner_changes_nothing(t: Subject) {
    let [a, b] = register(&t.store, ["a", "b"]).await;
    insert(&t.store, &a, vec![claimed(1, &a)]).await;
    start(&t.store, &a, vec![claim(1, 1)]).await;
    ask(&t.store, Reap { owner: a.clone(), renewals: 0, ended: true }).await.unwrap().unwrap();
    let again = claim_due(&t.store, &b, 1).await;
    assert_eq!(brief(&again), [(id(1), 3, 2)], "requeued: 2, claimed: 3; one attempt is spent");
    start(&t.store, &b, vec![claim(1, 3)]).await;

    let dead = Ended { claim: claim(1, 1), disposition: Disposition::Dead("late".into()) };
    let delay = Duration::ZERO;
    let retried = Ended {
        claim: claim(1, 1),
        disposition: Disposition::RetryAfter { delay, error: "late".into() },
    };
    assert_eq!(
        finish(&t.store, vec![succeeded(1, 1), dead, retried, succeeded(1, 2)]).await,
        [false; 4]
    );
    assert_eq!(ask(&t.store, Release { owner: a.clone(), claims: vec![claim(1, 3)] }).await, Ok(0));
    assert_eq!(state(&t.store, 1).await, JobState::Running);
    assert_eq!(finish(&t.store, vec![succeeded(1, 3)]).await, [true]);
}

fn transfer(from: &Owner, to: &Owner, claims: Vec<Claim>) -> Transfer {
    Transfer { from: from.clone(), to: to.clone(), claims, fetch: vec![] }
}

async fn a_transfer_moves_an_unstarted_claim_under_a_new_token(t: Subject) {
    let [a, b] = register(&t.store, ["a", "b"]).await;
    insert(&t.store, &a, (1..=3).map(|n| claimed(n, &a)).collect()).await;
    start(&t.store, &a, vec![claim(2, 1)]).await;
    let fetch = vec![id(3), id(2)];
    let claims = vec![claim(3, 1), claim(2, 1), claim(1, 1)];
    let moved = ask(&t.store, Transfer { fetch, ..transfer(&a, &b, claims) }).await.unwrap();
    assert_eq!(moved.len(), 2, "a running job stays");
    assert_eq!((moved[0].claim, moved[1].claim), (claim(3, 2), claim(1, 2)));
    let whole = moved[0].job.as_ref().unwrap();
    assert_eq!((&*whole.spec, whole.token.0, whole.attempt), (&spec(3), 2, 1));
    assert_eq!(moved[1].job, None, "not asked for");
    assert_eq!(start(&t.store, &a, vec![claim(1, 1), claim(1, 2)]).await, [false, false]);
    assert_eq!(start(&t.store, &b, vec![claim(1, 1), claim(1, 2)]).await, [false, true]);
}

async fn only_the_holder_of_the_right_token_gives_a_claim_away(t: Subject) {
    let [a, b, c] = register(&t.store, ["a", "b", "c"]).await;
    insert(&t.store, &a, vec![claimed(1, &a), unclaimed(spec(2), "a")]).await;
    for (from, claims) in [
        (&c, vec![claim(1, 1)]),
        (&owner("a", 2), vec![claim(1, 1)]),
        (&owner("nobody", 1), vec![claim(1, 1)]),
        (&a, vec![claim(1, 0), claim(1, 2), claim(1, u64::MAX), claim(2, 0), claim(7, 1)]),
    ] {
        assert_eq!(ask(&t.store, transfer(from, &b, claims)).await, Ok(vec![]));
    }
    assert_eq!(start(&t.store, &a, vec![claim(1, 1)]).await, [true], "nothing was changed");
}

async fn a_late_transfer_after_a_retake_fails(t: Subject) {
    let [a, b] = register(&t.store, ["a", "b"]).await;
    insert(&t.store, &a, vec![claimed(1, &a)]).await;
    let retake = Retake { owner: a.clone(), claims: vec![claim(1, 1), claim(5, 1)] };
    assert_eq!(ask(&t.store, retake.clone()).await, Ok(vec![claim(1, 2)]));
    assert_eq!(ask(&t.store, transfer(&a, &b, vec![claim(1, 1)])).await, Ok(vec![]));
    assert_eq!(ask(&t.store, retake).await, Ok(vec![]), "nor does a second retake");
    assert_eq!(start(&t.store, &a, vec![claim(1, 1), claim(1, 2)]).await, [false, true]);
}

async fn a_retake_after_a_transfer_hits_no_row(t: Subject) {
    let [a, b] = register(&t.store, ["a", "b"]).await;
    insert(&t.store, &a, vec![claimed(1, &a)]).await;
    let moved = ask(&t.store, transfer(&a, &b, vec![claim(1, 1)])).await.unwrap();
    assert_eq!(moved[0].claim, claim(1, 2));
    let retake = Retake { owner: a.clone(), claims: vec![claim(1, 1)] };
    assert_eq!(ask(&t.store, retake).await, Ok(vec![]));
    assert_eq!(
        ask(&t.store, transfer(&a, &b, vec![claim(1, 1)])).await,
        Ok(vec![]),
        "a transfer sent again moves nothing: the thief reads back what it holds"
    );
    assert_eq!(ask(&t.store, ClaimsOf { owner: b }).await, Ok(vec![claim(1, 2)]));
}

async fn a_thief_without_a_lease_gets_nothing(t: Subject) {
    let [a, b] = register(&t.store, ["a", "b"]).await;
    insert(&t.store, &a, vec![claimed(1, &a)]).await;
    ask(&t.store, Reap { owner: b.clone(), renewals: 0, ended: true }).await.unwrap().unwrap();
    assert_eq!(
        ask(&t.store, transfer(&a, &b, vec![claim(1, 1)])).await,
        Err(StoreError::LeaseLost(b))
    );
    assert_eq!(start(&t.store, &a, vec![claim(1, 1)]).await, [true]);
}

async fn released_jobs_are_anyones_and_keep_their_age(t: Subject) {
    let [a, b] = register(&t.store, ["a", "b"]).await;
    insert(&t.store, &a, (1..=3).map(|n| claimed(n, &a)).collect()).await;
    start(&t.store, &a, vec![claim(3, 1)]).await;
    t.clock.advance(Duration::from_secs(1));
    insert(&t.store, &a, vec![unclaimed(spec(4), "c")]).await;
    let release = |owner: &Owner, claims| Release { owner: owner.clone(), claims };
    assert_eq!(ask(&t.store, release(&b, vec![claim(1, 1)])).await, Ok(0), "not its own");
    let claims = vec![claim(2, 1), claim(1, 1), claim(3, 1), claim(1, 1)];
    assert_eq!(ask(&t.store, release(&a, claims)).await, Ok(2), "a running job stays");
    assert_eq!(
        brief(&claim_due(&t.store, &b, 10).await),
        [(id(1), 3, 1), (id(2), 3, 1), (id(4), 1, 1)],
        "older than what came since"
    );
}

async fn a_lease_is_reaped_only_if_it_did_not_move(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    insert(&t.store, &a, vec![claimed(1, &a)]).await;
    ask(&t.store, Renew { owner: a.clone() }).await.unwrap();
    let reap = |owner: &Owner, renewals| Reap { owner: owner.clone(), renewals, ended: true };
    assert_eq!(ask(&t.store, reap(&a, 0)).await, Ok(None), "it renewed since");
    assert_eq!(ask(&t.store, reap(&owner("a", 2), 1)).await, Ok(None), "another generation");
    assert_eq!(ask(&t.store, reap(&owner("b", 1), 0)).await, Ok(None), "unknown");
    assert_eq!(start(&t.store, &a, vec![]).await, [false; 0], "it lives");
    let reaped = Reaped { buffered: vec![id(1)], interrupted: vec![], dead: vec![] };
    assert_eq!(ask(&t.store, reap(&a, 1)).await, Ok(Some(reaped)));
    assert_eq!(ask(&t.store, reap(&a, 1)).await, Ok(None), "once");
}

async fn reaping_requeues_and_fences(t: Subject) {
    let [a, b] = register(&t.store, ["a", "b"]).await;
    insert(&t.store, &a, (1..=4).map(|n| claimed(n, &a)).collect()).await;
    insert(&t.store, &b, vec![claimed(5, &b)]).await;
    start(&t.store, &a, vec![claim(2, 1), claim(3, 1), claim(4, 1)]).await;
    finish(&t.store, vec![succeeded(4, 1)]).await;
    assert_eq!(
        ask(&t.store, Reap { owner: a.clone(), renewals: 0, ended: true }).await,
        Ok(Some(Reaped { buffered: vec![id(1)], interrupted: vec![id(2), id(3)], dead: vec![] }))
    );

    let lost = || StoreError::LeaseLost(a.clone());
    let claims = vec![claim(1, 1)];
    let due = ClaimDue { owner: a.clone(), max: 1, start: 0, except: Arc::default() };
    assert_eq!(ask(&t.store, due).await, Err(lost()));
    let one = Start { owner: a.clone(), claims: claims.clone() };
    assert_eq!(ask(&t.store, one).await, Err(lost()));
    assert_eq!(ask(&t.store, transfer(&b, &a, vec![claim(5, 1)])).await, Err(lost()));
    let retake = Retake { owner: a.clone(), claims: claims.clone() };
    assert_eq!(ask(&t.store, retake).await, Err(lost()));
    let readopt = Readopt { owner: a.clone(), claims: claims.clone() };
    assert_eq!(ask(&t.store, readopt).await, Err(lost()));
    assert_eq!(ask(&t.store, Renew { owner: a.clone() }).await, Err(lost()));
    let insert = Insert { owner: a.clone(), jobs: vec![claimed(6, &a)] };
    assert_eq!(ask(&t.store, insert).await, Err(lost()));
    assert_eq!(ask(&t.store, transfer(&a, &b, claims)).await, Ok(vec![]));
    assert_eq!(finish(&t.store, vec![succeeded(2, 1)]).await, [false]);

    assert_eq!(
        brief(&claim_due(&t.store, &b, 10).await),
        [(id(1), 3, 1), (id(2), 3, 2), (id(3), 3, 2)],
        "only what ran has an attempt spent"
    );
    let rows = ask(&t.store, Lookup { jobs: vec![id(1), id(2), id(4)] }).await.unwrap();
    assert_eq!(rows[0].last_error, None);
    assert_eq!(rows[1].last_error.as_deref(), Some("interrupted by the crash of its node"));
    assert_eq!(rows[2].recorded, Some(Recorded::Succeeded("4".into())));
}

async fn a_third_crash_ends_the_job_that_was_running(t: Subject) {
    let [mut a] = register(&t.store, ["a"]).await;
    let mut job = claimed(1, &a);
    job.spec = JobSpec { max_attempts: 4, ..spec(1) }.into();
    insert(&t.store, &a, vec![job]).await;
    let mut token = 1;
    for crash in 1..=2 {
        assert_eq!(start(&t.store, &a, vec![claim(1, token)]).await, [true]);
        let at_least = Generation(0);
        let register = Register {
            node: a.node.clone(),
            at_least,
            gossip: None,
            over: None,
            ended: true,
            process: None,
            slots: 2,
            handlers: handlers(),
        };
        let registered = ask(&t.store, register).await.unwrap();
        assert_eq!((registered.requeued, registered.dead), (vec![id(1)], vec![]));
        a.generation = registered.generation;
        token += 2;
        assert_eq!(brief(&claim_due(&t.store, &a, 1).await), [(id(1), token, crash + 1)]);
    }
    start(&t.store, &a, vec![claim(1, token)]).await;
    assert_eq!(
        ask(&t.store, Reap { owner: a.clone(), renewals: 0, ended: true }).await,
        Ok(Some(Reaped { buffered: vec![], interrupted: vec![], dead: vec![id(1)] }))
    );
    let row = &ask(&t.store, Lookup { jobs: vec![id(1)] }).await.unwrap()[0];
    assert_eq!(
        (row.state, row.recorded.clone()),
        (
            JobState::Dead,
            Some(Recorded::Interrupted {
                error: "interrupted by the crash of its node 3 times".into(),
                attempts: 3
            })
        )
    );
}

async fn buffered_jobs_are_never_charged(t: Subject) {
    let [mut a] = register(&t.store, ["a"]).await;
    insert(&t.store, &a, vec![claimed(1, &a)]).await;
    for _ in 0..5 {
        let at_least = Generation(0);
        let register = Register {
            node: a.node.clone(),
            at_least,
            gossip: None,
            over: None,
            ended: true,
            process: None,
            slots: 2,
            handlers: handlers(),
        };
        let registered = ask(&t.store, register).await.unwrap();
        assert_eq!(registered.requeued, [id(1)]);
        a.generation = registered.generation;
        assert_eq!(claim_due(&t.store, &a, 1).await[0].attempt, 1);
    }
}

async fn each_registration_has_a_greater_generation(t: Subject) {
    let register = |at_least| Register {
        node: node("a"),
        at_least: Generation(at_least),
        gossip: Some("[::1]:7946".parse().unwrap()),
        over: None,
        ended: true,
        process: None,
        slots: 2,
        handlers: handlers(),
    };
    for (at_least, generation) in [(0, 1), (0, 2), (2, 3), (90, 90), (90, 91), (5, 92)] {
        let registered = ask(&t.store, register(at_least)).await.unwrap();
        let expected =
            Registered { generation: Generation(generation), requeued: vec![], dead: vec![] };
        assert_eq!(registered, expected);
    }
    let lease = LeaseRow {
        owner: owner("a", 92),
        renewals: 0,
        reaped: false,
        gossip: Some("[::1]:7946".parse().unwrap()),
        process: None,
    };
    assert_eq!(ask(&t.store, LeaseOf { node: node("a") }).await, Ok(Some(lease)));
}

async fn registering_reaps_the_older_generation(t: Subject) {
    let [a1] = register(&t.store, ["a"]).await;
    insert(&t.store, &a1, vec![claimed(1, &a1), claimed(2, &a1)]).await;
    start(&t.store, &a1, vec![claim(2, 1)]).await;
    ask(&t.store, Renew { owner: a1.clone() }).await.unwrap();
    let register = Register {
        node: node("a"),
        at_least: Generation(0),
        gossip: None,
        over: None,
        ended: true,
        process: None,
        slots: 2,
        handlers: handlers(),
    };
    assert_eq!(
        ask(&t.store, register).await,
        Ok(Registered { generation: Generation(2), requeued: vec![id(1), id(2)], dead: vec![] })
    );
    assert_eq!(
        ask(&t.store, Renew { owner: a1.clone() }).await,
        Err(StoreError::LeaseLost(a1.clone()))
    );
    let claims = vec![claim(1, 1)];
    assert_eq!(
        ask(&t.store, Start { owner: a1.clone(), claims }).await,
        Err(StoreError::LeaseLost(a1.clone()))
    );
    let a2 = owner("a", 2);
    let claimed = claim_due(&t.store, &a2, 9).await;
    assert_eq!(brief(&claimed), [(id(1), 3, 1), (id(2), 3, 2)]);
    let claims = vec![claim(1, 3)];
    assert_eq!(
        ask(&t.store, Release { owner: a1.clone(), claims }).await,
        Ok(0),
        "an older generation of the same name holds nothing, whatever token it names"
    );
    assert_eq!(ask(&t.store, ClaimsOf { owner: a1 }).await, Ok(vec![]));
}

async fn a_generation_that_cannot_be_stored_is_refused(t: Subject) {
    let register = |at_least| Register {
        node: node("a"),
        at_least,
        gossip: None,
        over: None,
        ended: true,
        process: None,
        slots: 2,
        handlers: handlers(),
    };
    let refused = ask(&t.store, register(Generation(u64::MAX))).await;
    assert!(matches!(refused, Err(StoreError::Unusable(_))), "{refused:?}");
    assert_eq!(ask(&t.store, LeaseOf { node: node("a") }).await, Ok(None));
    assert_eq!(ask(&t.store, register(Generation(0))).await.unwrap().generation, Generation(1));
}

async fn leases_are_listed_until_they_end(t: Subject) {
    let [b, a, c] = register(&t.store, ["b", "a", "c"]).await;
    insert(&t.store, &a, vec![unclaimed(spec(1), "only-named")]).await;
    ask(&t.store, Renew { owner: b.clone() }).await.unwrap();
    ask(&t.store, Renew { owner: b.clone() }).await.unwrap();
    ask(&t.store, Retire { owner: c.clone() }).await.unwrap();
    let row = |owner: &Owner, renewals, reaped| LeaseRow {
        owner: owner.clone(),
        renewals,
        reaped,
        gossip: None,
        process: None,
    };
    assert_eq!(ask(&t.store, Leases).await, Ok(vec![row(&a, 0, false), row(&b, 2, false)]));
    assert_eq!(ask(&t.store, LeaseOf { node: c.node.clone() }).await, Ok(Some(row(&c, 0, true))));
    assert_eq!(ask(&t.store, LeaseOf { node: node("only-named") }).await, Ok(None));
    assert_eq!(ask(&t.store, LeaseOf { node: node("unknown") }).await, Ok(None));
}

async fn retiring_requeues_without_a_charge(t: Subject) {
    let [a, b] = register(&t.store, ["a", "b"]).await;
    insert(&t.store, &a, vec![claimed(1, &a), claimed(2, &a)]).await;
    start(&t.store, &a, vec![claim(2, 1)]).await;
    assert_eq!(ask(&t.store, Retire { owner: a.clone() }).await, Ok(2));
    assert_eq!(ask(&t.store, Retire { owner: a.clone() }).await, Ok(0), "once");
    assert_eq!(
        ask(&t.store, Renew { owner: a.clone() }).await,
        Err(StoreError::LeaseLost(a.clone()))
    );
    assert_eq!(ask(&t.store, Reap { owner: a, renewals: 0, ended: true }).await, Ok(None));
    assert_eq!(brief(&claim_due(&t.store, &b, 9).await), [(id(1), 3, 1), (id(2), 3, 1)]);
    let row = &ask(&t.store, Lookup { jobs: vec![id(2)] }).await.unwrap()[0];
    assert_eq!(row.last_error, None);
}

async fn hidden_claims_are_listed_and_readopted(t: Subject) {
    let [a, b] = register(&t.store, ["a", "b"]).await;
    insert(&t.store, &a, (1..=3).map(|n| claimed(n, &a)).collect()).await;
    insert(&t.store, &b, vec![claimed(4, &b)]).await;
    start(&t.store, &a, vec![claim(3, 1)]).await;
    let listed = ask(&t.store, ClaimsOf { owner: a.clone() }).await.unwrap();
    assert_eq!(listed, [claim(1, 1), claim(2, 1)], "not those that run");
    ask(&t.store, transfer(&a, &b, vec![claim(1, 1)])).await.unwrap();
    let adopted = ask(&t.store, Readopt { owner: a.clone(), claims: listed }).await.unwrap();
    assert_eq!(brief(&adopted), [(id(2), 2, 1)], "one has moved since");
    assert_eq!(*adopted[0].spec, spec(2));
    assert_eq!(start(&t.store, &a, vec![claim(2, 1), claim(2, 2)]).await, [false, true]);
}

/// How long it is until the next job of "a" is due.
async fn due_in(t: &Subject) -> Option<Duration> {
    due_in_of(t, "a").await
}

async fn due_in_of(t: &Subject, name: &str) -> Option<Duration> {
    ask(&t.store, NextDue { node: node(name) }).await.unwrap().due_in
}

async fn scheduled_jobs_become_due(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    assert_eq!(due_in(&t).await, None);
    let due_at = |n, ms| unclaimed(JobSpec { due: at(ms), ..spec(n) }, "a");
    let never = unclaimed(JobSpec { due: Due::At { unix_ms: u64::MAX }, ..spec(4) }, "a");
    insert(&t.store, &a, vec![due_at(1, 2_000), due_at(2, 1_000), never]).await;
    assert_eq!(due_in(&t).await, Some(Duration::from_secs(1)));
    t.clock.advance(Duration::from_millis(999));
    assert_eq!(claim_due(&t.store, &a, 9).await, []);
    insert(&t.store, &a, vec![unclaimed(spec(3), "a")]).await;
    t.clock.advance(Duration::from_millis(1_501));
    assert_eq!(due_in(&t).await, Some(Duration::ZERO));
    assert_eq!(
        brief(&claim_due(&t.store, &a, 9).await),
        [(id(3), 1, 1), (id(2), 1, 1), (id(1), 1, 1)],
        "by the time they became due"
    );
    assert_eq!(state(&t.store, 4).await, JobState::Scheduled);
}

async fn the_time_of_day_moves_what_is_due_by_it_and_nothing_else(t: Subject) {
    const HOUR_MS: i64 = 3_600_000;
    let [a] = register(&t.store, ["a"]).await;
    let with = |n, due| unclaimed(JobSpec { due, ..spec(n) }, "a");
    let second = Duration::from_secs(1);
    for (step, by_ms) in [(0, -HOUR_MS), (10, HOUR_MS), (20, 9 * HOUR_MS)] {
        // Another that runs, and fails after the step: its delay begins by the new time of day.
        insert(&t.store, &a, vec![claimed(step + 1, &a)]).await;
        start(&t.store, &a, vec![claim(step + 1, 1)]).await;
        let delay = Due::After { ms: 5_000 };
        insert(&t.store, &a, vec![with(step + 2, delay)]).await;
        t.clock.advance(2 * second);
        assert_eq!(due_in(&t).await, Some(3 * second));
        t.clock.set_time_of_day(by_ms);
        let disposition = Disposition::RetryAfter { delay: second, error: "io".into() };
        finish(&t.store, vec![Ended { claim: claim(step + 1, 1), disposition }]).await;
        assert_eq!(due_in(&t).await, Some(second));
        t.clock.advance(second);
        assert_eq!(brief(&claim_due(&t.store, &a, 9).await), [(id(step + 1), 2, 2)]);
        assert_eq!(due_in(&t).await, Some(2 * second));
        // Older ones stay ahead of newer ones, whatever the time of day says of their age.
        insert(&t.store, &a, vec![unclaimed(spec(step + 3), "a")]).await;
        t.clock.set_time_of_day(-7_000);
        insert(&t.store, &a, vec![unclaimed(spec(step + 4), "a")]).await;
        t.clock.advance(2 * second);
        let due = claim_due(&t.store, &a, 9).await;
        let expected = [(id(step + 3), 1, 1), (id(step + 4), 1, 1), (id(step + 2), 1, 1)];
        assert_eq!(brief(&due), expected);
        assert_eq!(due[2].spec.due, delay, "as it was enqueued");
    }
}

async fn a_job_at_a_time_of_day_comes_when_the_clock_shows_it(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    let with = |n, due| unclaimed(JobSpec { due, ..spec(n) }, "a");
    let soon = Due::After { ms: 1_800_000 };
    insert(&t.store, &a, vec![with(1, at(3_600_000)), with(2, at(7_200_000)), with(3, soon)]).await;
    t.clock.set_time_of_day(3_599_000);
    assert_eq!(due_in(&t).await, Some(Duration::from_secs(1)));
    assert_eq!(claim_due(&t.store, &a, 9).await, []);
    t.clock.set_time_of_day(1_000);
    assert_eq!(due_in(&t).await, Some(Duration::ZERO));
    assert_eq!(brief(&claim_due(&t.store, &a, 9).await), [(id(1), 1, 1)]);
    // The machine sleeps for an hour, with its clock set back in the last minute before.
    t.clock.set_time_of_day(-60_000);
    t.clock.advance(Duration::from_secs(3_600));
    assert_eq!(due_in(&t).await, Some(Duration::ZERO));
    assert_eq!(brief(&claim_due(&t.store, &a, 9).await), [(id(3), 1, 1)]);
    assert_eq!(due_in(&t).await, Some(Duration::from_secs(60)));
}

async fn failed_jobs_are_tried_again_at_their_time(t: Subject) {
    let [a, b] = register(&t.store, ["a", "b"]).await;
    insert(&t.store, &a, vec![claimed(1, &a)]).await;
    start(&t.store, &a, vec![claim(1, 1)]).await;
    let disposition = Disposition::RetryAfter {
        delay: Duration::from_micros(10_001),
        error: "no route to host".into(),
    };
    assert_eq!(finish(&t.store, vec![Ended { claim: claim(1, 1), disposition }]).await, [true]);
    assert_eq!(
        ask(&t.store, Lookup { jobs: vec![id(1)] }).await,
        Ok(vec![JobRow {
            id: id(1),
            state: JobState::Failed,
            attempts: 1,
            recorded: None,
            last_error: Some("no route to host".into()),
            progress: None,
        }])
    );
    assert_eq!(due_in(&t).await, Some(Duration::from_millis(11)), "never before its time");
    t.clock.advance(Duration::from_millis(10));
    assert_eq!(claim_due(&t.store, &b, 1).await, []);
    t.clock.advance(Duration::from_millis(1));
    assert_eq!(brief(&claim_due(&t.store, &b, 1).await), [(id(1), 2, 2)]);
    start(&t.store, &b, vec![claim(1, 2)]).await;
    assert_eq!(finish(&t.store, vec![succeeded(1, 1), succeeded(1, 2)]).await, [false, true]);
    let row = &ask(&t.store, Lookup { jobs: vec![id(1)] }).await.unwrap()[0];
    assert_eq!((row.attempts, &row.last_error), (2, &None));
}

async fn what_no_handler_has_begun_ends_when_it_is_cancelled(t: Subject) {
    let [a, b] = register(&t.store, ["a", "b"]).await;
    let later = JobSpec { due: Due::At { unix_ms: START_MS + 1 }, ..spec(1) };
    let jobs = vec![unclaimed(later, "a"), unclaimed(spec(2), "a"), claimed(3, &a), claimed(4, &a)];
    insert(&t.store, &a, jobs).await;
    start(&t.store, &a, vec![claim(4, 1)]).await;
    let disposition = Disposition::RetryAfter { delay: Duration::ZERO, error: "e".into() };
    finish(&t.store, vec![Ended { claim: claim(4, 1), disposition }]).await;
    let ended = [4, 3, 2, 1].map(id).into();
    assert_eq!(cancel(&t, [4, 3, 2, 1, 9, 2]).await, Cancelled { ended, running: vec![] });
    assert_eq!(recorded(&t, [1, 2, 3, 4]).await, [const { Some(Recorded::Cancelled) }; 4]);
    // The claim that is left behind is good for nothing.
    assert_eq!(start(&t.store, &a, vec![claim(3, 1)]).await, [false]);
    assert_eq!(ask(&t.store, transfer(&a, &b, vec![claim(3, 1)])).await, Ok(vec![]));
    let owner = a.clone();
    assert_eq!(ask(&t.store, Release { owner, claims: vec![claim(3, 1)] }).await, Ok(0));
    assert_eq!(ask(&t.store, ClaimsOf { owner: a.clone() }).await, Ok(vec![]));
    assert_eq!(claim_due(&t.store, &a, 9).await, []);
}

async fn cancel<const N: usize>(t: &Subject, jobs: [u64; N]) -> Cancelled {
    ask(&t.store, Cancel { jobs: jobs.map(id).into() }).await.unwrap()
}

async fn what_runs_is_marked_and_its_node_hears_of_it_until_it_has_ended(t: Subject) {
    let [a, b] = register(&t.store, ["a", "b"]).await;
    insert(&t.store, &a, (1..=4).map(|n| claimed(n, &a)).collect()).await;
    insert(&t.store, &b, vec![claimed(5, &b)]).await;
    start(&t.store, &a, vec![claim(1, 1), claim(2, 1), claim(3, 1)]).await;
    start(&t.store, &b, vec![claim(5, 1)]).await;
    let renew = async |owner: &Owner| {
        let mut claims = ask(&t.store, Renew { owner: owner.clone() }).await.unwrap();
        claims.sort_unstable();
        claims
    };
    assert_eq!(renew(&a).await, []);
    let running = |jobs: &[(u64, &str)]| Cancelled {
        ended: vec![],
        running: jobs.iter().map(|(n, name)| (id(*n), node(name))).collect(),
    };
    assert_eq!(cancel(&t, [5, 2, 1]).await, running(&[(5, "b"), (2, "a"), (1, "a")]));
    assert_eq!(cancel(&t, [2]).await, running(&[(2, "a")]), "it still runs");
    assert_eq!(state(&t.store, 2).await, JobState::Running);
    assert_eq!(
        (renew(&a).await, renew(&b).await),
        (vec![claim(1, 1), claim(2, 1)], vec![claim(5, 1)])
    );
    let dropped = Ended { claim: claim(1, 1), disposition: Disposition::Cancelled };
    let stale = Ended { claim: claim(3, 7), ..dropped.clone() };
    assert_eq!(finish(&t.store, vec![stale, dropped, succeeded(2, 1)]).await, [false, true, true]);
    assert_eq!(renew(&a).await, []);
    let result = Some(Recorded::Succeeded("2".into()));
    assert_eq!(recorded(&t, [1, 2]).await, [Some(Recorded::Cancelled), result]);
    assert_eq!(cancel(&t, [1, 2]).await, Cancelled::default());
}

async fn what_was_cancelled_never_waits_again(t: Subject) {
    let [a, b] = register(&t.store, ["a", "b"]).await;
    insert(&t.store, &a, (1..=5).map(|n| claimed(n, &a)).collect()).await;
    insert(&t.store, &b, vec![claimed(6, &b)]).await;
    start(&t.store, &a, (1..=5).map(|n| claim(n, 1)).collect()).await;
    start(&t.store, &b, vec![claim(6, 1)]).await;
    cancel(&t, [1, 2, 3, 4, 6]).await;
    let (delay, error) = (Duration::ZERO, String::new());
    let again = Disposition::RetryAfter { delay, error: error.clone() };
    let ended = [(1, again), (2, Disposition::GivenUp { delay, error })];
    let ended = ended.map(|(n, disposition)| Ended { claim: claim(n, 1), disposition });
    assert_eq!(finish(&t.store, ended.into()).await, [true, true]);
    let unstart = Unstart { owner: a.clone(), claims: vec![claim(3, 1)] };
    assert_eq!(ask(&t.store, unstart).await, Ok(1));
    let reaped = Reap { owner: a, renewals: 0, ended: true };
    let reaped = ask(&t.store, reaped).await.unwrap().unwrap();
    assert_eq!(reaped, Reaped { interrupted: vec![id(5)], ..Reaped::default() });
    assert_eq!(ask(&t.store, Retire { owner: b }).await, Ok(0));
    let [c] = register(&t.store, ["c"]).await;
    assert_eq!(brief(&claim_due(&t.store, &c, 9).await), [(id(5), 3, 2)]);
    assert_eq!(recorded(&t, [1, 2, 3, 4, 6]).await, [const { Some(Recorded::Cancelled) }; 5]);
}

fn expiring(n: u64, expires: Due) -> JobSpec {
    JobSpec { terms: Terms { expires: Some(expires), ..Terms::default() }, ..spec(n) }
}

async fn what_no_handler_has_begun_in_time_has_expired_and_never_is(t: Subject) {
    let [a, b] = register(&t.store, ["a", "b"]).await;
    let in_5_ms = Due::After { ms: 5 };
    let later = JobSpec { due: Due::After { ms: 9 }, ..expiring(1, in_5_ms) };
    let foreign = JobSpec { handler: handler("nobody"), ..expiring(2, in_5_ms) };
    let held = |n| NewJob { claim: true, ..unclaimed(expiring(n, in_5_ms), "a") };
    let jobs = vec![
        unclaimed(later, "a"),
        unclaimed(foreign, "a"),
        unclaimed(expiring(3, in_5_ms), "a"),
        held(4),
        held(5),
        unclaimed(expiring(6, Due::After { ms: 6 }), "b"),
    ];
    insert(&t.store, &a, jobs).await;
    t.clock.advance(Duration::from_millis(4));
    assert_eq!(start(&t.store, &a, vec![claim(4, 1)]).await, [true], "just in time");
    t.clock.advance(Duration::from_millis(1));
    assert_eq!(start(&t.store, &a, vec![claim(5, 1)]).await, [false]);
    assert_eq!(brief(&claim_due(&t.store, &b, 9).await), [(id(6), 1, 1)]);
    let expired = || Some(Recorded::Expired);
    let ended = [expired(), expired(), expired(), None, expired(), None];
    assert_eq!(recorded(&t, [1, 2, 3, 4, 5, 6]).await, ended);
    t.clock.advance(Duration::from_millis(1));
    renew(&t.store, &a).await.unwrap();
    assert_eq!(recorded(&t, [6]).await, [expired()], "a renewal of anybody ends it");
    assert_eq!(state(&t.store, 6).await, JobState::Cancelled);
    assert_eq!(cancel(&t, [6]).await, Cancelled::default());
}

async fn a_job_expires_by_its_own_clock_and_not_once_it_has_begun(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    let at_5_ms = Due::At { unix_ms: START_MS + 5 };
    let held = |n| NewJob { claim: true, ..unclaimed(expiring(n, Due::After { ms: 5 }), "a") };
    let jobs = vec![unclaimed(expiring(1, at_5_ms), "a"), held(2), held(3), held(4)];
    insert(&t.store, &a, jobs).await;
    start(&t.store, &a, vec![claim(2, 1), claim(3, 1)]).await;
    // One has begun, and is tried again; the other never had.
    let disposition = Disposition::RetryAfter { delay: Duration::ZERO, error: "io".into() };
    finish(&t.store, vec![Ended { claim: claim(2, 1), disposition }]).await;
    let unstart = Unstart { owner: a.clone(), claims: vec![claim(3, 1)] };
    assert_eq!(ask(&t.store, unstart).await, Ok(1));
    t.clock.set_time_of_day(5);
    renew(&t.store, &a).await.unwrap();
    assert_eq!(recorded(&t, [1, 2, 3, 4]).await, [Some(Recorded::Expired), None, None, None]);
    t.clock.advance(Duration::from_millis(5));
    assert_eq!(brief(&claim_due(&t.store, &a, 9).await), [(id(2), 2, 2)]);
    let expired = || Some(Recorded::Expired);
    assert_eq!(recorded(&t, [2, 3, 4]).await, [None, expired(), expired()]);
    assert_eq!(start(&t.store, &a, vec![claim(2, 2)]).await, [true]);
}

/// Its next attempt has been claimed, and no handler has begun it, when its time passes.
async fn what_has_begun_once_is_run_again_past_its_time_whatever_its_node_does(t: Subject) {
    let owners = register(&t.store, ["a", "b", "c", "d"]).await;
    for (n, owner) in (1..).zip(&owners) {
        let job = unclaimed(expiring(n, Due::After { ms: 5 }), "a");
        insert(&t.store, owner, vec![NewJob { claim: true, ..job }]).await;
        start(&t.store, owner, vec![claim(n, 1)]).await;
        let again = Disposition::RetryAfter { delay: Duration::ZERO, error: "io".into() };
        finish(&t.store, vec![ended(n, again)]).await;
        assert_eq!(brief(&claim_due(&t.store, owner, 1).await), [(id(n), 2, 2)]);
    }
    t.clock.advance(Duration::from_millis(5));
    let [reaped, retired, _, drained] = owners;
    ask(&t.store, Reap { owner: reaped, renewals: 0, ended: true }).await.unwrap().unwrap();
    assert_eq!(ask(&t.store, Retire { owner: retired }).await, Ok(1));
    let [_, next] = register(&t.store, ["c", "next"]).await;
    assert_eq!(start(&t.store, &drained, vec![claim(4, 2)]).await, [true]);
    let unstart = Unstart { owner: drained, claims: vec![claim(4, 2)] };
    assert_eq!(ask(&t.store, unstart).await, Ok(1));
    let again = claim_due(&t.store, &next, 9).await;
    assert_eq!(brief(&again), [1, 2, 3, 4].map(|n| (id(n), 4, 2)));
}

fn serial(n: u64, key: &str) -> JobSpec {
    JobSpec { terms: Terms { serial: Some(key.into()), ..Terms::default() }, ..spec(n) }
}

async fn jobs_of_a_serial_key_are_claimed_one_after_another_in_their_order(t: Subject) {
    let [a, b] = register(&t.store, ["a", "b"]).await;
    let urgent = JobSpec { priority: 9, ..serial(2, "k") };
    let other = JobSpec { tenant: "other".parse().unwrap(), ..serial(4, "k") };
    let jobs = vec![
        NewJob { claim: true, ..unclaimed(serial(1, "k"), "a") },
        NewJob { claim: true, ..unclaimed(urgent, "a") },
        unclaimed(serial(3, "k"), "b"),
        unclaimed(other, "a"),
        unclaimed(serial(5, "l"), "a"),
    ];
    let mut inserted = vec![Inserted::Unclaimed; 5];
    inserted[0] = Inserted::Claimed(FencingToken(1));
    assert_eq!(insert(&t.store, &a, jobs).await, inserted);
    assert_eq!(state(&t.store, 2).await, JobState::Scheduled);
    assert_eq!(due_in(&t).await, None, "it is not due at any time");
    let mut claimed = brief(&claim_due(&t.store, &b, 9).await);
    claimed.sort_unstable();
    assert_eq!(
        claimed,
        [(id(4), 1, 1), (id(5), 1, 1)],
        "others of that tenant, or key, are behind"
    );
    // Neither a failure nor a crash lets the next one pass.
    start(&t.store, &a, vec![claim(1, 1)]).await;
    let disposition = Disposition::RetryAfter { delay: Duration::ZERO, error: "io".into() };
    finish(&t.store, vec![Ended { claim: claim(1, 1), disposition }]).await;
    assert_eq!(brief(&claim_due(&t.store, &a, 9).await), [(id(1), 2, 2)]);
    start(&t.store, &a, vec![claim(1, 2)]).await;
    ask(&t.store, Reap { owner: a, renewals: 0, ended: true }).await.unwrap().unwrap();
    assert_eq!(brief(&claim_due(&t.store, &b, 9).await), [(id(1), 4, 3)]);
    start(&t.store, &b, vec![claim(1, 4)]).await;
    t.clock.advance(Duration::from_secs(1));
    finish(&t.store, vec![succeeded(1, 4)]).await;
    let second = claim_due(&t.store, &b, 9).await;
    assert_eq!(brief(&second), [(id(2), 1, 1)]);
    assert_eq!(second[0].due_for, Duration::from_secs(1), "it has waited for so long");
    start(&t.store, &b, vec![claim(2, 1)]).await;
    insert(&t.store, &b, vec![unclaimed(serial(6, "k"), "b")]).await;
    finish(&t.store, vec![succeeded(2, 1)]).await;
    assert_eq!(brief(&claim_due(&t.store, &b, 9).await), [(id(3), 1, 1)]);
}

async fn whatever_ends_a_job_lets_the_next_of_its_serial_key_follow(t: Subject) {
    let [a, b] = register(&t.store, ["a", "b"]).await;
    let in_5_ms = Terms { expires: Some(Due::After { ms: 5 }), ..serial(0, "k").terms };
    let mut jobs: Vec<_> = (1..=8).map(|n| serial(n, "k")).collect();
    jobs[0].terms = Terms { at_most_once: true, ..jobs[0].terms.clone() };
    jobs[5].terms = in_5_ms.clone();
    jobs[6].terms = in_5_ms;
    jobs[7].due = Due::After { ms: 9 };
    insert(&t.store, &a, jobs.into_iter().map(|spec| unclaimed(spec, "a")).collect()).await;
    let next = async |n: u64| {
        assert_eq!(brief(&claim_due(&t.store, &b, 9).await), [(id(n), 1, 1)]);
        start(&t.store, &b, vec![claim(n, 1)]).await;
    };
    assert_eq!(brief(&claim_due(&t.store, &a, 9).await), [(id(1), 1, 1)]);
    start(&t.store, &a, vec![claim(1, 1)]).await;
    ask(&t.store, Retire { owner: a }).await.unwrap();
    next(2).await;
    let dead = Ended { claim: claim(2, 1), disposition: Disposition::Dead("no".into()) };
    finish(&t.store, vec![dead]).await;
    next(3).await;
    cancel(&t, [4, 3]).await;
    assert_eq!(
        claim_due(&t.store, &b, 9).await,
        [],
        "one that was behind, and one that still runs"
    );
    let dropped = Ended { claim: claim(3, 1), disposition: Disposition::Cancelled };
    finish(&t.store, vec![dropped]).await;
    next(5).await;
    t.clock.advance(Duration::from_millis(5));
    finish(&t.store, vec![succeeded(5, 1)]).await;
    assert_eq!(claim_due(&t.store, &b, 9).await, [], "two have expired, and the last is not due");
    assert_eq!(due_in_of(&t, "b").await, Some(Duration::from_millis(4)));
    t.clock.advance(Duration::from_millis(4));
    next(8).await;
}

async fn a_replayed_job_keeps_to_its_keys(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    let replay = async |n| ask(&t.store, Replay { jobs: vec![id(n)] }).await.unwrap();
    let late = JobSpec { terms: expiring(4, Due::After { ms: 0 }).terms, ..unique(4, "u") };
    let jobs = vec![unclaimed(unique(1, "k"), "a"), unclaimed(late, "a")];
    insert(&t.store, &a, jobs).await;
    cancel(&t, [1]).await;
    insert(&t.store, &a, vec![unclaimed(unique(2, "k"), "a")]).await;
    assert_eq!(replay(1).await, [], "another has its key by now");
    assert_eq!(brief(&claim_due(&t.store, &a, 9).await), [(id(2), 1, 1)]);
    assert_eq!(recorded(&t, [4]).await, [Some(Recorded::Expired)]);
    assert_eq!(replay(4).await, [id(4)], "it may begin at any time from now on");
    assert_eq!(brief(&claim_due(&t.store, &a, 9).await), [(id(4), 2, 1)]);
    // One of a serial key waits for the job that is in front, and is before those that came later.
    insert(&t.store, &a, (5..=7).map(|n| unclaimed(serial(n, "s"), "a")).collect()).await;
    cancel(&t, [5]).await;
    assert_eq!(brief(&claim_due(&t.store, &a, 9).await), [(id(6), 1, 1)]);
    assert_eq!(replay(5).await, [id(5)]);
    assert_eq!(claim_due(&t.store, &a, 9).await, []);
    start(&t.store, &a, vec![claim(6, 1)]).await;
    finish(&t.store, vec![succeeded(6, 1)]).await;
    assert_eq!(brief(&claim_due(&t.store, &a, 9).await), [(id(5), 2, 1)]);
}

async fn progress_is_noted_of_jobs_that_run_by_the_claim(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    insert(&t.store, &a, (1..=3).map(|n| claimed(n, &a)).collect()).await;
    start(&t.store, &a, vec![claim(1, 1), claim(2, 1)]).await;
    let progress = Progress::new(3, 10, "größer");
    let say = |of: &[(u64, u64)]| {
        let said = of.iter().map(|(n, token)| (claim(*n, *token), progress.clone()));
        ask(&t.store, NoteProgress { progress: said.collect() })
    };
    let told = async |n| {
        let rows = ask(&t.store, Lookup { jobs: vec![id(n)] }).await.unwrap();
        let record = ask(&t.store, ReadJob { job: id(n) }).await.unwrap().unwrap();
        assert_eq!(rows[0].progress, record.progress);
        record.progress
    };
    assert_eq!(say(&[(1, 1), (2, 9), (3, 1), (7, 1)]).await, Ok(1), "one runs by its claim");
    assert_eq!((told(1).await, told(2).await, told(3).await), (Some(progress.clone()), None, None));
    let dead = Ended { claim: claim(1, 1), disposition: Disposition::Dead("full".into()) };
    finish(&t.store, vec![dead]).await;
    assert_eq!(say(&[(1, 1)]).await, Ok(0), "it runs no more");
    assert_eq!(told(1).await, Some(progress.clone()), "as far as it was");
    ask(&t.store, Replay { jobs: vec![id(1)] }).await.unwrap();
    assert_eq!(told(1).await, None);
}

/// A job that waits for others; it depends on those that are `true`.
fn after(n: u64, others: &[(u64, bool)]) -> JobSpec {
    let others = others.iter().map(|&(n, must_succeed)| Prerequisite { job: id(n), must_succeed });
    JobSpec { terms: Terms { after: Some(others.collect()), ..Terms::default() }, ..spec(n) }
}

fn ended(n: u64, disposition: Disposition) -> Ended {
    Ended { claim: claim(n, 1), disposition }
}

async fn a_clock_that_is_ahead_when_a_prerequisite_ends_holds_no_job_back(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    let dues = [Due::AtOnce, Due::After { ms: 5 }, at(5), at(7_200_000)];
    let waiting =
        (2..).zip(dues).map(|(n, due)| unclaimed(JobSpec { due, ..after(n, &[(1, true)]) }, "a"));
    insert(&t.store, &a, [claimed(1, &a)].into_iter().chain(waiting).collect()).await;
    start(&t.store, &a, vec![claim(1, 1)]).await;
    t.clock.advance(Duration::from_secs(1));
    t.clock.set_time_of_day(3_600_000);
    finish(&t.store, vec![succeeded(1, 1)]).await;
    t.clock.set_time_of_day(-3_600_000);
    assert_eq!(brief(&claim_due(&t.store, &a, 9).await), [2, 3, 4].map(|n| (id(n), 1, 1)));
    assert_eq!(due_in(&t).await, Some(Duration::from_secs(7_199)));
}

async fn a_job_is_due_once_all_that_it_waits_for_has_ended(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    let last = after(3, &[(1, false), (2, true)]);
    let later = JobSpec { due: Due::After { ms: 9 }, ..after(4, &[(1, true)]) };
    let last = NewJob { claim: true, ..unclaimed(last, "a") };
    let jobs = vec![claimed(1, &a), claimed(2, &a), last, unclaimed(later, "a")];
    assert_eq!(
        insert(&t.store, &a, jobs).await[2..],
        [Inserted::Unclaimed, Inserted::Unclaimed],
        "it is not due, and not to be claimed"
    );
    start(&t.store, &a, vec![claim(1, 1), claim(2, 1)]).await;
    finish(&t.store, vec![succeeded(1, 1), succeeded(1, 1)]).await;
    t.clock.advance(Duration::from_millis(5));
    assert_eq!(claim_due(&t.store, &a, 9).await, []);
    assert_eq!(state(&t.store, 3).await, JobState::Scheduled);
    assert_eq!(due_in_of(&t, "a").await, Some(Duration::from_millis(4)), "the other's own time");
    finish(&t.store, vec![succeeded(2, 1)]).await;
    t.clock.advance(Duration::from_millis(1));
    let last = claim_due(&t.store, &a, 9).await;
    assert_eq!(brief(&last), [(id(3), 1, 1)]);
    assert_eq!(last[0].due_for, Duration::from_millis(1), "since nothing was left to wait for");
    assert_eq!(last[0].spec.terms, Terms::default(), "what it has waited for is over");
    t.clock.advance(Duration::from_millis(3));
    assert_eq!(brief(&claim_due(&t.store, &a, 9).await), [(id(4), 1, 1)]);
}

async fn whatever_ends_a_job_lets_those_follow_that_wait_for_it(t: Subject) {
    let [a, b] = register(&t.store, ["a", "b"]).await;
    let once = JobSpec { terms: Terms { at_most_once: true, ..Terms::default() }, ..spec(1) };
    let mut jobs = vec![unclaimed(once, "a")];
    jobs.extend((2..=6).map(|n| claimed(n, &b)));
    let late = JobSpec { due: Due::After { ms: 99 }, ..expiring(8, Due::After { ms: 5 }) };
    jobs.extend([unclaimed(spec(7), "b"), unclaimed(late, "b")]);
    jobs.extend((1..=8).map(|n| unclaimed(after(10 + n, &[(n, false)]), "b")));
    insert(&t.store, &b, jobs).await;
    let next = async |n: u64| {
        assert_eq!(brief(&claim_due(&t.store, &b, 9).await), [(id(10 + n), 1, 1)], "after {n}");
    };
    let own =
        ask(&t.store, ClaimDue { owner: a.clone(), max: 1, start: 0, except: Arc::default() })
            .await;
    assert_eq!(brief(&own.unwrap()), [(id(1), 1, 1)]);
    start(&t.store, &a, vec![claim(1, 1)]).await;
    start(&t.store, &b, (2..=6).map(|n| claim(n, 1)).collect()).await;
    cancel(&t, [7]).await;
    next(7).await;
    t.clock.advance(Duration::from_millis(5));
    next(8).await;
    ask(&t.store, Retire { owner: a }).await.unwrap();
    next(1).await;
    finish(&t.store, vec![succeeded(2, 1)]).await;
    next(2).await;
    finish(&t.store, vec![ended(3, Disposition::Dead("no".into()))]).await;
    next(3).await;
    finish(&t.store, vec![ended(4, Disposition::Interrupted("cut off".into()))]).await;
    next(4).await;
    cancel(&t, [5, 6]).await;
    assert_eq!(claim_due(&t.store, &b, 9).await, [], "they still run");
    finish(&t.store, vec![ended(5, Disposition::Cancelled)]).await;
    next(5).await;
    let again = Disposition::RetryAfter { delay: Duration::ZERO, error: "io".into() };
    finish(&t.store, vec![ended(6, again)]).await;
    next(6).await;
}

async fn however_many_wait_for_a_job_all_hear_of_its_end(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    let waiting = SETTLE_MAX as u64 + 9;
    let mut jobs = vec![claimed(0, &a)];
    jobs.extend((1..=waiting).map(|n| unclaimed(after(n, &[(0, true)]), "a")));
    insert(&t.store, &a, jobs).await;
    start(&t.store, &a, vec![claim(0, 1)]).await;
    assert_eq!(finish(&t.store, vec![succeeded(0, 1)]).await, [true]);
    assert_eq!(claim_due(&t.store, &a, CLAIM_MAX).await.len() as u64, waiting);
}

async fn what_depends_on_a_job_that_fails_ends_and_so_does_what_depends_on_that(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    let of_key = |spec: JobSpec| {
        let terms = Terms { serial: Some("k".into()), ..spec.terms };
        unclaimed(JobSpec { terms, ..spec }, "a")
    };
    let jobs = vec![
        claimed(1, &a),
        claimed(2, &a),
        of_key(after(3, &[(2, false), (1, true)])),
        unclaimed(after(4, &[(3, true)]), "a"),
        unclaimed(after(5, &[(4, false), (3, false)]), "a"),
        of_key(spec(6)),
    ];
    insert(&t.store, &a, jobs).await;
    start(&t.store, &a, vec![claim(1, 1), claim(2, 1)]).await;
    let again = Disposition::RetryAfter { delay: Duration::from_secs(9), error: "io".into() };
    finish(&t.store, vec![ended(2, again)]).await;
    assert_eq!(claim_due(&t.store, &a, 9).await, [], "another attempt may succeed");
    finish(&t.store, vec![ended(1, Disposition::Dead("no".into()))]).await;
    let failed = || Some(Recorded::DependencyFailed);
    assert_eq!(recorded(&t, [3, 4, 5]).await, [failed(), failed(), None]);
    let free = claim_due(&t.store, &a, 9).await;
    let mut free: Vec<_> = free.iter().map(|job| job.spec.id).collect();
    free.sort_unstable();
    assert_eq!(free, [id(5), id(6)], "a callback, and the next of the serial key");
}

async fn what_has_ended_counts_at_once_and_what_is_unknown_has_failed(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    insert(&t.store, &a, (1..=2).map(|n| claimed(n, &a)).collect()).await;
    start(&t.store, &a, vec![claim(1, 1), claim(2, 1)]).await;
    finish(&t.store, vec![succeeded(1, 1), ended(2, Disposition::Dead("no".into()))]).await;
    insert(&t.store, &a, vec![unclaimed(unique(20, "k"), "b")]).await;
    let jobs = vec![
        unclaimed(after(3, &[(1, true), (2, false), (99, false)]), "a"),
        unclaimed(after(4, &[(2, true)]), "a"),
        unclaimed(after(5, &[(99, true)]), "a"),
        // Of its own request it can name those before it: no two wait for each other.
        unclaimed(after(6, &[(7, true)]), "a"),
        unclaimed(after(7, &[(6, false), (7, false), (8, false)]), "a"),
        // Another job has its unique key, and counts in its place.
        unclaimed(unique(8, "k"), "a"),
        unclaimed(after(9, &[(8, true)]), "a"),
    ];
    insert(&t.store, &a, jobs).await;
    let failed = || Some(Recorded::DependencyFailed);
    assert_eq!(recorded(&t, [4, 5, 6]).await, [failed(), failed(), failed()]);
    let free: Vec<_> = claim_due(&t.store, &a, 9).await.iter().map(|job| job.spec.id).collect();
    assert_eq!(free, [3, 7, 20].map(id));
    start(&t.store, &a, vec![claim(20, 1)]).await;
    finish(&t.store, vec![succeeded(20, 1)]).await;
    assert_eq!(brief(&claim_due(&t.store, &a, 9).await), [(id(9), 1, 1)]);
}

async fn nobody_waits_for_another_life_of_a_job(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    let replay = async |n| ask(&t.store, Replay { jobs: vec![id(n)] }).await.unwrap();
    let waits = unclaimed(after(3, &[(1, false), (2, false)]), "a");
    let depends = unclaimed(after(4, &[(1, true), (2, true)]), "a");
    insert(&t.store, &a, vec![claimed(1, &a), claimed(2, &a), waits, depends]).await;
    cancel(&t, [1]).await;
    assert_eq!(recorded(&t, [4]).await, [Some(Recorded::DependencyFailed)]);
    assert_eq!(replay(1).await, [id(1)]);
    assert_eq!(replay(4).await, [id(4)], "it waits for nobody any more");
    let free: Vec<_> = claim_due(&t.store, &a, 9).await.iter().map(|job| job.spec.id).collect();
    assert_eq!(free, [1, 4].map(id));
    cancel(&t, [1]).await;
    assert_eq!(claim_due(&t.store, &a, 9).await, [], "its second end is not that of the other job");
    cancel(&t, [2]).await;
    assert_eq!(brief(&claim_due(&t.store, &a, 9).await), [(id(3), 1, 1)]);
}

async fn what_others_have_waited_for_is_kept_and_read_in_its_order(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    insert(&t.store, &a, (1..=3).map(|n| claimed(n, &a)).collect()).await;
    let waits = after(4, &[(3, false), (99, false), (1, true), (2, false)]);
    insert(&t.store, &a, vec![unclaimed(waits, "a")]).await;
    start(&t.store, &a, vec![claim(1, 1), claim(2, 1)]).await;
    finish(&t.store, vec![succeeded(1, 1), succeeded(2, 1)]).await;
    let prune = async || {
        let old = Prune { state: JobState::Succeeded, age: Duration::from_secs(1), max: 9 };
        ask(&t.store, old).await.unwrap()
    };
    let read = async |from, max| {
        let page = ask(&t.store, ReadPrerequisites { job: id(4), from, max }).await.unwrap();
        let jobs = page.jobs.into_iter().map(|row| (row.id, row.recorded));
        (jobs.collect::<Vec<_>>(), page.next)
    };
    let result = |n: u64| Some(Recorded::Succeeded(format!("{n}").into()));
    t.clock.advance(Duration::from_secs(2));
    assert_eq!(prune().await, 0, "who waits for them may read them");
    assert_eq!(read(0, 2).await, (vec![(id(3), None), (id(1), result(1))], Some(3)));
    assert_eq!(read(3, 2).await, (vec![(id(2), result(2))], None));
    start(&t.store, &a, vec![claim(3, 1)]).await;
    finish(&t.store, vec![succeeded(3, 1)]).await;
    assert_eq!(brief(&claim_due(&t.store, &a, 9).await), [(id(4), 1, 1)]);
    t.clock.advance(Duration::from_secs(2));
    assert_eq!(prune().await, 0);
    start(&t.store, &a, vec![claim(4, 1)]).await;
    finish(&t.store, vec![succeeded(4, 1)]).await;
    assert_eq!(prune().await, 3);
    assert_eq!(read(0, 9).await, (vec![], None));
    t.clock.advance(Duration::from_secs(2));
    assert_eq!(prune().await, 1);
    // A row may have the place of one that is gone.
    insert(&t.store, &a, vec![unclaimed(spec(5), "a")]).await;
    let of_new = ReadPrerequisites { job: id(5), from: 0, max: 9 };
    assert_eq!(ask(&t.store, of_new).await, Ok(PrerequisitePage::default()));
}

fn in_queue(n: u64, queue: &str) -> JobSpec {
    let queue = Some(queue.parse().unwrap());
    JobSpec { terms: Terms { queue, ..Terms::default() }, ..spec(n) }
}

/// Whether it was otherwise before.
async fn set_paused(t: &Subject, queue: &str, is_paused: bool) -> bool {
    ask(&t.store, SetPaused { queue: queue.parse().unwrap(), is_paused }).await.unwrap()
}

async fn no_job_of_a_paused_queue_is_claimed_or_started(t: Subject) {
    let [a, b] = register(&t.store, ["a", "b"]).await;
    let claimed = |spec| NewJob { claim: true, ..unclaimed(spec, "a") };
    let mail = |n| in_queue(n, "mail");
    insert(&t.store, &a, vec![claimed(mail(1)), claimed(mail(2))]).await;
    assert_eq!(start(&t.store, &a, vec![claim(1, 1)]).await, [true]);
    assert!(set_paused(&t, "mail", true).await);
    assert!(!set_paused(&t, "mail", true).await);
    let later = JobSpec { due: Due::After { ms: 5 }, ..mail(4) };
    let jobs = vec![mail(3), later, in_queue(5, "other"), spec(6)];
    let token = FencingToken(1);
    assert_eq!(
        insert(&t.store, &a, jobs.into_iter().map(claimed).collect()).await,
        [
            Inserted::Unclaimed,
            Inserted::Unclaimed,
            Inserted::Claimed(token),
            Inserted::Claimed(token)
        ]
    );
    let claims = vec![claim(2, 1), claim(5, 1), claim(6, 1)];
    assert_eq!(start(&t.store, &a, claims).await, [false, true, true]);
    t.clock.advance(Duration::from_millis(5));
    assert_eq!(claim_due(&t.store, &b, 9).await, []);
    assert_eq!(state(&t.store, 4).await, JobState::Scheduled, "no claim costs it anything");
    assert_eq!(ask(&t.store, NextDue { node: node("b") }).await, Ok(Upcoming::default()));
    assert_eq!(finish(&t.store, vec![succeeded(1, 1)]).await, [true], "what runs goes on");
    let (queue, paused_ms) = ("mail".parse().unwrap(), Some(START_MS));
    let status = QueueStatus { queue, paused_ms, waiting: 3 };
    assert_eq!(ask(&t.store, ListQueues).await, Ok(vec![status]));
    assert!(set_paused(&t, "mail", false).await);
    assert!(!set_paused(&t, "mail", false).await);
    let resumed = claim_due(&t.store, &b, 9).await;
    assert_eq!(brief(&resumed), [(id(2), 3, 1), (id(3), 1, 1), (id(4), 1, 1)]);
    assert_eq!(ask(&t.store, ListQueues).await, Ok(vec![]));
}

async fn jobs_that_became_due_elsewhere_hold_up_no_others(t: Subject) {
    let register = Register {
        node: node("a"),
        at_least: Generation(1),
        gossip: None,
        over: None,
        ended: true,
        process: None,
        slots: 2,
        handlers: set(&["archive", "digest"]),
    };
    ask(&t.store, register).await.unwrap();
    let a = owner("a", 1);
    set_paused(&t, "mail", true).await;
    // More than one claim queues, of another handler and of a paused queue; then one that is urgent.
    let backlog = PROMOTE_MAX as u64 + 9;
    let soon = |spec| unclaimed(JobSpec { due: at(1), ..spec }, "a");
    let archive = |n| JobSpec { handler: handler("archive"), ..spec(n) };
    insert(&t.store, &a, (0..backlog).map(|n| soon(archive(n))).collect()).await;
    let paused = (backlog..2 * backlog).map(|n| soon(in_queue(n, "mail")));
    insert(&t.store, &a, paused.collect()).await;
    let urgent = JobSpec { priority: 9, due: at(2), ..spec(2 * backlog) };
    insert(&t.store, &a, vec![unclaimed(urgent, "a")]).await;
    t.clock.advance(Duration::from_millis(5));
    assert_eq!(brief(&claim_due(&t.store, &a, 1).await), [(id(2 * backlog), 1, 1)]);
}

async fn jobs_that_name_no_queue_are_in_the_default_one(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    set_paused(&t, "default", true).await;
    let jobs = vec![claimed(1, &a), NewJob { claim: true, ..unclaimed(in_queue(2, "x"), "a") }];
    let inserted = insert(&t.store, &a, jobs).await;
    assert_eq!(inserted, [Inserted::Unclaimed, Inserted::Claimed(FencingToken(1))]);
    assert_eq!(claim_due(&t.store, &a, 9).await, []);
    set_paused(&t, "default", false).await;
    assert_eq!(brief(&claim_due(&t.store, &a, 9).await), [(id(1), 1, 1)]);
}

async fn what_is_of_a_handler_is_of_all_its_queues(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    let mut first = in_queue(1, "x");
    first.terms.unique = Some("k".into());
    let second = JobSpec { terms: Terms { queue: None, ..first.terms.clone() }, ..spec(2) };
    let inserted = insert(&t.store, &a, vec![unclaimed(first, "a"), unclaimed(second, "a")]).await;
    assert_eq!(inserted, [Inserted::Unclaimed, Inserted::Another(id(1))]);
    let unserved = ask(&t.store, Unserved { by: vec![] }).await.unwrap();
    assert_eq!(unserved, [UnservedHandler { handler: handler("digest"), waiting: 1 }]);
    assert_eq!(ask(&t.store, Unserved { by: vec![handlers().digest()] }).await, Ok(vec![]));
    let limited = AtLimit { handlers: [handler("digest")].into(), ..AtLimit::default() };
    let due = ClaimDue { owner: a.clone(), max: 9, start: 0, except: limited.into() };
    assert_eq!(ask(&t.store, due).await, Ok(vec![]));
    let filter = JobFilter { handler: Some(handler("digest")), ..JobFilter::default() };
    let listed = ask(&t.store, ListJobs { filter, before: None, max: 9 }).await.unwrap();
    assert_eq!(listed.jobs.len(), 1);
    // A node that comes later runs them too.
    let [b] = register(&t.store, ["b"]).await;
    assert_eq!(brief(&claim_due(&t.store, &b, 9).await), [(id(1), 1, 1)]);
}

async fn lookups_tell_the_outcome(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    insert(&t.store, &a, (1..=3).map(|n| claimed(n, &a)).collect()).await;
    insert(&t.store, &a, vec![unclaimed(spec(4), "a")]).await;
    start(&t.store, &a, vec![claim(1, 1), claim(2, 1)]).await;
    let dead = Ended { claim: claim(2, 1), disposition: Disposition::Dead("no such file".into()) };
    finish(&t.store, vec![succeeded(1, 1), dead]).await;
    let row = |n, state, attempts, recorded| JobRow {
        id: id(n),
        state,
        attempts,
        recorded,
        last_error: None,
        progress: None,
    };
    let dead = Recorded::Dead { error: "no such file".into(), attempts: 1 };
    assert_eq!(
        ask(&t.store, Lookup { jobs: vec![id(4), id(2), id(1), id(3)] }).await,
        Ok(vec![
            row(4, JobState::Queued, 0, None),
            row(2, JobState::Dead, 1, Some(dead)),
            row(1, JobState::Succeeded, 1, Some(Recorded::Succeeded("1".into()))),
            row(3, JobState::Claimed, 0, None),
        ])
    );
    let mut counts = Counts::default();
    for state in [JobState::Queued, JobState::Dead, JobState::Succeeded, JobState::Claimed] {
        counts.set(state, 1);
    }
    assert_eq!(ask(&t.store, CountJobs).await, Ok(counts));
}

async fn what_is_unknown_is_left_out(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    assert_eq!(ask(&t.store, Lookup { jobs: vec![id(1)] }).await, Ok(vec![]));
    assert_eq!(cancel(&t, [1]).await, Cancelled::default());
    assert_eq!(finish(&t.store, vec![succeeded(1, 1)]).await, [false]);
    assert_eq!(start(&t.store, &a, vec![claim(1, 1)]).await, [false]);
    assert_eq!(insert(&t.store, &a, vec![]).await, []);
    assert_eq!(ask(&t.store, ClaimsOf { owner: owner("nobody", 1) }).await, Ok(vec![]));
    assert_eq!(ask(&t.store, Retire { owner: owner("nobody", 1) }).await, Ok(0));
    let stranger = owner("nobody", 1);
    assert_eq!(
        ask(&t.store, Renew { owner: stranger.clone() }).await,
        Err(StoreError::LeaseLost(stranger))
    );
}

async fn a_closed_store_has_answered_what_was_sent_before(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    let insert = t.store.call(Insert { owner: a.clone(), jobs: vec![claimed(1, &a)] });
    let (inserted, ()) = futures_util::future::join(insert, t.store.close()).await;
    assert_eq!(inserted, Ok(vec![Inserted::Claimed(FencingToken(1))]));
    assert_eq!(ask(&t.store, CountJobs).await, Err(StoreError::Stopped));
}

async fn of_two_processes_started_at_once_one_is_told_of_the_other(t: Subject) {
    let register = |over| Register {
        node: node("a"),
        at_least: Generation(1),
        gossip: None,
        over: Some(Generation(over)),
        ended: true,
        process: None,
        slots: 2,
        handlers: handlers(),
    };
    assert_eq!(ask(&t.store, register(0)).await.unwrap().generation, Generation(1));
    let taken = Err(StoreError::Taken(node("a"), Generation(1)));
    assert_eq!(ask(&t.store, register(0)).await, taken, "both had read that there was none");
    assert_eq!(ask(&t.store, register(1)).await.unwrap().generation, Generation(2));
}

async fn a_claim_leaves_out_who_is_at_a_limit(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    let both = Register {
        node: node("a"),
        at_least: Generation(1),
        gossip: None,
        over: None,
        ended: true,
        process: None,
        slots: 2,
        handlers: set(&["digest", "archive"]),
    };
    let a = Owner { generation: ask(&t.store, both).await.unwrap().generation, ..a };
    let of = |n, tenant: &str, name: &str, priority| {
        let (tenant, handler) = (tenant.parse().unwrap(), handler(name));
        unclaimed(JobSpec { tenant, handler, priority, ..spec(n) }, "a")
    };
    let jobs = vec![
        of(1, "loud", "digest", 9),
        of(2, "loud", "digest", -9),
        of(3, "quiet", "archive", 9),
        of(4, "quiet", "digest", 0),
        of(5, "other", "digest", 0),
        of(6, "loud", "archive", 0),
    ];
    insert(&t.store, &a, jobs).await;
    let at_limit = |tenants: &[&str], names: &[&str]| AtLimit {
        tenants: tenants.iter().map(|name| name.parse().unwrap()).collect(),
        handlers: names.iter().map(|name| handler(name)).collect(),
        ..AtLimit::default()
    };
    let claim = async |max, except: AtLimit| {
        let claim = ClaimDue { owner: a.clone(), max, start: 0, except: Arc::new(except) };
        let jobs = ask(&t.store, claim).await.unwrap();
        jobs.iter().map(|job| job.spec.id).collect::<Vec<_>>()
    };
    assert_eq!(claim(1, at_limit(&["loud"], &["archive", "unknown"])).await, [id(5)]);
    let kinds = [("quiet", "digest"), ("loud", "archive"), ("loud", "digest")];
    let kinds = kinds.map(|(tenant, name)| (tenant.parse().unwrap(), handler(name))).into();
    let of_kind = AtLimit { kinds, ..at_limit(&[], &["archive"]) };
    assert_eq!(claim(9, of_kind).await, []);
    assert_eq!(claim(9, at_limit(&["loud"], &["archive"])).await, [id(4)]);
    assert_eq!(claim(9, at_limit(&["loud", "quiet"], &[])).await, []);
    assert_eq!(claim(9, at_limit(&[], &["archive", "digest"])).await, []);
    assert_eq!(claim(9, at_limit(&["quiet"], &[])).await, [id(1), id(6), id(2)]);
    assert_eq!(claim(9, AtLimit::default()).await, [id(3)]);
}

async fn a_claim_takes_jobs_of_tenants_by_their_weights(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    let of = |n: u64| {
        let tenant = ["heavy", "light"][usize::from(n.is_multiple_of(2))].parse().unwrap();
        unclaimed(JobSpec { tenant, ..spec(n) }, "a")
    };
    insert(&t.store, &a, (1..=80).map(of).collect()).await;
    let named = [("heavy".parse().unwrap(), TenantOptions::new().weight(3))].into();
    let options = Arc::new(Tenants { named, ..Tenants::default() });
    let except = Arc::new(AtLimit { options, ..AtLimit::default() });
    let mut heavy = 0;
    for max in [8, 1, 3, 8, 4] {
        let claim = ClaimDue { owner: a.clone(), max, start: 0, except: except.clone() };
        let jobs = ask(&t.store, claim).await.unwrap();
        assert_eq!(jobs.len(), max);
        heavy += jobs.iter().filter(|job| job.spec.tenant.as_str() == "heavy").count();
    }
    assert!((16..=19).contains(&heavy), "{heavy} of 24");
}

async fn a_claim_tells_how_long_its_jobs_were_due(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    let ms = Duration::from_millis;
    let later = JobSpec { due: Due::After { ms: 300 }, ..spec(2) };
    insert(&t.store, &a, vec![unclaimed(spec(1), "a"), unclaimed(later, "a")]).await;
    t.clock.set_time_of_day(-3_600_000);
    t.clock.advance(ms(1_000));
    let due_for =
        |jobs: &[ClaimedJob]| jobs.iter().map(|job| (job.spec.id, job.due_for)).collect::<Vec<_>>();
    let claimed = claim_due(&t.store, &a, 9).await;
    assert_eq!(due_for(&claimed), [(id(1), ms(1_000)), (id(2), ms(700))]);
    let claims = vec![claimed[0].claim()];
    ask(&t.store, Release { owner: a.clone(), claims }).await.unwrap();
    t.clock.advance(ms(5));
    assert_eq!(due_for(&claim_due(&t.store, &a, 9).await), [(id(1), ms(1_005))]);
}

async fn a_start_is_taken_back_with_its_attempt(t: Subject) {
    let [a, b] = register(&t.store, ["a", "b"]).await;
    insert(&t.store, &a, (1..=3).map(|n| claimed(n, &a)).collect()).await;
    start(&t.store, &a, vec![claim(1, 1), claim(2, 1)]).await;
    let unstart = async |owner: &Owner, claims| {
        ask(&t.store, Unstart { owner: owner.clone(), claims }).await.unwrap()
    };
    assert_eq!(unstart(&b, vec![claim(1, 1)]).await, 0, "it is another's");
    assert_eq!(unstart(&a, vec![claim(1, 2), claim(3, 1)]).await, 0, "it is not so");
    assert_eq!(unstart(&a, vec![claim(1, 1), claim(2, 1)]).await, 2);
    assert_eq!(unstart(&a, vec![claim(1, 1)]).await, 0);
    let again = claim_due(&t.store, &b, 9).await;
    assert_eq!(brief(&again), [(id(1), 3, 1), (id(2), 3, 1)], "the first attempt still");
}

async fn a_crash_costs_an_attempt_whatever_was_started(t: Subject) {
    let [a, b] = register(&t.store, ["a", "b"]).await;
    insert(&t.store, &a, (1..=4).map(|n| claimed(n, &a)).collect()).await;
    start(&t.store, &a, vec![claim(3, 1), claim(1, 1)]).await;
    start(&t.store, &a, vec![claim(2, 1)]).await;
    let reap = Reap { owner: a, renewals: 0, ended: true };
    let reaped = ask(&t.store, reap).await.unwrap().unwrap();
    let sorted = |mut jobs: Vec<JobId>| {
        jobs.sort_unstable();
        jobs
    };
    assert_eq!(sorted(reaped.interrupted), [id(1), id(3)], "a node of two slots");
    assert_eq!(sorted(reaped.buffered), [id(2), id(4)]);
    let again = claim_due(&t.store, &b, 9).await;
    let attempts: Vec<_> = again.iter().map(|job| (job.spec.id, job.attempt)).collect();
    assert_eq!(attempts, [(id(1), 2), (id(2), 2), (id(3), 2), (id(4), 1)]);
}

async fn a_crash_makes_suspects_and_is_charged_to_one_that_was_started_alone(t: Subject) {
    let [a, b, c] = register(&t.store, ["a", "b", "c"]).await;
    let crash = |owner| ask(&t.store, Reap { owner, renewals: 0, ended: true });
    let suspects = async |owner: &Owner| {
        let claimed = claim_due(&t.store, owner, 9).await;
        let are: Vec<_> = claimed.iter().map(|job| (job.spec.id, job.is_suspect)).collect();
        (claimed, are)
    };
    let crashes = async || {
        let mut crashes = Vec::new();
        for n in 1..=3 {
            let job = ask(&t.store, ReadJob { job: id(n) }).await.unwrap().unwrap();
            crashes.push(job.charges.crashes);
        }
        crashes
    };
    insert(&t.store, &a, (1..=3).map(|n| claimed(n, &a)).collect()).await;
    start(&t.store, &a, vec![claim(1, 1), claim(2, 1)]).await;
    crash(a).await.unwrap();
    assert_eq!(crashes().await, [0, 0, 0], "it may have been either");
    let (claimed, are) = suspects(&b).await;
    let two_of_three = [(id(1), true), (id(2), true), (id(3), false)];
    assert_eq!(are, two_of_three);
    start(&t.store, &b, vec![claimed[0].claim()]).await;
    crash(b).await.unwrap();
    assert_eq!(crashes().await, [1, 0, 0]);
    let (claimed, are) = suspects(&c).await;
    assert_eq!(are, two_of_three);
    // The node lives that records an end: neither a failure nor a snooze has taken it down.
    let claims: Vec<_> = claimed.iter().take(2).map(ClaimedJob::claim).collect();
    start(&t.store, &c, claims.clone()).await;
    let (delay, error) = (Duration::ZERO, String::new());
    let failed = Disposition::RetryAfter { delay, error: error.clone() };
    let given_up = Disposition::GivenUp { delay, error };
    let ended = claims.into_iter().zip([failed, given_up]);
    let ended = ended.map(|(claim, disposition)| Ended { claim, disposition }).collect();
    assert_eq!(finish(&t.store, ended).await, [true, true]);
    assert_eq!(suspects(&c).await.1, [(id(1), false), (id(2), false)]);
}

fn interrupted(error: &str, attempts: u32) -> Option<Recorded> {
    let error = format!("{error}, and has no attempt left");
    Some(Recorded::Interrupted { error, attempts })
}

async fn recorded<const N: usize>(t: &Subject, jobs: [u64; N]) -> [Option<Recorded>; N] {
    let rows = ask(&t.store, Lookup { jobs: jobs.map(id).into() }).await.unwrap();
    let rows: Vec<_> = rows.into_iter().map(|row| row.recorded).collect();
    rows.try_into().unwrap()
}

async fn a_job_is_never_begun_more_often_than_it_has_attempts(t: Subject) {
    let [a, b] = register(&t.store, ["a", "b"]).await;
    let once = NewJob { spec: JobSpec { max_attempts: 1, ..spec(1) }.into(), ..claimed(1, &a) };
    let twice = NewJob { spec: JobSpec { max_attempts: 2, ..spec(2) }.into(), ..claimed(2, &a) };
    insert(&t.store, &a, vec![once, twice]).await;
    start(&t.store, &a, vec![claim(1, 1), claim(2, 1)]).await;
    // A handler's own failure and a crash count alike.
    let disposition = Disposition::RetryAfter { delay: Duration::ZERO, error: "io".into() };
    finish(&t.store, vec![Ended { claim: claim(2, 1), disposition }]).await;
    assert_eq!(brief(&claim_due(&t.store, &a, 1).await), [(id(2), 2, 2)]);
    start(&t.store, &a, vec![claim(2, 2)]).await;
    let reaped = ask(&t.store, Reap { owner: a, renewals: 0, ended: true }).await.unwrap().unwrap();
    assert_eq!(reaped, Reaped { dead: vec![id(1), id(2)], ..Reaped::default() });
    let crash = "interrupted by the crash of its node";
    assert_eq!(recorded(&t, [1, 2]).await, [interrupted(crash, 1), interrupted(crash, 2)]);
    assert_eq!(claim_due(&t.store, &b, 9).await, []);
}

async fn what_runs_at_most_once_is_over_by_whatever_cuts_it_off(t: Subject) {
    let [a, b, c] = register(&t.store, ["a", "b", "c"]).await;
    let once = |n, owner: &Owner| {
        let terms = Terms { at_most_once: true, ..Terms::default() };
        NewJob { spec: JobSpec { terms, ..spec(n) }.into(), ..claimed(n, owner) }
    };
    insert(&t.store, &a, vec![once(1, &a), once(2, &a), once(3, &a), once(4, &a)]).await;
    insert(&t.store, &b, vec![once(5, &b), once(6, &b)]).await;
    start(&t.store, &a, vec![claim(1, 1), claim(2, 1), claim(3, 1)]).await;
    start(&t.store, &b, vec![claim(5, 1)]).await;
    let error = "too late".to_owned();
    let ended = Ended { claim: claim(1, 1), disposition: Disposition::Interrupted(error.clone()) };
    assert_eq!(finish(&t.store, vec![ended]).await, [true]);
    // What was never begun may be begun again.
    let unstart = Unstart { owner: a.clone(), claims: vec![claim(2, 1)] };
    assert_eq!(ask(&t.store, unstart).await, Ok(1));
    let reaped = Reap { owner: a, renewals: 0, ended: false };
    let reaped = ask(&t.store, reaped).await.unwrap().unwrap();
    assert_eq!((reaped.buffered, reaped.dead), (vec![id(4)], vec![id(3)]));
    assert_eq!(ask(&t.store, Retire { owner: b }).await, Ok(1));
    let [lapsed, stopped] =
        ["its node's lease ran out while it ran", "cut off by the stop of its node"];
    assert_eq!(
        recorded(&t, [1, 3, 5]).await,
        [
            Some(Recorded::Interrupted { error, attempts: 1 }),
            interrupted(lapsed, 1),
            interrupted(stopped, 1)
        ]
    );
    let mut left = brief(&claim_due(&t.store, &c, 9).await);
    left.sort_unstable();
    assert_eq!(left, [(id(2), 3, 1), (id(4), 3, 1), (id(6), 3, 1)]);
}

async fn a_lapse_is_no_crash(t: Subject) {
    let [mut a] = register(&t.store, ["a"]).await;
    insert(&t.store, &a, vec![claimed(1, &a)]).await;
    let mut token = 1;
    for lapses in 1..=5 {
        start(&t.store, &a, vec![claim(1, token)]).await;
        let reap = Reap { owner: a.clone(), renewals: 0, ended: false };
        let reaped = ask(&t.store, reap).await.unwrap().unwrap();
        assert_eq!(reaped.interrupted, [id(1)], "after {lapses}");
        let [again] = register(&t.store, ["a"]).await;
        a = Owner { generation: Generation(lapses + 1), ..again };
        assert_eq!(claim_due(&t.store, &a, 1).await, [], "not before a moment has passed");
        t.clock.advance(Duration::from_secs(1));
        let job = &claim_due(&t.store, &a, 1).await[0];
        assert_eq!(job.attempt, 1, "nothing has failed");
        token = job.token.0;
    }
    let row = &ask(&t.store, Lookup { jobs: vec![id(1)] }).await.unwrap()[0];
    assert_eq!(row.last_error.as_deref(), Some("its node's lease ran out while it ran"));
}

async fn a_lease_ends_as_it_was_foretold(t: Subject) {
    let [a, b] = register(&t.store, ["a", "b"]).await;
    insert(&t.store, &a, vec![claimed(1, &a)]).await;
    start(&t.store, &a, vec![claim(1, 1)]).await;
    let foretell = |end| Foretell { owner: a.clone(), end };
    // Killed while it drained: neither a crash, nor a lapse.
    ask(&t.store, foretell(LeaseEnd::Stop)).await.unwrap();
    let reap = Reap { owner: a.clone(), renewals: 0, ended: true };
    assert_eq!(ask(&t.store, reap).await.unwrap().unwrap().interrupted, [id(1)]);
    assert_eq!(brief(&claim_due(&t.store, &b, 1).await), [(id(1), 3, 1)]);
    start(&t.store, &b, vec![claim(1, 3)]).await;
    // Brought down by what ran there, and retired in order.
    ask(&t.store, Foretell { owner: b.clone(), end: LeaseEnd::Crash }).await.unwrap();
    ask(&t.store, Retire { owner: b }).await.unwrap();
    let [c] = register(&t.store, ["c"]).await;
    assert_eq!(brief(&claim_due(&t.store, &c, 1).await), [(id(1), 5, 2)]);
    let row = &ask(&t.store, Lookup { jobs: vec![id(1)] }).await.unwrap()[0];
    assert_eq!(row.last_error.as_deref(), Some("interrupted by the crash of its node"));
}

async fn what_is_given_up_counts_no_attempt(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    insert(&t.store, &a, vec![claimed(1, &a)]).await;
    start(&t.store, &a, vec![claim(1, 1)]).await;
    let (delay, error) = (Duration::from_secs(1), "it lapsed".to_owned());
    let disposition = Disposition::GivenUp { delay, error };
    assert_eq!(finish(&t.store, vec![Ended { claim: claim(1, 1), disposition }]).await, [true]);
    assert_eq!(claim_due(&t.store, &a, 1).await, []);
    t.clock.advance(delay);
    assert_eq!(brief(&claim_due(&t.store, &a, 1).await), [(id(1), 2, 1)]);
}

async fn what_waits_is_told_by_priority(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    let upcoming = async || ask(&t.store, NextDue { node: node("a") }).await.unwrap();
    assert_eq!(upcoming().await, Upcoming::default());
    let with = |n, priority| unclaimed(JobSpec { priority, ..spec(n) }, "b");
    let foreign = JobSpec { handler: handler("nobody"), priority: 99, ..spec(4) };
    let jobs = vec![with(1, 3), with(2, 7), with(3, -1), unclaimed(foreign, "a")];
    insert(&t.store, &a, jobs).await;
    assert_eq!(upcoming().await, Upcoming { due_in: None, highest: Some(7) });
}

async fn a_claim_takes_only_what_its_node_runs(t: Subject) {
    let at_least = Generation(1);
    for (name, handlers) in [("a", set(&["digest", "rare"])), ("b", set(&["archive"]))] {
        let (node, gossip, over) = (node(name), None, None);
        ask(
            &t.store,
            Register {
                node,
                at_least,
                gossip,
                over,
                ended: true,
                process: None,
                slots: 2,
                handlers,
            },
        )
        .await
        .unwrap();
    }
    let (a, b) = (owner("a", 1), owner("b", 1));
    let job = |n, name, priority, due_ms| {
        unclaimed(JobSpec { handler: handler(name), priority, due: at(due_ms), ..spec(n) }, "a")
    };
    let jobs = vec![
        job(1, "archive", 9, 0),
        job(2, "digest", 0, 0),
        job(3, "rare", 5, 0),
        job(4, "digest", 7, 0),
        job(5, "archive", 0, 500),
        job(6, "nobody", 0, 0),
        job(7, "nobody", 0, 900),
        job(8, "digest", 0, 700),
    ];
    insert(&t.store, &a, jobs).await;
    let next_due = async |of| ask(&t.store, NextDue { node: node(of) }).await.unwrap().due_in;
    assert_eq!(next_due("a").await, Some(Duration::from_millis(700)));
    assert_eq!(next_due("b").await, Some(Duration::from_millis(500)));
    assert_eq!(next_due("c").await, None, "it never registered");
    assert_eq!(brief(&claim_due(&t.store, &a, 2).await), [(id(4), 1, 1), (id(3), 1, 1)]);
    assert_eq!(brief(&claim_due(&t.store, &a, 9).await), [(id(2), 1, 1)]);
    t.clock.advance(Duration::from_secs(1));
    assert_eq!(brief(&claim_due(&t.store, &b, 9).await), [(id(1), 1, 1), (id(5), 1, 1)]);
    assert_eq!(state(&t.store, 8).await, JobState::Scheduled, "it is not for b to queue");
    // Its next generation runs something else.
    let handlers = set(&["nobody"]);
    let (node, gossip, over) = (node("b"), None, None);
    ask(
        &t.store,
        Register { node, at_least, gossip, over, ended: true, process: None, slots: 2, handlers },
    )
    .await
    .unwrap();
    assert_eq!(brief(&claim_due(&t.store, &owner("b", 2), 9).await).len(), 2);
}

async fn what_nobody_runs_is_counted_and_sets_are_on_record(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    let job = |n, name, due_ms| {
        unclaimed(JobSpec { handler: handler(name), due: at(due_ms), ..spec(n) }, "a")
    };
    let jobs = vec![
        job(1, "digest", 0),
        job(2, "short", 0),
        job(3, "short", 500),
        job(4, "late", 900),
        claimed(5, &a),
    ];
    insert(&t.store, &a, jobs).await;
    let unserved = async |by: &[HandlersDigest]| {
        let unserved = ask(&t.store, Unserved { by: by.to_vec() }).await.unwrap();
        unserved.into_iter().map(|it| (it.handler.to_string(), it.waiting)).collect::<Vec<_>>()
    };
    let rows = |rows: &[(&str, u64)]| -> Vec<(String, u64)> {
        rows.iter().map(|(name, n)| ((*name).into(), *n)).collect()
    };
    let digest = handlers().digest();
    assert_eq!(unserved(&[digest]).await, rows(&[("late", 1), ("short", 2)]));
    assert_eq!(unserved(&[]).await, rows(&[("digest", 1), ("late", 1), ("short", 2)]));
    let wide = set(&["digest", "late", "short"]);
    assert_eq!(unserved(&[wide.digest(), digest]).await.len(), 2, "nobody registered it");
    let (at_least, gossip, over) = (Generation(1), None, None);
    let (ended, process, slots) = (true, None, 2);
    let (node, handlers) = (node("w"), wide.clone());
    let wider = Register { node, at_least, gossip, over, ended, process, slots, handlers };
    ask(&t.store, wider).await.unwrap();
    assert_eq!(unserved(&[wide.digest()]).await, []);
    for (set, found) in [(wide.clone(), Some(wide)), (set(&["x"]), None)] {
        let digest = set.digest();
        assert_eq!(ask(&t.store, HandlersOf { digest }).await, Ok(found));
    }
}

async fn list(t: &Subject, filter: JobFilter) -> Vec<JobId> {
    let page = ask(&t.store, ListJobs { filter, before: None, max: 100 }).await.unwrap();
    assert_eq!(page.next, None);
    page.jobs.into_iter().map(|job| job.id).collect()
}

async fn jobs_are_listed_newest_first_in_pages(t: Subject) {
    let all = ListJobs { max: 2, ..ListJobs::default() };
    assert_eq!(ask(&t.store, all.clone()).await, Ok(JobPage::default()));
    let [a] = register(&t.store, ["a"]).await;
    let jobs = [3, 1, 4, 5, 2].map(|n| unclaimed(spec(n), "a"));
    insert(&t.store, &a, jobs.to_vec()).await;
    let (mut before, mut pages) = (None, Vec::new());
    loop {
        let page = ask(&t.store, ListJobs { before, ..all.clone() }).await.unwrap();
        pages.push(page.jobs.iter().map(|job| job.id).collect::<Vec<_>>());
        // What comes meanwhile is newer than all that follows.
        insert(&t.store, &a, vec![unclaimed(spec(10 + pages.len() as u64), "a")]).await;
        before = page.next;
        if before.is_none() {
            break;
        }
    }
    assert_eq!(pages, [vec![id(2), id(5)], vec![id(4), id(1)], vec![id(3)]]);
    let none = ask(&t.store, ListJobs { max: 0, ..all }).await.unwrap();
    assert_eq!(none.jobs.len(), 1, "a page has room for one");
}

async fn a_list_has_what_its_filter_says(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    let of = |n, name: &str, tenant: &str| {
        let (handler, tenant) = (handler(name), tenant.parse().unwrap());
        unclaimed(JobSpec { handler, tenant, enqueued_ms: START_MS + n, ..spec(n) }, "a")
    };
    let later = unclaimed(JobSpec { due: at(50), ..spec(7) }, "a");
    let jobs = vec![
        of(1, "digest", "x"),
        of(2, "archive", "x"),
        of(3, "archive", "y"),
        of(4, "archive", "x"),
        claimed(5, &a),
        claimed(6, &a),
        later,
        claimed(8, &a),
    ];
    insert(&t.store, &a, jobs).await;
    start(&t.store, &a, vec![claim(6, 1), claim(8, 1)]).await;
    finish(
        &t.store,
        vec![Ended { claim: claim(8, 1), disposition: Disposition::Dead("no".into()) }],
    )
    .await;
    ask(&t.store, Cancel { jobs: vec![id(2)] }).await.unwrap();

    let states = |states: &[JobState]| JobFilter { states: states.to_vec(), ..Default::default() };
    assert_eq!(list(&t, states(&[JobState::Queued])).await, [4, 3, 1].map(id));
    assert_eq!(list(&t, states(&[JobState::Claimed])).await, [id(5)]);
    assert_eq!(list(&t, states(&[JobState::Running, JobState::Claimed])).await, [6, 5].map(id));
    assert_eq!(list(&t, states(&[JobState::Dead])).await, [id(8)]);
    assert_eq!(list(&t, states(&[JobState::Cancelled, JobState::Dead])).await, [8, 2].map(id));
    assert_eq!(list(&t, states(&[JobState::Dead, JobState::Scheduled])).await, [8, 7].map(id));
    assert_eq!(list(&t, states(&[JobState::Succeeded])).await, []);

    let archive = JobFilter { handler: Some(handler("archive")), ..Default::default() };
    assert_eq!(list(&t, archive.clone()).await, [4, 3, 2].map(id));
    let of_x = JobFilter { tenant: Some("x".parse().unwrap()), ..archive.clone() };
    assert_eq!(list(&t, of_x.clone()).await, [4, 2].map(id));
    let dead_of_x = JobFilter { states: vec![JobState::Cancelled], ..of_x };
    assert_eq!(list(&t, dead_of_x).await, [id(2)]);
    let unknown = JobFilter { handler: Some(handler("nobody")), ..Default::default() };
    assert_eq!(list(&t, unknown).await, []);
    let between = JobFilter {
        accepted_from_ms: Some(START_MS + 2),
        accepted_before_ms: Some(START_MS + 4),
        ..JobFilter::default()
    };
    assert_eq!(list(&t, between).await, [3, 2].map(id));
    let ever = JobFilter { accepted_before_ms: Some(u64::MAX), ..archive };
    assert_eq!(list(&t, ever).await, [4, 3, 2].map(id));

    let keyed =
        |n, key: &str| unclaimed(JobSpec { key: Some(key.into()), priority: -3, ..spec(n) }, "a");
    insert(&t.store, &a, vec![keyed(9, "ada"), keyed(10, "adam")]).await;
    let filter = JobFilter { key: Some("ada".into()), ..JobFilter::default() };
    let jobs = ask(&t.store, ListJobs { filter, before: None, max: 9 }).await.unwrap().jobs;
    let told: Vec<_> = jobs.iter().map(|job| (job.id, job.key.as_deref(), job.priority)).collect();
    assert_eq!(told, [(id(9), Some("ada"), -3)]);
}

async fn a_summary_tells_how_a_job_stands(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    let later = unclaimed(JobSpec { due: Due::After { ms: 500 }, ..spec(1) }, "a");
    insert(&t.store, &a, vec![later, claimed(2, &a), claimed(3, &a)]).await;
    start(&t.store, &a, vec![claim(2, 1), claim(3, 1)]).await;
    t.clock.advance(Duration::from_millis(20));
    let delay = Duration::from_millis(70);
    let again = Disposition::RetryAfter { delay, error: "io".into() };
    finish(&t.store, vec![Ended { claim: claim(2, 1), disposition: again }, succeeded(3, 1)]).await;
    t.clock.advance(Duration::from_millis(10));
    let jobs = ask(&t.store, ListJobs { max: 9, ..ListJobs::default() }).await.unwrap().jobs;
    let of = |n| JobSummary {
        id: id(n),
        handler: handler("digest"),
        tenant: "default".parse().unwrap(),
        key: spec(n).key,
        priority: 0,
        state: JobState::Scheduled,
        attempts: 0,
        max_attempts: 3,
        accepted_ms: START_MS,
        due_in: None,
        finished_ms: None,
        owner: None,
        error: None,
    };
    let ended = JobSummary {
        state: JobState::Succeeded,
        attempts: 1,
        finished_ms: Some(START_MS + 20),
        owner: Some(node("a")),
        ..of(3)
    };
    let failed = JobSummary {
        state: JobState::Failed,
        attempts: 1,
        due_in: Some(Duration::from_millis(60)),
        error: Some("io".into()),
        ..of(2)
    };
    let scheduled = JobSummary { due_in: Some(Duration::from_millis(470)), ..of(1) };
    assert_eq!(jobs, [ended, failed, scheduled]);
}

async fn a_job_is_read_whole_with_the_errors_of_its_last_attempts(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    assert_eq!(ask(&t.store, ReadJob { job: id(1) }).await, Ok(None));
    let full = JobSpec { key: Some("k".into()), priority: 3, max_attempts: 99, ..spec(1) };
    let read = async || ask(&t.store, ReadJob { job: id(1) }).await.unwrap().unwrap();
    insert(&t.store, &a, vec![unclaimed(full.clone(), "b")]).await;
    let new = read().await;
    assert_eq!((&*new.spec, &new.affinity, new.errors), (&full, &node("b"), vec![]));
    assert_eq!(
        (new.result, new.charges, new.summary.state),
        (None, Charges::default(), JobState::Queued)
    );

    let attempts = ATTEMPT_ERRORS_MAX as u64 + 2;
    for n in 1..=attempts {
        let claimed = claim_due(&t.store, &a, 1).await;
        let claim = claimed[0].claim();
        start(&t.store, &a, vec![claim]).await;
        t.clock.advance(Duration::from_millis(1));
        let (delay, error) = (Duration::ZERO, format!("no {n}"));
        let disposition = if n == attempts {
            // It does not count, and is attempt 12 all the same.
            Disposition::GivenUp { delay, error }
        } else {
            Disposition::RetryAfter { delay, error }
        };
        assert_eq!(finish(&t.store, vec![Ended { claim, disposition }]).await, [true]);
    }
    let error = |n: u64| AttemptError {
        at_ms: START_MS + n,
        attempt: n as u32,
        node: node("a"),
        error: format!("no {n}"),
    };
    let failed = read().await;
    assert_eq!(failed.errors, (3..=attempts).map(error).collect::<Vec<_>>());
    assert_eq!(failed.summary.attempts, attempts as u32 - 1);

    // A crash is an error too, and what is done to a stale claim is none.
    let claim = claim_due(&t.store, &a, 1).await[0].claim();
    start(&t.store, &a, vec![claim]).await;
    let reap = Reap { owner: a.clone(), renewals: 0, ended: true };
    assert!(ask(&t.store, reap).await.unwrap().is_some());
    let disposition = Disposition::Dead("late".into());
    assert_eq!(finish(&t.store, vec![Ended { claim, disposition }]).await, [false]);
    let crashed = read().await;
    let last = crashed.errors.last().unwrap();
    assert_eq!((last.attempt, &*last.error), (attempts as u32, INTERRUPTED));
    assert_eq!(crashed.charges, Charges { crashes: 1, lapses: 0 });
    assert_eq!(crashed.errors.len(), ATTEMPT_ERRORS_MAX);
}

async fn the_dead_are_replayed_from_the_beginning(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    let jobs = vec![claimed(1, &a), unclaimed(spec(2), "a"), claimed(3, &a), claimed(4, &a)];
    insert(&t.store, &a, jobs).await;
    start(&t.store, &a, vec![claim(1, 1), claim(3, 1)]).await;
    let dead = Ended { claim: claim(1, 1), disposition: Disposition::Dead("no".into()) };
    finish(&t.store, vec![dead, succeeded(3, 1)]).await;
    ask(&t.store, Cancel { jobs: vec![id(2)] }).await.unwrap();
    t.clock.advance(Duration::from_millis(40));
    let all = [2, 9, 3, 4, 1].map(id).to_vec();
    let replay = Replay { jobs: all };
    assert_eq!(ask(&t.store, replay.clone()).await, Ok(vec![id(2), id(1)]));
    assert_eq!(ask(&t.store, replay).await, Ok(vec![]), "once");
    let read = ask(&t.store, ReadJob { job: id(1) }).await.unwrap().unwrap();
    let JobSummary { state, attempts, finished_ms, owner, error, .. } = read.summary;
    assert_eq!((state, attempts, finished_ms), (JobState::Queued, 0, None));
    assert_eq!((owner, error), (None, None));
    assert_eq!(read.errors.len(), 1, "what went wrong stays on record");

    t.clock.advance(Duration::from_millis(5));
    let claimed = claim_due(&t.store, &a, 10).await;
    assert_eq!(brief(&claimed), [(id(1), 3, 1), (id(2), 2, 1)]);
    assert_eq!(claimed[0].due_for, Duration::from_millis(5), "due since it was replayed");
    assert_eq!(finish(&t.store, vec![succeeded(1, 1)]).await, [false], "the first life is over");
    start(&t.store, &a, vec![claim(1, 3)]).await;
    assert_eq!(finish(&t.store, vec![succeeded(1, 3)]).await, [true]);
    let counts = ask(&t.store, CountJobs).await.unwrap();
    assert_eq!((counts.of(JobState::Succeeded), counts.of(JobState::Dead)), (2, 0));
}

async fn old_jobs_are_pruned_in_steps_by_the_time_of_their_end(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    insert(&t.store, &a, (1..=6).map(|n| claimed(n, &a)).collect()).await;
    // They end in the order 3, 1, 2, 4, a second apart; 5 and 6 never do.
    for n in [3, 1, 2, 4] {
        start(&t.store, &a, vec![claim(n, 1)]).await;
        let dead = Ended { claim: claim(n, 1), disposition: Disposition::Dead("no".into()) };
        finish(&t.store, vec![if n == 1 { dead } else { succeeded(n, 1) }]).await;
        t.clock.advance(Duration::from_secs(1));
    }
    let prune = async |state, age_s, max| {
        ask(&t.store, Prune { state, age: Duration::from_secs(age_s), max }).await.unwrap()
    };
    let left = async || list(&t, JobFilter::default()).await;
    assert_eq!(prune(JobState::Succeeded, 5, 10).await, 0);
    t.clock.set_time_of_day(3_600_000);
    assert_eq!(prune(JobState::Succeeded, 5, 10).await, 0, "a clock that is set ages nobody");
    t.clock.set_time_of_day(-3_600_000);
    assert_eq!(prune(JobState::Succeeded, u64::MAX, 10).await, 0);
    assert_eq!(prune(JobState::Claimed, 0, 10).await, 0, "what has not ended stays");
    assert_eq!(prune(JobState::Succeeded, 2, 1).await, 1);
    assert_eq!(left().await, [6, 5, 4, 2, 1].map(id));
    assert_eq!(prune(JobState::Succeeded, 2, 10).await, 1);
    assert_eq!(left().await, [6, 5, 4, 1].map(id));
    assert_eq!(prune(JobState::Dead, 3, 10).await, 1);
    assert_eq!(ask(&t.store, ReadJob { job: id(1) }).await, Ok(None));
    assert_eq!(ask(&t.store, CountJobs).await.unwrap().total(), 3);
    // Its id is free, and it has no past.
    assert_eq!(insert(&t.store, &a, vec![unclaimed(spec(1), "a")]).await, [Inserted::Unclaimed]);
    let again = ask(&t.store, ReadJob { job: id(1) }).await.unwrap().unwrap();
    assert_eq!((again.errors, again.summary.state), (vec![], JobState::Queued));
}
