//! Opens a node's optional connections, those for bulk requests and for actors, in the background.
//!
//! At its connection limit, a server refuses a login, but a pooler leaves the login hanging.
//! Requests therefore wait only briefly for an optional connection, and then borrow the connection
//! for jobs.

use std::future::pending;

use actix_rt::time::{Instant, timeout};
use tokio::sync::oneshot;

use super::bounds::SHORTAGE_PAUSE;
use super::connection::{PgConnection, PgError};
use super::database::PgDatabase;
use crate::runtime::task::spawn;

/// The attempts to open one optional connection.
#[derive(Default)]
pub(super) struct BackgroundLogin {
    /// The attempt in progress, which ends if this receiver is dropped.
    attempt: Option<oneshot::Receiver<Result<PgConnection, PgError>>>,
    /// When the latest attempt failed. A successful attempt resets this to `None`.
    failed_at: Option<Instant>,
}

impl BackgroundLogin {
    /// Starts a login attempt, unless one is in progress or has just failed. Returns whether
    /// requests should wait for the login: `true` if this call started an attempt and the previous
    /// attempt did not fail.
    pub(super) fn start(&mut self, database: &PgDatabase) -> bool {
        if self.attempt.is_some() || self.failed_at.is_some_and(|at| at.elapsed() < SHORTAGE_PAUSE)
        {
            return false;
        }
        let (database, (mut sender, attempt)) = (database.clone(), oneshot::channel());
        spawn(async move {
            let open = timeout(database.options().busy_wait, PgConnection::open(&database));
            tokio::select! {
                opened = open => drop(sender.send(opened.unwrap_or(Err(PgError::Timeout)))),
                () = sender.closed() => {}
            }
        });
        self.attempt = Some(attempt);
        self.failed_at.is_none()
    }

    /// Waits for the result of the attempt in progress. Never completes if there is no attempt.
    ///
    /// This method is cancel safe.
    pub(super) async fn finish(&mut self) -> Result<PgConnection, PgError> {
        let Some(attempt) = &mut self.attempt else { return pending().await };
        let opened = attempt.await.unwrap_or(Err(PgError::Timeout));
        (self.attempt, self.failed_at) = (None, opened.is_err().then(Instant::now));
        opened
    }
}
