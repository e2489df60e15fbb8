//! Checks that links between documentation pages resolve, as does the runbook link of each warning.

use std::path::Path;

use crate::sources::texts;

/// The text below the heading that has this anchor.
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
fn each_warning_links_to_an_entry_of_the_runbook_that_quotes_it() {
    let runbook = include_str!("../../docs/RUNBOOK.md");
    let is_of_a_node = |path: &str| {
        path.starts_with("actors/src/")
            || path.starts_with("src/") && !path.starts_with("src/demo/")
    };
    let mut warnings = 0;
    for (path, text) in texts(&["rs"]).into_iter().filter(|(path, _)| is_of_a_node(path)) {
        for call in text.replace("error!(", "warn!(").split("warn!(").skip(1) {
            let mut literals = call.split('"').skip(1).step_by(2);
            let (link, message) = (literals.next().unwrap(), literals.next().unwrap_or_default());
            let entry = link.strip_prefix("docs/RUNBOOK.md#").and_then(|it| section(runbook, it));
            let entry =
                entry.unwrap_or_else(|| panic!("{path}: {link:?} is no entry of the runbook"));
            assert!(
                entry.contains(
                    message
                        .split(['{', '\\'])
                        .filter_map(|it| it.rsplit('}').next())
                        .find(|it| !it.is_empty())
                        .unwrap_or_default()
                ),
                "{path}: {message}"
            );
            warnings += 1;
        }
    }
    assert!(warnings > 50, "only {warnings} were found");
}
