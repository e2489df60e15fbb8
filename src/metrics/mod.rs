//! Prometheus metrics for a node.
//!
//! [`register`] adds a node's metrics to a [`prometheus_client`] registry, next to your program's own
//! metrics. With the `web` feature, the `/metrics` endpoint serves the same node metrics.
//!
//! A node's own series have a `node` label. The first 64 tenants and the first 64 handlers that a node sees get
//! their own label values, and later ones are aggregated under `other`. Values are computed only when
//! the registry is encoded.
//!
//! The series of queues describe the whole mesh and have no `node` label. They come from the cached
//! [overview](crate::Mesh::overview), so encoding never waits for the store. The first encoding starts
//! the counting, and these series appear from the second on.
//!
//! # Examples
//!
//! ```
//! use meshwork::metrics::prometheus_client::{encoding::text, registry::Registry};
//!
//! # #[actix::main] async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let mesh = meshwork::Mesh::builder("worker-1").start().await?;
//! let mut registry = Registry::default();
//! meshwork::metrics::register(&mut registry, [mesh]);
//!
//! let mut scraped = String::new();
//! text::encode(&mut scraped, &registry)?;
//! assert!(scraped.contains("meshwork_jobs_started_total{node=\"worker-1\"} 0"));
//! # Ok(()) }
//! ```

mod queues;

use std::fmt;
use std::time::Duration;

use meshwork_actors::runtime::metrics::MetricsSnapshot;
use meshwork_protocol::activity::{ByName, Flow, Histogram, OTHER, Runs};
pub use prometheus_client;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, MetricEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::{Registry, Unit};

use self::queues::QueueMetrics;
use crate::node::{Mesh, Overviews, Sample};

/// Upper bounds of buckets, in microseconds: those at which a [`Histogram`] is exact.
const BUCKETS_US: [u64; 20] = [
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
    100_000_000,
    500_000_000,
    2_500_000_000,
];

/// Adds the metrics of `nodes` to `registry`.
///
/// Call this only once per registry, passing all nodes. A second call would register the same metric
/// names twice. The nodes should belong to one mesh, because only one set of queues is exported.
pub fn register(registry: &mut Registry, nodes: impl IntoIterator<Item = Mesh>) {
    let nodes: Vec<Mesh> = nodes.into_iter().collect();
    let overviews = nodes.iter().map(|mesh| mesh.overviews().clone()).collect();
    register_samples(registry, overviews, move || nodes.iter().map(Mesh::sample).collect());
}

pub(crate) fn register_samples(
    registry: &mut Registry,
    overviews: Vec<Overviews>,
    samples: impl Fn() -> Vec<Sample> + Send + Sync + 'static,
) {
    let collector = Box::new(Sampler(Box::new(samples)));
    let registry = registry.sub_registry_with_prefix("meshwork");
    registry.register_collector(collector);
    registry.register_collector(Box::new(QueueMetrics(overviews)));
}

struct Sampler(Box<dyn Fn() -> Vec<Sample> + Send + Sync>);

impl fmt::Debug for Sampler {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Sampler")
    }
}

impl Collector for Sampler {
    fn encode(&self, encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let mut scrape = Scrape { encoder, samples: &self.0() };
        scrape.counters()?;
        scrape.of_nodes()?;
        scrape.of_tenants()?;
        scrape.of_handlers()
    }
}

#[derive(Clone, Copy)]
enum Value<'a> {
    Counter(u64),
    /// A counter of time.
    Spent(Duration),
    Gauge(u64),
    Times(&'a Histogram),
}
use Value::{Counter, Gauge, Spent, Times};

impl Value<'_> {
    fn kind(self) -> MetricType {
        match self {
            Counter(_) | Spent(_) => MetricType::Counter,
            Gauge(_) => MetricType::Gauge,
            Times(_) => MetricType::Histogram,
        }
    }

    fn encode(self, mut encoder: MetricEncoder<'_>) -> fmt::Result {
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

/// The label that a series has beside `node`, if any, and its value.
type Series<'a> = (Option<(&'static str, &'a str)>, Value<'a>);

fn rows<'a, V: Default>(
    label: &'static str,
    table: &'a ByName<V>,
    value: impl Fn(&'a V) -> Value<'a>,
) -> Vec<Series<'a>> {
    table.iter().map(|(name, row)| (Some((label, name)), value(row))).collect()
}

/// The time that the handlers of each tenant with a label have had. The ledger keeps those that use most, so one of
/// them may begin again at 0, which monitoring systems take for a restart.
fn busy(sample: &Sample) -> Vec<Series<'_>> {
    let (mut series, mut others) = (Vec::new(), Duration::ZERO);
    for row in &sample.counters.tenants {
        let busy = Duration::from_micros(row.busy_us);
        let has_label = |name| name != OTHER && sample.activity.jobs.tenants.get(name).is_some();
        match &row.tenant {
            Some(it) if has_label(it.as_str()) => {
                series.push((Some(("tenant", it.as_str())), Spent(busy)));
            }
            _ => others += busy,
        }
    }
    series.extend((!others.is_zero()).then_some((Some(("tenant", OTHER)), Spent(others))));
    series
}

