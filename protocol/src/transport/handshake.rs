//! The handshake that opens a stream, and the encryption of its frames, using
//! `Noise_NNpsk0_25519_ChaChaPoly_SHA256` (The Noise Protocol Framework, revision 34, section 9).
//!
//! ```text
//! initiator ── opening:      prefix | psk, e | its Hello ──▶ responder
//!           ◀─ reply:        prefix | e, ee  | its Hello ──
//!           ── confirmation: an empty frame, sealed ───────▶
//! ```
//!
//! Each [`Hello`] is a handshake payload, so the stream's keys depend on both names and
//! generations. The prologue adds the version and the port.
//!
//! An opening can be recorded and replayed, so the responder trusts its peer only after the
//! confirmation, which costs no extra round trip. A reply that consists only of the prefix rejects
//! the key. It is not authenticated, so it is used only for logging. A completed handshake also
//! serves as the answer to a stream ping.
//!
//! Without a key, the same three frames are sent unencrypted. There is thus one path to test, and
//! enabling encryption does not change the timing.

use std::cell::Cell;

use serde::Serialize;
use serde::de::DeserializeOwned;
use snow::params::{CipherChoice, DHChoice, HashChoice};
use snow::resolvers::{CryptoResolver, DefaultResolver};
use snow::{Builder, HandshakeState, TransportState, types};
use xxhash_rust::xxh3::xxh3_64;
use zeroize::Zeroizing;

use crate::id::KeyId;
use crate::limits::HANDSHAKE_BYTES_MAX;
use crate::transport::keyring::{KEY_BYTES, Key, Keyring};
use crate::wire::codec;
use crate::wire::datagram::{CLEAR, MAGIC, MeshIdentity, Sender, VERSION, prefix};
use crate::wire::stream::{FRAME_HEADER_BYTES, Hello, StreamError, decode_frame, frame};

const PATTERN: &str = "Noise_NNpsk0_25519_ChaChaPoly_SHA256";
const TAG_BYTES: usize = 16;
/// The largest message of Noise.
const RECORD_BYTES: usize = 65_535;
const RECORD_TEXT_BYTES: usize = RECORD_BYTES - TAG_BYTES;

/// The secret of one side of one handshake: from the operating system's randomness.
pub type Ephemeral = Zeroizing<[u8; 32]>;

/// What a stream is for. One that is led to the other port fails its handshake.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Port {
    /// Joins, exchanges of state, pings.
    Gossip = 0,
    /// Steals.
    Steal = 1,
}

/// This end of a stream.
#[derive(Clone, Debug)]
pub struct Local {
    /// What the stream is for.
    pub port: Port,
    /// The mesh of this node.
    pub mesh: MeshIdentity,
    /// This node.
    pub me: Sender,
    /// Its keys.
    pub keyring: Keyring,
}

impl Local {
    /// Checks a peer's greeting; returns who it is.
    ///
    /// # Errors
    /// [`StreamError`] when it is of another mesh, or sends datagrams that this node could not open.
    pub fn accept(&self, peer: Hello) -> Result<Sender, StreamError> {
        if let Some(difference) = self.mesh.difference(&peer.mesh) {
            return Err(difference.into());
        }
        if !self.keyring.accepts(peer.sends_with) {
            return Err(peer.sends_with.map_or(StreamError::NotSealed, StreamError::KeyMissing));
        }
        Ok(peer.from)
    }

    /// The opening, or the reply.
    fn greeting(&self, noise: Option<&mut Noise>) -> Vec<u8> {
        let sends_with = self.keyring.sends_with();
        let hello = codec::encode(&Hello { mesh: self.mesh, from: self.me.clone(), sends_with });
        let payload = match noise {
            Some(noise) => [&prefix(Some(noise.key))[..], &noise.write(&hello)].concat(),
            None => [&prefix(None)[..], &hello].concat(),
        };
        frame(&payload).expect("a greeting fits a frame")
    }
}

/// The length that a frame of the handshake announces.
///
/// # Errors
/// [`StreamError::Foreign`] above [`HANDSHAKE_BYTES_MAX`]: no more is read of a peer that has proven nothing.
pub fn handshake_len(header: [u8; FRAME_HEADER_BYTES]) -> Result<usize, StreamError> {
    let length = u32::from_be_bytes(header) as usize;
    if length > HANDSHAKE_BYTES_MAX { Err(StreamError::Foreign) } else { Ok(length) }
}

