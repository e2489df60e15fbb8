//! Keeps ten minutes of job statistics as time series: in total, per node and per tenant.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use meshwork_protocol::activity::{ByName, Flow, Histogram};
use meshwork_protocol::id::NodeId;
use meshwork_protocol::sort::CollectOrdered;
use serde::Serialize;

use crate::monitoring::sample::Sample;
use crate::web::source::Reading;

/// The maximum number of points in a series, at one per second.
const POINTS_MAX: usize = 600;

/// The last reading of each node.
pub(super) type Readings = BTreeMap<NodeId, Arc<Reading>>;

/// Returns the previous sample of the same node, unless the node has restarted since.
pub(super) fn earlier<'a>(readings: &'a Readings, sample: &Sample) -> Option<&'a Sample> {
    let earlier = &readings.get(&sample.node)?.sample;
    (earlier.started_us == sample.started_us).then_some(earlier)
}

/// Returns the increase of each tenant's counters since `earlier`. If `earlier` is `None`, returns
/// the increase since the node started.
pub(super) fn counter_deltas<'a>(
    earlier: Option<&'a Sample>,
    sample: &'a Sample,
) -> impl Iterator<Item = (&'a str, Flow)> {
    sample.activity.jobs.tenants.iter().map(move |(tenant, flow)| {
        let before = earlier.and_then(|it| it.activity.jobs.tenants.get(tenant));
        (tenant, before.map_or_else(|| flow.clone(), |before| flow.since(before)))
    })
}

/// One second of a series. Rates are in jobs per second.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub(super) struct SeriesPoint {
    at_ms: u64,
    enqueued: f32,
    started: f32,
    done: f32,
    stolen: f32,
    failed: f32,
    shed: f32,
    queued: u64,
    wait_p50_ms: Option<f32>,
    wait_p99_ms: Option<f32>,
    store_wait_p50_ms: Option<f32>,
    store_wait_p99_ms: Option<f32>,
}

/// Accumulates one point. Wait times are kept as a histogram, because quantiles cannot be summed.
#[derive(Default)]
struct PointSum {
    point: SeriesPoint,
    waits: Histogram,
    store_waits: Histogram,
}

impl PointSum {
    fn add(&mut self, flow: &Flow, seconds: f32) {
        let rate = |jobs: u64| jobs as f32 / seconds;
        self.point.enqueued += rate(flow.enqueued);
        self.point.started += rate(flow.waits.count());
        self.point.done += rate(flow.succeeded);
        self.point.stolen += rate(flow.stolen);
        self.point.failed += rate(flow.failed);
        self.point.shed += rate(flow.shed);
        self.waits.merge(&flow.waits);
        self.store_waits.merge(&flow.store_waits);
    }

    fn point(&self, at_ms: u64) -> SeriesPoint {
        let ms =
            |waits: &Histogram, share| waits.quantile(share).map(|it| it.as_micros() as f32 / 1e3);
        SeriesPoint {
            at_ms,
            wait_p50_ms: ms(&self.waits, 0.5),
            wait_p99_ms: ms(&self.waits, 0.99),
            store_wait_p50_ms: ms(&self.store_waits, 0.5),
            store_wait_p99_ms: ms(&self.store_waits, 0.99),
            ..self.point
        }
    }
}

/// The series `all`, `node:NAME` and `tenant:NAME`.
#[derive(Default)]
pub(super) struct RecentSeries {
    series: BTreeMap<String, VecDeque<SeriesPoint>>,
    /// The tenants that have their own series. Remembering them keeps a tenant from moving in or
    /// out of the combined series `other`.
    tenants: ByName<()>,
    last: Readings,
}

