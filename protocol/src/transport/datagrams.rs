//! Encrypts outgoing datagrams, and filters incoming ones before they reach the state machines.
//!
//! Newer member records override older ones, but that alone does not make replayed datagrams
//! harmless. A node rejects an old record only while it remembers a newer one, and it forgets them
//! all when it restarts. Each replayed ping also costs a reply, and each replayed nudge costs a
//! store query.
//!
//! Three checks therefore restrict an encrypted datagram. Only one node accepts it, because the
//! receiver's name is authenticated. Only one process of that node accepts it, because the
//! receiver's generation is authenticated too. That process accepts it only once, by keeping a
//! replay window for each sender. No clocks are compared.
//!
//! Invariant: forged and replayed datagrams count against no rate limit. Otherwise a spoofed source
//! address could silence a member.

use std::net::SocketAddr;

use super::bounds::SOURCE_RATE_MAX;
use crate::bounds::{DATAGRAM_BODY_BYTES_MAX, GROUP_BYTES};
use crate::id::{Generation, KeyId, NodeId};
use crate::member::process::ProcessToken;
use crate::time::Instant;
use crate::transport::keyring::Keyring;
use crate::transport::rates::{Rates, SourceRates};
use crate::transport::replay::ReplayWindows;
use crate::transport::seal::{self, Nonce};
use crate::wire::datagram::{
    self, Addressee, CLEAR, Datagram, DatagramBody, DatagramError, Sender,
};
use crate::wire::mesh_identity::Label;

/// The maximum number of replies per second to pings addressed to earlier generations of this node.
/// A member is pinged about once per period, and one reply is enough to tell the mesh of the
/// restart.
pub const STALE_PINGS_RATE_MAX: u32 = 16;

/// A datagram that has passed the filters. The caller must still check its `group`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IncomingDatagram {
    /// The message.
    pub datagram: Datagram,
    /// The sender's [link group](super::link_group).
    pub group: ProcessToken,
    /// The encryption key, if the datagram was encrypted.
    pub key: Option<KeyId>,
}

/// The state for encrypting and filtering one process's datagrams.
#[derive(Debug)]
pub struct Datagrams {
    label: Label,
    me: NodeId,
    /// The generation that this process started with. The replay windows remain valid for its later
    /// generations.
    first_generation: Generation,
    sealed: u64,
    windows: ReplayWindows,
    by_source: SourceRates,
    by_name: Rates<NodeId>,
    stale_pings: Rates<()>,
}

impl Datagrams {
    /// Creates the state for the process that has registered as `me`.
    pub fn new(label: impl Into<Label>, me: Sender) -> Self {
        Self {
            label: label.into(),
            me: me.node,
            first_generation: me.generation,
            sealed: 0,
            windows: ReplayWindows::default(),
            by_source: SourceRates::default(),
            by_name: Rates::new(SOURCE_RATE_MAX),
            stale_pings: Rates::new(STALE_PINGS_RATE_MAX),
        }
    }

    /// Builds the datagram that carries `message` to `to`. `nonce` is called only if the datagram
    /// is encrypted.
    pub fn outgoing(
        &mut self,
        keyring: &Keyring,
        group: ProcessToken,
        to: &Addressee,
        message: &[u8],
        nonce: impl FnOnce() -> Nonce,
    ) -> Vec<u8> {
        let message = datagram::with_group(message, group);
        let message = self.label.version.extend(message, DATAGRAM_BODY_BYTES_MAX + GROUP_BYTES);
        let Some(key) = keyring.sending_key() else {
            return [&datagram::header(None, self.label)[..], &message].concat();
        };
        self.sealed += 1;
        seal::seal(key, self.label, to, self.sealed, &nonce(), &message)
    }

    /// Validates and decodes the datagram in `bytes`, which may be overwritten.
    ///
    /// # Errors
    /// Returns a [`DatagramError`] if the datagram must be dropped without an answer.
    pub fn incoming(
        &mut self,
        now: Instant,
        keyring: &Keyring,
        from: SocketAddr,
        bytes: &mut [u8],
    ) -> Result<IncomingDatagram, DatagramError> {
        let (version, key, message) = datagram::split_header(self.label, bytes)?;
        if key == CLEAR {
            if !keyring.accepts(None) {
                return Err(DatagramError::NotSealed);
            }
            if !self.by_source.admit(now, from) {
                return Err(DatagramError::OverRate);
            }
            let (datagram, group) = datagram::decode(version, message)?;
            return Ok(IncomingDatagram { datagram, group, key: None });
        }
        let opened = seal::open(keyring, self.label, &self.me, bytes)?;
        let sender = datagram::sender_of(opened.message)?;
        if !self.windows.admit(&sender, opened.sequence) {
            return Err(DatagramError::Replayed);
        }
        if opened.for_generation < self.first_generation {
            let (datagram, group) = datagram::decode(version, opened.message)?;
            let datagram = self.stale_ping(now, datagram)?;
            return Ok(IncomingDatagram { datagram, group, key: Some(opened.key) });
        }
        if !self.by_source.admit(now, from) || !self.by_name.admit(now, sender.node) {
            return Err(DatagramError::OverRate);
        }
        let (datagram, group) = datagram::decode(version, opened.message)?;
        Ok(IncomingDatagram { datagram, group, key: Some(opened.key) })
    }

    /// Filters a datagram that is addressed to an earlier process of this node. Only a ping is
    /// accepted, and its piggybacked gossip is removed. Either the ping is a replay, or its sender
    /// has missed the restart and will learn of it from the ack.
    fn stale_ping(&mut self, now: Instant, datagram: Datagram) -> Result<Datagram, DatagramError> {
        let Datagram { from, body, .. } = datagram;
        if !matches!(body, DatagramBody::Ping { .. }) || !self.stale_pings.admit(now, ()) {
            return Err(DatagramError::Replayed);
        }
        Ok(Datagram { from, body, updates: Vec::new(), loads: Vec::new() })
    }
}
