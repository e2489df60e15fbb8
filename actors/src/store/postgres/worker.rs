//! Serves the queue of one connection.

use std::collections::HashSet;
use std::mem::{replace, take};
use std::sync::Arc;
use std::time::Duration;

use actix_rt::time::{Instant, sleep};
use meshwork_protocol::store::batch::Precedence;
use meshwork_protocol::store::fair_queue::Account;
use meshwork_protocol::store::jobs::insert::insert_units;
use meshwork_protocol::store::jobs::output::AppendOutput;
use meshwork_protocol::store::{Insert, StoreError};
use tokio::sync::{mpsc, oneshot};

use super::bounds::INSERT_APART;
use super::database::PgDatabase;
use super::exchange::{ExchangeRequest, exchange};
use super::jobs::blocked::{BlockedInserts, InsertProbe};
use super::jobs::output::send_output;
use super::posts::{Post, send_posts};
use super::request_queue::{NextBatch, PendingRequest, QueuedRequest, RequestQueue};
use super::session::{ConnectionRole, LOCK_TIMEOUT, PgSession};
use super::task::AnyTask;
use crate::runtime::task::spawn;

/// Inserts get an exchange of their own if they have at least this many distinct serial keys. The
/// separate exchange saves two row updates per key, which then outweighs the cost of the extra
/// commit.
const SERIAL_KEYS_APART: usize = 8;

/// How long a claim and a batch of job starts wait for each other when the node has a backlog.
/// Waiting lets them share a round trip. The timer rounds this up to the next millisecond.
const BATCH_DELAY: Duration = Duration::from_micros(100);

/// A request in a queue.
pub(super) enum WorkItem {
    Change(ExchangeRequest),
    /// A signal and its claim, which get an exchange of their own.
    Signal(Vec<ExchangeRequest>),
    /// An insert that may be blocked by a user's transaction, and therefore gets an exchange of its
    /// own.
    Probe(InsertProbe),
    Post(Post),
    Output(PendingRequest<AppendOutput>),
    Task(Box<dyn AnyTask>),
}

impl WorkItem {
    fn has_expired(&self, now: Instant) -> bool {
        match self {
            Self::Change(change) => change.deadline() <= now,
            Self::Signal(parts) => parts.iter().all(|part| part.deadline() <= now),
            Self::Probe(probe) => probe.asked.deadline <= now,
            Self::Post(post) => post.deadline <= now,
            Self::Output(asked) => asked.deadline <= now,
            Self::Task(task) => task.deadline() <= now,
        }
    }
}

impl QueuedRequest for WorkItem {
    fn fail(self, error: StoreError) {
        match self {
            Self::Change(change) => change.fail(error),
            Self::Signal(parts) => parts.into_iter().for_each(|part| part.fail(error.clone())),
            Self::Probe(probe) => probe.asked.answer(Err(error)),
            Self::Post(post) => (post.answer)(Err(error)),
            Self::Output(asked) => asked.answer(Err(error)),
            Self::Task(task) => task.fail(error),
        }
    }
}

/// The queues of the four connections.
#[derive(Clone, Default)]
pub(super) struct RequestQueues {
    by_role: [RequestQueue<WorkItem>; 4],
    pub(super) blocked: Arc<BlockedInserts>,
}

impl RequestQueues {
    pub(super) const ROLES: [ConnectionRole; 4] = [
        ConnectionRole::Jobs,
        ConnectionRole::Leases,
        ConnectionRole::Bulk,
        ConnectionRole::Actors,
    ];

    pub(super) fn of(&self, role: ConnectionRole) -> &RequestQueue<WorkItem> {
        &self.by_role[role as usize]
    }

    pub(super) fn post(&self, post: Post) {
        self.of(ConnectionRole::Jobs).push(
            Precedence::Write,
            post.account.clone(),
            post.units(),
            WorkItem::Post(post),
        );
    }

    pub(super) fn signal(
        &self,
        account: Option<Account>,
        units: usize,
        parts: Vec<ExchangeRequest>,
    ) {
        self.of(ConnectionRole::Jobs).push(
            Precedence::Write,
            account,
            units,
            WorkItem::Signal(parts),
        );
    }

    pub(super) fn insert(&self, asked: PendingRequest<Insert>) {
        if self.blocked.has_wait_queue(&asked.request) {
            return self.retry(asked);
        }
        let (role, units) = route(&asked.request, false);
        self.of(role).push(
            Precedence::Write,
            asked.account.clone(),
            units,
            WorkItem::Change(ExchangeRequest::Insert(asked)),
        );
    }

