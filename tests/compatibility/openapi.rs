//! Checks the compatibility of the HTTP API's routes, parameters, statuses and JSON keys.
//! `tests/system/api` checks that the server conforms to its OpenAPI file.

use std::fs;

use meshwork_test_support::released::Facts;
use meshwork_test_support::workspace;
use serde_json::Value;

/// Adds the path of every JSON key and list item below `value` to `facts`. Skips descriptive text,
/// examples and the `required` keyword.
fn collect(path: &str, value: &Value, facts: &mut Facts) {
    const FREE: [&str; 6] = ["description", "summary", "example", "examples", "required", "info"];
    facts.insert(path.into());
    for (key, value) in value.as_object().into_iter().flatten() {
        if path.ends_with(" properties") || !FREE.contains(&key.as_str()) {
            collect(&format!("{path} {key}"), value, facts);
        }
    }
    for item in value.as_array().into_iter().flatten() {
        let name = [item, &item["name"], &item["$ref"]].into_iter().find_map(Value::as_str);
        collect(&format!("{path} [{}]", name.unwrap_or_default()), item, facts);
    }
}

#[test]
fn openapi_file_keeps_the_whole_released_http_api() {
    let facts = |text: &str| {
        let mut facts = Facts::new();
        collect("", &serde_json::from_str(text).unwrap(), &mut facts);
        facts
    };
    let releases = fs::read_dir(workspace().join("tests/released")).unwrap();
    let files = releases.flat_map(|it| fs::read_to_string(it.unwrap().path().join("openapi.json")));
    let released: Facts = files.flat_map(|text| facts(&text)).collect();
    assert!(!released.is_empty());
    let missing = &released - &facts(include_str!("../../src/web/api/openapi.json"));
    assert!(missing.is_empty(), "released, but missing from this build: {missing:#?}");
}
