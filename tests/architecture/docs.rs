//! Checks the manual: its links, the size of its pages, the list of HTTP routes, and the runbook's
//! entries for warnings.

use std::collections::BTreeMap;
use std::path::Path;

use meshwork_test_support::manual::{GENERATED, assert_generated};
use serde_json::Value;

use crate::sources::{texts, workspace};

/// The size above which a page is assumed to cover several topics. Pages with a generated part are
/// exempt.
const PAGE_BYTES_MAX: usize = 16_000;

fn manual() -> Vec<(String, String)> {
    texts(&["md"]).into_iter().filter(|(path, _)| path.starts_with("docs/")).collect()
}

/// Returns the section of `page` whose heading has this anchor.
fn section(page: &str, anchor: &str) -> Option<String> {
    let anchor_of = |section: &str| {
        let heading =
            section.lines().next().unwrap_or_default().trim_matches(['#', ' ']).to_lowercase();
        heading.replace(' ', "-").replace(|c: char| !c.is_alphanumeric() && c != '-', "")
    };
    page.split("\n#").find(|section| anchor_of(section) == anchor).map(Into::into)
}

#[test]
fn each_link_between_pages_leads_to_a_file_and_a_heading() {
    for (path, text) in texts(&["md"]) {
        let page = Path::new(env!("CARGO_MANIFEST_DIR")).join(&path);
        let links = text.split("](").skip(1).map(|rest| rest.split(')').next().unwrap());
        for link in links.filter(|link| !link.starts_with("http")) {
            let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
            let file = if file.is_empty() { page.clone() } else { page.with_file_name(file) };
            let has_anchor = || section(&std::fs::read_to_string(&file).unwrap(), anchor).is_some();
            assert!(file.exists() && (anchor.is_empty() || has_anchor()), "{path}: {link}");
        }
    }
}

#[test]
fn each_page_is_in_the_table_of_contents() {
    for (path, _) in manual() {
        let (folder, index) = if path.starts_with("docs/internals/") {
            ("docs/internals/", "docs/internals/README.md")
        } else {
            ("docs/", "docs/SUMMARY.md")
        };
        let contents = std::fs::read_to_string(workspace().join(index)).unwrap();
        let is_listed = contents.contains(&path.replacen(folder, "](", 1));
        assert!(is_listed || path == index, "{index} lacks {path}");
    }
}

#[test]
fn each_page_that_the_code_names_exists() {
    for (path, text) in texts(&["rs", "toml", "yml", "yaml", "sh", "js"]) {
        let words = text.split(|c: char| !(c.is_ascii_alphanumeric() || "/._-#".contains(c)));
        for link in words.filter(|word| word.starts_with("docs/") && word.contains(".md")) {
            let link = link.trim_end_matches('.');
            let (page, anchor) = link.split_once('#').unwrap_or((link, ""));
            let page = std::fs::read_to_string(workspace().join(page));
            let exists = page.is_ok_and(|it| anchor.is_empty() || section(&it, anchor).is_some());
            assert!(exists, "{path}: {link}");
        }
    }
}

#[test]
fn rust_examples_on_every_page_are_compiled() {
    let doctests = include_str!("../../src/lib.rs");
    let tutorial = include_str!("../newcomer.sh");
    // Tests in `examples/tickets` and `tests/jobs` compare these pages with their compiled sources.
    let quoted = ["docs/service/axum.md", "docs/flows/recipes.md"];
    for (path, _) in texts(&["md"]).iter().filter(|(_, text)| text.contains("```rust")) {
        let name = path.trim_start_matches("docs/").trim_end_matches(".md");
        let is_compiled = doctests.contains(&format!("../{path}"))
            || tutorial.contains(&format!("read_page {name}"))
            || quoted.contains(&path.as_str());
        assert!(is_compiled, "include {path} among the doctests in src/lib.rs");
    }
}

