//! The method of [`Mesh`] that enqueues a job in the caller's PostgreSQL transaction.

use meshwork_actors::request::enqueue::{EnqueueError, Job, Ticket};
use meshwork_actors::request::into_enqueue::IntoEnqueue;

use super::mesh::Mesh;
use crate::jobs::effects::may_send;

impl Mesh {
    /// Enqueues a job inside the caller's PostgreSQL transaction, so that the job exists only if
    /// the transaction commits.
    ///
    /// The transaction must be on the database that the node uses as its store. The commit notifies
    /// the nodes, and any of them may run the job. Until the transaction ends, other callers that
    /// enqueue a job with the same id or [unique key](crate::Enqueue::unique) have to wait.
    ///
    /// `client` is a [`tokio_postgres`] transaction or client, such as the connection of a
    /// [`PgTransaction`](crate::PgTransaction). Other libraries and languages get the same
    /// behaviour with `SELECT meshwork.enqueue(..)`.
    ///
    /// # Errors
    ///
    /// Returns [`EnqueueError`] if the job is rejected or the statement fails. After a store error,
    /// PostgreSQL only allows the transaction to be rolled back.
    ///
    /// # Examples
    ///
    /// ```
    /// # use meshwork::prelude::*;
    /// # #[derive(serde::Serialize, serde::Deserialize)] struct Resize(u64);
    /// # impl Job for Resize { const NAME: &'static str = "resize"; type Output = u64; }
    /// # async fn example(mesh: Mesh, mut db: tokio_postgres::Client)
    /// # -> Result<(), Box<dyn std::error::Error>> {
    /// let tx = db.transaction().await?;
    /// tx.execute("INSERT INTO images (id) VALUES (7)", &[]).await?;
    /// mesh.enqueue_in(&tx, Resize(7)).await?;
    /// tx.commit().await?;
    /// # Ok(()) }
    /// ```
    pub async fn enqueue_in<J: Job>(
        &self,
        client: &impl tokio_postgres::GenericClient,
        job: impl IntoEnqueue<J>,
    ) -> Result<Ticket<J>, EnqueueError> {
        may_send()?;
        self.0.backend.enqueuer.enqueue_in(client, self.adopt(job)).await
    }
}
