//! `MemoryStore` keeps jobs in memory, for tests and for applications that need no durability.
//!
//! It owns a [`JobTable`]. It receives every store request and `Close`, replies immediately, and
//! sends no other messages. If it dies, all jobs are lost. Several nodes in one process can share
//! it by cloning its handle.

use actix::prelude::*;
use meshwork_protocol::dispatch::notice::Notice;
use meshwork_protocol::id::StoreId;
use meshwork_protocol::store::fair_queue::Account;
use meshwork_protocol::store::{Apply, CrashRule, JobTable, Request, StoreTime};
use meshwork_protocol::wire::nudge::Nudge;
use tokio::sync::mpsc;

use super::bounds::MAILBOX_MAX;
use super::clock::StoreClock;
use super::messages::{AnyCall, Close, Serve};
use super::notices::Notices;
use super::reply::Caller;
use crate::runtime::fair::FairContext;
use crate::runtime::start::{DeathReporter, RunningActor, Unstarted, node_actor};

/// A store that keeps its jobs only in memory.
#[derive(Debug)]
pub struct MemoryStore {
    table: JobTable,
    clock: StoreClock,
    /// The offset of the store's monotonic clock from the uptime.
    ahead_ms: u64,
    closed: bool,
    /// Notifies the listener when dependent jobs become due, and when a job's mailbox has a new
    /// entry.
    notices: Option<mpsc::Sender<Notice>>,
}

impl MemoryStore {
    /// Creates an empty store that reads `clock` and applies `crash_rule` to crashed jobs.
    pub fn new(clock: StoreClock, crash_rule: CrashRule) -> Self {
        Self {
            table: JobTable::new(StoreId(fastrand::u64(..) >> 1), crash_rule),
            ahead_ms: clock.unix_ms().saturating_sub(clock.uptime_ms()),
            clock,
            closed: false,
            notices: None,
        }
    }

    /// Returns the store's notices, such as that a job became due because another one finished.
    /// Only one listener is supported.
    pub fn notices(&mut self) -> Notices {
        let (sender, notices) = Notices::new();
        self.notices = Some(sender);
        notices
    }

    /// Starts an empty store at the address `slot`, and returns it with its [notices](Self::notices).
    // Not inlined, so that the caller's crate does not compile the code that drops the tables.
    #[inline(never)]
    pub fn start_empty(
        slot: Unstarted<Self>,
        arbiter: &ArbiterHandle,
        deaths: &DeathReporter,
        clock: StoreClock,
        crash_rule: CrashRule,
    ) -> (RunningActor, Notices) {
        let mut store = Self::new(clock, crash_rule);
        let notices = store.notices();
        (slot.start(arbiter, deaths, |_| store), notices)
    }

    fn now(&self) -> StoreTime {
        StoreTime {
            unix_ms: self.clock.unix_ms(),
            monotonic_ms: self.clock.uptime_ms().saturating_add(self.ahead_ms),
        }
    }

    fn send_notices(&mut self) {
        if let Some(priority) = self.table.take_released()
            && let Some(notices) = &self.notices
        {
            // If the channel is full, the unread notices make this one redundant.
            let _ = notices.try_send(Notice::Nudge(Nudge::now(priority)));
        }
        if let Some(notices) = &self.notices {
            for (job, source) in self.table.take_mail() {
                let _ = notices.try_send(Notice::Mail { job, source });
            }
        }
    }
}

impl Default for MemoryStore {
    fn default() -> Self {
        Self::new(StoreClock::default(), CrashRule::default())
    }
}

node_actor!(MemoryStore);

impl Actor for MemoryStore {
    type Context = FairContext<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        ctx.set_mailbox_capacity(MAILBOX_MAX);
    }
}

impl Handler<AnyCall> for MemoryStore {
    type Result = ();

    fn handle(&mut self, call: AnyCall, ctx: &mut Self::Context) {
        call.dispatch(self, ctx);
    }
}

impl<R: Request> Serve<R> for MemoryStore
where
    JobTable: Apply<R>,
{
    fn serve(
        &mut self,
        request: R,
        _: Option<Account>,
        caller: Option<Caller<R::Response>>,
        _: &mut Self::Context,
    ) {
        if self.closed {
            // Returning drops `caller`, which fails the request with `StoreError::Stopped`.
            return;
        }
        let answer = self.table.apply(self.now(), &request);
        self.send_notices();
        if let Some(caller) = caller {
            caller.send(answer);
        }
    }
}

impl Handler<Close> for MemoryStore {
    type Result = ();

    fn handle(&mut self, _: Close, ctx: &mut Self::Context) {
        self.closed = true;
        ctx.stop();
    }
}
