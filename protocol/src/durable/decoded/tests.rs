use std::collections::{BTreeMap, HashMap};
use std::marker::PhantomData;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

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

    fn decode(&self, _: u32, json: &str) -> Result<Box<dyn Any>, String> {
        Ok(Box::new(serde_json::from_str::<T>(json).map_err(|error| error.to_string())?))
    }

    fn encode(&self, state: &dyn Any) -> Result<Box<RawValue>, String> {
        Ok(serde_json::value::to_raw_value(state.downcast_ref::<T>().unwrap()).unwrap())
    }
}

type Stored = Option<Arc<str>>;

fn stored(state: &str) -> Stored {
    Some(format!(r#"{{"format":0,"state":{state},"guarded":true}}"#).into())
}

/// Applies `change` on the given `day`, as a node whose state type is `T`, and returns the new
/// record.
fn change<T: Type>(record: Stored, day: u64, change: impl FnOnce(&mut T)) -> Stored {
    let codec = Json::<T>(PhantomData);
    let mut actor = Decoded::load(&codec, record).unwrap();
    let mut state = actor.state.take().unwrap();
    change(state.downcast_mut().unwrap());
    actor.save(&codec, state, None, day * 86_400_000).unwrap().record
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
    assert_eq!(change(None, 0, |_: &mut Old| ()), None);
    let record = stored(r#"{"id":1,"count":2,"points":3,"a":4,"b":5}"#);
    assert_eq!(change(record.clone(), 0, |_: &mut Old| ()), record);
    assert_eq!(change(record.clone(), 0, |_: &mut HashMap<String, u8>| ()), record);
}

#[test]
fn unknown_field_is_set_aside_and_can_be_restored_for_a_week() {
    let record = change(stored(r#"{"id":1,"count":0,"points":3}"#), 1, |it: &mut Old| it.count = 1);
    assert!(record.as_ref().unwrap().contains(r#""state":{"id":1,"count":1}"#));
    let record = change(record, 7, |it: &mut Old| it.count = 2);
    let restored = change(record.clone(), 99, |it: &mut New| it.count = 3);
    assert_eq!(restored, stored(r#"{"id":1,"count":3,"points":3}"#));
    assert_eq!(change(record, 8, |it: &mut Old| it.count = 3), stored(r#"{"id":1,"count":3}"#));
}

#[test]
fn known_field_that_a_handler_cleared_is_not_restored() {
    #[derive(Default, Serialize, Deserialize)]
    struct Renamed {
        #[serde(alias = "coupon", default, skip_serializing_if = "Option::is_none")]
        voucher: Option<u32>,
        #[serde(alias = "extra", default, skip_serializing_if = "Option::is_none")]
        rest: Option<serde_json::Value>,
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
    let record = change(change(record, 0, redeem), 0, redeem);
    assert_eq!(read::<serde_json::Value>(&record), r#"{"cents":12,"removed":true}"#);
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
                true => change(record, 0, |it: &mut Carts<New>| it.clone_from(&expected)),
                false => change(record, 0, |it: &mut Carts<Old>| {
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
        change(record, 0, |it: &mut BTreeMap<char, Old>| it.values_mut().for_each(|it| it.id = 2));
    let expected = r#"{"a":{"id":2,"count":0,"points":0},"b":{"id":2,"count":0,"points":4}}"#;
    assert_eq!(read::<BTreeMap<char, New>>(&record), expected);
}

#[test]
fn undecodable_saved_field_does_not_prevent_restoring_the_other_fields() {
    #[derive(Default, Serialize, Deserialize)]
    #[serde(default)]
    struct Third {
        email: String,
        points: bool,
    }
    let record = stored(r#"{"id":1,"count":0,"email":"a@b","points":3}"#);
    let record = change(record, 0, |it: &mut Old| it.count = 1);
    assert_eq!(read::<Third>(&record), r#"{"email":"a@b","points":false}"#);
}

#[test]
fn unknown_field_stays_with_a_changed_list_item_only_if_the_item_has_an_id() {
    // A list in which each item has a quantity and a label. The nth item of the old list also gets
    // an unknown field with the value n.
    type Items<'a> = &'a [(u8, &'a str)];
    let cases: [(&str, Items<'_>, Items<'_>, &[u64]); 9] = [
        ("sku", &[(1, "pen")], &[(1, "laptop")], &[0]),
        ("sku", &[(1, "pen"), (1, "ink")], &[(1, "laptop"), (3, "ink"), (2, "pen")], &[0, 2, 1]),
        ("productId", &[(1, "pen")], &[(2, "pen")], &[1]),
        ("product_id", &[(1, "pen")], &[(2, "pen")], &[1]),
        ("paid", &[(1, "yes"), (2, "no")], &[(2, "no"), (3, "yes")], &[2, 0]),
        ("sku", &[(1, "pen"), (1, "pen")], &[(1, "pen"), (1, "ink"), (1, "pen")], &[1, 0, 2]),
        ("sku", &[(1, "pen"), (1, "pen")], &[(1, "pen")], &[0]),
        ("sku", &[(1, "pen"), (2, "pen")], &[(3, "pen")], &[0]),
        ("sku", &[(1, "pen")], &[(2, "pen"), (3, "pen")], &[0, 0]),
    ];
    for (label, old, new, expected) in cases {
        let json = |items: Items<'_>| {
            let items =
                items.iter().map(|(qty, text)| format!(r#"{{"qty":{qty},"{label}":"{text}"}}"#));
            RawValue::from_string(format!("[{}]", Vec::from_iter(items).join(","))).unwrap()
        };
        let field = |at: usize| format!(r#"{{"path":["{at}"],"name":"off","value":{}}}"#, at + 1);
        let shelved: Vec<StateField> =
            (0..old.len()).map(|at| serde_json::from_str(&field(at)).unwrap()).collect();
        let state =
            fields::restore(&json(new), &fields::relocate(&json(old), &shelved, &json(new)));
        let items: Vec<serde_json::Value> = serde_json::from_str(state.get()).unwrap();
        let found: Vec<u64> = items.iter().map(|it| it["off"].as_u64().unwrap_or(0)).collect();
        assert_eq!(found, expected, "{label}: {old:?} to {new:?}");
    }
}

#[test]
fn unknown_field_stays_with_an_edited_list_item_if_the_item_id_is_unique() {
    #[derive(Default, Serialize, Deserialize)]
    struct Order {
        order_id: u8,
        status: String,
    }
    for (other, expected) in [(8, [Some(2), Some(1)]), (7, [Some(2), None])] {
        let orders = serde_json::json!([
            { "order_id": 7, "status": "open", "off": 1 },
            { "order_id": other, "status": "sent", "off": 2 },
        ]);
        let record = change(stored(&orders.to_string()), 0, |it: &mut Vec<Order>| {
            it[0].status = "paid".into();
            it.reverse();
        });
        let found: serde_json::Value = read::<serde_json::Value>(&record).parse().unwrap();
        assert_eq!([0_usize, 1].map(|at| found[at]["off"].as_u64()), expected);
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
    let record = change(stored(r#"{"cents":99}"#), 0, |it: &mut Balance| it.balance += 1);
    let nested = stored(r#"[{"balance":0},{"balance":100}]"#);
    for error in [refusal::<Cents>(record), refusal::<Vec<Cents>>(nested)] {
        assert!(error.contains("unknown field `balance` and lacks `cents`"), "{error}");
    }
    let record = change(stored(r#"{"balance":0}"#), 0, |it: &mut Cents| it.cents += 1);
    assert_eq!(read::<Balance>(&record), r#"{"balance":1}"#);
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
    let shelved = change(stored(r#"{"id":1,"count":0,"age":3}"#), 0, |it: &mut Old| it.count = 1);
    assert_eq!(read::<New>(&shelved), r#"{"id":1,"count":1,"points":0}"#);
}

#[test]
fn state_fails_to_load_if_both_a_field_and_its_alias_have_a_value() {
    #[derive(Default, Serialize, Deserialize)]
    struct Sparse {
        #[serde(skip_serializing_if = "Option::is_none")]
        cents: Option<u32>,
    }
    let record = change(stored(r#"{"balance":100}"#), 0, |it: &mut Sparse| it.cents = Some(1));
    assert_eq!(read::<BTreeMap<String, u32>>(&record), r#"{"balance":100,"cents":1}"#);
    assert!(refusal::<Balance>(record).contains("shelved field `balance`"));
}

#[test]
fn state_from_version_0_1_2_skips_the_rename_check() {
    let text = r#"{"format":0,"state":{"visits":3}}"#;
    let record: Stored = Some(text.into());
    assert_eq!(change(record.clone(), 0, |_: &mut Cents| ()), record);
    // A timer that fires writes the record without decoding its state.
    assert_eq!(&*serde_json::from_str::<StoredActor>(text).unwrap().to_json(), text);
    let record = change(record, 0, |it: &mut Cents| it.cents += 1);
    assert_eq!(read::<Cents>(&record), r#"{"cents":1}"#);
    assert_eq!(read::<BTreeMap<String, u32>>(&record), r#"{"cents":1,"visits":3}"#);
}
