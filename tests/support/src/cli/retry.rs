//! Retries jobs whose prerequisites are not in the database.

use super::import::id;
use super::shell_dir::ShellDir;

/// Checks `meshwork retry` in the new database at `db`. `sql` runs a statement there, with table names
/// that start with `schema`.
pub fn retry_without_prerequisites(db: &str, schema: &str, sql: impl Fn(&str)) {
    let dir = ShellDir::new();
    let command = |words: &str| format!("meshwork {words} --db '{db}'");
    let run = |words: &str| dir.run(0, &command(words));
    let until = |n, state: &str| {
        let show = command(&format!("jobs {} --json", id(n)));
        dir.until(&format!(r#"{show} | grep '"outcome":"{state}'"#));
    };
    let pair = |first, second| {
        run(&format!("enqueue it --id {} --delay 1h", id(first)));
        run(&format!("enqueue it --id {} --after {}", id(second), id(first)));
        run(&format!("cancel {}", id(first)));
        until(second, "");
    };
    let prune = |state: u8| {
        sql(&format!(
            "UPDATE {schema}job_states SET finished_ms = 1 WHERE state = {state} AND cause <> 3"
        ));
        run("prune --older-than 1d");
    };
    run("migrate");
    let _node = dir.node(&format!("--run it=true --db '{db}'"));

    // Older versions delete the dependency edges to every job that they prune.
    pair(1, 2);
    prune(7);
    sql(&format!("DELETE FROM {schema}prerequisites"));
    dir.assert_prints(1, &command(&format!("retry {}", id(2))), "is not in the store");

    pair(3, 4);
    run(&format!("retry {}", id(3)));
    until(3, "succeeded");
    prune(4);
    dir.run(1, &command(&format!("jobs {}", id(3))));
    run(&format!("retry {}", id(4)));
    until(4, "succeeded");
}
