//! The generated flows of `tests/jobs/flows/generated.rs`, on PostgreSQL.

use meshwork::MeshBuilder;
use meshwork_test_support::generated::harness::{check_with_pruning, check_with_restarts, seeds};
use meshwork_test_support::generated::program::Mix;
use meshwork_test_support::stores::SERVER;

#[test_macros::actix]
async fn restarts_repeat_only_the_steps_that_an_aborted_node_had_begun() {
    for (database, drains) in [("generated_drains", true), ("generated_aborts", false)] {
        SERVER.create(database, None);
        let configure =
            |node: MeshBuilder| node.slots(4).store(SERVER.url(database).parse().unwrap());
        check_with_restarts(seeds(12), Mix::Faulty, drains, configure).await;
    }
}

#[test_macros::actix]
async fn pruning_between_crashes_does_not_change_the_effects_of_generated_flows() {
    SERVER.create("generated_pruning", None);
    check_with_pruning(seeds(12), SERVER.url("generated_pruning").parse().unwrap()).await;
}

#[test_macros::actix]
async fn racing_flows_keep_their_rules_across_restarts() {
    for (database, drains) in [("racing_drains", true), ("racing_aborts", false)] {
        SERVER.create(database, None);
        let configure = |node: MeshBuilder| node.store(SERVER.url(database).parse().unwrap());
        check_with_restarts(seeds(20), Mix::Racing, drains, configure).await;
    }
}
