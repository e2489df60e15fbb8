//! The keys of a mesh, and which of them a node sends with and accepts.
//!
//! Invariant: nothing here gives a key's bytes back, prints them, or puts the text that was meant for a key into an
//! error. A key is kept as what is derived from it, once, and that is overwritten with its last clone.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use base64ct::{Base64, Encoding};
use hkdf::Hkdf;
use serde::{Deserialize, Serialize};
use sha2::Sha256;
use zeroize::Zeroizing;

use crate::id::KeyId;
use crate::limits::KEYS_MAX;

/// Bytes of a key.
pub const KEY_BYTES: usize = 32;

/// A key of a mesh: 32 random bytes, written as 44 characters of base64. `meshwork keygen` makes one.
///
/// Datagrams and streams each have a key of their own, derived from it by HKDF-SHA256 (RFC 5869); so has its id.
#[derive(Clone)]
pub struct Key {
    id: KeyId,
    secrets: Arc<Secrets>,
}

#[derive(Default)]
struct Secrets {
    datagrams: Zeroizing<[u8; KEY_BYTES]>,
    streams: Zeroizing<[u8; KEY_BYTES]>,
}

impl Key {
    /// The key of these bytes, which have to be random. The caller wipes its own copy.
    pub fn from_bytes(bytes: &[u8; KEY_BYTES]) -> Self {
        let hkdf = Hkdf::<Sha256>::new(Some(b"meshwork"), bytes);
        let derive = |purpose: &[u8], into: &mut [u8]| {
            hkdf.expand(purpose, into).expect("HKDF gives 32 bytes");
        };
        // Derived in their final place: a move would leave a copy behind.
        let mut secrets = Arc::<Secrets>::default();
        let Secrets { datagrams, streams } =
            Arc::get_mut(&mut secrets).expect("it has no clone yet");
        derive(b"datagrams", &mut **datagrams);
        derive(b"streams", &mut **streams);
        let mut id = [0; 4];
        derive(b"id", &mut id);
        Self { id: KeyId::new(id), secrets }
    }

    /// What logs and `meshwork status` call it.
    pub fn id(&self) -> KeyId {
        self.id
    }

    pub(super) fn of_datagrams(&self) -> &[u8; KEY_BYTES] {
        &self.secrets.datagrams
    }

    pub(super) fn of_streams(&self) -> &[u8; KEY_BYTES] {
        &self.secrets.streams
    }
}

impl FromStr for Key {
    type Err = KeyError;

    fn from_str(text: &str) -> Result<Self, KeyError> {
        let text = text.trim();
        let mut bytes = Zeroizing::new([0; KEY_BYTES]);
        match Base64::decode(text, &mut *bytes).map(<[u8]>::len) {
            Ok(KEY_BYTES) => Ok(Self::from_bytes(&bytes)),
            _ => Err(KeyError { characters: text.chars().count() }),
        }
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Key({})", self.id)
    }
}

/// The text of a new key, for the one place that has to show it.
pub fn key_text(bytes: &[u8; KEY_BYTES]) -> Zeroizing<String> {
    Zeroizing::new(Base64::encode_string(bytes))
}

/// A text is no key. The text itself is not kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "invalid key of {characters} characters: a key is 32 bytes in base64, which is 44 characters \
     ending in `=`; generate one with `meshwork keygen`"
)]
pub struct KeyError {
    characters: usize,
}

/// How far a node that has keys insists on them. A running mesh without keys goes through all three, in this order, each
/// on all nodes before the next.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Encryption {
    /// It sends in the clear, and accepts both.
    Accept,
    /// It sends sealed, and accepts both.
    Send,
    /// It sends sealed, and accepts nothing else. Only this keeps anybody out.
    #[default]
    Require,
}

impl Encryption {
    /// All, in the order of a roll-out.
    pub const ALL: [Self; 3] = [Self::Accept, Self::Send, Self::Require];

    /// Its name, as settings have it.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Accept => "accept",
            Self::Send => "send",
            Self::Require => "require",
        }
    }
}

/// The keys that a node accepts; it sends with the first, the primary. The default has none: all is in the clear.
///
/// A key is replaced in three stages, each on all nodes before the next: `[old, new]`, `[new, old]`, `[new]`. Nodes that
/// are one stage apart understand each other.
#[derive(Clone, Debug, Default)]
pub struct Keyring {
    keys: Vec<Key>,
    encryption: Encryption,
}

/// Why keys are no keyring.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum KeyringError {
    /// There is none.
    #[error("there is no key; generate one with `meshwork keygen`")]
    Empty,
    /// There are more than 8.
    #[error("there are more than {KEYS_MAX} keys; remove those that no node sends with")]
    TooMany,
    /// One is there twice, likely in the place of another.
    #[error("key {0} is listed twice; remove the duplicate")]
    Twice(KeyId),
}

impl Keyring {
    /// A keyring of 1 to 8 keys, the primary first, that requires encryption.
    ///
    /// # Errors
    /// [`KeyringError`].
    pub fn new(keys: impl IntoIterator<Item = Key>) -> Result<Self, KeyringError> {
        let mut keyring = Self::default();
        for key in keys {
            if keyring.accepts(Some(key.id)) {
                return Err(KeyringError::Twice(key.id));
            }
            if keyring.keys.len() == KEYS_MAX {
                return Err(KeyringError::TooMany);
            }
            keyring.keys.push(key);
        }
        if keyring.keys.is_empty() { Err(KeyringError::Empty) } else { Ok(keyring) }
    }

    /// The same at another stage of a roll-out.
    #[must_use]
    pub fn with_encryption(self, encryption: Encryption) -> Self {
        Self { encryption, ..self }
    }

    /// Its stage; `None` without keys.
    pub fn encryption(&self) -> Option<Encryption> {
        (!self.keys.is_empty()).then_some(self.encryption)
    }

    /// The ids of its keys, the primary first.
    pub fn ids(&self) -> impl Iterator<Item = KeyId> {
        self.keys.iter().map(Key::id)
    }

    /// The key that a node sends with; `None`: it sends in the clear.
    pub fn sends_with(&self) -> Option<KeyId> {
        self.sending_key().map(Key::id)
    }

    /// Whether a node takes what was sent with this key; for `None`, what was sent in the clear.
    pub fn accepts(&self, key: Option<KeyId>) -> bool {
        match key {
            Some(key) => self.ids().any(|id| id == key),
            None => self.encryption() != Some(Encryption::Require),
        }
    }

    pub(super) fn sending_key(&self) -> Option<&Key> {
        self.keys.first().filter(|_| self.encryption != Encryption::Accept)
    }

    /// The keys that a header's byte may stand for: one pair of keys in 255 has the same.
    pub(super) fn candidates(&self, byte: u8) -> impl Iterator<Item = &Key> {
        self.keys.iter().filter(move |key| key.id.byte() == byte)
    }
}

/// In a line, for an operator: `sends with key 1f2e3d4c, accepts 1f2e3d4c and 9a8b7c6d`.
impl fmt::Display for Keyring {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.sends_with() {
            None if self.keys.is_empty() => return f.write_str("no key"),
            None => f.write_str("sends unencrypted")?,
            Some(key) => write!(f, "sends with key {key}")?,
        }
        let clear = self.accepts(None).then(|| "unencrypted traffic".to_owned());
        let accepted: Vec<String> = self.ids().map(|id| id.to_string()).chain(clear).collect();
        write!(f, ", accepts {}", accepted.join(" and "))
    }
}
