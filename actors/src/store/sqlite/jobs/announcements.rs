//! Lets nodes notice two kinds of job: those inserted by a process without a lease, such as the
//! command line, and those that an operator has made due.
//!
//! SQLite has no notifications. Instead, a process without a lease counts its inserts in the
//! otherwise unused `renewals` column of its row in `nodes`. Each node reads the sum of these
//! counts once per [`ANNOUNCE_EVERY`](meshwork_protocol::dispatch::bounds::ANNOUNCE_EVERY). Unlike a
//! claim, that read takes no write lock.

use meshwork_protocol::dispatch::notice::Notice;
use meshwork_protocol::wire::nudge::Nudge;

use crate::store::sqlite::columns::unsigned;
use crate::store::sqlite::connection::Connection;

/// Announces an insert by the process whose row in `nodes` is `process`.
pub(crate) fn announce(connection: &Connection, process: i64) -> rusqlite::Result<()> {
    let count = "UPDATE nodes SET renewals = renewals + 1 WHERE seq = ?1 AND generation = 0";
    connection.prepare_cached(count)?.execute([process]).map(drop)
}

/// Returns a notice if the number of announcements differs from `seen`, which it updates.
pub(crate) fn poll(connection: &Connection, seen: &mut u64) -> rusqlite::Result<Option<Notice>> {
    let sum = "SELECT coalesce(sum(renewals), 0) FROM nodes WHERE generation = 0";
    let ticket = connection.prepare_cached(sum)?.query_row([], |row| unsigned(row, 0))?;
    let is_new = std::mem::replace(seen, ticket) != ticket;
    Ok(is_new.then_some(Notice::Announced {
        node: None,
        nudge: Nudge::WAKE,
        ticket,
        opens_window: true,
    }))
}
