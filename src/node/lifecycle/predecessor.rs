//! Waits until an earlier process's lease on this node's id has ended, by driving a [`Succession`].

use meshwork_actors::runtime::clock::Clock;
use meshwork_actors::runtime::process;
use meshwork_actors::store::messages::StoreHandle;
use meshwork_protocol::dispatch::lease::{LeaseConfig, Predecessor, Succession};
use meshwork_protocol::store::{LeaseOf, LeaseRow, Reap, Reaped, StoreError};

/// Returns whether the process that holds a lease has exited, or `None` if that is unknown.
pub(super) fn has_exited(lease: &LeaseRow) -> Option<bool> {
    lease.local_name().and_then(process::has_ended)
}

/// Waits until `lease` may be replaced, and returns the jobs that were released by reaping the
/// lease. Returns `None` if the lease's holder is alive. `config` applies if the holder's lease
/// term is unknown.
pub(super) async fn await_predecessor(
    store: &StoreHandle,
    lease: &LeaseRow,
    config: LeaseConfig,
) -> Result<Option<Reaped>, StoreError> {
    let LeaseRow { owner, renewals, .. } = lease;
    let config = config.of_holder(lease.term);
    tracing::warn!(
        holder = %owner,
        term = ?config.term(),
        runbook = "docs/runbook/nodes.md#id-has-a-lease",
        "another process holds a lease under this node's id; waiting to see whether it is renewed",
    );
    let succession = Succession::new(config, (owner.generation, *renewals), Clock.now());
    loop {
        let row = store.call(LeaseOf { node: owner.node.clone() }).await?;
        let row = row.filter(|row| !row.reaped && has_exited(row) != Some(true));
        match succession.judge(Clock.now(), row.map(|row| (row.owner.generation, row.renewals))) {
            Predecessor::Alive => return Ok(None),
            Predecessor::Gone => return Ok(Some(Reaped::default())),
            Predecessor::Undecided(pause) => actix_rt::time::sleep(pause).await,
            Predecessor::Expired => {
                let reap = Reap { owner: owner.clone(), renewals: *renewals, ended: false };
                if let Some(reaped) = store.call(reap).await? {
                    return Ok(Some(reaped));
                }
            }
        }
    }
}
