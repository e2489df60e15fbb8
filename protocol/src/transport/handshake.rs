//! The handshake that opens a stream, and the encryption of its frames, using
//! `Noise_NNpsk0_25519_ChaChaPoly_SHA256` (The Noise Protocol Framework, revision 34, section 9).
//!
//! ```text
//! initiator ── opening:      prefix | psk, e | its Hello ──▶ responder
//!           ◀─ reply:        prefix | e, ee  | its Hello ──
//!           ── confirmation: an empty frame, sealed ───────▶
//! ```
//!
//! Each [`Hello`] is a handshake payload, so the stream's keys depend on both nodes' names and
//! generations. The prologue adds the initiator's wire version and the port. If the versions
//! differ, the confirmation repeats the responder's version, so that both are authenticated.
//!
//! The opening message can be recorded and replayed, so the responder trusts its peer only after
//! the confirmation, which costs no extra round trip. To reject the initiator's encryption key, the
//! responder replies with only the prefix. That reply is not authenticated, so it is used only for
//! logging. A completed handshake also serves as the answer to a TCP ping.
//!
//! Without an encryption key, the same three frames are sent unencrypted. There is thus only one
//! code path to test, and enabling encryption does not change the timing.

use std::borrow::Cow;
use std::cell::Cell;

use serde::Serialize;
use serde::de::DeserializeOwned;
use snow::params::{CipherChoice, DHChoice, HashChoice};
use snow::resolvers::{CryptoResolver, DefaultResolver};
use snow::{Builder, HandshakeState, TransportState, types};
use xxhash_rust::xxh3::xxh3_64;
use zeroize::Zeroizing;

use super::bounds::HANDSHAKE_BYTES_MAX;
use crate::bounds::{FRAME_BYTES_MAX, FRAME_DECODE_BYTES_MAX};
use crate::id::KeyId;
use crate::transport::keyring::{KEY_BYTES, Key, Keyring};
use crate::wire::codec;
use crate::wire::datagram::{CLEAR, MAGIC, Sender, prefix};
use crate::wire::mesh_identity::MeshIdentity;
use crate::wire::stream::{Credentials, FRAME_HEADER_BYTES, Hello, StreamError, frame};
use crate::wire::version::WireVersion;

const PATTERN: &str = "Noise_NNpsk0_25519_ChaChaPoly_SHA256";
const TAG_BYTES: usize = 16;
/// The space left for a `Hello` in a handshake frame, after the prefix, an ephemeral key and an
/// authentication tag.
const HELLO_BYTES_MAX: usize = HANDSHAKE_BYTES_MAX - 4 - 32 - TAG_BYTES;
/// The maximum size of a Noise message.
const RECORD_BYTES: usize = 65_535;
const RECORD_TEXT_BYTES: usize = RECORD_BYTES - TAG_BYTES;

/// One side's ephemeral secret for one handshake. It must come from the OS's random source.
pub type EphemeralSecret = Zeroizing<[u8; 32]>;

/// The purpose of a stream. A stream that is redirected to the other port fails its handshake.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Port {
    /// Joins, exchanges of state, pings.
    Gossip = 0,
    /// Steals and application traffic.
    Steal = 1,
}

/// This end of a stream.
#[derive(Clone, Debug)]
pub struct Local {
    /// The purpose of the stream.
    pub port: Port,
    /// The mesh of this node.
    pub mesh: MeshIdentity,
    /// This node.
    pub me: Sender,
    /// This node's encryption keys.
    pub keyring: Keyring,
    /// This node's token and link group, if it has registered in the store.
    pub credentials: Option<Credentials>,
}

impl Local {
    /// Validates a peer's [`Hello`], and returns the peer's identity.
    ///
    /// # Errors
    /// Returns a [`StreamError`] if the peer belongs to another mesh, or if this node's keyring
    /// would reject the peer's datagrams.
    pub fn accept(&self, peer: Hello) -> Result<Sender, StreamError> {
        if let Some(difference) = self.mesh.difference(&peer.mesh) {
            return Err(difference.into());
        }
        if !self.keyring.accepts(peer.sends_with) {
            return Err(peer.sends_with.map_or(StreamError::NotSealed, StreamError::KeyMissing));
        }
        Ok(peer.from)
    }

    /// Builds the frame that carries this node's [`Hello`], which is either the opening or the
    /// reply.
    fn hello_frame(&self, noise: Option<&mut Noise>) -> Vec<u8> {
        let sends_with = self.keyring.sends_with();
        let (mesh, from, version) = (self.mesh, self.me.clone(), self.mesh.version);
        let hello = codec::encode(&Hello { mesh, from, sends_with, credentials: self.credentials });
        let hello = version.extend(hello, HELLO_BYTES_MAX);
        let payload = match noise {
            Some(noise) => [&prefix(version, Some(noise.key))[..], &noise.write(&hello)].concat(),
            None => [&prefix(version, None)[..], &hello].concat(),
        };
        frame(&payload).expect("a greeting fits a frame")
    }
}

