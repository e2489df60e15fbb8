//! An abstraction over one atomic word, so that the same code runs on shared memory, on the heap
//! and under a model checker.

use std::sync::atomic::{AtomicU64, Ordering};

/// An atomic `u64`. Both the standard atomic and the model checker's implement this, so the model
/// checker tests the production code.
pub trait AtomicWord {
    /// Loads the value.
    fn load(&self, order: Ordering) -> u64;
    /// Stores a value.
    fn store(&self, value: u64, order: Ordering);
    /// Stores `new` if the value equals `current`, and returns the previous value.
    ///
    /// # Errors
    ///
    /// Returns the actual value if it differs from `current`.
    fn compare_exchange(
        &self,
        current: u64,
        new: u64,
        success: Ordering,
        failure: Ordering,
    ) -> Result<u64, u64>;
    /// Stores a value, and returns the previous one.
    fn swap(&self, value: u64, order: Ordering) -> u64;
    /// Applies a bitwise OR, and returns the previous value.
    fn fetch_or(&self, bits: u64, order: Ordering) -> u64;
    /// Applies a bitwise AND, and returns the previous value.
    fn fetch_and(&self, bits: u64, order: Ordering) -> u64;
    /// Orders a `SeqCst` read-modify-write before the following `SeqCst` load.
    ///
    /// The memory model's total order already guarantees this, so it is a no-op for real atomics. A
    /// model checker that lacks that order inserts a fence.
    fn order_after_write();
}

impl AtomicWord for AtomicU64 {
    #[inline(always)]
    fn load(&self, order: Ordering) -> u64 {
        self.load(order)
    }

    #[inline(always)]
    fn store(&self, value: u64, order: Ordering) {
        self.store(value, order);
    }

    #[inline(always)]
    fn compare_exchange(
        &self,
        current: u64,
        new: u64,
        success: Ordering,
        failure: Ordering,
    ) -> Result<u64, u64> {
        self.compare_exchange(current, new, success, failure)
    }

    #[inline(always)]
    fn swap(&self, value: u64, order: Ordering) -> u64 {
        self.swap(value, order)
    }

    #[inline(always)]
    fn fetch_or(&self, bits: u64, order: Ordering) -> u64 {
        self.fetch_or(bits, order)
    }

    #[inline(always)]
    fn fetch_and(&self, bits: u64, order: Ordering) -> u64 {
        self.fetch_and(bits, order)
    }

    #[inline(always)]
    fn order_after_write() {}
}
