//! Numbers job starts, and undoes starts whose commit could not be confirmed.
//!
//! A running job is stored as a claimed job with a start number, so that a start changes no indexed
//! column.
//!
//! If the connection breaks during a commit and cannot be restored in time, the caller gets an
//! error and runs none of the jobs. The server may have committed the starts anyway. They are then
//! undone later, identified by their numbers.

use std::cell::{Cell, RefCell};
use std::ops::Range;

use super::session::{Session, Tx, step};
use super::settle::{followed, leave};

/// Takes starts back whose numbers are from `$1` on and before `$2`, as for `Unstart`.
const TAKE_BACK: &str = "
    UPDATE meshwork.job_states s SET
        state = CASE WHEN s.cancelled THEN 7 ELSE 1 END,
        finished_ms = CASE WHEN s.cancelled THEN (SELECT unix_ms FROM meshwork.clock()) END,
        owner = NULL, started = NULL, token = s.token + 1, attempts = s.attempts - 1
    FROM unnest($1::bigint[], $2::bigint[]) d(first, after)
    WHERE s.state = 2 AND s.owner IS NOT NULL AND s.started >= d.first AND s.started < d.after
    RETURNING s.id, s.serial_key IS NOT NULL OR s.awaited";

/// Counts the starts of this process, from above what any earlier one of the same nodes has counted to.
#[derive(Debug)]
pub(super) struct Starts {
    next: Cell<i64>,
    in_doubt: RefCell<Vec<Range<i64>>>,
}

impl Starts {
    pub(super) fn from(first: i64) -> Self {
        Self { next: Cell::new(first), in_doubt: RefCell::default() }
    }

    /// This many numbers, which nobody else gets.
    pub(super) fn take(&self, starts: usize) -> Range<i64> {
        let first = self.next.get();
        let after = first.saturating_add(i64::try_from(starts).unwrap_or(i64::MAX));
        self.next.set(after);
        first..after
    }

    /// After a transaction that has failed: whether it has is not known, if the session says so.
    pub(super) fn note_failure(&self, session: &Session, starts: Range<i64>) {
        if session.is_in_doubt() && !starts.is_empty() {
            self.in_doubt.borrow_mut().push(starts);
        }
    }

    /// Takes those back that are in doubt. Where that fails, the next claim does it.
    pub(super) async fn take_back(&self, session: &mut Session) {
        let doubts = self.in_doubt.borrow().clone();
        if doubts.is_empty() {
            return;
        }
        let of = |end: fn(&Range<i64>) -> i64| doubts.iter().map(end).collect::<Vec<_>>();
        let (first, after) = (of(|range| range.start), of(|range| range.end));
        let take_back = async |tx: &mut Tx<'_>| {
            let [back] = tx.run([step!(TAKE_BACK, first.clone(), after.clone())]).await?;
            tx.run([leave(followed(&back)?)]).await?;
            Ok(back.len())
        };
        if let Ok(jobs) = session.transact(take_back).await {
            self.in_doubt.borrow_mut().drain(..doubts.len());
            tracing::warn!(
                jobs,
                runbook = "docs/RUNBOOK.md#claims-recovered",
                "the database connection broke while jobs were being marked as started, so they \
                 did not run; they are now marked as not started and will run later",
            );
        }
    }
}
