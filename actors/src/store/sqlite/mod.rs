//! `SqliteStore` keeps jobs in one SQLite file, which several processes can share.
//!
//! It owns one connection. It receives every store request and sends only replies. It blocks its
//! thread during each commit, so it needs its own arbiter. If it dies, waiting callers get
//! `StoreError::Stopped`, and the file keeps its last committed state.
//!
//! A [`Batcher`] decides which requests are committed together. A reply is sent only after the
//! commit that it depends on. Processes that share the file write one at a time.

#[macro_use]
mod named;

mod actors;
pub mod bounds;
mod clock;
mod columns;
mod connection;
mod database;
mod file;
mod flows;
mod inspect;
mod jobs;
mod layout;
mod library;
mod limits;
mod nodes;
mod operation;
#[cfg(test)]
mod plans;
mod schema;
mod write_lock;

use std::fmt;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use actix::dev::{MessageResponse, OneshotSender};
use actix::prelude::*;
use meshwork_protocol::machine::Machine;
use meshwork_protocol::store::batch::{Batcher, CommitBatch, Effect, Input, Precedence};
use meshwork_protocol::store::bounds::PRUNE_MAX;
use meshwork_protocol::store::fair_queue::Account;

use self::database::{Database, PendingRequest};
pub use self::file::open::{Durability, OpenError, Rewrite, SqliteOptions, make_shrinkable};
use self::jobs::announcements::SLOW_POLL;
use self::jobs::inbox_drain::InboxAdmission;
pub use self::library::wal_reset_bug;
use self::operation::{Operation, QueuedOperation};
use super::bounds::MAILBOX_MAX;
use super::messages::{AnyCall, Close, Serve};
use super::notices::Notices;
use super::reply::Caller;
use crate::platform::filesystem::{Filesystem, Medium};
use crate::runtime::clock::Clock;
use crate::runtime::fair::{FairContext, StartFair};
use crate::runtime::start::node_actor;
use crate::runtime::task::spawn;

/// The schema version that this build reads and writes.
pub const SCHEMA_VERSION: usize = schema::MIGRATIONS.len();

/// A message to the store itself: commit the batcher's next batch.
#[derive(Message)]
#[rtype(result = "()")]
struct Flush;

/// A message to the store itself: import the next rows of the inbox table as jobs.
#[derive(Message)]
#[rtype(result = "()")]
struct AdmitInbox;

type CloseCaller = Option<OneshotSender<()>>;

/// The batcher, which the actor shares with `Closing`. actix passes the reply channel of `Close`
/// only to that response. Both run on the actor's thread, so the lock is never contended.
type SharedBatcher = Arc<Mutex<Batcher<Box<dyn PendingRequest>, CloseCaller>>>;

fn lock(batcher: &SharedBatcher) -> MutexGuard<'_, Batcher<Box<dyn PendingRequest>, CloseCaller>> {
    batcher.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The store in a SQLite file.
pub struct SqliteStore {
    /// `None` once the store is closed.
    database: Option<Database>,
    batcher: SharedBatcher,
    admission: InboxAdmission,
    is_admission_scheduled: bool,
}

/// Fails if the file, or the folder in which it would be created, is on another machine.
fn refuse_remote(path: &Path) -> Result<(), OpenError> {
    let absolute = std::path::absolute(path).unwrap_or_default();
    let filesystem = absolute.ancestors().take(2).find_map(|it| Filesystem::of(it).ok());
    let kind = filesystem.and_then(|it| it.medium.remote());
    kind.map_or(Ok(()), |kind| Err(OpenError::NetworkFilesystem(path.into(), kind)))
}

impl SqliteStore {
    /// Opens the database at `path`, and creates it if the file is missing or empty.
    ///
    /// This call blocks. Start the returned store on its own arbiter.
    ///
    /// # Errors
    /// Returns an [`OpenError`] that names the remedy. The file is left unchanged.
    pub fn open(path: impl AsRef<Path>, options: &SqliteOptions) -> Result<Self, OpenError> {
        refuse_remote(path.as_ref())?;
        let database = Database::open(path.as_ref(), options)?;
        if let Ok(Filesystem { medium: Medium::Network(kind), .. }) = Filesystem::of(path.as_ref())
        {
            tracing::warn!(
                kind,
                runbook = "docs/runbook/stores.md#network-filesystem",
                "the SQLite database may be on a network filesystem, which can corrupt it; if so, move \
                 it to a local disk",
            );
        }
        Ok(Self {
            database: Some(database),
            batcher: Arc::default(),
            admission: InboxAdmission::default(),
            is_admission_scheduled: false,
        })
    }