/// Decodes and validates the length of a handshake frame.
///
/// # Errors
/// Returns [`StreamError::Foreign`] if the length exceeds [`HANDSHAKE_BYTES_MAX`], which limits how
/// much is read from an unauthenticated peer.
pub fn handshake_len(header: [u8; FRAME_HEADER_BYTES]) -> Result<usize, StreamError> {
    let length = u32::from_be_bytes(header) as usize;
    if length > HANDSHAKE_BYTES_MAX { Err(StreamError::Foreign) } else { Ok(length) }
}

/// Returns the frame that tells a peer that its opening message was rejected. Returns `None` unless
/// `error` concerns the peer's encryption key or wire version.
pub fn refusal(local: &Local, error: &StreamError) -> Option<Vec<u8>> {
    use StreamError::{KeyUnknown, NotSealed, Version};
    matches!(error, KeyUnknown(_) | NotSealed | Version(_))
        .then(|| frame(&prefix(local.mesh.version, None)).expect("a prefix fits a frame"))
}

/// The connecting side of a handshake, while it waits for the reply.
#[derive(Debug)]
pub struct Initiator {
    noise: Option<Noise>,
    version: WireVersion,
}

impl Initiator {
    /// Starts a handshake with `local`'s sending key, and returns the opening as a complete frame.
    pub fn open(local: &Local, ephemeral: &EphemeralSecret) -> (Self, Vec<u8>) {
        let key = local.keyring.sending_key();
        let version = local.mesh.version;
        let mut noise =
            key.map(|key| Noise::new(key, version, local.port, ephemeral, NoiseRole::Initiator));
        let opening = local.hello_frame(noise.as_mut());
        (Self { noise, version }, opening)
    }

    /// Processes the payload of the reply. Returns the peer's [`Hello`] for [`Local::accept`], the
    /// cipher, and the confirmation frame, which must be sent before any other.
    ///
    /// # Errors
    /// Returns a [`StreamError`] if the reply is invalid, such as an unencrypted reply to an
    /// encrypted opening. The caller must then close the stream.
    pub fn finish(mut self, reply: &[u8]) -> Result<(Hello, Cipher, Vec<u8>), StreamError> {
        let (versions, byte, message) = split_prefix(self.version, reply)?;
        let hello = match ((byte, message), &mut self.noise) {
            ((CLEAR, []), Some(noise)) => return Err(StreamError::KeyRefused(noise.key)),
            ((CLEAR, []), None) => return Err(StreamError::KeyRequired),
            ((CLEAR, hello), None) => versions.decode(hello)?,
            ((byte, message), Some(noise)) if byte == noise.key.byte() => {
                versions.decode(&noise.read(message).ok_or(StreamError::Unauthentic)?)?
            }
            _ => return Err(StreamError::Unauthentic),
        };
        let mut cipher = Cipher::new(self.noise, versions);
        let confirmation = cipher.seal_bytes(&versions.confirmation(versions.theirs))?;
        Ok((hello, cipher, confirmation))
    }
}

/// The accepting side of a handshake, after it has read the opening and before it replies.
#[derive(Debug)]
pub struct Responder {
    noise: Option<Noise>,
    versions: Versions,
    peer: Hello,
    fingerprint: Option<u64>,
}

impl Responder {
    /// Processes the payload of an opening. This costs a few hashes and a tag check, but no
    /// elliptic-curve operation.
    ///
    /// # Errors
    /// Returns a [`StreamError`] if the opening is invalid. The caller must then send any
    /// [`refusal`] and close the stream.
    pub fn read(
        local: &Local,
        ephemeral: &EphemeralSecret,
        opening: &[u8],
    ) -> Result<Self, StreamError> {
        let (versions, byte, message) = split_prefix(local.mesh.version, opening)?;
        match (byte, message) {
            (CLEAR, _) if !local.keyring.accepts(None) => Err(StreamError::NotSealed),
            (CLEAR, hello) => {
                Ok(Self { noise: None, versions, peer: versions.decode(hello)?, fingerprint: None })
            }
            (byte, message) => {
                let opened = local.keyring.candidates(byte).find_map(|key| {
                    let mut noise = Noise::new(
                        key,
                        versions.theirs,
                        local.port,
                        ephemeral,
                        NoiseRole::Responder,
                    );
                    Some((noise.read(message)?, noise))
                });
                let (hello, noise) = opened.ok_or(StreamError::KeyUnknown(byte))?;
                Ok(Self {
                    noise: Some(noise),
                    versions,
                    peer: versions.decode(&hello)?,
                    fingerprint: Some(xxh3_64(message)),
                })
            }
        }
    }

