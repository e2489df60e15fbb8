//! Checks the compatibility of the `meshwork` crate's cargo features, and of the features that each
//! one enables.

use std::process::Command;

use meshwork_test_support::released::{Facts, assert_nothing_removed};
use meshwork_test_support::workspace;
use serde_json::Value;

#[test]
fn released_features_exist() {
    let mut cargo = Command::new(env!("CARGO"));
    cargo.args(["metadata", "--format-version=1", "--no-deps", "--offline"]);
    let output = cargo.current_dir(workspace()).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let metadata: Value = serde_json::from_slice(&output.stdout).unwrap();
    let mut packages = metadata["packages"].as_array().unwrap().iter();
    let package = packages.find(|package| package["name"] == "meshwork").unwrap();
    let features = package["features"].as_object().unwrap();

    let mut facts = Facts::new();
    for name in features.keys() {
        facts.insert(name.clone());
        let mut pending = vec![name.as_str()];
        while let Some(feature) = pending.pop() {
            for enabled in features[feature].as_array().unwrap().iter().filter_map(Value::as_str) {
                if features.contains_key(enabled)
                    && facts.insert(format!("{name} enables {enabled}"))
                {
                    pending.push(enabled);
                }
            }
        }
    }
    assert_nothing_removed("features.txt", &facts);
}
