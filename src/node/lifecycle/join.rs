//! The last step of startup: waits for a seed to respond.

use std::time::Duration;

use meshwork_actors::runtime::overseer::{JoinStatus, StopReason};
use meshwork_protocol::id::NodeId;
use tokio::sync::watch;

use crate::node::lifecycle::error::StartError;
use crate::node::lifecycle::shutdown::Shutdown;

/// How long startup waits for a seed to respond. An unavailable seed is not fatal, and is retried
/// in the background.
const JOIN_LIMIT: Duration = Duration::from_secs(3);

/// Waits until a seed has responded, all `seeds` are known to be down, or [`JOIN_LIMIT`] has passed.
///
/// Fails if the node stops in the meantime, or if every seed refuses the node. In both cases, the
/// node has stopped before the error is returned.
pub(crate) async fn wait(
    id: &NodeId,
    seeds: usize,
    mut seeding: watch::Receiver<JoinStatus>,
    mut faults: watch::Receiver<Option<StopReason>>,
    shutdown: &Shutdown,
) -> Result<(), StartError> {
    let decided = |it: &JoinStatus| it.joining.joined || it.joining.unreachable.len() >= seeds;
    tokio::select! {
        biased;
        _ = faults.wait_for(Option::is_some) => {}
        _ = actix_rt::time::timeout(JOIN_LIMIT, seeding.wait_for(decided)) => {}
    }
    let fault = faults.borrow().clone();
    if let Some(fault) = fault {
        shutdown.wait().await;
        return Err(match fault {
            StopReason::IdInUse { holder } => StartError::IdInUse { id: id.clone(), holder },
            reason => StartError::Stopped(reason),
        });
    }
    let joining = seeding.borrow().joining.clone();
    let refused = joining.refused.len();
    match joining.refused.into_iter().next() {
        // Fail only if all seeds refused. One wrong seed is harmless while another may still
        // respond.
        Some((seed, reason)) if !joining.joined && refused == seeds => {
            shutdown.run(Duration::ZERO).await;
            Err(StartError::SeedRefused { seed, reason })
        }
        _ => Ok(()),
    }
}
