//! Tracks the space in the deque, so that jobs still on their way to the deque cannot overfill it.

/// The deque's space, in units of one job. Each unit is *taken* by a job (queued, or offered to a
/// thief), *reserved* by an insert in flight, *acquired* by a claim or a steal, or free.
///
/// Invariant: only free space and headroom are handed out, so the deque never grows past its
/// ceiling. The exception is untracked claims that the node recovers: they arrive without a
/// reservation, and can overfill the deque.
#[derive(Clone, Debug)]
pub struct Capacity {
    max: usize,
    /// Follows `max` down only as the deque empties, and stays an eighth above the space in use.
    ceiling: usize,
    reserved: usize,
    acquired: usize,
}

impl Capacity {
    /// Creates a capacity of `max` jobs, all of it free.
    pub fn new(max: usize) -> Self {
        Self { max, ceiling: max, reserved: 0, acquired: 0 }
    }

    /// Returns the total capacity.
    pub fn max(&self) -> usize {
        self.max
    }

    /// Returns the capacity plus any [headroom](Self::reserve_headroom).
    pub fn ceiling(&self) -> usize {
        self.ceiling
    }

    /// Sets the total capacity, given that jobs occupy `taken` units. Space that was already handed
    /// out is not revoked.
    pub fn resize(&mut self, max: usize, taken: usize) {
        let used = taken + self.reserved + self.acquired;
        (self.max, self.ceiling) = (max, max.max(self.ceiling.min(used + used.div_ceil(8))));
    }

    /// Returns the space reserved by inserts in flight.
    pub fn reserved(&self) -> usize {
        self.reserved
    }

    /// Returns the space acquired by claims and steals.
    pub fn acquired(&self) -> usize {
        self.acquired
    }

    /// Reserves one unit for an insert, given that jobs occupy `taken` units. Returns `false` if
    /// none is free.
    pub fn reserve(&mut self, taken: usize) -> bool {
        let is_free = self.free(taken) > 0;
        self.reserved += usize::from(is_free);
        is_free
    }

    /// Like [`reserve`](Self::reserve), but may use the *headroom* that remains of an earlier, larger
    /// capacity. Without it, a deque that has shrunk below one tenant's backlog would have no room
    /// for other tenants.
    pub fn reserve_headroom(&mut self, taken: usize) -> bool {
        let is_free = taken + self.reserved + self.acquired < self.ceiling;
        self.reserved += usize::from(is_free);
        is_free
    }

    /// Frees the unit that a completed insert had reserved.
    pub fn end_reservation(&mut self) {
        self.reserved = self.reserved.saturating_sub(1);
    }

    /// Acquires half of the free space, rounded up. The rest is kept for jobs that are enqueued on
    /// this node meanwhile.
    pub fn acquire(&mut self, taken: usize) -> usize {
        let space = self.free(taken).div_ceil(2);
        self.acquired += space;
        space
    }

    /// Acquires all but an eighth of the free space. That eighth suffices under a backlog, when few
    /// new jobs go straight into the deque.
    pub fn acquire_most(&mut self, taken: usize) -> usize {
        let free = self.free(taken);
        let space = free - free / 8;
        self.acquired += space;
        space
    }

    /// Acquires one unit. Returns `false` if none is free.
    pub fn acquire_one(&mut self, taken: usize) -> bool {
        let is_free = self.free(taken) > 0;
        self.acquired += usize::from(is_free);
        is_free
    }

    /// Returns `true` if removing one job would leave a unit free, which is not so if the deque is
    /// over capacity.
    pub fn would_free(&self, taken: usize) -> bool {
        taken > 0 && self.free(taken - 1) > 0
    }

    /// Returns how many jobs must be removed to free one unit.
    pub fn lacking(&self, taken: usize) -> usize {
        (taken + self.reserved + self.acquired + 1).saturating_sub(self.max)
    }

    /// Releases acquired space, whether or not jobs have filled it.
    pub fn release(&mut self, space: usize) {
        self.acquired = self.acquired.saturating_sub(space);
    }

    fn free(&self, taken: usize) -> usize {
        self.max.saturating_sub(taken + self.reserved + self.acquired)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn acquire_reserves_half_of_the_free_deque_space() {
        let mut capacity = Capacity::new(8);
        assert_eq!([0; 5].map(|_| capacity.acquire(1)), [4, 2, 1, 0, 0], "of 7, 3, 1");
        assert!(!capacity.reserve(1));
        capacity.release(3);
        assert_eq!([0; 4].map(|_| capacity.reserve(1)), [true, true, true, false]);
        capacity.end_reservation();
        assert_eq!((capacity.reserved(), capacity.acquired(), capacity.acquire(1)), (2, 4, 1));
    }

    #[test]
    fn headroom_shrinks_only_as_the_deque_empties() {
        let mut capacity = Capacity::new(400);
        let mut resized = |max, taken| {
            capacity.resize(max, taken);
            (
                capacity.ceiling(),
                capacity.clone().reserve(taken),
                capacity.clone().reserve_headroom(taken),
            )
        };
        assert_eq!(
            [400, 160, 200, 0].map(|taken| resized(64, taken)),
            [(400, false, false), (180, false, true), (180, false, false), (64, true, true)]
        );
        assert_eq!(resized(500, 0), (500, true, true));
    }

    #[test]
    fn overfull_deque_has_no_free_space() {
        let mut capacity = Capacity::new(2);
        assert!(!capacity.reserve(3));
        assert_eq!((capacity.acquire(3), capacity.lacking(3), capacity.lacking(1)), (0, 2, 0));
        capacity.release(9);
        assert_eq!((capacity.reserved(), capacity.acquired()), (0, 0));
    }
}
