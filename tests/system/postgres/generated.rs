//! The generated flows of `tests/jobs/generated`, on PostgreSQL.
#![allow(dead_code, reason = "the shared modules also serve tests on a simulated clock")]

#[path = "../../jobs/generated/handler.rs"]
mod handler;
#[path = "../../jobs/generated/harness.rs"]
mod harness;
#[path = "../../jobs/generated/program.rs"]
mod program;
#[path = "../../jobs/generated/world.rs"]
mod world;

use meshwork::MeshBuilder;
use meshwork_test_support::stores::SERVER;

use self::harness::{check_with_restarts, seeds};

#[actix::test]
async fn restarts_repeat_only_the_steps_that_an_aborted_node_had_begun() {
    for (database, drains) in [("generated_drains", true), ("generated_aborts", false)] {
        SERVER.create(database, None);
        let configure =
            |node: MeshBuilder| node.slots(4).store(SERVER.url(database).parse().unwrap());
        check_with_restarts(seeds(12), drains, configure).await;
    }
}
