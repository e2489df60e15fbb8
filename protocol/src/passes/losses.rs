//! Remembers how many replies were dropped for each client name. A restarted client can thus learn
//! of the loss, even if its old row in the client table now belongs to another client.
//!
//! Each record is one word, `hash of the name:44 | count:20`, so a process that is killed cannot
//! leave half a record. If the table is full, a new name replaces an arbitrary record.

use std::sync::atomic::Ordering::{AcqRel, Acquire, Release};

use xxhash_rust::xxh3::xxh3_64;

use super::atomic::AtomicWord;

const COUNT: u64 = (1 << 20) - 1;

/// Adds `count` dropped replies to the record of `name`. Nothing is recorded for a client without a
/// name, because no later client inherits its replies.
pub fn record<W: AtomicWord>(table: &[W], name: &str, count: u64) {
    if name.is_empty() || count == 0 {
        return;
    }
    let hash = xxh3_64(name.as_bytes());
    let key = hash & !COUNT;
    // If the compare-and-swap loses a race, the count goes into another word. That is harmless,
    // because `take` adds up all words of a name.
    let add_to = |wanted: u64| {
        table.iter().any(|word| {
            let found = word.load(Acquire);
            let sum = (found & COUNT).saturating_add(count).min(COUNT);
            found & !COUNT == wanted
                && word.compare_exchange(found, key | sum, AcqRel, Acquire).is_ok()
        })
    };
    if !add_to(key) && !add_to(0) {
        table[hash as usize % table.len()].store(key | count.min(COUNT), Release);
    }
}

/// Removes the record of `name`, and returns its count.
pub fn take<W: AtomicWord>(table: &[W], name: &str) -> u64 {
    let key = xxh3_64(name.as_bytes()) & !COUNT;
    let take_from = |word: &W| {
        let found = word.load(Acquire);
        let is_taken =
            found & !COUNT == key && word.compare_exchange(found, 0, AcqRel, Acquire).is_ok();
        if is_taken { found & COUNT } else { 0 }
    };
    table.iter().map(take_from).sum()
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicU64;

    use super::*;

    #[test]
    fn taking_the_count_of_dropped_replies_resets_the_count() {
        let table: [AtomicU64; 2] = Default::default();
        for (name, count) in [("a", 1), ("", 5), ("b", u64::MAX), ("a", 2), ("c", 0)] {
            record(&table, name, count);
        }
        assert_eq!(["a", "a", "b", "c", ""].map(|name| take(&table, name)), [3, 0, COUNT, 0, 0]);
    }

    #[test]
    fn full_table_replaces_an_old_record_to_store_a_new_client_name() {
        let table: [AtomicU64; 2] = Default::default();
        for name in ["a", "b", "c"] {
            record(&table, name, 1);
        }
        assert_eq!((take(&table, "c"), take(&table, "a") + take(&table, "b")), (1, 1));
    }
}
