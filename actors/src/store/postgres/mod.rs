//! `PostgresStore` keeps jobs in PostgreSQL, or a compatible server, for meshes that span machines.
//!
//! It owns four connections and a pool. It receives every store request, sends only replies, and
//! never blocks a thread. If it dies, the requests that it has already received still complete.
//!
//! The four connections serve claims, leases, job updates, and inserts that may be slow or wait for
//! a lock. Lease requests therefore never queue behind other work. Reads use the pool. Requests
//! that arrive while a connection is busy are batched. All times come from the server, so node
//! clocks do not matter.
//!
//! Users' transactions only add rows and never lock existing ones, so they cannot block claims,
//! leases, job starts or completions.
//!
//! Invariant: a reply is sent only after the commit that it depends on, and reports the true
//! outcome of that commit even if the connection breaks during it.

mod answers;
mod claims;
mod functions;
mod insert;
mod inserts;
mod lane;
mod leases;
mod notices;
mod operator;
mod options;
mod place;
#[cfg(test)]
mod plans;
mod queues;
mod reads;
mod relations;
mod rows;
mod schema;
mod server;
mod session;
mod settle;
mod starts;
mod statements;
mod tls;
mod transactions;
mod writes;

use std::fmt;
use std::rc::Rc;

use actix::dev::{MessageResponse, OneshotSender};
use actix::prelude::*;
use meshwork_protocol::id::NodeId;
use meshwork_protocol::store::batch::Lane as Turn;
use meshwork_protocol::store::limits::{BATCH_UNITS_MAX, CLAIM_MAX, PRUNE_MAX};
use meshwork_protocol::store::{
    Cancel, ClaimDue, ClaimsOf, CountJobs, Finish, Foretell, HandlersOf, Identify, Insert, LeaseOf,
    Leases, ListJobs, ListQueues, Lookup, NextDue, NoteProgress, Prune, ReadJob, ReadPrerequisites,
    Readopt, Reap, Register, Release, Renew, Replay, Request, Retake, Retire, SetPaused, Start,
    StoreResult, Transfer, Unserved, Unstart,
};
use tokio::sync::oneshot;

use self::answers::{Write, has_unique_key, units};
use self::claims::Claimer;
pub use self::insert::insert;
use self::lane::{Lane, Pending};
use self::leases::{Keeper, LeaseRequest};
pub use self::options::{PASSWORD_VARIABLE, PostgresOptions, UrlError};
pub use self::place::ConnectError;
use self::place::Place;
use self::reads::Reads;
pub use self::server::ServerFacts;
use self::session::Session;
use self::starts::Starts;
pub use self::transactions::{JobTransaction, Transactions};
use self::writes::Writer;
use super::limits::{INSERT_APART, MAILBOX_MAX};
use super::messages::{Call, Close};
use super::notices::Notices;
use crate::runtime::clock::unix_ms;
use crate::runtime::fair::FairContext;

/// The store in a PostgreSQL database.
pub struct PostgresStore {
    place: Place,
    entrances: Entrances,
}

/// Where requests wait.
#[derive(Clone)]
struct Entrances {
    claims: Lane<Pending<ClaimDue>>,
    leases: Lane<LeaseRequest>,
    writes: Lane<Write>,
    /// Those that nobody else is to wait for.
    inserts: Lane<Write>,
    reads: Reads,
}

impl PostgresStore {
    /// Connects to a database, and makes or updates the tables.
    ///
    /// # Errors
    /// [`ConnectError`], which says what to do about it; the database is as it was.
    pub async fn open(options: PostgresOptions) -> Result<Self, ConnectError> {
        let place = Place::open(options).await?;
        let reads = Reads::new(place.clone());
        let entrances = Entrances {
            claims: Lane::default(),
            leases: Lane::default(),
            writes: Lane::default(),
            inserts: Lane::default(),
            reads,
        };
        Ok(Self { place, entrances })
    }

    /// What the database says of jobs for `node` that no node has accepted. Listened for on the present
    /// arbiter, until it is dropped.
    pub fn notices(&self, node: &NodeId) -> Notices {
        notices::listen(self.place.options().clone(), node.clone())
    }
}

impl fmt::Debug for PostgresStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PostgresStore")
            .field("options", self.place.options())
            .finish_non_exhaustive()
    }
}

impl Actor for PostgresStore {
    type Context = FairContext<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        ctx.set_mailbox_capacity(MAILBOX_MAX);
        let session = || Session::new(self.place.clone());
        let Entrances { claims, leases, writes, inserts, .. } = self.entrances.clone();
        let mut keeper = Keeper::new(session());
        // What an earlier process of the same nodes has counted to, it began from the time too.
        let starts = i64::try_from(unix_ms().saturating_mul(1_000)).unwrap_or_default();
        let starts = Rc::new(Starts::from(starts));
        let mut claimer = Claimer::new(session(), starts.clone());
        let mut writer = Writer::hasty(session(), starts.clone(), inserts.clone());
        let mut inserter = Writer::patient(session(), starts);
        let me = ctx.address();
        served(claims.serve(async move |batch| claimer.run(batch).await), &me);
        served(leases.serve(async move |batch| keeper.run(batch).await), &me);
        served(writes.serve(async move |batch| writer.run(batch).await), &me);
        served(inserts.serve(async move |batch| inserter.run(batch).await), &me);
    }

    fn stopped(&mut self, _: &mut Self::Context) {
        // Stopped without a `Close`, it leaves nothing running.
        let nobody = || oneshot::channel().0;
        self.entrances.claims.close(nobody());
        self.entrances.leases.close(nobody());
        self.entrances.writes.close(nobody());
        self.entrances.inserts.close(nobody());
    }
}