/// rustdoc and mdbook hide the lines of an example that start with `# `, but a plain Markdown
/// viewer shows them.
#[test]
fn no_example_on_a_page_has_hidden_lines() {
    for (path, text) in texts(&["md"]) {
        let examples = text.split("```rust").skip(1).map(|rest| rest.split("```").next().unwrap());
        let hidden = examples.flat_map(str::lines).find(|line| line.trim().starts_with("# "));
        assert_eq!(hidden, None, "{path}");
    }
}

/// Returns the code blocks marked `ignore` in a page or in doc comments, without their indentation.
fn ignored_examples(text: &str) -> Vec<Vec<&str>> {
    let mut lines =
        text.lines().map(|it| it.trim().trim_start_matches("///").trim_start_matches("//!").trim());
    let is_fence = |line: &str| line.starts_with("```") || line.starts_with("~~~");
    let mut examples = Vec::new();
    while lines.any(|line| is_fence(line) && line.contains("ignore")) {
        examples.push(lines.by_ref().take_while(|line| !is_fence(line)).collect());
    }
    examples
}

#[test]
fn each_example_that_rustdoc_ignores_is_compiled_in_the_driver_tests() {
    let sample = "```rust\na\n```\n```rust,ignore\n  b\n```\n/// ```ignore\n/// c\n/// ```";
    assert_eq!(ignored_examples(sample), [["b"], ["c"]]);
    let files = texts(&["md", "rs"]);
    let compiled: Vec<&str> = files
        .iter()
        .filter(|(path, _)| path.starts_with("tests/drivers/") && path.ends_with(".rs"))
        .flat_map(|(_, text)| text.lines().map(str::trim))
        .collect();
    for (path, text) in &files {
        for example in ignored_examples(text) {
            assert!(
                (0..compiled.len()).any(|start| compiled[start..].starts_with(&example)),
                "{path}: remove `ignore`, or copy the example to tests/drivers/manual.rs:\n{}",
                example.join("\n")
            );
        }
    }
}

#[test]
fn no_handwritten_page_exceeds_the_size_limit() {
    let pages = manual();
    for (path, text) in &pages {
        let is_exempt = text.contains(GENERATED);
        assert!(is_exempt || text.len() <= PAGE_BYTES_MAX, "{path} has {} bytes", text.len());
    }
}

#[test]
fn route_reference_page_matches_the_openapi_file() {
    let api: Value = serde_json::from_str(include_str!("../../src/web/api/openapi.json")).unwrap();
    let paths: BTreeMap<_, _> = api["paths"].as_object().unwrap().iter().collect();
    let mut table = String::from("| Route | Purpose |\n|---|---|\n");
    for (path, operations) in paths {
        for method in ["get", "post", "put", "patch", "delete"] {
            if let Some(operation) = operations.get(method) {
                let summary = operation["summary"].as_str().unwrap();
                table += &format!("| `{} {path}` | {summary} |\n", method.to_uppercase());
            }
        }
    }
    assert_generated("docs/reference/http-api.md", "routes", &table);
}

#[test]
fn each_warning_links_to_an_entry_of_the_runbook() {
    let is_of_a_node = |path: &str| {
        path.starts_with("actors/src/")
            || path.starts_with("src/") && !path.starts_with("src/demo/")
    };
    let mut warnings = 0;
    for (path, text) in texts(&["rs"]).into_iter().filter(|(path, _)| is_of_a_node(path)) {
        let text = text.replace("compile_error!(", "");
        for call in text.replace("error!(", "warn!(").split("warn!(").skip(1) {
            let link = call.split('"').nth(1).unwrap();
            let entry = link.strip_prefix("docs/runbook/").and_then(|it| it.split_once('#'));
            let exists = entry.is_some_and(|(page, anchor)| {
                let text = std::fs::read_to_string(workspace().join("docs/runbook").join(page));
                text.is_ok_and(|text| section(&text, anchor).is_some())
            });
            assert!(exists, "{path}: {link:?} is no entry of the runbook");
            warnings += 1;
        }
    }
    assert!(warnings > 50, "only {warnings} were found");
}
