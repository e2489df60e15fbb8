//! The methods of [`Mesh`] that wait until no job is due, by driving an [`IdleWatch`].

use std::time::Duration;

use meshwork_protocol::dispatch::idle::{IdleReading, IdleWatch, READING_PAUSE};
use meshwork_protocol::id::Owner;
use meshwork_protocol::sort::CollectOrdered;
use meshwork_protocol::store::{ClaimsOf, Leases, NextDue, StoreError};

use crate::node::handle::mesh::Mesh;

impl Mesh {
    /// Waits until this node has no running job and no job is due for it. Also returns if the node
    /// stops.
    ///
    /// Use this in a worker that cron or CI starts. The method also waits for follow-up jobs that
    /// running jobs enqueue. Jobs that are due later stay in the store, including retries and
    /// sleeping flows; see [`idle_for`](Self::idle_for). A job also stays in the store if its queue
    /// is paused or this node lacks its handler.
    ///
    /// The method also waits until every other node has renewed or lost its lease, so that this
    /// node recovers the jobs of a crashed worker, and until the node has deleted the jobs that were
    /// past their retention period when it started. The wait continues through an outage of the store.
    ///
    /// The node keeps running afterwards. This method is cancel safe.
    ///
    /// # Examples
    ///
    /// ```
    /// # async fn run(mesh: meshwork::Mesh) -> std::io::Result<()> {
    /// mesh.idle().await;
    /// mesh.shutdown(mesh.drain_limit()).await.into_result()?;
    /// # Ok(()) }
    /// ```
    #[doc(alias = "burst")]
    pub async fn idle(&self) {
        self.idle_for(Duration::ZERO).await;
    }

    /// Waits like [`idle`](Self::idle), and also waits for jobs that become due within `horizon`.
    ///
    /// This covers retries, sleeping flows, timers and jobs that wait for a mesh-wide rate limit, but
    /// not the future ticks of schedules. It never returns while a timer repeats within `horizon`.
    pub async fn idle_for(&self, horizon: Duration) {
        let idle = async {
            #[cfg(feature = "periodic")]
            self.enqueue_due_ticks().await;
            drop(self.pruner().clone().wait_for(|it| !it.is_in_first_round()).await);
            let mut watch = IdleWatch::new(horizon);
            // Retry silently after a store error, because the lease keeper already reports such
            // errors.
            while self.load().running > 0
                || !self.read_work().await.is_ok_and(|reading| watch.observe(&reading))
            {
                actix_rt::time::sleep(READING_PAUSE).await;
            }
        };
        tokio::select! {
            () = idle => {}
            _ = self.stopped() => {}
        }
    }

    /// Reads the remaining work in the order in which a job moves between owners: other nodes'
    /// leases, then the jobs waiting in the store, then this node's claims.
    async fn read_work(&self) -> Result<IdleReading, StoreError> {
        let (store, me) = (self.store(), self.id());
        let leases = store.call(Leases).await?;
        let upcoming = store.call(NextDue { node: me.clone(), is_thorough: true }).await?;
        let owner = Owner { node: me.clone(), generation: self.generation() };
        let held = store.call(ClaimsOf { owner }).await?;
        let counters = self.metrics();
        let others = leases.into_iter().filter(|row| !row.reaped && row.owner.node != *me);
        Ok(IdleReading {
            leases: others.map(|row| (row.owner, row.renewals)).collect_ordered(),
            upcoming,
            has_claims: !held.unstarted.is_empty() || !held.running.is_empty(),
            activity: counters.jobs_started + counters.jobs_succeeded + counters.jobs_failed,
        })
    }
}
