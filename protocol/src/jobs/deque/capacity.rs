//! Tracks the deque's capacity as permits, so that jobs still on their way to the deque cannot
//! overfill it.

/// Permits, one a job. Each is *taken* by a job (queued, or in transit to a thief who may not take
/// it), *reserved* by an insert in flight, *acquired* by one who looks for work elsewhere, or free.
///
/// Invariant: a permit that is not free is not given out. So the four add up to the capacity, unless
/// jobs came that nobody could hold a permit for: claims that are readopted.
#[derive(Clone, Debug)]
pub struct Capacity {
    max: usize,
    reserved: usize,
    acquired: usize,
}

impl Capacity {
    /// A capacity of `max` jobs, all of it free.
    pub fn new(max: usize) -> Self {
        Self { max, reserved: 0, acquired: 0 }
    }

    /// All permits.
    pub fn max(&self) -> usize {
        self.max
    }

    /// Changes their number. Those that were given out stay so.
    pub fn set_max(&mut self, max: usize) {
        self.max = max;
    }

    /// Permits of inserts in flight.
    pub fn reserved(&self) -> usize {
        self.reserved
    }

    /// Permits that others hold.
    pub fn acquired(&self) -> usize {
        self.acquired
    }

    /// Reserves a permit for an insert, while jobs have `taken` of them; returns whether one was free.
    pub fn reserve(&mut self, taken: usize) -> bool {
        let is_free = self.free(taken) > 0;
        self.reserved += usize::from(is_free);
        is_free
    }

    /// An insert that had reserved a permit was answered.
    pub fn end_reservation(&mut self) {
        self.reserved = self.reserved.saturating_sub(1);
    }

    /// Gives out half of what is free, rounded up: the other half stays for what is enqueued here
    /// meanwhile.
    pub fn acquire(&mut self, taken: usize) -> usize {
        let permits = self.free(taken).div_ceil(2);
        self.acquired += permits;
        permits
    }

    /// Gives out all but an eighth of the free permits. Under a backlog, few jobs are enqueued directly.
    pub fn acquire_most(&mut self, taken: usize) -> usize {
        let free = self.free(taken);
        let permits = free - free / 8;
        self.acquired += permits;
        permits
    }

    /// Gives out one of those that are free; returns whether there was one.
    pub fn acquire_one(&mut self, taken: usize) -> bool {
        let is_free = self.free(taken) > 0;
        self.acquired += usize::from(is_free);
        is_free
    }

    /// Whether there would be a free one if one job fewer was here. Not while jobs came past the
    /// capacity.
    pub fn would_free(&self, taken: usize) -> bool {
        taken > 0 && self.free(taken - 1) > 0
    }

    /// How many jobs fewer would have to be here for one to be free.
    pub fn lacking(&self, taken: usize) -> usize {
        (taken + self.reserved + self.acquired + 1).saturating_sub(self.max)
    }

    /// `permits` that were acquired come back, with jobs or without.
    pub fn release(&mut self, permits: usize) {
        self.acquired = self.acquired.saturating_sub(permits);
    }

    fn free(&self, taken: usize) -> usize {
        self.max.saturating_sub(taken + self.reserved + self.acquired)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn half_of_what_is_free_is_given_out_and_the_rest_can_be_reserved() {
        let mut capacity = Capacity::new(8);
        assert_eq!([0; 5].map(|_| capacity.acquire(1)), [4, 2, 1, 0, 0], "of 7, 3, 1");
        assert!(!capacity.reserve(1));
        capacity.release(3);
        assert_eq!([0; 4].map(|_| capacity.reserve(1)), [true, true, true, false]);
        capacity.end_reservation();
        assert_eq!((capacity.reserved(), capacity.acquired(), capacity.acquire(1)), (2, 4, 1));
    }

    #[test]
    fn jobs_past_the_capacity_leave_nothing_to_give() {
        let mut capacity = Capacity::new(2);
        assert!(!capacity.reserve(3));
        assert_eq!((capacity.acquire(3), capacity.lacking(3), capacity.lacking(1)), (0, 2, 0));
        capacity.release(9);
        assert_eq!((capacity.reserved(), capacity.acquired()), (0, 0));
    }
}
