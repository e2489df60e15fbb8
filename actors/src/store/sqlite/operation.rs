//! The interface through which each type of store request is executed on the database.

use actix::dev::OneshotSender;
pub(super) use meshwork_protocol::store::batch::Precedence;
use meshwork_protocol::store::{Request, StoreError, StoreResult};

use super::database::{Database, Pending, Tx};

/// A request to the database.
pub(super) trait Operation: Request {
    /// When its turn comes.
    const PRECEDENCE: Precedence;

    /// Its size, in the units of [`limits`](meshwork_protocol::store::limits).
    fn units(&self) -> usize {
        1
    }

    /// Whether the request has to see the jobs that applications have committed to the inbox.
    fn follows_inbox(&self) -> bool {
        false
    }

    /// Returns the response of a poll that has nothing to do, which then takes no write lock.
    fn idle_response(&self, _: &Database) -> Option<Self::Response> {
        None
    }

    /// Does it. An error undoes it; it may be done again in another transaction.
    ///
    /// # Errors
    /// Of the database. What the request itself got wrong is its answer.
    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<Reply<Self>>;
}

/// The whole answer to an operation.
pub(super) type Reply<O> = StoreResult<<O as Request>::Response>;

/// Turns an error that the caller has ruled out into one that undoes the operation.
pub(super) fn infallible<T, E>(result: Result<T, E>) -> rusqlite::Result<T>
where
    E: std::error::Error + Send + Sync + 'static,
{
    result.map_err(|error| rusqlite::Error::ToSqlConversionFailure(error.into()))
}

/// An operation that waits, and its caller.
pub(super) struct Waiting<O: Operation> {
    operation: O,
    answer: Option<Reply<O>>,
    caller: Option<OneshotSender<Reply<O>>>,
}

impl<O: Operation> Waiting<O> {
    pub(super) fn new(operation: O, caller: Option<OneshotSender<Reply<O>>>) -> Self {
        Self { operation, answer: None, caller }
    }
}

impl<O: Operation> Pending for Waiting<O> {
    fn execute(&mut self, tx: &Tx<'_>) -> rusqlite::Result<()> {
        self.answer = Some(self.operation.execute(tx)?);
        Ok(())
    }

    fn follows_inbox(&self) -> bool {
        self.operation.follows_inbox()
    }

    fn fail(&mut self, error: StoreError) {
        self.answer = Some(Err(error));
    }

    fn reply(self: Box<Self>) {
        if let (Some(caller), Some(answer)) = (self.caller, self.answer) {
            // Who no longer listens has given up.
            let _ = caller.send(answer);
        }
    }
}
