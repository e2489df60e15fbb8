//! Encryption keys, and the choice of which keys a node sends with and accepts.
//!
//! A key's id is derived from the key, so operators need not number keys. Operators can also
//! compare ids without revealing the keys. A header carries one byte of the id, and keys that share
//! that byte are tried in turn.
//!
//! Invariant: a parsed key's bytes are never returned or printed, and text that was meant to be a
//! key never appears in an error. Only the derived subkeys are kept, in a single copy that is
//! zeroed when the last clone is dropped.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use base64ct::{Base64, Encoding};
use hkdf::Hkdf;
use serde::{Deserialize, Serialize};
use sha2::Sha256;
use zeroize::Zeroizing;

use crate::id::KeyId;

/// The maximum number of keys in a keyring. A rotation needs two.
pub const KEYS_MAX: usize = 8;

/// The length of a key in bytes.
pub const KEY_BYTES: usize = 32;

/// A shared secret that encrypts and authenticates the traffic between nodes, or stored payloads.
///
/// A key is 32 random bytes, written as 44 characters of base64. Generate one with
/// `meshwork keygen`, and read it with [`str::parse`]. The key id and separate subkeys for
/// each purpose are derived from it with HKDF-SHA256 (RFC 5869).
#[derive(Clone)]
pub struct Key {
    id: KeyId,
    secrets: Arc<Secrets>,
}

#[derive(Default)]
struct Secrets {
    datagrams: Zeroizing<[u8; KEY_BYTES]>,
    streams: Zeroizing<[u8; KEY_BYTES]>,
    payloads: Zeroizing<[u8; KEY_BYTES]>,
    payload_nonces: Zeroizing<[u8; KEY_BYTES]>,
}

impl Key {
    /// Creates a key from 32 bytes, which must come from a cryptographically secure random source.
    /// The caller is responsible for zeroing its own copy.
    pub fn from_bytes(bytes: &[u8; KEY_BYTES]) -> Self {
        let hkdf = Hkdf::<Sha256>::new(Some(b"meshwork"), bytes);
        let derive = |purpose: &[u8], into: &mut [u8]| {
            hkdf.expand(purpose, into).expect("HKDF gives 32 bytes");
        };
        // Derive the subkeys in place, because a move would leave a copy behind.
        let mut secrets = Arc::<Secrets>::default();
        let Secrets { datagrams, streams, payloads, payload_nonces } =
            Arc::get_mut(&mut secrets).expect("it has no clone yet");
        derive(b"datagrams", &mut **datagrams);
        derive(b"streams", &mut **streams);
        derive(b"payloads", &mut **payloads);
        derive(b"payload nonces", &mut **payload_nonces);
        let mut id = [0; 4];
        derive(b"id", &mut id);
        Self { id: KeyId::new(id), secrets }
    }

    /// Returns the id that identifies this key in logs and in `meshwork status`.
    pub fn id(&self) -> KeyId {
        self.id
    }

    pub(super) fn of_datagrams(&self) -> &[u8; KEY_BYTES] {
        &self.secrets.datagrams
    }

    pub(super) fn of_streams(&self) -> &[u8; KEY_BYTES] {
        &self.secrets.streams
    }

    pub(crate) fn of_payloads(&self) -> &[u8; KEY_BYTES] {
        &self.secrets.payloads
    }

    pub(crate) fn of_payload_nonces(&self) -> &[u8; KEY_BYTES] {
        &self.secrets.payload_nonces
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

/// Encodes the bytes of a newly generated key as base64, so that `meshwork keygen` can print it.
pub fn key_text(bytes: &[u8; KEY_BYTES]) -> Zeroizing<String> {
    Zeroizing::new(Base64::encode_string(bytes))
}

/// The error returned when a string is not a valid [`Key`]. It does not contain the string, which
/// may be secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "invalid key of {characters} characters: a key is 32 bytes in base64, which is 44 characters \
     ending in `=`; generate one with `meshwork keygen`"
)]
pub struct KeyError {
    characters: usize,
}

