//! Searches for jobs by text with the binary, and runs a job before it is due.

use super::import::id;
use super::shell_dir::ShellDir;

/// Checks the filters of `jobs`, `dead` and `retry`, and `retry --now`, in the new database at `db`.
pub fn search_and_run_now(db: &str) {
    let dir = ShellDir::new();
    let command = |words: &str| format!("meshwork {words} --db '{db}'");
    let run = |words: &str| dir.run(0, &command(words));
    let until = |n, state: &str| {
        let show = command(&format!("jobs {} --json", id(n)));
        dir.until(&format!(r#"{show} | grep '"outcome":"{state}'"#));
    };
    let listed = |flags: &str| {
        let lines = run(&format!("jobs --json {flags}"));
        Vec::from_iter((1..=4).filter(|n| lines.contains(&format!(r#""id":"{}""#, id(*n)))))
    };
    run("migrate");
    run(&format!(
        r#"enqueue bad '"Ada"' --id {} --max-attempts 2 --backoff 1ms --backoff-max 1ms --queue mail"#,
        id(1)
    ));
    run(&format!(r#"enqueue bad '"Bob"' --id {} --max-attempts 1"#, id(2)));
    run(&format!("enqueue good --id {} --delay 1h", id(3)));
    run(&format!("enqueue good --id {} --after {}", id(4), id(3)));
    let _node = dir.node(&format!("--run good=true --run 'bad=cat >&2; exit 1' --db '{db}'"));
    until(1, "dead");
    until(2, "dead");

    assert_eq!(listed("--queue mail"), [1]);
    assert_eq!(listed("--arguments bOB --status dead"), [2]);
    assert_eq!(listed("--error ada"), [1]);
    assert_eq!(listed("--status scheduled"), [3, 4]);
    assert_eq!(run("dead --arguments nobody"), "no dead jobs\n");
    assert_eq!(run("retry --dead --arguments ada"), "queued: 1\n");
    dir.assert_prints(2, &command("retry --error ada"), "--dead");
    dir.run(2, &command(&format!("retry --error ada {}", id(1))));
    dir.run(2, &command("retry --dead --error ''"));
    dir.run(2, &command("retry --now --dead"));

    let now = |n| command(&format!("retry --now {}", id(n)));
    dir.assert_prints(1, &now(4), &format!("it waits for prerequisite {}", id(3)));
    dir.assert_prints(1, &now(9), "was not found");
    assert_eq!(dir.run(0, &now(3)), "queued: 1\n");
    until(4, "succeeded");

    run(&format!("enqueue bad --id {} --backoff 1h --backoff-max 1h", id(5)));
    dir.until(&format!("{} | grep {}", command("jobs --json --status retrying"), id(5)));
    dir.assert_prints(1, &command(&format!("retry {}", id(5))), "unless you run it now");
    assert_eq!(dir.run(0, &now(5)), "queued: 1\n");
}
