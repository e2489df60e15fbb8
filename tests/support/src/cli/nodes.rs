//! Lists and drains a node with the binary.

use crate::cli::place::Place;

/// Runs a node on the new database `db`, and drains it while a command is running.
pub fn list_and_drain(db: &str) {
    let place = Place::new();
    let line = |command: &str| format!("meshwork {command} --db '{db}'");
    let flags = format!(
        "--db '{db}' --slots 3 --lease-term 3s --run 'bad=echo no disk >&2; exit 65' \
         --run 'held=touch began; until test -e go; do sleep 0.05; done'"
    );
    let mut node = place.node(&flags);
    place.run(0, &line("enqueue bad"));
    place.run(0, &line("enqueue held"));
    place.until(&format!("{} | grep 'a  *alive .* 1/3 .* ago, bad: .*no disk'", line("nodes")));
    place.says(0, &line("nodes --json"), r#""queues":[{"queue":"default","succeeded_per_s":0.0,"#);
    place.says(1, &line("drain b"), "no node named `b` is running");

    place.until("test -e began");
    assert_eq!(place.run(0, &line("drain a")), "a was asked to drain\n");
    place.says(0, &line("nodes"), "draining");
    place.until("grep 'draining for up to' log");
    // A service manager that stops the node now must not abort the job.
    node.terminate();
    let finish = format!("{} | (read asked; touch go; cat)", line("drain a --wait"));
    assert_eq!(place.run(0, &finish), "a has stopped\n");
    assert_eq!(node.wait().code(), Some(0));
    place.says(0, "cat log", "an operator has requested a drain of this node");
    place.says(0, "cat log", "left the mesh: all running jobs finished");
    place.says(0, &line("jobs --state succeeded"), "held");
    assert_eq!(place.run(0, &line("nodes")), "no node is running\n");

    // No peer is left that could end the lease of a killed node.
    let node = place.node(&flags);
    place.until(&format!("{} | grep 'a  *alive  *[0-9]*[.]'", line("nodes")));
    drop(node);
    place.says(1, &line("drain a --wait"), "a no longer renews its lease");
    place.says(0, &line("nodes"), "unreachable");
}