/// How strictly a node with encryption keys enforces encryption.
///
/// To turn on encryption in a running mesh, go through the three stages in order. Apply each stage
/// to all nodes before you start the next.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Encryption {
    /// The node sends unencrypted traffic, and accepts both encrypted and unencrypted traffic.
    Accept,
    /// The node sends encrypted traffic, and accepts both encrypted and unencrypted traffic.
    Send,
    /// The node sends and accepts only encrypted traffic. This is the default, and the only stage
    /// that keeps out peers without a key.
    #[default]
    Require,
}

impl Encryption {
    /// All stages, in rollout order.
    pub const ALL: [Self; 3] = [Self::Accept, Self::Send, Self::Require];

    /// Returns the lowercase name of the stage, as used in the `encryption` setting.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Accept => "accept",
            Self::Send => "send",
            Self::Require => "require",
        }
    }
}

/// The encryption keys of a node. The node accepts all of them and sends with the first, the
/// primary key.
///
/// The default keyring is empty, which means that traffic is unencrypted.
///
/// To rotate a key without downtime, first give every node the keyring `[old, new]`, then
/// `[new, old]`, and finally `[new]`. Finish each step on all nodes before you start the next.
/// During a step, updated nodes can still communicate with the others.
///
/// # Examples
///
/// ```
/// # use meshwork_protocol::transport::keyring::{Key, Keyring};
/// # let (old, new) = (Key::from_bytes(&[1; 32]), Key::from_bytes(&[2; 32]));
/// // The first step of a rotation: keep sending with the old key, but accept the new one too.
/// let keyring = Keyring::new([old.clone(), new.clone()]).unwrap();
/// assert_eq!(keyring.sends_with(), Some(old.id()));
/// assert!(keyring.accepts(Some(new.id())));
/// ```
#[derive(Clone, Debug, Default)]
pub struct Keyring {
    keys: Vec<Key>,
    encryption: Encryption,
}

/// The error returned when a list of keys is not a valid [`Keyring`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum KeyringError {
    /// The list is empty.
    #[error("there is no key; generate one with `meshwork keygen`")]
    Empty,
    /// The list has more than 8 keys.
    #[error("there are more than {KEYS_MAX} keys; remove the keys that no node uses for sending")]
    TooMany,
    /// The list contains the same key twice. The value is the id of that key.
    #[error("key {0} is listed twice; remove the duplicate")]
    Twice(KeyId),
}

impl Keyring {
    /// Creates a keyring of 1 to 8 keys at the stage [`Encryption::Require`]. The first key is the
    /// primary.
    ///
    /// # Errors
    ///
    /// Returns [`KeyringError`] if there are no keys, more than 8 keys, or duplicate keys.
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

    /// Returns the keyring with its rollout stage set to `encryption`.
    #[must_use]
    pub fn with_encryption(self, encryption: Encryption) -> Self {
        Self { encryption, ..self }
    }

    /// Returns the rollout stage, or `None` if the keyring is empty.
    pub fn encryption(&self) -> Option<Encryption> {
        (!self.keys.is_empty()).then_some(self.encryption)
    }

    /// Iterates over the ids of the keys, starting with the primary.
    pub fn ids(&self) -> impl Iterator<Item = KeyId> {
        self.keys.iter().map(Key::id)
    }

    /// Returns the id of the key that encrypts outgoing traffic, or `None` if traffic is sent
    /// unencrypted.
    pub fn sends_with(&self) -> Option<KeyId> {
        self.sending_key().map(Key::id)
    }

    /// Returns `true` if traffic encrypted with `key` is accepted. Pass `None` to check whether
    /// unencrypted traffic is accepted.
    pub fn accepts(&self, key: Option<KeyId>) -> bool {
        match key {
            Some(key) => self.ids().any(|id| id == key),
            None => self.encryption() != Some(Encryption::Require),
        }
    }

    pub(crate) fn keys(&self) -> &[Key] {
        &self.keys
    }

    pub(super) fn sending_key(&self) -> Option<&Key> {
        self.keys.first().filter(|_| self.encryption != Encryption::Accept)
    }

    /// Returns the keys whose id matches a header's key byte. Two keys share that byte with a
    /// probability of 1 in 255.
    pub(super) fn candidates(&self, byte: u8) -> impl Iterator<Item = &Key> {
        self.keys.iter().filter(move |key| key.id.byte() == byte)
    }
}

/// Formats a one-line summary for operators, such as
/// `sends with key 1f2e3d4c, accepts 1f2e3d4c and 9a8b7c6d`.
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
