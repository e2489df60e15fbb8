//! Runs random sequences of releases and rollbacks, and compares each state with a model in which
//! every struct is a row and every release updates only the columns that it knows.

use std::collections::BTreeMap;
use std::marker::PhantomData;

use fastrand::Rng;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{Codec, Decoded, Json, Observations, Stored, Type};

macro_rules! releases {
    ($($name:ident { $($(#[$option:meta])* $field:ident),* })*) => {$(
        #[derive(Default, Serialize, Deserialize)]
        struct $name {
            id: Option<u64>,
            /// Every release accepts this field but never writes it. Its absence must not be
            /// mistaken for a rename.
            #[serde(skip_serializing_if = "Option::is_none")]
            coupon: Option<u64>,
            $($(#[$option])* $field: Option<u64>,)*
        }
    )*};
}

releases! {
    First { cents, phone }
    Adds { cents, phone, flat }
    Removes { cents, flat }
    AddsAnother { cents, flat, language }
    Renames { #[serde(alias = "cents")] balance, language }
    KeepsTheAlias { #[serde(alias = "cents")] balance, phone }
}

const COLUMNS: [&[&str]; 6] = [
    &["cents", "phone"],
    &["cents", "phone", "flat"],
    &["cents", "flat"],
    &["cents", "flat", "language"],
    &["balance", "language"],
    &["balance", "phone"],
];

#[derive(Serialize, Deserialize)]
enum External<T> {
    Row { row: T },
}

#[derive(Serialize, Deserialize)]
#[serde(tag = "kind")]
enum Tagged<T> {
    Row(T),
}

#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum Untagged<T> {
    Row(T),
}

#[derive(Serialize, Deserialize)]
struct Flattened<T> {
    #[serde(flatten)]
    row: T,
}

#[derive(Default, Serialize, Deserialize)]
struct State<T> {
    plain: T,
    map: BTreeMap<u8, T>,
    list: Vec<T>,
    external: Option<External<T>>,
    tagged: Option<Tagged<T>>,
    untagged: Option<Untagged<T>>,
    flattened: Option<Flattened<T>>,
}

fn codec<T: Type>() -> Box<dyn Codec> {
    Box::new(Json::<State<T>>(PhantomData))
}

/// Returns the JSON pointers of the model's rows.
fn rows(model: &Value) -> Vec<String> {
    let items = (0..model["list"].as_array().unwrap().len()).map(|at| format!("/list/{at}"));
    let fixed = ["/plain", "/map/1", "/external/Row/row", "/tagged", "/untagged", "/flattened"];
    fixed
        .map(String::from)
        .into_iter()
        .chain(items)
        .filter(|it| model.pointer(it).is_some_and(Value::is_object))
        .collect()
}

/// Makes a random change to the model, as a release with these columns.
fn edit(model: &mut Value, columns: &[&str], rng: &mut Rng) {
    let list = model["list"].as_array_mut().unwrap();
    match rng.u8(..6) {
        0 => rng.shuffle(list),
        1 => drop(list.pop()),
        2 | 3 => list.push(json!({ "id": rng.bool().then(|| rng.u64(..)), "coupon": rng.u64(..) })),
        4 => model["map"]["1"] = json!({ "id": rng.u64(..) }),
        _ => model["map"] = json!({}),
    }
    for path in rows(model) {
        let row = model.pointer_mut(&path).unwrap().as_object_mut().unwrap();
        if let Some(cents) = row.remove("cents") {
            row.insert(columns[0].into(), cents);
        }
        for column in columns.iter().chain(&["id"]) {
            row.entry(*column).or_insert(Value::Null);
        }
        if path == "/plain" || rng.u8(..3) == 0 {
            row.remove("coupon");
            if path.starts_with("/list") && row["id"].is_null() {
                row.retain(|name, _| name == "id" || columns.contains(&name.as_str()));
            }
            row.insert(columns[rng.usize(..columns.len())].into(), rng.u64(..).into());
            row.extend(rng.bool().then(|| ("coupon".to_owned(), rng.u64(..).into())));
        }
    }
}

#[test]
fn releases_and_rollbacks_lose_no_field_and_refuse_only_a_rollback_past_a_rename() {
    let codecs = [
        codec::<First>(),
        codec::<Adds>(),
        codec::<Removes>(),
        codec::<AddsAnother>(),
        codec::<Renames>(),
        codec::<KeepsTheAlias>(),
    ];
    for seed in 0..60 {
        let (mut rng, mut record) = (Rng::with_seed(seed), Stored::None);
        let mut model =
            json!({ "plain": {}, "map": {}, "list": [], "external": { "Row": { "row": {} } } });
        // serde buffers these three kinds of value, so their unknown fields must be found by
        // probing. Leave them out of half of the runs, to test decoding without probes too.
        for (name, row) in [
            ("tagged", json!({ "kind": "Row" })),
            ("untagged", json!({})),
            ("flattened", json!({})),
        ] {
            model[name] = if seed % 2 == 0 { row } else { Value::Null };
        }
        for step in 0..16 {
            let release = rng.usize(..if step < 8 { 4 } else { 6 });
            let (codec, columns) = (&*codecs[release], COLUMNS[release]);
            let context = format!("seed {seed}, step {step}, release {release}");
            let loaded = Decoded::load(codec, record.clone());
            if columns[0] == "cents" && model["plain"].get("balance").is_some() {
                assert!(
                    loaded.expect_err(&context).contains("`balance` and lacks `cents`"),
                    "{context}"
                );
                continue;
            }
            // Run zero to two turns under this release, without reloading the actor in between.
            let mut actor = loaded.expect(&context);
            for _ in 0..rng.u8(..3) {
                edit(&mut model, columns, &mut rng);
                let state = codec.decode(0, &model.to_string(), &Observations::default()).unwrap();
                actor = actor.save(codec, state, None).expect(&context);
                record.clone_from(&actor.record);
                let stored: Value = record.as_deref().unwrap().parse().unwrap();
                assert_eq!(stored["state"], model, "{context}");
            }
        }
    }
}
