//! The actor interface of a store.
//!
//! Senders use a [`StoreRecipient`] for each request in [`meshwork_protocol::store`]. A store
//! receives all of them as one message type, [`AnyCall`], because actix compiles its channel anew
//! for each pair of actor and message.

use std::fmt;
use std::marker::PhantomData;
use std::ops::{Deref, DerefMut};
use std::sync::Arc;

use actix::dev::ToEnvelope;
use actix::prelude::*;
use futures_util::FutureExt;
use meshwork_protocol::id::Tenant;
use meshwork_protocol::payload::{PayloadKeys, Payloads};
use meshwork_protocol::store::ReadIdentities;
use meshwork_protocol::store::actors::turns::{CloseTurns, OpenTurns};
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
use meshwork_protocol::store::limits::weights::{ListWeights, SetWeight};
use meshwork_protocol::store::nodes::relay::{SendHints, SwapParcels};
use meshwork_protocol::store::nodes::reports::{
    CheckWrites, ForgetNodes, ListCrashed, ListNodes, RequestDrain, WriteReport,
};
use meshwork_protocol::store::nodes::subscribers::ListSubscribers;
use meshwork_protocol::store::{
    Cancel, CancelledDependants, CheckCosts, CheckRetry, ClaimDue, ClaimsOf, CountJobs,
    DeclareLeaseEnd, Finish, HandlersOf, Identify, Insert, LeaseOf, Leases, ListLimits, ListQueues,
    Lookup, NextDue, NoteProgress, Prune, ReadJob, ReadPrerequisites, ReadWaits, Readopt, Reap,
    Register, Release, Renew, Request, Retake, Retire, RetryJobs, SetLimit, SetPaused, Shrink,
    Start, StoreError, StoreResult, Transfer, Unserved, Unstart, WasQueueUsed,
};
use tokio::sync::oneshot;

use super::reply::{AnyReply, Caller, PendingReply, ReplyFuture, erase};

/// A request of any type with its caller, as a message to a store.
#[derive(Message)]
#[rtype(result = "()")]
pub struct AnyCall {
    request: AnyRequest,
    account: Option<Account>,
    caller: Option<oneshot::Sender<AnyReply>>,
}

/// A store that executes requests of type `R`.
pub(super) trait Serve<R: Request>: Actor {
    /// Executes or queues `request`. The reply goes to `caller`.
    fn serve(
        &mut self,
        request: R,
        account: Option<Account>,
        caller: Option<Caller<R::Response>>,
        ctx: &mut Self::Context,
    );
}

/// A request as a message to an actor that stands between the sender and the store. See
/// [`StoreRecipient::through`].
#[derive(Clone, Debug)]
pub struct Call<R>(pub R);

impl<R: Request> Message for Call<R> {
    type Result = StoreResult<R::Response>;
}

/// The address to which requests of type `R` are sent.
pub struct StoreRecipient<R>(pub(super) Box<dyn Destination>, PhantomData<fn(R)>);

impl<R: StoreRequest> StoreRecipient<R> {
    /// Creates a recipient whose requests go to `actor` instead of directly to a store.
    pub fn through(actor: impl Into<Recipient<Call<R>>>) -> Self {
        Self(Box::new(actor.into()), PhantomData)
    }

    /// Sends `request` immediately. The returned future only waits for the reply. A request of the
    /// default [class](Request::CLASS) runs after all earlier ones on its connection.
    ///
    /// # Errors
    /// Returns the request's own errors, or [`StoreError::Stopped`] if the store has stopped. In
    /// that case the request may or may not have been executed.
    pub fn call(&self, request: R) -> ReplyFuture<R::Response> {
        self.call_for(None, request)
    }

    /// Like [`call`](Self::call), for a request on behalf of a single `tenant`. A SQL store runs
    /// the request after that tenant's earlier requests of the same [class](Request::CLASS), but
    /// possibly ahead of any other request.
    ///
    /// # Errors
    /// Fails like `call`.
    pub fn call_for(&self, tenant: Option<Tenant>, request: R) -> ReplyFuture<R::Response> {
        ReplyFuture(self.0.call(Account::of(tenant, R::CLASS), request.into_any()), PhantomData)
    }

    /// Sends `request` and discards the reply.
    pub fn tell(&self, request: R) {
        self.0.tell(Account::of(None, R::CLASS), request.into_any());
    }

    /// Like [`call_for`](Self::call_for), but discards the reply.
    pub fn tell_for(&self, tenant: Tenant, request: R) {
        self.0.tell(Account::of(Some(tenant), R::CLASS), request.into_any());
    }
}

impl<R> Clone for StoreRecipient<R> {
    fn clone(&self) -> Self {
        Self(self.0.boxed_clone(), PhantomData)
    }
}

