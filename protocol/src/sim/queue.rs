//! The simulator's event queue, ordered by time and then by insertion order.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::time::Duration;

use crate::time::Instant;

/// The pending events, and the current virtual time.
#[derive(Debug)]
pub(super) struct EventQueue<E> {
    now: Instant,
    planned: BinaryHeap<Reverse<Planned<E>>>,
    last_sequence: u64,
}

#[derive(Debug)]
struct Planned<E> {
    at: Instant,
    sequence: u64,
    event: E,
}

impl<E> EventQueue<E> {
    pub(super) fn new() -> Self {
        Self { now: Instant::ZERO, planned: BinaryHeap::new(), last_sequence: 0 }
    }

    /// Returns the virtual time.
    pub(super) fn now(&self) -> Instant {
        self.now
    }

    /// Schedules `event` to occur after the delay `after`. Returns its unique sequence number.
    pub(super) fn schedule(&mut self, after: Duration, event: impl FnOnce(u64) -> E) -> u64 {
        self.last_sequence += 1;
        let sequence = self.last_sequence;
        let planned = Planned { at: self.now + after, sequence, event: event(sequence) };
        self.planned.push(Reverse(planned));
        sequence
    }

    /// Pops the next event if it is due by `end`, and advances the time to it.
    pub(super) fn pop_until(&mut self, end: Instant) -> Option<E> {
        self.planned.peek().filter(|Reverse(next)| next.at <= end)?;
        let Reverse(next) = self.planned.pop()?;
        self.now = next.at;
        Some(next.event)
    }

    /// Advances the time to `end` without processing events.
    pub(super) fn advance_to(&mut self, end: Instant) {
        self.now = self.now.max(end);
    }
}

impl<E> Ord for Planned<E> {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        (self.at, self.sequence).cmp(&(other.at, other.sequence))
    }
}

impl<E> PartialOrd for Planned<E> {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl<E> PartialEq for Planned<E> {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl<E> Eq for Planned<E> {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_are_ordered_by_time_then_by_insertion() {
        let ms = Duration::from_millis;
        let mut queue = EventQueue::new();
        for (after, name) in [(20, 'c'), (10, 'a'), (10, 'b'), (40, 'd')] {
            queue.schedule(ms(after), |_| name);
        }
        let end = Instant::ZERO + ms(30);
        let came: Vec<char> = std::iter::from_fn(|| queue.pop_until(end)).collect();
        assert_eq!((came, queue.now()), (vec!['a', 'b', 'c'], Instant::ZERO + ms(20)));
        queue.advance_to(end);
        assert_eq!(queue.now(), end);
        assert_eq!(queue.pop_until(Instant::FAR_FUTURE), Some('d'));
    }
}
