//! The encoding of the call and the reply in a slot.
//!
//! Each consists of a descriptor word and a payload. Payloads of up to [`INLINE_BYTES`] are stored
//! in the slot, and larger ones in the slot's buffer. The reader checks lengths against the layout
//! before accessing any byte, so a corrupt file causes an error and not a crash.

use super::bounds::PASS_PAYLOAD_BYTES_END;
use super::ids::{ClosureId, Priority};
use super::slot::ATTEMPT_MAX;

/// The maximum size of arguments, or of a result, that is stored in the slot itself.
pub const INLINE_BYTES: usize = 48;

const LENGTH_BITS: u32 = 20;
const _: () = assert!(PASS_PAYLOAD_BYTES_END < 1 << LENGTH_BITS);

/// The flag in a call descriptor that marks the reply as unwanted. Either another client has taken
/// over the slot, or the client stopped waiting at the deadline. The client that owns the slot sets
/// the flag, and writing the slot's next call clears it.
pub const DISOWNED: u64 = 1 << 60;

/// The flag in a call descriptor that indicates that the client polls for the reply. It affects
/// only how the worker waits for its next pass.
pub const POLLED: u64 = 1 << 62;

/// A call's descriptor:
/// `spare:1 | polled:1 | traced:1 | disowned:1 | timed:1 | low:1 | attempts:6 | bytes:20 | closure:32`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CallDescriptor {
    /// The closure to run.
    pub closure: ClosureId,
    /// The length of the arguments.
    pub bytes: u32,
    /// The maximum number of attempts, from 1 to 63. A pass whose worker dies this many times is
    /// poisoned.
    pub attempts: u8,
    /// The priority, which selects the hint ring.
    pub priority: Priority,
    /// Whether the slot holds a deadline for its run.
    pub timed: bool,
    /// Whether the slot holds a trace context.
    pub traced: bool,
}

impl CallDescriptor {
    /// Encodes the descriptor.
    #[inline(always)]
    pub const fn to_bits(self) -> u64 {
        self.closure.0 as u64
            | (self.bytes as u64 & ((1 << LENGTH_BITS) - 1)) << 32
            | (self.attempts as u64 & ATTEMPT_MAX as u64) << 52
            | (matches!(self.priority, Priority::Low) as u64) << 58
            | (self.timed as u64) << 59
            | (self.traced as u64) << 61
    }

    /// Decodes a descriptor. This accepts any bits, so validate the length with [`CallDescriptor::fits`].
    #[inline(always)]
    pub const fn from_bits(bits: u64) -> Self {
        Self {
            closure: ClosureId(bits as u32),
            bytes: (bits >> 32) as u32 & ((1 << LENGTH_BITS) - 1),
            attempts: (bits >> 52) as u8 & ATTEMPT_MAX,
            priority: if bits >> 58 & 1 == 1 { Priority::Low } else { Priority::High },
            timed: bits >> 59 & 1 == 1,
            traced: bits >> 61 & 1 == 1,
        }
    }

    /// Returns whether the arguments fit inline or into a buffer of `payload_bytes`.
    #[inline(always)]
    pub const fn fits(self, payload_bytes: u32) -> bool {
        self.bytes <= payload_bytes || self.bytes as usize <= INLINE_BYTES
    }
}

/// The outcome of a pass, as stored in its reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum ReplyStatus {
    /// The closure returned: the bytes are its result.
    Returned = 0,
    /// The closure returned an error: the bytes are its text.
    Failed = 1,
    /// The closure panicked: the bytes are the panic's text.
    Panicked = 2,
    /// The worker died on every allowed attempt. No bytes.
    Poisoned = 3,
    /// The result exceeded the maximum payload size: the bytes are its length, as a little-endian
    /// `u64`.
    TooLong = 4,
    /// The call in the slot was invalid. No bytes.
    Unreadable = 5,
    /// The last attempt exceeded its deadline. No bytes.
    TimedOut = 6,
    /// The worker's process died while it also ran other passes, and this pass is not allowed to
    /// start again. No bytes.
    Interrupted = 7,
    /// The filesystem had no space for the result. No bytes.
    NoSpace = 8,
}

