//! Encodes and decodes messages. This is the only module that uses bincode.
//!
//! The format is bincode 2.0.1 in its standard configuration: little-endian, variable-length
//! integers, length-prefixed sequences and numbered variants. Decoding must consume every byte,
//! unless the writer has a newer [version](super::version).
//! bincode is no longer maintained. To replace it with a compatible codec, change this file and run
//! the golden tests.
//!
//! A length prefix alone never causes an allocation. Strings are read from the bytes that are
//! actually present (`deserialize_str`), and lists are `bounded` and grow as their elements are
//! decoded.

use std::fmt;
use std::marker::PhantomData;

use serde::de::{DeserializeOwned, Error as _, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};

/// The error returned when a message cannot be decoded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum DecodeError {
    /// The bytes are not a valid message of the expected type.
    #[error("malformed message: {0}")]
    Malformed(String),
    /// Bytes follow the message.
    #[error("malformed message: {0} extra bytes follow the end of the message")]
    Trailing(usize),
}

/// Encodes `message`.
///
/// # Panics
/// Panics if serialization fails, which cannot happen for this crate's plain-data messages.
pub fn encode<T: Serialize>(message: &T) -> Vec<u8> {
    bincode::serde::encode_to_vec(message, bincode::config::standard())
        .expect("messages of this crate are plain data")
}

/// Returns the length that [`encode`] would produce.
///
/// # Panics
/// Panics in the same cases as [`encode`].
pub fn encoded_len<T: Serialize>(message: &T) -> usize {
    let mut size = bincode::enc::write::SizeWriter::default();
    bincode::serde::encode_into_writer(message, &mut size, bincode::config::standard())
        .expect("messages of this crate are plain data");
    size.bytes_written
}

/// Decodes a message, whose parts may use at most `LIMIT` bytes of memory in total.
///
/// # Errors
/// Returns a [`DecodeError`] unless `bytes` is exactly one valid message.
pub fn decode<T: DeserializeOwned, const LIMIT: usize>(bytes: &[u8]) -> Result<T, DecodeError> {
    let (message, used) = decode_first::<T, LIMIT>(bytes)?;
    if used < bytes.len() {
        return Err(DecodeError::Trailing(bytes.len() - used));
    }
    Ok(message)
}

/// Decodes the first value in `bytes`, and returns it with the number of bytes consumed.
pub(crate) fn decode_first<T: DeserializeOwned, const LIMIT: usize>(
    bytes: &[u8],
) -> Result<(T, usize), DecodeError> {
    let config = bincode::config::standard().with_limit::<LIMIT>();
    bincode::serde::decode_from_slice(bytes, config)
        .map_err(|e| DecodeError::Malformed(e.to_string()))
}

/// Deserializes a list of at most `MAX` elements, for `#[serde(deserialize_with)]`. A longer
/// declared length is rejected up front, and memory is allocated only for elements that are
/// present.
pub(crate) fn bounded<'de, const MAX: usize, T, D>(d: D) -> Result<Vec<T>, D::Error>
where
    T: Deserialize<'de>,
    D: Deserializer<'de>,
{
    struct Bounded<const MAX: usize, T>(PhantomData<T>);

    impl<'de, const MAX: usize, T: Deserialize<'de>> Visitor<'de> for Bounded<MAX, T> {
        type Value = Vec<T>;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            write!(f, "a list of at most {MAX}")
        }

        fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<Vec<T>, A::Error> {
            if let Some(announced) = seq.size_hint().filter(|&n| n > MAX) {
                return Err(A::Error::invalid_length(announced, &self));
            }
            let mut list = Vec::new();
            while let Some(element) = seq.next_element()? {
                if list.len() == MAX {
                    return Err(A::Error::invalid_length(MAX + 1, &self));
                }
                list.push(element);
            }
            Ok(list)
        }
    }

    d.deserialize_seq(Bounded::<MAX, T>(PhantomData))
}

/// Copies a `Vec<u8>` as a whole instead of byte by byte, for `#[serde(with)]`.
pub(crate) mod bytes {
    use std::fmt;

    use serde::de::{Error, Visitor};
    use serde::{Deserializer, Serializer};

    pub(crate) fn serialize<S: Serializer>(bytes: &[u8], s: S) -> Result<S::Ok, S::Error> {
        s.serialize_bytes(bytes)
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(d: D) -> Result<Vec<u8>, D::Error> {
        d.deserialize_bytes(Bytes)
    }

    struct Bytes;

    impl Visitor<'_> for Bytes {
        type Value = Vec<u8>;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("bytes")
        }

        fn visit_bytes<E: Error>(self, bytes: &[u8]) -> Result<Vec<u8>, E> {
            Ok(bytes.to_vec())
        }
    }
}
