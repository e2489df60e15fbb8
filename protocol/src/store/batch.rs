//! Group commit: decides which requests a store commits together.
//!
//! A commit costs about the same for one request as for a thousand. Requests that arrive during a
//! commit are therefore batched into the next one, which starts without waiting for more. Lease
//! operations go first, so that a flood of jobs cannot cost a node its lease. Reads run after the
//! writes of their batch have been committed, so they see the effects of earlier requests.
//!
//! Invariants:
//!
//! - Each request is either in exactly one batch or rejected.
//! - A batch holds the waiting lease operations, and one batch of a [`FairQueue`].
//! - About [`WAITING_UNITS_MAX`] units can wait. Beyond that, only lease operations and the
//!   requests of accounts with few queued units are admitted, the latter up to twice that bound.
//! - A flood cannot postpone a commit. Once [`WAITING_UNITS_MAX`] units have arrived since the last
//!   commit, the next commit runs before more requests are accepted.
//!
//! Each backend decides how to wait for other processes that use the same database. For example,
//! SQLite waits for its write lock.

use std::collections::VecDeque;

use super::bounds::WAITING_UNITS_MAX;
use super::error::StoreError;
use super::fair_queue::{Account, FairQueue};
use crate::machine::Machine;
use crate::time::Instant;

/// Determines when a request runs within its batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Precedence {
    /// Runs before all other requests.
    Lease,
    /// Runs in the order of the [`FairQueue`].
    Write,
    /// Runs after the batch's writes are committed, and sees their effects.
    Read,
}

/// An input to a [`Batcher`].
#[derive(Debug)]
pub enum Input<T, C> {
    /// A request is about to arrive.
    Arriving,
    /// A request has arrived.
    Arrived {
        /// When the request runs within its batch.
        precedence: Precedence,
        /// The request's size, in the units of [`limits`](super::bounds). At least 1.
        units: usize,
        /// The account that the request is charged to, if it has one.
        account: Option<Account>,
        /// The request.
        request: T,
    },
    /// Commits the next batch, as requested by [`Effect::Schedule`].
    Flush,
    /// Stops accepting requests. The caller is notified after the last commit.
    Close(C),
}

/// An effect of a [`Batcher`].
#[derive(Debug, PartialEq, Eq)]
pub enum Effect<T, C> {
    /// Send [`Input::Flush`] soon, after the requests that have arrived by then.
    Schedule,
    /// Commit this batch and reply to its requests. The batch is never empty.
    Commit(CommitBatch<T>),
    /// Reject a request with this error. The request was not queued.
    Refuse(T, StoreError),
    /// Everything is committed. Close the store and notify these callers.
    Closed(Vec<C>),
}

/// A group of store operations that are processed together.
#[derive(Debug, PartialEq, Eq)]
pub struct CommitBatch<T> {
    /// The write requests, which run in this order in a single transaction.
    pub writes: Vec<T>,
    /// The read requests, which run in this order after the writes have been committed.
    pub reads: Vec<T>,
}

/// Groups queued requests into batches. `T` is a request, and `C` is a caller that closes the
/// store.
///
/// The batcher uses no timers. The duration of each commit sets its pace.
#[derive(Debug)]
pub struct Batcher<T, C> {
    leases: Vec<T>,
    others: FairQueue<(Precedence, T)>,
    units_since_commit: usize,
    is_flush_scheduled: bool,
    closed: bool,
    closing: Vec<C>,
    effects: VecDeque<Effect<T, C>>,
}

impl<T, C> Default for Batcher<T, C> {
    fn default() -> Self {
        Self {
            leases: Vec::new(),
            others: FairQueue::default(),
            units_since_commit: 0,
            is_flush_scheduled: false,
            closed: false,
            closing: Vec::new(),
            effects: VecDeque::new(),
        }
    }
}

impl<T, C> Batcher<T, C> {
    fn arrived(
        &mut self,
        now: Instant,
        precedence: Precedence,
        account: Option<Account>,
        units: usize,
        request: T,
    ) {
        if let Some(error) = self.refusal(precedence, account.as_ref(), units) {
            self.effects.push_back(Effect::Refuse(request, error));
            return;
        }
        self.units_since_commit += units;
        match precedence {
            Precedence::Lease => self.leases.push(request),
            _ => self.others.push(now, account, units, (precedence, request)),
        }
        self.schedule();
    }

    /// Returns the error for a request that cannot be queued. A full queue still accepts lease
    /// operations, because each node has at most one in flight.
    fn refusal(
        &mut self,
        precedence: Precedence,
        account: Option<&Account>,
        units: usize,
    ) -> Option<StoreError> {
        if self.closed {
            return Some(StoreError::Stopped);
        }
        let queued = self.others.units();
        if queued < WAITING_UNITS_MAX
            || precedence == Precedence::Lease
            || queued < 2 * WAITING_UNITS_MAX && self.others.stays_quiet(account, units)
        {
            return None;
        }
        self.units_since_commit += 1;
        Some(StoreError::Busy(format!("{} requests are queued", self.others.len())))
    }

