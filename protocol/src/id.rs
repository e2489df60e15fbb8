//! Newtypes for names, ids, generations and fencing tokens, so that they cannot be mixed up.

use std::fmt;
use std::sync::Arc;

use serde::de::Visitor;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::bounds::NAME_BYTES_MAX;

/// The error returned when a string is not a valid name.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum NameError {
    /// The string is empty.
    #[error("a name must not be empty")]
    Empty,
    /// The string is longer than [`NAME_BYTES_MAX`] bytes. The value is its length.
    #[error("a name must be at most {NAME_BYTES_MAX} bytes long, but this one is {0} bytes")]
    TooLong(usize),
    /// The string contains whitespace, a control character or an invisible formatting character.
    #[error("a name must be visible text without spaces, but this one contains {0:?}")]
    Invisible(char),
}

pub(crate) fn check_name(text: &str) -> Result<(), NameError> {
    if text.is_empty() {
        return Err(NameError::Empty);
    }
    if text.len() > NAME_BYTES_MAX {
        return Err(NameError::TooLong(text.len()));
    }
    match text.chars().find(|&c| c.is_control() || c.is_whitespace() || is_format(c)) {
        Some(c) => Err(NameError::Invisible(c)),
        None => Ok(()),
    }
}

/// Returns `true` for invisible Unicode format characters that could make two names look alike,
/// such as zero-width spaces and joiners, direction marks and the byte-order mark.
fn is_format(c: char) -> bool {
    matches!(c, '\u{ad}' | '\u{61c}' | '\u{180e}' | '\u{200b}'..='\u{200f}' | '\u{202a}'..='\u{202e}'
        | '\u{2060}'..='\u{206f}' | '\u{feff}' | '\u{fff9}'..='\u{fffb}' | '\u{e0000}'..='\u{e007f}')
}

macro_rules! name {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        ///
        /// A name is 1 to 64 bytes of UTF-8 without whitespace, control characters or invisible
        /// formatting characters. It is cheap to clone.
        #[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(Arc<str>);

        impl $name {
            /// Validates `text` and returns it as a name.
            ///
            /// # Errors
            ///
            /// Returns [`NameError`] if `text` is empty, is longer than 64 bytes, or contains
            /// whitespace or an invisible character.
            pub fn new(text: impl AsRef<str>) -> Result<Self, NameError> {
                check_name(text.as_ref())?;
                Ok(Self(Arc::from(text.as_ref())))
            }

            /// Returns the name as a string slice.
            pub fn as_str(&self) -> &str {
                &self.0
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.pad(&self.0)
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{:?}", &self.0)
            }
        }

        impl std::str::FromStr for $name {
            type Err = NameError;

            fn from_str(text: &str) -> Result<Self, NameError> {
                Self::new(text)
            }
        }

        impl Serialize for $name {
            fn serialize<S: Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
                s.serialize_str(&self.0)
            }
        }

        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
                d.deserialize_str(NameVisitor(|text| Self::new(text)))
            }
        }
    };
}

/// Validates a borrowed string before allocating a name for it.
struct NameVisitor<T>(fn(&str) -> Result<T, NameError>);

impl<T> Visitor<'_> for NameVisitor<T> {
    type Value = T;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "1 to {NAME_BYTES_MAX} bytes of visible text")
    }

    fn visit_str<E: serde::de::Error>(self, text: &str) -> Result<T, E> {
        (self.0)(text).map_err(E::custom)
    }
}

name! {
    /// The name of a node, which must be unique within its mesh.
    NodeId
}
name! {
    /// The name of a job type. Handlers are registered and jobs are stored under this name.
    HandlerName
}
name! {
    /// The name of a kind of signal.
    SignalName
}
name! {
    /// The name of a tenant: a customer or workload whose jobs share a scheduling weight and
    /// limits.
    Tenant
}
name! {
    /// The name of a job queue. Each queue can be paused and resumed separately.
    QueueName
}

impl Tenant {
    /// Returns the tenant `default`, which is used for jobs that neither name nor inherit one.
    pub fn default_tenant() -> Self {
        Self(Arc::from("default"))
    }

