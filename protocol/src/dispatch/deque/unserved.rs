//! Tracks unserved handlers, which have waiting jobs but are not registered on any present member.
//!
//! The store is queried when the members' handlers change, and when this node accepts a job that no
//! node can run, but at most once per [`UNSERVED_PAUSE`]. Each result is compared with the previous
//! one.
//!
//! The dispatcher does not see the jobs of clients, SQL, flows, actors and schedules. It only gets a
//! [`Notice`], which names no handler. A query therefore follows each notice, but at most once per
//! [`NOTICE_PAUSE`].
//!
//! Notices can be lost, so the store is also polled. The member
//! with the lowest name polls every [`UNSERVED_EVERY`]. A node that has reported a handler as
//! unserved polls just as often, to notice when that handler's jobs are cancelled. All other nodes
//! poll a tenth as often.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::dispatch::notice::Notice;
use crate::id::HandlerName;
use crate::job::handlers::HandlersDigest;
use crate::member::Member;
use crate::sort::CollectOrdered;
use crate::store::{LeaseRow, UnservedHandler};
use crate::time::Instant;

/// The minimum interval between two store queries for unserved handlers. With a million jobs, the
/// query takes a fraction of a second.
const UNSERVED_PAUSE: Duration = Duration::from_secs(1);

/// The delay between a notice and its query. On PostgreSQL, the first job of a handler can be counted
/// only after a claim has given it a lane.
const NOTICE_DELAY: Duration = Duration::from_secs(1);

/// The minimum interval between two queries that notices cause. A busy node gets notices all the time.
const NOTICE_PAUSE: Duration = Duration::from_secs(5);

/// The interval at which one node looks for unserved handlers whose jobs came without a
/// notice. This is short compared with the ten minutes after which the alert for unserved jobs
/// fires.
const UNSERVED_EVERY: Duration = Duration::from_secs(30);

/// A node that does not poll on behalf of the mesh still polls once per this many `UNSERVED_EVERY`
/// intervals.
const FALLBACK_INTERVALS: u32 = 10;

/// A change in whether a handler is served.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ServiceChange {
    /// No present member runs the handler, and this many of its jobs are waiting.
    Unserved(HandlerName, u64),
    /// A member runs the handler again, or none of its jobs is waiting any more.
    Served(HandlerName),
}

/// Adds the handler sets of the nodes that hold a lease but are not among `members` yet. Returns
/// whether `sets` has grown.
///
/// `members` includes tombstones, so the lease of a node that has left or died does not count.
pub fn add_newcomers(
    sets: &mut Vec<HandlersDigest>,
    leases: &[LeaseRow],
    members: &[Member],
) -> bool {
    let before = sets.len();
    for LeaseRow { owner, handlers, .. } in leases {
        let is_holder = |it: &Member| it.id == owner.node && it.generation >= owner.generation;
        if !sets.contains(handlers) && !members.iter().any(is_holder) {
            sets.push(*handlers);
        }
    }
    sets.len() > before
}

/// Schedules the queries for unserved handlers, and keeps the last result.
#[derive(Debug, Default)]
pub struct UnservedWatch {
    known: BTreeMap<HandlerName, u64>,
    wanted: bool,
    asked: bool,
    not_before: Instant,
    /// Whether this node has the lowest name among the present members.
    is_poller: bool,
    /// The time of the last query. Initially, the time at which the members became known.
    polled_at: Option<Instant>,
    /// When the query that follows a notice is due.
    notice_due: Option<Instant>,
    notice_not_before: Instant,
}

impl UnservedWatch {
    /// Requests a query as soon as the rate limit allows.
    pub fn want(&mut self) {
        self.wanted = true;
    }

    /// Sets whether this node polls for the whole mesh. The first call starts the polling.
    pub fn set_poller(&mut self, now: Instant, is_poller: bool) {
        self.is_poller = is_poller;
        self.polled_at.get_or_insert(now);
    }

    /// Returns the handlers that have been reported as unserved.
    pub fn known(&self) -> Vec<HandlerName> {
        self.known.keys().cloned().collect_ordered()
    }

    /// Records that this node accepted a job of `handler`, which no member can run.
    pub fn accepted(&mut self, handler: &HandlerName) {
        self.wanted |= !self.known.contains_key(handler);
    }

    /// Schedules a query if `notice` may be about new jobs.
    pub fn notice(&mut self, now: Instant, notice: &Notice) {
        // Every node gets an announcement, and one query is enough.
        if matches!(notice, Notice::Nudge(_) | Notice::For(..) | Notice::Message { .. })
            || (self.is_poller && matches!(notice, Notice::Announced { .. }))
        {
            self.notice_due.get_or_insert(self.notice_not_before.max(now + NOTICE_DELAY));
        }
    }

    /// Returns `true` if a query is due, and marks it as sent.
    pub fn ask(&mut self, now: Instant) -> bool {
        let asks = self.next_deadline().is_some_and(|at| at <= now);
        if asks {
            (self.wanted, self.asked) = (false, true);
            self.not_before = now + UNSERVED_PAUSE;
            self.polled_at = Some(now);
            if self.notice_due.take_if(|due| *due <= now).is_some() {
                self.notice_not_before = now + NOTICE_PAUSE;
            }
        }
        asks
    }

