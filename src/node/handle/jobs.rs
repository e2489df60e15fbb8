//! The methods of [`Mesh`] that report on the jobs of this node.

use futures_util::Stream;
use meshwork_actors::jobs::messages::{JobDelivery, ReadQuarantined, ReadUnserved, SubscribeJobs};
use meshwork_protocol::store::{StoreError, UnservedHandler};
use meshwork_protocol::wire::survey::JobScope;

use super::mesh::Mesh;

impl Mesh {
    /// Lists the handlers that have waiting jobs but no live node to run them, sorted by name.
    ///
    /// These jobs, including scheduled ones, stay in the store until a node with the handler joins.
    ///
    /// # Errors
    ///
    /// Returns [`StoreError`] if the store request fails.
    #[doc(alias = "missing_handlers")]
    pub async fn unserved(&self) -> Result<Vec<UnservedHandler>, StoreError> {
        let asked = self.0.wired.deque.send(ReadUnserved).await;
        asked.unwrap_or(Err(StoreError::Stopped))
    }

    /// Returns the kinds of jobs for which this node is quarantined. The node leaves those jobs to
    /// its peers, because the jobs fail on this node but succeed on the peers.
    ///
    /// The node occasionally runs one such job as a test, and ends the quarantine by itself once
    /// these jobs succeed. The list is empty after the node has stopped.
    #[doc(alias = "circuit_breaker", alias = "outlier")]
    pub async fn quarantined(&self) -> Vec<JobScope> {
        self.0.wired.deque.send(ReadQuarantined).await.unwrap_or_default()
    }

    /// Returns a stream of this node's job events, which begins with a snapshot of the node's
    /// counters.
    ///
    /// Events arrive in order. A reader that falls `capacity` items behind misses events. It then
    /// receives the number of missed events, followed by a new snapshot. The stream ends when the
    /// node stops.
    pub fn job_events(
        &self,
        capacity: usize,
    ) -> impl Stream<Item = JobDelivery> + Send + Unpin + use<> {
        let (subscribe, mut receiver) = SubscribeJobs::channel(capacity);
        self.0.wired.subscribe_jobs.do_send(subscribe);
        futures_util::stream::poll_fn(move |cx| receiver.poll_recv(cx))
    }
}
