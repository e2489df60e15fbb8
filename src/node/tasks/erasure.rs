//! Continues the erasures of tenants whose caller has gone. Only the node that prunes does this.

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use meshwork_actors::admin::Admin;
use meshwork_actors::store::messages::StoreHandle;
use meshwork_protocol::id::NodeId;
use meshwork_protocol::membership::hash_ring::HashRing;
use meshwork_protocol::store::erasure::Erased;
use meshwork_protocol::store::jobs::retention::{PRUNE_EVERY, PRUNE_KEY};
use meshwork_protocol::store::{StoreError, StoreResult};

/// The delay before the first check, and between the passes of an erasure.
const PAUSE: Duration = Duration::from_secs(1);

/// Continues erasures until the store has stopped.
pub(crate) async fn resume(me: NodeId, store: StoreHandle, ring: Arc<ArcSwap<HashRing>>) {
    let mut pause = PAUSE;
    loop {
        actix_rt::time::sleep(std::mem::replace(&mut pause, PRUNE_EVERY)).await;
        if ring.load().owner_of(PRUNE_KEY) != Some(&me) {
            continue;
        }
        match erase_each_once(Admin::new(&store, None)).await {
            Ok(true) => {}
            Ok(false) => pause = PAUSE,
            Err(StoreError::Stopped | StoreError::Gone(_)) => return,
            Err(error) => tracing::warn!(
                %error,
                runbook = "docs/runbook/stores.md#store-fails",
                "failed to continue the erasure of a tenant; will retry",
            ),
        }
    }
}

/// Runs one pass for each tenant, so that a blocked erasure delays no other. Returns whether all
/// have ended.
async fn erase_each_once(admin: Admin<'_>) -> StoreResult<bool> {
    let mut is_done = true;
    for tenant in admin.erasures().await?.keys() {
        is_done &= admin.erase_once(tenant, &mut Erased::default()).await?;
    }
    Ok(is_done)
}
