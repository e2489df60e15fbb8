//! Prometheus metrics for a node.
//!
//! [`register`] adds a node's metrics to a [`prometheus_client`] registry, next to your program's own
//! metrics. With the `web` feature, the `/metrics` endpoint serves the same node metrics.
//! [`register_web_tenants`] adds the tenants of a web server.
//!
//! A node's own series have a `node` label. The first 64 tenants and the first 64 handlers that a node sees get
//! their own label values, and later ones are aggregated under `other`. Values are computed only when
//! the registry is encoded.
//!
//! The series about queues describe the whole mesh and have no `node` label. They come from the
//! cached [overview](crate::Mesh::overview), so encoding never waits for the store. The first
//! scrape starts counting the jobs, so these series appear from the second scrape on.
//!
//! # Examples
//!
//! ```
//! use meshwork::metrics::prometheus_client::{encoding::text, registry::Registry};
//!
//! # #[actix::main] async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let mesh = meshwork::Mesh::builder("worker-1").store(meshwork::Store::memory()).start().await?;
//! let mut registry = Registry::default();
//! meshwork::metrics::register(&mut registry, [mesh]);
//!
//! let mut scraped = String::new();
//! text::encode(&mut scraped, &registry)?;
//! assert!(scraped.contains("meshwork_jobs_started_total{node=\"worker-1\"} 0"));
//! # Ok(()) }
//! ```

mod local;
mod queues;
mod scrape;
mod web_tenants;

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use meshwork_actors::runtime::metrics::MetricsSnapshot;
use meshwork_actors::runtime::tenant_metrics::TenantMetrics;
use meshwork_protocol::activity::{ByName, Flow, OTHER, Runs};
use meshwork_protocol::id::Tenant;
use meshwork_protocol::sort::CollectOrdered;
pub use prometheus_client;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::registry::Registry;

use self::local::LocalMetrics;
use self::queues::QueueMetrics;
use self::scrape::MetricValue::{Counter, Gauge, Spent, Times};
use self::scrape::{MetricValue, Scrape, Series};
pub use self::web_tenants::register_web_tenants;
use crate::monitoring::overview::Overviews;
use crate::monitoring::sample::Sample;
use crate::node::Mesh;

/// Adds the metrics of `nodes` to `registry`.
///
/// Call this only once per registry, passing all nodes. A second call would register the same metric
/// names twice. The nodes should belong to one mesh, because only one set of queues is exported.
pub fn register(registry: &mut Registry, nodes: impl IntoIterator<Item = Mesh>) {
    let nodes: Vec<Mesh> = nodes.into_iter().collect();
    let overviews = nodes.iter().map(|mesh| mesh.overviews().clone()).collect();
    register_samples(registry, nodes.clone(), overviews, move || {
        nodes.iter().map(Mesh::sample).collect()
    });
}

/// Registers the metrics of `samples`, and further ones for the `local` nodes, which run in this process.
pub(crate) fn register_samples(
    registry: &mut Registry,
    local: Vec<Mesh>,
    overviews: Vec<Overviews>,
    samples: impl Fn() -> Vec<Sample> + Send + Sync + 'static,
) {
    let collector = Box::new(Sampler { samples: Box::new(samples), local: local.clone() });
    let registry = registry.sub_registry_with_prefix("meshwork");
    registry.register_collector(collector);
    registry.register_collector(Box::new(LocalMetrics(local)));
    registry.register_collector(Box::new(QueueMetrics(overviews)));
}

struct Sampler {
    samples: Box<dyn Fn() -> Vec<Sample> + Send + Sync>,
    local: Vec<Mesh>,
}

impl Sampler {
    /// Adds empty rows for the node's handlers and the default tenant, because Prometheus misses the
    /// first increase of a series that does not begin at zero.
    fn with_zeros(&self, mut sample: Sample) -> Sample {
        let node = self.local.iter().filter(|mesh| *mesh.id() == sample.node);
        for handler in node.flat_map(|mesh| mesh.instruments().handlers.names()) {
            sample.activity.jobs.handlers.row(handler.as_str());
        }
        sample.activity.jobs.tenants.row(Tenant::default_tenant().as_str());
        sample
    }
}

impl fmt::Debug for Sampler {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Sampler")
    }
}

