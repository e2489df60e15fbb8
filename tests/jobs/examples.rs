//! Runs the examples that kill their own nodes and check the result.

use std::process::Command;

use meshwork_test_support::program::example;

fn assert_ends_with(name: &str, arguments: &[&str], verdict: &str) {
    let output = Command::new(example(name)).args(arguments).output().unwrap();
    assert!(output.status.success() && output.stdout.ends_with(verdict.as_bytes()), "{output:?}");
}

#[test]
fn order_example_ships_or_refunds_each_order_once() {
    assert_ends_with("order", &[], "each exactly once\n");
}

#[test]
fn auction_example_survives_the_death_of_the_node_that_owns_its_actor() {
    assert_ends_with("auction", &["--check"], "the same winner and the complete output.\n");
}

#[test]
fn bank_example_keeps_its_total_balance_while_nodes_are_killed() {
    assert_ends_with("bank", &[], "the total is still 10000\n");
}

#[test]
fn subscription_example_bills_each_period_once() {
    assert_ends_with("subscription", &["300"], "each exactly once\n");
}

#[test]
fn assistant_example_answers_every_question_although_a_node_is_killed() {
    assert_ends_with(
        "assistant",
        &["1"],
        "answered 200 questions, and stored none in plain text\n",
    );
}
