//! Completion bitmaps, which tell a client which of its slots are done. Each slot has one bit, and
//! each word holds 64 bits. A worker *announces* a reply by setting the slot's bit after it has
//! marked the slot DONE.
//!
//! Invariant: when [`take_announced`] finds a reply, it also finds every reply that the same worker
//! announced earlier. Once sorted by submission, one worker's replies are therefore delivered in
//! the order in which it ran them.
//!
//! Two cases need care. First, the words are read one at a time, so an earlier reply may be
//! announced in a word that was already read. After finding a reply, the client therefore reads all
//! other words again.
//!
//! Second, a client can take a reply without clearing its bit. That stale bit could be mistaken for
//! the announcement of the slot's next pass. A bit that might be stale is called *doubtful*. A
//! doubtful bit counts only if its slot is DONE. In that case, the client rereads the bit's own
//! word too.

use std::sync::atomic::Ordering::{AcqRel, Relaxed};

use super::atomic::AtomicWord;

/// The completion bitmap of one client.
pub trait CompletionBitmap {
    /// The atomic type of the bitmap's words.
    type Word: AtomicWord;
    /// Returns the word at `index`.
    fn word(&self, index: usize) -> &Self::Word;
    /// Returns the bits of a word that may be left over from an earlier pass.
    fn doubtful(&self, index: usize) -> u64;
    /// Returns whether the slot of a bit is DONE, according to its state word.
    fn is_done(&self, index: usize, bit: u32) -> bool;
}

/// Moves the set bits of `completions` into `found`, which must have the same number of words.
/// Words are read again only after a bit is found for the first time, so the loop ends no matter
/// what other processes write.
#[inline]
pub fn take_announced(completions: &impl CompletionBitmap, found: &mut [u64]) {
    let (mut index, mut unread) = (0, found.len());
    while unread > 0 {
        unread -= 1;
        let word = completions.word(index);
        if word.load(Relaxed) != 0 {
            // Pair `announced`: synchronizes with `Board::announce`, which makes that worker's
            // earlier announcements visible.
            let mut new = word.swap(0, AcqRel) & !found[index];
            let doubtful = completions.doubtful(index);
            for bit in ones(new & doubtful) {
                new &= !(u64::from(!completions.is_done(index, bit)) << bit);
            }
            if new != 0 {
                found[index] |= new;
                unread = found.len() - usize::from(new & doubtful == 0);
            }
        }
        index = if index + 1 == found.len() { 0 } else { index + 1 };
    }
}

/// Iterates over the positions of the set bits, lowest first.
#[inline(always)]
pub fn ones(mut bits: u64) -> impl Iterator<Item = u32> {
    std::iter::from_fn(move || {
        let bit = bits.trailing_zeros();
        (bits != 0).then(|| {
            bits &= bits - 1;
            bit
        })
    })
}

/// Returns a mask of the lowest `count` set bits.
#[inline]
pub fn lowest(bits: u64, count: u32) -> u64 {
    let mut rest = bits;
    for _ in 0..count.min(bits.count_ones()) {
        rest &= rest - 1;
    }
    bits & !rest
}
