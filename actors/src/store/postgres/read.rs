//! The trait of requests that consist of one read-only query.

use std::time::Duration;

use actix_rt::time::Instant;
use meshwork_protocol::store::{Request, StoreResult};
use tokio_postgres::Row;

use super::connection::PgConnection;
use super::query::Query;
use super::rows::RowError;
use super::session::{AccessMode, PgSession, RetryState};
use super::task::Task;

/// A request that is one query. It also works on a standby.
pub(super) trait Read: Request {
    fn query(&self) -> Query<'_>;

    fn response(&self, rows: &[Row]) -> Result<Self::Response, RowError>;
}

impl<R: Read> Task for R {
    async fn run(&self, session: &mut PgSession, deadline: Instant) -> StoreResult<R::Response> {
        let rows = read(session, deadline, &self.query()).await?;
        let unreadable = |error| format!("a row cannot be read: {error}");
        self.response(&rows).map_err(|error| session.database.failed(unreadable(error)))
    }
}

async fn read(
    session: &mut PgSession,
    deadline: Instant,
    query: &Query<'_>,
) -> StoreResult<Vec<Row>> {
    let read = async |conn: &PgConnection, _| conn.read(query, server_limit(deadline)).await;
    session.run(&mut RetryState::new(AccessMode::Read, deadline), read).await
}

/// Returns the server-side timeout for `deadline`. The server times out before the client does, so
/// that the connection stays usable.
pub(super) fn server_limit(deadline: Instant) -> Duration {
    deadline.saturating_duration_since(Instant::now()) * 9 / 10
}
