//! Tests `meshwork schedules`, and schedules in the settings file.

use std::fs;

use meshwork_test_support::cli::schedules::manage_schedules;
use meshwork_test_support::cli::shell_dir::ShellDir;

#[test]
fn schedules_are_declared_reloaded_and_managed() {
    manage_schedules("jobs.db");
}

#[test]
fn restarted_node_logs_the_ticks_that_it_missed_while_it_was_down() {
    let shell = ShellDir::new();
    let settings = "[schedule.yearly]\ncron = \"0 0 1 1 *\"\nhandler = \"digest\"";
    fs::write(shell.0.path().join("node.toml"), settings).unwrap();
    drop(shell.node("--config node.toml"));
    // Pretend that the node last ran in November 2023.
    let rewind = "UPDATE schedules SET record = json_set(record, '$.cursor_ms', 1700000000000)";
    let file = rusqlite::Connection::open(shell.0.path().join("meshwork.db")).unwrap();
    assert_eq!(file.execute(rewind, []), Ok(1));
    shell.assert_prints(0, "meshwork schedules", "yearly: overdue since 2024-01-01 00:00:00 UTC");
    let _node = shell.node("--config node.toml");
    shell.until("grep 'a schedule missed ticks.*2024-01-01T00:00:00Z' log");
    shell.assert_prints(0, "meshwork schedules", "yearly: last skipped the tick of ");
}

#[test]
fn command_receives_its_tick_time_even_if_the_system_lacks_the_time_zone() {
    let shell = ShellDir::new();
    shell.run(0, "mkdir zones && printf TZif >zones/UTC && meshwork migrate");
    let add = "meshwork schedules add leap '0 0 29 2 *' note --zone Asia/Tokyo --catch-up all";
    shell.run(0, &format!("TZDIR=$PWD/zones {add} && meshwork enqueue note"));
    // Pretend that no node has run since 2019.
    let rewind =
        "UPDATE schedules SET due_ms = 0, record = json_set(record, '$.cursor_ms', 1560000000000)";
    let file = rusqlite::Connection::open(shell.0.path().join("meshwork.db")).unwrap();
    assert_eq!(file.execute(rewind, []), Ok(1));
    let run = r#"--run 'note=echo "${JOB_TICK-none}" >>ticks'"#;
    let _node = shell.node_with("TZDIR=$PWD/zones JOB_TICK=inherited", run);
    for tick in ["2020-02-28T15:00:00Z", "2024-02-28T15:00:00Z", "none"] {
        shell.until(&format!("grep -x {tick} ticks"));
    }
    shell.assert_prints(0, "TZDIR=$PWD/zones meshwork schedules", "-02-29 00:00:00 JST");
}

#[test]
fn schedule_with_oversized_cron_step_runs_with_warning() {
    let shell = ShellDir::new();
    let settings = "[schedule.odd]\ncron = \"*/90 * * * *\"\nhandler = \"h\"";
    fs::write(shell.0.path().join("node.toml"), settings).unwrap();
    let _node = shell.node("--config node.toml");
    shell.until("grep 'does not tick as its cron expression suggests.*only minute 0' log");
    shell.assert_prints(
        0,
        "meshwork schedules",
        "odd: warning: the step 90 in `*/90` exceeds its range",
    );
}

#[test]
fn invalid_schedule_is_reported_with_its_line() {
    let shell = ShellDir::new();
    let valid = "cron = \"@daily\"\nhandler = \"h\"\n";
    for (lines, says) in [
        ("handler = \"h\"".to_owned(), "1: schedule `s`: `cron` is missing"),
        ("cron = \"@daily\"".into(), "1: schedule `s`: `handler` is missing"),
        ("handler = \"h\"\ncron = \"0 0 31 2 *\"".into(), "3: schedule `s`: cron: `0 0 31 2 *`"),
        (format!("{valid}zone = \"Mars\""), "4: schedule `s`: zone: `Mars`"),
        (format!("{valid}zone = 1"), "4: schedule `s`: zone takes a string"),
        (format!("{valid}catch_up = \"some\""), "4: schedule `s`: catch_up: `some`: expected skip"),
        (format!("{valid}priority = 99999"), "4: schedule `s`: priority: invalid value"),
        (format!("{valid}delay = \"1s\""), "4: schedule `s`: delay: the schedule gives each job"),
        (format!("{valid}\ntimezone = \"UTC\""), "5: schedule `s`: unknown key `timezone`"),
    ] {
        fs::write(shell.0.path().join("node.toml"), format!("[schedule.s]\n{lines}")).unwrap();
        shell.assert_prints(
            2,
            "meshwork node --id a --config node.toml",
            &format!("node.toml:{says}"),
        );
    }
}

#[test]
fn printed_schedules_round_trip() {
    let shell = ShellDir::new();
    let settings = "[schedule.\"a.b\"]\ncron = \"@daily\"\nhandler = \"h\"\nbackoff = \"1s\"\n\
                    backoff_max = \"1m\"\n[schedule.\"a.b\".arguments]\nto = [\"x\", { n = 1.5 }]";
    fs::write(shell.0.path().join("node.toml"), settings).unwrap();
    let printed =
        shell.run(0, "meshwork node --id a --config node.toml --print-config | tee again");
    assert!(printed.contains(r#"arguments = { "to" = ["x", { "n" = 1.5 }] }"#), "{printed}");
    assert_eq!(shell.run(0, "meshwork node --config again --print-config"), printed);
}

#[test]
fn schedule_whose_cost_can_never_fit_is_refused() {
    let shell = ShellDir::new();
    shell.run(0, "meshwork migrate && meshwork limits set llm --rate 100/1s");
    let add = |cost| {
        format!(r#"meshwork schedules add r '0 6 * * *' h --limit-costs '{{"llm": {cost}}}'"#)
    };
    shell.assert_prints(1, &add(101), "burst of 100");
    shell.run(0, &add(100));
}