    fn retry(&self, asked: PendingRequest<Insert>) {
        let (queues, (role, units)) = (self.clone(), route(&asked.request, true));
        spawn(async move {
            let submit = |probe: InsertProbe| {
                queues.of(role).push(
                    Precedence::Write,
                    probe.asked.account.clone(),
                    units,
                    WorkItem::Probe(probe),
                );
            };
            if let Some(asked) = queues.blocked.retry(asked, submit).await {
                queues.insert(asked);
            }
        });
    }
}

/// Chooses the connection for an insert, and returns it with the insert's size. Large or possibly
/// blocked inserts avoid the jobs connection, so that they do not delay starts and results.
fn route(insert: &Insert, is_blocked: bool) -> (ConnectionRole, usize) {
    let specs = || insert.jobs.iter().map(|job| &*job.spec);
    let units = specs().map(insert_units).sum();
    if units > INSERT_APART {
        (ConnectionRole::Bulk, units)
    } else if is_blocked || specs().any(|spec| spec.terms.unique.is_some()) {
        (ConnectionRole::Leases, units)
    } else {
        (ConnectionRole::Jobs, units)
    }
}

/// A batch that borrows the connection for jobs. Its worker waits until the sender is dropped,
/// which keeps that worker's requests in order.
type BorrowingBatch = (Vec<WorkItem>, oneshot::Sender<()>);

/// Executes the requests of one connection, in their order.
pub(super) struct ConnectionWorker {
    session: PgSession,
    queues: RequestQueues,
    role: ConnectionRole,
    /// Sends batches to the worker for jobs, if this worker's connection is optional.
    lender: Option<mpsc::Sender<BorrowingBatch>>,
    /// Receives those batches, if this is the worker for jobs.
    borrowers: Option<mpsc::Receiver<BorrowingBatch>>,
}

impl ConnectionWorker {
    /// Creates the worker of each connection, in the order of [`RequestQueues::ROLES`].
    pub(super) fn all(database: &PgDatabase, queues: &RequestQueues) -> [Self; 4] {
        let (lender, borrowers) = mpsc::channel(RequestQueues::ROLES.len());
        let mut borrowers = Some(borrowers);
        RequestQueues::ROLES.map(|role| Self {
            session: PgSession::new(database.clone(), role),
            queues: queues.clone(),
            role,
            lender: (!role.is_essential()).then(|| lender.clone()),
            borrowers: borrowers.take_if(|_| role == ConnectionRole::Jobs),
        })
    }

    /// Runs until the queue has been closed and all its requests have been answered.
    pub(super) async fn serve(mut self) {
        let queue = self.queues.of(self.role).clone();
        let mut borrowers = self.borrowers.take();
        let mut next_borrower = async || borrowers.as_mut()?.recv().await;
        loop {
            let NextBatch { mut batch, has_more, mut closers } = tokio::select! {
                biased;
                Some((batch, _done)) = next_borrower() => {
                    self.run(batch).await;
                    // Alternate, so that neither kind of request starves the other.
                    queue.more()
                }
                next = queue.next() => next,
                never = self.session.idle() => match never {},
            };
            if closers.is_none() && !has_more && should_wait_for_more(&batch) {
                sleep(BATCH_DELAY).await;
                let more = queue.more();
                batch.extend(more.batch);
                closers = more.closers;
            }
            if let Some(lender) = &self.lender
                && !batch.is_empty()
                && self.session.must_borrow().await
            {
                self.borrow(lender, batch).await;
            } else {
                self.run(batch).await;
            }
            if let Some(closers) = closers {
                while let Some((batch, _done)) = next_borrower().await {
                    self.run(batch).await;
                }
                drop(self);
                closers.into_iter().for_each(|closer| closer.send(()).unwrap_or_default());
                return;
            }
        }
    }

    /// Runs `batch` on the connection for jobs.
    async fn borrow(&self, lender: &mpsc::Sender<BorrowingBatch>, mut batch: Vec<WorkItem>) {
        if let Err(error) = self.session.database.jobs_connection().borrow().clone() {
            // Each batch would wait for one of the lender's own to time out, so the waits would add up.
            let now = Instant::now();
            batch.extract_if(.., |it| it.has_expired(now)).for_each(|it| it.fail(error.clone()));
        }
        if !batch.is_empty() {
            let (done, finished) = oneshot::channel();
            // The callers of a dropped batch see that the store has stopped.
            drop(lender.send((batch, done)).await);
            finished.await.unwrap_or_default();
        }
    }

