//! Lets a node notice what other processes have written: jobs from a process without a lease, jobs
//! that an operator or a signal has made due, and signals for running flows.
//!
//! SQLite has no notifications. Instead, a process counts the jobs that it announces in the
//! otherwise unused `renewals` column of a row in `nodes` that has no lease. Each node polls the sum
//! of these counts. Unlike a claim, that read takes no write lock.

use std::time::Duration;

use meshwork_protocol::dispatch::notice::Notice;
use meshwork_protocol::id::JobId;
use meshwork_protocol::store::flows::mailbox::MailSource;
use meshwork_protocol::wire::nudge::Nudge;
use tokio::time::Instant;

use crate::store::sqlite::columns::unsigned;
use crate::store::sqlite::connection::Connection;

/// The poll interval for a file that no other process writes to.
pub(crate) const SLOW_POLL: Duration = Duration::from_millis(100);
/// The poll interval for [`SHARED_FOR`] after a write by another process.
const FAST_POLL: Duration = Duration::from_millis(4);
const SHARED_FOR: Duration = Duration::from_secs(60);

const ANNOUNCEMENTS: &str = "SELECT coalesce(sum(renewals), 0) FROM nodes WHERE generation = 0";
const NEWEST_MAIL: &str = "SELECT coalesce(max(seq), 0) FROM meshwork_mail";
/// Selects the unread signals of running jobs, among the mailbox entries after `?1`.
const NEW_SIGNALS: &str = sql!("
    SELECT j.id, m.source FROM meshwork_mail m NOT INDEXED CROSS JOIN job_states s ON s.seq = m.job CROSS JOIN jobs j ON j.seq = m.job
    WHERE m.seq > ?1 AND " {IS_SIGNAL("m.source")} " AND NOT m.is_read AND s.state = " RUNNING);
/// The most mailbox entries that one poll reads. A flow finds any others when it is suspended.
const NEW_MAIL_MAX: i64 = 64;

/// Announces an insert by the process whose row in `nodes` is `process`.
pub(crate) fn announce(connection: &Connection, process: i64) -> rusqlite::Result<()> {
    let count = "UPDATE nodes SET renewals = renewals + 1 WHERE seq = ?1 AND generation = 0";
    connection.prepare_cached(count)?.execute([process]).map(drop)
}

/// What a node's last poll has seen.
#[derive(Debug, Default)]
pub(crate) struct Listener {
    announcements: u64,
    newest_mail: i64,
    /// SQLite's `data_version`, which changes only if another connection commits.
    data_version: Option<i64>,
    shared_at: Option<Instant>,
}

impl Listener {
    /// Returns the time until the next poll.
    pub(crate) fn interval(&self) -> Duration {
        let is_shared = self.shared_at.is_some_and(|at| at.elapsed() < SHARED_FOR);
        if is_shared { FAST_POLL } else { SLOW_POLL }
    }

    /// Sends a notice for each change since the last poll.
    pub(crate) fn poll(
        &mut self,
        connection: &Connection,
        mut send: impl FnMut(Notice),
    ) -> rusqlite::Result<()> {
        let ticket =
            connection.prepare_cached(ANNOUNCEMENTS)?.query_row([], |row| unsigned(row, 0))?;
        if std::mem::replace(&mut self.announcements, ticket) != ticket {
            send(Notice::Announced { node: None, nudge: Nudge::WAKE, ticket, opens_window: false });
        }
        let number =
            |sql| connection.prepare_cached(sql)?.query_row([], |row| row.get::<_, i64>(0));
        let version = number("PRAGMA data_version")?;
        if self.data_version.replace(version).is_none_or(|last| last == version) {
            return Ok(());
        }
        self.shared_at = Some(Instant::now());
        let newest = number(NEWEST_MAIL)?;
        let after = std::mem::replace(&mut self.newest_mail, newest).max(newest - NEW_MAIL_MAX);
        let mut signals = connection.prepare_cached(NEW_SIGNALS)?;
        for signal in signals.query_map([after], |row| <([u8; 16], String)>::try_from(row))? {
            let (job, source) = signal?;
            send(Notice::Mail { job: JobId::from_bytes(job), source: MailSource(source).digest() });
        }
        Ok(())
    }
}
