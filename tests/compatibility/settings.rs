//! Checks the compatibility of each setting's key, environment variable and flag.

use std::fs;

use meshwork::Mesh;
use meshwork::setup::Setting;
use meshwork_test_support::released::{Facts, Sandbox, assert_nothing_removed};

/// The keywords that settings accept as values.
const WORDS: [(&str, &[&str]); 7] = [
    ("durability", &["full", "normal"]),
    ("encryption", &["accept", "send", "require"]),
    ("store", &["memory"]),
    ("stealing", &["true", "false"]),
    ("retention.succeeded", &["none"]),
    ("retention.cancelled", &["none"]),
    ("retention.dead", &["none"]),
];

#[test]
fn released_settings_exist() {
    let accepts = |key: &str, value: &str| Mesh::builder("a").setting(key, value).is_ok();
    let mut facts = Facts::new();
    for setting in Setting::all() {
        let key = setting.key();
        facts.insert(format!("{key}: key"));
        facts.insert(format!("{key}: variable {}", setting.variable()));
        facts.insert(format!("{key}: flag --{}", setting.flag()));
        facts.extend(setting.alias().map(|alias| format!("{key}: flag --{alias}")));
    }
    for (key, words) in WORDS {
        let accepted = words.iter().filter(|word| accepts(key, word));
        facts.extend(accepted.map(|word| format!("{key}: value {word}")));
    }
    for (option, value) in
        [("weight", "2"), ("concurrency", "2"), ("rate", "2/1s"), ("wait_max", "2s")]
    {
        if accepts(&format!("tenant.acme.{option}"), value) {
            facts.insert(format!("tenant.NAME.{option}: key"));
        }
    }

    let sandbox = Sandbox::default();
    fs::write(sandbox.path("node.toml"), "id = \"a\"\n").unwrap();
    let mut print = sandbox.command(&["node", "--print-config"]);
    let printed = print.env("MESHWORK_CONFIG", "node.toml").output().unwrap().stdout;
    if String::from_utf8_lossy(&printed).contains("id = \"a\"") {
        facts.insert("the settings file: variable MESHWORK_CONFIG".into());
    }
    assert_nothing_removed("settings.txt", &facts);
}
