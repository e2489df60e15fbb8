//! The requests that do not travel in an exchange.

use actix_rt::time::Instant;
use futures_util::future::LocalBoxFuture;
use meshwork_protocol::store::{Request, StoreError, StoreResult};

use super::requests::PendingRequest;
use super::session::PgSession;

/// A request that is executed by itself.
pub(super) trait Task: Request + Sized {
    async fn run(&self, session: &mut PgSession, deadline: Instant) -> StoreResult<Self::Response>;

    /// Executes and answers the request.
    async fn serve(asked: PendingRequest<Self>, session: &mut PgSession) {
        let answer = asked.request.run(session, asked.deadline).await;
        asked.answer(answer);
    }
}

/// A [`Task`] of any type, with its caller.
pub(super) trait AnyTask: Send {
    fn serve(self: Box<Self>, session: &mut PgSession) -> LocalBoxFuture<'_, ()>;

    fn fail(self: Box<Self>, error: StoreError);
}

impl<T: Task> AnyTask for PendingRequest<T> {
    fn serve(self: Box<Self>, session: &mut PgSession) -> LocalBoxFuture<'_, ()> {
        Box::pin(T::serve(*self, session))
    }

    fn fail(self: Box<Self>, error: StoreError) {
        self.answer(Err(error));
    }
}
