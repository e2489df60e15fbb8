//! Traits and helpers for the requests that are not sent as part of an exchange.

use actix_rt::time::Instant;
use futures_util::future::LocalBoxFuture;
use meshwork_protocol::id::JobId;
use meshwork_protocol::store::bounds::SETTLE_MAX;
use meshwork_protocol::store::{Request, StoreError, StoreResult};
use tokio_postgres::Row;

use super::connection::{PgConnection, PgError};
use super::maintenance::followed;
use super::query::{Query, query};
use super::request_queue::PendingRequest;
use super::rows::uuid;
use super::session::{AccessMode, PgSession};

/// A request that is executed on its own, not batched with other requests.
pub(super) trait Task: Request + Sized {
    async fn run(&self, session: &mut PgSession, deadline: Instant) -> StoreResult<Self::Response>;

    /// Executes and answers the request.
    fn serve(asked: Box<PendingRequest<Self>>, session: &mut PgSession) -> LocalBoxFuture<'_, ()> {
        Box::pin(async move {
            let answer = asked.request.run(session, asked.deadline).await;
            asked.answer(answer);
        })
    }
}

/// A [`Task`] of any type, with its caller.
pub(super) trait AnyTask: Send {
    fn serve(self: Box<Self>, session: &mut PgSession) -> LocalBoxFuture<'_, ()>;

    fn fail(self: Box<Self>, error: StoreError);

    fn deadline(&self) -> Instant;
}

impl<T: Task> AnyTask for PendingRequest<T> {
    fn serve(self: Box<Self>, session: &mut PgSession) -> LocalBoxFuture<'_, ()> {
        T::serve(self, session)
    }

    fn fail(self: Box<Self>, error: StoreError) {
        self.answer(Err(error));
    }

    fn deadline(&self) -> Instant {
        self.deadline
    }
}

/// Runs a statement that finishes `jobs`, settles them, and commits.
pub(crate) async fn change(
    conn: &PgConnection,
    sql: &'static str,
    jobs: &[JobId],
) -> Result<Vec<Row>, PgError> {
    let [rows] = conn.run([query!(sql, jobs.iter().map(uuid).collect::<Vec<_>>())]).await?;
    let followed = followed(&rows)?;
    if !followed.is_empty() {
        let settle = query!("SELECT 1 FROM meshwork.settle($1, $2)", followed, SETTLE_MAX as i32);
        conn.commit(&[settle]).await?;
    }
    Ok(rows)
}

/// Commits `queries` in one round trip, and returns the row count of the last query.
pub(super) async fn count(
    session: &mut PgSession,
    deadline: Instant,
    queries: &[Query<'_>],
) -> StoreResult<usize> {
    let commit =
        async |conn: &PgConnection| Ok(conn.commit(queries).await?.last().map_or(0, Vec::len));
    session.transact(AccessMode::Idempotent, deadline, commit).await
}
