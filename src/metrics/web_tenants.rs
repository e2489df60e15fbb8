//! The metrics of the web middleware's tenants, which are read from a [`Ledger`].
//!
//! Labels go to the ledger's busiest tenants, whereas a node's metrics label the first tenants
//! seen. A server can have thousands of tenants, and one that floods it is rarely among the first.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use meshwork_actors::runtime::fair::TenantKey;
use meshwork_protocol::activity::OTHER;
use meshwork_protocol::fair::{Ledger, Usage};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::Registry;

use super::scrape::MetricValue::{Counter, Spent};
use super::scrape::{MetricValue, split_unit};

/// The thread time that a tenant must use before it gets its own label. Quiet tenants constantly
/// evict each other from a full ledger, and would otherwise each create a series.
///
/// The value equals the threshold of the delay alert, so a tenant counted under `other` cannot
/// trigger that alert by waiting for its own work.
const LABELLED_AFTER: Duration = Duration::from_millis(100);

/// Adds the usage of a web server's tenants to `registry`, as the metrics `meshwork_web_tenant_*`.
///
/// Pass the same `ledger` to `web::fair::Tenants::ledger` in every worker, or to
/// [`FairExecutor::with_ledger`](crate::fair::FairExecutor::with_ledger). No node is needed. Call
/// this only once per registry.
///
/// `label` returns the name of a tenant, which every reader of the metrics can see. Each of the
/// ledger's 64 tenants gets its label once it has used 100 ms of thread time. All other usage is
/// counted under `other`.
///
/// # Examples
///
/// ```
/// use std::sync::{Arc, Mutex};
///
/// use meshwork::fair::Ledger;
/// use meshwork::metrics::prometheus_client::registry::Registry;
///
/// let ledger: Arc<Mutex<Ledger<String>>> = Arc::default();
/// let mut registry = Registry::default();
/// meshwork::metrics::register_web_tenants(&mut registry, ledger.clone(), String::clone);
/// ```
pub fn register_web_tenants<K: TenantKey>(
    registry: &mut Registry,
    ledger: Arc<Mutex<Ledger<K>>>,
    label: impl Fn(&K) -> String + Send + Sync + 'static,
) {
    let read = Box::new(move || {
        // Copy the ledger, so that the workers do not wait for `label`.
        let ledger = ledger.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let mut rows = Rows::new();
        rows.insert(OTHER.into(), Totals::of(ledger.others(), Duration::ZERO));
        for (tenant, usage) in ledger.rows() {
            rows.entry(label(tenant)).or_default().add(Totals::of(usage, ledger.stalled(tenant)));
        }
        rows
    });
    let collector = Box::new(WebTenants { read, previous: Mutex::default() });
    registry.sub_registry_with_prefix("meshwork").register_collector(collector);
}

type Rows = BTreeMap<String, Totals>;

#[derive(Clone, Copy, Default)]
struct Totals {
    busy: Duration,
    delay: Duration,
    stalled: Duration,
    polls: u64,
}

impl Totals {
    fn of(usage: &Usage, stalled: Duration) -> Self {
        Self { busy: usage.busy, delay: usage.delay, stalled, polls: usage.polls }
    }

    fn add(&mut self, more: Self) {
        self.busy += more.busy;
        self.delay += more.delay;
        self.stalled += more.stalled;
        self.polls += more.polls;
    }

    fn minus(self, less: Self) -> Self {
        Self {
            busy: self.busy.saturating_sub(less.busy),
            delay: self.delay.saturating_sub(less.delay),
            stalled: self.stalled.saturating_sub(less.stalled),
            polls: self.polls.saturating_sub(less.polls),
        }
    }
}

/// The totals at the previous scrape. The counters of the `other` series grow by the increase since
/// then. If they were a sum over tenants, they would jump whenever a tenant moved into or out of
/// `other`.
#[derive(Default)]
struct PreviousScrape {
    rows: Rows,
    sum: Totals,
    other: Totals,
}

impl PreviousScrape {
    /// Takes the ledger's current rows, and returns the series to export.
    fn advance(&mut self, rows: Rows) -> Vec<(String, Totals)> {
        let (mut sum, mut labelled_increase) = (Totals::default(), Totals::default());
        let mut series = Vec::new();
        for (name, &row) in &rows {
            sum.add(row);
            if name != OTHER && row.busy >= LABELLED_AFTER {
                // A row starts from zero if its tenant was evicted and has returned.
                let before = self.rows.get(name).filter(|before| before.busy <= row.busy);
                labelled_increase.add(before.map_or(row, |before| row.minus(*before)));
                series.push((name.clone(), row));
            }
        }
        self.other.add(sum.minus(self.sum).minus(labelled_increase));
        (self.rows, self.sum) = (rows, sum);
        series.push((OTHER.into(), self.other));
        series
    }
}

struct WebTenants {
    read: Box<dyn Fn() -> Rows + Send + Sync>,
    previous: Mutex<PreviousScrape>,
}

impl fmt::Debug for WebTenants {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("WebTenants")
    }
}

impl Collector for WebTenants {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let mut previous = self.previous.lock().unwrap_or_else(PoisonError::into_inner);
        let series = previous.advance((self.read)());
        let mut family = |name: &str, help: &str, value: fn(Totals) -> MetricValue<'static>| {
            let (name, unit) = split_unit(name);
            let mut family =
                encoder.encode_descriptor(name, help, unit.as_ref(), MetricType::Counter)?;
            series.iter().try_for_each(|(tenant, totals)| {
                let labels = [("tenant", tenant.as_str())];
                value(*totals).encode(family.encode_family(&labels)?)
            })
        };
        family(
            "web_tenant_busy_seconds",
            "Total time that the tenant occupied a worker thread.",
            |it| Spent(it.busy),
        )?;
        family(
            "web_tenant_scheduling_delay_seconds",
            "Time from waking a request or connection to polling it.",
            |it| Spent(it.delay),
        )?;
        family(
            "web_tenant_stall_seconds",
            "Time in polls of 100 ms or more, which delay all requests on their worker.",
            |it| Spent(it.stalled),
        )?;
        family("web_tenant_polls", "Polls of requests and connections.", |it| Counter(it.polls))
    }
}
