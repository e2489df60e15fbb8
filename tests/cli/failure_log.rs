//! Tests that a node's log accounts for every dead job, however the job died.

use meshwork_test_support::cli::shell_dir::ShellDir;
use serde_json::{Value, json};

/// Returns the errors that the node has logged about the dead jobs of `handler`.
fn errors(shell: &ShellDir, handler: &str) -> Vec<Value> {
    let log = shell.run(0, "grep '#dead-job' log");
    let events = log.lines().map(|line| line.parse::<Value>().unwrap());
    events.filter(|it| it["level"] == "ERROR" && it["handler"] == handler).collect()
}

#[test]
fn flood_of_dead_jobs_is_counted_and_hides_no_other_handler() {
    for stops in [true, false] {
        let shell = ShellDir::new();
        let mut node = shell.node("--log-format json --run 'many=exit 65' --run 'one=exit 65'");
        shell.run(0, r#"yes '{"handler": "many"}' | head -60 | meshwork enqueue --from -"#);
        let id = shell.run(0, "meshwork enqueue one --queue mail --tenant acme");
        shell.until("test $(meshwork jobs --status dead --limit 0 --json | wc -l) = 61");
        if stops {
            node.terminate();
            node.wait();
        }
        meshwork_test_support::wait::until("the log counts every job", || {
            let events = errors(&shell, "many");
            events.iter().map(|it| it["untold"].as_u64().unwrap_or(1)).sum::<u64>() == 60
        });
        assert!(errors(&shell, "many").len() < 60);
        let [one] = &errors(&shell, "one")[..] else { panic!("expected one event") };
        assert_eq!(
            json!([one["job"], one["queue"], one["tenant"], one["attempt"], one["error"]]),
            json!([id.trim(), "mail", "acme", 1, "exit status: 65"]),
        );
    }
}

#[test]
fn job_that_dies_with_its_node_is_logged_once() {
    const FLAGS: &str =
        "--log-format json --slots 2 --drain 0s --run 'it=touch $JOB_ID; exec sleep 60'";
    for crashes in [true, false] {
        let shell = ShellDir::new();
        let mut node = shell.node(FLAGS);
        let [dead, _requeued] = ["--at-most-once", "--max-attempts 2"].map(|flag| {
            let id = shell.run(0, &format!("meshwork enqueue it {flag}"));
            shell.until(&format!("test -e {id}"));
            id
        });
        if crashes {
            drop(node);
            node = shell.node(FLAGS);
            shell.until("grep '#dead-job' log");
        }
        node.terminate();
        node.wait();
        let logged: Vec<_> = errors(&shell, "it").iter().map(|it| it["job"].clone()).collect();
        assert_eq!(logged, [dead.trim()], "crashes: {crashes}");
    }
}
