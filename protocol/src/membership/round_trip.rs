//! Estimates the round-trip time to each member.
//!
//! The timeout is the smoothed round-trip time plus four times its variation, and the caller sets
//! its bounds. Source: Paxson, Allman, Chu, Sargent, *Computing TCP's Retransmission Timer* (RFC
//! 6298).

use std::time::Duration;

use indexmap::IndexMap;

use crate::activity::Histogram;
use crate::id::NodeId;
use crate::time::ewma::ewma;

/// An estimate of the round-trip time to one member, or to a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RoundTrip {
    smoothed: Duration,
    variation: Duration,
}

impl RoundTrip {
    /// Creates an estimate from the first sample.
    pub fn new(took: Duration) -> Self {
        Self { smoothed: took, variation: took / 2 }
    }

    /// Adds a sample.
    pub fn observe(&mut self, took: Duration) {
        self.variation = (self.variation * 3 + self.smoothed.abs_diff(took)) / 4;
        self.smoothed = ewma(self.smoothed, took);
    }

    /// Returns the smoothed round-trip time.
    pub fn smoothed(&self) -> Duration {
        self.smoothed
    }

    /// Returns how long to wait for a reply.
    pub fn timeout(&self) -> Duration {
        self.smoothed + 4 * self.variation
    }
}

/// Round-trip estimates for each member that has answered, and for all members combined.
#[derive(Clone, Debug, Default)]
pub struct RoundTrips {
    by_id: IndexMap<NodeId, RoundTrip>,
    of_all: Option<RoundTrip>,
    measured: Histogram,
}

impl RoundTrips {
    pub(crate) fn observe(&mut self, id: &NodeId, took: Duration) {
        self.measured.observe(took);
        let new = RoundTrip::new(took);
        self.by_id.entry(id.clone()).and_modify(|known| known.observe(took)).or_insert(new);
        match &mut self.of_all {
            Some(known) => known.observe(took),
            None => self.of_all = Some(new),
        }
    }

    pub(crate) fn forget(&mut self, id: &NodeId) {
        self.by_id.swap_remove(id);
    }

    /// Returns how long to wait for a reply from `id`. Uses the combined estimate if `id` has no
    /// samples, and returns `None` if no member has any.
    pub(crate) fn timeout(&self, id: &NodeId) -> Option<Duration> {
        self.by_id.get(id).or(self.of_all.as_ref()).map(RoundTrip::timeout)
    }

    /// Returns the smoothed round-trip time of each member that has answered.
    pub fn iter(&self) -> impl Iterator<Item = (&NodeId, Duration)> {
        self.by_id.iter().map(|(id, known)| (id, known.smoothed()))
    }

    /// Returns the histogram of all samples.
    pub fn measured(&self) -> &Histogram {
        &self.measured
    }

    /// Returns the smoothed round-trip time over all members.
    pub fn of_all(&self) -> Option<Duration> {
        self.of_all.as_ref().map(RoundTrip::smoothed)
    }

    /// Returns the smoothed round-trip time to `id`.
    pub(crate) fn of(&self, id: &NodeId) -> Option<Duration> {
        self.by_id.get(id).map(RoundTrip::smoothed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeout_is_smoothed_round_trip_plus_four_times_variation() {
        let ms = Duration::from_millis;
        let mut of = RoundTrip::new(ms(80));
        assert_eq!(of.timeout(), ms(80 + 4 * 40));
        of.observe(ms(80));
        assert_eq!((of.smoothed(), of.timeout()), (ms(80), ms(80 + 4 * 30)), "it was steady");
        of.observe(ms(160));
        assert_eq!(of, RoundTrip { smoothed: ms(90), variation: Duration::from_micros(42_500) });
    }

    #[test]
    fn timeout_of_an_unmeasured_member_uses_the_estimate_over_all_members() {
        let [a, b] = ["a", "b"].map(|name| NodeId::new(name).unwrap());
        let mut trips = RoundTrips::default();
        assert_eq!(trips.timeout(&a), None);
        trips.observe(&a, Duration::from_millis(600));
        assert_eq!((trips.of(&b), trips.timeout(&b) > trips.of(&a)), (None, true));
        trips.forget(&a);
        assert_eq!(trips.of(&a), None);
    }
}
