//! Registers, renews and reaps leases, and releases the jobs of a generation that has ended.
//!
//! A renewal updates no key column, so it does not wait for transactions that have locked the
//! node's row to prevent reaping. If jobs finish as a result of a lease operation, their dependants
//! are updated after the commit. That work can therefore neither roll back a renewal nor delay the
//! takeover of a dead node's jobs.

use meshwork_protocol::id::{FencingToken, Generation, NodeId, Owner, StoreId};
use meshwork_protocol::job::Claim;
use meshwork_protocol::limits::LAPSE_PAUSE;
use meshwork_protocol::store::limits::ATTEMPT_ERRORS_MAX;
use meshwork_protocol::store::rules::{
    Charges, CrashRule, HeldJob, LeaseEnd, Orphaned, next_generation,
};
use meshwork_protocol::store::{
    Foretell, Identify, LeaseOf, LeaseRow, Leases, Reap, Reaped, Register, Registered, Renew,
    Retire, StoreError, StoreResult,
};
use tokio_postgres::Row;
use uuid::Uuid;

use super::lane::{Pending, Waits};
use super::rows::{job_id, millis, number, unsigned, uuid};
use super::session::{Limits, Session, Trouble, Tx, step};
use super::settle::{leave, settle_rest, tidy_if_needed};
use super::statements::FORGET_ERRORS;
use super::transactions::transaction_lock;

/// A request about leases.
pub(super) enum LeaseRequest {
    Identify(Pending<Identify>),
    Register(Pending<Register>),
    LeaseOf(Pending<LeaseOf>),
    Leases(Pending<Leases>),
    Renew(Pending<Renew>),
    Reap(Pending<Reap>),
    Foretell(Pending<Foretell>),
}

impl Waits for LeaseRequest {
    fn fail(self, error: StoreError) {
        match self {
            Self::Identify(asked) => asked.answer(Err(error)),
            Self::Register(asked) => asked.answer(Err(error)),
            Self::LeaseOf(asked) => asked.answer(Err(error)),
            Self::Leases(asked) => asked.answer(Err(error)),
            Self::Renew(asked) => asked.answer(Err(error)),
            Self::Reap(asked) => asked.answer(Err(error)),
            Self::Foretell(asked) => asked.answer(Err(error)),
        }
    }
}

/// What a node holds. The rows are locked in the order in which all do that, and told by their age.
pub(super) const HELD: &str = "
    SELECT held.id, held.started, held.crashes, held.lapses, held.attempts >= j.max_attempts,
        j.at_most_once, held.cancelled, held.serial_key IS NOT NULL OR held.awaited
    FROM (
        SELECT * FROM meshwork.job_states WHERE state = 2 AND owner = $1 ORDER BY id FOR UPDATE
    ) held JOIN meshwork.jobs j ON j.id = held.id ORDER BY held.seq";
pub(super) const REQUEUE: &str = "
    UPDATE meshwork.job_states s SET
        state = u.state, owner = NULL, started = NULL, token = s.token + 1,
        expires_ms = CASE WHEN u.begun THEN NULL ELSE s.expires_ms END,
        cause = u.cause, crashes = u.crashes, lapses = u.lapses, attempts = s.attempts - u.uncounted,
        error = coalesce(u.error, s.error),
        finished_ms = CASE WHEN u.state IN (6, 7) THEN c.unix_ms END,
        due_ms = CASE WHEN u.state = 5 THEN c.steady_ms + $9 ELSE s.due_ms END,
        due_by = CASE WHEN u.state = 5 THEN 1 ELSE s.due_by END,
        suspect = s.suspect OR u.suspect
    FROM unnest($1::uuid[], $2::smallint[], $3::int[], $4::int[], $5::int[], $6::text[], $7::boolean[],
        $8::smallint[], $10::boolean[])
        u(id, state, crashes, lapses, uncounted, error, begun, cause, suspect)
    CROSS JOIN meshwork.clock() c
    WHERE s.id = u.id";
/// The claims of jobs that a node runs and that somebody has cancelled.
pub(super) const CANCELLING: &str = "
    SELECT s.id, s.token FROM meshwork.job_states s
    WHERE s.state = 2 AND s.owner = $1 AND s.cancelled AND s.started IS NOT NULL";
/// Ends the connections whose transactions are those of these jobs, by their locks: the process that has them may
/// be gone or frozen, and others wait for what they have written.
const END_TRANSACTIONS: &str = "
    SELECT pg_terminate_backend(l.pid) FROM pg_locks l
    WHERE l.locktype = 'advisory' AND l.granted AND l.objsubid = 1 AND l.pid <> pg_backend_pid()
        AND l.database = (SELECT oid FROM pg_database WHERE datname = current_database())
        AND ((l.classid::bigint << 32) | l.objid::bigint) = ANY ($1::bigint[])";
