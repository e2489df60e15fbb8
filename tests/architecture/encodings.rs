//! Checks that only one module per language spells out two kinds of text: states that are stored
//! inside other fields, and phrases that redaction looks for.

use std::collections::BTreeSet;

use crate::sources::{crates, texts};

/// The modules that define the encodings for Rust, SQLite and PostgreSQL.
const OWNERS: [&str; 3] = [
    "protocol/src/job/encoding/",
    "actors/src/store/sqlite/named.rs",
    "actors/src/store/postgres/schema/encodings.rs",
];

/// The Rust files that contain released migrations, which are never edited.
const MIGRATIONS: [&str; 2] =
    ["actors/src/store/sqlite/schema/", "actors/src/store/postgres/schema/mod.rs"];

const POSTGRES_FUNCTIONS: &str = "actors/src/store/postgres/schema/functions/";

/// Returns the pieces of source code that only the [`OWNERS`] may contain.
fn spellings() -> Vec<String> {
    let fixed = [
        "000 * 365",
        "sleeping in the step",
        "waiting for the signal",
        "waiting for the children",
        "wait for a node that can:",
        "so its messages wait for",
        "{TIMER}",
        "'adopted",
        "\"undo\" =>",
        "\"children\" =>",
    ];
    let mut all = Vec::from(fixed.map(String::from));
    for origin in ["(timer)", "(fired)"] {
        all.extend([format!("'{origin}"), format!("\"{origin}")]);
    }
    for kind in ["signal", "children", "undo", "adopted"] {
        all.push(format!("'{kind} "));
        all.extend(['"', '\'', '{', '%', '*'].map(|next| format!("\"{kind} {next}")));
    }
    let phrases = include_str!("../../protocol/src/job/encoding/phrases.rs").split("\npub const ");
    all.extend(phrases.skip(1).map(|it| it.split('"').nth(1).unwrap().to_owned()));
    all
}

/// Returns the lines of `source` that contain one of `spellings`, outside comments and unit tests.
fn violations<'a>(source: &'a str, spellings: &[String]) -> Vec<&'a str> {
    let lines = source.lines().map(str::trim).take_while(|line| *line != "mod tests {");
    let code = lines.filter(|line| !line.starts_with("//") && !line.starts_with("--"));
    code.filter(|line| spellings.iter().any(|it| line.contains(it.as_str()))).collect()
}

#[test]
fn only_one_module_per_language_spells_out_the_stored_encodings() {
    let modules: BTreeSet<_> =
        crates().into_iter().flat_map(|it| it.files).map(|it| it.path).collect();
    let (spellings, mut found) = (spellings(), Vec::new());
    for (path, text) in texts(&["rs", "sql"]) {
        let is_exempt = OWNERS.iter().chain(&MIGRATIONS).any(|it| path.starts_with(it));
        if !is_exempt && (modules.contains(&path) || path.starts_with(POSTGRES_FUNCTIONS)) {
            found.extend(violations(&text, &spellings).iter().map(|it| format!("{path}: {it}")));
        }
    }
    assert!(found.is_empty(), "use the names from {OWNERS:?} in:\n{}", found.join("\n"));
}

#[test]
fn spelled_out_encodings_are_detected() {
    let spellings = spellings();
    for line in [
        "m.source LIKE 'undo %'",
        "origin = '(timer)'",
        r#"source.strip_prefix("children ")"#,
        r#"format!("signal {name}")"#,
        r#"format!("the actor panicked: {panic}")"#,
    ] {
        assert_eq!(violations(line, &spellings), [line]);
    }
    for line in ["{IS_SIGNAL(m.source)}", "Some(timer)", "-- origin = '(timer)'"] {
        assert!(violations(line, &spellings).is_empty(), "{line}");
    }
}
