use std::marker::PhantomData;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::*;
use crate::job::fields::Removed;

trait Type: Default + Serialize + DeserializeOwned + 'static {}
impl<T: Default + Serialize + DeserializeOwned + 'static> Type for T {}

struct Json<T>(PhantomData<fn() -> T>);

impl<T: Type> Codec for Json<T> {
    fn format(&self) -> u32 {
        0
    }

    fn initial(&self) -> Result<Box<dyn Any>, String> {
        Ok(Box::<T>::default())
    }

    fn decode(&self, _: u32, json: &str) -> Result<Whole<Box<dyn Any>>, String> {
        let Whole { value, has_removed } = Whole::<T>::decode(json).map_err(|it| it.to_string())?;
        Ok(Whole { value: Box::new(value), has_removed })
    }

    fn encode(&self, state: &dyn Any) -> Result<Box<RawValue>, String> {
        Ok(serde_json::value::to_raw_value(state.downcast_ref::<T>().unwrap()).unwrap())
    }
}

type Stored = Option<Arc<str>>;

fn stored(state: &str) -> Stored {
    Some(format!(r#"{{"format":0,"state":{state}}}"#).into())
}

/// Applies `change` as a node whose state type is `T`, and returns the new record.
fn change<T: Type>(record: Stored, change: impl FnOnce(&mut T)) -> Stored {
    let codec = Json::<T>(PhantomData);
    let mut actor = Decoded::load(&codec, record).unwrap();
    let mut state = actor.state.take().unwrap();
    change(state.downcast_mut().unwrap());
    actor.save(&codec, state, None).unwrap().record
}

fn refusal<T: Type>(record: Stored) -> String {
    Decoded::load(&Json::<T>(PhantomData), record).unwrap_err()
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct Old {
    id: u128,
    count: u32,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct New {
    id: u128,
    count: u32,
    #[serde(default)]
    points: u128,
}

#[test]
fn unchanged_state_neither_rewrites_nor_creates_a_record() {
    assert_eq!(change(None, |_: &mut Old| ()), None);
    let record = stored(r#"{"count":2,"id":1,"points":null}"#);
    assert_eq!(change(record.clone(), |_: &mut Old| ()), record);
}

#[test]
fn state_with_an_unknown_field_is_unreadable_whoever_wrote_it() {
    let state = r#"{"id":1,"count":0,"points":3}"#;
    for rest in ["", r#","unknown":["points"]"#, r#","accepted":[["id","count"]]"#] {
        let record = stored(&format!("{state}{rest}"));
        assert!(refusal::<Old>(record.clone()).starts_with("unknown field `points`"));
        let changed = change(record, |it: &mut New| it.count = 1);
        assert_eq!(changed, stored(r#"{"id":1,"count":1,"points":3}"#));
    }
}

#[test]
fn removed_field_is_erased_by_a_message_that_changes_nothing() {
    #[derive(Default, Serialize, Deserialize)]
    struct Customer {
        phone: Removed,
    }
    let erased = change(stored(r#"{"phone":"555"}"#), |_: &mut Customer| ());
    assert_eq!(erased, stored(r#"{"phone":null}"#));
}

#[test]
fn shelved_fields_return_to_the_state() {
    let shelved = |state: &str, name: &str, value: Value| {
        let fields = json!([{ "path": ["0"], "name": name, "value": value }]);
        let shelf = json!({ "since_ms": 1, "fields": fields });
        stored(&format!(r#"[{state}],"shelf":{shelf},"guarded":true"#))
    };
    let record = shelved(r#"{"id":1,"count":0}"#, "points", json!(3));
    assert!(refusal::<Vec<Old>>(record.clone()).starts_with("unknown field `[0].points`"));
    let changed = change(record, |it: &mut Vec<New>| it[0].count = 1);
    assert_eq!(changed, stored(r#"[{"id":1,"count":1,"points":3}]"#));
    let taken = shelved(r#"{"id":1,"count":0,"points":4}"#, "points", json!(3));
    assert!(refusal::<Vec<New>>(taken).contains("shelved field `points`"));
}
