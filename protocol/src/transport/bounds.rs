//! The bounds that several transport modules use, each with the reason for its value.

use std::time::Duration;

use crate::bounds::{NAME_BYTES_MAX, RESPONSE_TIMEOUT};

/// The interval at which the receiver of application traffic acknowledges frames with a receipt.
/// Four intervals fit into the [`RESPONSE_TIMEOUT`], after which a stream without receipts counts
/// as stalled.
pub const PARCEL_RECEIPT_EVERY: Duration = Duration::from_millis(500);

/// The maximum number of datagrams per second that a node accepts from one address or node name.
/// The burst size is the same number. A busy peer's hints about finished jobs reach about a tenth
/// of this rate. Excess datagrams are dropped before they are decoded.
pub const SOURCE_RATE_MAX: u32 = 4_000;

/// The maximum payload of a handshake frame, in bytes.
pub const HANDSHAKE_BYTES_MAX: usize = 192;

const _: () = assert!(
    4 + 32 + (5 + 9 + 5 + 5) + (NAME_BYTES_MAX + 1 + 9) + 6 + 16 <= HANDSHAKE_BYTES_MAX,
    "prefix, ephemeral key, mesh, sender, key id and tag fit"
);

/// The timeout for the whole handshake of a stream, however slowly its bytes arrive.
pub const HANDSHAKE_TIMEOUT: Duration = RESPONSE_TIMEOUT;
