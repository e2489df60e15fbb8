//! The interface through which each type of store request is executed on the database.

use meshwork_protocol::id::Owner;
pub(super) use meshwork_protocol::store::batch::Precedence;
use meshwork_protocol::store::bounds::DELETE_BYTES_MAX;
use meshwork_protocol::store::{Request, StoreError, StoreResult};

use super::database::{Database, PendingRequest, Tx};
use crate::store::reply::Caller;

/// A request to the database.
pub(super) trait Operation: Request {
    /// The request's scheduling class in the batcher.
    const PRECEDENCE: Precedence;

    /// Returns the request's size, in the units of [`limits`](meshwork_protocol::store::bounds).
    fn units(&self) -> usize {
        1
    }

    /// Returns whether the request has to see the jobs that applications have committed to the
    /// inbox.
    fn follows_inbox(&self) -> bool {
        false
    }

    /// Returns the response at once if the request is a poll with nothing to do. Such a request is
    /// not queued and takes no write lock.
    fn idle_response(&self, _: &Database) -> Option<Self::Response> {
        None
    }

    /// Adds the response of the `earlier` parts of a deletion to that of the last one. Returns `true` if
    /// executing the request again may delete more.
    fn add_part(&mut self, _part: &mut Self::Response, _earlier: Option<Self::Response>) -> bool {
        false
    }

    /// Executes the request. After an error it is rolled back, and may be repeated in another
    /// transaction.
    ///
    /// # Errors
    /// The outer error is a database failure. A rejection of the request is part of the reply.
    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>>;
}

/// An operation's response, or a store error.
pub(super) type OperationResult<O> = StoreResult<<O as Request>::Response>;

/// Converts an error that should be impossible into one that rolls the operation back.
pub(super) fn infallible<T, E>(result: Result<T, E>) -> rusqlite::Result<T>
where
    E: std::error::Error + Send + Sync + 'static,
{
    result.map_err(|error| rusqlite::Error::ToSqlConversionFailure(error.into()))
}

/// A queued operation and its reply channel.
pub(super) struct QueuedOperation<O: Operation> {
    operation: O,
    answer: Option<OperationResult<O>>,
    /// The response of the earlier transactions, if a deletion needs several.
    earlier: Option<O::Response>,
    /// Whether the last execution stopped at [`DELETE_BYTES_MAX`].
    is_partial: bool,
    caller: Option<Caller<O::Response>>,
}

impl<O: Operation> QueuedOperation<O> {
    pub(super) fn new(operation: O, caller: Option<Caller<O::Response>>) -> Self {
        Self { operation, answer: None, earlier: None, is_partial: false, caller }
    }
}

impl<O: Operation> PendingRequest for QueuedOperation<O> {
    fn execute(&mut self, tx: &Tx<'_>) -> rusqlite::Result<()> {
        tx.deleted_bytes.set(0);
        self.answer = Some(self.operation.execute(tx)?);
        self.is_partial = tx.deleted_bytes.get() >= DELETE_BYTES_MAX;
        Ok(())
    }

    fn continues(&mut self) -> bool {
        let Some(Ok(part)) = &mut self.answer else { return false };
        let continues = self.operation.add_part(part, self.earlier.take()) && self.is_partial;
        if continues {
            self.earlier = self.answer.take().and_then(Result::ok);
        }
        continues
    }

    fn follows_inbox(&self) -> bool {
        self.operation.follows_inbox()
    }

    fn fail(&mut self, error: StoreError) {
        self.answer = Some(Err(error));
    }

    fn reply(self: Box<Self>) {
        if let (Some(caller), Some(answer)) = (self.caller, self.answer) {
            caller.send(answer);
        }
    }
}

pub(crate) fn lost<T>(owner: &Owner) -> Result<T, StoreError> {
    Err(StoreError::LeaseLost(owner.clone()))
}
