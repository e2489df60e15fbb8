//! Identifiers of passes, closures, workers and clients, and the priority of a pass.

use std::fmt;

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::bounds::PASS_SLOTS_MAX;

/// The width of a slot's generation counter.
pub(super) const GENERATION_BITS: u32 = 40;
/// The width of a pass's attempt counter.
pub(super) const ATTEMPT_BITS: u32 = 6;

const GENERATION_MASK: u64 = (1 << GENERATION_BITS) - 1;
const ATTEMPT_MASK: u8 = (1 << ATTEMPT_BITS) - 1;
const SLOT_SHIFT: u32 = GENERATION_BITS + ATTEMPT_BITS;

const _: () =
    assert!(PASS_SLOTS_MAX == 1 << (64 - SLOT_SHIFT), "a fencing token has bits for the slot");

/// The numeric id that identifies a closure in shared memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ClosureId(pub u32);

impl ClosureId {
    /// Returns the id for a closure name: the low 32 bits of the name's XXH3 hash.
    ///
    /// Two names collide with a probability of about one in four billion. If both names are
    /// registered in the same registry, the second registration fails. If they are registered in
    /// different processes, a worker logs an error, and a pass may run the wrong closure.
    pub fn of_name(name: &str) -> Self {
        Self(xxh3_64(name.as_bytes()) as u32)
    }
}

impl fmt::Display for ClosureId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:#x}", self.0)
    }
}

/// The index of a worker thread in the pass file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct WorkerIndex(pub u16);

/// The index of a client in the shared-memory file's table of clients. The index also determines
/// which slots hold the client's passes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ClientIndex(pub u16);

/// The id of a pass (a shared-memory call to a worker). No two passes in a pass file have the same
/// id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct PassId {
    /// The index of the slot that holds the pass, among the slots of all clients.
    pub slot: u32,
    /// A counter that increases each time the slot is used for a new pass. It distinguishes this
    /// pass from others that used the same slot.
    pub generation: u64,
}

impl PassId {
    /// Returns a fencing token that a closure can attach to its own external writes. `attempt`
    /// counts from zero.
    ///
    /// The token is unique to this attempt of this pass, and a later attempt of the same pass has a
    /// greater token.
    #[inline(always)]
    pub fn fencing_token(self, attempt: u8) -> u64 {
        let slot = u64::from(self.slot % PASS_SLOTS_MAX);
        let generation = self.generation & GENERATION_MASK;
        slot << SLOT_SHIFT | generation << ATTEMPT_BITS | u64::from(attempt & ATTEMPT_MASK)
    }
}

impl fmt::Display for PassId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.slot, self.generation)
    }
}

/// The priority of a pass.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Priority {
    /// The pass runs before low-priority passes. This is the default.
    #[default]
    High,
    /// The pass runs when no high-priority pass is waiting. To prevent starvation, a worker prefers
    /// a low-priority pass every eighth time it takes a pass
    /// ([`LOW_PRIORITY_EVERY`](super::board::LOW_PRIORITY_EVERY)).
    Low,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fencing_token_is_unique_and_grows_with_the_attempt() {
        let pass = PassId { slot: 3, generation: 9 };
        assert_eq!(pass.fencing_token(0), (3 << 46) | (9 << 6));
        assert_eq!(pass.fencing_token(5), (3 << 46) | (9 << 6) | 5);
        let next = PassId { slot: 3, generation: 10 };
        assert!(next.fencing_token(0) > pass.fencing_token(63));
    }

    #[test]
    fn closure_name_always_hashes_to_the_same_id() {
        assert_eq!(ClosureId::of_name("resize"), ClosureId::of_name("resize"));
        assert_eq!(ClosureId::of_name("").to_string(), "0x38d394c2");
    }
}
