//! The liveness and readiness checks that an orchestrator or a load balancer polls.

use std::time::Duration;

use actix_rt::ArbiterHandle;
use actix_rt::time::timeout;
use meshwork_actors::runtime::clock::Clock;
use meshwork_actors::runtime::identity::Identity;
use meshwork_actors::runtime::overseer::JoinStatus;
use meshwork_actors::runtime::task::join_few;
use meshwork_actors::store::messages::StoreHandle;
use meshwork_protocol::store::LeaseOf;
use meshwork_protocol::store::nodes::reports::CheckWrites;
use tokio::sync::oneshot;

use crate::monitoring::{HealthCheck, HealthReport};
use crate::node::lifecycle::shutdown::Shutdown;

/// The timeout for an arbiter or the store to respond.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// Probes the arbiters: `control`, `work`, then those that run handlers.
pub(super) async fn liveness(
    arbiters: &[(String, ArbiterHandle)],
    shutdown: &Shutdown,
) -> HealthReport {
    let answers = join_few(&mut arbiters.iter().map(|(_, arbiter)| answers(arbiter)));
    let answers = answers.await;
    let silent = arbiters.iter().zip(&answers).filter(|(_, answers)| !**answers);
    let silent: Vec<&str> = silent.map(|((name, _), _)| name.as_str()).collect();
    let (ok, reason) = if shutdown.has_stopped() {
        (false, "the node has stopped".into())
    } else if silent.is_empty() {
        (true, format!("all {} threads respond", arbiters.len()))
    } else {
        let ok = matches!(&answers[..], [true, true, tenants @ ..] if tenants.contains(&true));
        (
            ok,
            format!(
                "these threads did not respond within {RESPONSE_TIMEOUT:?} and may be blocked: {}",
                silent.join(", ")
            ),
        )
    };
    HealthReport::from_iter([HealthCheck { name: "arbiters", ok, reason }])
}

/// Returns the explanation for the `mesh` readiness check. That check always passes, because a node
/// can work without peers.
pub(super) fn membership(
    is_isolated: bool,
    has_unlinked: bool,
    seeding: &JoinStatus,
    seeds: usize,
) -> &'static str {
    if is_isolated {
        "no other node responds, but this node can still fetch and run jobs from the store"
    } else if has_unlinked {
        "the node shares only the store with some other nodes"
    } else if seeding.joining.joined {
        "joined the mesh"
    } else if seeds == 0 || seeding.is_own_seed {
        "the node knows no other node, and was given no seed other than itself"
    } else {
        "no seed has answered yet, so the node works through the store; see the log for the reason"
    }
}

/// Probes the store and the `work` arbiter, and builds the readiness report. `mesh` is the text
/// that [`membership`] returned.
pub(super) async fn readiness(
    mesh: &'static str,
    store: &StoreHandle,
    identity: &Identity,
    work: &ArbiterHandle,
    shutdown: &Shutdown,
) -> HealthReport {
    let lease = store.call(LeaseOf { node: identity.node.clone() });
    let lease = async { tokio::try_join!(lease, store.call(CheckWrites)) };
    let (lease, works) = tokio::join!(timeout(RESPONSE_TIMEOUT, lease), answers(work));
    let running = match (shutdown.has_stopped(), shutdown.is_announced()) {
        (true, _) => (false, "the node has stopped"),
        (false, true) => (false, "the node is draining"),
        (false, false) if !works => (false, "the thread that accepts jobs is not responding"),
        (false, false) => (true, "the node accepts jobs"),
    };
    let store = match lease {
        Ok(Ok(_)) if identity.lease_holds(identity.generation(), Clock.now()) => {
            (true, "the store responds and the lease is valid")
        }
        Ok(Ok(_)) => (false, "the store responds, but the node has no valid lease"),
        Ok(Err(_)) => (false, "the store request failed; see the log for the reason"),
        Err(_) => (false, "the store is not responding"),
    };
    let checks = [("mesh", (true, mesh)), ("store", store), ("running", running)].into_iter();
    checks.map(|(name, (ok, reason))| HealthCheck { name, ok, reason: reason.into() }).collect()
}

async fn answers(arbiter: &ArbiterHandle) -> bool {
    let (answer, answered) = oneshot::channel();
    arbiter.spawn_fn(move || answer.send(()).unwrap_or_default());
    matches!(timeout(RESPONSE_TIMEOUT, answered).await, Ok(Ok(())))
}
