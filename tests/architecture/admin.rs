//! Checks that the front ends perform operators' actions through `Admin`.

use crate::sources::texts;

const FRONT_ENDS: [&str; 6] =
    ["src/actors/", "src/cli/", "src/client/", "src/handle/", "src/node/handle/", "src/web/"];

/// The store requests that implement operators' actions.
const REQUESTS: [&str; 10] = [
    "Cancel",
    "CancelUnstarted",
    "Delete",
    "RetryJobs",
    "RequestDrain",
    "Rewind",
    "RunNow",
    "SetLimit",
    "SetPaused",
    "UpdateJobs",
];

#[test]
fn front_ends_perform_operator_actions_only_through_admin() {
    let mut files = texts(&["rs"]);
    files.retain(|(path, _)| FRONT_ENDS.iter().any(|folder| path.starts_with(folder)));
    assert!(files.len() > 50, "only {} files were found", files.len());
    for (path, text) in files {
        for request in REQUESTS {
            let is_built = ["(", " "].iter().any(|it| text.contains(&format!("{it}{request} {{")));
            assert!(!is_built, "{path} builds `{request}`; call a method of `Admin` instead");
        }
    }
}