    async fn run(&mut self, batch: Vec<WorkItem>) {
        // Send output and `Post` requests such as steps first, so that the result of an aborted attempt
        // is not stored before that attempt's last step.
        let (mut together, mut posts, mut rest) = (Vec::new(), Vec::new(), Vec::new());
        let mut output = Vec::new();
        for work in batch {
            match work {
                WorkItem::Post(post) => posts.push(post),
                WorkItem::Signal(parts) => {
                    send_posts(&mut self.session, take(&mut posts), self.role.lock_wait()).await;
                    self.exchange(parts).await;
                }
                WorkItem::Output(asked) => output.push(asked),
                work => rest.push(work),
            }
        }
        send_posts(&mut self.session, posts, self.role.lock_wait()).await;
        send_output(&mut self.session, output).await;
        for work in rest {
            match work {
                WorkItem::Post(_) | WorkItem::Signal(_) | WorkItem::Output(_) => {
                    unreachable!("these have been sent")
                }
                WorkItem::Change(change) if change.fits(&together) => together.push(change),
                WorkItem::Change(change) => {
                    self.exchange(replace(&mut together, vec![change])).await;
                }
                WorkItem::Probe(probe) => {
                    self.exchange(take(&mut together)).await;
                    self.probe(probe).await;
                }
                WorkItem::Task(task) => {
                    self.exchange(take(&mut together)).await;
                    task.serve(&mut self.session).await;
                }
            }
        }
        self.exchange(together).await;
    }

    async fn exchange(&mut self, changes: Vec<ExchangeRequest>) {
        for changes in split_off_inserts(changes).into_iter().filter(|it| !it.is_empty()) {
            for asked in exchange(&mut self.session, changes, self.role.lock_wait()).await {
                self.queues.retry(asked);
            }
        }
    }

    async fn probe(&mut self, InsertProbe { asked, again }: InsertProbe) {
        if Instant::now() >= asked.deadline {
            return asked.answer(Err(self.session.database.failed(LOCK_TIMEOUT)));
        }
        // The probe must outlast its lock timeout, or a locked key would look like a lost connection.
        self.session.renew_deadline();
        let changes = vec![ExchangeRequest::Insert(asked)];
        if let Some(asked) = exchange(&mut self.session, changes, self.role.lock_wait()).await.pop()
        {
            // The send fails only if the arbiter has stopped, and the caller detects that itself.
            let _ = again.send(asked);
        }
    }
}

/// Returns the inserts that should have an exchange of their own, and the other changes.
///
/// If an exchange contains only inserts for which `Insert::is_plain` holds, the first job of each
/// serial key is written once. In any other exchange, its row has to be updated afterwards.
fn split_off_inserts(changes: Vec<ExchangeRequest>) -> [Vec<ExchangeRequest>; 2] {
    let inserts = || {
        changes.iter().filter_map(|it| match it {
            ExchangeRequest::Insert(asked) => Some(&asked.request),
            _ => None,
        })
    };
    let jobs = inserts().flat_map(|it| &it.jobs);
    let keys: HashSet<_> = jobs.filter_map(|job| job.spec.terms.serial.as_ref()).collect();
    let are_apart = keys.len() >= SERIAL_KEYS_APART && inserts().all(Insert::is_plain);
    changes.into_iter().partition(|it| are_apart && matches!(it, ExchangeRequest::Insert(_))).into()
}

/// Returns `true` if `batch` should wait briefly for more requests.
///
/// A node with a backlog sends two kinds of request from different actors: a claim for more jobs,
/// and the starts and results of jobs. Neither is urgent, so whichever arrives first can wait to
/// share an exchange with the other. A request with many jobs gains nothing by waiting.
fn should_wait_for_more(batch: &[WorkItem]) -> bool {
    let (mut claimed, mut starts, mut has_results) = (0, 0, false);
    for work in batch {
        match work {
            WorkItem::Change(ExchangeRequest::ClaimDue(asked)) if asked.request.0.start == 0 => {
                claimed += asked.request.0.max;
            }
            WorkItem::Change(ExchangeRequest::Start(asked)) => starts += asked.request.claims.len(),
            WorkItem::Change(ExchangeRequest::Finish(_)) => has_results = true,
            _ => return false,
        }
    }
    let is_batch = |jobs: usize| (4..INSERT_APART).contains(&jobs);
    if claimed > 0 { is_batch(claimed) && starts == 0 } else { is_batch(starts) && has_results }
}

impl Drop for ConnectionWorker {
    /// Fails the queued requests, even if the worker has panicked.
    fn drop(&mut self) {
        self.queues.of(self.role).abandon();
    }
}
