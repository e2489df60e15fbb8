//! The trait of requests that consist of one read-only query.

use std::time::Duration;

use actix_rt::time::Instant;
use futures_util::future::LocalBoxFuture;
use meshwork_protocol::store::{Request, StoreError, StoreResult};
use tokio_postgres::Row;

use super::connection::PgConnection;
use super::query::{Planning, Query};
use super::request_queue::PendingRequest;
use super::rows::RowError;
use super::session::{AccessMode, PgSession, RetryState};
use super::task::Task;

/// A request that is one query. It also works on a standby.
pub(super) trait Read: Request {
    const PLANNING: Planning = Planning::EachTime;

    fn query(&self) -> Query<'_>;

    fn response(&self, rows: &[Row]) -> Result<Self::Response, RowError>;
}

impl<R: Read> Task for R {
    async fn run(&self, session: &mut PgSession, deadline: Instant) -> StoreResult<R::Response> {
        let rows = read(session, deadline, &self.query(), R::PLANNING).await?;
        self.response(&rows).map_err(|error| unreadable(session, &error))
    }

    fn serve(asked: Box<PendingRequest<Self>>, session: &mut PgSession) -> LocalBoxFuture<'_, ()> {
        serve(asked.deadline, R::PLANNING, asked, session)
    }
}

/// A [`Read`] of any type, with its caller. Erasing the type lets all reads use the same future
/// type, which is compiled once.
trait AnyRead {
    fn query(&self) -> Query<'_>;

    fn reply(self: Box<Self>, rows: Result<&[Row], &StoreError>, session: &PgSession);
}

impl<R: Read> AnyRead for PendingRequest<R> {
    fn query(&self) -> Query<'_> {
        self.request.query()
    }

    fn reply(self: Box<Self>, rows: Result<&[Row], &StoreError>, session: &PgSession) {
        let answer = match rows {
            Ok(rows) => self.request.response(rows).map_err(|error| unreadable(session, &error)),
            Err(error) => Err(error.clone()),
        };
        self.answer(answer);
    }
}

#[inline(never)]
fn serve(
    deadline: Instant,
    planning: Planning,
    asked: Box<dyn AnyRead>,
    session: &mut PgSession,
) -> LocalBoxFuture<'_, ()> {
    Box::pin(async move {
        let rows = read(session, deadline, &asked.query(), planning).await;
        asked.reply(rows.as_deref(), session);
    })
}

fn unreadable(session: &PgSession, error: &RowError) -> StoreError {
    session.database.failed(format!("a row cannot be read: {error}"))
}

async fn read(
    session: &mut PgSession,
    deadline: Instant,
    query: &Query<'_>,
    planning: Planning,
) -> StoreResult<Vec<Row>> {
    let read =
        async |conn: &PgConnection, _| conn.read(query, planning, server_limit(deadline)).await;
    session.run(&mut RetryState::new(AccessMode::Read, deadline), read).await
}

/// Returns the server-side timeout for `deadline`. The server times out before the client does, so
/// that the connection stays usable.
pub(super) fn server_limit(deadline: Instant) -> Duration {
    deadline.saturating_duration_since(Instant::now()) * 9 / 10
}
