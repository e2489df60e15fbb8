//! Manages retention rules with the binary, and prunes under them.

use serde_json::json;

use crate::cli::jobs::{database_at, ids, lines, run, run_ok};

/// Sets, lists and removes retention rules. The flags `db` select a new database.
pub fn manage_retention(db: &[&str]) {
    let temp = database_at(&[db, &["--retention-rules", "cancelled:queue:audit=none"]].concat());
    let split = |line: &'static str| [&line.split(' ').collect::<Vec<_>>(), db].concat();
    let say = |line| run_ok(temp.path(), &split(line));
    let audit = json!({
        "selector": "cancelled:queue:audit", "age_ms": null, "is_default": true, "disagreement": {},
    });
    assert_eq!(lines(&say("retention --json"))[1], audit);
    assert!(say("retention").contains("forever (default)"));
    say("enqueue hook --queue audit");
    say("enqueue hook");
    for job in ids(temp.path(), db) {
        run_ok(temp.path(), &[&["cancel", job.as_str()], db].concat());
    }
    let kept = "kept forever: 1 (--include-forever deletes them)";
    for (line, expected) in [
        ("retention set cancelled 90d", vec!["cancelled: 90d"]),
        ("retention set cancelled 90d", vec!["cancelled: 90d (no change)"]),
        ("prune --older-than 0s --dry-run", vec!["would remove at most: 1", kept]),
        ("prune --older-than 0s", vec!["removed: 1", kept]),
        ("prune --older-than 0s --include-forever --nodes", vec!["removed: 1", "removed nodes: 0"]),
        ("retention remove cancelled", vec!["cancelled: 7d (default)"]),
        ("retention remove cancelled:queue:audit", vec!["cancelled:queue:audit: rule removed"]),
    ] {
        assert_eq!(say(line).lines().collect::<Vec<_>>(), expected, "{line}");
    }
    for (line, status, error) in [
        ("retention set dead 1s", 2, "must be 1m or more"),
        ("retention set dead delivered", 2, "invalid age"),
        ("retention set queued 1d", 2, "expected succeeded, cancelled or dead"),
        ("retention set dead:queue:* 1d", 2, "patterns are not supported"),
        ("retention remove dead", 1, "no rule for dead is stored"),
    ] {
        let (stdout, stderr, code) = run(temp.path(), &split(line));
        assert_eq!((&*stdout, code), ("", Some(status)), "{line}: {stderr}");
        assert!(stderr.contains(error), "{line}: {stderr}");
    }
}
