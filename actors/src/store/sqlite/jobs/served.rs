//! Records the queues that a handler set is restricted to, and excludes all other queues.

use meshwork_protocol::id::QueueName;
use meshwork_protocol::job::handlers::{HandlerSet, HandlersDigest};
use meshwork_protocol::sort::CollectOrdered;
use meshwork_protocol::store::{QueueSet, unless_default};
use rusqlite::OptionalExtension;

use crate::store::sqlite::columns::{name, number};
use crate::store::sqlite::database::{LaneSeqs, Tx};

/// Expands to a SQL condition: the handler set `$digest` serves `$queue`.
macro_rules! serves {
    ($digest:literal, $queue:literal) => {
        concat!(
            " NOT EXISTS (SELECT 1 FROM set_queues r WHERE r.digest = ",
            $digest,
            " AND instr(r.queues, ' ' || ",
            $queue,
            " || ' ') = 0) "
        )
    };
}
pub(crate) use serves;

pub(crate) fn record_queues(tx: &Tx<'_>, set: &HandlerSet) -> rusqlite::Result<()> {
    let Some(queues) = set.queues() else { return Ok(()) };
    let mut record =
        tx.connection.prepare_cached("INSERT OR IGNORE INTO set_queues VALUES (?1, ?2)")?;
    record.execute((number(set.digest().0), format!(" {} ", queues.join(" ")))).map(drop)
}

/// Returns the queues that a handler set is restricted to, if any.
pub(crate) fn queues_of(tx: &Tx<'_>, digest: HandlersDigest) -> rusqlite::Result<QueueSet> {
    let mut read =
        tx.connection.prepare_cached("SELECT queues FROM set_queues WHERE digest = ?1")?;
    let names: Option<String> = read.query_row([number(digest.0)], |row| row.get(0)).optional()?;
    let names = names.iter().flat_map(|names| names.split(' '));
    Ok(names.filter_map(|name| QueueName::new(name).ok()).map(unless_default).collect_ordered())
}

/// Returns `rows` without the lanes that belong to the `closed` queues.
pub(crate) fn without_queues(
    tx: &Tx<'_>,
    rows: Vec<(LaneSeqs, i16)>,
    closed: &QueueSet,
) -> rusqlite::Result<Vec<(LaneSeqs, i16)>> {
    if closed.is_empty() {
        return Ok(rows);
    }
    let mut read = tx.connection.prepare_cached("SELECT queue FROM handlers WHERE seq = ?1")?;
    let mut open = Vec::new();
    for (of, highest) in rows {
        let queue = read.query_row([of.seq], |row| name(row, 0, QueueName::new))?;
        if !closed.contains(&unless_default(queue)) {
            open.push((of, highest));
        }
    }
    Ok(open)
}