impl<R> fmt::Debug for StoreRecipient<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StoreRecipient").finish_non_exhaustive()
    }
}

/// The actor behind a [`StoreRecipient`].
pub(super) trait Destination: Send + Sync {
    fn call(&self, account: Option<Account>, request: AnyRequest) -> PendingReply;

    fn tell(&self, account: Option<Account>, request: AnyRequest);

    fn boxed_clone(&self) -> Box<dyn Destination>;
}

impl Destination for Recipient<AnyCall> {
    fn call(&self, account: Option<Account>, request: AnyRequest) -> PendingReply {
        let (caller, reply) = oneshot::channel();
        let Err(SendError::Full(call)) =
            self.try_send(AnyCall { request, account, caller: Some(caller) })
        else {
            return PendingReply::Sent(reply);
        };
        // The mailbox is full, so send through a new sender, as `Recipient::send` does. actix
        // accepts one message from each new sender even then. The message is sent at the first
        // poll.
        let sender = self.clone();
        PendingReply::Indirect(Box::pin(async move {
            let _ = sender.try_send(call);
            drop(sender);
            reply.await.unwrap_or(Err(StoreError::Stopped))
        }))
    }

    fn tell(&self, account: Option<Account>, request: AnyRequest) {
        self.do_send(AnyCall { request, account, caller: None });
    }

    #[inline(never)]
    fn boxed_clone(&self) -> Box<dyn Destination> {
        Box::new(self.clone())
    }
}

impl<R: StoreRequest> Destination for Recipient<Call<R>> {
    fn call(&self, _: Option<Account>, request: AnyRequest) -> PendingReply {
        let reply = self.send(Call(R::from_any(request)));
        PendingReply::Indirect(Box::pin(async {
            erase(reply.await.unwrap_or(Err(StoreError::Stopped)))
        }))
    }

    fn tell(&self, _: Option<Account>, request: AnyRequest) {
        self.do_send(Call(R::from_any(request)));
    }

    fn boxed_clone(&self) -> Box<dyn Destination> {
        Box::new(self.clone())
    }
}

/// Closes the store after all earlier requests. Later requests are rejected.
#[derive(Clone, Debug, Message)]
#[rtype(result = "()")]
pub struct Close;

/// A request that can be sent through a [`StoreHandle`]. Every store request implements this.
pub trait StoreRequest: Payloads + Send + Sized + 'static {
    /// Returns the recipient for this type of request.
    fn recipient(store: &StoreHandle) -> &StoreRecipient<Self>;

    /// Wraps the request in its variant of [`AnyRequest`].
    fn into_any(self) -> AnyRequest;

    /// Reverses [`into_any`](Self::into_any).
    ///
    /// # Panics
    /// Panics if `request` has another type.
    fn from_any(request: AnyRequest) -> Self;
}

/// Replaces a recipient by one that stands in front of it.
pub(super) trait WrapRecipient {
    fn wrap<R: StoreRequest>(&self, recipient: &mut StoreRecipient<R>);
}

macro_rules! store_handle {
    ($($field:ident: $request:ident),* $(,)?) => {
        /// A store request of any type.
        #[allow(clippy::large_enum_variant, reason = "actix boxes the whole message")]
        pub enum AnyRequest {
            $(#[doc = concat!("A [`", stringify!($request), "`].")]
            $request($request),)*
        }

        impl AnyCall {
            /// Passes the request to `store`, unless its caller has given up.
            pub(super) fn dispatch<S>(self, store: &mut S, ctx: &mut S::Context)
            where
                S: Actor $(+ Serve<$request>)*,
            {
                let Self { request, account, caller } = self;
                if caller.as_ref().is_some_and(oneshot::Sender::is_closed) {
                    return;
                }
                match request {
                    $(AnyRequest::$request(request) => {
                        Serve::<$request>::serve(store, request, account, Caller::of(caller), ctx);
                    })*
                }
            }
        }

        /// A handle to a store, with one recipient for each type of request. It is cheap to clone
        /// and can be used on any arbiter.
        #[derive(Clone)]
        pub struct StoreHandle(Arc<AllRecipients>);

        /// The contents of a [`StoreHandle`]: one recipient for each type of request.
        #[derive(Clone)]
        pub struct AllRecipients {
            $(#[doc = concat!("Takes [`", stringify!($request), "`].")]
            pub $field: StoreRecipient<$request>,)*
            /// The recipient of [`Close`].
            pub close: Recipient<Close>,
            /// The keys with which the recipients encrypt payloads. Code that sends a payload any
            /// other way must use them too.
            pub payload_keys: Option<PayloadKeys>,
        }

        impl StoreHandle {
            fn new(calls: &Recipient<AnyCall>, close: Recipient<Close>) -> Self {
                Self(Arc::new(AllRecipients {
                    $($field: StoreRecipient(calls.boxed_clone(), PhantomData),)*
                    close,
                    payload_keys: None,
                }))
            }

            /// Passes the recipient of each request that has payloads to `wrapper`.
            pub(super) fn wrap_recipients(&mut self, wrapper: &impl WrapRecipient) {
                $(if <$request as Payloads>::HAS_PAYLOADS {
                    wrapper.wrap(&mut self.$field);
                })*
            }
        }

        // These methods are `#[inline]`, so that unused ones are not compiled.
        $(impl StoreRequest for $request {
            #[inline]
            fn recipient(store: &StoreHandle) -> &StoreRecipient<Self> {
                &store.$field
            }

            #[inline]
            fn into_any(self) -> AnyRequest {
                AnyRequest::$request(self)
            }

            #[inline]
            fn from_any(request: AnyRequest) -> Self {
                let AnyRequest::$request(request) = request else {
                    panic!("the request has another type")
                };
                request
            }
        })*
    };
}