/// The frame that tells a peer why its opening failed, where it speaks meshwork.
pub fn refusal(error: &StreamError) -> Option<Vec<u8>> {
    use StreamError::{KeyUnknown, NotSealed, Version};
    matches!(error, KeyUnknown(_) | NotSealed | Version(_))
        .then(|| frame(&prefix(None)).expect("a prefix fits a frame"))
}

/// The side that has connected, between its opening and the reply.
#[derive(Debug)]
pub struct Initiator(Option<Noise>);

impl Initiator {
    /// Begins a handshake with the key that `local` sends with; returns the opening, a whole frame.
    pub fn open(local: &Local, ephemeral: &Ephemeral) -> (Self, Vec<u8>) {
        let key = local.keyring.sending_key();
        let mut noise = key.map(|key| Noise::new(key, local.port, ephemeral, Role::Initiator));
        let opening = local.greeting(noise.as_mut());
        (Self(noise), opening)
    }

    /// Takes the payload of the reply. Returns the peer's greeting, for [`Local::accept`], and the confirmation, a whole
    /// frame that is sent before any other.
    ///
    /// # Errors
    /// [`StreamError`]; the stream is to be closed. A reply in the clear to a sealed opening is one.
    pub fn finish(mut self, reply: &[u8]) -> Result<(Hello, Cipher, Vec<u8>), StreamError> {
        let hello = match (split_prefix(reply)?, &mut self.0) {
            ((CLEAR, []), Some(noise)) => return Err(StreamError::KeyRefused(noise.key)),
            ((CLEAR, []), None) => return Err(StreamError::KeyRequired),
            ((CLEAR, hello), None) => decode_frame(hello)?,
            ((byte, message), Some(noise)) if byte == noise.key.byte() => {
                decode_frame(&noise.read(message).ok_or(StreamError::Unauthentic)?)?
            }
            _ => return Err(StreamError::Unauthentic),
        };
        let mut cipher = Cipher::new(self.0);
        let confirmation = cipher.seal(&())?;
        Ok((hello, cipher, confirmation))
    }
}

/// The side that has accepted, between the opening and its reply.
#[derive(Debug)]
pub struct Responder {
    noise: Option<Noise>,
    peer: Hello,
    fingerprint: Option<u64>,
}

impl Responder {
    /// Takes the payload of an opening. That costs some hashes and a tag, and no work on the curve.
    ///
    /// # Errors
    /// [`StreamError`]; the stream is to be closed, after its [`refusal`].
    pub fn read(local: &Local, ephemeral: &Ephemeral, opening: &[u8]) -> Result<Self, StreamError> {
        match split_prefix(opening)? {
            (CLEAR, _) if !local.keyring.accepts(None) => Err(StreamError::NotSealed),
            (CLEAR, hello) => {
                Ok(Self { noise: None, peer: decode_frame(hello)?, fingerprint: None })
            }
            (byte, message) => {
                let opened = local.keyring.candidates(byte).find_map(|key| {
                    let mut noise = Noise::new(key, local.port, ephemeral, Role::Responder);
                    Some((noise.read(message)?, noise))
                });
                let (hello, noise) = opened.ok_or(StreamError::KeyUnknown(byte))?;
                Ok(Self {
                    noise: Some(noise),
                    peer: decode_frame(&hello)?,
                    fingerprint: Some(xxh3_64(message)),
                })
            }
        }
    }

    /// What tells a sealed opening from all others; without the key nobody makes one that has another.
    pub fn fingerprint(&self) -> Option<u64> {
        self.fingerprint
    }

    /// Returns the reply, a whole frame. That costs two multiplications on the curve.
    pub fn reply(mut self, local: &Local) -> (Unconfirmed, Vec<u8>) {
        let reply = local.greeting(self.noise.as_mut());
        (Unconfirmed { cipher: Cipher::new(self.noise), peer: self.peer }, reply)
    }
}

/// The side that has accepted, between its reply and the confirmation.
#[derive(Debug)]
pub struct Unconfirmed {
    cipher: Cipher,
    peer: Hello,
}

impl Unconfirmed {
    /// Takes the payload of the confirmation. Returns the peer's greeting, for [`Local::accept`].
    ///
    /// # Errors
    /// [`StreamError::Unauthentic`] where the opening was a recording.
    pub fn confirm(mut self, confirmation: &[u8]) -> Result<(Hello, Cipher), StreamError> {
        self.cipher.open::<()>(confirmation)?;
        Ok((self.peer, self.cipher))
    }
}

/// Seals and opens the frames of one stream, each direction in its order; without a key it only encodes them.
///
/// A sealed payload is a row of Noise messages, all of 65,535 bytes but the last, which is shorter: a frame that is cut
/// between two of them does not open.
#[derive(Debug)]
pub struct Cipher(Option<(KeyId, Box<TransportState>)>);

