//! Records and applies the [defaults of handlers](meshwork_protocol::store::jobs::defaults).

use meshwork_protocol::id::{Generation, HandlerName, QueueName};
use meshwork_protocol::job::handlers::HandlerSet;
use meshwork_protocol::store::jobs::defaults::HandlerDefaults;
use meshwork_protocol::store::{Inserted, NewJob, queue_name, unless_default};
use rusqlite::OptionalExtension;

use crate::store::sqlite::columns::{name, number};
use crate::store::sqlite::database::Tx;

/// An SQL condition that is true if the lease that recorded a row of `handler_defaults` is still
/// live.
macro_rules! is_live {
    () => {
        "EXISTS (
            SELECT 1 FROM nodes n WHERE n.seq = d.node AND n.generation = d.generation AND n.reaped = 0
        )"
    };
}

/// Selects the seqs of the jobs of handler `?1` that have yet to inherit any of the defaults in the
/// bit mask `?2`.
macro_rules! inheriting {
    () => {
        "(
            SELECT s.seq FROM handlers h CROSS JOIN job_states s INDEXED BY inheriting ON s.handler = h.seq
            WHERE h.name = ?1 AND s.inherits IS NOT NULL AND s.inherits & ?2
        )"
    };
}

const NEWEST: &str = concat!(
    "SELECT queue, max_attempts, has_failure_handler FROM handler_defaults d WHERE handler = ?1 AND (NOT ?2 OR ",
    is_live!(),
    ") ORDER BY nth DESC LIMIT 1"
);
const ANY_FAILURE_HANDLER: &str = concat!(
    "SELECT 1 FROM handler_defaults d WHERE handler = ?1 AND has_failure_handler AND ",
    is_live!()
);
const FORGET: &str =
    concat!("DELETE FROM handler_defaults AS d WHERE handler = ?1 AND NOT ", is_live!());
const RECORD: &str = "
    INSERT INTO handler_defaults (handler, nth, node, generation, queue, max_attempts, has_failure_handler)
    SELECT ?1, coalesce(max(nth), 0) + 1, ?2, ?3, ?4, ?5, ?6 FROM handler_defaults WHERE handler = ?1";
const AWAIT: &str =
    "UPDATE job_states SET inherits = ?2 WHERE seq = (SELECT seq FROM jobs WHERE id = ?1)";
const ANY: &str = concat!("SELECT EXISTS ", inheriting!());
const SET_ATTEMPTS: &str = concat!(
    "UPDATE jobs SET max_attempts = ?3 WHERE max_attempts <> ?3 AND seq IN ",
    inheriting!()
);
const SET_QUEUE: &str = concat!("UPDATE jobs SET queue = ?3 WHERE seq IN ", inheriting!());
const MOVE: &str =
    concat!("UPDATE job_states SET handler = ?3, inherits = NULL WHERE seq IN ", inheriting!());
const CLEAR: &str = concat!("UPDATE job_states SET inherits = NULL WHERE seq IN ", inheriting!());

/// The bits of `job_states.inherits`.
const QUEUE: u8 = 1;
const ATTEMPTS: u8 = 2;

fn defaults_of(tx: &Tx<'_>, handler: &HandlerName) -> rusqlite::Result<Option<HandlerDefaults>> {
    let mut newest = tx.connection.prepare_cached(NEWEST)?;
    let mut read = |must_be_live: bool| {
        let found = newest.query_row((handler.as_str(), must_be_live), |row| {
            let queue = unless_default(name(row, 0, QueueName::new)?);
            Ok(HandlerDefaults {
                queue,
                max_attempts: row.get(1)?,
                has_failure_handler: row.get(2)?,
            })
        });
        found.optional()
    };
    read(true)?.map_or_else(|| read(false), |live| Ok(Some(live)))
}

pub(super) fn has_failure_handler(tx: &Tx<'_>, handler: &HandlerName) -> rusqlite::Result<bool> {
    Ok(defaults_of(tx, handler)?.is_some_and(|it| it.has_failure_handler)
        || tx.connection.prepare_cached(ANY_FAILURE_HANDLER)?.exists([handler.as_str()])?)
}

/// Applies the handler's defaults to `job`, and passes the job to `insert`. If no defaults are
/// recorded yet, marks the job so that it inherits them later.
pub(crate) fn with_defaults(
    tx: &Tx<'_>,
    job: &NewJob,
    insert: impl FnOnce(&NewJob) -> rusqlite::Result<Inserted>,
) -> rusqlite::Result<Inserted> {
    let inherits = job.spec.terms.inherits;
    if !inherits.any() {
        return insert(job);
    }
    let defaults = defaults_of(tx, &job.spec.handler)?;
    let spec = inherits.apply(&job.spec, defaults.as_ref()).into();
    let inserted = insert(&NewJob { spec, claim: job.claim && defaults.is_some(), ..job.clone() })?;
    if defaults.is_none() && inserted == Inserted::Unclaimed {
        tx.connection
            .prepare_cached(AWAIT)?
            .execute((job.spec.id.as_bytes(), inherits.number()))?;
    }
    Ok(inserted)
}

/// Records the handler defaults of a newly registered node, and applies them to the jobs that were
/// inserted before any defaults were known.
pub(crate) fn record_defaults(
    tx: &Tx<'_>,
    node: i64,
    generation: Generation,
    handlers: &HandlerSet,
) -> rusqlite::Result<()> {
    let prepare = |sql| tx.connection.prepare_cached(sql);
    for (handler, HandlerDefaults { queue, max_attempts, has_failure_handler }) in
        handlers.defaults()
    {
        let name = handler.as_str();
        let queue_name = queue_name(queue.as_ref());
        prepare(FORGET)?.execute([name])?;
        let row = (name, node, number(generation.0), queue_name, max_attempts, has_failure_handler);
        prepare(RECORD)?.execute(row)?;
        let any = |bits: u8| prepare(ANY)?.query_row((name, bits), |row| row.get::<_, bool>(0));
        if !any(QUEUE | ATTEMPTS)? {
            continue;
        }
        prepare(SET_ATTEMPTS)?.execute((name, ATTEMPTS, max_attempts))?;
        if let Some(queue) = &queue
            && any(QUEUE)?
        {
            prepare(SET_QUEUE)?.execute((name, QUEUE, queue_name))?;
            prepare(MOVE)?.execute((name, QUEUE, tx.row_in(handler, queue)?))?;
        }
        prepare(CLEAR)?.execute((name, QUEUE | ATTEMPTS))?;
    }
    Ok(())
}