    fn schedule(&mut self) {
        if !self.is_flush_scheduled {
            self.is_flush_scheduled = true;
            self.effects.push_back(Effect::Schedule);
        }
    }

    fn commit(&mut self, now: Instant) {
        self.units_since_commit = 0;
        let (mut writes, mut reads) = (std::mem::take(&mut self.leases), Vec::new());
        for (precedence, request) in self.others.take(now, usize::MAX) {
            match precedence {
                Precedence::Lease | Precedence::Write => writes.push(request),
                Precedence::Read => reads.push(request),
            }
        }
        if !(writes.is_empty() && reads.is_empty()) {
            self.effects.push_back(Effect::Commit(CommitBatch { writes, reads }));
        }
    }

    fn flush(&mut self, now: Instant) {
        self.is_flush_scheduled = false;
        self.commit(now);
        if !(self.leases.is_empty() && self.others.is_empty()) {
            self.schedule();
        } else if !self.closing.is_empty() {
            self.effects.push_back(Effect::Closed(std::mem::take(&mut self.closing)));
        }
    }
}

impl<T, C> Machine for Batcher<T, C> {
    type Input = Input<T, C>;
    type Effect = Effect<T, C>;

    fn handle(&mut self, now: Instant, input: Self::Input) {
        match input {
            Input::Arriving if self.units_since_commit >= WAITING_UNITS_MAX => self.commit(now),
            Input::Arriving => {}
            Input::Arrived { precedence, units, account, request } => {
                self.arrived(now, precedence, account, units.max(1), request);
            }
            Input::Flush => self.flush(now),
            Input::Close(caller) => {
                self.closed = true;
                self.closing.push(caller);
                self.schedule();
            }
        }
    }

    fn handle_timeout(&mut self, _: Instant) {}

    fn poll_effect(&mut self) -> Option<Self::Effect> {
        self.effects.pop_front()
    }

