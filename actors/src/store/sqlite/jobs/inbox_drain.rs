//! Empties the inbox incrementally, and defers the requests that have to see its jobs.
//!
//! A request that [follows the inbox](crate::store::sqlite::operation::Operation::follows_inbox)
//! waits until all previously committed rows have become jobs. Other requests, such as lease
//! renewals, run between the increments, so a large backlog cannot cost a node its lease.

use std::collections::VecDeque;

use futures_util::FutureExt;
use meshwork_protocol::store::batch::CommitBatch;
use meshwork_protocol::store::{StoreError, StoreResult};
use tokio::task::coop::unconstrained;

use super::inbox::Admit;
use crate::store::bounds::MAILBOX_MAX;
use crate::store::reply;
use crate::store::sqlite::database::{Database, PendingRequest};
use crate::store::sqlite::operation::QueuedOperation;

type Requests = CommitBatch<Box<dyn PendingRequest>>;

/// The requests that wait for the inbox, oldest first.
#[derive(Default)]
pub(crate) struct InboxAdmission {
    held: VecDeque<DeferredRequest>,
    /// Whether the inbox had rows when it was last seen.
    has_rows: bool,
}

struct DeferredRequest {
    request: Box<dyn PendingRequest>,
    is_write: bool,
    /// The seq of the newest inbox row that must be imported before the request runs.
    row: i64,
}

impl InboxAdmission {
    /// Returns whether [`step`](Self::step) has work to do.
    pub(crate) fn is_due(&self) -> bool {
        self.has_rows || self.has_requests()
    }

    pub(crate) fn has_requests(&self) -> bool {
        !self.held.is_empty()
    }

    /// Checks for new rows. Errors are ignored, because the next check finds the rows.
    pub(crate) fn check_inbox(&mut self, database: &Database) {
        self.has_rows = matches!(database.newest_in_inbox(), Ok(Some(_)));
    }

    /// Takes the requests that have to wait for the inbox out of `batch`.
    pub(crate) fn defer(&mut self, database: &Database, batch: &mut Requests) {
        if !batch.writes.iter().chain(&batch.reads).any(|request| request.follows_inbox()) {
            return;
        }
        let newest = database.newest_in_inbox();
        if newest == Ok(None) && self.held.is_empty() {
            return;
        }
        for (requests, is_write) in [(&mut batch.writes, true), (&mut batch.reads, false)] {
            for request in requests.extract_if(.., |request| request.follows_inbox()) {
                match &newest {
                    Err(error) => refuse(request, error.clone()),
                    Ok(_) if self.held.len() >= MAILBOX_MAX => {
                        let reason =
                            format!("{MAILBOX_MAX} requests wait for a backlog in the inbox");
                        refuse(request, StoreError::Busy(reason));
                    }
                    Ok(row) => {
                        self.held.push_back(DeferredRequest {
                            request,
                            is_write,
                            row: row.unwrap_or(i64::MIN),
                        });
                    }
                }
            }
        }
    }

    /// Imports some inbox rows in one transaction, and returns the deferred requests that can run
    /// now.
    pub(crate) fn step(&mut self, database: &Database) -> Requests {
        let mut ready = CommitBatch { writes: Vec::new(), reads: Vec::new() };
        let left = admit(database);
        self.has_rows = matches!(left, Ok(Some(_)));
        let is_ready =
            |held: &mut DeferredRequest| !matches!(left, Ok(Some(oldest)) if oldest <= held.row);
        while let Some(DeferredRequest { request, is_write, .. }) = self.held.pop_front_if(is_ready)
        {
            match &left {
                Err(error) => refuse(request, error.clone()),
                Ok(_) if is_write => ready.writes.push(request),
                Ok(_) => ready.reads.push(request),
            }
        }
        ready
    }
}

/// Imports one batch of inbox rows, and returns the seq of the oldest remaining row.
fn admit(database: &Database) -> StoreResult<Option<i64>> {
    // Another process may have emptied the inbox. Checking for that takes no write lock.
    if database.newest_in_inbox()?.is_none() {
        return Ok(None);
    }
    let admit = Admit { backdates: !database.has_simulated_clock() };
    let (caller, reply) = reply::channel();
    let mut batch: Vec<Box<dyn PendingRequest>> =
        vec![Box::new(QueuedOperation::new(admit, Some(caller)))];
    database.write(&mut batch);
    batch.into_iter().for_each(PendingRequest::reply);
    // The reply has already been sent. Without `unconstrained`, it would look pending if tokio's
    // cooperative budget were exhausted.
    unconstrained(reply).now_or_never().and_then(Result::ok).unwrap_or(Err(StoreError::Stopped))
}

fn refuse(mut request: Box<dyn PendingRequest>, error: StoreError) {
    request.fail(error);
    request.reply();
}
