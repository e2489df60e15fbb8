//! The actor interface of a store. Each request in [`meshwork_protocol::store`] is a separate
//! message type.

use actix::dev::{RecipientRequest, ToEnvelope};
use actix::prelude::*;
use futures_util::FutureExt;
use futures_util::future::Map;
use meshwork_protocol::store::actors::turns::{CloseTurns, OpenTurns};
use meshwork_protocol::store::flows::family::ReadAncestry;
use meshwork_protocol::store::flows::mailbox::ReadMailbox;
use meshwork_protocol::store::flows::resume::{ReadEvents, ResumeFlow};
use meshwork_protocol::store::flows::runs::{Continue, ReadFlow, Rewind};
use meshwork_protocol::store::flows::signals::{PeekSignals, PostSignal};
use meshwork_protocol::store::flows::steps::{ReadSteps, SaveStep};
use meshwork_protocol::store::inspect::actors::{ListKeys, ReadActors};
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
use meshwork_protocol::store::jobs::attempts::ReadAttempts;
use meshwork_protocol::store::jobs::bulk::{CancelUnstarted, Delete, RunNow};
use meshwork_protocol::store::jobs::claims::{ClaimAndReport, FinishAndClaim};
use meshwork_protocol::store::jobs::output::{
    AppendOutput, ReadOutput, ReadOutputEnds, ReadRevisions,
};
use meshwork_protocol::store::jobs::retention::requests::{ListEnded, PruneListed};
use meshwork_protocol::store::jobs::retry::ReadBursts;
use meshwork_protocol::store::jobs::schedules::{ReadSchedules, SwapSchedule};
use meshwork_protocol::store::jobs::serial_chunks::{CommitSerialChunk, ReadSerialChunk};
use meshwork_protocol::store::nodes::relay::{SendHints, SwapParcels};
use meshwork_protocol::store::nodes::reports::{
    CheckWrites, ForgetNodes, ListCrashed, ListNodes, RequestDrain, WriteReport,
};
use meshwork_protocol::store::{
    Cancel, CancelledDependants, CheckRetry, ClaimDue, ClaimsOf, CountJobs, DeclareLeaseEnd,
    Finish, HandlersOf, Identify, Insert, LeaseOf, Leases, ListJobs, ListLimits, ListQueues,
    Lookup, NextDue, NoteProgress, Prune, ReadJob, ReadPrerequisites, ReadWaits, Readopt, Reap,
    Register, Release, Renew, Request, Retake, Retire, RetryJobs, SetLimit, SetPaused, Shrink,
    Start, StoreError, StoreResult, Transfer, Unserved, Unstart, WasQueueUsed,
};

/// A request to a store, as a message.
#[derive(Clone, Debug)]
pub struct Call<R>(pub R);

impl<R: Request> Message for Call<R> {
    type Result = StoreResult<R::Response>;
}

/// The future of a store's reply to a [`Call`].
pub type ReplyFuture<R> = Map<
    RecipientRequest<Call<R>>,
    fn(
        Result<StoreResult<<R as Request>::Response>, MailboxError>,
    ) -> StoreResult<<R as Request>::Response>,
>;

/// Extension methods for sending a request to a store.
pub trait AskStore<R: Request> {
    /// Sends `request` immediately, in order with other messages. The returned future only waits
    /// for the reply.
    ///
    /// # Errors
    /// Returns the request's own errors, or [`StoreError::Stopped`] if the store has stopped. In
    /// that case the request may or may not have been executed.
    fn call(&self, request: R) -> ReplyFuture<R>;

    /// Sends `request` and discards the reply.
    fn tell(&self, request: R);
}

impl<R> AskStore<R> for Recipient<Call<R>>
where
    R: Request + Send + 'static,
    R::Response: Send,
{
    fn call(&self, request: R) -> ReplyFuture<R> {
        self.send(Call(request)).map(|answer| answer.unwrap_or(Err(StoreError::Stopped)))
    }

    fn tell(&self, request: R) {
        self.do_send(Call(request));
    }
}

/// Closes the store after all earlier requests. Later requests are rejected.
#[derive(Clone, Debug, Message)]
#[rtype(result = "()")]
pub struct Close;

/// A request that can be sent through a [`StoreHandle`]. Every store request implements this.
pub trait StoreRequest: Request + Send + Sized + 'static {
    /// Returns the recipient for this type of request.
    fn recipient(store: &StoreHandle) -> &Recipient<Call<Self>>;
}

