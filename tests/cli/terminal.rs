//! Tests terminal output: line width, error messages, shell completions and manual pages.

use meshwork_test_support::cli::shell_dir::ShellDir;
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
    let shell = ShellDir::new();
    let _node = shell.node("--tag zone=somewhere");
    let id = shell
        .run(0, r#"meshwork enqueue digest '{"path": "/no/such/file/anywhere/on/this/machine"}'"#);
    shell.until("meshwork dead | grep digest && meshwork status | grep default");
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
        let said = shell.run(command.starts_with("node --id").into(), &format!("script -eqc 'stty cols 80 rows 24; NO_COLOR=1 RUST_LOG=off meshwork {command}' /dev/null"));
        println!("{said}");
        assert!(
            !said.is_empty() && said.lines().all(|line| line.chars().count() <= 80),
            "{command}"
        );
    }
}

#[test]
fn errors_name_the_flag() {
    let shell = ShellDir::new();
    for (status, flags, words) in [
        (2, "--slots -1", "--slots: slots is -1, must be 0 to 65536"),
        (2, "--run resize", "KIND=COMMAND"),
        (
            1,
            "--run a=b --run a=c",
            "--run: the job kind `a` has more than one command; use one --run or --worker flag per kind",
        ),
        (1, "--buffer 4 --steal-threshold 5", "--steal-threshold is 5"),
        (1, "--bind 192.0.2.1:1", "pass --insecure"),
        (1, "--bind localhost:0 --db no/jobs.db", "--db: "),
    ] {
        shell.assert_prints(status, &format!("meshwork node --id a {flags}"), words);
    }
}

#[test]
fn completions_and_man_pages_omit_hidden_commands() {
    if lacks("bash") {
        return;
    }
    let shell = ShellDir::new();
    shell.run(
        0,
        "meshwork completions bash >complete && bash -n complete && grep -e --run-timeout complete",
    );
    shell.assert_prints(0, "meshwork man man && cat man/meshwork-node.1", "KIND=COMMAND");
    shell.run(1, "meshwork demo-nod 2>suggested; grep -r 'demo.\\?-node' .");
    shell.assert_prints(
        0,
        "meshwork runbook 'docs/runbook/nodes.md#lease-lost'",
        "raise `lease_term`",
    );
}

#[test]
fn demo_ignores_its_own_output_files() {
    let shell = ShellDir::new();
    shell.assert_prints(
        0,
        "echo >file; meshwork demo --jobs 200 >out 2>err && cat out",
        "over 1 file in",
    );
    shell.assert_prints(0, "meshwork demo --jobs 400 | tee out", "\nverified");
}