/// A reply's descriptor: `status:8 | cut:1 | .. | bytes:32`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplyDescriptor {
    /// The outcome of the pass.
    pub status: ReplyStatus,
    /// The length of the payload.
    pub bytes: u32,
    /// Whether an error message was truncated. Results are never truncated.
    pub cut: bool,
}

impl ReplyDescriptor {
    /// Encodes the descriptor.
    #[inline(always)]
    pub const fn to_bits(self) -> u64 {
        self.bytes as u64 | (self.cut as u64) << 55 | (self.status as u64) << 56
    }

    /// Decodes a descriptor.
    ///
    /// # Errors
    ///
    /// Returns an error if the status is unknown or the length exceeds the payload size.
    #[inline]
    pub const fn from_bits(bits: u64, payload_bytes: u32) -> Result<Self, FrameError> {
        let status = match bits >> 56 {
            0 => ReplyStatus::Returned,
            1 => ReplyStatus::Failed,
            2 => ReplyStatus::Panicked,
            3 => ReplyStatus::Poisoned,
            4 => ReplyStatus::TooLong,
            5 => ReplyStatus::Unreadable,
            6 => ReplyStatus::TimedOut,
            7 => ReplyStatus::Interrupted,
            8 => ReplyStatus::NoSpace,
            other => return Err(FrameError::Status(other as u8)),
        };
        let bytes = bits as u32;
        if bytes > payload_bytes && bytes as usize > INLINE_BYTES {
            return Err(FrameError::TooLong { bytes, limit: payload_bytes });
        }
        Ok(Self { status, bytes, cut: bits >> 55 & 1 == 1 })
    }
}

/// The error returned when a slot's descriptor is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum FrameError {
    /// The length exceeds the payload size.
    #[error("corrupt pass slot: its payload length is {bytes} bytes, but the limit is {limit}")]
    TooLong {
        /// The length in the descriptor.
        bytes: u32,
        /// The maximum length.
        limit: u32,
    },
    /// An unknown status.
    #[error("corrupt pass slot: its reply has the unknown status {0}")]
    Status(u8),
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn call_descriptor_has_documented_bit_layout() {
        let call = CallDescriptor {
            closure: ClosureId(0x1234),
            bytes: 48,
            attempts: 3,
            priority: Priority::Low,
            timed: true,
            traced: true,
        };
        assert_eq!(call.to_bits(), 0x1234 | 48 << 32 | 3 << 52 | 1 << 58 | 1 << 59 | 1 << 61);
        assert_eq!(CallDescriptor::from_bits(call.to_bits()), call);
    }

    #[test]
    fn payload_size_limit_does_not_apply_to_inline_arguments() {
        let call = CallDescriptor::from_bits(0xfffff << 32);
        assert!(!call.fits(65_536));
        let inline = CallDescriptor::from_bits(48 << 32);
        assert!(inline.fits(0));
    }

    #[test]
    fn a_reply_with_an_unknown_status_is_an_error() {
        assert_eq!(ReplyDescriptor::from_bits(9 << 56, 64), Err(FrameError::Status(9)));
        assert_eq!(
            ReplyDescriptor::from_bits(65, 64),
            Err(FrameError::TooLong { bytes: 65, limit: 64 })
        );
    }

    proptest! {
        #[test]
        fn arbitrary_descriptors_decode_safely_and_round_trip(bits: u64, payload in 0u32..1 << 19) {
            let call = CallDescriptor::from_bits(bits);
            prop_assert_eq!(CallDescriptor::from_bits(call.to_bits()), call);
            if call.fits(payload) {
                prop_assert!(call.bytes <= payload.max(INLINE_BYTES as u32));
            }
            if let Ok(reply) = ReplyDescriptor::from_bits(bits, payload) {
                prop_assert_eq!(ReplyDescriptor::from_bits(reply.to_bits(), payload), Ok(reply));
            }
        }
    }
}