    /// Opens the store in a file that also holds an application's tables, like [`open`](Self::open).
    ///
    /// If the file has no store yet, one is created, and the names of its tables and indexes all
    /// start with `meshwork_`. From then on, `open` recognizes the file. An existing store keeps
    /// its table names.
    ///
    /// # Errors
    /// Returns an [`OpenError`] that names the remedy.
    pub fn open_shared(path: impl AsRef<Path>, options: &SqliteOptions) -> Result<Self, OpenError> {
        refuse_remote(path.as_ref())?;
        if options.upgrade {
            file::open::share(path.as_ref(), options)?;
        }
        Self::open(path, options).map_err(|error| match error {
            OpenError::NotMeshwork(path) => {
                OpenError::Older { path, found: 0, known: SCHEMA_VERSION as u32 }
            }
            error => error,
        })
    }

    /// Returns notices of jobs that this store's requests made due, or that a process without a lease
    /// inserted. There can be only one listener.
    pub fn notices(&mut self) -> Option<Notices> {
        self.database.as_mut().map(Database::notices)
    }

    /// Passes `input` to the batcher and executes the resulting effects.
    fn input(
        &mut self,
        input: Input<Box<dyn PendingRequest>, CloseCaller>,
        ctx: &mut FairContext<Self>,
    ) {
        lock(&self.batcher).handle(Clock.coarse(), input);
        loop {
            // The lock is not held while a batch is committed.
            let effect = lock(&self.batcher).poll_effect();
            match effect {
                Some(Effect::Commit(mut batch)) => {
                    if let Some(database) = &self.database {
                        self.admission.defer(database, &mut batch);
                    }
                    self.commit(batch);
                    self.schedule_admission(ctx);
                }
                Some(Effect::Closed(callers)) => self.close(callers, ctx),
                Some(effect) => dispatch_effect(effect, ctx),
                None => break,
            }
        }
    }

    /// Looks for announcements and for rows in the inbox table, and schedules the next poll.
    fn poll_file(&mut self, ctx: &mut FairContext<Self>) {
        let Some(database) = &mut self.database else { return };
        database.forward_announcements();
        self.admission.check_inbox(database);
        ctx.run_later(database.poll_interval(), Self::poll_file);
        self.schedule_admission(ctx);
    }

    fn schedule_admission(&mut self, ctx: &mut FairContext<Self>) {
        if self.admission.is_due() && !std::mem::replace(&mut self.is_admission_scheduled, true) {
            // Sending from a spawned task lets waiting requests run first.
            let me = ctx.address();
            spawn(async move { me.do_send(AdmitInbox) });
        }
    }

    /// Imports some rows of the inbox table, and runs the requests that waited for them.
    fn admit(&mut self) {
        let Some(database) = &mut self.database else { return };
        let ready = self.admission.step(database);
        database.forward_announcements();
        self.commit(ready);
    }

    fn commit(&self, CommitBatch { mut writes, mut reads }: CommitBatch<Box<dyn PendingRequest>>) {
        let Some(database) = &self.database else { return };
        if !writes.is_empty() {
            database.write(&mut writes);
            for mut request in writes {
                if request.continues() {
                    let (precedence, units) = (Precedence::Write, PRUNE_MAX);
                    let rest = Input::Arrived { precedence, units, account: None, request };
                    lock(&self.batcher).handle(Clock.coarse(), rest);
                } else {
                    request.reply();
                }
            }
        }
        if !reads.is_empty() {
            database.read(&mut reads);
            reads.into_iter().for_each(PendingRequest::reply);
        }
    }

