//! Checks the architecture documentation against the code: every file and item that it cites exists, and
//! the tree in ARCHITECTURE.md lists exactly the top-level source folders.

use std::collections::BTreeSet;

use walkdir::WalkDir;

use crate::sources::{texts, workspace};

const ARCHITECTURE: &str = "ARCHITECTURE.md";
const CODE_PATHS: &str = "docs/internals/code-paths.md";
const FAILURES: &str = "tests/FAILURES.md";
const INVARIANTS: &str = "tests/INVARIANTS.md";
const RULES: &str = "docs/internals/rules.md";
const TESTING: &str = "tests/README.md";

fn read(page: &str) -> String {
    std::fs::read_to_string(workspace().join(page))
        .unwrap_or_else(|error| panic!("{page}: {error}"))
}

/// Returns the text from `heading` to the next heading of the same or a higher level.
fn section<'a>(text: &'a str, heading: &str) -> &'a str {
    let start = text.find(heading).unwrap_or_else(|| panic!("no {heading:?}")) + heading.len();
    let level = heading.chars().take_while(|&char| char == '#').count();
    let ends = (1..=level).filter_map(|n| text[start..].find(&format!("\n{} ", "#".repeat(n))));
    &text[start..start + ends.min().unwrap_or(text.len() - start)]
}

/// Returns each source file that `text` cites, and the item name that follows it, if any.
fn citations(text: &str) -> Vec<(&str, Option<&str>)> {
    let spans: Vec<&str> = text.split('`').collect();
    // The spans at odd indices are between backticks.
    let quoted = (1..spans.len()).step_by(2);
    quoted
        .filter(|&at| [".rs", ".sql"].iter().any(|end| spans[at].ends_with(end)))
        .filter(|&at| spans[at].contains('/'))
        .map(|at| (spans[at], (spans.get(at + 1) == Some(&" ")).then(|| spans[at + 2])))
        .collect()
}

fn defines(source: &str, item: &str) -> bool {
    let kinds = ["fn ", "struct ", "enum ", "trait ", "const ", "type ", "FUNCTION meshwork."];
    kinds.iter().any(|kind| {
        let start = format!("{kind}{item}");
        source.match_indices(&start).any(|(at, _)| {
            let next = source[at + start.len()..].chars().next();
            next.is_none_or(|char| !(char.is_alphanumeric() || char == '_'))
        })
    })
}

#[test]
fn every_cited_file_and_item_exists() {
    let cites_code = |page: &str| {
        [ARCHITECTURE, FAILURES, INVARIANTS, TESTING].contains(&page)
            || page.starts_with("docs/internals/")
            || page.contains("src/")
    };
    let pages: Vec<_> = texts(&["md"]).into_iter().filter(|(page, _)| cites_code(page)).collect();
    assert!(pages.len() >= 9, "only {} pages were found", pages.len());
    let mut wrong = String::new();
    for (page, text) in &pages {
        for (path, item) in citations(text) {
            let Ok(source) = std::fs::read_to_string(workspace().join(path)) else {
                wrong.push_str(&format!("{page}: there is no {path}\n"));
                continue;
            };
            if let Some(item) = item.filter(|item| !defines(&source, item)) {
                wrong.push_str(&format!("{page}: {path} has no {item}\n"));
            }
        }
    }
    assert!(wrong.is_empty(), "\n{wrong}");
}

#[test]
fn documented_code_paths_and_invariants_cite_the_code() {
    for (page, heading) in [
        (CODE_PATHS, "## A job, from `Enqueue` to its commit"),
        (CODE_PATHS, "## A steal, from an idle node to a busy one"),
        (CODE_PATHS, "## A membership change, from a datagram to the ring"),
        (CODE_PATHS, "## A pass, from a caller to a worker and back"),
        (RULES, "# Rules with several parts"),
        (TESTING, "### Scenarios of membership"),
        (FAILURES, "# Failures"),
    ] {
        let text = read(page);
        let citations = citations(section(&text, heading));
        assert!(citations.len() >= 7, "{page}, {heading}: only {citations:?}");
    }
    let (text, table) = (read(ARCHITECTURE), read(INVARIANTS));
    let numbers = section(&text, "## Invariants").lines().filter_map(|line| line.split_once(". "));
    let numbers: Vec<u32> = numbers.filter_map(|(number, _)| number.parse().ok()).collect();
    assert!(numbers.len() >= 20, "only {numbers:?} were found");
    for number in numbers {
        let row = table.lines().find(|row| row.starts_with(&format!("| {number}. ")));
        let cited = row.unwrap_or_default().split('|').filter(|cell| !citations(cell).is_empty());
        assert_eq!(cited.count(), 2, "{INVARIANTS} must name the code and the test of {number}");
    }
}

#[test]
fn every_row_of_the_failure_table_names_exactly_one_test() {
    let text = read(FAILURES);
    let is_row = |line: &&str| line.starts_with("| ") && !line.starts_with("| failure |");
    for row in text.lines().filter(is_row) {
        assert_eq!(citations(row).iter().filter(|(_, test)| test.is_some()).count(), 1, "{row}");
    }
}

#[test]
fn documented_tree_matches_source_folders() {
    let text = read(ARCHITECTURE);
    let tree = section(&text, "## Crates").split("```").nth(1).expect("a tree").to_owned();
    let mut named = BTreeSet::new();
    let mut root = "";
    for line in tree.lines().filter(|line| !line.trim().is_empty()) {
        let folder = line.split_whitespace().next().unwrap().trim_end_matches('/');
        if line.starts_with(' ') {
            named.insert(format!("{root}/{folder}"));
        } else {
            root = folder;
        }
    }
    let mut there = BTreeSet::new();
    let base = workspace();
    for root in ["protocol/src", "actors/src", "src"] {
        for entry in WalkDir::new(base.join(root)).min_depth(1).max_depth(1) {
            let entry = entry.unwrap();
            if entry.file_type().is_dir() {
                let path = entry.path().strip_prefix(&base).unwrap();
                there.insert(path.display().to_string());
            }
        }
    }
    assert_eq!(named, there, "ARCHITECTURE.md (left) and the folders (right)");
}