impl RecentSeries {
    /// Adds a point to each series. A node's rates are computed from the node's own timestamps, so
    /// the rates do not depend on when the node was sampled.
    pub(super) fn record(&mut self, at_ms: u64, readings: &Readings) {
        let known = self.series.keys().map(|name| (name.clone(), PointSum::default()));
        let mut sums: BTreeMap<String, PointSum> = known.collect_ordered();
        for (node, reading) in readings {
            let Reading { sample, depths } = &**reading;
            let earlier = earlier(&self.last, sample);
            let from_us = earlier.map_or(sample.started_us, |it| it.taken_us);
            let seconds = sample.taken_us.saturating_sub(from_us).max(1) as f32 / 1e6;
            let mut of_node = Flow::default();
            for (tenant, flow) in counter_deltas(earlier, sample) {
                sums.entry(series_of(&mut self.tenants, tenant)).or_default().add(&flow, seconds);
                of_node.merge(&flow);
            }
            for (tenant, jobs) in depths.iter() {
                sums.entry(series_of(&mut self.tenants, tenant)).or_default().point.queued += jobs;
            }
            for name in ["all".into(), format!("node:{node}")] {
                let sum = sums.entry(name).or_default();
                sum.add(&of_node, seconds);
                sum.point.queued += u64::from(sample.load.queued);
            }
        }
        for (name, sum) in sums {
            let points = self.series.entry(name).or_default();
            if points.len() == POINTS_MAX {
                points.pop_front();
            }
            points.push_back(sum.point(at_ms));
        }
        self.last.extend(readings.clone());
    }

    pub(super) fn points(&self, series: &str) -> Vec<SeriesPoint> {
        self.series.get(series).into_iter().flatten().cloned().collect()
    }

    pub(super) fn newest(&self) -> BTreeMap<&str, Option<&SeriesPoint>> {
        self.series.iter().map(|(name, points)| (name.as_str(), points.back())).collect_ordered()
    }
}

fn series_of(tenants: &mut ByName<()>, tenant: &str) -> String {
    tenants.row(tenant);
    format!("tenant:{}", tenants.label(tenant))
}

#[cfg(test)]
pub(super) mod tests {
    use std::time::Duration;

    use super::*;

    /// Returns the reading of a node that ran `jobs` jobs of tenant "t" between the seconds
    /// `started` and `taken`. Each job waited `wait_ms`, and twice as long for the store.
    pub(in crate::web) fn reading(
        node: &str,
        [started, taken]: [u64; 2],
        jobs: u64,
        wait_ms: u64,
    ) -> Reading {
        let mut sample = Sample {
            node: NodeId::new(node).unwrap(),
            started_us: started * 1_000_000,
            taken_us: taken * 1_000_000,
            members: 1,
            load: Default::default(),
            counters: Default::default(),
            activity: Default::default(),
        };
        let flow = sample.activity.jobs.tenants.row("t");
        flow.succeeded = jobs;
        (0..jobs).for_each(|_| flow.waits.observe(Duration::from_millis(wait_ms)));
        (0..jobs).for_each(|_| flow.store_waits.observe(Duration::from_millis(2 * wait_ms)));
        Reading { sample, depths: ByName::default() }
    }

    pub(in crate::web) fn readings(all: impl IntoIterator<Item = Reading>) -> Readings {
        all.into_iter().map(|it| (it.sample.node.clone(), Arc::new(it))).collect()
    }

    #[test]
    fn rates_are_summed_correctly_over_nodes_even_if_one_restarts() {
        let mut history = RecentSeries::default();
        history.record(1, &readings([reading("a", [0, 1], 90, 1), reading("b", [0, 2], 10, 500)]));
        history.record(2, &readings([reading("a", [0, 3], 100, 1)]));
        history.record(3, &readings([reading("a", [0, 4], 100, 1), reading("b", [3, 4], 7, 5)]));
        let done = |name| history.points(name).iter().map(|it| it.done).collect::<Vec<_>>();
        assert_eq!(done("all"), [95.0, 5.0, 7.0]);
        assert_eq!(done("tenant:t"), done("all"));
        assert_eq!(done("node:b"), [5.0, 0.0, 7.0]);
        let first = &history.points("all")[0];
        assert_eq!((first.wait_p50_ms, first.wait_p99_ms), (Some(1.0), Some(500.0)));
        assert_eq!((first.store_wait_p50_ms, first.store_wait_p99_ms), (Some(2.0), Some(1_000.0)));
    }

    #[test]
    fn series_keeps_the_last_ten_minutes() {
        let mut history = RecentSeries::default();
        (1..=700).for_each(|s| history.record(s, &readings([reading("a", [0, s], 0, 0)])));
        let points = history.points("all");
        assert_eq!((points.len(), points[0].at_ms), (600, 101));
    }
}