    fn close(&mut self, callers: Vec<CloseCaller>, ctx: &mut FairContext<Self>) {
        while self.database.is_some() && self.admission.has_requests() {
            self.admit();
        }
        // Close the file before replying, because a caller may then reopen or remove it.
        self.database = None;
        ctx.stop();
        for caller in callers.into_iter().flatten() {
            let _ = caller.send(());
        }
    }
}

/// Executes an effect that does not need the database.
fn dispatch_effect(
    effect: Effect<Box<dyn PendingRequest>, CloseCaller>,
    ctx: &mut FairContext<SqliteStore>,
) {
    match effect {
        Effect::Schedule => {
            // Send from a spawned task. A context that notifies itself would starve the arbiter's
            // other tasks for as long as requests arrive.
            let me = ctx.address();
            spawn(async move { me.do_send(Flush) });
        }
        Effect::Refuse(mut request, error) => {
            request.fail(error);
            request.reply();
        }
        // These effects result only from inputs that `SqliteStore::input` handles.
        Effect::Commit(_) | Effect::Closed(_) => {}
    }
}

impl fmt::Debug for SqliteStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SqliteStore").finish_non_exhaustive()
    }
}

impl SqliteStore {
    /// Starts the actor on the current arbiter, outside a node. Unlike `start_fair`, this method is
    /// not compiled again in the caller's crate.
    #[inline(never)]
    pub fn start_unsupervised(self) -> Addr<Self> {
        self.start_fair().into_addr()
    }
}

node_actor!(SqliteStore);

impl Actor for SqliteStore {
    type Context = FairContext<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        ctx.set_mailbox_capacity(MAILBOX_MAX);
        ctx.run_later(SLOW_POLL, Self::poll_file);
    }
}

impl Handler<Flush> for SqliteStore {
    type Result = ();

    fn handle(&mut self, _: Flush, ctx: &mut Self::Context) {
        self.input(Input::Flush, ctx);
    }
}

impl Handler<AdmitInbox> for SqliteStore {
    type Result = ();

    fn handle(&mut self, _: AdmitInbox, ctx: &mut Self::Context) {
        self.is_admission_scheduled = false;
        self.admit();
        // The rest of a deletion may have been queued.
        self.input(Input::Arriving, ctx);
        self.schedule_admission(ctx);
    }
}

impl Handler<AnyCall> for SqliteStore {
    type Result = ();

    fn handle(&mut self, call: AnyCall, ctx: &mut Self::Context) {
        call.dispatch(self, ctx);
    }
}

impl<O: Operation> Serve<O> for SqliteStore {
    fn serve(
        &mut self,
        operation: O,
        account: Option<Account>,
        caller: Option<Caller<O::Response>>,
        ctx: &mut Self::Context,
    ) {
        // A scheduled flush runs only after the actix mailbox is drained, so lease requests behind
        // a backlog are seen in time. A flood of requests could keep delaying the flush, so
        // `Input::Arriving` also gives the batcher a chance to commit.
        self.input(Input::Arriving, ctx);
        if let Some(response) = self.database.as_ref().and_then(|it| operation.idle_response(it)) {
            if let Some(caller) = caller {
                caller.send(Ok(response));
            }
            return;
        }
        let (precedence, units) = (O::PRECEDENCE, operation.units());
        let request: Box<dyn PendingRequest> = Box::new(QueuedOperation::new(operation, caller));
        let mut batcher = lock(&self.batcher);
        batcher.handle(Clock.coarse(), Input::Arrived { precedence, units, account, request });
        while let Some(effect) = batcher.poll_effect() {
            dispatch_effect(effect, ctx);
        }
    }
}

impl Handler<Close> for SqliteStore {
    type Result = Closing;

    fn handle(&mut self, _: Close, _: &mut Self::Context) -> Self::Result {
        Closing(self.batcher.clone())
    }
}

/// The response to [`Close`], which is sent after the last commit.
pub struct Closing(SharedBatcher);

impl MessageResponse<SqliteStore, Close> for Closing {
    fn handle(self, ctx: &mut FairContext<SqliteStore>, caller: CloseCaller) {
        let mut batcher = lock(&self.0);
        batcher.handle(Clock.coarse(), Input::Close(caller));
        while let Some(effect) = batcher.poll_effect() {
            dispatch_effect(effect, ctx);
        }
    }
}