impl Collector for Sampler {
    fn encode(&self, encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let samples = (self.samples)().into_iter().map(|it| (it.node.clone(), self.with_zeros(it)));
        let samples: Vec<_> = samples.collect();
        let mut scrape = Scrape { encoder, samples: &samples };
        scrape.counters()?;
        scrape.of_nodes()?;
        scrape.of_tenants()?;
        scrape.of_handlers()
    }
}

fn rows<'a, V: Default>(
    label: &'static str,
    table: &'a ByName<V>,
    value: impl Fn(&'a V) -> MetricValue<'a>,
) -> Vec<Series<'a>> {
    table.iter().map(|(name, row)| (Some((label, name)), value(row))).collect()
}

/// Returns a total from the usage ledger for each tenant that has a label. The ledger keeps only
/// the busiest tenants, so a total may drop to 0, which monitoring systems treat as a counter
/// reset.
fn usage<'a>(
    sample: &'a Sample,
    total: fn(&TenantMetrics) -> u64,
    value: fn(u64) -> MetricValue<'a>,
) -> Vec<Series<'a>> {
    let mut totals: BTreeMap<_, _> =
        sample.activity.jobs.tenants.iter().map(|(name, _)| (name, 0)).collect_ordered();
    for row in &sample.counters.tenants {
        let label = row.tenant.as_ref().map(Tenant::as_str).filter(|it| totals.contains_key(it));
        *totals.entry(label.unwrap_or(OTHER)).or_default() += total(row);
    }
    totals.into_iter().map(|(name, total)| (Some(("tenant", name)), value(total))).collect()
}

impl<'a> Scrape<'a, '_, Sample> {
    fn counters(&mut self) -> fmt::Result {
        for (row, (name, _)) in MetricsSnapshot::default().rows().into_iter().enumerate() {
            let (name, value): (_, fn(u64) -> MetricValue<'a>) = match name {
                // The round trip is exported as a histogram instead.
                "round_trip_us" => continue,
                "prefetch_count" => ("prefetches", Counter),
                "gossip_bytes_sent" => ("gossip_sent_bytes", Counter),
                "datagram_bytes_max" => ("datagram_max_bytes", Gauge),
                "handlers_unserved" | "health_score" | "isolated" | "nodes_unlinked"
                | "quarantines" | "suspects" | "updates_queued" => (name, Gauge),
                _ => (name, Counter),
            };
            self.single(name, MetricsSnapshot::HELP[row], |it| value(it.counters.rows()[row].1))?;
        }
        Ok(())
    }

    fn of_nodes(&mut self) -> fmt::Result {
        self.single("members", "Current members in gossip, including this node.", |it| {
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
        let mut family = |name, help, value: fn(&'a Flow) -> MetricValue<'a>| {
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
        family(
            "tenant_store_wait_seconds",
            "Time from issuing a store operation to its answer.",
            |it| Times(&it.store_waits),
        )?;
        family(
            "tenant_store_pending_seconds",
            "Time in which at least one of the tenant's store operations was waiting.",
            |it| Spent(it.store_pending),
        )?;
        let spent = |us| Spent(Duration::from_micros(us));
        self.family(
            "tenant_busy_seconds",
            "Total time that the tenant's handlers occupied a thread.",
            |it| usage(it, |row| row.busy_us, spent),
        )?;
        self.family(
            "tenant_scheduling_delay_seconds",
            "Time from waking a handler to polling it.",
            |it| usage(it, |row| row.delay_us, spent),
        )?;
        self.family(
            "tenant_stall_seconds",
            "Time in polls of 100 ms or more, which delay all handlers on their thread.",
            |it| usage(it, |row| row.stall_us, spent),
        )?;
        self.family("tenant_polls", "Polls of handlers.", |it| usage(it, |row| row.polls, Counter))
    }

    fn of_handlers(&mut self) -> fmt::Result {
        let mut family = |name, help, value: fn(&'a Runs) -> MetricValue<'a>| {
            self.family(name, help, |it| rows("handler", &it.activity.jobs.handlers, value))
        };
        family("handler_run_seconds", "Duration of attempts.", |it| Times(&it.times))?;
        family("handler_failed", "Attempts that failed.", |it| Counter(it.failed))
    }
}
