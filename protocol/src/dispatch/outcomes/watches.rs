//! A *watch* is a request to be notified through the store when a job finishes. With watches, a
//! process learns of outcomes even from nodes whose datagrams cannot reach it.
//!
//! The waiting process sends the ids of its jobs to all nodes, because any of them may finish a
//! job. Watches are not stored, and a job that nobody has awaited causes no notification.

use std::collections::HashMap;
use std::mem::take;
use std::time::Duration;

use crate::dispatch::bounds::{LOOKUP_ROTATION_MAX, WATCH_TERM};
use crate::id::{JobId, NodeId};
use crate::sort::OrderBy;
use crate::time::Instant;

/// How often a process repeats its watches, for the nodes that have started or reconnected meanwhile.
const WATCH_AGAIN: Duration = Duration::from_secs(20);

/// How long a watch proves that a client listens, once a call has had to be polled for. The call may
/// only be slow, and every watch wakes all nodes.
const LISTEN_AGAIN: Duration = Duration::from_secs(1);

/// The number of watched jobs at which the current `WATCH_TERM` ends early, which drops the watches
/// of the previous term. This bounds the watches' memory to a few megabytes.
const WATCHES_MAX: usize = 1 << 14;

/// The maximum number of processes that can watch one job per `WATCH_TERM`. Further processes find
/// the job's outcome by polling.
const WATCHERS_MAX: usize = 16;

/// How long to delay sending a watch if the outcome is likely to arrive anyway. A short job has
/// finished by then.
const WATCH_DELAY: Duration = Duration::from_millis(10);

/// The watches that this process has to send.
#[derive(Debug, Default)]
pub(super) struct OwnWatches {
    jobs: Vec<JobId>,
    due_at: Option<Instant>,
    repeat_at: Instant,
    sent_at: Instant,
    listens_for: Duration,
}

impl OwnWatches {
    pub(super) fn add(&mut self, now: Instant, job: JobId, is_put_off: bool) {
        let at = if is_put_off { now + WATCH_DELAY } else { now };
        self.due_at = Some(self.due_at.map_or(at, |due_at| due_at.min(at)));
        self.jobs.push(job);
    }

    /// Returns the awaited jobs to watch now. If there are too many, the newest are chosen.
    pub(super) fn take<T>(&mut self, now: Instant, awaited: &HashMap<JobId, T>) -> Vec<JobId> {
        if self.repeat_at <= now {
            (self.repeat_at, self.due_at) = (now + WATCH_AGAIN, Some(now));
            self.jobs = awaited.keys().copied().collect();
        }
        if self.due_at.take_if(|at| *at <= now).is_none() {
            return Vec::new();
        }
        let mut jobs = take(&mut self.jobs);
        jobs.retain(|job| awaited.contains_key(job));
        jobs.order_by(Ord::cmp);
        if !jobs.is_empty() {
            (self.sent_at, self.listens_for) = (now, WATCH_AGAIN);
        }
        jobs.split_off(jobs.len().saturating_sub(LOOKUP_ROTATION_MAX))
    }

    /// Returns `true` if a watch was sent recently. A client listens for hints only for a
    /// [`WATCH_TERM`] after its last watch.
    pub(super) fn is_listening(&self, now: Instant) -> bool {
        now < self.sent_at + self.listens_for
    }

    pub(super) fn listen_again(&mut self) {
        self.listens_for = self.listens_for.min(LISTEN_AGAIN);
    }

    pub(super) fn next_deadline(&self) -> Option<Instant> {
        self.due_at
    }
}

/// The watches that this node has received during the current `WATCH_TERM` and the previous one.
#[derive(Debug, Default)]
pub(super) struct Watchers {
    current: HashMap<JobId, Vec<NodeId>>,
    previous: HashMap<JobId, Vec<NodeId>>,
    term_ends: Instant,
}

impl Watchers {
    pub(super) fn add(&mut self, now: Instant, job: JobId, watcher: &NodeId) {
        self.expire(now);
        let watchers = self.current.entry(job).or_default();
        if watchers.len() < WATCHERS_MAX && !watchers.contains(watcher) {
            watchers.push(watcher.clone());
        }
    }

    pub(super) fn expire(&mut self, now: Instant) {
        if self.term_ends <= now || self.current.len() >= WATCHES_MAX {
            (self.previous, self.term_ends) = (take(&mut self.current), now + WATCH_TERM);
        }
    }

    /// Removes and returns the watchers of `job`.
    pub(super) fn take(&mut self, job: JobId) -> Vec<NodeId> {
        let terms = [&mut self.current, &mut self.previous].into_iter().filter(|it| !it.is_empty());
        let mut watchers: Vec<NodeId> = terms.filter_map(|it| it.remove(&job)).flatten().collect();
        watchers.order_by(Ord::cmp);
        watchers.dedup();
        watchers
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Effect, Input, Outcomes, WaiterId};
    use crate::dispatch::deque::fixtures::{at_ms, node, spec};
    use crate::job::Recorded;
    use crate::machine::Machine;
    use crate::wire::hint::{Hint, client_name};

    fn hints(it: &mut Outcomes) -> Vec<Effect> {
        std::iter::from_fn(|| it.poll_effect())
            .filter(|it| matches!(it, Effect::Relay(..)))
            .collect()
    }

