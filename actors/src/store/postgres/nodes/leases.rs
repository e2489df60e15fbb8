//! Registers, renews and ends leases.
//!
//! A renewal takes no lease lock, so it does not wait for the exchanges that rely on the lease. If
//! jobs finish because a lease ends, their dependants are updated after the commit. That work can
//! therefore neither roll back a renewal nor delay the takeover of a dead node's jobs.

use std::time::Duration;

use actix_rt::time::Instant;
use futures_util::future::LocalBoxFuture;
use meshwork_protocol::id::{
    FencingToken, Generation, HandlerName, NodeId, Owner, QueueName, StoreId,
};
use meshwork_protocol::job::Claim;
use meshwork_protocol::job::handlers::{HandlerSet, HandlersDigest};
use meshwork_protocol::store::nodes::recovery::{LeaseEnd, next_generation};
use meshwork_protocol::store::{
    ClaimsOf, DeclareLeaseEnd, HandlersOf, Holdings, Identify, LeaseOf, LeaseRow, Leases, Reap,
    Reaped, Register, Registered, Renew, Renewal, Retire, StoreError, StoreResult, queue_name,
    unless_default,
};
use tokio::time::timeout_at;
use tokio_postgres::Row;
use uuid::Uuid;

use super::recovery::{orphan, withdraw_strikes};
use crate::store::postgres::connection::{PgConnection, PgError};
use crate::store::postgres::maintenance::{settle_rest, tidy};
use crate::store::postgres::query::{Query, query};
use crate::store::postgres::read::Read;
use crate::store::postgres::request_queue::PendingRequest;
use crate::store::postgres::rows::{RowError, job_id, millis, number, unsigned};
use crate::store::postgres::session::{AccessMode, PgSession, RetryState};
use crate::store::postgres::task::Task;

const LEASE: &str = "
    SELECT id, generation, renewals, reaped, gossip, process, handlers, term_ms FROM meshwork.nodes
    WHERE id = $1 AND generation > 0";
const LEASES: &str = "
    SELECT id, generation, renewals, reaped, gossip, process, handlers, term_ms FROM meshwork.nodes
    WHERE NOT reaped ORDER BY id";
const LOCK_LEASE: &str = "SELECT meshwork.lock_lease($1, true)";
/// Terminates the stalled exchanges of an expired lease. The server cannot commit an exchange until
/// it has sent the reply, and a frozen node does not read the reply.
const END_EXCHANGES: &str = "
    SELECT pg_terminate_backend(a.pid) FROM meshwork.lease_holders($1) h(pid) JOIN pg_stat_activity a ON a.pid = h.pid
    WHERE a.wait_event = 'ClientWrite'
        AND EXISTS (SELECT FROM meshwork.nodes n WHERE n.id = $1 AND n.generation = $2 AND n.renewals = $3)";
/// Locks a lease that has not been reaped. Unless `$3` is NULL, the renewal count must equal `$3`.
const LIVE: &str = "
    SELECT seq FROM meshwork.nodes
    WHERE id = $1 AND generation = $2 AND NOT reaped AND renewals = coalesce($3, renewals) FOR UPDATE";
const PREVIOUS: &str = "
    SELECT n.seq, n.generation, n.stamp, n.epoch < s.rewound, n.struck FROM meshwork.nodes n, meshwork.store s
    WHERE n.id = $1 FOR UPDATE OF n";
const NOTE_HANDLERS: &str = "
    INSERT INTO meshwork.handler_sets (digest, handler) SELECT $1, meshwork.lane(name, 'default') FROM unnest($2) name
    ON CONFLICT DO NOTHING";
const NOTE_QUEUES: &str = "
    INSERT INTO meshwork.set_queues (digest, queues) SELECT $1, $2 WHERE $2 IS NOT NULL ON CONFLICT DO NOTHING";
/// Begins a lease.
const REGISTER: &str = "
    UPDATE meshwork.nodes SET generation = $2, renewals = 0, reaped = false, gossip = $3, handlers = $4, slots = $5,
        process = $6, foretold = 0, stamp = $7, epoch = (SELECT s.epoch FROM meshwork.store s),
        queues = (SELECT q.queues FROM meshwork.set_queues q WHERE q.digest = $4),
        must_drain = false, struck = NULL, term_ms = $8, renewed_ms = meshwork.unix_ms()
    WHERE seq = $1";
/// Marks a lease as reaped and records how it ended, to distinguish a shutdown from a crash.
const END: &str = "
    UPDATE meshwork.nodes SET reaped = true, foretold = coalesce(nullif(foretold, 0), $2) WHERE seq = $1";