macro_rules! store_handle {
    ($($field:ident: $request:ident),* $(,)?) => {
        /// A handle to a store, with one recipient for each type of request. It is cheap to clone
        /// and can be used on any arbiter.
        #[derive(Clone)]
        pub struct StoreHandle {
            $(#[doc = concat!("Takes [`", stringify!($request), "`].")]
            pub $field: Recipient<Call<$request>>,)*
            /// The recipient of [`Close`].
            pub close: Recipient<Close>,
        }

        impl StoreHandle {
            /// Creates a handle to the store actor at `addr`.
            pub fn of<A>(addr: &Addr<A>) -> Self
            where
                A: Actor + Handler<Close> $(+ Handler<Call<$request>>)*,
                A::Context: ToEnvelope<A, Close> $(+ ToEnvelope<A, Call<$request>>)*,
            {
                Self {
                    $($field: addr.clone().recipient(),)*
                    close: addr.clone().recipient(),
                }
            }
        }

        $(impl StoreRequest for $request {
            fn recipient(store: &StoreHandle) -> &Recipient<Call<Self>> {
                &store.$field
            }
        })*
    };
}

store_handle! {
    insert: Insert,
    claim: ClaimDue,
    claim_and_report: ClaimAndReport,
    finish_and_claim: FinishAndClaim,
    route: Route,
    start: Start,
    unstart: Unstart,
    finish: Finish,
    progress: NoteProgress,
    append_output: AppendOutput,
    read_output: ReadOutput,
    output_ends: ReadOutputEnds,
    revisions: ReadRevisions,
    save_step: SaveStep,
    steps: ReadSteps,
    flow: ReadFlow,
    resume_flow: ResumeFlow,
    read_events: ReadEvents,
    continue_flow: Continue,
    rewind: Rewind,
    read_turn: ReadSerialChunk,
    commit_turn: CommitSerialChunk,
    open_turns: OpenTurns,
    close_turns: CloseTurns,
    signal: PostSignal,
    mailbox: ReadMailbox,
    peek_signals: PeekSignals,
    kin: ReadAncestry,
    step_times: ReadStepTimes,
    ties: ReadChildEntries,
    busy_steps: FindBusySteps,
    compensated: FindCompensated,
    transfer: Transfer,
    retake: Retake,
    release: Release,
    identify: Identify,
    register: Register,
    lease_of: LeaseOf,
    renew: Renew,
    leases: Leases,
    reap: Reap,
    foretell: DeclareLeaseEnd,
    retire: Retire,
    write_report: WriteReport,
    list_nodes: ListNodes,
    list_crashed: ListCrashed,
    forget_nodes: ForgetNodes,
    list_ended: ListEnded,
    read_clock: ReadClock,
    prune_listed: PruneListed,
    read_attempts: ReadAttempts,
    check_writes: CheckWrites,
    request_drain: RequestDrain,
    claims_of: ClaimsOf,
    readopt: Readopt,
    lookup: Lookup,
    send_hints: SendHints,
    swap_parcels: SwapParcels,
    cancel: Cancel,
    count: CountJobs,
    read_census: ReadCensus,
    claim_census: ClaimCensus,
    write_census: WriteCensus,
    basis: ReadBasis,
    lanes: ListLanes,
    scan_jobs: ScanJobs,
    sample_jobs: SampleJobs,
    sample_arrivals: SampleArrivals,
    find_stuck: FindStuck,
    list_keys: ListKeys,
    read_actors: ReadActors,
    next_due: NextDue,
    handlers_of: HandlersOf,
    unserved: Unserved,
    list: ListJobs,
    scan: Scan,
    horizon: ReadHorizon,
    describe: Describe,
    run_now: RunNow,
    cancel_unstarted: CancelUnstarted,
    delete: Delete,
    read: ReadJob,
    options: ReadOptions,
    prerequisites: ReadPrerequisites,
    waits: ReadWaits,
    replay: RetryJobs,
    check_replay: CheckRetry,
    dependants: CancelledDependants,
    bursts: ReadBursts,
    prune: Prune,
    shrink: Shrink,
    read_schedules: ReadSchedules,
    swap_schedule: SwapSchedule,
    set_paused: SetPaused,
    was_queue_used: WasQueueUsed,
    list_queues: ListQueues,
    set_limit: SetLimit,
    list_limits: ListLimits,
}

impl StoreHandle {
    /// Sends a request to the store and returns its reply, like [`AskStore::call`].
    pub fn call<R: StoreRequest<Response: Send>>(&self, request: R) -> ReplyFuture<R> {
        R::recipient(self).call(request)
    }

    /// Closes the store after all earlier requests. The future completes when the store's files are
    /// closed.
    pub fn close(&self) -> impl Future<Output = ()> + Send + use<> {
        // A store that has already stopped counts as closed.
        self.close.send(Close).map(drop)
    }
}
