//! Manages schedules with the binary.

use std::fs;

use serde_json::Value;

use super::shell_dir::ShellDir;

const NIGHTLY: &str = r#"
[schedule.nightly]
cron = "30 2 1 1 *"
zone = "Europe/Berlin"
catch_up = "latest"
handler = "note"
arguments = { kind = "full", sizes = [1, 2.5] }
tenant = "acme"
"#;

/// Declares, reloads, adds, pauses, triggers and removes schedules, with and without a node.
pub fn manage_schedules(db: &str) {
    let dir = ShellDir::new();
    let settings = |schedules: &str| {
        let text = format!("[run]\nnote = \"cat >>notes; echo >>notes\"\n{schedules}");
        fs::write(dir.0.path().join("node.toml"), text).unwrap();
    };
    let schedules = |words: &str| format!("meshwork schedules {words} --db '{db}'");
    let listed = |name: &str| -> Value {
        let lines = dir.run(0, &schedules("--json"));
        let mut all = lines.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
        all.find(|it| it["name"] == name).unwrap()
    };
    settings(NIGHTLY);
    let flags = format!("--config node.toml --db '{db}'");
    let node = dir.node(&flags);
    dir.assert_prints(0, &schedules(""), "30 2 1 1 * (Europe/Berlin)");
    dir.assert_prints(0, &schedules(""), "-01-01 02:30:00 CET");
    dir.assert_prints(
        1,
        &schedules("remove nightly"),
        "declared in the code or settings of node a",
    );
    dir.assert_prints(1, &schedules("pause nightyl"), "there is no schedule `nightyl`");
    assert_eq!(dir.run(0, &schedules("pause nightly")), "nightly is paused\n");
    let id = dir.run(0, &schedules("trigger nightly"));
    dir.until(r#"grep -F '{"kind":"full","sizes":[1,2.5]}' notes"#);
    assert_eq!(listed("nightly")["last_job"], id.trim());

    // Changing the schedule's handler leaves one entry per handler. `trigger` must use the new
    // entry, and `remove` must delete only the old one.
    settings(&NIGHTLY.replace("\"note\"", "\"other\""));
    dir.run(0, "meshwork reload a");
    let id = dir.run(0, &schedules("trigger nightly"));
    dir.assert_prints(
        0,
        &format!("meshwork jobs {} --json --db '{db}'", id.trim()),
        r#""handler":"other""#,
    );
    dir.assert_prints(0, &schedules("remove nightly"), "is removed, except for the handler other,");
    assert_eq!(dir.run(0, &schedules("--json")).lines().count(), 1);
    assert_eq!(listed("nightly")["last_job"], id.trim());

    settings("[schedule.often]\ncron = \"* * * * * *\"\nhandler = \"note\"\narguments = \"often\"");
    let reloaded = dir.run(0, "meshwork reload a");
    assert!(!reloaded.contains("restart"), "{reloaded}");
    dir.until("grep often notes");
    dir.assert_prints(0, &schedules(""), "nightly: no running node declares it");
    assert_eq!(dir.run(0, &schedules("remove nightly")), "nightly is removed\n");

    for tenant in ["acme", "zeta"] {
        let added = dir.run(0, &schedules(&format!("add own @yearly note --tenant {tenant}")));
        assert_eq!(added, format!("own of tenant {tenant} is added\n"));
    }
    dir.assert_prints(
        1,
        &schedules("remove own"),
        "`acme` and `zeta`; name the tenant with --tenant",
    );
    dir.assert_prints(1, &schedules("--tenant acme remove own"), "put --tenant after the command");
    assert_eq!(dir.run(0, &schedules("--tenant acme --json")).lines().count(), 1);
    dir.run(0, &schedules("remove own --tenant acme"));
    assert_eq!(listed("own")["tenant"], "zeta");

    let add = schedules("add extra '* * * * * *' note '\"extra\"' --catch-up all:5 --timeout 1m");
    assert_eq!(dir.run(0, &add), "extra is added\n");
    assert_eq!(dir.run(0, &add), "extra is added (no change)\n");
    dir.until("grep extra notes");
    drop(node);

    let extra = listed("extra");
    assert_eq!((&extra["source"], &extra["catch_up"]), (&"added".into(), &"all:5".into()));
    assert!(extra["last_run_ms"].as_u64().unwrap() < extra["next_run_ms"].as_u64().unwrap());
    // Even with no node running, `trigger` stores the job, or returns the job that already holds
    // its unique key.
    dir.run(0, &schedules("add once @yearly note --unique u"));
    dir.assert_prints(0, &schedules("--json"), r#""unique":"u""#);
    let id = dir.run(0, &schedules("trigger once"));
    dir.assert_prints(0, &format!("meshwork jobs {} --db '{db}'", id.trim()), "\n  tick ");
    dir.assert_prints(0, &schedules("trigger once"), &format!("{id}note: nothing was enqueued"));
    dir.assert_prints(0, &schedules("trigger once --json"), r#""outcome":"duplicate""#);

    dir.assert_prints(1, &schedules("add x '*/90 * * * *' note"), "selects only minute 0");
    dir.assert_prints(1, &schedules("add x '0 0 0 1 1 * 2020' note"), "its last tick has passed");
    dir.assert_prints(
        2,
        &schedules("add x '61 * * * *' note"),
        "`61 * * * *` is not a valid schedule",
    );
    dir.assert_prints(2, &schedules("add x @daily note --catch-up all:0"), "N from 1 to 1000");
    dir.assert_prints(1, &schedules("add x @daily note --zone Mars"), "--zone: `Mars`");
    dir.assert_prints(
        1,
        &schedules("add x @daily note --timeout soon"),
        "timeout: expected a length",
    );
}
