//! The bytes of a sealed datagram: XChaCha20-Poly1305 (draft-irtf-cfrg-xchacha-03).
//!
//! ```text
//! header 8 | random 16 | encrypted( sequence 6 | receiver's generation 6 | message ) | tag 16
//! ```
//!
//! The nonce is the random bytes followed by the header: two of 2^48 datagrams under one key have the same with a
//! probability below 2^-32. The associated data is the header followed by the receiver's name, which does not travel: a
//! datagram opens at the node that it was sealed for, and nowhere else.

use chacha20poly1305::{AeadInOut, KeyInit, XChaCha20Poly1305, XNonce};

use crate::id::{Generation, KeyId, NodeId};
use crate::limits::{DATAGRAM_HEADER_BYTES, SEAL_BYTES};
use crate::transport::keyring::{Key, Keyring};
use crate::wire::datagram::{self, Addressee, DatagramError, MeshId};

/// The random part of a nonce: from the operating system, for each datagram.
pub type Nonce = [u8; NONCE_BYTES];

const NONCE_BYTES: usize = 16;
const NUMBER_BYTES: usize = 6;
const TAG_BYTES: usize = 16;

const _: () = assert!(SEAL_BYTES == NONCE_BYTES + 2 * NUMBER_BYTES + TAG_BYTES);

/// What a sealed datagram held.
#[derive(Debug, PartialEq, Eq)]
pub struct Opened<'a> {
    /// The key that it was sealed with.
    pub key: KeyId,
    /// Its number among all that its sender's process has sealed.
    pub sequence: u64,
    /// The generation that its sender took the receiver to be of.
    pub for_generation: Generation,
    /// The encoded message.
    pub message: &'a [u8],
}

/// Seals `message` for `to`. The result has [`SEAL_BYTES`] more than the same in the clear.
pub fn seal(
    key: &Key,
    mesh: MeshId,
    to: &Addressee,
    sequence: u64,
    nonce: &Nonce,
    message: &[u8],
) -> Vec<u8> {
    let header = datagram::header(Some(key.id()), mesh);
    let (sequence, generation) = (to_number(sequence), to_number(to.generation.0));
    let mut bytes = [&header[..], nonce, &sequence, &generation, message, &[0; TAG_BYTES]].concat();
    let (text, tag) = bytes[DATAGRAM_HEADER_BYTES + NONCE_BYTES..]
        .split_last_chunk_mut::<TAG_BYTES>()
        .expect("room for the tag was made");
    let (nonce, associated) = context(&header, nonce, &to.node);
    let sealed = cipher(key).encrypt_inout_detached(&nonce, &associated, text.into());
    *tag = sealed.expect("a datagram is far below the cipher's limit").into();
    bytes
}

/// Opens, in place, a datagram that was sealed for the node called `me`. What is not authentic costs one tag for each
/// key that its header may stand for, and is not decrypted.
///
/// # Errors
/// [`DatagramError`]; `bytes` are unchanged.
pub fn open<'a>(
    keyring: &Keyring,
    mesh: MeshId,
    me: &NodeId,
    bytes: &'a mut [u8],
) -> Result<Opened<'a>, DatagramError> {
    let (byte, _) = datagram::split_header(mesh, bytes)?;
    let mut keys = keyring.candidates(byte).peekable();
    keys.peek().ok_or(DatagramError::Key(byte))?;
    let (header, rest) = bytes.split_at_mut(DATAGRAM_HEADER_BYTES);
    let opened = || {
        let (nonce, rest) = { rest }.split_first_chunk_mut()?;
        let (text, tag) = rest.split_last_chunk_mut::<TAG_BYTES>()?;
        let (nonce, associated) = context(header, nonce, me);
        let key = keys.find(|key| {
            let (text, tag) = ((&mut *text).into(), (&*tag).into());
            cipher(key).decrypt_inout_detached(&nonce, &associated, text, tag).is_ok()
        })?;
        let (sequence, rest) = text.split_first_chunk()?;
        let (generation, message) = rest.split_first_chunk()?;
        let for_generation = Generation(from_number(generation));
        Some(Opened { key: key.id(), sequence: from_number(sequence), for_generation, message })
    };
    opened().ok_or(DatagramError::Unauthentic)
}

fn cipher(key: &Key) -> XChaCha20Poly1305 {
    XChaCha20Poly1305::new(key.of_datagrams().into())
}

/// The whole nonce, and the associated data.
fn context(header: &[u8], random: &Nonce, receiver: &NodeId) -> (XNonce, Vec<u8>) {
    let mut nonce = XNonce::default();
    nonce[..NONCE_BYTES].copy_from_slice(random);
    nonce[NONCE_BYTES..].copy_from_slice(header);
    (nonce, [header, receiver.as_str().as_bytes()].concat())
}

/// 48 bits, big-endian, saturating: 89 years of 100,000 datagrams a second, and any generation that a node takes.
fn to_number(number: u64) -> [u8; NUMBER_BYTES] {
    let [_, _, low @ ..] = number.min((1 << 48) - 1).to_be_bytes();
    low
}

fn from_number(bytes: &[u8; NUMBER_BYTES]) -> u64 {
    bytes.iter().fold(0, |number, byte| number << 8 | u64::from(*byte))
}
