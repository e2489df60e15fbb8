//! `PostgresStore` keeps jobs in PostgreSQL, or a compatible server, for meshes that span machines.
//!
//! It owns up to four connections. It receives every store request, sends only replies, and never
//! blocks a thread. If it dies, the requests that it has already received still complete.
//!
//! Requests that arrive while a connection is busy are batched. The first connection carries all
//! requests about running jobs, in one function call per batch (see `exchange`). The second carries
//! leases and short requests, the third large inserts and slow reads, and the fourth the turns of
//! actors. A node that cannot open the last two uses the first in their place.
//!
//! All times come from the server, so node clocks do not matter.
//!
//! Users' transactions only add rows and never lock existing ones, so they cannot block claims,
//! leases, job starts or completions.
//!
//! Invariant: a request succeeds only after the commit that it depends on is as durable as the
//! server's settings promise, even if the connection breaks during that commit.

mod actors;
mod bounds;
mod connect;
mod connection;
mod database;
mod essential;
mod exchange;
mod flows;
mod inspect;
mod jobs;
mod limits;
mod maintenance;
mod migrate;
mod migration_plan;
mod nodes;
mod notices;
mod optional;
mod options;
mod posts;
mod query;
mod read;
mod repair;
mod request_queue;
mod rows;
mod schema;
mod server;
mod session;
mod solo;
mod stamps;
mod task;
mod vacuum;
mod worker;

use std::fmt;
use std::time::Duration;

use actix::prelude::*;
use actix_rt::ArbiterHandle;
use actix_rt::time::Instant;
use futures_util::future::BoxFuture;
use meshwork_protocol::id::NodeId;
use meshwork_protocol::store::ReadIdentities;
use meshwork_protocol::store::actors::turns::{CloseTurns, OpenTurns};
use meshwork_protocol::store::batch::Precedence;
use meshwork_protocol::store::bounds::CLAIM_MAX;
use meshwork_protocol::store::fair_queue::Account;
use meshwork_protocol::store::flows::compensation::{DropCompensations, IsKeyUnwinding};
use meshwork_protocol::store::flows::family::ReadAncestry;
use meshwork_protocol::store::flows::mailbox::ReadMailbox;
use meshwork_protocol::store::flows::resume::{ReadEvents, ResumeFlow};
use meshwork_protocol::store::flows::runs::{AddNotes, Continue, ReadFlow, Rewind};
use meshwork_protocol::store::flows::signals::{PeekSignals, PostSignal};
use meshwork_protocol::store::flows::steps::{ReadSteps, SaveStep};
use meshwork_protocol::store::flows::wake::SignalAndClaim;
use meshwork_protocol::store::inspect::actors::{ListKeys, ReadActors, ReadVersions};
use meshwork_protocol::store::inspect::census::{
    ClaimCensus, ListLanes, ReadBasis, ReadCensus, ReadClock, SampleArrivals, SampleJobs, ScanJobs,
    WriteCensus,
};
use meshwork_protocol::store::inspect::jobs::ReadOptions;
use meshwork_protocol::store::inspect::search::{Describe, ReadHorizon, Scan};
use meshwork_protocol::store::inspect::stuck::FindStuck;
use meshwork_protocol::store::inspect::trace::{
    FindBusySteps, FindCompensated, ReadChildEntries, ReadStepTimes,
};
use meshwork_protocol::store::jobs::affinity::Route;
use meshwork_protocol::store::jobs::bulk::{CancelUnstarted, Delete, RunNow};
use meshwork_protocol::store::jobs::claims::{ClaimAndReport, FinishAndClaim};
use meshwork_protocol::store::jobs::output::{
    AppendOutput, ReadOutput, ReadOutputEnds, ReadRevisions,
};
use meshwork_protocol::store::jobs::retention::requests::{ListEnded, PruneListed};
use meshwork_protocol::store::jobs::retry::ReadBursts;
use meshwork_protocol::store::jobs::schedules::{ReadSchedules, SwapSchedule};
use meshwork_protocol::store::jobs::serial_chunks::{CommitSerialChunk, ReadSerialChunk};
use meshwork_protocol::store::jobs::update::{CheckUpdate, UpdateJobs};
use meshwork_protocol::store::limits::pauses::{ListPauses, PauseGate};
use meshwork_protocol::store::limits::rules::{CheckCosts, ListLimits, SetLimit};
use meshwork_protocol::store::limits::weights::{ListWeights, SetWeight};
use meshwork_protocol::store::nodes::relay::{SendHints, SwapParcels};
use meshwork_protocol::store::nodes::reports::{
    CheckWrites, ForgetNodes, ListCrashed, ListNodes, RequestDrain, WriteReport,
};
use meshwork_protocol::store::nodes::subscribers::ListSubscribers;
use meshwork_protocol::store::{
    Cancel, CancelledDependants, CheckRetry, ClaimDue, ClaimsOf, CountJobs, DeclareLeaseEnd,
    Finish, HandlersOf, Identify, Insert, LeaseOf, Leases, ListQueues, Lookup, NextDue,
    NoteProgress, Prune, ReadJob, ReadPrerequisites, ReadWaits, Readopt, Reap, Register, Release,
    Renew, Request, Retake, Retire, RetryJobs, SetPaused, Shrink, Start, StoreResult, Transfer,
    Unserved, Unstart, WasQueueUsed,
};
use tokio::sync::oneshot;

