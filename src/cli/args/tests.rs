//! Checks the defaults of the commands, and that each flag sets its value.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::path::Path;

use clap::CommandFactory;
use clap::error::ErrorKind;

use super::*;
use crate::cli::settings;

fn words(line: &str) -> impl Iterator<Item = OsString> {
    std::iter::once("meshwork").chain(line.split_whitespace()).map(OsString::from)
}

fn parse(line: &str) -> Result<Command, clap::Error> {
    let cli = Cli::try_parse_from(words(line))?;
    Ok(cli.command.unwrap_or_else(Command::default_demo))
}

fn demo(line: &str) -> DemoArgs {
    match parse(line).unwrap() {
        Command::Demo(args) => args,
        other => panic!("{line}: {other:?}"),
    }
}

fn node(line: &str) -> NodeArgs {
    match parse(line).unwrap() {
        Command::Node(args) => args,
        other => panic!("{line}: {other:?}"),
    }
}

/// The settings that the node would start with, as TOML. The environment is not read.
fn config(args: &NodeArgs) -> Result<String, String> {
    args.settings.apply(settings::defaults("")?)?.to_toml().map_err(|e| e.to_string())
}

#[track_caller]
fn assert_settings(line: &str, expected: &[&str]) {
    let config = config(&node(line)).unwrap();
    for setting in expected {
        assert!(config.lines().any(|it| it == *setting), "{line}: no `{setting}` in\n{config}");
    }
}

#[test]
fn node_command_has_its_documented_defaults() {
    let defaults = [
        r#"id = "a""#,
        r#"mesh_name = "meshwork""#,
        r#"bind = "127.0.0.1:7946""#,
        r#"advertise = "none""#,
        "seeds = []",
        r#"store = "meshwork.db""#,
        "buffer = 64",
        "stealing = true",
        r#"drain_limit = "30s""#,
        "insecure = false",
    ];
    assert_settings("node --id a", &defaults);
    assert_eq!(node("node --id a").socket, None);
}

#[test]
fn every_node_flag_sets_its_value() {
    let line = "node --id b --mesh ours --bind 0.0.0.0:7947 --advertise 192.0.2.1:7948 \
                --seed 127.0.0.1:7946 --seed node-1:7946 --db jobs.db --slots 1024 \
                --buffer 1000000 --stealing=false --drain 45s --socket b.sock --insecure";
    let expected = [
        r#"id = "b""#,
        r#"mesh_name = "ours""#,
        r#"bind = "0.0.0.0:7947""#,
        r#"advertise = "192.0.2.1:7948""#,
        r#"seeds = ["127.0.0.1:7946", "node-1:7946"]"#,
        r#"store = "jobs.db""#,
        "slots = 1024",
        "buffer = 1000000",
        "stealing = false",
        r#"drain_limit = "45s""#,
        "insecure = true",
    ];
    assert_settings(line, &expected);
    assert_eq!(node(line).socket.as_deref(), Some(Path::new("b.sock")));
    assert_settings("node --id=a --slots=1 --buffer=2", &["slots = 1", "buffer = 2"]);
}

#[test]
fn drain_takes_a_duration_with_a_unit() {
    for (flag, limit) in [("--drain 2m", "2m"), ("--drain=500ms", "500ms")] {
        assert_settings(&format!("node --id a {flag}"), &[&format!("drain_limit = {limit:?}")]);
    }
    for flag in ["--drain 86401s", "--drain -1", "--drain 1.5", "--drain 30", "--drain-limit 30"] {
        let error = config(&node(&format!("node --id a {flag}"))).unwrap_err();
        assert!(error.starts_with("--drain-limit: "), "{flag}: {error}");
    }
}

#[test]
fn a_database_path_need_not_be_utf8() {
    let with_db = |db: &[u8]| {
        let line = words("node --id a --db").chain([OsString::from_vec(db.to_vec())]);
        match Cli::try_parse_from(line).unwrap().command {
            Some(Command::Node(args)) => args,
            other => panic!("{other:?}"),
        }
    };
    let file = config(&with_db(b"caf\xe9.db")).unwrap();
    assert!(file.contains("\nstore = \"caf\u{fffd}.db\"\n"), "{file}");
    let url = config(&with_db(b"postgres://me:secret\xe9@localhost/jobs")).unwrap_err();
    assert!(url.starts_with("--store: ") && !url.contains("secret"), "{url}");
}

#[test]
fn demo_command_has_its_documented_defaults() {
    for args in ["", "demo"].map(demo) {
        assert_eq!((args.nodes, args.jobs, args.work_ms), (5, None, 20));
        assert_eq!((args.path, args.out, args.kill), (None, None, None));
        assert!(args.db.is_none());
        assert_eq!([args.no_latency, args.no_steal, args.headless, args.json], [false; 4]);
    }
}

