//! Decides how much memory a slot's buffers get, and when it is released.
//!
//! The buffers are holes in a sparse file. Before it submits a pass, the client allocates whole
//! pages for the arguments, and the same number of pages (at least one) for the result. If the
//! result is longer, the worker allocates the rest. The slot keeps this memory for later passes,
//! until it has been idle for a while.

use std::time::Duration;

use super::bounds::PASS_PAYLOAD_BYTES_END;
use super::frame::INLINE_BYTES;
use super::layout::PAGE_BYTES;
use super::slot::{SlotState, SlotWord};
use crate::time::Instant;

/// How long a free slot must stay unused before the memory of its buffers is released. Allocating it
/// again costs microseconds, so a short time is enough.
pub const PASS_RELEASE_AFTER: Duration = Duration::from_secs(2);

const _: () = assert!(PASS_PAYLOAD_BYTES_END / PAGE_BYTES < u8::MAX as usize);

/// The amount of buffer memory that a client allocates for a slot. A greater value includes all the
/// memory of a smaller one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct BufferReservation(pub u8);

impl BufferReservation {
    /// The reservation of a slot that has no memory.
    pub const NONE: Self = Self(0);

    /// Returns the reservation for a pass whose arguments have `bytes` bytes.
    #[inline(always)]
    pub fn for_arguments(bytes: usize) -> Self {
        Self(if bytes <= INLINE_BYTES { 1 } else { 1 + bytes.div_ceil(PAGE_BYTES) as u8 })
    }

    /// Returns the number of bytes to allocate for the arguments.
    pub fn argument_bytes(self) -> usize {
        usize::from(self.0.saturating_sub(1)) * PAGE_BYTES
    }

    /// Returns the number of bytes to allocate for the result.
    pub fn result_bytes(self) -> usize {
        self.argument_bytes().max(PAGE_BYTES)
    }
}

/// Finds the slots of one client that have been free and unused for [`PASS_RELEASE_AFTER`].
#[derive(Debug, Default)]
pub struct IdleSlots {
    next_check: Instant,
    words: Vec<SlotWord>,
}

impl IdleSlots {
    /// Returns the positions in `words` of the idle slots. Reads `words` only if a check is due.
    pub fn check(&mut self, now: Instant, words: impl Iterator<Item = SlotWord>) -> Vec<u32> {
        if now < self.next_check {
            return Vec::new();
        }
        self.next_check = now + PASS_RELEASE_AFTER;
        let before = std::mem::replace(&mut self.words, words.collect());
        (0..)
            .zip(before.iter().zip(&self.words))
            .filter(|(_, (before, word))| before == word && word.state() == Some(SlotState::Free))
            .map(|(position, _)| position)
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buffer_reservation_grows_with_the_size_of_the_arguments() {
        let pages = |bytes| {
            let reservation = BufferReservation::for_arguments(bytes);
            (reservation.argument_bytes() / PAGE_BYTES, reservation.result_bytes() / PAGE_BYTES)
        };
        let expected = [(0, 1), (0, 1), (1, 1), (1, 1), (2, 2), (127, 127)];
        assert_eq!([0, 48, 49, 4_096, 4_097, 127 * 4_096].map(pages), expected);
    }

    #[test]
    fn slot_is_idle_only_if_it_stayed_free_between_two_checks() {
        let (free, ready) = (SlotWord::UNUSED, SlotWord::UNUSED.ready().unwrap());
        let (mut idle, later) = (IdleSlots::default(), [ready, ready.freed().unwrap(), free]);
        assert!(idle.check(Instant::ZERO, [ready, free, free].into_iter()).is_empty());
        assert!(idle.check(Instant::from_micros(1), later.into_iter()).is_empty());
        assert_eq!(idle.check(Instant::ZERO + PASS_RELEASE_AFTER, later.into_iter()), [2]);
    }
}