const NOTE_ORPHANS: &str = "
    INSERT INTO meshwork.attempt_errors (job, token, attempt, node, at_ms, error)
    SELECT s.id, s.token, s.attempts, s.owner, c.unix_ms, u.error
    FROM unnest($1::uuid[], $2::text[]) u(id, error) CROSS JOIN meshwork.clock() c
    JOIN meshwork.job_states s ON s.id = u.id
    ON CONFLICT (job, token) DO UPDATE SET error = excluded.error, at_ms = excluded.at_ms";
const LEASE: &str = "
    SELECT id, generation, renewals, reaped, gossip, process FROM meshwork.nodes
    WHERE id = $1 AND generation > 0";
const LEASES: &str = "
    SELECT id, generation, renewals, reaped, gossip, process FROM meshwork.nodes
    WHERE NOT reaped ORDER BY id";
pub(super) const RENEW: &str = "
    UPDATE meshwork.nodes SET renewals = renewals + 1
    WHERE id = $1 AND generation = $2 AND NOT reaped
    RETURNING seq, (SELECT version FROM meshwork.store)";
const SETS: &str = "
    INSERT INTO meshwork.handler_sets (digest, handler) SELECT $1, unnest($2::int[])
    ON CONFLICT DO NOTHING";

/// Does requests about leases, each in a transaction of its own.
pub(super) struct Keeper(Session);

impl Keeper {
    pub(super) fn new(session: Session) -> Self {
        Self(session)
    }

    pub(super) async fn run(&mut self, batch: Vec<LeaseRequest>) {
        let session = &mut self.0;
        macro_rules! done {
            ($asked:ident, $work:expr) => {{
                let answer = session.transact(async |tx| $work(tx, &$asked.request).await).await;
                $asked.answer(answer);
            }};
        }
        // What may end jobs.
        macro_rules! ended {
            ($asked:ident, $work:expr) => {{
                let answer = session.transact(async |tx| $work(tx, &$asked.request).await).await;
                settle_rest(session, Limits::HASTY).await;
                $asked.answer(answer);
            }};
        }
        for request in batch {
            match request {
                LeaseRequest::Identify(asked) => done!(asked, identify),
                LeaseRequest::Register(asked) => {
                    let Register { node, handlers, .. } = &asked.request;
                    match session.know([node], handlers.names()).await {
                        Ok(()) => ended!(asked, register),
                        Err(error) => asked.answer(Err(error)),
                    }
                }
                LeaseRequest::LeaseOf(asked) => done!(asked, lease_of),
                LeaseRequest::Leases(asked) => done!(asked, leases),
                LeaseRequest::Renew(asked) => {
                    let renewed = session.transact(async |tx| renew(tx, &asked.request).await);
                    let renewed = renewed.await;
                    let is_renewed = renewed.is_ok();
                    // The lease waits for none of what follows.
                    asked.answer(renewed);
                    if is_renewed {
                        tidy_if_needed(session).await;
                    }
                }
                LeaseRequest::Reap(asked) => ended!(asked, reap),
                LeaseRequest::Foretell(asked) => done!(asked, foretell),
            }
        }
    }
}

async fn identify(tx: &mut Tx<'_>, Identify { mesh }: &Identify) -> Result<StoreId, Trouble> {
    let [_, rows] = tx
        .run([
            step!("UPDATE meshwork.store SET mesh = $1 WHERE mesh IS NULL", mesh),
            step!("SELECT id, mesh FROM meshwork.store"),
        ])
        .await?;
    let row = rows.first().ok_or_else(|| {
        StoreError::Failed(
            "the table meshwork.store is empty, but it must contain the row that identifies this \
             store"
                .into(),
        )
    })?;
    let (id, known): (i64, String) = (row.try_get(0)?, row.try_get(1)?);
    if known != *mesh {
        return Err(StoreError::OtherMesh(known).into());
    }
    Ok(StoreId(id.unsigned_abs()))
}