#[test]
fn every_demo_flag_sets_its_value() {
    let args = demo(
        "demo src --nodes 64 --jobs 1000000 --work-ms 60000 --no-latency --no-steal \
         --kill us-east-1@50 --db jobs.db --out digests.ndjson --headless --json",
    );
    assert_eq!(args.path.as_deref(), Some(Path::new("src")));
    assert_eq!((args.nodes, args.jobs, args.work_ms), (64, Some(1_000_000), 60_000));
    assert_eq!([args.no_latency, args.no_steal, args.headless, args.json], [true; 4]);
    assert_eq!(args.kill, Some(Kill { node: "us-east-1".into(), percent: 50 }));
    assert_eq!(args.db.unwrap().file(), Some(Path::new("jobs.db")));
    assert_eq!(args.out.as_deref(), Some(Path::new("digests.ndjson")));

    let args = demo("demo --nodes 1 --jobs 1 --work-ms 0 --kill us-east-1");
    assert_eq!((args.nodes, args.jobs, args.work_ms), (1, Some(1), 0));
    assert_eq!(args.kill, Some(Kill { node: "us-east-1".into(), percent: 25 }));
}

#[test]
fn every_status_flag_sets_its_value() {
    for (line, node, socket, json, watch) in [
        ("status", None, None, false, false),
        ("status us-east-1 --json", Some("us-east-1"), None, true, false),
        ("status --socket a.sock --watch", None, Some("a.sock"), false, true),
    ] {
        let Command::Status(args) = parse(line).unwrap() else { panic!("{line}") };
        assert_eq!(args.node.node.as_ref().map(NodeId::as_str), node);
        assert_eq!(args.node.socket.as_deref(), socket.map(Path::new));
        assert_eq!((args.json, args.watch), (json, watch));
    }
}

#[test]
#[cfg(target_os = "linux")]
fn every_passes_flag_sets_its_value() {
    for (line, expected) in [
        ("passes /run/app", (false, false, 500)),
        ("passes /run/app --watch --interval 10", (true, false, 10)),
        ("passes /run/app --json --interval 60000", (false, true, 60_000)),
    ] {
        let Command::Passes(args) = parse(line).unwrap() else { panic!("{line}") };
        assert_eq!(args.directory, Path::new("/run/app"));
        assert_eq!((args.watch, args.json, args.interval), expected);
    }
}

#[test]
fn help_and_version_flags_are_recognized() {
    for line in ["-h", "--help", "help", "help node", "node -h", "demo -h", "status --help"] {
        assert_eq!(parse(line).unwrap_err().kind(), ErrorKind::DisplayHelp, "{line}");
    }
    for line in ["-V", "--version"] {
        assert_eq!(parse(line).unwrap_err().kind(), ErrorKind::DisplayVersion, "{line}");
    }
}

fn try_demo(args: &[&str]) -> Result<DemoArgs, String> {
    let args = ["meshwork", "demo"].iter().chain(args);
    match Cli::try_parse_from(args).map_err(|e| e.to_string())?.command {
        Some(Command::Demo(args)) => Ok(args),
        other => panic!("{other:?}"),
    }
}

#[test]
fn command_definitions_pass_the_consistency_checks_of_clap() {
    Cli::command().debug_assert();
}

#[test]
fn examples_fit_a_terminal_of_80_columns() {
    let cli = Cli::command();
    for command in cli.get_subcommands().chain([&cli]) {
        let examples = command.get_after_help().map_or_default(ToString::to_string);
        for line in examples.lines() {
            assert!(line.chars().count() <= 80, "{line}");
        }
    }
}

#[test]
fn subcommand_is_optional() {
    assert!(Cli::try_parse_from(["meshwork"]).unwrap().command.is_none());
}

#[test]
fn kill_flag_parses_node_and_percentage() {
    let kill = |node: &str, percent| Kill { node: node.into(), percent };
    assert_eq!(parse_kill("us-east-1"), Ok(kill("us-east-1", 25)));
    assert_eq!(parse_kill("us-east-1@0"), Ok(kill("us-east-1", 0)));
    assert_eq!(parse_kill("a@b@99"), Ok(kill("a@b", 99)));
    assert_eq!(parse_kill("a@100"), Err("\"100\" is not a percentage from 0 to 99".into()));
    assert_eq!(parse_kill("a@"), Err("\"\" is not a percentage from 0 to 99".into()));
    assert_eq!(parse_kill("@5"), Err("expected a node name, such as us-east-1@50".into()));
}

#[test]
fn invalid_demo_flag_is_named_in_the_error() {
    for (args, flag) in [
        (&["--nodes", "0"][..], "'--nodes <N>'"),
        (&["--nodes", "65"], "'--nodes <N>'"),
        (&["--jobs", "0"], "'--jobs <N>'"),
        (&["--jobs", "1000001"], "'--jobs <N>'"),
        (&["--work-ms", "-1"], "'--work-ms <MS>'"),
        (&["--jobs", "-1"], "'--jobs <N>'"),
        (&["--work-ms", "60001"], "'--work-ms <MS>'"),
        (&["--kill", "a@x"], "'--kill <NODE[@PERCENT]>'"),
        (&["--frobnicate"], "'--frobnicate'"),
    ] {
        let error = try_demo(args).unwrap_err();
        assert!(error.contains(flag), "{args:?}: {error}");
    }
    assert_eq!(try_demo(&[]).unwrap().nodes, 5);
}