    /// Returns a hash that identifies the opening message, if it was encrypted. Without the
    /// encryption key, nobody can make a valid opening message with a different hash.
    pub fn fingerprint(&self) -> Option<u64> {
        self.fingerprint
    }

    /// Returns the reply as a complete frame. This costs two elliptic-curve multiplications.
    pub fn reply(mut self, local: &Local) -> (Unconfirmed, Vec<u8>) {
        let reply = local.hello_frame(self.noise.as_mut());
        (Unconfirmed { cipher: Cipher::new(self.noise, self.versions), peer: self.peer }, reply)
    }
}

/// The accepting side of a handshake, while it waits for the confirmation.
#[derive(Debug)]
pub struct Unconfirmed {
    cipher: Cipher,
    peer: Hello,
}

impl Unconfirmed {
    /// Processes the payload of the confirmation. Returns the peer's [`Hello`] for
    /// [`Local::accept`], and the cipher.
    ///
    /// # Errors
    /// Returns [`StreamError::Unauthentic`] if the confirmation is invalid, as after a replayed
    /// opening.
    pub fn confirm(mut self, confirmation: &[u8]) -> Result<(Hello, Cipher), StreamError> {
        let versions = self.cipher.versions;
        if *self.cipher.open_bytes(confirmation)? != *versions.confirmation(versions.ours) {
            return Err(StreamError::Unauthentic);
        }
        Ok((self.peer, self.cipher))
    }
}

/// Encrypts and decrypts the frames of one stream, which must be processed in order. Without an
/// encryption key, it only encodes and decodes them.
///
/// An encrypted payload is a sequence of 65,535-byte Noise messages, and always ends with a shorter
/// one. A frame that is truncated between two messages is therefore rejected.
#[derive(Debug)]
pub struct Cipher {
    noise: Option<(KeyId, Box<TransportState>)>,
    versions: Versions,
}

impl Cipher {
    fn new(noise: Option<Noise>, versions: Versions) -> Self {
        let noise = noise.map(|Noise { key, state }| {
            (key, Box::new(state.into_transport_mode().expect("both messages have passed")))
        });
        Self { noise, versions }
    }

    /// Returns whether a new stream would use a different encryption key. If so, the initiator
    /// reconnects. In a key rotation, this happens one step before its peer removes the old key.
    pub fn is_outdated(&self, keyring: &Keyring) -> bool {
        self.key() != keyring.sends_with()
    }

    /// Returns whether the keyring still accepts this stream's encryption key.
    pub fn is_accepted(&self, keyring: &Keyring) -> bool {
        keyring.accepts(self.key())
    }

    fn key(&self) -> Option<KeyId> {
        self.noise.as_ref().map(|(key, _)| *key)
    }

    /// Encodes and encrypts `message` as a complete frame.
    ///
    /// # Errors
    /// Returns [`StreamError::TooLong`] if the frame exceeds the size limit. The caller must then
    /// close the stream.
    pub fn seal<T: Serialize>(&mut self, message: &T) -> Result<Vec<u8>, StreamError> {
        self.seal_bytes(&self.versions.ours.extend(codec::encode(message), FRAME_BYTES_MAX))
    }

    fn seal_bytes(&mut self, text: &[u8]) -> Result<Vec<u8>, StreamError> {
        let Some((_, noise)) = &mut self.noise else { return frame(text) };
        let mut payload = vec![0; text.len() + (text.len() / RECORD_TEXT_BYTES + 1) * TAG_BYTES];
        let parts = text.chunks(RECORD_TEXT_BYTES).chain([&[][..]]);
        for (record, part) in payload.chunks_mut(RECORD_BYTES).zip(parts) {
            noise.write_message(part, record).expect("a record has room for its part");
        }
        frame(&payload)
    }

    /// Decrypts and decodes the payload of the next frame.
    ///
    /// # Errors
    /// Returns a [`StreamError`] if authentication or decoding fails. The caller must then close
    /// the stream.
    pub fn open<T: DeserializeOwned>(&mut self, payload: &[u8]) -> Result<T, StreamError> {
        let text = self.open_bytes(payload)?;
        self.versions.decode(&text)
    }

    fn open_bytes<'a>(&mut self, payload: &'a [u8]) -> Result<Cow<'a, [u8]>, StreamError> {
        let Some((_, noise)) = &mut self.noise else { return Ok(payload.into()) };
        if payload.len().is_multiple_of(RECORD_BYTES) {
            return Err(StreamError::Unauthentic);
        }
        let (mut text, mut length) = (vec![0; payload.len()], 0);
        for record in payload.chunks(RECORD_BYTES) {
            let opened = noise.read_message(record, &mut text[length..]);
            length += opened.map_err(|_| StreamError::Unauthentic)?;
        }
        text.truncate(length);
        Ok(text.into())
    }
}

