//! Runs the examples that use passes.

use std::os::unix::process::ExitStatusExt;

use meshwork::passes::PassHost;
use meshwork_test_support::program::example;
use meshwork_test_support::workers::Program;
use rustix::process::Signal;

#[test]
fn one_process_submits_to_its_own_workers() {
    let (status, said) = Program::start(&example("passes_single"), &[]).ended();
    assert!(status.success());
    assert_eq!(
        said.lines().collect::<Vec<_>>(),
        [
            "called: desserts",
            "submitted: \"drawer\" came back as \"reward\"",
            "submitted: \"deliver\" came back as \"reviled\"",
            "submitted: \"stop\" came back as \"pots\"",
            "submitted: \"\" came back as \"the closure failed: nothing to reverse\"",
        ]
    );
}

#[test]
fn coordinator_gets_all_replies_despite_killed_worker() {
    let folder = tempfile::tempdir().unwrap();
    // The first process that opens the directory creates it.
    let directory = folder.path().join("primes").display().to_string();
    let worker = example("passes_worker");
    let mut coordinator = Program::start(&example("passes_coordinator"), &[&directory, "100"]);
    let start = |name| Program::start(&worker, &[&directory, "--name", name]);
    let (mut victim, mut other) = (start("worker-1"), start("worker-2"));
    let line = |name, process: &Program, what| format!("{name} ({}) {what}", process.pid());
    let both = [line("worker-1", &victim, "joined"), line("worker-2", &other, "joined")];
    coordinator.expect_lines(&[&both[0], &both[1], "10 of 100 returned"]);
    victim.send(Signal::KILL);
    assert_eq!(victim.ended().0.signal(), Some(Signal::KILL.as_raw()));
    coordinator.expect_lines(&[&line("worker-1", &victim, "is gone")]);
    let mut third = start("worker-3");
    coordinator.expect_lines(&[&line("worker-3", &third, "joined")]);
    let (status, said) = coordinator.ended();
    assert!(status.success(), "{said}");
    let said: Vec<_> = said.lines().collect();
    let [.., returned, primes] = said[..] else { panic!("{said:?}") };
    assert!(returned.starts_with("all 100 returned, "), "{returned}");
    assert_eq!(primes, "there are 148933 primes below 2000000");

    // The workers clean up after the coordinator, and exit on SIGTERM.
    let snapshot = || PassHost::look(directory.as_ref()).unwrap();
    while !snapshot().clients.is_empty() {
        std::thread::yield_now();
    }
    for worker in [&mut other, &mut third] {
        worker.send(Signal::TERM);
        let (status, said) = worker.ended();
        assert!(status.success() && said.is_empty(), "{status}: {said}");
    }
    assert_eq!(snapshot().workers, []);
}
