//! Decides which page of due schedules a node reads next, so that no tenant's backlog blocks others.
//!
//! The store orders due schedules by time and then by tenant. A *group* is one tenant's schedules with
//! one due time. A *round* walks through that order, and leaves a group after one page. Rounds repeat
//! until one leaves nothing behind. Meanwhile every other page is taken from the ticks that have become
//! due since the backlog began, so that those do not wait for the end of a long round. Such a page
//! omits the tenants that cause the backlog.

use std::collections::BTreeSet;

use super::key;
use crate::store::{ScheduleRow, ScheduleSelection};

/// The number of due schedules that one sweep advances. It bounds how long one group delays the next,
/// and how long a caller waits for a sweep.
pub(super) const DUE_PAGE: u32 = 64;

/// A due time and a key.
type Position = (u64, String);

fn tenant(key: &str) -> &str {
    key::split(key).0
}

/// What a sweep did with its page of due schedules.
#[derive(Debug, Default)]
pub(super) struct PageOutcome {
    /// The position of the last row.
    last: Option<Position>,
    is_full: bool,
    /// Whether rows of a busy tenant were left to the round.
    has_deferred: bool,
    /// Whether this node has advanced a schedule.
    pub(super) has_advanced: bool,
    /// Whether this node has left the rest of the page to another node.
    pub(super) has_yielded: bool,
}

/// A node's place among the due schedules.
#[derive(Debug, Default)]
pub(super) struct DueScan {
    round: Position,
    /// Whether the current round has left due schedules behind.
    has_skipped: bool,
    /// The position among the ticks that became due during the backlog, if there is a backlog.
    fresh: Option<Position>,
    is_fresh_next: bool,
    /// The tenants that have filled a whole page during this backlog.
    busy: BTreeSet<String>,
}

impl DueScan {
    /// Returns `true` if due schedules may be left.
    pub(super) fn is_behind(&self) -> bool {
        self.fresh.is_some()
    }

    pub(super) fn next_page(&self) -> ScheduleSelection {
        let fresh = self.fresh.as_ref().filter(|_| self.is_fresh_next);
        ScheduleSelection::Due { after: fresh.unwrap_or(&self.round).clone() }
    }

    /// Receives the page that [`next_page`](Self::next_page) selected, and keeps the rows to advance.
    pub(super) fn admit(&mut self, rows: &mut Vec<ScheduleRow>) -> PageOutcome {
        let last = rows.last().map(|row| (row.index.due_ms.unwrap_or(0), row.key.clone()));
        let (count, is_full) = (rows.len(), rows.len() == DUE_PAGE as usize);
        if is_full && rows.iter().all(|row| tenant(&row.key) == tenant(&rows[0].key)) {
            self.busy.insert(tenant(&rows[0].key).into());
        }
        rows.retain(|row| !(self.is_fresh_next && self.busy.contains(tenant(&row.key))));
        PageOutcome { last, is_full, has_deferred: rows.len() < count, ..PageOutcome::default() }
    }

    /// Moves past the page that [`next_page`](Self::next_page) selected.
    pub(super) fn advance(&mut self, page: &PageOutcome, now_ms: u64) {
        // Stay in a group whose page had only schedules that this node cannot advance. The next round
        // would read the same page, and never reach the rest of the group.
        let skips = page.is_full && (page.has_advanced || page.has_deferred) || page.has_yielded;
        let next = page
            .last
            .clone()
            .map(|(due_ms, last)| (due_ms, if skips { key::end_of(tenant(&last)) } else { last }));
        self.has_skipped |= skips;
        if std::mem::take(&mut self.is_fresh_next) {
            self.fresh = next.or(self.fresh.take());
            // A page that cost no write does not use up the turn.
            self.is_fresh_next = page.is_full && page.has_deferred && !page.has_advanced;
        } else if page.is_full || self.has_skipped {
            self.round = next.filter(|_| page.is_full).unwrap_or_default();
            self.has_skipped &= page.is_full;
            self.is_fresh_next = true;
            self.fresh.get_or_insert_with(|| (now_ms + 1, String::new()));
        } else {
            *self = Self::default();
        }
    }
}
