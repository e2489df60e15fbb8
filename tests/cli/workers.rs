//! Tests `meshwork node --worker`.

use serde_json::{Value, json};

use meshwork_test_support::cli::shell_dir::{Node, ShellDir};

use crate::commands::{GONE, RUNS_ONCE, assert_interrupted_by_shutdown, ended};

const EXAMPLE: &str = include_str!("../../examples/worker.py");
const REPORT_PID: &str = "send(result=os.getpid())";

/// A node that runs `worker.py` for jobs of the kind `it`.
struct Python {
    node: Node,
    shell: ShellDir,
}

impl Python {
    fn new(flags: &str) -> Self {
        Self::with("", flags)
    }

    /// Starts the node with environment variables. The worker runs `LOAD` before it is ready.
    fn with(variables: &str, flags: &str) -> Self {
        let shell = ShellDir::new();
        write(&shell, "worker.py", include_str!("worker.py"));
        let flags = format!("--worker 'it=python3 worker.py' {flags}");
        Self { node: shell.node_with(variables, &flags), shell }
    }

    fn enqueue(&self, code: &str, flags: &str) -> String {
        write(&self.shell, "code", &json!(code).to_string());
        self.shell.run(0, &format!(r#"meshwork enqueue it "$(cat code)" {flags}"#)).trim().into()
    }

    fn ended(&self, id: &str) -> Value {
        ended(&self.shell, id)
    }

    /// Runs a job with one attempt.
    fn run(&self, code: &str) -> Value {
        self.ended(&self.enqueue(code, "--max-attempts 1"))
    }

    /// Returns the process id of the worker that runs the next job.
    fn pid(&self) -> u64 {
        self.run(REPORT_PID)["result"].as_u64().unwrap()
    }

    /// Enqueues a job, and waits until it has called `begin`.
    fn begin(&self, code: &str, flags: &str) -> String {
        self.shell.run(0, "rm -f pid");
        let id = self.enqueue(code, flags);
        self.shell.until("test -s pid");
        id
    }

    fn until_shown(&self, id: &str, text: &str) {
        self.shell.until(&format!("meshwork jobs {id} --json | grep '{text}'"));
    }
}

fn write(shell: &ShellDir, file: &str, text: &str) {
    std::fs::write(shell.0.path().join(file), text).unwrap();
}

#[track_caller]
fn assert_error(job: &Value, text: &str) {
    assert!(job["error"].as_str().is_some_and(|it| it.contains(text)), "no {text:?} in {job}");
}

#[test]
fn example_of_the_manual_returns_results_and_errors() {
    assert!(include_str!("../../docs/jobs/processes.md").contains(EXAMPLE));
    let shell = ShellDir::new();
    write(&shell, "worker.py", EXAMPLE);
    let _node = shell.node("--worker 'count=python3 worker.py'");
    let run =
        |words| ended(&shell, shell.run(0, &format!("meshwork enqueue count {words}")).trim());
    assert_error(&run("{} --max-attempts 1"), "KeyError: 'text'");
    assert_eq!(run("'{\"text\":\n\"schön  warm\"}'")["result"], json!({ "words": 2 }));
}

#[test]
fn example_of_the_manual_can_use_multiprocessing() {
    let load = "import multiprocessing as mp; child = mp.get_context('spawn').Process(); \
                child.start(); child.join(); print('child exited with', child.exitcode)";
    let shell = ShellDir::new();
    write(&shell, "worker.py", &EXAMPLE.replace("# Load your model here.", load));
    let _node = shell.node("--worker 'count=python3 worker.py'");
    shell.until("grep 'child exited with' log");
    shell.run(0, "grep 'child exited with 0' log");
}

#[test]
fn job_line_describes_the_attempt() {
    let python = Python::with("MESHWORK_KEYS=none", "");
    let trace = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
    // The padding exceeds the capacity of a pipe.
    let code = format!("send(result=job) # {}", "x".repeat(100_000));
    let id = python.enqueue(&code, &format!("--tenant acme --traceparent {trace}"));
    let mut job = python.ended(&id)["result"].take();
    assert!(job["fencing_token"].take().is_u64());
    let expected = json!({
        "id": id, "kind": "it", "tenant": "acme", "attempt": 1, "fencing_token": null, "tick": null,
        "traceparent": trace, "arguments": code,
    });
    assert_eq!(job, expected);
    let code = "send(result=[os.getenv(it) for it in ['JOB_KIND', 'MESHWORK_KEYS']])";
    assert_eq!(python.run(code)["result"], json!(["it", null]));
}

#[test]
fn standard_streams_go_to_the_log_and_cannot_corrupt_a_result() {
    let python = Python::with(r#"LOAD='print("loading")'"#, "");
    let code = "print(json.dumps({'id': job['id'], 'result': 1}))\n\
                os.write(1, b'from C \\xff\\n' + b'x' * 200_000)\n\
                os.system('cat; echo from a child >&2')\n\
                send(result=2)";
    assert_eq!(python.run(code)["result"], 2);
    for text in ["loading", "\"result\": 1", "from C", "from a child"] {
        python.shell.until(&format!("grep -a 'INFO.*{text}.*handler=it worker=0' log"));
    }
}

#[test]
fn each_kind_of_reply_has_its_effect_and_keeps_the_worker() {
    let python = Python::new("");
    let (pid, run) = (python.pid(), |code, flags| python.ended(&python.enqueue(code, flags)));
    assert_eq!(python.run("send(result=None)")["outcome"], "succeeded");
    let failed =
        run("send(error=str(job['attempt']))", "--max-attempts 2 --backoff 1ms --backoff-max 1ms");
    assert_eq!(failed["error"], "2 (attempt 2 of 2)");
    assert_eq!(run("send(error='no', permanent=True)", "")["error"], "no");
    let code = "send(error='busy', retry_after_ms=0.5) if job['attempt'] == 1 else send(result=2)";
    assert_eq!(run(code, "--backoff 1h --backoff-max 1h")["result"], 2);
    let code =
        "send(result=job['attempt']) if 'snoozed' in globals() else send(snooze_ms=1)\nsnoozed = 1";
    assert_eq!(python.run(code)["result"], 1);
    assert_error(&run("send(result='x' * 2**20)", ""), "but the limit is 1048576");
    assert_eq!(python.pid(), pid);
}

#[test]
fn worker_pauses_a_limit_key_before_the_next_job_of_that_key_starts() {
    let python = Python::new("");
    python.shell.run(0, "meshwork migrate && meshwork limits set llm --concurrency 1");
    let code = "begin()\nwait_for('go')\nsend(snooze_ms=3_600_000, pause_key='llm')";
    let refused = python.begin(code, "--limit llm --max-attempts 1");
    let next = python.enqueue("send(result=1)", "--limit llm");
    python.shell.run(0, "touch go");
    python.until_shown(&refused, "the worker paused a limit key");
    assert_eq!(python.run("send(result=2)")["result"], 2);
    python.shell.until(&format!("meshwork jobs {next} | grep 'paused key llm'"));
    python.shell.run(0, "meshwork resume --limit llm");
    assert_eq!(python.ended(&next)["result"], 1);
}

#[test]
fn long_error_keeps_its_beginning_and_its_end() {
    let code = "send(error='Traceback:' + '世' * 5000 + 'ValueError')";
    let python = Python::new("");
    let job =
        python.ended(&python.enqueue(code, "--max-attempts 2 --backoff 1ms --backoff-max 1ms"));
    let (head, tail) = ("世".repeat(508), "世".repeat(680));
    assert_eq!(job["error"], format!("Traceback:{head}\n…\n{tail}ValueError (attempt 2 of 2)"));
}

#[test]
fn worker_reports_progress_and_emits_output() {
    let python = Python::new("");
    let code = "send(progress={'done': 1, 'total': 3, 'note': 'thinking'})\nwait_for('go')\n\
                send(output='first')\nsend(output={'second': None})\nsend(result=0)";
    let id = python.enqueue(code, "");
    python.until_shown(&id, "thinking");
    let said = python.shell.run(0, &format!("touch go; meshwork jobs {id} --follow"));
    assert!(said.split_once("first").is_some_and(|(_, rest)| rest.contains("second")), "{said}");
}

#[test]
fn nulls_and_fractions_in_replies_keep_the_worker() {
    let python = Python::new("");
    let pid = python.pid();
    let code = "send(progress={'done': 1, 'total': None, 'note': None})\nsend(progress={'note': 'a'})\n\
                send(progress={'done': 33.9, 'total': 100.0})\nwait_for('go')\nsend(result=1, error=None)";
    let id = python.enqueue(code, "--max-attempts 1");
    python.until_shown(&id, r#""done":33,"#);
    python.shell.run(0, "touch go");
    assert_eq!(python.ended(&id)["result"], 1);
    assert_eq!(python.run("send(result=None, error='no')")["error"], "no");
    assert_eq!(python.pid(), pid);
}

#[test]
fn invalid_line_fails_the_attempt_and_replaces_the_worker() {
    let python = Python::new("");
    for (code, error) in [
        ("send(result=float('nan'))", "invalid line"),
        ("raw(b'\\xff')", "not UTF-8"),
        ("send(id='other', result=1)", "`id` is not that of the current job"),
        ("send(error='a', permanant=True)", "permanant"),
        ("send(result=1, error='a')", "exactly one of"),
        ("send(result=1, permanent=True)", "require `error`"),
        ("send(error='a', permanent=True, retry_after_ms=1)", "cannot have `retry_after_ms`"),
        ("send(error='a', pause_key='llm')", "`pause_key` requires `snooze_ms`"),
        ("send(snooze_ms=-1)", "`snooze_ms` is negative"),
    ] {
        assert_error(&python.run(&format!("begin()\n{code}")), error);
        python.shell.until(GONE);
    }
    // These errors are permanent, so the jobs finish although they have attempts left.
    for (code, error) in [
        ("while True: os.write(4, b'x' * 65536)", "a line of more than 4194304 bytes"),
        ("send(output='x' * 300_000)", "output"),
    ] {
        assert_error(&python.ended(&python.enqueue(&format!("begin()\n{code}"), "")), error);
        python.shell.until(GONE);
    }
}

#[test]
fn second_reply_never_becomes_the_result_of_the_next_job() {
    let python = Python::new("");
    let code = "send(result=1)\nimport select\nselect.select([3], [], [])\nsend(result=1)\nhang()";
    assert_eq!(python.run(code)["result"], 1);
    assert_eq!(python.ended(&python.enqueue("send(result=2)", ""))["result"], 2);
    python.shell.until("grep 'WARN.*send nothing after.*#worker-restart' log");
}

#[test]
fn crash_fails_the_attempt_although_a_child_keeps_the_pipes_open() {
    let python = Python::new("");
    let code = "os.system('sleep 1000 & echo $! >pid')\nprint('last words')\nos._exit(3)";
    assert_error(&python.run(code), "the worker exited (exit status: 3)");
    python.shell.until(GONE);
    python.shell.until("grep 'last words' log");
    assert_eq!(python.run("send(result=1)\nos._exit(0)")["result"], 1);
}

#[cfg(target_os = "linux")]
#[test]
fn job_that_a_worker_never_read_loses_no_attempt() {
    let python = Python::new("");
    for flags in ["--max-attempts 1", "--at-most-once"] {
        // The first worker exits once the next job is in its pipe.
        python.run("send(result=1)\nimport select\nselect.select([3], [], [])\nos._exit(0)");
        let job = python.ended(&python.enqueue("send(result=job['attempt'])", flags));
        assert_eq!(job["result"], 1, "{job}");
    }
}

#[test]
fn job_that_is_too_large_for_its_worker_uses_up_its_attempts() {
    // Each worker exits in the middle of the line, as one with a limit on a line's length does.
    let shell = ShellDir::new();
    let _node = shell.node(r#"--worker 'it=echo {\"ready\":true} >&4; head -c 100 <&3; exit 3'"#);
    for bytes in [1_000, 100_000] {
        write(&shell, "large", &json!("x".repeat(bytes)).to_string());
        let id = shell.run(0, r#"meshwork enqueue it "$(cat large)" --max-attempts 1"#);
        assert_error(&ended(&shell, id.trim()), "the worker exited (exit status: 3)");
    }
}

#[test]
fn hung_worker_is_killed_on_timeout_and_replaced() {
    let python = Python::new("");
    let pid = python.pid();
    // The worker floods the node, which must not hide the timeout.
    let code = "while True: send(progress={'done': 1})";
    let job = python.ended(&python.enqueue(code, "--max-attempts 1 --timeout 1s"));
    assert_eq!(job["error"], "handler timed out after 1s");
    python.shell.until(&format!("echo {pid} >pid; {GONE}"));
    assert_ne!(python.pid(), pid);
}

#[test]
fn node_claims_no_job_while_its_worker_loads_or_fails_to_start() {
    let load = r#"LOAD='wait_for("go"); Path("model").read_text()'"#;
    let python = Python::with(load, "--run other=true");
    let id = python.enqueue("send(result=job['attempt'])", "--at-most-once");
    python.shell.until(&format!("meshwork jobs {id} | grep 'no worker that is ready'"));
    let other = python.shell.run(0, "meshwork enqueue other");
    assert_eq!(python.ended(other.trim())["outcome"], "succeeded");
    python.shell.run(0, "touch go");
    python.shell.until("grep 'WARN.*exit status: 1.*delay=800ms.*#worker-restart' log");
    python.shell.until("grep FileNotFoundError log");
    python.shell.run(0, "touch model");
    let job = python.ended(&id);
    assert_eq!((&job["result"], &job["errors"]), (&json!(1), &json!([])));
}

#[test]
fn first_line_must_report_readiness() {
    let python = Python::with(r#"LOAD='raw(b"{}")'"#, "");
    python.shell.until("grep 'WARN.*the first line must be.*#worker-restart' log");
    python.shell.run(1, "grep 'a worker is ready' log");
}

#[test]
fn cancellable_worker_is_notified_and_stays_warm() {
    let python = Python::with("CANCELLABLE=1", "--cancel-grace 10m");
    let pid = python.pid();
    let code =
        "begin()\nassert json.loads(next(jobs)) == {'cancel': job['id']}\nsend(error='stopped')";
    let id = python.begin(code, "");
    python.shell.run(0, &format!("meshwork cancel {id}"));
    assert_eq!(python.ended(&id)["outcome"], "cancelled");
    assert_eq!(python.pid(), pid);
}

#[test]
fn other_worker_gets_no_cancel_line_and_is_killed_after_the_grace_period() {
    let python = Python::new("--cancel-grace 500ms");
    let id = python.begin("begin()\nnext(jobs)\nsend(result='got a line')", "");
    python.shell.run(0, &format!("meshwork cancel {id}"));
    assert_eq!(python.ended(&id)["outcome"], "cancelled");
    python.shell.until(GONE);
    assert_eq!(python.run("send(result=1)")["result"], 1);
}

#[test]
fn pool_runs_one_job_per_worker_and_starts_no_more() {
    let python = Python::new("--worker-count 2 --slots 8");
    let code = "index = os.environ['WORKER_INDEX']\nPath(index).touch()\nwait_for('go')\nsend(result=index)";
    let ids = [(); 3].map(|()| python.enqueue(code, ""));
    python.shell.until("test -e 0 -a -e 1");
    python.shell.until(&format!("meshwork jobs {} | grep 'its limit for the handler'", ids[2]));
    python.shell.run(0, "touch go");
    let results = ids.map(|id| python.ended(&id)["result"].take());
    assert!(
        results[..2].contains(&json!("0")) && results[..2].contains(&json!("1")),
        "{results:?}"
    );
}

#[cfg(target_os = "linux")]
#[test]
fn each_job_of_a_backlog_runs_once_although_workers_exit() {
    for slots in [2, 8] {
        run_backlog_with_exits(&Python::new(&format!("--worker-count 2 --slots {slots}")));
    }
}

#[cfg(target_os = "linux")]
fn run_backlog_with_exits(python: &Python) {
    let job = |n| {
        let exit = if n % 100 == 0 { "os._exit(0)" } else { "" };
        let code = format!("with open('ran', 'a') as f: f.write('{n}\\n')\nsend(result=0)\n{exit}");
        format!("{}\n", json!({ "handler": "it", "arguments": code, "max_attempts": 1 }))
    };
    write(&python.shell, "backlog", &(0..500).map(job).collect::<String>());
    python.shell.run(0, "meshwork enqueue --from backlog");
    python.shell.until("test $(sort -u ran | wc -l) = 500");
    assert_eq!(python.shell.run(0, "wc -l <ran").trim(), "500");
}

#[test]
fn idle_worker_that_exits_or_writes_a_line_is_replaced_without_a_job() {
    let python = Python::new("");
    // The child keeps the pipes open.
    for (code, reason) in
        [("os.system('sleep 1000 &'); os._exit(3)", "exit status: 3"), ("send()", "it has no job")]
    {
        python.run(&format!("send(result=1)\nbegin()\nwait_for('go')\n{code}"));
        python.shell.until(&format!("touch go; grep 'WARN.*{reason}.*#worker-restart' log"));
        python.shell.until(GONE);
        python.shell.run(0, "rm go");
    }
    python.shell.until("test $(grep -c 'a worker is ready' log) = 3");
}

#[test]
fn drain_lets_a_job_finish_and_then_closes_the_input() {
    let mut python = Python::new("--drain 10m --cancel-grace 10m");
    let id = python.begin("begin()\nwait_for('go')\nsend(result=1)", "");
    python.node.terminate();
    python.shell.until("grep draining log && touch go");
    assert!(python.node.wait().success());
    python.shell.run(0, "test -e closed && grep 'all running jobs finished' log");
    assert_eq!(python.ended(&id)["result"], 1);
}

#[test]
fn drain_limit_terminates_a_busy_worker_and_requeues_its_job() {
    let mut python = Python::new("--drain 100ms --cancel-grace 10m");
    let code = "signal.signal(signal.SIGTERM, lambda *_: Path('clean').touch())\n\
                begin()\nwait_for('clean')\nsend(result=job['attempt'])";
    let id = python.begin(code, "--max-attempts 2");
    python.node.terminate();
    assert!(python.node.wait().success());
    python.shell.run(0, "test -e clean && grep 'unfinished jobs were aborted' log");
    python.shell.run(0, "meshwork node --worker 'it=python3 worker.py' --until-idle 1m");
    let job = python.ended(&id);
    assert_eq!(job["result"], 1);
    assert!(job["errors"].to_string().contains("stopped because its node shut down"), "{job}");
}

#[test]
fn drain_limit_interrupts_a_busy_worker_whose_job_may_run_only_once() {
    for flag in RUNS_ONCE {
        let mut python = Python::new("--drain 100ms");
        let id = python.begin("begin()\nwait_for('never')", flag);
        python.node.terminate();
        assert!(python.node.wait().success());
        assert_interrupted_by_shutdown(&python.ended(&id));
    }
}

#[test]
fn no_worker_outlives_its_node() {
    let load = "LOAD='signal.signal(signal.SIGTERM, signal.SIG_IGN); hang()'";
    for is_killed in [true, false] {
        let Python { mut node, shell } = Python::with(load, "--cancel-grace 100ms");
        shell.until("test -s pid");
        if !is_killed {
            node.terminate();
            assert!(node.wait().success());
        }
        drop(node);
        shell.until(GONE);
    }
}

#[test]
fn worker_must_name_the_tenant_of_a_job_that_it_enqueues() {
    let python = Python::new("");
    let code = "lines = ['enqueue child', 'signal key go --handler flow', 'enqueue child --tenant acme']\n\
                send(result=[os.system('meshwork ' + it) == 0 for it in lines])";
    assert_eq!(python.run(code)["result"], json!([false, false, true]));
    python.shell.until("test $(grep -c 'JOB_TENANT is empty' log) = 2");
}

#[test]
fn workers_come_from_the_settings_file() {
    let shell = ShellDir::new();
    let print = "meshwork node --id a --slots 4 --config node.toml --print-config";
    let printed = "worker = [\"it=echo a,b\"]\nworker_count = 3\n";
    for text in [printed, "worker_count = 3\n[worker]\nit = 'echo a,b'"] {
        write(&shell, "node.toml", text);
        shell.assert_prints(0, print, printed);
    }
    let flags = format!("{print} --worker x=y --worker-count 2 --run-timeout 1s");
    shell.assert_prints(0, &flags, "run_timeout = \"1s\"\nworker = [\"x=y\"]\nworker_count = 2\n");
    for (text, error) in [
        ("run = 'a=b'\nworker = 'a=c'", "node.toml:2: worker: the job kind `a` has more than one"),
        ("[worker]\nworker_count = 2", "`worker_count` is a setting, so move it above [worker]"),
        ("worker_count = 0", "worker_count: expected a number from 1"),
        ("workers = 'a=b'", "did you mean `worker`?"),
        ("worker = 'a=b'\nworker_count = 5", "set --slots to 5 or more"),
    ] {
        write(&shell, "node.toml", text);
        shell.assert_prints(2, print, error);
    }
    shell.assert_prints(2, "meshwork node --worker-count 1", "--worker-count requires --worker");
    shell.assert_prints(1, "meshwork node --run a=b --worker a=c", "more than one command");
}