async fn register(tx: &mut Tx<'_>, request: &Register) -> Result<Registered, Trouble> {
    let place = tx.place.clone();
    let seq = place.node(&request.node);
    let locked = "SELECT generation FROM meshwork.nodes WHERE seq = $1 FOR UPDATE";
    let [rows] = tx.run([step!(locked, seq)]).await?;
    let previous: i64 = rows.first().map_or(Ok(0), |row| row.try_get(0))?;
    let previous = previous.unsigned_abs();
    if request.over.is_some_and(|over| over.0 != previous) {
        return Err(StoreError::Taken(request.node.clone(), Generation(previous)).into());
    }
    let generation = next_generation(previous, request.at_least)?;
    let end = LeaseEnd::of_silent(request.ended);
    let Reaped { buffered, interrupted, dead } = orphan(tx, seq, end).await?;
    let digest = number(request.handlers.digest().0);
    let handlers: Vec<i32> = request.handlers.names().map(|name| place.handler(name)).collect();
    let registered = "
        UPDATE meshwork.nodes SET generation = $2, renewals = 0, reaped = false, gossip = $3,
            handlers = $4, slots = $5, process = $6, foretold = 0
        WHERE seq = $1";
    tx.run([
        step!(SETS, digest, handlers),
        step!(
            registered,
            seq,
            number(generation.0),
            request.gossip.map(|gossip| gossip.to_string()),
            digest,
            i64::from(request.slots),
            request.process.as_deref(),
        ),
    ])
    .await?;
    Ok(Registered { generation, requeued: [buffered, interrupted].concat(), dead })
}

async fn lease_of(
    tx: &mut Tx<'_>,
    LeaseOf { node }: &LeaseOf,
) -> Result<Option<LeaseRow>, Trouble> {
    let [rows] = tx.run([step!(LEASE, node.as_str())]).await?;
    rows.first().map(lease).transpose()
}

async fn leases(tx: &mut Tx<'_>, _: &Leases) -> Result<Vec<LeaseRow>, Trouble> {
    let [rows] = tx.run([step!(LEASES)]).await?;
    rows.iter().map(lease).collect()
}

fn lease(row: &Row) -> Result<LeaseRow, Trouble> {
    let read = || {
        let gossip: Option<&str> = row.try_get(4)?;
        Ok::<_, super::rows::RowError>(LeaseRow {
            owner: Owner {
                node: NodeId::new(row.try_get::<_, &str>(0)?)?,
                generation: Generation(unsigned(row.try_get(1)?)?),
            },
            renewals: unsigned(row.try_get(2)?)?,
            reaped: row.try_get(3)?,
            gossip: gossip.map(str::parse).transpose()?,
            process: row.try_get(5)?,
        })
    };
    read().map_err(|e| {
        StoreError::Failed(format!("cannot decode the database row of a node's lease: {e}")).into()
    })
}

/// Answers the claims of jobs that somebody has cancelled.
async fn renew(tx: &mut Tx<'_>, Renew { owner }: &Renew) -> Result<Vec<Claim>, Trouble> {
    let [renewed] = tx.run([step!(RENEW, owner.node.as_str(), number(owner.generation.0))]).await?;
    let Some(renewed) = renewed.first() else {
        return Err(StoreError::LeaseLost(owner.clone()).into());
    };
    tx.place.check_version(renewed.try_get(1)?)?;
    let node: i32 = renewed.try_get(0)?;
    let [cancelling] = tx.run([step!(CANCELLING, node)]).await?;
    let claim = |row: &Row| {
        let token: i64 = row.try_get(1)?;
        Ok(Claim { job: job_id(row.try_get(0)?), token: FencingToken(token.unsigned_abs()) })
    };
    cancelling.iter().map(claim).collect()
}

async fn reap(tx: &mut Tx<'_>, request: &Reap) -> Result<Option<Reaped>, Trouble> {
    let Reap { owner, renewals, ended } = request;
    let locked = "
        SELECT seq FROM meshwork.nodes
        WHERE id = $1 AND generation = $2 AND NOT reaped AND renewals = $3 FOR UPDATE";
    let (id, generation) = (owner.node.as_str(), number(owner.generation.0));
    let [rows] = tx.run([step!(locked, id, generation, number(*renewals))]).await?;
    let Some(row) = rows.first() else { return Ok(None) };
    end(tx, row.try_get(0)?, LeaseEnd::of_silent(*ended)).await.map(Some)
}

async fn foretell(tx: &mut Tx<'_>, Foretell { owner, end }: &Foretell) -> Result<(), Trouble> {
    let foretold = "
        UPDATE meshwork.nodes SET foretold = $3 WHERE id = $1 AND generation = $2 AND NOT reaped";
    let (id, generation) = (owner.node.as_str(), number(owner.generation.0));
    tx.run([step!(foretold, id, generation, *end as i16)]).await?;
    Ok(())
}

