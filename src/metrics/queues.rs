//! The metrics that come from the mesh overview: queues, problems that need attention, and the
//! store's health.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use meshwork_protocol::overview::census::{LABELS_MAX, OTHER_LABEL};
use meshwork_protocol::overview::{AttentionKind, Overview, QueueOverview, Workload};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, MetricEncoder};
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::Unit;

use crate::monitoring::overview::Overviews;

/// Exports the figures of the whole mesh once, and the store's health for each node.
#[derive(Debug)]
pub(super) struct QueueMetrics(pub(super) Vec<Overviews>);

impl Collector for QueueMetrics {
    fn encode(&self, encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let latest: Vec<_> = self.0.iter().filter_map(Overviews::latest).collect();
        let mut gauges = Gauges(encoder);
        gauges.of_nodes(&latest)?;
        // Prefer a node whose store is healthy, because a stopped node keeps a stale overview.
        match latest.iter().find(|(it, _)| it.store.ok).or(latest.first()) {
            Some((overview, age)) => gauges.of_mesh(overview, *age),
            None => Ok(()),
        }
    }
}

type Labels<'a> = Vec<(&'static str, &'a str)>;

/// The queues that share one value of the `queue` label.
struct QueueGroup<'a> {
    label: &'a str,
    jobs: [u64; Workload::STATUSES.len()],
    rows: Vec<&'a QueueOverview>,
}

fn groups(overview: &Overview) -> Vec<QueueGroup<'_>> {
    let jobs = |of: &Workload| Workload::STATUSES.map(|status| of.of(status).unwrap_or(0));
    let mut other =
        QueueGroup { label: OTHER_LABEL, jobs: jobs(&overview.totals), rows: Vec::new() };
    let mut groups = Vec::new();
    for row in &overview.queues {
        if overview.labels.contains(&row.queue) {
            let group =
                QueueGroup { label: row.queue.as_str(), jobs: jobs(&row.jobs), rows: vec![row] };
            for (rest, own) in other.jobs.iter_mut().zip(group.jobs) {
                *rest = rest.saturating_sub(own);
            }
            groups.push(group);
        } else if overview.labels.len() >= LABELS_MAX || row.queue.as_str() == OTHER_LABEL {
            other.rows.push(row);
        }
        // A queue that matches neither branch is newer than the last census. It is left out until
        // the next census gives it a label.
    }
    groups.extend((!other.rows.is_empty()).then_some(other));
    groups
}

fn seconds(ms: u64) -> f64 {
    ms as f64 / 1e3
}

struct Gauges<'e>(DescriptorEncoder<'e>);

impl Gauges<'_> {
    /// Encodes one metric, unless it has no series. The unit is taken from the name's suffix.
    fn family<'a>(
        &mut self,
        name: &str,
        help: &str,
        series: impl IntoIterator<Item = (Labels<'a>, f64)>,
    ) -> fmt::Result {
        let mut series = series.into_iter().peekable();
        if series.peek().is_none() {
            return Ok(());
        }
        let (name, unit) = match name.rsplit_once('_') {
            Some((name, "seconds")) => (name, Some(Unit::Seconds)),
            Some((name, "bytes")) => (name, Some(Unit::Bytes)),
            _ => (name, None),
        };
        let mut family = self.0.encode_descriptor(name, help, unit.as_ref(), MetricType::Gauge)?;
        for (labels, value) in series {
            let encode = |encoder: &mut MetricEncoder<'_>| match value.fract() {
                0.0 => encoder.encode_gauge(&(value as u64)),
                _ => encoder.encode_gauge(&value),
            };
            if labels.is_empty() {
                encode(&mut family)?;
            } else {
                encode(&mut family.encode_family(&labels)?)?;
            }
        }
        Ok(())
    }

    fn single(&mut self, name: &str, help: &str, value: Option<f64>) -> fmt::Result {
        self.family(name, help, value.map(|value| (Vec::new(), value)))
    }

    fn of_nodes(&mut self, latest: &[(Arc<Overview>, Duration)]) -> fmt::Result {
        let mut family = |name, help, value: fn(&Overview) -> Option<f64>| {
            let series = latest.iter().filter_map(|(it, _)| {
                Some((vec![("node", it.served_by.as_ref()?.as_str())], value(it)?))
            });
            self.family(name, help, series)
        };
        family("store_up", "Whether this node's latest requests to the store succeeded.", |it| {
            Some(f64::from(it.store.ok))
        })?;
        family("store_round_trip_seconds", "Duration of this node's latest small read.", |it| {
            Some(it.store.round_trip_ms? / 1e3)
        })
    }

    fn of_mesh(&mut self, overview: &Overview, age: Duration) -> fmt::Result {
        let items = AttentionKind::ALL.into_iter().map(|kind| {
            let items = overview.attention.iter().filter(|item| item.kind == kind).count();
            (vec![("kind", kind.name())], items as f64)
        });
        self.family("attention", "Items that need an operator's attention.", items)?;
        // Export no counts before the first census, because an autoscaler would read zeros as no
        // work.
        let Some(counted_ms) = overview.counted_ms else { return Ok(()) };

        let groups = groups(overview);
        let jobs = groups.iter().flat_map(|group| {
            Workload::STATUSES.into_iter().zip(group.jobs).map(|(status, jobs)| {
                (vec![("queue", group.label), ("state", status.name())], jobs as f64)
            })
        });
        self.family("queue_jobs", "Jobs in the queue, over the whole mesh.", jobs)?;
        let mut highest = |name, help, value: fn(&QueueOverview) -> f64| {
            let series = groups.iter().map(|group| {
                let values = group.rows.iter().map(|row| value(row));
                (vec![("queue", group.label)], values.fold(0.0, f64::max))
            });
            self.family(name, help, series)
        };
        highest("queue_oldest_due_seconds", "How long the oldest due job has been due.", |row| {
            seconds(row.oldest_due_age_ms.unwrap_or(0))
        })?;
        highest("queue_estimated", "Whether any of the queue's numbers is an estimate.", |row| {
            f64::from(!row.jobs.estimated.is_empty())
        })?;
        let paused = groups.iter().map(|group| {
            let is_paused = group.rows.iter().all(|row| row.paused_ms.is_some());
            (vec![("queue", group.label)], f64::from(is_paused))
        });
        self.family("queue_paused", "Whether the queue is paused.", paused)?;

        let halted = Some(overview.totals.halted as f64);
        self.single("halted_flows", "Flows that wait for an operator to resume them.", halted)?;
        let unreadable = Some(overview.unreadable_actors as f64);
        self.single(
            "unreadable_actors",
            "Actors whose state no node can read, at least.",
            unreadable,
        )?;
        let age = seconds(overview.now_ms.saturating_sub(counted_ms)) + age.as_secs_f64();
        self.single("queue_counts_age_seconds", "Time since the jobs were counted.", Some(age))?;
        let size = overview.store.size_bytes.map(|bytes| bytes as f64);
        self.single("store_size_bytes", "Size of the store's file or tables.", size)?;
        let snapshot = overview.store.oldest_snapshot_ms.map(seconds);
        self.single("store_oldest_snapshot_seconds", "Age of the oldest open snapshot.", snapshot)
    }
}
