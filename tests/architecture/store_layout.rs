//! Checks that a request's definition and its implementation in each store have the same relative
//! file path.

use std::collections::BTreeMap;

use crate::sources::texts;

const REQUESTS: &str = "protocol/src/store/";
const MODEL: &str = "protocol/src/store/model/";
const SQLITE: &str = "actors/src/store/sqlite/";
const POSTGRES: &str = "actors/src/store/postgres/";
const FEATURES: [&str; 6] = ["actors", "flows", "inspect", "jobs", "limits", "nodes"];

/// Returns the feature and topic of a store's file, such as `flows/signals`.
pub(crate) fn topic(path: &str) -> Option<String> {
    let path = [MODEL, REQUESTS, SQLITE, POSTGRES].iter().find_map(|it| path.strip_prefix(it))?;
    let mut segments = path.split(['/', '.']);
    let (feature, topic) = (segments.next()?, segments.next()?);
    FEATURES.contains(&feature).then(|| format!("{feature}/{topic}"))
}

/// Finds the lines that start with `header` in the files under `root`. Returns the type name that
/// follows each `header`, with its file.
fn implementations(root: &str, header: &str) -> BTreeMap<String, String> {
    let mut found = BTreeMap::new();
    for (path, text) in texts(&["rs"]).iter().filter(|(path, _)| path.starts_with(root)) {
        for rest in text.lines().filter_map(|line| line.strip_prefix(header)) {
            found.insert(rest.split([' ', '>']).next().unwrap().to_owned(), path.clone());
        }
    }
    found
}

#[test]
fn all_stores_use_the_same_file_layout_for_their_requests() {
    let requests = implementations(REQUESTS, "impl Request for ");
    for (root, header) in [
        (MODEL, "impl Apply<"),
        (SQLITE, "impl Operation for "),
        (POSTGRES, "impl Task for "),
        (POSTGRES, "impl Read for "),
    ] {
        let mut found = implementations(root, header);
        found.retain(|request, _| requests.contains_key(request));
        assert!(found.len() > 10, "only {found:?} match `{header}` in {root}");
        for (request, path) in found {
            let expected = topic(&requests[&request]).expect("each request is in a feature folder");
            assert_eq!(topic(&path), Some(expected), "{request} is implemented in {path}");
        }
    }
}