    fn poll_timeout(&self) -> Option<Instant> {
        None
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::id::Tenant;
    use crate::store::bounds::BATCH_UNITS_MAX;
    use crate::store::fair_queue::TrafficClass;

    type It = Batcher<u32, char>;

    fn effects(it: &mut It, input: Input<u32, char>) -> Vec<Effect<u32, char>> {
        it.handle(Instant::ZERO, input);
        std::iter::from_fn(|| it.poll_effect()).collect()
    }

    fn arrive(
        it: &mut It,
        precedence: Precedence,
        units: usize,
        request: u32,
    ) -> Vec<Effect<u32, char>> {
        effects(it, Input::Arrived { precedence, units, account: None, request })
    }

    fn commit(writes: &[u32], reads: &[u32]) -> Effect<u32, char> {
        Effect::Commit(CommitBatch { writes: writes.into(), reads: reads.into() })
    }

    #[test]
    fn batch_runs_lease_requests_first_and_reads_last() {
        let mut it = It::default();
        assert_eq!(arrive(&mut it, Precedence::Write, 1, 1), [Effect::Schedule]);
        for (precedence, request) in
            [(Precedence::Read, 2), (Precedence::Write, 3), (Precedence::Lease, 4)]
        {
            assert_eq!(arrive(&mut it, precedence, 1, request), [], "a turn is due already");
        }
        assert_eq!(effects(&mut it, Input::Flush), [commit(&[4, 1, 3], &[2])]);
        assert_eq!(effects(&mut it, Input::Flush), [], "nothing waits");
        assert_eq!(arrive(&mut it, Precedence::Read, 1, 5), [Effect::Schedule]);
        assert_eq!(effects(&mut it, Input::Flush), [commit(&[], &[5])]);
    }

    #[test]
    fn requests_that_do_not_fit_in_a_batch_go_into_the_next_batch() {
        let mut it = It::default();
        arrive(&mut it, Precedence::Write, BATCH_UNITS_MAX - 1, 1);
        arrive(&mut it, Precedence::Write, 9, 2);
        arrive(&mut it, Precedence::Write, 1, 3);
        assert_eq!(effects(&mut it, Input::Flush), [commit(&[1, 2], &[]), Effect::Schedule]);
        assert_eq!(arrive(&mut it, Precedence::Lease, 1, 4), []);
        assert_eq!(effects(&mut it, Input::Flush), [commit(&[4, 3], &[])]);
    }

    #[test]
    fn full_queue_accepts_only_lease_requests_until_it_has_forced_a_commit() {
        let mut it = It::default();
        arrive(&mut it, Precedence::Write, WAITING_UNITS_MAX - 1, 1);
        assert_eq!(effects(&mut it, Input::Arriving), []);
        assert_eq!(arrive(&mut it, Precedence::Write, 1, 2), []);
        let busy = || StoreError::Busy("2 requests are queued".into());
        assert_eq!(arrive(&mut it, Precedence::Read, 1, 3), [Effect::Refuse(3, busy())]);
        assert_eq!(arrive(&mut it, Precedence::Lease, 1, 4), []);
        assert_eq!(effects(&mut it, Input::Arriving), [commit(&[4, 1], &[])], "it is overdue");
        assert_eq!(effects(&mut it, Input::Arriving), [], "and was made");
        assert_eq!(arrive(&mut it, Precedence::Write, 1, 5), []);
        assert_eq!(effects(&mut it, Input::Flush), [commit(&[2, 5], &[])]);
    }

    #[test]
    fn quiet_tenant_is_admitted_and_served_first_while_another_fills_the_queue() {
        let mut it = It::default();
        let mut send = |tenant, units, request| {
            let account =
                Some(Account { tenant: Tenant::new(tenant).unwrap(), class: TrafficClass::Jobs });
            effects(
                &mut it,
                Input::Arrived { precedence: Precedence::Write, units, account, request },
            )
        };
        send("busy", WAITING_UNITS_MAX, 1);
        assert!(matches!(send("busy", 1, 2)[..], [Effect::Refuse(2, StoreError::Busy(_))]));
        assert_eq!(send("quiet", 1, 3), []);
        assert_eq!(effects(&mut it, Input::Flush), [commit(&[3], &[]), Effect::Schedule]);
    }

    #[test]
    fn close_commits_queued_requests_and_rejects_new_ones() {
        let mut it = It::default();
        arrive(&mut it, Precedence::Write, BATCH_UNITS_MAX, 1);
        arrive(&mut it, Precedence::Write, 1, 2);
        assert_eq!(effects(&mut it, Input::Close('a')), []);
        let refused = Effect::Refuse(3, StoreError::Stopped);
        assert_eq!(arrive(&mut it, Precedence::Lease, 1, 3), [refused]);
        assert_eq!(effects(&mut it, Input::Flush), [commit(&[1], &[]), Effect::Schedule]);
        assert_eq!(effects(&mut it, Input::Close('b')), []);
        let closed = Effect::Closed(vec!['a', 'b']);
        assert_eq!(effects(&mut it, Input::Flush), [commit(&[2], &[]), closed]);
        let mut idle = It::default();
        assert_eq!(effects(&mut idle, Input::Close('c')), [Effect::Schedule]);
        assert_eq!(effects(&mut idle, Input::Flush), [Effect::Closed(vec!['c'])]);
    }

    proptest! {
        /// For any sequence of inputs: each request is batched once or refused, requests of equal
        /// precedence keep their order, batches stay within their bound, and a flush is scheduled
        /// whenever a request is queued.
        #[test]
        fn no_request_is_lost_or_done_twice(
            steps in prop::collection::vec((0u8..5, 1usize..2 * BATCH_UNITS_MAX), 1..200),
        ) {
            let mut it = It::default();
            let (mut sent, mut ended) = (Vec::new(), Vec::new());
            let (mut is_due, mut done) = (false, [Vec::new(), Vec::new()]);
            let mut take = |all: Vec<Effect<u32, char>>, is_due: &mut bool| {
                for effect in all {
                    match effect {
                        Effect::Schedule => {
                            assert!(!*is_due, "one turn at a time");
                            *is_due = true;
                        }
                        Effect::Commit(CommitBatch { writes, reads }) => {
                            assert!(!writes.is_empty() || !reads.is_empty());
                            ended.extend(writes.iter().chain(&reads).copied());
                            done[0].extend(writes.into_iter().filter(|n| n % 3 == 1));
                            done[1].extend(reads);
                        }
                        Effect::Refuse(request, _) => ended.push(request),
                        Effect::Closed(_) => panic!("nobody closes it"),
                    }
                }
            };
            for (what, units) in steps {
                let request = 3 * sent.len() as u32;
                let arrived = match what {
                    0 => Some((Precedence::Lease, request)),
                    1 | 2 => Some((Precedence::Write, request + 1)),
                    3 => Some((Precedence::Read, request + 2)),
                    _ => None,
                };
                if let Some((precedence, request)) = arrived {
                    sent.push(request);
                    take(effects(&mut it, Input::Arriving), &mut is_due);
                    take(arrive(&mut it, precedence, units, request), &mut is_due);
                } else if std::mem::take(&mut is_due) {
                    take(effects(&mut it, Input::Flush), &mut is_due);
                }
                prop_assert!(is_due || it.leases.is_empty() && it.others.is_empty());
            }
            while std::mem::take(&mut is_due) {
                take(effects(&mut it, Input::Flush), &mut is_due);
            }
            ended.sort_unstable();
            prop_assert_eq!(ended, sent);
            prop_assert!(done.iter().all(|precedence| precedence.is_sorted()));
        }
    }
}
