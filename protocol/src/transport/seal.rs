//! The format of a sealed (encrypted and authenticated) datagram, using XChaCha20-Poly1305
//! (draft-irtf-cfrg-xchacha-03).
//!
//! ```text
//! header 8 | random 16 | encrypted( sequence 6 | receiver's generation 6 | message ) | tag 16
//! ```
//!
//! The nonce is the 16 random bytes followed by the header. Among 2^48 datagrams under one key, the
//! probability of a repeated nonce is below 2^-32. Using the header as part of the nonce saves
//! enough bytes to fit replay protection into 44 bytes of overhead. Detecting replays by a
//! timestamp would take fewer bytes, but would make membership depend on synchronized clocks.
//!
//! The associated data is the header followed by the receiver's name, which is not sent. Only the
//! intended node therefore accepts the datagram.

use chacha20poly1305::{AeadInOut, KeyInit, XChaCha20Poly1305, XNonce};

use crate::bounds::{DATAGRAM_HEADER_BYTES, SEAL_BYTES};
use crate::id::{Generation, KeyId, NodeId};
use crate::transport::keyring::{Key, Keyring};
use crate::wire::datagram::{self, Addressee, DatagramError};
use crate::wire::mesh_identity::Label;

/// The random part of a nonce, drawn from the OS for each datagram.
pub type Nonce = [u8; NONCE_BYTES];

const NONCE_BYTES: usize = 16;
const NUMBER_BYTES: usize = 6;
const TAG_BYTES: usize = 16;

const _: () = assert!(SEAL_BYTES == NONCE_BYTES + 2 * NUMBER_BYTES + TAG_BYTES);

/// The contents of a decrypted datagram.
#[derive(Debug, PartialEq, Eq)]
pub struct DecryptedDatagram<'a> {
    /// The key that the datagram was encrypted with.
    pub key: KeyId,
    /// The datagram's sequence number within the sender's process.
    pub sequence: u64,
    /// The receiver's generation, as known to the sender.
    pub for_generation: Generation,
    /// The encoded message.
    pub message: &'a [u8],
}

/// Encrypts `message` for `to`. The result is [`SEAL_BYTES`] longer than the unencrypted datagram.
pub fn seal(
    key: &Key,
    label: impl Into<Label>,
    to: &Addressee,
    sequence: u64,
    nonce: &Nonce,
    message: &[u8],
) -> Vec<u8> {
    let header = datagram::header(Some(key.id()), label.into());
    let (sequence, generation) = (to_number(sequence), to_number(to.generation.0));
    let mut bytes = [&header[..], nonce, &sequence, &generation, message, &[0; TAG_BYTES]].concat();
    let (text, tag) = bytes[DATAGRAM_HEADER_BYTES + NONCE_BYTES..]
        .split_last_chunk_mut::<TAG_BYTES>()
        .expect("room for the tag was made");
    let (nonce, associated) = (full_nonce(nonce, &header), associated(&header, &to.node));
    let sealed = cipher(key).encrypt_inout_detached(&nonce, &associated, text.into());
    tag.copy_from_slice(&sealed.expect("a datagram is far below the cipher's limit"));
    bytes
}

/// Decrypts, in place, a datagram addressed to the node `me`. A forged datagram costs one attempt
/// for each key that matches its header.
///
/// # Errors
/// Returns a [`DatagramError`] if the header is invalid, the key is unknown or authentication
/// fails. `bytes` is then unchanged.
pub fn open<'a>(
    keyring: &Keyring,
    label: impl Into<Label>,
    me: &NodeId,
    bytes: &'a mut [u8],
) -> Result<DecryptedDatagram<'a>, DatagramError> {
    let (_, byte, _) = datagram::split_header(label.into(), bytes)?;
    let mut keys = keyring.candidates(byte).peekable();
    keys.peek().ok_or(DatagramError::Key(byte))?;
    let (header, rest) = bytes.split_at_mut(DATAGRAM_HEADER_BYTES);
    let opened = || {
        let (nonce, rest) = { rest }.split_first_chunk_mut()?;
        let (text, tag) = rest.split_last_chunk_mut::<TAG_BYTES>()?;
        let (nonce, associated) = (full_nonce(nonce, header), associated(header, me));
        // The cipher checks the tag before it decrypts, so a wrong key leaves the text unchanged.
        let key = keys.find(|key| {
            cipher(key)
                .decrypt_inout_detached(&nonce, &associated, text.into(), (&*tag).into())
                .is_ok()
        })?;
        let (sequence, rest) = text.split_first_chunk()?;
        let (generation, message) = rest.split_first_chunk()?;
        let for_generation = Generation(from_number(generation));
        Some(DecryptedDatagram {
            key: key.id(),
            sequence: from_number(sequence),
            for_generation,
            message,
        })
    };
    opened().ok_or(DatagramError::Unauthentic)
}

fn cipher(key: &Key) -> XChaCha20Poly1305 {
    XChaCha20Poly1305::new(key.of_datagrams().into())
}

fn full_nonce(random: &Nonce, header: &[u8]) -> XNonce {
    random.iter().chain(header).copied().collect()
}

fn associated(header: &[u8], receiver: &NodeId) -> Vec<u8> {
    [header, receiver.as_str().as_bytes()].concat()
}

/// Encodes a number in 48 bits, big-endian and saturating. That covers 89 years at 100,000
/// datagrams per second, and every generation that a node can have.
fn to_number(number: u64) -> [u8; NUMBER_BYTES] {
    let [_, _, low @ ..] = number.min((1 << 48) - 1).to_be_bytes();
    low
}

fn from_number(bytes: &[u8; NUMBER_BYTES]) -> u64 {
    bytes.iter().fold(0, |number, byte| number << 8 | u64::from(*byte))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::bounds::DATAGRAM_BODY_BYTES_MAX;
    use crate::wire::mesh_identity::MeshId;

    proptest! {
        #[test]
        fn sealed_datagram_has_the_documented_layout(
            key: [u8; 32],
            random: Nonce,
            name in "[a-z]{1,40}",
            message in prop::collection::vec(any::<u8>(), 0..=DATAGRAM_BODY_BYTES_MAX),
        ) {
            let key = Key::from_bytes(&key);
            let to = Addressee { node: NodeId::new(&name).unwrap(), generation: Generation(1) };
            let mut bytes = seal(&key, MeshId(1), &to, 1, &random, &message);

            let (header, rest) = bytes.split_at_mut(DATAGRAM_HEADER_BYTES);
            let (text, tag) = rest[NONCE_BYTES..].split_last_chunk_mut::<TAG_BYTES>().unwrap();
            let nonce = XNonce::try_from(&[&random[..], header].concat()[..]).unwrap();
            let associated = [header, name.as_bytes()].concat();
            XChaCha20Poly1305::new(key.of_datagrams().into())
                .decrypt_inout_detached(&nonce, &associated, text.into(), (&*tag).into())
                .unwrap();
            prop_assert_eq!(&text[2 * NUMBER_BYTES..], message);
        }
    }
}
