//! Runs the fair actor example.

use std::process::Command;

use meshwork_test_support::program::example;

#[test]
fn fair_actor_yields_within_its_budget() {
    let output = Command::new(example("fair_actor")).output().unwrap();
    let said = String::from_utf8(output.stdout).unwrap();
    assert!(output.status.success(), "{said}");
    assert!(said.contains("while a million messages were queued"), "{said}");
    let most = said.split("messages_max: ").nth(1).unwrap().split(',').next().unwrap();
    assert!(most.parse::<u64>().unwrap() <= 64, "{said}");
}