use self::bounds::TASK_UNITS;
use self::database::PgDatabase;
use self::exchange::ExchangeRequest;
pub use self::jobs::enqueue::{insert, insert_batch};
pub use self::jobs::pool_keeper::keep_connected;
pub use self::jobs::transactions::{CommitError, JobTransaction, Transactions, step_parameter};
pub use self::migrate::{ConnectError, migrate, migrate_to};
pub use self::migration_plan::{migration_sql, migration_sql_in_transaction};
use self::notices::NoticeListener;
pub use self::options::{
    PASSWORD_VARIABLE, PostgresOptions, SCHEMA_DEFAULT, UrlError, check_schema,
    is_connection_string,
};
use self::request_queue::PendingRequest;
pub use self::schema::{MIGRATIONS, Migration};
pub use self::server::{ServerActivity, ServerFacts, Snapshot};
use self::session::ConnectionRole;
use self::worker::{ConnectionWorker, RequestQueues, WorkItem};
use super::bounds::MAILBOX_MAX;
use super::messages::{AnyCall, Close, Serve, StoreHandle};
pub use super::migrated::Migrated;
use super::notices::Notices;
use super::reply::{self, Caller};
use crate::runtime::fair::{FairContext, StartFair};
use crate::runtime::start::{DeathReporter, RunningActor, Unstarted, node_actor};
use crate::runtime::task::{SpawnedResponse, join_few, spawn};

/// The store in a PostgreSQL database.
pub struct PostgresStore {
    database: PgDatabase,
    queues: RequestQueues,
    /// The workers that this actor runs, until it starts them. `None` stands for all four.
    workers: Option<Vec<ConnectionWorker>>,
    /// The other actor of a [split](Self::start_split) store. Dropping this stops it.
    _lease_half: Option<RunningActor>,
}

impl PostgresStore {
    /// Connects to a database, and creates or upgrades the schema if the options allow that.
    ///
    /// # Errors
    ///
    /// Returns a [`ConnectError`], which names the remedy.
    pub async fn open(options: PostgresOptions) -> Result<Self, ConnectError> {
        Self::open_within(options, Duration::ZERO).await
    }

    /// Does the same as [`open`](Self::open), but retries for up to `wait` while the server is unavailable.
    ///
    /// # Errors
    ///
    /// Returns a [`ConnectError`] on failure. If the server rejects the login, the error is
    /// returned immediately.
    pub async fn open_within(
        options: PostgresOptions,
        wait: Duration,
    ) -> Result<Self, ConnectError> {
        let id = migrate::prepare(&options, wait).await?;
        let (database, queues) = (PgDatabase::new(options, id), RequestQueues::default());
        Ok(Self { database, queues, workers: None, _lease_half: None })
    }

