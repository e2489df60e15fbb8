//! Lets a node notice what other processes have written: jobs from a process without a lease, jobs
//! that an operator or a signal has made due, and signals for running flows.
//!
//! SQLite has no notifications. Instead, a process counts the jobs that it announces in the
//! otherwise unused `renewals` column of a row in `nodes` that has no lease. Each node polls the sum
//! of these counts. Unlike a claim, that read takes no write lock.

use std::time::Duration;

use actix_rt::time::Instant;
use meshwork_protocol::dispatch::notice::Notice;
use meshwork_protocol::id::JobId;
use meshwork_protocol::store::flows::mailbox::MailSource;
use meshwork_protocol::wire::nudge::Nudge;

use crate::store::sqlite::columns::unsigned;
use crate::store::sqlite::connection::Connection;

/// The poll interval while no other process sends work.
pub(crate) const SLOW_POLL: Duration = Duration::from_millis(100);
/// The poll interval for [`FAST_POLL_FOR`] after another process has sent work.
const FAST_POLL: Duration = Duration::from_millis(4);
const FAST_POLL_FOR: Duration = Duration::from_secs(60);

const ANNOUNCEMENTS: &str = "SELECT coalesce(sum(renewals), 0) FROM nodes WHERE generation = 0";
/// Selects the unread signals of running jobs, among the newest mailbox entries. A flow finds any
/// other signal when it is suspended.
const SIGNALS: &str = sql!("
    SELECT m.seq, j.id, m.source
    FROM meshwork_mail m NOT INDEXED CROSS JOIN job_states s ON s.seq = m.job CROSS JOIN jobs j ON j.seq = m.job
    WHERE m.seq > (SELECT max(seq) - 64 FROM meshwork_mail) AND " {IS_SIGNAL("m.source")} " AND NOT m.is_read AND s.state = " RUNNING);

/// A row of [`SIGNALS`]. Its seq alone would not identify it, because SQLite reuses the highest one.
type Signal = (i64, [u8; 16], String);

/// Announces an insert by the process whose row in `nodes` is `process`.
pub(crate) fn announce(connection: &Connection, process: i64) -> rusqlite::Result<()> {
    let count = "UPDATE nodes SET renewals = renewals + 1 WHERE seq = ?1 AND generation = 0";
    connection.prepare_cached(count)?.execute([process]).map(drop)
}

/// What a node's last poll has seen.
#[derive(Debug, Default)]
pub(crate) struct Listener {
    announcements: u64,
    signals: Vec<Signal>,
    /// SQLite's `data_version`, which changes only if another connection commits.
    data_version: Option<i64>,
    /// When a poll last found such a commit, and when one last sent a notice. Fast polling needs both:
    /// idle nodes commit their leases, and a lone node reads its own announcements.
    written_at: Option<Instant>,
    noticed_at: Option<Instant>,
}

impl Listener {
    /// Returns the time until the next poll.
    pub(crate) fn interval(&self) -> Duration {
        let at = self.written_at.min(self.noticed_at);
        if at.is_some_and(|at| at.elapsed() < FAST_POLL_FOR) { FAST_POLL } else { SLOW_POLL }
    }

    /// Sends a notice for each change since the last poll.
    pub(crate) fn poll(
        &mut self,
        connection: &Connection,
        mut send: impl FnMut(Notice),
    ) -> rusqlite::Result<()> {
        let mut send = |notice| {
            self.noticed_at = Some(Instant::now());
            send(notice);
        };
        let ticket =
            connection.prepare_cached(ANNOUNCEMENTS)?.query_row([], |row| unsigned(row, 0))?;
        if std::mem::replace(&mut self.announcements, ticket) != ticket {
            send(Notice::Announced { node: None, nudge: Nudge::WAKE, ticket, opens_window: false });
        }
        let version =
            connection.prepare_cached("PRAGMA data_version")?.query_row([], |row| row.get(0))?;
        if self.data_version.replace(version).is_none_or(|last| last == version) {
            return Ok(());
        }
        self.written_at = Some(Instant::now());
        let mut read = connection.prepare_cached(SIGNALS)?;
        let signals: Vec<Signal> =
            read.query_map([], |row| row.try_into())?.collect::<Result<_, _>>()?;
        for (_, job, source) in signals.iter().filter(|it| !self.signals.contains(it)) {
            let source = MailSource(source.clone()).digest();
            send(Notice::Mail { job: JobId::from_bytes(*job), source });
        }
        self.signals = signals;
        Ok(())
    }
}