impl Cipher {
    fn new(noise: Option<Noise>) -> Self {
        Self(noise.map(|Noise { key, state }| {
            (key, Box::new(state.into_transport_mode().expect("both messages have passed")))
        }))
    }

    /// Whether a node would begin the stream with another key by now. The side that has opened it opens a new one then,
    /// a stage before its peer drops the key.
    pub fn is_outdated(&self, keyring: &Keyring) -> bool {
        self.key() != keyring.sends_with()
    }

    /// Whether the stream may still carry anything.
    pub fn is_accepted(&self, keyring: &Keyring) -> bool {
        keyring.accepts(self.key())
    }

    fn key(&self) -> Option<KeyId> {
        self.0.as_ref().map(|(key, _)| *key)
    }

    /// The whole frame of `message`.
    ///
    /// # Errors
    /// [`StreamError::TooLong`]; the stream is to be closed.
    pub fn seal<T: Serialize>(&mut self, message: &T) -> Result<Vec<u8>, StreamError> {
        let text = codec::encode(message);
        let Some((_, noise)) = &mut self.0 else { return frame(&text) };
        let mut payload = vec![0; text.len() + (text.len() / RECORD_TEXT_BYTES + 1) * TAG_BYTES];
        let parts = text.chunks(RECORD_TEXT_BYTES).chain([&[][..]]);
        for (record, part) in payload.chunks_mut(RECORD_BYTES).zip(parts) {
            noise.write_message(part, record).expect("a record has room for its part");
        }
        frame(&payload)
    }

    /// The message in the payload of the next frame.
    ///
    /// # Errors
    /// [`StreamError`]; the stream is to be closed.
    pub fn open<T: DeserializeOwned>(&mut self, payload: &[u8]) -> Result<T, StreamError> {
        let Some((_, noise)) = &mut self.0 else { return decode_frame(payload) };
        if payload.len().is_multiple_of(RECORD_BYTES) {
            return Err(StreamError::Unauthentic);
        }
        let (mut text, mut length) = (vec![0; payload.len()], 0);
        for record in payload.chunks(RECORD_BYTES) {
            let opened = noise.read_message(record, &mut text[length..]);
            length += opened.map_err(|_| StreamError::Unauthentic)?;
        }
        decode_frame(&text[..length])
    }
}

/// The byte of the key, and what follows it.
fn split_prefix(payload: &[u8]) -> Result<(u8, &[u8]), StreamError> {
    match payload.strip_prefix(&MAGIC.to_be_bytes()) {
        Some([VERSION, key, rest @ ..]) => Ok((*key, rest)),
        Some([version, _, ..]) => Err(StreamError::Version(*version)),
        _ => Err(StreamError::Foreign),
    }
}

#[derive(Clone, Copy)]
enum Role {
    Initiator,
    Responder,
}

#[derive(Debug)]
struct Noise {
    key: KeyId,
    state: Box<HandshakeState>,
}

impl Noise {
    fn new(key: &Key, port: Port, ephemeral: &Ephemeral, role: Role) -> Self {
        let prologue = [&prefix(Some(key.id()))[..], &[port as u8]].concat();
        let build = || {
            let resolver = Resolver(Cell::new(Some(ephemeral.clone())));
            let builder = Builder::with_resolver(PATTERN.parse()?, Box::new(resolver));
            let builder = builder.prologue(&prologue)?;
            let mut state = Box::new(match role {
                Role::Initiator => builder.build_initiator()?,
                Role::Responder => builder.build_responder()?,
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

    /// Only the opening needs it, and snow does not wipe its copy.
    fn wipe_key(&mut self) {
        self.state.set_psk(0, &[0; KEY_BYTES]).expect("it was set before");
        std::hint::black_box(&self.state);
    }
}

/// snow's own primitives, with the caller's randomness.
struct Resolver(Cell<Option<Ephemeral>>);

impl CryptoResolver for Resolver {
    fn resolve_rng(&self) -> Option<Box<dyn types::Random>> {
        Some(Box::new(Once(self.0.take())))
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

/// Gives its bytes for one ephemeral key, and fails if it is asked for anything else.
struct Once(Option<Ephemeral>);

impl types::Random for Once {
    fn try_fill_bytes(&mut self, into: &mut [u8]) -> Result<(), snow::Error> {
        let bytes = self.0.as_ref().filter(|bytes| bytes.len() == into.len());
        into.copy_from_slice(&**bytes.ok_or(snow::Error::Rng)?);
        self.0 = None;
        Ok(())
    }
}
