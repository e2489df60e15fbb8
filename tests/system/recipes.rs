//! Runs the manual's commands for backups and for a worker that cron starts.

use meshwork_test_support::cli::shell_dir::ShellDir;
use meshwork_test_support::workspace;

/// Returns the manual's first text that matches the regular expression `pattern`.
fn documented(shell: &ShellDir, pattern: &str) -> String {
    let found = shell.run(0, &format!("grep -rhoE '{pattern}' '{}/docs'", workspace().display()));
    found.lines().next().unwrap().to_owned()
}

fn query(shell: &ShellDir, sql: &str) -> String {
    shell.run(0, &format!("sqlite3 -cmd '.timeout 60000' jobs.db \"{sql}\"")).trim().to_owned()
}

#[test]
fn backup_finishes_beside_a_busy_node_and_can_be_restored() {
    let shell = ShellDir::new();
    shell.run(0, "meshwork migrate --db jobs.db");
    query(&shell, "CREATE TABLE ballast AS SELECT zeroblob(1000000) FROM generate_series(1, 30)");
    shell.run(
        0,
        r#"seq 8 | sed 's/.*/{"handler": "mail"}/' | meshwork enqueue --from - --db jobs.db"#,
    );
    // Each job enqueues another, so the load never ends.
    let mut node = shell.node("--db jobs.db --slots 2 --run 'mail=touch sent; meshwork enqueue mail 1 --db jobs.db >/dev/null'");
    shell.until("test -e sent");
    let backup = documented(&shell, "sqlite3 [^`]*jobs.db .VACUUM INTO[^`]*");
    shell.run(0, &format!("timeout 100 {backup}"));
    node.terminate();
    node.wait();

    let saved = shell.run(0, "sqlite3 copy.db 'SELECT count(*) FROM job'");
    shell.run(0, "meshwork enqueue mail 2 --db jobs.db");
    // The second round replaces a file that was moved away, as the manual advises for a damaged one.
    for preparation in ["true", "mkdir damaged && mv jobs.db* damaged"] {
        let restore = documented(&shell, "meshwork restore copy.db[^`]*");
        shell.run(0, &format!("{preparation} && umask 077 && {restore}"));
        shell.run(0, "meshwork resume --restored --db jobs.db");
        shell.run(0, "meshwork node --id a --db jobs.db --run mail=true --until-idle 1m");
        let succeeded = query(&shell, "SELECT count(*) FROM job WHERE state = 'succeeded'");
        assert_eq!(succeeded, saved.trim());
        assert_eq!(query(&shell, "PRAGMA integrity_check; PRAGMA journal_mode"), "ok\nwal");
        assert_eq!(shell.run(0, "stat -c %a jobs.db").trim(), "600");
    }
}

#[test]
fn worker_that_cron_starts_runs_jobs_and_missed_ticks_and_deletes_old_jobs() {
    let shell = ShellDir::new();
    let settings = "[schedule.yearly]\ncron = '0 0 1 1 *'\ncatch_up = 'latest'\nhandler = 'mail'";
    std::fs::write(shell.0.path().join("node.toml"), settings).unwrap();
    shell.run(0, "echo 'echo >>sent' >mail.sh && chmod +x mail.sh");
    let worker = documented(&shell, "^meshwork node .* --until-idle$") + " --config node.toml";

    let long_ago = "FAKETIME_DONT_FAKE_MONOTONIC=1 faketime -f -800d";
    shell.run(0, &format!("{long_ago} meshwork migrate --db jobs.db"));
    shell.run(0, &format!("{long_ago} meshwork enqueue mail 1 --db jobs.db"));
    shell.run(0, &format!("{long_ago} {worker}"));
    assert_eq!(shell.run(0, "wc -l <sent"), "1\n");
    shell.run(0, &worker);
    assert_eq!(shell.run(0, "wc -l <sent"), "2\n");

    query(&shell, "UPDATE job_states SET finished_ms = 1");
    shell.run(0, &worker);
    assert_eq!(query(&shell, "SELECT count(*) FROM job"), "0");
}