/// Deletes a node's report. Skips a locked row, because the node may have frozen while writing it.
const DELETE_REPORT: &str = "
    DELETE FROM meshwork.node_reports
    WHERE node = (SELECT r.node FROM meshwork.node_reports r WHERE r.node = $1 FOR UPDATE SKIP LOCKED)";

/// Waits until the store's connection for job requests is open. Without that connection a node can
/// neither start nor finish its jobs, so it must not hold a lease.
async fn await_jobs_connection(session: &PgSession, deadline: Instant) -> StoreResult<()> {
    let mut conn = session.database.jobs_connection().subscribe();
    let is_decided = |conn: &StoreResult<()>| !conn.as_ref().is_err_and(StoreError::is_retryable);
    drop(timeout_at(deadline, conn.wait_for(is_decided)).await);
    conn.borrow().clone()
}

impl Task for Identify {
    async fn run(&self, session: &mut PgSession, deadline: Instant) -> StoreResult<StoreId> {
        let identify = async |conn: &PgConnection| {
            let name =
                query!("UPDATE meshwork.store SET mesh = $1 WHERE mesh IS NULL", &*self.mesh);
            let rows = conn.commit(&[name, query!("SELECT mesh FROM meshwork.store")]).await?;
            Ok(rows.iter().flatten().next().map(|row| row.try_get::<_, String>(0)).transpose()?)
        };
        match session.transact(AccessMode::Idempotent, deadline, identify).await? {
            Some(known) if known != self.mesh => Err(StoreError::OtherMesh(known)),
            _ => Ok(StoreId(session.database.id().unsigned_abs())),
        }
    }
}

impl Task for Register {
    async fn run(&self, session: &mut PgSession, deadline: Instant) -> StoreResult<Registered> {
        await_jobs_connection(session, deadline).await?;
        let stamp = session.database.state().registration;
        let attempt = async |conn: &PgConnection| register(conn, self, stamp).await;
        let registered = session.transact(AccessMode::Idempotent, deadline, attempt).await?;
        let owner = Owner { node: self.node.clone(), generation: registered.generation };
        let next = *session.database.stamps(1).start();
        {
            let mut state = session.database.state();
            state.registration = next;
            state.history.note_lease(&owner, 0);
        }
        settle_rest(session).await;
        Ok(registered)
    }
}

async fn register(
    conn: &PgConnection,
    request: &Register,
    stamp: i64,
) -> Result<Registered, PgError> {
    let name = request.node.as_str();
    let [_, _, rows] = conn
        .run([
            query!(LOCK_LEASE, name),
            query!("SELECT meshwork.node($1)", name),
            query!(PREVIOUS, name),
        ])
        .await?;
    let row = rows.first().ok_or_else(|| conn.database.failed("the node's row is missing"))?;
    let (seq, previous): (i32, u64) = (row.try_get(0)?, unsigned(row.try_get(1)?)?);
    let is_own = row.try_get::<_, Option<i64>>(2)? == Some(stamp);
    let was_rewound: bool = row.try_get(3)?;
    // A stored generation below the caller's is not a conflict if the store has lost commits,
    // because the caller's last registration may be among them.
    let is_taken = |over: Generation| previous > over.0 || previous < over.0 && !was_rewound;
    if !is_own && request.over.is_some_and(is_taken) {
        return Err(StoreError::Taken(request.node.clone(), Generation(previous)).into());
    }
    let generation = next_generation(previous, request.at_least)?;
    let Reaped { buffered, interrupted, dead } =
        orphan(conn, seq, LeaseEnd::of_registration(request.ended)).await?;
    if !request.ended {
        withdraw_strikes(conn, row.try_get(4)?).await?;
    }
    let digest = number(request.handlers.digest().0);
    let handlers: Vec<&str> = request.handlers.names().map(HandlerName::as_str).collect();
    let gossip = request.gossip.map(|gossip| gossip.to_string());
    let (slots, process) =
        (i64::from(request.slots), request.process.as_ref().map(ToString::to_string));
    let term_ms = request.term.map(millis);
    let defaults: Vec<_> = request.handlers.defaults().map(|(_, defaults)| defaults).collect();
    let queues: Vec<&str> = defaults.iter().map(|it| queue_name(it.queue.as_ref())).collect();
    let attempts: Vec<i64> = defaults.iter().map(|it| it.max_attempts.into()).collect();
    conn.commit(&[
        query!(NOTE_HANDLERS, digest, &*handlers),
        query!(NOTE_QUEUES, digest, request.handlers.queues()),
        query!(REGISTER, seq, number(generation.0), gossip, digest, slots, process, stamp, term_ms),
        query!(
            "SELECT meshwork.record_defaults($1, $2, $3, $4, $5)",
            seq,
            &*handlers,
            queues,
            attempts,
            defaults.iter().map(|it| it.has_failure_handler).collect::<Vec<_>>()
        ),
    ])
    .await?;
    Ok(Registered {
        generation,
        begun: interrupted.len(),
        requeued: [buffered, interrupted].concat(),
        dead,
    })
}

