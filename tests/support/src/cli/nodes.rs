//! Lists and drains a node with the binary.

use crate::cli::shell_dir::ShellDir;

/// Runs a node on the new database `db`, and drains it while a command is running.
pub fn list_and_drain(db: &str) {
    let dir = ShellDir::new();
    let line = |command: &str| format!("meshwork {command} --db '{db}'");
    let flags = format!(
        "--db '{db}' --slots 3 --lease-term 3s --run 'bad=echo no disk >&2; exit 65' \
         --run 'held=touch began; until test -e go; do sleep 0.05; done'"
    );
    let mut node = dir.node(&flags);
    dir.run(0, &line("enqueue bad"));
    dir.run(0, &line("enqueue held"));
    dir.until(&format!("{} | grep 'a  *alive .* 1/3 .* ago, bad: .*no disk'", line("nodes")));
    dir.assert_prints(
        0,
        &line("nodes --json"),
        r#""queues":[{"queue":"default","succeeded_per_s":0.0,"#,
    );
    dir.assert_prints(1, &line("drain b"), "no node named `b` is running");

    dir.until("test -e began");
    assert_eq!(dir.run(0, &line("drain a")), "a was asked to drain\n");
    dir.assert_prints(0, &line("nodes"), "draining");
    dir.until("grep 'draining for up to' log");
    // A service manager that stops the node now must not abort the job.
    node.terminate();
    let finish = format!("{} | (read asked; touch go; cat)", line("drain a --wait"));
    assert_eq!(dir.run(0, &finish), "a has stopped\n");
    assert_eq!(node.wait().code(), Some(0));
    dir.assert_prints(0, "cat log", "an operator has requested a drain of this node");
    dir.assert_prints(0, "cat log", "left the mesh: all running jobs finished");
    dir.assert_prints(0, &line("jobs --status succeeded"), "held");
    assert_eq!(dir.run(0, &line("nodes")), "no node is running\n");

    // Kill the only node. Its lease stays in the store, because there is no peer to reap it.
    let node = dir.node(&flags);
    dir.until(&format!("{} | grep 'a  *alive  *[0-9]*[.]'", line("nodes")));
    drop(node);
    dir.assert_prints(1, &line("drain a --wait"), "a no longer renews its lease");
    dir.assert_prints(0, &line("nodes"), "unreachable");
}
