//! The messages that the durable actor hosts of two nodes send each other.

use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::bounds::PARCEL_BYTES_MAX;
use crate::id::{QueueName, Tenant};
use crate::job::defaults::Inherits;
use crate::job::metadata::Metadata;
use crate::job::trace::TraceContext;
use crate::job::{Due, JobSpec, Overrides, RetryPolicy, Terms};
use crate::store::StoreError;
use crate::wire::codec;

/// A message between two hosts. Any of them may be lost.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum HostFrame {
    /// Asks the receiver to handle a message that is not stored.
    Call {
        /// Identifies the call on the sender.
        number: u64,
        /// How many times the call has been forwarded to another node.
        hops: u8,
        /// Whether the call is known not to repeat an earlier call with the same id.
        is_new: bool,
        /// The message.
        message: Box<WireMessage>,
    },
    /// Answers the call with this number.
    Reply(u64, Reply),
    /// The store has a due message for the actor with this tenant and address.
    Stored(Tenant, Arc<str>),
    /// Asks whether the receiver can read a record with every field that its writer knew.
    Inspect {
        /// Identifies the question.
        question: u64,
        /// The name of the actor's type.
        actor: Arc<str>,
        /// The record.
        record: Arc<str>,
    },
    /// Answers the `Inspect` frame with this question number.
    Inspected(u64, bool),
}

impl HostFrame {
    /// Returns the payload for the other node.
    pub fn encode(&self) -> Vec<u8> {
        codec::encode(self)
    }

    /// Decodes a payload, and ignores any bytes that a newer version has appended. Returns `None`
    /// for an unknown kind of frame.
    pub fn decode(payload: &[u8]) -> Option<Self> {
        Some(codec::decode_first::<Self, { 2 * PARCEL_BYTES_MAX }>(payload).ok()?.0)
    }
}

/// The answer to a call.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reply {
    /// The message has succeeded with this result, which is committed.
    Done(Arc<str>),
    /// The store has the message, so the caller has to await its outcome.
    Stored,
    /// The host declines the message, so the caller has to enqueue it.
    Declined,
    /// The message is rejected because its actor's messages are waiting longer than the tenant's
    /// `wait_max`. The value is how long they wait.
    Overloaded(Duration),
    /// The store has failed, and may or may not have the message. A remote caller gets `Declined`
    /// instead.
    #[serde(skip)]
    Failed(StoreError),
}

/// A message with the options that a [`JobSpec`] does not serialize.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WireMessage {
    pub(crate) spec: Arc<JobSpec>,
    queue: Option<QueueName>,
    trace: Option<String>,
    metadata: Option<String>,
    backoff: Option<(Duration, Duration)>,
    timeout: Option<Duration>,
    /// The options that the receiver fills in, because the sender lacks the handler.
    inherits: Inherits,
}

impl WireMessage {
    /// Returns `true` if `job` is a message that can start without a check in the store.
    pub(super) fn is_direct(job: &JobSpec) -> bool {
        let rest = Terms {
            serial: None,
            queue: None,
            trace: None,
            metadata: None,
            inherits: Inherits::default(),
            ..job.terms.clone()
        };
        job.is_message() && job.due == Due::AtOnce && rest == Terms::default()
    }

    pub(super) fn new(spec: Arc<JobSpec>) -> Box<Self> {
        let JobSpec { terms, overrides, .. } = &*spec;
        Box::new(Self {
            queue: terms.queue.clone(),
            trace: terms.trace.as_ref().map(|it| it.as_str().into()),
            metadata: terms.metadata.as_ref().map(Metadata::to_json),
            backoff: overrides.retry.map(|it| (it.backoff, it.backoff_max)),
            timeout: overrides.timeout,
            inherits: terms.inherits,
            spec,
        })
    }

    pub(super) fn into_spec(self) -> JobSpec {
        let retry = self.backoff.map(|(backoff, backoff_max)| RetryPolicy { backoff, backoff_max });
        let terms = Terms {
            serial: self.spec.key.clone(),
            queue: self.queue,
            trace: self.trace.as_deref().and_then(TraceContext::parse),
            metadata: self.metadata.as_deref().and_then(Metadata::from_json),
            inherits: self.inherits,
            ..Terms::default()
        };
        let overrides = Overrides { retry, timeout: self.timeout };
        JobSpec { terms, overrides, ..Arc::unwrap_or_clone(self.spec) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dispatch::deque::fixtures::spec;

    #[test]
    fn options_of_a_direct_actor_call_survive_encoding() {
        let trace =
            TraceContext::new("00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01", "a=b");
        let terms = Terms {
            serial: Some("cart/1".into()),
            queue: QueueName::new("carts").ok(),
            trace,
            metadata: Metadata::new([("user", "ada")]).ok(),
            inherits: Inherits { queue: false, attempts: true },
            ..Terms::default()
        };
        let overrides =
            Overrides { retry: Some(RetryPolicy::default()), timeout: Some(Duration::MAX) };
        let job = JobSpec { key: terms.serial.clone(), pinned: true, terms, overrides, ..spec(1) };
        assert!(WireMessage::is_direct(&job));
        let call = HostFrame::Call {
            number: 7,
            hops: 1,
            is_new: true,
            message: WireMessage::new(job.clone().into()),
        };
        let Some(HostFrame::Call { message, .. }) = HostFrame::decode(&call.encode()) else {
            panic!("no call")
        };
        assert_eq!(message.into_spec(), job);
    }

    #[test]
    fn frame_encoding_is_stable_and_trailing_bytes_are_ignored() {
        let inspect = HostFrame::Inspect { question: 7, actor: "a".into(), record: "{}".into() };
        for (frame, bytes) in [
            (HostFrame::Reply(7, Reply::Done("1".into())), &b"\x01\x07\x00\x011"[..]),
            (HostFrame::Reply(7, Reply::Stored), b"\x01\x07\x01"),
            (HostFrame::Reply(7, Reply::Declined), b"\x01\x07\x02"),
            (HostFrame::Stored(Tenant::default_tenant(), "a/b".into()), b"\x02\x07default\x03a/b"),
            (inspect, b"\x03\x07\x01a\x02{}"),
            (HostFrame::Inspected(7, true), b"\x04\x07\x01"),
        ] {
            assert_eq!(frame.encode(), bytes);
            assert_eq!(HostFrame::decode(&[bytes, b"more"].concat()), Some(frame));
        }
        assert_eq!(HostFrame::decode(b"\x09"), None);
    }
}
