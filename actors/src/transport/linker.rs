//! Shares a node's [`LinkGroup`] among its sockets, and looks up peers in the store to decide
//! whether they may join the group.

use std::fmt;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use actix_rt::time::timeout;
use meshwork_protocol::bounds::RESPONSE_TIMEOUT;
use meshwork_protocol::member::process::ProcessToken;
use meshwork_protocol::store::{LeaseOf, LeaseRow};
use meshwork_protocol::transport::link_group::LinkGroup;
use meshwork_protocol::wire::datagram::Sender;
use meshwork_protocol::wire::stream::{Credentials, PeerCheck, StreamError};
use tokio::sync::Semaphore;

use crate::runtime::clock::Clock;
use crate::runtime::throttle::Throttle;
use crate::store::messages::StoreRecipient;

/// The timeout for looking up a peer. The peer must get the result within [`RESPONSE_TIMEOUT`].
const LOOKUP_TIMEOUT: Duration = RESPONSE_TIMEOUT.saturating_sub(Duration::from_millis(500));

/// The maximum number of concurrent lookups, so that a flood of peers cannot delay lease renewals.
const LOOKUPS_MAX: usize = 4;

/// The minimum interval between warnings about a copy of the database.
const WARN_EVERY: Duration = Duration::from_secs(30);

/// Checks that peers use this node's database.
pub struct Linker {
    group: Mutex<LinkGroup>,
    lease_of: StoreRecipient<LeaseOf>,
    lookups: Semaphore,
    warnings: Mutex<Throttle>,
}

impl fmt::Debug for Linker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Linker").field("group", &self.group).finish_non_exhaustive()
    }
}

impl Linker {
    /// Creates the linker of the node that has registered with `token`.
    pub fn new(token: ProcessToken, lease_of: StoreRecipient<LeaseOf>) -> Self {
        Self {
            group: Mutex::new(LinkGroup::new(token)),
            lease_of,
            lookups: Semaphore::new(LOOKUPS_MAX),
            warnings: Mutex::new(Throttle::new(WARN_EVERY)),
        }
    }

    pub(crate) fn group(&self) -> MutexGuard<'_, LinkGroup> {
        self.group.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Checks a peer whose group differs from this node's.
    pub(super) async fn check(&self, peer: &Sender, theirs: Credentials) -> PeerCheck {
        if self.group().accepts(theirs.group) {
            return PeerCheck::Linked;
        }
        let lease = self.look_up(peer).await;
        lease.map_or(PeerCheck::Unavailable, |lease| LinkGroup::check(theirs, lease.as_ref()))
    }

    /// Logs that `peer` was refused, if the reason is that the two nodes use different copies of
    /// the database.
    pub(super) fn report(&self, peer: &Sender, refusal: &StreamError) {
        if *refusal == StreamError::DatabaseCopy
            && let Ok(warnings) = self.warnings.lock()
            && let Some(not_logged) = warnings.admit(Clock.coarse())
        {
            tracing::warn!(
                peer = %peer.node,
                not_logged,
                runbook = "docs/runbook/nodes.md#database-copy",
                "refused to link with a node that uses another copy of this node's database",
            );
        }
    }

    /// Reads the lease of `peer`. Returns `None` if the store does not answer in time.
    async fn look_up(&self, peer: &Sender) -> Option<Option<LeaseRow>> {
        let lookup = async {
            let _permit = self.lookups.acquire().await;
            self.lease_of.call(LeaseOf { node: peer.node.clone() }).await.ok()
        };
        timeout(LOOKUP_TIMEOUT, lookup).await.ok().flatten()
    }
}