    #[test]
    fn watcher_is_notified_once_even_if_the_job_has_already_finished() {
        let job = spec(1).id;
        for recorded in [Recorded::Succeeded("1".into()), Recorded::Cancelled] {
            let ended = Input::Ended { job, origin: node("other"), recorded };
            let watched = Input::Watched(node("b"), vec![job]);
            for [first, second] in [[ended.clone(), watched.clone()], [watched, ended]] {
                let mut it = Outcomes::new(node("a"), at_ms(0));
                it.handle(at_ms(0), first);
                assert_eq!(hints(&mut it), []);
                it.handle(at_ms(1), second);
                assert_eq!(
                    hints(&mut it),
                    [Effect::Relay(Some(node("b")), Hint::Finished(vec![job]))]
                );
            }
        }
    }

    #[test]
    fn node_repeats_its_requests_for_outcomes_only_while_it_has_unlinked_peers() {
        let (mut it, job) = (Outcomes::new(node("a"), at_ms(0)), spec(1).id);
        it.handle(at_ms(0), Input::AwaitNew { waiter: WaiterId(1), job });
        let is_watched = |s: &u64| {
            it.set_watching((5..50).contains(s));
            it.handle_timeout(at_ms(s * 1_000));
            hints(&mut it) == [Effect::Relay(None, Hint::Watch(vec![job]))]
        };
        assert_eq!((0..90).filter(is_watched).collect::<Vec<_>>(), [5, 25, 45]);
    }

    #[test]
    fn node_notifies_the_client_that_called_a_job_without_a_watch() {
        let (mut it, job) = (Outcomes::new(node("a"), at_ms(0)), spec(1).id);
        let (origin, recorded) = (client_name(7), Recorded::Succeeded("1".into()));
        it.handle(at_ms(0), Input::Ended { job, origin: origin.clone(), recorded });
        assert_eq!(it.poll_effect(), Some(Effect::Relay(Some(origin), Hint::Finished(vec![job]))));
        assert_eq!(it.poll_effect(), None);
    }

    #[test]
    fn client_watches_a_call_only_to_keep_listening_and_looks_it_up_when_notified() {
        let mut it = Outcomes::without_hints(client_name(7), at_ms(0));
        it.set_watching(true);
        let is_watched = |ms: &u64| {
            let (now, job) = (at_ms(*ms), spec(*ms).id);
            it.handle(now, Input::AwaitCall { waiter: WaiterId(*ms), job });
            let watch = it.poll_effect();
            assert_eq!(it.poll_effect(), None);
            it.handle(now, Input::EndedElsewhere(vec![job]));
            assert_eq!(it.poll_effect(), Some(Effect::LookUp { jobs: vec![job] }));
            it.handle(now, Input::LookedUp { asked: vec![job], answer: Ok(Vec::new()) });
            assert!(matches!(it.poll_effect(), Some(Effect::Answer { .. })));
            watch == Some(Effect::Relay(None, Hint::Watch(vec![job])))
        };
        let times = [1, 2, 19_000, 21_000, 22_000, 90_000];
        assert_eq!(times.into_iter().filter(is_watched).collect::<Vec<_>>(), [1, 21_000, 90_000]);
    }

    #[test]
    fn client_that_has_to_poll_for_its_calls_listens_again_once_a_second() {
        let mut it = Outcomes::without_hints(client_name(7), at_ms(0));
        it.set_watching(true);
        let is_watched = |ms: &u64| {
            let (now, job) = (at_ms(*ms), spec(*ms).id);
            it.handle_timeout(now);
            it.handle(now, Input::AwaitCall { waiter: WaiterId(*ms), job });
            hints(&mut it).contains(&Effect::Relay(None, Hint::Watch(vec![job])))
        };
        let times = [0, 50, 900, 1_100, 1_200];
        assert_eq!(times.into_iter().filter(is_watched).collect::<Vec<_>>(), [0, 1_100]);
    }

    #[test]
    fn client_polls_before_subscribing_to_the_outcome_of_a_second_job() {
        let (mut it, job) = (Outcomes::without_hints(node("client"), at_ms(0)), spec(2).id);
        it.set_watching(true);
        it.handle(at_ms(0), Input::EndedElsewhere(vec![spec(3).id]));
        it.handle(at_ms(0), Input::AwaitOwn { waiter: WaiterId(1), job: spec(1).id, handler: "h" });
        it.handle(at_ms(0), Input::AwaitOwn { waiter: WaiterId(2), job, handler: "h" });
        assert_eq!(hints(&mut it), [Effect::Relay(None, Hint::Watch(vec![spec(1).id]))]);
        it.handle_timeout(at_ms(4));
        assert!(matches!(it.poll_effect(), Some(Effect::LookUp { jobs }) if jobs.contains(&job)));
        it.handle_timeout(at_ms(10));
        assert_eq!(hints(&mut it), [Effect::Relay(None, Hint::Watch(vec![job]))]);
    }

    #[test]
    fn client_that_is_notified_of_outcomes_does_not_poll_for_a_short_job() {
        let (mut it, job) = (Outcomes::without_hints(node("client"), at_ms(0)), spec(1).id);
        it.set_watching(true);
        it.handle(at_ms(0), Input::EndedElsewhere(vec![spec(2).id]));
        it.handle(at_ms(24), Input::AwaitOwn { waiter: WaiterId(1), job, handler: "h" });
        assert_eq!(it.poll_effect(), Some(Effect::Relay(None, Hint::Watch(vec![job]))));
        assert_eq!((it.poll_effect(), it.poll_timeout()), (None, Some(at_ms(50))));
        it.handle(at_ms(27), Input::EndedElsewhere(vec![job]));
        assert_eq!(it.poll_effect(), Some(Effect::LookUp { jobs: vec![job] }));
    }
}
