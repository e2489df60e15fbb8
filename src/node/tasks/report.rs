//! Publishes the node's report in the store, by driving a [`Reporter`].
//!
//! The report is sent separately from lease renewals, so it cannot make a renewal fail.

use std::time::Duration;

use meshwork_actors::admin::Admin;
use meshwork_actors::jobs::messages::{ReadExclusions, ReadQuarantined};
use meshwork_actors::runtime::clock::Clock;
use meshwork_actors::store::messages::StoreHandle;
use meshwork_protocol::report::{Observed, Reporter};
use meshwork_protocol::store::{StoreError, WriteReport};

use crate::wiring::node::ReportRecipients;

/// Publishes reports until the store has stopped.
pub(crate) async fn publish(
    lease_term: Duration,
    drain_limit: Duration,
    store: StoreHandle,
    recipients: ReportRecipients,
) {
    let ReportRecipients { write, quarantined, exclusions, identity, table, load, metrics } =
        recipients;
    let mut reporter =
        Reporter::new(env!("CARGO_PKG_VERSION"), lease_term, drain_limit, Clock.now());
    loop {
        let quarantined = match metrics.quarantines.value() {
            0 => Vec::new(),
            _ => quarantined.send(ReadQuarantined).await.unwrap_or_default(),
        };
        let exclusions = exclusions.send(ReadExclusions).await.unwrap_or_default();
        let owner = identity.owner();
        let generation = owner.generation;
        // Cap the count at the number of slots, because the load includes jobs that are marked as
        // started but still wait for a slot.
        let running = load.load().running.min(identity.slots);
        let attempts = std::mem::take(&mut *metrics.attempts());
        let known = identity.links();
        let unlinked: Vec<_> = known.unlinked().map(|(node, _)| node.clone()).collect();
        metrics.nodes_unlinked.set(unlinked.len() as u64);
        let members = table.load_full();
        let links = members
            .present()
            .filter(|it| it.id != owner.node && !known.is_unlinked(&it.id))
            .count() as u32;
        let is_error_erased = match reporter.error_tenant(&attempts) {
            Some(tenant) => Admin::new(&store, None).has_jobs_of(tenant).await == Ok(false),
            None => false,
        };
        let observed = Observed {
            generation,
            links,
            unlinked,
            attempts,
            running,
            quarantined,
            exclusions,
            is_error_erased,
        };
        if let Some(report) = reporter.observe(Clock.now(), observed) {
            match write.call(WriteReport { owner, report: report.to_json() }).await {
                Ok(()) => reporter.written(generation, report),
                Err(StoreError::Stopped | StoreError::Gone(_)) => return,
                Err(error) => {
                    tracing::debug!(%error, "failed to store this node's report; will retry");
                }
            }
        }
        actix_rt::time::sleep(reporter.pause()).await;
    }
}