struct Scrape<'a, 'e> {
    encoder: DescriptorEncoder<'e>,
    samples: &'a [Sample],
}

impl<'a> Scrape<'a, '_> {
    /// One metric of all nodes. Its unit is that which its name ends in.
    fn family(
        &mut self,
        name: &str,
        help: &str,
        of: impl Fn(&'a Sample) -> Vec<Series<'a>>,
    ) -> fmt::Result {
        let of_node = |it: &'a Sample| of(it).into_iter().map(|series| (it.node.as_str(), series));
        let all: Vec<_> = self.samples.iter().flat_map(of_node).collect();
        let Some((_, (_, first))) = all.first() else { return Ok(()) };
        let (name, unit) = match name.rsplit_once('_') {
            Some((name, "seconds")) => (name, Some(Unit::Seconds)),
            Some((name, "bytes")) => (name, Some(Unit::Bytes)),
            _ => (name, None),
        };
        let mut family = self.encoder.encode_descriptor(name, help, unit.as_ref(), first.kind())?;
        for (node, (label, value)) in all {
            let labels: Vec<_> = [("node", node)].into_iter().chain(label).collect();
            value.encode(family.encode_family(&labels)?)?;
        }
        Ok(())
    }

    fn single(
        &mut self,
        name: &str,
        help: &str,
        of: impl Fn(&'a Sample) -> Value<'a>,
    ) -> fmt::Result {
        self.family(name, help, |sample| vec![(None, of(sample))])
    }

    fn counters(&mut self) -> fmt::Result {
        for (row, (name, _)) in MetricsSnapshot::default().rows().into_iter().enumerate() {
            let (name, value): (_, fn(u64) -> Value<'a>) = match name {
                // It has a histogram.
                "round_trip_us" => continue,
                "prefetch_count" => ("prefetches", Counter),
                "gossip_bytes_sent" => ("gossip_sent_bytes", Counter),
                "datagram_bytes_max" => ("datagram_max_bytes", Gauge),
                "handlers_unserved" | "health_score" | "isolated" | "quarantines" | "suspects"
                | "updates_queued" => (name, Gauge),
                _ => (name, Counter),
            };
            self.single(name, MetricsSnapshot::HELP[row], |it| value(it.counters.rows()[row].1))?;
        }
        Ok(())
    }

    fn of_nodes(&mut self) -> fmt::Result {
        self.single("members", "Current members of the mesh, including this node.", |it| {
            Gauge(it.members as u64)
        })?;
        self.single("slots", "Maximum number of jobs that this node runs concurrently.", |it| {
            Gauge(it.load.slots.into())
        })?;
        self.single(
            "slots_used",
            "Slots held by jobs that are running or about to start.",
            |it| Gauge(it.load.running.min(it.load.slots).into()),
        )?;
        self.single("deque_jobs", "Jobs waiting in this node's local run queue.", |it| {
            Gauge(it.load.queued.into())
        })?;
        self.single("claim_seconds", "Latency of requests to claim jobs from the store.", |it| {
            Times(&it.activity.jobs.claims)
        })?;
        self.single(
            "steal_seconds",
            "Time from sending a steal request to owning the stolen jobs.",
            |it| Times(&it.activity.jobs.steals),
        )?;
        self.single(
            "steal_load_age_seconds",
            "Age of the load report that was used to choose a node to steal from.",
            |it| Times(&it.activity.jobs.load_ages),
        )?;
        self.single(
            "probe_round_trip_seconds",
            "Round-trip time of failure detector pings.",
            |it| Times(&it.activity.gossip.round_trips),
        )
    }

    fn of_tenants(&mut self) -> fmt::Result {
        let mut family = |name, help, value: fn(&'a Flow) -> Value<'a>| {
            self.family(name, help, |it| rows("tenant", &it.activity.jobs.tenants, value))
        };
        family("tenant_enqueued", "Jobs enqueued on this node.", |it| Counter(it.enqueued))?;
        family(
            "tenant_shed",
            "Jobs rejected because the tenant's queued jobs had waited too long.",
            |it| Counter(it.shed),
        )?;
        family("tenant_stolen", "Jobs stolen from other nodes.", |it| Counter(it.stolen))?;
        family("tenant_succeeded", "Attempts that succeeded.", |it| Counter(it.succeeded))?;
        family("tenant_failed", "Attempts that failed.", |it| Counter(it.failed))?;
        family(
            "tenant_wait_seconds",
            "Time from a job becoming due to the start of its attempt.",
            |it| Times(&it.waits),
        )?;
        family(
            "tenant_run_seconds",
            "Total time that the tenant's finished attempts held slots.",
            |it| Spent(it.ran),
        )?;
        self.family(
            "tenant_busy_seconds",
            "Total time that the tenant's handlers occupied a thread.",
            busy,
        )
    }

    fn of_handlers(&mut self) -> fmt::Result {
        let mut family = |name, help, value: fn(&'a Runs) -> Value<'a>| {
            self.family(name, help, |it| rows("handler", &it.activity.jobs.handlers, value))
        };
        family("handler_run_seconds", "Duration of attempts.", |it| Times(&it.times))?;
        family("handler_failed", "Attempts that failed.", |it| Counter(it.failed))
    }
}
