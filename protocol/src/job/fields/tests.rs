use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;
use serde_json::value::RawValue;
use serde_json::{Value, json};

use super::*;
use crate::job::decode::decode;

#[derive(Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Inner {
    #[serde(alias = "sum")]
    cents: u64,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    tags: Vec<String>,
    #[serde(default, skip_serializing)]
    only_read: u8,
    phone: Removed,
}

#[derive(Debug, Serialize, Deserialize)]
struct Flat<T> {
    #[serde(flatten)]
    inner: T,
}

#[derive(Debug, Serialize, Deserialize)]
enum External<T> {
    A(T),
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(tag = "t")]
enum Internal<T> {
    A { it: T },
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(untagged)]
enum Untagged<T> {
    Number(u8),
    Other(T),
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Lenient {
    cents: u64,
    #[serde(flatten)]
    rest: IgnoreUnknown,
}

type Checked = Result<bool, String>;

/// Decodes `object` as a `T` in every kind of container. Returns each path to it, with the result.
fn everywhere<T: Ord + Serialize + DeserializeOwned>(
    object: &Value,
) -> [(&'static str, Checked); 8] {
    fn check<T: Serialize + DeserializeOwned>(json: &Value) -> Checked {
        let whole = Whole::<T>::decode(&json.to_string());
        whole.map(|it| it.has_removed).map_err(|error| error.to_string())
    }
    [
        ("", check::<T>(object)),
        ("", check::<Flat<T>>(object)),
        ("", check::<Untagged<T>>(object)),
        ("[1].", check::<Vec<Option<T>>>(&json!([null, object]))),
        ("[0].", check::<BTreeSet<T>>(&json!([object]))),
        ("key.", check::<BTreeMap<String, T>>(&json!({ "key": object }))),
        ("A.", check::<External<T>>(&json!({ "A": object }))),
        ("it.", check::<Internal<T>>(&json!({ "t": "A", "it": object }))),
    ]
}

#[test]
fn unknown_field_is_named_in_every_container_and_its_value_is_not() {
    for value in [json!("secret"), json!(0), json!(false), json!([]), json!({ "secret": 1 })] {
        for (path, result) in everywhere::<Inner>(&json!({ "cents": 1, "added": value })) {
            let error = result.expect_err(path);
            assert!(error.starts_with(&format!("unknown field `{path}added`")), "{error}");
            assert!(!error.contains("secret"), "{error}");
        }
    }
}

#[test]
fn nulls_and_fields_that_are_read_but_not_written_are_not_unknown() {
    for object in [
        json!({ "cents": 1, "added": null }),
        json!({ "sum": 1, "tags": [], "only_read": 7, "phone": null }),
    ] {
        for (path, result) in everywhere::<Inner>(&object) {
            assert_eq!(result, Ok(false), "{object} at `{path}`");
        }
    }
}

#[test]
fn declarations_allow_a_field_to_be_dropped_in_every_container() {
    for (path, result) in everywhere::<Inner>(&json!({ "cents": 1, "phone": { "home": "555" } })) {
        assert_eq!(result, Ok(true), "at `{path}`");
    }
    for (path, result) in everywhere::<Lenient>(&json!({ "cents": 1, "added": [2] })) {
        assert_eq!(result, Ok(false), "at `{path}`");
    }
}

#[test]
fn untyped_values_have_no_unknown_fields() {
    let json = r#"{"b": {"x": 1.50}, "a": [{"y": 2}]}"#;
    assert_eq!(decode_whole::<Box<RawValue>>(json).unwrap().get(), json);
    assert_eq!(
        decode_whole::<Value>(json).unwrap(),
        json!({ "a": [{ "y": 2 }], "b": { "x": 1.5 } })
    );
}

#[test]
fn observed_decoding_has_the_results_of_plain_serde() {
    #[derive(Debug, Serialize, Deserialize)]
    struct Unit;
    #[derive(Debug, Serialize, Deserialize)]
    struct Pair(i128, char);
    #[derive(Debug, Serialize, Deserialize)]
    #[serde(tag = "t", content = "c")]
    enum Adjacent {
        A(Unit),
    }
    #[derive(Debug, Serialize, Deserialize)]
    enum Shape {
        A,
        B(Option<Pair>),
        C(Box<RawValue>, BTreeMap<u8, f32>),
        D { ip: std::net::IpAddr, e: Adjacent },
    }
    let json = r#"["A",{"B":null},{"B":[-1,"x"]},{"C":[[1],{"2":0.1}]},{"D":{"x":[],"ip":"::1","e":{"t":"A","c":null}}}]"#;
    serde_json::from_str::<Vec<Shape>>(json).unwrap();
    for (at, byte) in (0..json.len()).flat_map(|at| ["", "1", "]", "\""].map(|it| (at, it))) {
        let json = [&json[..at], byte, &json[at + 1..]].concat();
        let plain = decode::<Vec<Shape>>(&json).ok();
        let observed = decode_leniently::<Vec<Shape>>(&json);
        assert_eq!(format!("{observed:?}"), format!("{plain:?}"), "{json}");
    }
}
