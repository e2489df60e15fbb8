//! Manages mesh-wide limits with the binary.

use serde_json::json;

use crate::cli::jobs::{database_at, lines, run, run_ok};

/// Sets, lists and removes limits, pauses and weights. The flags `db` select a new database.
pub fn manage_limits(db: &[&str]) {
    let temp = database_at(db);
    let split = |line: &'static str| [&line.split(' ').collect::<Vec<_>>(), db].concat();
    let tell = |line| run_ok(temp.path(), &split(line));
    assert_eq!(tell("limits"), "no limits; add one with `meshwork limits set`\n");

    let set = "limits set partner/* --concurrency 2 --rate 10/s";
    assert_eq!(tell(set), "key partner/*: 2 at a time, 10/1s, burst 10\n");
    assert!(tell(set).ends_with(" (no change)\n"));
    assert_eq!(tell("limits set partner/vip --unlimited"), "key partner/vip: unlimited\n");
    tell("limits set mail --of queue --rate 600/1m --burst 5");
    for (line, expected) in [
        ("limits set mail --of queue --concurrency 3", "mail: 3 at a time, 600/1m, burst 5\n"),
        ("limits set mail --of queue --burst 6", "mail: 3 at a time, 600/1m, burst 6\n"),
        ("limits set mail --of queue --concurrency none", "mail: 600/1m, burst 6\n"),
        ("limits set partner/vip --concurrency 8", "vip: 8 at a time\n"),
        ("limits set partner/vip --unlimited", "vip: unlimited\n"),
        ("limits set partner/new --concurrency 8", "new: 8 at a time, 10/1s, burst 10\n"),
        ("limits set partner/new --rate none", "new: 8 at a time\n"),
        ("limits remove partner/new", "new: limit removed\n"),
    ] {
        let said = tell(line);
        assert!(said.ends_with(expected), "{line}: {said}");
    }
    for _ in 0..3 {
        tell("enqueue hook --limit partner/o'hara%_");
    }
    tell("enqueue hook --limit partner/acme --queue mail");
    tell("enqueue hook --limit partner/acme --delay 1h");
    tell("enqueue hook --limit unmatched");

    let listed = lines(&tell("limits --json"));
    let partners = json!({
        "scope": "key", "pattern": "partner/*", "concurrency": 2, "rate": 10, "per_ms": 1000,
        "burst": 10, "is_default": false, "in_use": 0, "waiting": 4,
        "busiest": [
            { "name": "partner/o'hara%_", "in_use": 0, "waiting": 3 },
            { "name": "partner/acme", "in_use": 0, "waiting": 1 },
        ],
    });
    assert_eq!(listed[0], partners);
    assert_eq!((listed.len(), &listed[2]["waiting"]), (3, &json!(1)), "{listed:?}");
    let words = tell("limits").split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(words.contains("partner/acme 0 1 key partner/vip 0 0 unlimited"), "{words}");

    for (line, status, error) in [
        ("limits set a --concurrency 0", 2, "concurrency is 0, must be 1 to 1000000"),
        ("limits set a --rate 1000001/1s", 2, "rate is 1000001, must be 1 to 1000000"),
        ("limits set a --rate 1/25h", 2, "must be between 1 ms and 24 hours"),
        ("limits set a --rate often", 2, "such as 10/1s"),
        ("limits set a*b --concurrency 1", 2, "\"a*b\" is not a valid pattern"),
        ("limits set a --burst 2", 2, "a burst needs a rate"),
        ("limits set a", 2, "--concurrency"),
        ("limits remove partner/acme", 1, "there is no limit of key partner/acme"),
        ("weights set acme 0", 2, "0 is not in 1..=1000"),
        ("weights set * 3", 1, "use its exact name"),
        ("weights remove acme", 1, "tenant acme has no stored weight"),
        ("pause --limit partner/*", 2, "use one exact name"),
        ("pause --tenant acme --for 366d", 2, "must be at most 365 days"),
        ("pause --tenant acme --for 0s", 2, "must be above zero"),
        ("pause --tenant acme --for @daily", 2, "'@daily'"),
        ("pause mail --for 1m", 2, "cannot be used with"),
        ("resume --tenant acme --limit k", 2, "cannot be used with"),
        ("enqueue hook --limit a\tb", 1, "1 to 256 bytes without control characters"),
    ] {
        let (stdout, stderr, code) = run(temp.path(), &split(line));
        assert_eq!((&*stdout, code), ("", Some(status)), "{line}: {stderr}");
        assert!(stderr.contains(error), "{line}: {stderr}");
    }
    assert_eq!(tell("limits remove partner/*"), "key partner/*: limit removed\n");
    assert_eq!(lines(&tell("limits --json")).len(), 2);

    assert_eq!(tell("pause --tenant acme"), "tenant acme is paused\n");
    assert_eq!(tell("pause --tenant acme --for 1s"), "tenant acme is paused (no change)\n");
    let paused = json!({ "scope": "key", "name": "unmatched", "paused": true, "changed": true });
    assert_eq!(lines(&tell("pause --limit unmatched --for 90m --json")), [paused]);
    let words = tell("limits").split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(
        words.ends_with("key unmatched paused for 89m tenant acme paused until resumed"),
        "{words}"
    );
    let pause = json!({ "pause": { "scope": "tenant", "name": "acme", "ends_in_ms": null } });
    assert_eq!(lines(&tell("limits --json"))[3], pause);
    let jobs = lines(&tell("jobs --json"));
    let wait = json!({ "kind": "pause", "scope": "key", "name": "unmatched" });
    assert_eq!(jobs.iter().filter(|job| job["waits_for"][0] == wait).count(), 1, "{jobs:?}");
    assert_eq!(tell("resume --limit unmatched"), "key unmatched is resumed\n");
    assert_eq!(tell("weights set acme 3"), "tenant acme has the weight 3\n");
    assert_eq!(tell("weights set acme 3"), "tenant acme has the weight 3 (no change)\n");
    tell("weights set globex 2");
    assert_eq!(tell("weights remove globex"), "tenant globex has no stored weight\n");
    assert_eq!(lines(&tell("weights --json")), [json!({ "tenant": "acme", "weight": 3 })]);
    tell("erase --tenant acme");
    assert_eq!(tell("weights --json"), "");
    assert_eq!(lines(&tell("limits --json")).len(), 2);
}
