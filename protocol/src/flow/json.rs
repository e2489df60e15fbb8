//! Detects values that a round trip through JSON would change.
//!
//! JSON writes `Some(())`, `Some(None)` and `Some(f64::NAN)` as `null`, which reads back as `None`.
//! The types need not implement `PartialEq`, so the check counts each `Some` before and after the
//! round trip.

use serde::de::DeserializeOwned;
use serde::ser::{self, Serialize, Serializer};
use serde_json::Error;

use crate::job::fields::{decode_leniently, decode_whole};

/// Decodes `json`, which is the serialized `value`.
///
/// # Errors
/// Returns an error if the text does not decode, or a `Some` has become `None`.
pub fn read_back<T: Serialize + DeserializeOwned>(value: &T, json: &str) -> Result<T, Error> {
    check_options(value, json)?;
    decode_whole(json)
}

/// Checks that decoding `json`, the serialized `value`, preserves every `Some`. Passes if `json`
/// does not decode.
///
/// # Errors
/// Returns an error if a `Some` has become `None`.
pub fn check_options<T: Serialize + DeserializeOwned>(value: &T, json: &str) -> Result<(), Error> {
    let before = if json.contains("null") { count(value)? } else { SomeCounter::default() };
    if before.is_suspect
        && let Some(decoded) = decode_leniently::<T>(json)
        && count(&decoded)?.somes < before.somes
    {
        let problem = "a `Some` whose content is written as null, such as `Some(None)` or `Some(())`, \
             becomes `None`; use an enum instead";
        return Err(ser::Error::custom(problem));
    }
    Ok(())
}

fn count(value: &impl Serialize) -> Result<SomeCounter, Error> {
    let mut counter = SomeCounter::default();
    value.serialize(&mut counter)?;
    Ok(counter)
}

#[derive(Default)]
struct SomeCounter {
    somes: usize,
    /// The value of `somes` when the latest leaf value was serialized.
    settled: usize,
    /// Whether the first leaf value inside any `Some` is written as `null`. If not, the check does
    /// not need to decode the JSON.
    is_suspect: bool,
}

type Name = &'static str;

macro_rules! leaves {
    ($($method:ident($($type:ty),*))*) => {
        nullable_leaves! { $($method($(_: $type),*) => false;)* }
    };
}

macro_rules! nullable_leaves {
    ($($method:ident($($name:tt: $type:ty),*) => $is_null:expr;)*) => {
        $(fn $method(self, $($name: $type),*) -> Result<(), Error> {
            let is_null = $is_null;
            self.is_suspect |= is_null && self.somes > self.settled;
            self.settled = self.somes;
            Ok(())
        })*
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
            self.somes += $count;
            value.serialize(self)
        })*
    };
}

impl Serializer for &mut SomeCounter {
    type Ok = ();
    type Error = Error;

    leaves! {
        serialize_i8(i8) serialize_i16(i16) serialize_i32(i32) serialize_i64(i64) serialize_i128(i128)
        serialize_u8(u8) serialize_u16(u16) serialize_u32(u32) serialize_u64(u64) serialize_u128(u128)
        serialize_bool(bool) serialize_char(char) serialize_bytes(&[u8])
        serialize_unit_variant(Name, u32, Name)
    }

    nullable_leaves! {
        serialize_f32(it: f32) => !it.is_finite();
        serialize_f64(it: f64) => !it.is_finite();
        // A `RawValue` passes its text as a string.
        serialize_str(it: &str) => it == "null";
        serialize_none() => true;
        serialize_unit() => true;
        serialize_unit_struct(_: Name) => true;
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
        $(impl ser::$state for &mut SomeCounter {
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
