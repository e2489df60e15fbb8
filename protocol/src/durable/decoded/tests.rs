mod releases;

use std::collections::{BTreeMap, HashMap, HashSet};
use std::marker::PhantomData;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::*;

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

    fn decode(&self, _: u32, json: &str, seen: &Observations) -> Result<Box<dyn Any>, String> {
        Ok(Box::new(seen.decode::<T>(json)?))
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

fn read<T: Type>(record: &Stored) -> String {
    Decoded::load(&Json::<T>(PhantomData), record.clone()).unwrap().json.to_string()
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
    let record = stored(r#"{"id":1,"count":2,"points":3,"a":4,"b":5}"#);
    assert_eq!(change(record.clone(), |_: &mut Old| ()), record);
    assert_eq!(change(record.clone(), |_: &mut HashMap<String, u8>| ()), record);
}

#[test]
fn actor_with_an_unknown_field_is_handed_over_only_if_the_last_writer_knew_the_field() {
    let is_handed_over = |record: &Stored| {
        Decoded::load(&Json::<Old>(PhantomData), record.clone()).unwrap().unknown_fields().is_some()
    };
    let record = change(stored(r#"{"id":1,"count":0,"points":3}"#), |it: &mut Old| it.count = 1);
    assert_eq!(record, stored(r#"{"id":1,"count":1,"points":3},"unknown":["points"]"#));
    assert!(!is_handed_over(&record));
    let record = change(record, |it: &mut New| it.count = 2);
    assert_eq!(record, stored(r#"{"id":1,"count":2,"points":3}"#));
    assert!(is_handed_over(&record));
}

#[test]
fn known_field_that_a_handler_cleared_is_not_restored() {
    #[derive(Default, Serialize, Deserialize)]
    struct Renamed {
        #[serde(alias = "coupon", default, skip_serializing_if = "Option::is_none")]
        voucher: Option<u32>,
        #[serde(alias = "extra", default, skip_serializing_if = "Option::is_none")]
        rest: Option<Value>,
        #[serde(default, skip_serializing)]
        old_credit: u32,
        #[serde(default)]
        cents: u32,
    }
    let redeem = |it: &mut Renamed| {
        it.cents += it.voucher.take().unwrap_or(0) + std::mem::take(&mut it.old_credit);
        it.rest = None;
    };
    let record = stored(r#"{"coupon":5,"extra":1,"old_credit":7,"removed":true}"#);
    let record = change(change(record, redeem), redeem);
    assert_eq!(read::<Value>(&record), r#"{"cents":12,"removed":true}"#);
}

#[test]
fn unknown_nested_fields_stay_with_their_list_items_through_random_changes() {
    type Carts<T> = BTreeMap<u8, Vec<T>>;
    for seed in 0..200 {
        let (mut rng, mut expected, mut record) =
            (fastrand::Rng::with_seed(seed), Carts::<New>::new(), None);
        for _ in 0..20 {
            let (is_new, key) = (rng.bool(), rng.u8(..2));
            let items = expected.entry(key).or_default();
            let (at, points) = (rng.usize(..=items.len()), if is_new { rng.u128(..) } else { 0 });
            match rng.u8(..8) {
                0 => rng.shuffle(items),
                1 if at < items.len() => _ = items.remove(at),
                2 | 3 if at < items.len() => items[at].count += 1,
                4 => drop(expected.remove(&key)),
                _ => items.insert(at, New { id: rng.u128(..), count: 0, points }),
            }
            let json = serde_json::to_string(&expected).unwrap();
            record = match is_new {
                true => change(record, |it: &mut Carts<New>| it.clone_from(&expected)),
                false => change(record, |it: &mut Carts<Old>| {
                    *it = serde_json::from_str(&json).unwrap();
                }),
            };
            assert_eq!(read::<Carts<New>>(&record), json, "seed {seed}");
        }
    }
}

#[test]
fn unknown_field_does_not_move_to_an_object_with_another_id() {
    let record = stored(r#"{"a":{"id":1,"count":0,"points":3},"b":{"id":2,"count":0,"points":4}}"#);
    let record =
        change(record, |it: &mut BTreeMap<char, Old>| it.values_mut().for_each(|it| it.id = 2));
    let expected = r#"{"a":{"id":2,"count":0,"points":0},"b":{"id":2,"count":0,"points":4}}"#;
    assert_eq!(read::<BTreeMap<char, New>>(&record), expected);
}

#[test]
fn shelved_fields_return_to_the_state_unless_their_type_has_changed() {
    let shelved = |state: &str, fields: &[(&str, Value)]| {
        let field = |(name, value): &(_, _)| json!({ "path": ["0"], "name": name, "value": value });
        let shelf = json!({ "since_ms": 1, "fields": Vec::from_iter(fields.iter().map(field)) });
        stored(&format!(r#"[{state}],"shelf":{shelf},"guarded":true"#))
    };
    for (points, expected) in [(json!(3), 3), (json!("three"), 0)] {
        let record = shelved(r#"{"id":1,"count":0}"#, &[("points", points), ("age", json!(9))]);
        assert_eq!(
            change(record, |it: &mut Vec<New>| it[0].count = 1),
            stored(&format!(
                r#"[{{"id":1,"count":1,"points":{expected},"age":9}}],"unknown":["age"]"#
            ))
        );
    }
    let record = shelved(r#"{"cents":1}"#, &[("balance", json!(100))]);
    assert!(refusal::<Vec<Balance>>(record).contains("shelved field `balance`"));
}

#[test]
fn list_item_keeps_unknown_fields_only_if_it_is_unchanged_or_has_the_same_unique_id() {
    #[derive(Serialize, Deserialize)]
    struct Item {
        qty: u8,
        id: Option<String>,
        sku: Option<String>,
        product_id: Option<String>,
    }
    // A list in which each item has a quantity and a label. The nth item of the old list also gets
    // an unknown field with the value n.
    type Items<'a> = &'a [(u8, &'a str)];
    let cases: [(&str, Items<'_>, Items<'_>, &[u64]); 9] = [
        ("id", &[(1, "pen")], &[(1, "laptop")], &[0]),
        ("id", &[(1, "pen"), (1, "ink")], &[(1, "laptop"), (3, "ink"), (2, "pen")], &[0, 2, 1]),
        ("product_id", &[(1, "pen")], &[(2, "pen")], &[0]),
        ("sku", &[(1, "pen"), (2, "ink")], &[(2, "ink"), (3, "pen")], &[2, 0]),
        ("sku", &[(1, "pen"), (1, "pen")], &[(1, "pen"), (1, "ink"), (1, "pen")], &[1, 0, 2]),
        ("sku", &[(1, "pen"), (1, "pen")], &[(1, "pen")], &[0]),
        ("id", &[(1, "pen"), (2, "pen")], &[(2, "pen"), (3, "pen")], &[2, 0]),
        ("id", &[(1, "pen"), (2, "pen")], &[(3, "pen")], &[0]),
        ("id", &[(1, "pen")], &[(2, "pen"), (3, "pen")], &[0, 0]),
    ];
    for (label, old, new, expected) in cases {
        let json = |items: Items<'_>| -> Value {
            (1..).zip(items).map(|(n, it)| json!({ "qty": it.0, label: it.1, "off": n })).collect()
        };
        let record = change(stored(&json(old).to_string()), |it: &mut Vec<Item>| {
            *it = serde_json::from_value(json(new)).unwrap();
        });
        let items: Vec<Value> = serde_json::from_str(&read::<Value>(&record)).unwrap();
        let found: Vec<u64> = items.iter().map(|it| it["off"].as_u64().unwrap_or(0)).collect();
        assert_eq!(found, expected, "{label}: {old:?} to {new:?}");
    }
}

#[test]
fn unknown_fields_follow_the_items_of_a_set() {
    #[derive(PartialEq, Eq, Hash, Serialize, Deserialize)]
    struct Seat {
        row: u8,
    }
    let seats: Value = (0..50).map(|row| json!({ "row": row, "price": row })).collect();
    let record = change(stored(&seats.to_string()), |it: &mut HashSet<Seat>| {
        it.remove(&Seat { row: 7 });
    });
    let seats: Vec<Value> = serde_json::from_str(&read::<Value>(&record)).unwrap();
    assert_eq!(seats.iter().filter(|it| it["row"] == it["price"]).count(), 49);
}

#[test]
fn state_of_the_maximum_size_keeps_the_unknown_fields_of_all_its_edited_items() {
    let items = |count| (0..27_000).map(move |id| New { id, count, points: id });
    let record = change(None, |it: &mut Vec<New>| it.extend(items(0)));
    let record = change(record, |it: &mut Vec<Old>| {
        it.reverse();
        it.iter_mut().for_each(|it| it.count = 1);
    });
    change(record, |it: &mut Vec<New>| assert!(it.iter().rev().cloned().eq(items(1))));
}

#[test]
fn unknown_fields_keep_their_exact_text() {
    let deep = "[".repeat(5_000) + &"]".repeat(5_000);
    for value in ["1.10", "1e999", "340282366920938463463374607431768211455", r#""}\",""#, &deep] {
        let record = stored(&format!(r#"{{ "\u00e9" : {{ "a\"" : {value} , "cents":1 }} }}"#));
        let record = change(record, |it: &mut BTreeMap<char, Cents>| {
            it.values_mut().for_each(|it| it.cents = 2);
        });
        assert_eq!(
            read::<Box<RawValue>>(&record),
            format!(r#"{{"é":{{"cents":2,"a\"":{value}}}}}"#)
        );
    }
}

#[test]
fn observed_decoding_has_the_results_and_errors_of_plain_serde() {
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
        let plain =
            crate::job::decode::decode::<Vec<Shape>>(&json).map_err(|error| error.to_string());
        let observed = Observations::default().decode::<Vec<Shape>>(&json);
        assert_eq!(format!("{observed:?}"), format!("{plain:?}"), "{json}");
    }
}

fn refusal<T: Type>(record: Stored) -> String {
    Decoded::load(&Json::<T>(PhantomData), record).unwrap_err()
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Cents {
    cents: u32,
}

#[derive(Default, Serialize, Deserialize)]
struct Balance {
    #[serde(alias = "cents")]
    balance: u32,
}

#[test]
fn state_with_a_possibly_renamed_field_is_rejected_instead_of_reset() {
    let record = change(stored(r#"{"cents":99}"#), |it: &mut Balance| it.balance += 1);
    let nested = change(None, |it: &mut Vec<Balance>| it.push(Balance { balance: 100 }));
    for error in [refusal::<Cents>(record), refusal::<Vec<Cents>>(nested)] {
        assert!(error.contains("unknown field `balance` and lacks `cents`"), "{error}");
    }
}

#[test]
fn rename_check_does_not_treat_a_field_read_under_an_alias_as_missing() {
    #[derive(Default, Serialize, Deserialize)]
    #[serde(default)]
    struct Prepared {
        #[serde(alias = "balance")]
        cents: u32,
        points: u32,
    }
    #[derive(Default, Serialize, Deserialize)]
    #[serde(default)]
    struct Renamed {
        #[serde(alias = "cents")]
        balance: u32,
        visits: u32,
    }
    #[derive(Default, Serialize, Deserialize)]
    struct BothRenamed {
        #[serde(alias = "cents")]
        balance: u32,
        #[serde(alias = "points")]
        score: u32,
    }
    for cents in [0, 100] {
        let record = change(None, |it: &mut Prepared| *it = Prepared { cents, points: 7 });
        let record = change(record, |it: &mut Renamed| it.visits = 1);
        assert_eq!(read::<Prepared>(&record), format!(r#"{{"cents":{cents},"points":7}}"#));
        let record = change(record, |it: &mut BothRenamed| it.score += 1);
        assert!(refusal::<Prepared>(record).contains("`score` and lacks `points`"));
    }
}

#[test]
fn rename_check_accepts_a_new_field_that_is_unrelated_to_the_removed_field() {
    #[derive(Default, Serialize, Deserialize)]
    #[serde(default)]
    struct Declared {
        cents: u32,
        #[serde(skip_serializing, rename = "points")]
        _points: u32,
    }
    assert_eq!(read::<Declared>(&stored(r#"{"points":3}"#)), r#"{"cents":0}"#);
    assert_eq!(read::<Cents>(&stored(r#"{"note":"another type"}"#)), r#"{"cents":0}"#);
    let kept = change(stored(r#"{"id":1,"count":0,"age":3}"#), |it: &mut Old| it.count = 1);
    assert_eq!(read::<New>(&kept), r#"{"id":1,"count":1,"points":0}"#);
}

#[test]
fn state_fails_to_load_if_both_a_field_and_its_alias_have_a_value() {
    #[derive(Default, Serialize, Deserialize)]
    struct Sparse {
        #[serde(skip_serializing_if = "Option::is_none")]
        cents: Option<u32>,
    }
    let record = change(stored(r#"{"balance":100}"#), |it: &mut Sparse| it.cents = Some(1));
    assert_eq!(read::<BTreeMap<String, u32>>(&record), r#"{"balance":100,"cents":1}"#);
    assert!(refusal::<Balance>(record).contains("duplicate field `balance`"));
}

#[test]
fn record_without_accepted_names_skips_the_rename_check() {
    let text = r#"{"format":0,"state":{"visits":3}}"#;
    let record: Stored = Some(text.into());
    assert_eq!(change(record.clone(), |_: &mut Cents| ()), record);
    // The record must re-encode unchanged, because firing a timer rewrites the record without
    // decoding its state.
    assert_eq!(&*serde_json::from_str::<StoredActor>(text).unwrap().to_json(), text);
    let record = change(record, |it: &mut Cents| it.cents += 1);
    assert_eq!(read::<Cents>(&record), r#"{"cents":1}"#);
    assert_eq!(read::<BTreeMap<String, u32>>(&record), r#"{"cents":1,"visits":3}"#);
}