/// The wire versions of the two ends of a stream.
#[derive(Clone, Copy, Debug)]
struct Versions {
    ours: WireVersion,
    theirs: WireVersion,
}

impl Versions {
    fn decode<T: DeserializeOwned>(self, message: &[u8]) -> Result<T, StreamError> {
        Ok(self.theirs.decode::<T, FRAME_DECODE_BYTES_MAX>(message)?)
    }

    /// Returns the contents of the confirmation.
    fn confirmation(self, of_responder: WireVersion) -> Vec<u8> {
        if self.ours == self.theirs { Vec::new() } else { vec![of_responder.byte()] }
    }
}

/// Validates the prefix of a handshake frame. Returns the wire versions of both ends, the byte that
/// identifies the encryption key, and the bytes after the prefix.
fn split_prefix(ours: WireVersion, payload: &[u8]) -> Result<(Versions, u8, &[u8]), StreamError> {
    match payload.strip_prefix(&MAGIC.to_be_bytes()) {
        Some([theirs, key, rest @ ..]) => {
            Ok((Versions { ours, theirs: ours.accept(*theirs)? }, *key, rest))
        }
        _ => Err(StreamError::Foreign),
    }
}

#[derive(Clone, Copy)]
enum NoiseRole {
    Initiator,
    Responder,
}

#[derive(Debug)]
struct Noise {
    key: KeyId,
    state: Box<HandshakeState>,
}

impl Noise {
    /// Creates the handshake state. `version` is the initiator's wire version.
    fn new(
        key: &Key,
        version: WireVersion,
        port: Port,
        ephemeral: &EphemeralSecret,
        role: NoiseRole,
    ) -> Self {
        let prologue = [&prefix(version, Some(key.id()))[..], &[port as u8]].concat();
        let build = || {
            let resolver = Resolver(Cell::new(Some(ephemeral.clone())));
            let builder = Builder::with_resolver(PATTERN.parse()?, Box::new(resolver));
            let builder = builder.prologue(&prologue)?;
            let mut state = Box::new(match role {
                NoiseRole::Initiator => builder.build_initiator()?,
                NoiseRole::Responder => builder.build_responder()?,
            });
            state.set_psk(0, key.of_streams())?;
            Ok::<_, snow::Error>(state)
        };
        Self { key: key.id(), state: build().expect("the pattern's parts are compiled in") }
    }

    fn write(&mut self, hello: &[u8]) -> Vec<u8> {
        let mut message = vec![0; HANDSHAKE_BYTES_MAX];
        let length = self.state.write_message(hello, &mut message).expect("a greeting fits");
        self.wipe_key();
        message.truncate(length);
        message
    }

    fn read(&mut self, message: &[u8]) -> Option<Vec<u8>> {
        let mut hello = vec![0; HANDSHAKE_BYTES_MAX];
        let length = self.state.read_message(message, &mut hello);
        self.wipe_key();
        hello.truncate(length.ok()?);
        Some(hello)
    }

    /// Zeroes snow's copy of the pre-shared key, which snow does not do itself. Only the opening
    /// needs that key.
    fn wipe_key(&mut self) {
        self.state.set_psk(0, &[0; KEY_BYTES]).expect("it was set before");
        std::hint::black_box(&self.state);
    }
}

/// A resolver that combines snow's default primitives with the caller's randomness.
struct Resolver(Cell<Option<EphemeralSecret>>);

impl CryptoResolver for Resolver {
    fn resolve_rng(&self) -> Option<Box<dyn types::Random>> {
        Some(Box::new(SingleUseRandom(self.0.take())))
    }

    fn resolve_dh(&self, choice: &DHChoice) -> Option<Box<dyn types::Dh>> {
        DefaultResolver.resolve_dh(choice)
    }

    fn resolve_hash(&self, choice: &HashChoice) -> Option<Box<dyn types::Hash>> {
        DefaultResolver.resolve_hash(choice)
    }

    fn resolve_cipher(&self, choice: &CipherChoice) -> Option<Box<dyn types::Cipher>> {
        DefaultResolver.resolve_cipher(choice)
    }
}

/// A random source that yields the bytes of one ephemeral key, and fails any other request.
struct SingleUseRandom(Option<EphemeralSecret>);

impl types::Random for SingleUseRandom {
    fn try_fill_bytes(&mut self, into: &mut [u8]) -> Result<(), snow::Error> {
        let bytes = self.0.as_ref().filter(|bytes| bytes.len() == into.len());
        into.copy_from_slice(&**bytes.ok_or(snow::Error::Rng)?);
        self.0 = None;
        Ok(())
    }
}
