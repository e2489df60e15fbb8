//! Encodes the series that have a `node` label.

use std::fmt;
use std::time::Duration;

use meshwork_protocol::activity::Histogram;
use meshwork_protocol::id::NodeId;
use prometheus_client::encoding::{DescriptorEncoder, MetricEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::Unit;

/// The upper bounds of the buckets, in microseconds. A [`Histogram`] is exact at these values.
/// Prometheus interpolates between bounds, so each alert's threshold must be one of them.
const BUCKETS_US: [u64; 21] = [
    100,
    250,
    500,
    1_000,
    2_500,
    5_000,
    10_000,
    25_000,
    50_000,
    100_000,
    250_000,
    500_000,
    1_000_000,
    2_500_000,
    5_000_000,
    10_000_000,
    25_000_000,
    60_000_000,
    100_000_000,
    500_000_000,
    2_500_000_000,
];

#[derive(Clone, Copy)]
pub(super) enum MetricValue<'a> {
    Counter(u64),
    /// A counter of accumulated time, exported in seconds.
    Spent(Duration),
    Gauge(u64),
    Times(&'a Histogram),
}
use MetricValue::{Counter, Gauge, Spent, Times};

impl MetricValue<'_> {
    fn kind(self) -> MetricType {
        match self {
            Counter(_) | Spent(_) => MetricType::Counter,
            Gauge(_) => MetricType::Gauge,
            Times(_) => MetricType::Histogram,
        }
    }

    pub(super) fn encode(self, mut encoder: MetricEncoder<'_>) -> fmt::Result {
        match self {
            Counter(n) => encoder.encode_counter::<NoLabelSet, _, f64>(&n, None),
            Spent(time) => encoder.encode_counter::<NoLabelSet, _, f64>(&time.as_secs_f64(), None),
            Gauge(n) => encoder.encode_gauge(&n),
            Times(times) => {
                let bounds = BUCKETS_US.map(Duration::from_micros).into_iter();
                let up_to = bounds.map(|bound| (bound.as_secs_f64(), times.up_to(bound)));
                let mut below = 0;
                let own = |(bound, up_to)| (bound, up_to - std::mem::replace(&mut below, up_to));
                let buckets: Vec<_> =
                    up_to.chain([(f64::INFINITY, times.count())]).map(own).collect();
                let sum = times.sum().as_secs_f64();
                encoder.encode_histogram::<NoLabelSet>(sum, times.count(), &buckets, None)
            }
        }
    }
}

/// Splits a metric's name into its stem and its unit.
pub(super) fn split_unit(name: &str) -> (&str, Option<Unit>) {
    match name.rsplit_once('_') {
        Some((name, "seconds")) => (name, Some(Unit::Seconds)),
        Some((name, "bytes")) => (name, Some(Unit::Bytes)),
        _ => (name, None),
    }
}

/// One series: an optional label in addition to `node`, and the metric's value.
pub(super) type Series<'a> = (Option<(&'static str, &'a str)>, MetricValue<'a>);

/// Encodes metrics from one `T` per node.
pub(super) struct Scrape<'a, 'e, T> {
    pub(super) encoder: DescriptorEncoder<'e>,
    pub(super) samples: &'a [(NodeId, T)],
}

impl<'a, T> Scrape<'a, '_, T> {
    /// Encodes one metric for all nodes. The unit is taken from the name's suffix.
    pub(super) fn family(
        &mut self,
        name: &str,
        help: &str,
        of: impl Fn(&'a T) -> Vec<Series<'a>>,
    ) -> fmt::Result {
        let of_node =
            |(node, it): &'a (NodeId, T)| of(it).into_iter().map(|series| (node.as_str(), series));
        let all: Vec<_> = self.samples.iter().flat_map(of_node).collect();
        let Some((_, (_, first))) = all.first() else { return Ok(()) };
        let (name, unit) = split_unit(name);
        let mut family = self.encoder.encode_descriptor(name, help, unit.as_ref(), first.kind())?;
        for (node, (label, value)) in all {
            let labels: Vec<_> = [("node", node)].into_iter().chain(label).collect();
            value.encode(family.encode_family(&labels)?)?;
        }
        Ok(())
    }

    pub(super) fn single(
        &mut self,
        name: &str,
        help: &str,
        of: impl Fn(&'a T) -> MetricValue<'a>,
    ) -> fmt::Result {
        self.family(name, help, |sample| vec![(None, of(sample))])
    }
}