    /// Starts a node's store as two actors that share their queues.
    ///
    /// The actor on `for_jobs` receives most requests, and runs the connections for jobs and for
    /// durable actors. If their senders are on the same arbiter, a round trip wakes no other thread.
    /// The actor on `for_leases` receives the requests about leases, so that the load on `for_jobs`
    /// cannot delay them. It runs the connections for leases and for bulk requests.
    pub fn start_split(
        self,
        for_jobs: &ArbiterHandle,
        for_leases: &ArbiterHandle,
        deaths: &DeathReporter,
    ) -> (StoreHandle, RunningActor) {
        let start = |arbiter: &ArbiterHandle, workers: Vec<_>, lease_half| {
            let (database, queues) = (self.database.clone(), self.queues.clone());
            let half = Self { database, queues, workers: Some(workers), _lease_half: lease_half };
            let slot = Unstarted::<Self>::new("PostgresStore", MAILBOX_MAX);
            (StoreHandle::of(&slot.addr()), slot.start(arbiter, deaths, |_| half))
        };
        let [jobs, leases, bulk, actors] = ConnectionWorker::all(&self.database, &self.queues);
        let (lease_handle, lease_half) = start(for_leases, vec![leases, bulk], None);
        let (mut handle, running) = start(for_jobs, vec![jobs, actors], Some(lease_half));
        handle.register = lease_handle.register.clone();
        handle.renew = lease_handle.renew.clone();
        handle.leases = lease_handle.leases.clone();
        handle.reap = lease_handle.reap.clone();
        handle.declare_lease_end = lease_handle.declare_lease_end.clone();
        (handle, running)
    }

    /// Attaches the store to `node`, and returns the stream of notices about jobs that are enqueued
    /// through SQL.
    ///
    /// The store of a node keeps two connections open, and renews the lease only while it has both.
    pub fn notices(&self, node: &NodeId) -> Notices {
        let (sender, notices) = Notices::new();
        self.database.state().listener = Some(NoticeListener::new(node.clone(), sender));
        notices
    }

    /// Returns a future that waits until a node's two essential connections are open. Call this
    /// after [`notices`](Self::notices), and await the future once the actor has started.
    ///
    /// # Errors
    ///
    /// Fails if a connection is still missing after `wait`, or after `busy_wait` if that is longer.
    pub fn connected_within(&self, wait: Duration) -> BoxFuture<'static, StoreResult<()>> {
        essential::connected_within(self.database.clone(), wait)
    }

    /// Attaches the store to the client `name`, and returns the stream of hints for that client's
    /// watches.
    pub fn client_notices(&self, name: &NodeId) -> Notices {
        let (sender, notices) = Notices::new();
        self.database.state().client = Some(NoticeListener::new(name.clone(), sender));
        notices
    }
}

impl fmt::Debug for PostgresStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PostgresStore")
            .field("options", self.database.options())
            .finish_non_exhaustive()
    }
}

impl PostgresStore {
    /// Starts the actor on the current arbiter, outside a node. Unlike `start_fair`, this method is
    /// not compiled again in the caller's crate.
    #[inline(never)]
    pub fn start_unsupervised(self) -> Addr<Self> {
        self.start_fair().into_addr()
    }
}

node_actor!(PostgresStore);

impl Actor for PostgresStore {
    type Context = FairContext<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        ctx.set_mailbox_capacity(MAILBOX_MAX);
        let all = || ConnectionWorker::all(&self.database, &self.queues).into();
        for worker in self.workers.take().unwrap_or_else(all) {
            let worker = spawn(worker.serve());
            let me = ctx.address();
            spawn(async move {
                // A store without one of its workers would leave requests unanswered.
                if worker.await.is_err() {
                    me.do_send(ConnectionsClosed);
                }
            });
        }
    }

    fn stopped(&mut self, _: &mut Self::Context) {
        for role in RequestQueues::ROLES {
            self.queues.of(role).close(oneshot::channel().0);
        }
    }
}

/// A request that can add itself to the appropriate request queue.
trait PgOperation: Request + Sized {
    fn enter(queues: &RequestQueues, asked: PendingRequest<Self>);
}

macro_rules! changes {
    ($($request:ident: $units:expr,)*) => {
        $(impl PgOperation for $request {
            fn enter(queues: &RequestQueues, asked: PendingRequest<Self>) {
                let units: fn(&Self) -> usize = $units;
                let units = units(&asked.request);
                queues.of(ConnectionRole::Jobs).push(Precedence::Write, asked.account.clone(), units, WorkItem::Change(ExchangeRequest::$request(asked)));
            }
        })*
    };
}