    /// Creates a tenant for internal bookkeeping. `text` must contain a space, so that it differs
    /// from every user's tenant.
    pub(crate) fn reserved(text: &str) -> Self {
        debug_assert!(check_name(text).is_err());
        Self(Arc::from(text))
    }
}

impl QueueName {
    /// Returns the queue `default`, which is used for jobs that do not specify one.
    pub fn default_queue() -> Self {
        Self(Arc::from(Self::DEFAULT))
    }

    /// The name of the default queue.
    pub const DEFAULT: &str = "default";
}

macro_rules! number {
    ($(#[$doc:meta])* $name:ident($int:ty)) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[serde(transparent)]
        pub struct $name(pub $int);

        impl $name {
            /// Returns this value plus one, saturating at the maximum.
            #[must_use]
            pub const fn next(self) -> Self {
                Self(self.0.saturating_add(1))
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }
    };
}

number! {
    /// A number that distinguishes successive runs of a node with the same name. Higher is newer.
    ///
    /// The store allocates a higher generation each time the node registers: when it starts, and
    /// after it has lost its lease.
    Generation(u64)
}
number! {
    /// A counter that a node increments within one generation to refute a suspicion or to publish
    /// new tags.
    Incarnation(u64)
}
number! {
    /// A number that increases whenever a job changes owner. The store rejects writes that carry an
    /// outdated token.
    FencingToken(u64)
}

/// The permanent id of a store. It is chosen at random when the store is created, and has at most
/// 63 bits.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct StoreId(pub u64);

impl fmt::Display for StoreId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// A node's name and generation, which together identify the holder of a lease or of a claim on a
/// job.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Owner {
    /// The name of the node.
    pub node: NodeId,
    /// The generation of the node.
    pub generation: Generation,
}

impl fmt::Display for Owner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}#{}", self.node, self.generation)
    }
}

/// The unique id of a job: a version 7 UUID.
///
/// The caller generates the id when it enqueues the job. This makes enqueueing idempotent:
/// repeating a request after a lost response does not insert the job twice.
///
/// # Examples
///
/// ```
/// # use meshwork_protocol::id::JobId;
/// let id: JobId = "01890a5d-ac96-774b-bcce-b302099a8057".parse().unwrap();
/// assert_eq!(JobId::from_bytes(*id.as_bytes()), id);
/// ```
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct JobId(uuid::Uuid);

impl JobId {
    /// Generates a new id from the wall-clock time and the thread's random number generator.
    ///
    /// Each id is greater than all ids that this process generated before, thanks to a counter
    /// within each millisecond (RFC 9562, section 6.2). Jobs that arrive together are ordered by
    /// id.
    ///
    /// `meshwork` always provides this function. In `meshwork-protocol` it needs the `fresh-ids`
    /// feature, because the protocol logic itself must not read a clock.
    #[cfg(any(test, feature = "fresh-ids"))]
    #[allow(clippy::new_without_default, reason = "a default that differs each time surprises")]
    pub fn new() -> Self {
        use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
        /// The last timestamp in milliseconds, followed by a 12-bit counter.
        static LAST: AtomicU64 = AtomicU64::new(0);

        let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
        let unix_ms = since.map_or(0, |d| u64::try_from(d.as_millis()).unwrap_or(u64::MAX));
        let mut random = [0; 10];
        fastrand::fill(&mut random);
        let after = |last: u64| last.wrapping_add(1).max(unix_ms << 12);
        let stamp = after(LAST.update(Relaxed, Relaxed, after));
        random[..2].copy_from_slice(&(stamp as u16 & 0xfff).to_be_bytes());
        Self::from_parts(stamp >> 12, random)
    }

    /// Builds an id from a Unix timestamp in milliseconds and random bytes, of which 74 bits are
    /// used.
    pub fn from_parts(unix_ms: u64, random: [u8; 10]) -> Self {
        Self(uuid::Builder::from_unix_timestamp_millis(unix_ms, &random).into_uuid())
    }