    /// Returns when [`Self::ask`] will next return `true`.
    pub fn next_deadline(&self) -> Option<Instant> {
        let is_frequent = self.is_poller || !self.known.is_empty();
        let every = UNSERVED_EVERY * if is_frequent { 1 } else { FALLBACK_INTERVALS };
        let poll = self.polled_at.map(|at| {
            self.notice_due.map_or(at + every, |due| due.max(self.not_before).min(at + every))
        });
        self.wanted.then_some(self.not_before).or(poll).filter(|_| !self.asked)
    }

    /// Processes the store's reply, which is `None` if the query failed. Returns the changes.
    pub fn answered(&mut self, unserved: Option<Vec<UnservedHandler>>) -> Vec<ServiceChange> {
        self.asked = false;
        let Some(unserved) = unserved else {
            self.wanted = true;
            return Vec::new();
        };
        let now = unserved.into_iter().map(|it| (it.handler, it.waiting));
        let before = std::mem::replace(&mut self.known, now.collect_ordered());
        let served = before.keys().filter(|name| !self.known.contains_key(*name));
        let served = served.cloned().map(ServiceChange::Served);
        let unserved = self.known.iter().filter(|(name, _)| !before.contains_key(*name));
        let unserved = unserved.map(|(name, n)| ServiceChange::Unserved(name.clone(), *n));
        served.chain(unserved).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dispatch::deque::fixtures::{at_ms, handler};

    fn waiting(names: &[&str]) -> Option<Vec<UnservedHandler>> {
        let row = |name: &&str| UnservedHandler { handler: handler(name), waiting: 3 };
        Some(names.iter().map(row).collect())
    }

    #[test]
    fn flood_of_notices_causes_one_query_every_five_seconds_and_one_after_its_end() {
        let nudge = crate::wire::nudge::Nudge::WAKE;
        let announced = Notice::Announced { node: None, nudge, ticket: 0, opens_window: true };
        for (is_poller, notice, expected) in [
            (false, Notice::Nudge(nudge), &[1_000, 6_000, 11_000][..]),
            (true, announced.clone(), &[1_000, 6_000, 11_000]),
            (false, announced, &[]),
            (true, Notice::Listening(true), &[]),
        ] {
            let (mut it, mut queries) = (UnservedWatch::default(), Vec::new());
            it.set_poller(at_ms(0), is_poller);
            for ms in 0..25_000 {
                if ms < 7_000 {
                    it.notice(at_ms(ms), &notice);
                }
                if it.ask(at_ms(ms)) {
                    queries.push(ms);
                    it.answered(waiting(&[]));
                }
            }
            assert_eq!(queries, expected, "{notice:?}");
        }
    }

    #[test]
    fn unserved_handlers_are_queried_on_demand_but_at_most_once_per_second() {
        let mut it = UnservedWatch::default();
        assert!(!it.ask(at_ms(0)), "there is no reason");
        it.want();
        assert!(it.ask(at_ms(0)) && !it.ask(at_ms(0)));
        it.accepted(&handler("x"));
        assert_eq!((it.ask(at_ms(2_000)), it.next_deadline()), (false, None), "one at a time");
        assert_eq!(it.answered(waiting(&["x"])), [ServiceChange::Unserved(handler("x"), 3)]);
        assert_eq!(it.next_deadline(), Some(at_ms(1_000)));
        assert!(!it.ask(at_ms(999)) && it.ask(at_ms(1_000)));
        assert_eq!(it.answered(waiting(&["x"])), [], "each is told once");
        it.accepted(&handler("x"));
        assert_eq!(it.next_deadline(), Some(at_ms(31_000)), "it is known to wait");
    }

    #[test]
    fn node_checks_rarely_for_unserved_jobs_unless_it_is_the_poller_or_has_found_some() {
        let polls = |is_poller, names: &[&str]| {
            let mut it = UnservedWatch::default();
            it.set_poller(at_ms(0), is_poller);
            let polls = (1..=600).filter(|second| {
                let asks = it.ask(at_ms(second * 1_000));
                if asks {
                    it.answered(waiting(names));
                }
                asks
            });
            polls.collect::<Vec<_>>()
        };
        assert!(polls(true, &[]).into_iter().eq((30..=600).step_by(30)));
        assert_eq!(polls(false, &[]), [300, 600]);
        assert!(polls(false, &["x"]).into_iter().eq((300..=600).step_by(30)));
    }

    #[test]
    fn changes_in_unserved_handlers_are_reported_after_a_failed_query_is_retried() {
        let mut it = UnservedWatch::default();
        it.want();
        assert!(it.ask(at_ms(0)));
        it.answered(waiting(&["x", "y"]));
        it.want();
        assert!(it.ask(at_ms(1_000)));
        assert_eq!(it.answered(None), []);
        assert!(it.ask(at_ms(2_000)));
        let (served, unserved) =
            (ServiceChange::Served(handler("x")), ServiceChange::Unserved(handler("z"), 3));
        assert_eq!(it.answered(waiting(&["y", "z"])), [served, unserved]);
    }
}
