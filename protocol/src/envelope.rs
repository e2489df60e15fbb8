//! The stored form of an encrypted [payload](crate::payload).
//!
//! ```text
//! {"\u0024encrypted":"1.KEY.KIND.TENANT.DATA"}
//! ```
//!
//! An envelope is JSON, because stores embed payloads in larger JSON texts. Its [`MARKER`] spells
//! `$` as an escape, which no serializer does. JSON that is passed through as text could still have
//! that spelling, so [`to_json`] replaces it by the usual one, which has the same value.
//!
//! Invariant: a text contains the marker only at the start of an envelope.

use std::fmt;
use std::ops::Range;
use std::time::Duration;

use base64ct::{Base64, Encoding};
use serde::Serialize;
use serde_json::value::RawValue;

use crate::id::{FencingToken, KeyId, Tenant};

/// The start of every envelope.
pub const MARKER: &str = r#"{"\u0024encrypted":""#;

/// The usual spelling of the marker's JSON.
const UNESCAPED_MARKER: &str = r#"{"$encrypted":""#;

const END: &str = r#""}"#;

const VERSION: &str = "1";

/// What a payload is. An envelope is accepted only in a place for its kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "named like the payloads")]
pub enum PayloadKind {
    Arguments,
    Result,
    Step,
    Signal,
    Output,
    State,
    Parcel,
}

impl PayloadKind {
    /// Returns the stored name, which is frozen.
    const fn name(self) -> &'static str {
        match self {
            Self::Arguments => "arguments",
            Self::Result => "result",
            Self::Step => "step",
            Self::Signal => "signal",
            Self::Output => "output",
            Self::State => "state",
            Self::Parcel => "parcel",
        }
    }
}

/// Returns the part of an envelope that is authenticated but not encrypted.
pub(crate) fn header(key: KeyId, kind: PayloadKind, tenant: Option<&Tenant>) -> String {
    let tenant = Base64::encode_string(tenant.map_or("", Tenant::as_str).as_bytes());
    format!("{VERSION}.{key}.{}.{tenant}", kind.name())
}

/// Returns the envelope with this header and this output of the cipher.
pub(crate) fn write(header: &str, data: &[u8]) -> String {
    [MARKER, header, ".", &Base64::encode_string(data), END].concat()
}

/// A parsed envelope. Nothing in it is authentic before it has been decrypted.
pub(crate) struct Envelope<'a> {
    pub(crate) header: &'a str,
    pub(crate) key: &'a str,
    /// `None` if the payload is bound to no tenant.
    pub(crate) tenant: Option<Tenant>,
    data: &'a str,
}

impl<'a> Envelope<'a> {
    /// Parses `text`, if it is an envelope of this version and of the given kind.
    pub(crate) fn parse(text: &'a str, kind: PayloadKind) -> Option<Self> {
        let (header, data) = text.strip_circumfix(MARKER, END)?.rsplit_once('.')?;
        let (key, rest) = header.strip_prefix(VERSION)?.strip_prefix('.')?.split_once('.')?;
        let tenant = match rest.strip_prefix(kind.name())?.strip_prefix('.')? {
            "" => None,
            name => Some(Tenant::new(str::from_utf8(&Base64::decode_vec(name).ok()?).ok()?).ok()?),
        };
        Some(Self { header, key, tenant, data })
    }

    pub(crate) fn data(&self) -> Option<Vec<u8>> {
        Base64::decode_vec(self.data).ok()
    }
}

/// Returns the position of the first envelope in `text`.
pub(crate) fn find(text: &str) -> Option<Range<usize>> {
    // Most texts have no envelope, and `contains` is several times as fast as `find`.
    let start = text.contains(MARKER).then(|| text.find(MARKER))??;
    let inside = start + MARKER.len();
    Some(start..text[inside..].find(END).map_or(text.len(), |end| inside + end + END.len()))
}

/// Returns `true` if the whole of `text` is one envelope.
pub fn is_envelope(text: &str) -> bool {
    text.starts_with(MARKER) && find(text) == Some(0..text.len())
}

/// Serializes a user's value as a plain payload, which cannot be taken for an envelope.
///
/// # Errors
/// Returns the serializer's error.
pub fn to_json<T: Serialize + ?Sized>(value: &T) -> serde_json::Result<String> {
    serde_json::to_string(value).map(without_marker)
}

/// Like [`to_json`], for a payload that is embedded in other JSON.
///
/// # Errors
/// Returns the serializer's error.
pub fn to_raw_json<T: Serialize + ?Sized>(value: &T) -> serde_json::Result<Box<RawValue>> {
    serde_json::value::to_raw_value(value).and_then(raw_without_marker)
}

/// Respells the marker in JSON that a user has supplied.
pub(crate) fn without_marker(json: String) -> String {
    if json.contains(MARKER) { json.replace(MARKER, UNESCAPED_MARKER) } else { json }
}

fn raw_without_marker(json: Box<RawValue>) -> serde_json::Result<Box<RawValue>> {
    match json.get().contains(MARKER) {
        true => RawValue::from_string(without_marker(json.get().into())),
        false => Ok(json),
    }
}

/// A payload that this process has not decrypted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Locked {
    /// The id of the key, unless the envelope is malformed.
    key: Option<String>,
}

impl Locked {
    /// The start of the error message. It is stored with the attempts that a node leaves to others.
    const PHRASE: &str = "cannot decrypt a payload";

    /// The delay that each claim of a job adds before the next node tries it.
    const DELAY_STEP: Duration = Duration::from_millis(200);

    /// The longest such delay. It bounds the writes to the store while no node has the key.
    const DELAY_MAX: Duration = Duration::from_secs(10);

    /// Returns the first envelope in `text`, which a process has read from the store.
    pub fn find(text: &str) -> Option<Self> {
        let key = text[find(text)?].split('.').nth(1);
        let is_id = |key: &&str| key.len() == 8 && key.bytes().all(|it| it.is_ascii_hexdigit());
        Some(Self { key: key.filter(is_id).map(Into::into) })
    }

    /// Checks that `text` has no envelope.
    ///
    /// # Errors
    /// Returns the first envelope.
    pub fn check(text: &str) -> Result<(), Self> {
        Self::find(text).map_or(Ok(()), Err)
    }

    /// Returns `true` if `error` is the message of a locked payload.
    pub fn matches(error: &str) -> bool {
        error.starts_with(Self::PHRASE)
    }

    /// Returns the delay before another node tries a job that was claimed under `token`.
    pub fn delay(token: FencingToken) -> Duration {
        let claims = u32::try_from(token.0).unwrap_or(u32::MAX).max(1);
        Self::DELAY_STEP.saturating_mul(claims).min(Self::DELAY_MAX)
    }
}

impl fmt::Display for Locked {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} with key {}: add that key to this process's payload_key_file; if it is there, the \
             payload was altered or moved in the database",
            Self::PHRASE,
            self.key.as_deref().unwrap_or("(malformed)"),
        )
    }
}

impl From<Locked> for serde_json::Error {
    fn from(locked: Locked) -> Self {
        serde::de::Error::custom(locked)
    }
}
