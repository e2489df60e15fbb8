//! Tests how long the results of a dead client are kept, and how the next client with its name
//! learns that some were dropped.

use std::time::Duration;

use meshwork::passes::{ClientOptions, JoinError, Pass, PassClient, Passes};
use meshwork_actors::passes::directory::recovery::ReclaimReport;
use meshwork_actors::passes::directory::recovery::Reclaimer;
use meshwork_actors::passes::directory::recovery::ReclaimerOptions;
use meshwork_actors::runtime::clock::Clock;
use meshwork_protocol::passes::recovery::Input;
use meshwork_test_support::harness::{Named, Process, Role, receive_line, send_line};
use meshwork_test_support::passes::{collect, join};
use meshwork_test_support::wait::until;

use crate::pool::{Pool, outwait};

pub(crate) const TESTS: &[Named<fn()>] = &[
    ("retention::replies_with_a_long_retention_are_kept_while_those_of_other_clients_expire", kept),
    ("retention::a_restarted_client_has_its_whole_retention_time_to_collect_old_replies", || {
        returns("3600", Duration::ZERO);
    }),
    (
        "retention::the_time_to_collect_an_inherited_reply_starts_when_the_client_first_sees_it",
        || {
            returns("0", Duration::from_secs(4));
        },
    ),
    ("retention::a_client_learns_that_its_results_expired", expired),
    ("retention::a_new_client_is_refused_if_clients_with_long_retentions_fill_the_directory", full),
];

pub(crate) const ROLES: &[Named<Role>] = &[("submitter", submitter)];

/// Runs a client that submits 100 passes and collects none. Its arguments are the directory, its
/// name, and how many seconds its replies are kept.
fn submitter(words: &[&str]) {
    actix_rt::System::new().block_on(async {
        let retention = Duration::from_secs(words[2].parse().unwrap());
        let builder = Passes::builder(words[0]).name(words[1]).orphans_after(retention);
        let passes = builder.start().await.unwrap();
        for _ in 0..100 {
            passes.client().submit(&Pass::named("echo", vec![])).unwrap();
        }
        send_line("submitted");
        receive_line();
    });
}

fn crash(pool: &Pool, name: &str, seconds: &str) {
    let mut client =
        Process::start("submitter", &[pool.directory.to_str().unwrap(), name, seconds]);
    client.expect("submitted");
    until("all have run", || {
        let left = pool.host.snapshot().unwrap().in_flight;
        left.ready + left.claimed == 0
    });
    client.kill();
}

fn kept() {
    let pool = Pool::new();
    let _worker = pool.worker(1);
    crash(&pool, "patient", "3600");
    (0..16).for_each(|number| crash(&pool, &format!("other {number}"), "60"));
    // The client table had only 14 free rows for those 16 clients, so the first of them was
    // evicted.
    let evicted = join(&pool.host, "other 0");
    assert_eq!((evicted.dropped_replies(), evicted.poll(|_| {})), (100, 0));
    let mut reclaimer = Reclaimer::new(&pool.host, ReclaimerOptions::default());
    until("the others have expired", || {
        let later = Clock.now() + Duration::from_secs(3_000);
        reclaimer.handle(later, Input::FullScan, &mut ReclaimReport::default()).unwrap();
        pool.host.snapshot().unwrap().in_flight.done <= 100
    });
    let patient = join(&pool.host, "patient");
    assert_eq!((collect(&patient, 100).len(), patient.dropped_replies()), (100, 0));
}

/// Restarts a crashed client, which now keeps its replies for `seconds`. The client is idle for
/// `adopted_for`, and must then still receive all of its old replies.
fn returns(seconds: &str, adopted_for: Duration) {
    let pool = Pool::new();
    let _worker = pool.worker(1);
    crash(&pool, "late", "3600");
    let (name, no_worker_after) = ("late".into(), Duration::ZERO);
    let options = ClientOptions { name, no_worker_after, adopted_for, ..ClientOptions::default() };
    let client = PassClient::join(&pool.host, options).unwrap();
    client.keep_replies_for(Duration::from_secs(seconds.parse().unwrap()));
    std::thread::sleep(adopted_for);
    actix_rt::System::new().block_on(outwait(&client));
    assert_eq!(client.dropped_replies(), 0);
    assert_eq!(collect(&client, 100).len(), 100);
}

fn expired() {
    let pool = Pool::new();
    let _worker = pool.worker(1);
    crash(&pool, "hasty", "0");
    until("its row is free", || pool.host.snapshot().unwrap().clients.len() == 1);
    assert_eq!(join(&pool.host, "stranger").dropped_replies(), 0);
    assert_eq!(join(&pool.host, "hasty").dropped_replies(), 100);
    assert_eq!(join(&pool.host, "hasty").dropped_replies(), 0);
}

fn full() {
    let pool = Pool::new();
    for number in 0..15 {
        let client = join(&pool.host, &number.to_string());
        client.keep_replies_for(Duration::MAX);
        client.submit(&Pass::named("echo", vec![])).unwrap();
    }
    let error = PassClient::join(&pool.host, ClientOptions::default()).unwrap_err();
    assert!(matches!(error, JoinError::Full { .. }) && error.to_string().contains("--max-clients"));
    assert_eq!(join(&pool.host, "7").room(), 511);
}
