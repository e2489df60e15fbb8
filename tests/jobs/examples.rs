//! Runs the examples that kill their own nodes and check the result.

use std::process::Command;

use meshwork_test_support::program::example;

fn assert_ends_with(name: &str, arguments: &[&str], verdict: &str) {
    let output = Command::new(example(name)).args(arguments).output().unwrap();
    assert!(output.status.success() && output.stdout.ends_with(verdict.as_bytes()), "{output:?}");
}

#[test]
fn each_order_is_shipped_or_refunded_once() {
    assert_ends_with("order", &[], "each exactly once\n");
}

#[test]
fn the_auction_survives_its_owner() {
    assert_ends_with("auction", &["--check"], "the same winner and the complete output.\n");
}

#[test]
fn the_bank_keeps_its_total() {
    assert_ends_with("bank", &[], "the total is still 10000\n");
}

#[test]
fn each_period_is_billed_once() {
    assert_ends_with("subscription", &["300"], "each exactly once\n");
}