impl Task for Renew {
    async fn run(&self, session: &mut PgSession, deadline: Instant) -> StoreResult<Renewal> {
        renew(session, deadline, &self.owner).await.map(|(renewal, _)| renewal)
    }

    fn serve(asked: Box<PendingRequest<Self>>, session: &mut PgSession) -> LocalBoxFuture<'_, ()> {
        Box::pin(async move {
            let renewed = renew(session, asked.deadline, &asked.request.owner).await;
            let is_untidy = matches!(renewed, Ok((_, true)));
            asked.answer(renewed.map(|(renewal, _)| renewal));
            if is_untidy {
                tidy(session).await;
            }
        })
    }
}

/// Renews a lease. Returns the reply, and whether the caller should run `tidy`.
async fn renew(
    session: &mut PgSession,
    deadline: Instant,
    owner: &Owner,
) -> StoreResult<(Renewal, bool)> {
    await_jobs_connection(session, deadline).await?;
    let renew = async |conn: &PgConnection, _| {
        let database = &conn.database;
        let (name, generation) = (owner.node.as_str(), number(owner.generation.0));
        let sql = "SELECT * FROM meshwork.renew($1, $2, $3, $4)";
        let row = conn
            .call(query!(sql, database.epoch(), name, generation, database.claim_memo()))
            .await?;
        database.check(database.id(), row.try_get(1)?)?;
        let renewals: Option<i64> = row.try_get(0)?;
        let renewals = renewals.ok_or_else(|| StoreError::LeaseLost(owner.clone()))?;
        let ids = row.try_get::<_, Option<Vec<Uuid>>>(2)?.into_iter().flatten();
        let tokens = row.try_get::<_, Option<Vec<i64>>>(3)?.into_iter().flatten();
        let claim = |(id, token): (Uuid, i64)| Claim {
            job: job_id(id),
            token: FencingToken(token.unsigned_abs()),
        };
        let cancelled = ids.zip(tokens).map(claim).collect();
        let weights_version = row.try_get::<_, i64>(6)?.unsigned_abs();
        let renewal = Renewal { cancelled, is_drain_requested: row.try_get(5)?, weights_version };
        Ok((renewals, renewal, row.try_get(4)?))
    };
    let mut tries = RetryState::new(AccessMode::Idempotent, deadline);
    let (renewals, renewal, is_untidy) = session.run(&mut tries, renew).await?;
    session.database.state().history.note_lease(owner, renewals);
    Ok((renewal, is_untidy))
}

impl Task for Reap {
    async fn run(&self, session: &mut PgSession, deadline: Instant) -> StoreResult<Option<Reaped>> {
        let (renewals, how) = (Some(number(self.renewals)), LeaseEnd::of_reap(self.ended));
        end(session, deadline, &self.owner, renewals, how).await
    }
}

impl Task for Retire {
    async fn run(&self, session: &mut PgSession, deadline: Instant) -> StoreResult<usize> {
        let reaped = end(session, deadline, &self.owner, None, LeaseEnd::Stop).await?;
        Ok(reaped.map_or(0, |reaped| reaped.buffered.len() + reaped.interrupted.len()))
    }
}

/// Ends a lease and releases its jobs. Does nothing if the lease has already ended, or if its
/// renewal count differs from `renewals`.
async fn end(
    session: &mut PgSession,
    deadline: Instant,
    owner: &Owner,
    renewals: Option<i64>,
    how: LeaseEnd,
) -> StoreResult<Option<Reaped>> {
    let (name, generation) = (owner.node.as_str(), number(owner.generation.0));
    let end = async |conn: &PgConnection| {
        let [_, _, rows] = conn
            .run([
                query!(END_EXCHANGES, name, generation, renewals),
                query!(LOCK_LEASE, name),
                query!(LIVE, name, generation, renewals),
            ])
            .await?;
        let Some(row) = rows.first() else { return Ok(None) };
        let seq: i32 = row.try_get(0)?;
        let reaped = orphan(conn, seq, how).await?;
        conn.commit(&[query!(END, seq, how as i16), query!(DELETE_REPORT, seq)]).await?;
        Ok(Some(reaped))
    };
    let reaped = session.transact(AccessMode::Idempotent, deadline, end).await?;
    settle_rest(session).await;
    Ok(reaped)
}

