//! The task that drives one singleton's [`SingletonCandidate`] and polls its actor. It runs on one
//! of the arbiters that run handlers.
//!
//! The actor is polled only while the lease named in the singleton's record is valid. Other nodes
//! take over only after that lease has ended.

use std::future::{pending, poll_fn};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use actix_rt::time::{sleep, timeout};
use futures_util::future::LocalBoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use meshwork_protocol::durable::singleton::Holder;
use meshwork_protocol::durable::singleton::calls::CALLS_MAX;
use meshwork_protocol::durable::singleton::candidate::{
    Config, Effect, Input, Reading, SingletonCandidate,
};
use meshwork_protocol::durable::singleton::wire::Reply;
use meshwork_protocol::id::Generation;
use meshwork_protocol::job::encoding::phrases::PANICKED;
use meshwork_protocol::machine::Machine;
use meshwork_protocol::store::LeaseOf;
use meshwork_protocol::store::actors::state::State;
use meshwork_protocol::store::jobs::serial_chunks::{
    CommitSerialChunk, Committed, ReadSerialChunk,
};
use meshwork_protocol::time::Instant;
use tokio::sync::{mpsc, watch};
use tokio::task::coop::{consume_budget, unconstrained};

use crate::runtime::clock::{Clock, unix_ms};
use crate::runtime::guard::guarded;
use crate::runtime::identity::Identity;
use crate::runtime::work::WORK;
use crate::singletons::instance::Instance;
use crate::singletons::messages::Incoming;
use crate::store::messages::StoreRecipient;

/// How often an idle actor's lease is checked, so that its connections close soon after the lease
/// is lost.
const LEASE_CHECK_EVERY: Duration = Duration::from_millis(100);

/// One store recipient for each type of request that a singleton's host sends.
#[derive(Clone)]
pub struct StoreRecipients {
    /// Reads the singleton's record.
    pub read: StoreRecipient<ReadSerialChunk>,
    /// Replaces the singleton's record.
    pub commit: StoreRecipient<CommitSerialChunk>,
    /// Reads the lease of the node that holds the singleton.
    pub lease_of: StoreRecipient<LeaseOf>,
}

/// One singleton on one node.
pub struct SingletonHost {
    /// The singleton's name.
    pub name: String,
    /// Creates the actor from its fencing token.
    pub create: Box<dyn Fn(u64) -> Box<dyn Instance> + Send>,
    /// The settings of the singleton's [`SingletonCandidate`].
    pub config: Config,
    /// This node's lease.
    pub identity: Arc<Identity>,
    /// The store.
    pub store: StoreRecipients,
    /// The deadline of the drain, once it is requested.
    pub shutdown: watch::Receiver<Option<Instant>>,
}

/// One run of the actor, from its start to its stop.
struct SingletonRun {
    generation: Generation,
    token: u64,
    /// Created by the first poll, so that its constructor also runs under the lease.
    actor: Option<Box<dyn Instance>>,
}

type Replies = FuturesUnordered<LocalBoxFuture<'static, ()>>;