changes! {
    Start: |m| m.claims.len(),
    Unstart: |m| m.claims.len(),
    Finish: |m| m.ended.iter().map(|ended| ended.disposition.units()).sum(),
    Transfer: |m| m.claims.len(),
    Retake: |m| m.claims.len(),
    Release: |m| m.claims.len(),
    Readopt: |m| m.claims.len(),
}

impl PgOperation for ClaimAndReport {
    fn enter(queues: &RequestQueues, asked: PendingRequest<Self>) {
        let units = asked.request.0.max.min(CLAIM_MAX);
        queues.of(ConnectionRole::Jobs).push(
            Precedence::Write,
            asked.account.clone(),
            units,
            WorkItem::Change(ExchangeRequest::ClaimDue(asked)),
        );
    }
}

/// Runs as a [`ClaimAndReport`], and discards the report.
impl PgOperation for ClaimDue {
    fn enter(
        queues: &RequestQueues,
        PendingRequest { request, account, deadline, caller }: PendingRequest<Self>,
    ) {
        let (sender, claimed) = reply::channel();
        let asked = PendingRequest {
            request: ClaimAndReport(request),
            account,
            deadline,
            caller: Some(sender),
        };
        ClaimAndReport::enter(queues, asked);
        spawn(async move {
            if let (Ok(answer), Some(caller)) = (claimed.await, caller) {
                caller.send(answer.map(|claimed| claimed.jobs));
            }
        });
    }
}

/// Both requests are queued without yielding in between, so they share an exchange unless it is
/// full.
impl PgOperation for FinishAndClaim {
    fn enter(
        queues: &RequestQueues,
        PendingRequest { request, account, deadline, caller }: PendingRequest<Self>,
    ) {
        let ((of_finish, finished), (of_claim, claimed)) = (reply::channel(), reply::channel());
        Finish::enter(
            queues,
            PendingRequest {
                request: request.0,
                account: account.clone(),
                deadline,
                caller: Some(of_finish),
            },
        );
        ClaimAndReport::enter(
            queues,
            PendingRequest { request: request.1, account, deadline, caller: Some(of_claim) },
        );
        spawn(async move {
            if let (Ok(finished), Ok(claimed), Some(caller)) =
                (finished.await, claimed.await, caller)
            {
                caller.send(Ok((finished, claimed)));
            }
        });
    }
}

impl PgOperation for Insert {
    fn enter(queues: &RequestQueues, asked: PendingRequest<Self>) {
        queues.insert(asked);
    }
}

impl PgOperation for AppendOutput {
    fn enter(queues: &RequestQueues, asked: PendingRequest<Self>) {
        let (account, units) = (asked.account.clone(), asked.request.size());
        queues.of(ConnectionRole::Jobs).push(
            Precedence::Write,
            account,
            units,
            WorkItem::Output(asked),
        );
    }
}

impl PgOperation for PostSignal {
    fn enter(queues: &RequestQueues, asked: PendingRequest<Self>) {
        flows::signals::send_signal(queues, asked);
    }
}

impl PgOperation for SignalAndClaim {
    fn enter(queues: &RequestQueues, asked: PendingRequest<Self>) {
        flows::wake::signal_and_claim(queues, asked);
    }
}

macro_rules! posted {
    ($($request:ident),*) => {
        $(impl PgOperation for $request {
            fn enter(queues: &RequestQueues, asked: PendingRequest<Self>) {
                queues.post(asked.into());
            }
        })*
    };
}

// Steps are read on the connection that started the job, so the read cannot reach a lagging
// standby.
posted!(ReadSteps, ReadFlow, ResumeFlow, SaveStep, Continue, ReadSerialChunk, CommitSerialChunk);

macro_rules! tasks {
    ($($role:ident, $precedence:ident: $($request:ident),*;)*) => {
        $($(impl PgOperation for $request {
            fn enter(queues: &RequestQueues, asked: PendingRequest<Self>) {
                queues.of(ConnectionRole::$role).push(Precedence::$precedence, asked.account.clone(), TASK_UNITS, WorkItem::Task(Box::new(asked)));
            }
        })*)*
    };
}

