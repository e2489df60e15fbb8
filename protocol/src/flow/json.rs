//! Detects values that JSON would change.
//!
//! JSON writes `Some(())`, `Some(None)` and `Some(f64::NAN)` as `null`, which reads back as `None`. The
//! types need not implement `PartialEq`, so the check counts each `Some` before and afterwards.

use serde::de::DeserializeOwned;
use serde::ser::{self, Serialize, Serializer};
use serde_json::Error;

/// Returns what `json`, the text of `value`, decodes to.
///
/// # Errors
/// Returns an error if the text does not decode, or a `Some` has become `None`.
pub fn read_back<T: Serialize + DeserializeOwned>(value: &T, json: &str) -> Result<T, Error> {
    check_options(value, json)?;
    serde_json::from_str(json)
}

/// Checks that `json`, the text of `value`, keeps every `Some`, if it decodes at all.
///
/// # Errors
/// Returns an error if a `Some` has become `None`.
pub fn check_options<T: Serialize + DeserializeOwned>(value: &T, json: &str) -> Result<(), Error> {
    let before = if json.contains("null") { somes(value)? } else { 0 };
    if before > 0
        && let Ok(decoded) = serde_json::from_str::<T>(json)
        && somes(&decoded)? < before
    {
        let problem =
            "a `Some` whose content is written as null, such as `Some(())`, becomes `None`";
        return Err(ser::Error::custom(problem));
    }
    Ok(())
}

fn somes(value: &impl Serialize) -> Result<usize, Error> {
    let mut counter = Counter(0);
    value.serialize(&mut counter)?;
    Ok(counter.0)
}

struct Counter(usize);

type Name = &'static str;

macro_rules! leaves {
    ($($method:ident($($type:ty),*))*) => {
        $(fn $method(self, $(_: $type),*) -> Result<(), Error> { Ok(()) })*
    };
}

macro_rules! containers {
    ($($state:ident $method:ident($($type:ty),*))*) => {
        $(type $state = Self;
        fn $method(self, $(_: $type),*) -> Result<Self, Error> { Ok(self) })*
    };
}

macro_rules! wrappers {
    ($($count:literal $method:ident($($type:ty),*))*) => {
        $(fn $method<T: Serialize + ?Sized>(self, $(_: $type,)* value: &T) -> Result<(), Error> {
            self.0 += $count;
            value.serialize(self)
        })*
    };
}

impl Serializer for &mut Counter {
    type Ok = ();
    type Error = Error;

    leaves! {
        serialize_i8(i8) serialize_i16(i16) serialize_i32(i32) serialize_i64(i64) serialize_i128(i128)
        serialize_u8(u8) serialize_u16(u16) serialize_u32(u32) serialize_u64(u64) serialize_u128(u128)
        serialize_f32(f32) serialize_f64(f64) serialize_bool(bool) serialize_char(char)
        serialize_str(&str) serialize_bytes(&[u8]) serialize_none() serialize_unit()
        serialize_unit_struct(Name) serialize_unit_variant(Name, u32, Name)
    }

    wrappers! {
        1 serialize_some()
        0 serialize_newtype_struct(Name)
        0 serialize_newtype_variant(Name, u32, Name)
    }

    containers! {
        SerializeSeq serialize_seq(Option<usize>)
        SerializeTuple serialize_tuple(usize)
        SerializeTupleStruct serialize_tuple_struct(Name, usize)
        SerializeTupleVariant serialize_tuple_variant(Name, u32, Name, usize)
        SerializeMap serialize_map(Option<usize>)
        SerializeStruct serialize_struct(Name, usize)
        SerializeStructVariant serialize_struct_variant(Name, u32, Name, usize)
    }
}

macro_rules! contents {
    ($($state:ident: $($method:ident($($type:ty)?))*;)*) => {
        $(impl ser::$state for &mut Counter {
            type Ok = ();
            type Error = Error;

            $(fn $method<T: Serialize + ?Sized>(&mut self, $(_: $type,)? it: &T) -> Result<(), Error> {
                it.serialize(&mut **self)
            })*

            leaves! { end() }
        })*
    };
}

contents! {
    SerializeSeq: serialize_element();
    SerializeTuple: serialize_element();
    SerializeTupleStruct: serialize_field();
    SerializeTupleVariant: serialize_field();
    SerializeMap: serialize_key() serialize_value();
    SerializeStruct: serialize_field(Name);
    SerializeStructVariant: serialize_field(Name);
}