/// Serves a connection until it is closed. The actor does not outlive a panic there: it would answer nobody.
fn served(serve: impl Future<Output = ()> + 'static, store: &Addr<PostgresStore>) {
    struct End(Option<Addr<PostgresStore>>);

    impl End {
        fn forget(mut self) {
            self.0 = None;
        }
    }

    impl Drop for End {
        fn drop(&mut self) {
            if let Some(store) = &self.0 {
                store.do_send(Closed);
            }
        }
    }

    let end = End(Some(store.clone()));
    actix_rt::spawn(async move {
        serve.await;
        end.forget();
    });
}

/// A request to the database.
trait Operation: Request + Sized {
    /// Lets it wait where it belongs.
    fn enter(entrances: &Entrances, asked: Pending<Self>);
}

macro_rules! operations {
    ($lane:ident: $kind:ident, $($request:ident: $units:expr,)*) => {
        $(impl Operation for $request {
            fn enter(entrances: &Entrances, asked: Pending<Self>) {
                let units: fn(&Self) -> usize = $units;
                let units = units(&asked.request).max(1);
                entrances.$lane.push(Turn::Write, units, $kind::$request(asked));
            }
        })*
    };
    (reads: $($request:ident),*) => {
        $(impl Operation for $request {
            fn enter(entrances: &Entrances, asked: Pending<Self>) {
                actix_rt::spawn(entrances.reads.start(asked));
            }
        })*
    };
}

operations! {
    writes: Write,
    Start: |m| m.claims.len(),
    Unstart: |m| m.claims.len(),
    Finish: |m| m.ended.iter().map(|ended| 1 + ended.disposition.text().len() / 1_024).sum(),
    Transfer: |m| m.claims.len(),
    Retake: |m| m.claims.len(),
    Release: |m| m.claims.len(),
    Readopt: |m| m.claims.len(),
    Cancel: |m| m.jobs.len(),
    Prune: |m| m.max.min(PRUNE_MAX),
    NoteProgress: |m| m.progress.len(),
    SetPaused: |_| 1,
    // Not before the requests that the same node sent before it.
    Retire: |_| 1,
}

operations! {
    inserts: Write,
    // It may meet a unique key that somebody's transaction has taken.
    Replay: |m| m.jobs.len(),
}

// Each fills a batch: a renewal waits for one of them at most.
operations! {
    leases: LeaseRequest,
    Identify: |_| BATCH_UNITS_MAX,
    Register: |_| BATCH_UNITS_MAX,
    LeaseOf: |_| BATCH_UNITS_MAX,
    Leases: |_| BATCH_UNITS_MAX,
    Reap: |_| BATCH_UNITS_MAX,
    Foretell: |_| BATCH_UNITS_MAX,
}

operations! {
    reads: ClaimsOf, Lookup, CountJobs, NextDue, HandlersOf, Unserved, ListJobs, ReadJob, ListQueues,
        ReadPrerequisites
}

impl Operation for Renew {
    fn enter(entrances: &Entrances, asked: Pending<Self>) {
        // Before others that wait for the connection: they may have to wait for rows.
        entrances.leases.push(Turn::Lease, 1, LeaseRequest::Renew(asked));
    }
}

impl Operation for Insert {
    fn enter(entrances: &Entrances, asked: Pending<Self>) {
        let units = units(&asked.request);
        let insert = Write::Insert(asked);
        let may_wait = units > INSERT_APART || has_unique_key(&insert);
        let lane = if may_wait { &entrances.inserts } else { &entrances.writes };
        lane.push(Turn::Write, units.max(1), insert);
    }
}

impl Operation for ClaimDue {
    fn enter(entrances: &Entrances, asked: Pending<Self>) {
        let units = 1 + asked.request.max.min(CLAIM_MAX);
        entrances.claims.push(Turn::Write, units, asked);
    }
}

impl<O: Operation> Handler<Call<O>> for PostgresStore {
    type Result = Entering<O>;

    fn handle(&mut self, Call(request): Call<O>, _: &mut Self::Context) -> Self::Result {
        Entering { request, entrances: self.entrances.clone() }
    }
}

/// A request that is answered once it has been committed.
pub struct Entering<O> {
    request: O,
    entrances: Entrances,
}

impl<O: Operation> MessageResponse<PostgresStore, Call<O>> for Entering<O> {
    fn handle(
        self,
        _: &mut FairContext<PostgresStore>,
        caller: Option<OneshotSender<StoreResult<O::Response>>>,
    ) {
        O::enter(&self.entrances, Pending { request: self.request, caller });
    }
}

impl Handler<Close> for PostgresStore {
    type Result = ResponseFuture<()>;

    fn handle(&mut self, _: Close, ctx: &mut Self::Context) -> Self::Result {
        let Entrances { claims, leases, writes, inserts, reads } = self.entrances.clone();
        let me = ctx.address();
        Box::pin(async move {
            // Without an answer the connection's task is gone.
            let (closed, all): (Vec<_>, Vec<_>) = (0..3).map(|_| oneshot::channel()).unzip();
            let closed: Result<[_; 3], _> = closed.try_into();
            if let Ok([of_claims, of_leases, of_writes]) = closed {
                claims.close(of_claims);
                leases.close(of_leases);
                writes.close(of_writes);
            }
            for closed in all {
                let _ = closed.await;
            }
            // What the others had to hand over has arrived there by now.
            let (closed, all) = oneshot::channel();
            inserts.close(closed);
            let _ = all.await;
            reads.close().await;
            me.do_send(Closed);
        })
    }
}

/// To itself: all connections are closed, or one is served no more.
#[derive(Message)]
#[rtype(result = "()")]
struct Closed;

impl Handler<Closed> for PostgresStore {
    type Result = ();

    fn handle(&mut self, _: Closed, ctx: &mut Self::Context) {
        ctx.stop();
    }
}
