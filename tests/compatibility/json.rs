//! Turns JSON values into facts, the lines that are compared with past releases. Each JSON key's
//! path becomes one fact, and so does each enum value.

use meshwork_test_support::released::Facts;
use serde_json::Value;

/// Adds one fact for each key of `value` at any depth, such as `jobs ID: .errors[].node`.
pub(crate) fn add_keys(facts: &mut Facts, source: &str, value: &Value) {
    fn walk(facts: &mut Facts, path: &str, value: &Value) {
        match value {
            Value::Object(object) => {
                for (key, value) in object {
                    let path = format!("{path}.{key}");
                    walk(facts, &path, value);
                    facts.insert(path);
                }
            }
            Value::Array(items) => {
                items.iter().for_each(|item| walk(facts, &format!("{path}[]"), item));
            }
            _ => {}
        }
    }
    walk(facts, &format!("{source}: "), value);
}

/// Adds the value of an enum as a fact, such as `jobs ID: .state = "dead"`.
pub(crate) fn add_value(facts: &mut Facts, source: &str, object: &Value, key: &str) {
    if let Some(value) = object.get(key).filter(|value| value.is_string()) {
        facts.insert(format!("{source}: .{key} = {value}"));
    }
}