impl SingletonHost {
    /// Competes for the singleton until the node drains. Then stops the singleton and releases it.
    ///
    /// `requests` is closed when this returns. If its sender is dropped first, the node has failed.
    pub(super) async fn run(self, mut requests: mpsc::Receiver<Incoming>) {
        let mut candidate = SingletonCandidate::new(self.config.clone());
        let (mut run, mut deadline) = (None::<SingletonRun>, None::<Instant>);
        let (mut state, mut replies) = (State::default(), Replies::new());
        let mut reads = FuturesUnordered::new();
        let mut writes = FuturesUnordered::new();
        let mut shutdown = self.shutdown.clone();
        shutdown.mark_changed();
        'compete: loop {
            candidate.handle_timeout(Clock.now());
            while let Some(effect) = candidate.poll_effect() {
                match effect {
                    Effect::Read => reads.push(self.read()),
                    Effect::Write(holder) => writes.push(self.write(&state, &holder)),
                    Effect::Start(generation, token) => {
                        run = Some(SingletonRun { generation, token, actor: None });
                    }
                    Effect::Stop
                        if let Some(SingletonRun { actor: Some(actor), .. }) = &mut run =>
                    {
                        actor.stop();
                    }
                    Effect::Stop | Effect::Abort => {
                        run = None;
                        candidate.handle(Clock.now(), Input::Ended(None));
                    }
                    Effect::Halted(crashes) => self.log_halt(crashes),
                    Effect::Done => break 'compete,
                }
            }
            // Consume tokio's cooperative budget, so that a flood of calls cannot block the thread.
            // The `select!` branches after `poll_actor` ignore the budget, because a busy actor
            // would use it up and starve them.
            consume_budget().await;
            let check_at = run.as_ref().map(|_| Clock.now() + LEASE_CHECK_EVERY);
            let wake_at = check_at.or(candidate.poll_timeout());
            let input = tokio::select! {
                biased;
                Some(()) = replies.next() => continue,
                error = poll_fn(|cx| self.poll_actor(run.as_mut(), deadline, cx)) => {
                    run = None;
                    Input::Ended(error)
                }
                Ok(()) = unconstrained(shutdown.changed()) => {
                    deadline = *shutdown.borrow_and_update();
                    if deadline.is_none() {
                        continue;
                    }
                    Input::Drain
                }
                Some(read) = unconstrained(reads.next()) => Input::Read(read.map(|(read, reading)| {
                    state = read;
                    Box::new(reading)
                })),
                Some(is_committed) = unconstrained(writes.next()) => Input::Written(is_committed),
                incoming = unconstrained(requests.recv()) => {
                    let Some(incoming) = incoming else { return };
                    let open = run.as_ref().filter(|_| deadline.is_none());
                    accept(incoming, open.and_then(|run| run.actor.as_deref()), &replies);
                    continue;
                }
                () = unconstrained(sleep_until(wake_at)) => continue,
            };
            candidate.handle(Clock.now(), input);
        }
        requests.close();
        while let Ok(incoming) = requests.try_recv() {
            accept(incoming, None, &replies);
        }
    }

    /// Polls the actor until its run is over. Returns the reason if the actor panicked or stopped
    /// by itself.
    fn poll_actor(
        &self,
        run: Option<&mut SingletonRun>,
        deadline: Option<Instant>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<String>> {
        let (Some(run), now) = (run, Clock.now()) else { return Poll::Pending };
        if !self.identity.lease_holds(run.generation, now) || deadline.is_some_and(|at| at <= now) {
            return Poll::Ready(None);
        }
        let Err(panic) = ready!(WORK.sync_scope(None, || self.create_and_poll(run, cx))) else {
            tracing::info!(singleton = self.name, "a singleton has stopped");
            return Poll::Ready(Some("the actor stopped by itself".into()));
        };
        tracing::error!(
            singleton = self.name,
            panic,
            runbook = "docs/runbook/jobs.md#failing-singleton",
            "a singleton panicked; starting it again",
        );
        Poll::Ready(Some(format!("the actor {PANICKED}{panic}")))
    }

    fn create_and_poll(
        &self,
        run: &mut SingletonRun,
        cx: &mut Context<'_>,
    ) -> Poll<Result<(), String>> {
        if let Some(actor) = &mut run.actor {
            return actor.poll(cx);
        }
        let token = run.token;
        tracing::info!(singleton = self.name, token, "starting a singleton on this node");
        run.actor.insert(guarded(|| (self.create)(token))?).poll(cx)
    }

    /// Reads the singleton's record and its holder's lease. Ignores store errors, which the lease
    /// keeper reports.
    async fn read(&self) -> Option<(State, Reading)> {
        let (state, _) =
            self.store.read.call(ReadSerialChunk::state(Holder::key(&self.name))).await.ok()?;
        let holder = Holder::decode(&state).ok()?;
        let lease = match holder.lease.clone() {
            Some((node, _)) => self.store.lease_of.call(LeaseOf { node }).await.ok()?,
            None => None,
        };
        let generation = self.identity.generation();
        let reading = Reading { holder, lease, generation, unix_ms: unix_ms() };
        self.identity.lease_holds(generation, Clock.now()).then_some((state, reading))
    }

    fn write(&self, old: &State, holder: &Holder) -> impl Future<Output = bool> + use<> {
        let new = holder.encode(old, fastrand::i64(..));
        let change = Some((Holder::key(&self.name), old.version, new));
        let committed =
            self.store.commit.call(CommitSerialChunk { change, ..CommitSerialChunk::default() });
        committed.map(|committed| matches!(committed, Ok(Committed::Done { .. })))
    }

    fn log_halt(&self, crashes: usize) {
        tracing::error!(
            singleton = self.name,
            crashes,
            runbook = "docs/runbook/jobs.md#failing-singleton",
            "a singleton is halted because the nodes that ran it kept crashing",
        );
    }
}

/// Passes a request to the actor, or rejects it. Sending the reply fails only if the router has
/// stopped.
fn accept((request, router): Incoming, actor: Option<&dyn Instance>, replies: &Replies) {
    match actor {
        None => drop(router.send(Reply::NotHere)),
        Some(_) if replies.len() >= CALLS_MAX => drop(router.send(Reply::Overloaded)),
        Some(actor) => {
            let (limit, mut call) = (request.timeout(), actor.call(request));
            replies.push(Box::pin(async move {
                let reply = timeout(limit, &mut call).await;
                let is_late = reply.is_err();
                drop(router.send(reply.unwrap_or(Reply::TimedOut)));
                if is_late {
                    // Keep the entry in `replies` while the actor holds the message, because
                    // nothing else bounds the actor's inbox.
                    call.await;
                }
            }));
        }
    }
}

async fn sleep_until(at: Option<Instant>) {
    match at {
        Some(at) => sleep(at.saturating_since(Clock.now())).await,
        None => pending().await,
    }
}
