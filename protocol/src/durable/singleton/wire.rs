//! The payloads of [`ParcelService::Singletons`](crate::wire::parcel::ParcelService::Singletons).

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::bounds::PARCEL_BYTES_MAX;
use crate::wire::codec::{self, DecodeError};

/// A message for a singleton.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Request {
    /// The singleton's name.
    pub singleton: String,
    /// The name of the message's type.
    pub message: String,
    /// The message.
    pub json: String,
    /// How long the caller waits.
    pub timeout_ms: u32,
}

impl Request {
    /// Returns how long the caller waits.
    pub fn timeout(&self) -> Duration {
        Duration::from_millis(self.timeout_ms.into())
    }
}

/// A node's answer to a [`Request`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reply {
    /// The actor's reply, as JSON.
    Handled(String),
    /// The actor does not run on this node, so the request may be sent again.
    NotHere,
    /// The actor has too many unanswered messages.
    Overloaded,
    /// The message's type is not registered.
    UnknownMessage,
    /// The message cannot be decoded, for this reason.
    InvalidMessage(String),
    /// The actor's reply cannot be encoded, for this reason.
    InvalidReply(String),
    /// The actor has stopped or panicked without a reply.
    Interrupted,
    /// The request's timeout has passed.
    TimedOut,
}

/// A request or a reply, with the number that the caller's node has given the call.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SingletonPayload {
    /// Sent to the singleton's node.
    Request(u64, Request),
    /// Sent back to the caller's node.
    Reply(u64, Reply),
}

impl SingletonPayload {
    /// Decodes a payload, and ignores any fields that a newer version has appended.
    ///
    /// # Errors
    /// Returns an error if the bytes do not begin with a payload.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        codec::decode_first::<Self, PARCEL_BYTES_MAX>(bytes).map(|(payload, _)| payload)
    }
}