impl Task for DeclareLeaseEnd {
    async fn run(&self, session: &mut PgSession, deadline: Instant) -> StoreResult<()> {
        let sql = "UPDATE meshwork.nodes SET foretold = $3 WHERE id = $1 AND generation = $2 AND NOT reaped";
        let (name, generation) = (self.owner.node.as_str(), number(self.owner.generation.0));
        let declare = async |conn: &PgConnection| {
            conn.commit(&[query!(sql, name, generation, self.end as i16)]).await.map(drop)
        };
        session.transact(AccessMode::Idempotent, deadline, declare).await
    }
}

impl Read for LeaseOf {
    fn query(&self) -> Query<'_> {
        query!(LEASE, self.node.as_str())
    }

    fn response(&self, rows: &[Row]) -> Result<Option<LeaseRow>, RowError> {
        rows.first().map(lease).transpose()
    }
}

impl Read for Leases {
    fn query(&self) -> Query<'_> {
        query!(LEASES)
    }

    fn response(&self, rows: &[Row]) -> Result<Vec<LeaseRow>, RowError> {
        rows.iter().map(lease).collect()
    }
}

fn lease(row: &Row) -> Result<LeaseRow, RowError> {
    Ok(LeaseRow {
        owner: Owner {
            node: NodeId::new(row.try_get::<_, &str>(0)?)?,
            generation: Generation(unsigned(row.try_get(1)?)?),
        },
        renewals: unsigned(row.try_get(2)?)?,
        reaped: row.try_get(3)?,
        gossip: row.try_get::<_, Option<&str>>(4)?.map(str::parse).transpose()?,
        process: row.try_get::<_, Option<&str>>(5)?.map(Into::into),
        handlers: HandlersDigest(unsigned(row.try_get(6)?)?),
        term: row
            .try_get::<_, Option<i64>>(7)?
            .map(unsigned)
            .transpose()?
            .map(Duration::from_millis),
    })
}

const CLAIMS_OF: &str = "
    SELECT s.id, s.token, s.started IS NOT NULL, s.started IS NOT NULL AND (
        SELECT j.at_most_once OR s.attempts >= j.max_attempts FROM meshwork.jobs j WHERE j.id = s.id
    )
    FROM ONLY meshwork.job_states s
    WHERE s.owner = (SELECT n.seq FROM meshwork.nodes n WHERE n.id = $1 AND n.generation = $2)
        AND s.state = {CLAIMED} ORDER BY s.seq";

impl Read for ClaimsOf {
    fn query(&self) -> Query<'_> {
        query!(CLAIMS_OF, self.owner.node.as_str(), number(self.owner.generation.0))
    }

    fn response(&self, rows: &[Row]) -> Result<Holdings, RowError> {
        let mut holdings = Holdings::default();
        for row in rows {
            let (job, token) = (job_id(row.try_get(0)?), FencingToken(unsigned(row.try_get(1)?)?));
            holdings.add(Claim { job, token }, row.try_get(2)?, row.try_get(3)?);
        }
        Ok(holdings)
    }
}

impl Read for HandlersOf {
    fn query(&self) -> Query<'_> {
        query!(
            "
        SELECT h.name, (SELECT q.queues FROM meshwork.set_queues q WHERE q.digest = $1)
        FROM meshwork.handler_sets s JOIN meshwork.handlers h ON h.seq = s.handler
        WHERE s.digest = $1",
            number(self.digest.0)
        )
    }

    fn response(&self, rows: &[Row]) -> Result<Option<HandlerSet>, RowError> {
        let name = |row: &Row| Ok::<_, RowError>(HandlerName::new(row.try_get::<_, &str>(0)?)?);
        let names = rows.iter().map(name).collect::<Result<Vec<_>, _>>()?;
        let queues = rows.first().map(|row| row.try_get::<_, Option<Vec<&str>>>(1)).transpose()?;
        let queues = queues.flatten().into_iter().flatten().map(QueueName::new);
        let queues = queues.map(|queue| queue.map(unless_default)).collect::<Result<_, _>>()?;
        let set = HandlerSet::new(names).unwrap_or_default().in_queues(queues);
        // The digest differs if another program has changed the rows. No node registered the
        // resulting handler set, so treat it as unknown.
        Ok((set.digest() == self.digest).then_some(set))
    }
}
