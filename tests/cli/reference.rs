//! Checks the manual's list of commands against the help texts of the binary.

use meshwork::setup::Setting;
use meshwork_test_support::manual::assert_generated;
use meshwork_test_support::released::Sandbox;

/// Returns the options that a help text lists, such as `--db <DB>`. Omits the flags for node
/// settings.
fn options(help: &str) -> Vec<&str> {
    // Match the exact indentation, because a description is indented further and can also start
    // with a flag.
    let lines = help.lines().filter(|line| line.starts_with("  -") || line.starts_with("      --"));
    let options = lines.map(|line| line.trim_start().split("  ").next().unwrap());
    let takes_settings = help.contains("--lease-term");
    let is_listed = |option: &&str| {
        let flag = option.split_once("--").map_or("", |(_, flag)| flag);
        let flag = flag.split([' ', '[']).next().unwrap();
        let is_setting = takes_settings && Setting::all().iter().any(|it| it.flag() == flag);
        !is_setting && !["help", "log-format"].contains(&flag)
    };
    options.filter(is_listed).collect()
}

fn subcommands(help: &str) -> Vec<&str> {
    let lines = help.lines().skip_while(|line| !line.starts_with("Usage:"));
    let lines = lines.take_while(|line| !["Arguments:", "Options:"].contains(line));
    let lines = lines.filter(|line| line.starts_with("  ") && !line.starts_with("   "));
    lines.filter_map(|line| line.split_whitespace().next()).filter(|name| *name != "help").collect()
}

/// Appends the entry of a command, and those of its subcommands.
fn describe(sandbox: &Sandbox, command: &[&str], page: &mut String) {
    let help = String::from_utf8(sandbox.run(&[command, &["-h"]].concat()).stdout).unwrap();
    if !command.is_empty() {
        let (about, rest) = help.split_once("Usage: ").unwrap();
        let about = about.split_whitespace().collect::<Vec<_>>().join(" ");
        let usage = rest.lines().next().unwrap().replace(" [OPTIONS]", "");
        *page += &format!("- **`{usage}`**: {}.", about.trim_end_matches('.'));
        let options = options(&help);
        if !options.is_empty() {
            *page += &format!(" Options: `{}`.", options.join("`, `"));
        }
        page.push('\n');
    }
    for name in subcommands(&help) {
        describe(sandbox, &[command, &[name]].concat(), page);
    }
}

#[test]
fn cli_reference_page_matches_the_help_texts() {
    let mut page = String::new();
    describe(&Sandbox::default(), &[], &mut page);
    assert_generated("docs/reference/cli.md", "commands", &page);
}

#[test]
fn grouped_help_lists_each_command_once() {
    let print = |args: &[&str]| String::from_utf8(Sandbox::default().run(args).stdout).unwrap();
    let script = print(&["completions", "bash"]);
    let cases = script.lines().filter_map(|it| it.trim().strip_circumfix("meshwork,", ')'));
    let mut commands: Vec<_> = cases.filter(|name| *name != "help").collect();
    commands.sort_unstable();
    for flag in ["-h", "--help", "help"] {
        let help = print(&[flag]);
        assert!(help.contains("\nManage jobs and flows:\n  enqueue "), "{help}");
        let mut listed = subcommands(&help);
        listed.sort_unstable();
        assert_eq!(listed, commands);
    }
}
