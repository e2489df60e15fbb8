//! The bounds that several wire format modules use, each with the reason for its value.

use crate::bounds::{FRAME_BYTES_MAX, MEMBER_BYTES_MAX};

/// The maximum number of payloads in one frame. It is bounded because the receiving service handles
/// all of them without yielding.
pub const PARCEL_PIECES_MAX: usize = 1_024;

/// The maximum number of member records in one chunk of a state exchange. Each record takes at most
/// [`MEMBER_BYTES_MAX`] bytes.
pub const STATE_CHUNK_MEMBERS_MAX: usize = 512;
const _: () = assert!(
    STATE_CHUNK_MEMBERS_MAX * MEMBER_BYTES_MAX < FRAME_BYTES_MAX,
    "a chunk of the state exchange fits a frame"
);