tasks! {
    // Schedules are polled regularly. If the polls used the bulk connection, they would keep it
    // open.
    Jobs, Write: ReadSchedules;
    Bulk, Write: SwapSchedule, Rewind, AddNotes, ForgetNodes;
    Bulk, Write: Scan, ReadHorizon, Describe, RunNow, CancelUnstarted, Delete, ListEnded, PruneListed;
    Bulk, Write: UpdateJobs, CheckUpdate;
    Leases, Write: ReadCensus, CheckWrites, ReadAncestry, PeekSignals, ReadEvents;
    Bulk, Write: ClaimCensus, WriteCensus, ReadBasis, ListLanes, ScanJobs, SampleJobs, SampleArrivals;
    Bulk, Write: FindStuck, ListKeys, ReadActors;
    Bulk, Write: ReadStepTimes, ReadChildEntries, FindBusySteps, FindCompensated;
    // These requests must be ordered after the job changes that the node sent earlier.
    Jobs, Write: Route, NoteProgress, Retire;
    // On the bulk connection, these actions could wait behind an import or a slow listing.
    Jobs, Write: Cancel, SetPaused, SetLimit;
    Jobs, Write: PauseGate, ListPauses, SetWeight, ListWeights, CheckCosts;
    // On the jobs connection, writing a node's report neither delays a lease renewal nor keeps the
    // bulk connection open.
    Jobs, Write: ReadClock, WriteReport, RequestDrain;
    // On the bulk connection, these reads could time out behind a slow listing, and the overview
    // would report an outage.
    Jobs, Write: ListNodes, ListCrashed;
    Actors, Write: OpenTurns, CloseTurns;
    Leases, Lease: Renew;
    // A client listens for notifications on the connection on which it sent its watch requests.
    Leases, Write: SendHints;
    Jobs, Write: SwapParcels, ListSubscribers;
    // Like steps, an attempt's output is read on the connection that started the attempt.
    Jobs, Write: ReadOutput, IsKeyUnwinding;
    Leases, Write: ReadOutputEnds, ReadRevisions, ReadVersions;
    Leases, Write: Identify, Register, LeaseOf, Leases, Reap, DeclareLeaseEnd;
    Leases, Write: ClaimsOf, Lookup, NextDue, HandlersOf, ReadJob, ReadPrerequisites, ReadMailbox;
    Bulk, Write: CountJobs, Unserved, ListQueues, WasQueueUsed, RetryJobs, Prune, ReadBursts;
    Bulk, Write: ReadOptions, ReadWaits, CheckRetry, CancelledDependants, Shrink, ListLimits;
    Bulk, Write: ReadIdentities, DropCompensations;
}

impl Handler<AnyCall> for PostgresStore {
    type Result = ();

    fn handle(&mut self, call: AnyCall, ctx: &mut Self::Context) {
        call.dispatch(self, ctx);
    }
}

impl<O: PgOperation> Serve<O> for PostgresStore {
    fn serve(
        &mut self,
        request: O,
        account: Option<Account>,
        caller: Option<Caller<O::Response>>,
        _: &mut Self::Context,
    ) {
        let deadline = Instant::now() + self.database.options().busy_wait;
        O::enter(&self.queues, PendingRequest { request, account, deadline, caller });
    }
}

impl Handler<Close> for PostgresStore {
    type Result = SpawnedResponse<()>;

    fn handle(&mut self, _: Close, ctx: &mut Self::Context) -> Self::Result {
        let closed = RequestQueues::ROLES.map(|role| {
            let (closer, closed) = oneshot::channel();
            self.queues.of(role).close(closer);
            closed
        });
        let me = ctx.address();
        SpawnedResponse::new(async move {
            join_few(&mut closed.into_iter()).await;
            me.do_send(ConnectionsClosed);
        })
    }
}

/// Stops the actor, because its connections are closed or a worker has panicked.
#[derive(Message)]
#[rtype(result = "()")]
struct ConnectionsClosed;

impl Handler<ConnectionsClosed> for PostgresStore {
    type Result = ();

    fn handle(&mut self, _: ConnectionsClosed, ctx: &mut Self::Context) {
        ctx.stop();
    }
}
