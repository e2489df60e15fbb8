//! Tests terminal output: line width, error messages, shell completions and manual pages.

use meshwork_test_support::cli::place::Place;
use meshwork_test_support::skip;

/// Returns `true` and reports the test as skipped if `program` is not installed.
#[track_caller]
fn lacks(program: &str) -> bool {
    let is_missing = std::process::Command::new(program).arg("--version").output().is_err();
    if is_missing {
        skip(format_args!("`{program}` is not installed"));
    }
    is_missing
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs the `script` of util-linux")]
fn nothing_is_wider_than_a_terminal_of_80_columns() {
    if lacks("script") {
        return;
    }
    let place = Place::new();
    let _node = place.node("--tag zone=somewhere");
    let id = place
        .run(0, r#"meshwork enqueue digest '{"path": "/no/such/file/anywhere/on/this/machine"}'"#);
    place.until("meshwork dead | grep digest && meshwork status | grep default");
    for command in [
        "--help",
        "node --help",
        "demo -h",
        "status",
        "jobs",
        &format!("jobs {}", id.trim()),
        "dead",
        "queues",
        "doctor --bind localhost:0",
        "runbook lease-lost",
        "sim --nodes 5",
        "node --id b --bind 192.0.2.1:1",
        "demo log --tenants --jobs 102 --headless",
    ] {
        let said = place.run(command.starts_with("node --id").into(), &format!("script -eqc 'stty cols 80 rows 24; NO_COLOR=1 RUST_LOG=off meshwork {command}' /dev/null"));
        println!("{said}");
        assert!(
            !said.is_empty() && said.lines().all(|line| line.chars().count() <= 80),
            "{command}"
        );
    }
}

#[test]
fn errors_name_the_flag() {
    let place = Place::new();
    for (status, flags, words) in [
        (2, "--slots -1", "--slots: slots is -1, must be 0 to 65536"),
        (2, "--run resize", "KIND=COMMAND"),
        (
            1,
            "--run a=b --run a=c",
            "--run: the job kind `a` has more than one command; use one --run flag per kind",
        ),
        (1, "--buffer 4 --steal-threshold 5", "--steal-threshold is 5"),
        (1, "--bind 192.0.2.1:1", "pass --insecure"),
        (1, "--bind localhost:0 --db no/jobs.db", "--db: "),
    ] {
        place.says(status, &format!("meshwork node --id a {flags}"), words);
    }
}

#[test]
fn completions_and_manuals_have_the_commands_for_people_and_no_others() {
    if lacks("bash") {
        return;
    }
    let place = Place::new();
    place.run(
        0,
        "meshwork completions bash >complete && bash -n complete && grep -e --run-timeout complete",
    );
    place.says(0, "meshwork man man && cat man/meshwork-node.1", "KIND=COMMAND");
    place.run(1, "meshwork demo-nod 2>suggested; grep -r 'demo.\\?-node' .");
    place.says(0, "meshwork runbook 'docs/RUNBOOK.md#lease-lost'", "raise `lease_term`");
}

#[test]
fn the_demo_does_not_stumble_over_its_own_output() {
    let place = Place::new();
    place.says(0, "echo >file; meshwork demo --jobs 200 >out 2>err && cat out", "over 1 file in");
    place.says(0, "meshwork demo --jobs 400 | tee out", "\nverified");
}