/// Ends a lease at a clean stop.
pub(super) async fn retire(session: &mut Session, Retire { owner }: &Retire) -> StoreResult<usize> {
    let locked = "
        SELECT seq FROM meshwork.nodes WHERE id = $1 AND generation = $2 AND NOT reaped FOR UPDATE";
    let retired = session.transact(async |tx| {
        let (id, generation) = (owner.node.as_str(), number(owner.generation.0));
        let [rows] = tx.run([step!(locked, id, generation)]).await?;
        let Some(row) = rows.first() else { return Ok(0) };
        let orphans = end(tx, row.try_get(0)?, LeaseEnd::Stop).await?;
        Ok(orphans.buffered.len() + orphans.interrupted.len())
    });
    let retired = retired.await;
    settle_rest(session, Limits::HASTY).await;
    retired
}

async fn end(tx: &mut Tx<'_>, node: i32, end: LeaseEnd) -> Result<Reaped, Trouble> {
    let reaped = "UPDATE meshwork.nodes SET reaped = true WHERE seq = $1";
    tx.run([step!(reaped, node)]).await?;
    orphan(tx, node, end).await
}

/// Takes from a node, whose row is locked, everything that it holds.
async fn orphan(tx: &mut Tx<'_>, node: i32, end: LeaseEnd) -> Result<Reaped, Trouble> {
    let ended = "SELECT slots, foretold FROM meshwork.nodes WHERE seq = $1";
    let [of_node, rows] = tx.run([step!(ended, node), step!(HELD, node)]).await?;
    let (slots, foretold): (i64, i16) = of_node
        .first()
        .map_or(Ok((0, 0)), |row| Ok::<_, Trouble>((row.try_get(0)?, row.try_get(1)?)))?;
    let foretold = u8::try_from(foretold).ok().and_then(LeaseEnd::from_number);
    let (mut ids, mut held, mut followed, mut locks) =
        (Vec::new(), Vec::new(), Vec::new(), Vec::new());
    for row in &rows {
        ids.push(job_id(row.try_get(0)?));
        let started: Option<i64> = row.try_get(1)?;
        let (crashes, lapses): (i32, i32) = (row.try_get(2)?, row.try_get(3)?);
        let charges = Charges { crashes: crashes.unsigned_abs(), lapses: lapses.unsigned_abs() };
        let (is_last, at_most_once, is_cancelled) =
            (row.try_get(4)?, row.try_get(5)?, row.try_get(6)?);
        let started = started.map(i64::unsigned_abs);
        held.push(HeldJob { started, charges, is_last, at_most_once, is_cancelled });
        let id: Uuid = row.try_get(0)?;
        if row.try_get(7)? {
            followed.push(id);
        }
        if started.is_some() {
            locks.push(transaction_lock(id));
        }
    }
    let mut reaped = Reaped::default();
    if ids.is_empty() {
        return Ok(reaped);
    }
    let rule: CrashRule = tx.place.options().crash_rule;
    let slots = u32::try_from(slots).unwrap_or(u32::MAX);
    let orphans = rule.orphan(foretold.unwrap_or(end), slots, &held);
    for (id, orphaned) in ids.iter().zip(&orphans) {
        reaped.add(*id, orphaned);
    }
    let failed = ids
        .iter()
        .zip(&orphans)
        .filter_map(|(id, orphan)| Some((uuid(id), orphan.error.as_deref()?)));
    let (failed, errors): (Vec<_>, Vec<&str>) = failed.unzip();
    if !failed.is_empty() {
        tx.run([
            step!(NOTE_ORPHANS, failed.clone(), errors),
            step!(FORGET_ERRORS, failed, ATTEMPT_ERRORS_MAX as i64),
        ])
        .await?;
    }
    let of = |read: fn(&Orphaned) -> i32| orphans.iter().map(read).collect::<Vec<i32>>();
    tx.run([step!(
        REQUEUE,
        ids.iter().map(uuid).collect::<Vec<_>>(),
        orphans.iter().map(|orphan| i16::from(orphan.state.number())).collect::<Vec<_>>(),
        of(|orphan| i32::try_from(orphan.charges.crashes).unwrap_or(i32::MAX)),
        of(|orphan| i32::try_from(orphan.charges.lapses).unwrap_or(i32::MAX)),
        of(|orphan| i32::from(orphan.is_uncounted)),
        orphans.iter().map(|orphan| orphan.error.as_deref()).collect::<Vec<_>>(),
        orphans.iter().map(|orphan| orphan.had_begun).collect::<Vec<_>>(),
        orphans
            .iter()
            .map(|orphan| orphan.cause().map_or(0, |cause| cause as i16))
            .collect::<Vec<_>>(),
        millis(LAPSE_PAUSE),
        orphans.iter().map(|orphan| orphan.is_suspect).collect::<Vec<_>>(),
    )])
    .await?;
    if !followed.is_empty() {
        tx.run([leave(followed)]).await?;
    }
    if !locks.is_empty() {
        tx.run([step!(END_TRANSACTIONS, locks)]).await?;
    }
    Ok(reaped)
}
