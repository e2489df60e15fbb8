//! Sends a signal. If requested, also inserts the receiving job, unless another job holds the same
//! unique key.
//!
//! The insert would block if an application's open transaction has inserted the same unique key.
//! The signal is therefore first sent without its job. If no job holds the key, a second call sends
//! the signal and the job together. That call polls instead of waiting for the lock.

use std::sync::Arc;

use actix_rt::time::Instant;
use meshwork_protocol::store::batch::Precedence;
use meshwork_protocol::store::flows::signals::{PeekSignals, PostSignal, Posted};
use meshwork_protocol::store::{NewJob, Request, StoreError, StoreResult};
use serde::Serialize;
use tokio_postgres::Row;

use crate::runtime::task::spawn;
use crate::store::postgres::bounds::{KEY_LOCK_WAIT, TASK_UNITS};
use crate::store::postgres::connection::PgConnection;
use crate::store::postgres::exchange::{AddedJobs, to_json};
use crate::store::postgres::posts::{POST, SignalRow, read_reply};
use crate::store::postgres::query::{Query, query};
use crate::store::postgres::read::Read;
use crate::store::postgres::request_queue::PendingRequest;
use crate::store::postgres::rows::{RowError, millis, uuid};
use crate::store::postgres::session::{
    AccessMode, ConnectionRole, LOCK_TIMEOUT, PgSession, RetryState,
};
use crate::store::postgres::task::Task;
use crate::store::postgres::worker::{RequestQueues, WorkItem};
use crate::store::reply;

#[derive(Serialize)]
struct StartRow<'a> {
    #[serde(flatten)]
    signal: SignalRow<'a>,
    #[serde(flatten)]
    job: AddedJobs<'a>,
}

/// One attempt to insert a job and signal it. Holds the JSON requests for `meshwork.post`.
#[derive(Clone, Debug)]
struct StartAndSignal(Arc<str>);

impl Request for StartAndSignal {
    /// `None` if another transaction has locked the unique key.
    type Response = Option<Posted>;
}

impl Task for StartAndSignal {
    async fn run(&self, session: &mut PgSession, deadline: Instant) -> StoreResult<Option<Posted>> {
        if Instant::now() >= deadline {
            return Err(session.database.failed(LOCK_TIMEOUT));
        }
        let lock_ms = i32::try_from(millis(KEY_LOCK_WAIT)).unwrap_or(i32::MAX);
        let call = async |conn: &PgConnection, _| {
            let call = query!(POST, conn.database.epoch(), lock_ms, &*self.0);
            Ok(conn.call(call).await?.try_get::<_, Vec<String>>(0)?)
        };
        let mut tries = RetryState::new(AccessMode::Idempotent, session.deadline());
        tries.fails_on_lock_timeout = true;
        match session.run(&mut tries, call).await {
            Ok(replies) => read_reply(replies.first().map_or("", String::as_str)).map(Some),
            Err(_) if tries.hit_lock_timeout => Ok(None),
            Err(error) => Err(error),
        }
    }
}

/// Queues a signal.
pub(crate) fn send_signal(queues: &RequestQueues, mut asked: PendingRequest<PostSignal>) {
    let Some(job) = asked.request.start.take() else { return queues.post(asked.into()) };
    let (caller, posted) = reply::channel();
    let (request, deadline) = (asked.request.clone(), asked.deadline);
    queues.post(
        PendingRequest { request, account: asked.account.clone(), deadline, caller: Some(caller) }
            .into(),
    );
    let queues = queues.clone();
    spawn(async move {
        let answer = match posted.await.unwrap_or(Err(StoreError::Stopped)) {
            Ok(Posted::Unknown) => start(&queues, &asked, job).await,
            answer => answer,
        };
        asked.answer(answer);
    });
}

async fn start(
    queues: &RequestQueues,
    asked: &PendingRequest<PostSignal>,
    job: NewJob,
) -> StoreResult<Posted> {
    let jobs = [NewJob { claim: false, start: false, ..job }];
    let row = StartRow { signal: SignalRow::of(&asked.request), job: AddedJobs::new(&jobs, false) };
    let request = StartAndSignal(to_json(&[row]).into());
    let attempt = async || {
        let (caller, posted) = reply::channel();
        let task = PendingRequest {
            request: request.clone(),
            account: asked.account.clone(),
            deadline: asked.deadline,
            caller: Some(caller),
        };
        queues.of(ConnectionRole::Leases).push(
            Precedence::Write,
            asked.account.clone(),
            TASK_UNITS,
            WorkItem::Task(Box::new(task)),
        );
        posted.await.unwrap_or(Err(StoreError::Stopped)).transpose()
    };
    queues.blocked.poll(asked.deadline, attempt).await?
}

/// Selects unread signals. Omits duplicates of an already received signal, because they are never
/// delivered.
const UNREAD: &str = "
    SELECT m.payload FROM meshwork.mail m
    WHERE m.job = $1 AND m.source = $2 AND NOT m.is_read AND m.payload IS NOT NULL AND NOT EXISTS (
        SELECT FROM meshwork.mail r WHERE meshwork.is_signal(r, m.job, m.source, m.id) AND r.is_read OFFSET 0
    ) ORDER BY m.seq DESC LIMIT {CHECKED_SIGNALS_MAX}";

impl Read for PeekSignals {
    fn query(&self) -> Query<'_> {
        query!(UNREAD, uuid(&self.job), self.source.0.as_str())
    }

    fn response(&self, rows: &[Row]) -> Result<Vec<String>, RowError> {
        rows.iter().map(|row| row.try_get::<_, String>(0).map_err(RowError::from)).collect()
    }
}
