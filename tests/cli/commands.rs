//! Tests `meshwork node --run`.

use serde_json::{Value, json};

use meshwork_test_support::cli::shell_dir::{Node, ShellDir};

/// A node that runs a script for jobs of the kind `it`.
struct Script {
    node: Node,
    shell: ShellDir,
}

impl Script {
    fn new(text: &str, flags: &str) -> Self {
        let shell = ShellDir::new();
        std::fs::write(shell.0.path().join("text"), text).unwrap();
        // Let another process write the executable. Otherwise a concurrent fork of this process
        // could keep it open for writing, which prevents running it.
        shell.run(0, "install text script");
        Self { node: shell.node(&format!("--run it=./script {flags}")), shell }
    }

    fn enqueue(&self, words: &str) -> String {
        self.shell.run(0, &format!("meshwork enqueue it {words}")).trim().into()
    }

    fn ended(&self, id: &str) -> Value {
        ended(&self.shell, id)
    }

    fn run(&self, words: &str) -> Value {
        self.ended(&self.enqueue(words))
    }
}

/// Waits until the job has finished, and returns its details.
pub(crate) fn ended(shell: &ShellDir, id: &str) -> Value {
    shell.until(&format!(r#"meshwork jobs {id} --json | grep '"outcome":"'"#));
    serde_json::from_str(&shell.run(0, &format!("meshwork jobs {id} --json"))).unwrap()
}

/// The two ways to allow a job only one run.
pub(crate) const RUNS_ONCE: [&str; 2] = ["--max-attempts 1", "--at-most-once"];

pub(crate) fn assert_interrupted_by_shutdown(job: &Value) {
    assert_eq!(job["outcome"], "interrupted", "{job}");
    assert!(job["error"].to_string().contains("stopped because its node shut down"), "{job}");
}

/// A shell command that succeeds once the process whose id is in the file `pid` has exited. It
/// checks both `/proc` and `ps`, because a system may lack either.
pub(crate) const GONE: &str = "test -s pid && ! grep -s 'State:.[^Z]' /proc/$(cat pid)/status \
                    && ! ps -o stat= -p $(cat pid) | grep -v Z";
const HANGS: &str = "#!/bin/sh\ntrap '' TERM\nsleep 100 & echo $! >pid\nwait";

#[test]
fn script_exit_status_determines_outcome() {
    let text = r#"#!/bin/sh
        read -r status
        echo "$JOB_KIND of $JOB_TENANT"
        echo "attempt $JOB_ATTEMPT" >&2
        exit $status"#;
    let script = Script::new(text, "");
    assert_eq!(script.run("0 --tenant acme")["result"], "it of acme");
    assert_eq!(script.run("65")["error"], "exit status: 65: attempt 1");
    script.shell.until("grep 'ERROR.*failed permanently.*exit status: 65.*#dead-job' log");
    assert_eq!(
        script.run("3 --max-attempts 2")["error"],
        "exit status: 3: attempt 2 (attempt 2 of 2)"
    );
}

#[cfg(target_os = "linux")]
#[test]
fn command_runs_with_the_maximum_oom_score() {
    let script = Script::new("#!/bin/sh\ncat /proc/self/oom_score_adj", "");
    assert_eq!(script.run("0")["result"], 1_000);
}

#[test]
fn python_script_reads_and_returns_json() {
    let text = "#!/usr/bin/env python3\nimport json, sys\nprint(json.dumps({'sum': sum(json.load(sys.stdin))}))";
    let script = Script::new(text, "");
    assert_eq!(script.run("[1,18446744073709551614]")["result"], json!({ "sum": u64::MAX }));
    assert!(script.run("7 --max-attempts 1")["error"].as_str().unwrap().contains("TypeError"));
}

#[test]
fn hung_command_and_its_children_are_killed_on_timeout() {
    let script = Script::new(HANGS, "--run-timeout 2s");
    assert_eq!(script.run("--max-attempts 1")["error"], "handler timed out after 2s");
    script.shell.until(GONE);
}

#[test]
fn timeout_error_includes_the_stderr_of_the_command() {
    let script = Script::new("#!/bin/sh\necho waiting for the lock >&2\nsleep 100", "");
    let job = script.run("--max-attempts 1 --timeout 3s");
    assert_eq!(job["error"], "handler timed out after 3s: waiting for the lock");
}

#[test]
fn output_is_kept_if_a_child_process_forwards_it_after_the_command_exits() {
    let text = "#!/bin/bash\nexec > >(sleep 0.3; tee out) 2> >(sleep 0.3; cat >&2)\n\
                read -r status\necho 42\necho why >&2\nexit $status";
    let script = Script::new(text, "");
    assert_eq!(script.run("0")["result"], 42);
    assert_eq!(script.shell.run(0, "cat out"), "42\n");
    assert_eq!(script.run("65")["error"], "exit status: 65: why");
}

#[test]
fn drain_timeout_terminates_a_command_and_requeues_its_job() {
    let text = "#!/bin/sh\n[ -e clean ] && exec echo $JOB_ATTEMPT\n\
                trap 'sleep 0.3; touch clean; exit 0' TERM\nsleep 100 & echo $! >pid\nwait";
    let script = Script::new(text, "--drain 100ms --cancel-grace 1m");
    let id = script.enqueue("--max-attempts 2");
    script.shell.until("test -s pid");
    script.node.terminate();
    script.shell.until("grep 'left the mesh: unfinished jobs were aborted' log");
    script.shell.run(0, "test -e clean");
    script.shell.until("! test -e meshwork/a.sock");
    let _node = script.shell.node("--run it=./script");
    let job = script.ended(&id);
    assert_eq!(job["result"], 1);
    assert!(job["errors"].to_string().contains("stopped because its node shut down"), "{job}");
}

#[test]
fn drain_timeout_interrupts_a_command_that_may_run_only_once() {
    for flag in RUNS_ONCE {
        let script = Script::new("#!/bin/sh\necho $$ >pid\nexec sleep 100", "--drain 100ms");
        let id = script.enqueue(flag);
        script.shell.until("test -s pid");
        script.node.terminate();
        assert_interrupted_by_shutdown(&script.ended(&id));
    }
}

#[test]
fn a_command_that_ignores_sigterm_does_not_prevent_a_shutdown() {
    let script = Script::new(HANGS, "--drain 100ms --cancel-grace 100ms");
    script.enqueue("");
    script.shell.until("test -s pid");
    script.node.terminate();
    script.shell.until("grep 'left the mesh: unfinished jobs were aborted' log");
    script.shell.until(GONE);
}

#[test]
fn commands_come_from_the_settings_file() {
    let shell = ShellDir::new();
    let write = |text: &str| std::fs::write(shell.0.path().join("node.toml"), text).unwrap();
    let print = "meshwork node --id a --config node.toml --print-config";
    let printed = "run = [\"it=echo a,b\", \"mail.send=cat\"]\nrun_timeout = \"120s\"\n";
    for text in [printed, "run_timeout = '2m'\n[run]\nit = 'echo a,b'\nmail.send = 'cat'"] {
        write(text);
        shell.assert_prints(0, print, printed);
    }
    let flags = format!("{print} --run x=y --run-timeout 1.5s");
    shell.assert_prints(0, &flags, "run = [\"x=y\"]\nrun_timeout = \"1500ms\"\n");

    let script = Script { node: shell.node("--config node.toml"), shell };
    assert_eq!(script.run("")["result"], "a,b");
    let shell = &script.shell;
    let write = |text: &str| std::fs::write(shell.0.path().join("node.toml"), text).unwrap();
    write("run_timeout = '2m'\nrun = 'it=true'");
    shell.assert_prints(0, "meshwork reload a", "run");
    for (text, error) in [
        ("run = [\n'a=b',\n'c']", "node.toml:3: run: expected KIND=COMMAND"),
        ("run = ['a=b', 'a=c']", "the job kind `a` has more than one command"),
        ("[run]\na = 'b'\nslots = 8", "node.toml:3: `slots` is a setting, so move it above [run]"),
        ("[run]\na = ['b', 'c']", "run.a takes one command"),
        ("run_timeout = 5", "run_timeout: expected a length of time"),
        ("run_timout = '5s'", "did you mean `run_timeout`?"),
    ] {
        write(text);
        shell.assert_prints(2, print, error);
    }
    shell.assert_prints(2, "meshwork node --id a --run-timeout 1s", "--run-timeout requires --run");
}

#[test]
fn no_command_outlives_killed_node() {
    let script = Script::new(HANGS, "");
    script.enqueue("");
    script.shell.until("test -s pid");
    drop(script.node);
    script.shell.until(GONE);
}

#[test]
fn cancelled_command_can_clean_up() {
    let text =
        "#!/bin/sh\ntrap 'sleep 0.3; touch clean; exit 1' TERM\nsleep 100 & echo $! >pid\nwait";
    let script = Script::new(text, "");
    let id = script.enqueue("");
    script.shell.until(&format!("test -s pid && meshwork cancel {id}"));
    assert_eq!(script.ended(&id)["outcome"], "cancelled");
    script.shell.run(0, "test -e clean");
}

#[test]
fn excess_stdout_fails_job_and_excess_stderr_is_truncated() {
    let text = "#!/bin/sh\nread -r fd\necho $$ >pid\n[ $fd = 1 ] && exec yes\nyes | head -c 20000000 >&2\necho last >&2\nexit 65";
    let script = Script::new(text, "");
    assert_eq!(
        script.run("1")["error"],
        "the command wrote more than 1048576 bytes to stdout, and was killed"
    );
    script.shell.until(GONE);
    assert!(script.run("2")["error"].as_str().unwrap().ends_with("y\nlast"));
}

#[cfg(target_os = "linux")]
#[test]
fn background_children_do_not_block_job_completion() {
    // The script never reads its arguments. One child stays in the process group, and the other
    // leaves the group but keeps the pipes open.
    let text = "#!/bin/sh\nsleep 100 & echo $! >pid\nsetsid sh -c 'echo $$ >left; exec sleep 100' &\n\
                until [ -s left ]; do sleep 0.01; done\necho 7";
    let script = Script::new(text, "");
    assert_eq!(script.run(&format!("'\"{}\"'", "x".repeat(100_000)))["result"], 7);
    script.shell.until(GONE);
    script.shell.until("grep 'WARN.*#command-output' log");
    script.shell.run(0, "kill $(cat left)");
}

#[test]
fn command_gets_its_grace_period_even_with_redirected_output() {
    let shell = ShellDir::new();
    let text = "trap 'sleep 0.3; touch clean.$JOB_ID; exit 1' TERM\n\
                sh -c 'touch began.$JOB_ID; exec sleep 100' & wait";
    std::fs::write(shell.0.path().join("work"), text).unwrap();
    let mut node = shell.node(
        "--slots 6 --drain 100ms --cancel-grace 10m --run 'file=sh work >>out 2>&1; :' \
         --run 'all=exec >/dev/null 2>&1; sh work; :' --run 'behind=sh work >>out 2>&1 & wait'",
    );
    let start = |kind: &str| {
        let id = shell.run(0, &format!("meshwork enqueue {kind}")).trim().to_owned();
        shell.until(&format!("test -e began.{id}"));
        id
    };
    let [cancelled, drained] = [(); 2].map(|()| ["file", "all", "behind"].map(start));
    shell.run(0, &format!("meshwork cancel {}", cancelled.join(" ")));
    for id in cancelled {
        shell.until(&format!("test -e clean.{id}"));
    }
    node.terminate();
    // The node does not wait for the rest of the grace period.
    assert!(node.wait().success());
    for id in drained {
        shell.run(0, &format!("test -e clean.{id}"));
    }
}

#[test]
fn until_idle_flag_runs_due_and_interrupted_jobs_before_exiting() {
    let script = Script::new(HANGS, "--slots 1 --lease-term 3s");
    let ids = [(); 3].map(|()| script.enqueue(""));
    script.shell.until("test -s pid");
    let Script { node, shell } = script;
    drop(node);
    let worker = "DATABASE_URL=s3cret meshwork node --lease-term 3s --run 'it=touch $JOB_ID'";
    let said = shell.run(0, &format!("{worker} --until-idle 1m"));
    assert!(said.contains("DATABASE_URL is set") && !said.contains("s3cret"), "{said}");
    shell.run(0, &format!("ls {}", ids.join(" ")));
    assert!(!shell.run(0, "meshwork node --until-idle").contains("DATABASE_URL"));
}

#[test]
fn jobs_that_a_command_enqueues_have_its_tenant() {
    let dir = ShellDir::new();
    dir.run(0, "meshwork migrate && meshwork enqueue parent --tenant acme");
    let parent = "meshwork enqueue child; meshwork enqueue shared --tenant default";
    dir.run(0, &format!("meshwork node --db meshwork.db --run 'parent={parent}' --until-idle 1m"));
    dir.assert_prints(0, "meshwork jobs --tenant acme", "child");
    dir.assert_prints(0, "meshwork jobs --tenant default", "shared");
}