    /// Derives the id of this job's child called `name`.
    ///
    /// The result depends only on this id and `name`, and stays the same in future versions. It has
    /// this id's timestamp, followed by the first bits of the SHA-256 hash of this id and `name`.
    ///
    /// # Examples
    ///
    /// ```
    /// # use meshwork_protocol::id::JobId;
    /// let parent: JobId = "01890a5d-ac96-774b-bcce-b302099a8057".parse().unwrap();
    /// assert_eq!(parent.child("receipt"), parent.child("receipt"));
    /// assert_ne!(parent.child("receipt"), parent.child("invoice"));
    /// ```
    #[must_use]
    pub fn child(&self, name: &str) -> Self {
        use sha2::{Digest, Sha256};

        let hash = Sha256::new().chain_update(self.as_bytes()).chain_update(name).finalize();
        Self::from_parts(self.unix_ms(), std::array::from_fn(|at| hash[at]))
    }

    /// Returns the timestamp of the id.
    #[doc(hidden)]
    pub fn unix_ms(&self) -> u64 {
        self.0.as_u64_pair().0 >> 16
    }

    /// Returns the 16 bytes of the id in big-endian order, in which ids sort by creation time.
    pub fn as_bytes(&self) -> &[u8; 16] {
        self.0.as_bytes()
    }

    /// Builds an id from its 16 bytes.
    pub const fn from_bytes(bytes: [u8; 16]) -> Self {
        Self(uuid::Uuid::from_bytes(bytes))
    }
}

impl fmt::Display for JobId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.hyphenated().fmt(f)
    }
}

impl fmt::Debug for JobId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl std::str::FromStr for JobId {
    type Err = uuid::Error;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        uuid::Uuid::try_parse(text).map(Self)
    }
}

impl Serialize for JobId {
    fn serialize<S: Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
        if s.is_human_readable() { s.collect_str(self) } else { self.as_bytes().serialize(s) }
    }
}

impl<'de> Deserialize<'de> for JobId {
    fn deserialize<D: Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        if d.is_human_readable() {
            String::deserialize(d)?.parse().map_err(serde::de::Error::custom)
        } else {
            <[u8; 16]>::deserialize(d).map(Self::from_bytes)
        }
    }
}

/// The id of an encryption key, displayed as eight hexadecimal digits.
///
/// The id is derived from the key, so it is the same on every node that has the key. It is not
/// secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct KeyId(u32);

impl KeyId {
    /// Creates an id from bytes derived from the key. The first byte is made non-zero, because 0 in
    /// a header means "no key".
    pub(crate) fn new(mut bytes: [u8; 4]) -> Self {
        bytes[0] = bytes[0].max(1);
        Self(u32::from_be_bytes(bytes))
    }

    /// Returns the id's first byte, which identifies the key in a header.
    pub(crate) fn byte(self) -> u8 {
        self.0.to_be_bytes()[0]
    }
}

impl fmt::Display for KeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:08x}", self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_1_to_64_bytes_of_visible_text() {
        assert_eq!(NodeId::new("us-east-1").unwrap().as_str(), "us-east-1");
        assert_eq!(NodeId::new("ü".repeat(32)).unwrap().as_str().len(), 64);
        assert_eq!(NodeId::new(""), Err(NameError::Empty));
        assert_eq!(NodeId::new("a".repeat(65)), Err(NameError::TooLong(65)));
        for bad in ['\n', ' ', '\0', '\u{200b}', '\u{202e}', '\u{feff}', '\u{7f}'] {
            assert_eq!(NodeId::new(format!("a{bad}b")), Err(NameError::Invisible(bad)));
        }
    }

    #[cfg(any(test, feature = "fresh-ids"))]
    #[test]
    fn fresh_ids_differ() {
        assert_ne!(JobId::new(), JobId::new());
    }

    #[test]
    fn job_ids_sort_by_time_and_round_trip_through_text() {
        let a = JobId::from_parts(1_000, [9; 10]);
        let b = JobId::from_parts(1_001, [0; 10]);
        assert!(a < b);
        assert_eq!(a.to_string().parse::<JobId>().unwrap(), a);
        assert_eq!(a.to_string().as_bytes()[14], b'7', "version 7");
    }
}
