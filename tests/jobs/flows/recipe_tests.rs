//! Tests the manual's recipes, with a replay after every step.

use std::time::Duration;

use meshwork::prelude::*;
use meshwork::testing::TestMesh;
use meshwork_test_support::manual::assert_generated;

use super::recipes::*;
use crate::fixtures::Log;

#[test]
fn manual_shows_the_tested_recipes() {
    for recipe in include_str!("recipes.rs").split("// Recipe: ").skip(1) {
        let (name, code) = recipe.split_once('\n').unwrap();
        let block = format!("```rust\n{}\n```", code.trim().replace("pub(super) ", ""));
        assert_generated("docs/flows/recipes.md", name, &block);
    }
}

async fn start() -> (TestMesh, Log) {
    let log = Log::default();
    (TestMesh::start(node(&log)).await.unwrap().replay_every_step(), log)
}

async fn pass(test: &TestMesh, time: Duration) {
    test.advance(time);
    assert_eq!(test.drain().await.halted, [""; 0]);
}

async fn begin<J: Job>(test: &TestMesh, job: J) -> Ticket<J> {
    let ticket = test.mesh().enqueue(Enqueue::new(&job)).await.unwrap();
    pass(test, Duration::ZERO).await;
    ticket
}

#[test_macros::actix]
async fn saga_books_once_and_is_undone_in_reverse_order() {
    let (test, log) = start().await;
    for (id, undone) in [(7, &[][..]), (13, &["cancel 1", "refund 13"])] {
        let trip = begin(&test, Trip(id)).await;
        pass(&test, MINUTE).await;
        assert_eq!(test.outcome(&trip).await.unwrap().succeeded().is_some(), undone.is_empty());
        assert_eq!(
            ["/charges", "/rooms", "/flights"].map(|it| log.count(&format!("{it} {id}"))),
            [1, 1, 2]
        );
        assert_eq!(log.take()[4..], *undone);
    }
}

#[test_macros::actix]
async fn saga_cancels_the_flight_if_the_room_fails() {
    let (test, log) = start().await;
    begin(&test, Trip(21)).await;
    pass(&test, MINUTE).await;
    pass(&test, DAY).await;
    assert_eq!(log.take()[4..], ["/rooms 21", "cancel flight 2", "refund 21"]);
}

#[test_macros::actix]
async fn approval_reminds_once_and_then_rejects() {
    let (test, log) = start().await;
    let (approved, ignored) = (begin(&test, Expense(1)).await, begin(&test, Expense(2)).await);
    test.mesh().signal(SendSignal::new(&approved, &Decision(true))).await.unwrap();
    pass(&test, 2 * DAY).await;
    pass(&test, 5 * DAY).await;
    assert_eq!(test.outcome(&approved).await, Some(Outcome::Succeeded(true)));
    assert_eq!(test.outcome(&ignored).await, Some(Outcome::Succeeded(false)));
    assert_eq!(log.take(), ["/requests 1", "/requests 2", "/reminders 2"]);
}

#[test_macros::actix]
async fn late_approval_does_not_answer_the_next_request() {
    let (test, log) = start().await;
    let agent = begin(&test, Agent(vec![1, 2])).await;
    pass(&test, DAY).await;
    let asked = log.take();
    for (nth, paid) in [(0, &[][..]), (1, &["/payments 2"])] {
        let request = asked[nth].split_once("? ").unwrap().1.into();
        test.mesh().signal(SendSignal::new(&agent, &Approved { request })).await.unwrap();
        pass(&test, MINUTE).await;
        assert_eq!(log.take(), paid);
    }
    assert_eq!(test.outcome(&agent).await, Some(Outcome::Succeeded(())));
}

#[test_macros::actix]
async fn session_outlasts_the_limit_on_steps() {
    let log = Log::default();
    let test = TestMesh::start(node(&log)).await.unwrap();
    for _ in 0..600 {
        say(test.mesh(), "ada", "Hello?").await.unwrap();
    }
    pass(&test, Duration::ZERO).await;
    let answers = log.take();
    assert_eq!(answers.len(), 600);
    assert_eq!(answers.iter().filter(|it| *it == "/answers 21").count(), 3, "three runs");
}

#[test_macros::actix]
async fn polling_uses_no_attempts_but_gives_up_at_its_time_limit() {
    let (test, log) = start().await;
    let export = begin(&test, Export(1)).await;
    for polls in 1..20 {
        assert_eq!(log.count("/status 1"), polls);
        pass(&test, MINUTE).await;
    }
    assert_eq!(test.outcome(&export).await, Some(Outcome::Succeeded(())));
    begin(&test, Export(2)).await;
    test.advance(DAY);
    assert_eq!(test.drain().await.dead, ["the export took too long"]);
}

#[test_macros::actix]
async fn signal_can_postpone_a_timer_or_bring_it_forward() {
    let (test, _) = start().await;
    let began = test.now();
    let trial = begin(&test, Trial(began + DAY)).await;
    for (days, outcome) in [(30, None), (4, Some(Outcome::Succeeded(())))] {
        test.mesh().signal(SendSignal::new(&trial, &Moved(began + days * DAY))).await.unwrap();
        pass(&test, 2 * DAY).await;
        assert_eq!(test.outcome(&trial).await, outcome);
    }
}

#[test_macros::actix]
async fn fan_out_has_at_most_three_unfinished_children() {
    let (test, _) = start().await;
    let album = begin(&test, Album((1..=7).collect())).await;
    for unfinished in [3, 3, 1] {
        assert_eq!(test.enqueued::<Resize>().await.len(), unfinished);
        pass(&test, MINUTE).await;
    }
    assert_eq!(test.outcome(&album).await, Some(Outcome::Succeeded(28)));
}

#[test_macros::actix]
async fn session_keeps_its_history_until_it_is_idle() {
    let (test, log) = start().await;
    for pause in [MINUTE, DAY, MINUTE] {
        say(test.mesh(), "ada", "Hello?").await.unwrap();
        test.drain().await;
        pass(&test, pause).await;
    }
    assert_eq!(log.take(), ["/answers 1", "/answers 3", "/answers 1"]);
}

#[test_macros::actix]
async fn lock_is_held_across_a_sleep() {
    let (test, log) = start().await;
    begin(&test, Release(1)).await;
    begin(&test, Release(2)).await;
    assert_eq!(log.take(), ["/builds 1", "/canaries 1", "/builds 2"]);
    pass(&test, 10 * MINUTE).await;
    assert_eq!(log.take(), ["/rollouts 1", "/canaries 2"]);
}

#[test_macros::actix]
async fn status_is_readable_while_the_flow_sleeps() {
    let (test, _) = start().await;
    let order = begin(&test, Order(1)).await;
    assert_eq!(status(test.mesh(), order.id()).await.unwrap().unwrap(), "waiting for the courier");
}