store_handle! {
    insert: Insert,
    claim: ClaimDue,
    claim_and_report: ClaimAndReport,
    finish_and_claim: FinishAndClaim,
    signal_and_claim: SignalAndClaim,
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
    add_notes: AddNotes,
    read_chunk: ReadSerialChunk,
    commit_chunk: CommitSerialChunk,
    open_turns: OpenTurns,
    close_turns: CloseTurns,
    signal: PostSignal,
    mailbox: ReadMailbox,
    peek_signals: PeekSignals,
    ancestry: ReadAncestry,
    step_times: ReadStepTimes,
    child_entries: ReadChildEntries,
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
    declare_lease_end: DeclareLeaseEnd,
    retire: Retire,
    write_report: WriteReport,
    list_nodes: ListNodes,
    list_crashed: ListCrashed,
    forget_nodes: ForgetNodes,
    list_ended: ListEnded,
    read_clock: ReadClock,
    prune_listed: PruneListed,
    check_writes: CheckWrites,
    request_drain: RequestDrain,
    claims_of: ClaimsOf,
    readopt: Readopt,
    lookup: Lookup,
    send_hints: SendHints,
    swap_parcels: SwapParcels,
    list_subscribers: ListSubscribers,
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
    read_versions: ReadVersions,
    next_due: NextDue,
    handlers_of: HandlersOf,
    unserved: Unserved,
    scan: Scan,
    horizon: ReadHorizon,
    describe: Describe,
    run_now: RunNow,
    cancel_unstarted: CancelUnstarted,
    delete: Delete,
    update: UpdateJobs,
    check_update: CheckUpdate,
    read: ReadJob,
    options: ReadOptions,
    prerequisites: ReadPrerequisites,
    waits: ReadWaits,
    retry: RetryJobs,
    check_retry: CheckRetry,
    dependants: CancelledDependants,
    bursts: ReadBursts,
    identities: ReadIdentities,
    is_key_unwinding: IsKeyUnwinding,
    drop_compensations: DropCompensations,
    prune: Prune,
    shrink: Shrink,
    read_schedules: ReadSchedules,
    swap_schedule: SwapSchedule,
    set_paused: SetPaused,
    was_queue_used: WasQueueUsed,
    list_queues: ListQueues,
    set_limit: SetLimit,
    list_limits: ListLimits,
    check_costs: CheckCosts,
    pause_gate: PauseGate,
    list_pauses: ListPauses,
    set_weight: SetWeight,
    list_weights: ListWeights,
}

impl Deref for StoreHandle {
    type Target = AllRecipients;

    fn deref(&self) -> &AllRecipients {
        &self.0
    }
}

/// Replacing a recipient does not affect the handle's earlier clones.
impl DerefMut for StoreHandle {
    #[inline]
    fn deref_mut(&mut self) -> &mut AllRecipients {
        Arc::make_mut(&mut self.0)
    }
}

impl StoreHandle {
    /// Creates a handle to the store actor at `addr`.
    pub fn of<A>(addr: &Addr<A>) -> Self
    where
        A: Actor + Handler<AnyCall> + Handler<Close>,
        A::Context: ToEnvelope<A, AnyCall> + ToEnvelope<A, Close>,
    {
        Self::new(&addr.clone().recipient(), addr.clone().recipient())
    }

    /// Sends a request to the store and returns its reply, like [`StoreRecipient::call`].
    pub fn call<R: StoreRequest>(&self, request: R) -> ReplyFuture<R::Response> {
        R::recipient(self).call(request)
    }

    /// Closes the store after all earlier requests. The future completes when the store's files are
    /// closed.
    pub fn close(&self) -> impl Future<Output = ()> + Send + use<> {
        // A store that has already stopped counts as closed.
        self.close.send(Close).map(drop)
    }
}
