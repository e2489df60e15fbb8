//! Checks the compatibility of the binary's commands, their flags, and the values that the flags
//! accept.
//!
//! The test reads these from the Bash completion script, which lists hidden flags too and contains
//! no help text. Each becomes a *fact*: one line that is compared with the lists of past releases.

use meshwork_test_support::released::{Facts, Sandbox, assert_none_missing};

/// The suffix that marks a flag as taking a value, in the lines that are compared with past
/// releases.
const VALUE: &str = "<value>";

fn completed(script: &str) -> Facts {
    let mut facts = Facts::new();
    let (mut command, mut label) = (String::new(), "");
    for line in script.lines().map(str::trim) {
        if let Some(words) = line.strip_prefix("opts=\"") {
            // The label of this branch of the script's `case` statement names the command, such as
            // `meshwork__subcmd__jobs`.
            command = label.replace("__subcmd__", " ").replace("__", " ");
            let words = words.trim_end_matches('"').split_whitespace();
            // Some versions of clap also list the placeholders of arguments. Skip them, because
            // they are only help text.
            let words = words.filter(|word| !word.starts_with(['<', '[']));
            facts.extend(words.map(|word| format!("{command} {word}")));
        } else if let Some(reply) = line.strip_prefix("COMPREPLY=") {
            if label.starts_with('-') {
                facts.remove(&format!("{command} {label}"));
                facts.insert(format!("{command} {label} {VALUE}"));
                let values = reply.split_once("-W \"").and_then(|(_, rest)| rest.split_once('"'));
                let values = values.map_or("", |(values, _)| values).split_whitespace();
                facts.extend(values.map(|value| format!("{command} {label} {value}")));
            }
        } else if let Some(name) = line.strip_suffix(')') {
            label = name;
        }
    }
    // `meshwork help` repeats the list of commands.
    facts.retain(|fact| !fact.starts_with("meshwork help "));
    facts
}

/// Returns whether the parser accepts the command or flag that `fact` describes. This finds hidden
/// aliases, which the completion script omits.
fn is_accepted(sandbox: &Sandbox, fact: &str) -> bool {
    let mut args: Vec<_> = fact.split(' ').skip(1).filter(|word| *word != VALUE).collect();
    // Pass `--help` twice, so that the command never runs even if a flag takes the first one as its
    // value.
    args.extend(["--help", "--help"]);
    let output = sandbox.run(&args);
    if fact.ends_with(VALUE) {
        String::from_utf8_lossy(&output.stderr).contains("a value is required")
    } else {
        output.status.success()
    }
}

#[test]
fn cli_keeps_all_released_commands_and_flags() {
    let sandbox = Sandbox::default();
    let script = sandbox.run(&["completions", "bash"]).stdout;
    let mut facts = completed(&String::from_utf8(script).unwrap());
    // These values have a custom parser, so the completion script omits them.
    let states =
        ["scheduled", "queued", "claimed", "running", "succeeded", "failed", "dead", "cancelled"];
    for command in ["jobs", "prune"] {
        let candidates = states.map(|state| format!("meshwork {command} --state {state}"));
        facts.extend(candidates.into_iter().filter(|fact| is_accepted(&sandbox, fact)));
    }
    // The value of these flags is optional.
    let switches = ["insecure", "stealing"].map(|name| format!("meshwork node --{name}"));
    facts.extend(switches.into_iter().filter(|fact| is_accepted(&sandbox, fact)));
    assert_none_missing("cli.txt", &facts, |fact| is_accepted(&sandbox, fact));
}
