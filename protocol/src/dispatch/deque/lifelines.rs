//! Lifelines are the peers whose steal requests found no work. This node notifies them when it has
//! work.
//!
//! A thief with no victim registers with a few fixed peers, using one request each, and then sends
//! nothing more. In the original algorithm the busy node pushes work. Here it sends a hint and the
//! thief steals as usual, because only the thief knows what a steal costs it.
//!
//! Source: Saraswat, Kambadur, Kodali, Grove, Krishnamoorthy, *Lifeline-based global load
//! balancing* (PPoPP 2011).

use std::collections::VecDeque;
use std::time::Duration;

use crate::id::NodeId;
use crate::time::Instant;

/// The minimum interval before a victim again notifies an idle peer that did not respond to the
/// last notification of work. It does not apply if the backlog has doubled since.
const HINT_AGAIN: Duration = Duration::from_secs(1);

#[derive(Clone, Debug)]
struct Lifeline {
    thief: NodeId,
    hinted_jobs: u32,
    hinted_at: Instant,
}

/// A bounded list of the peers whose steal requests found no work, oldest first. When it is full,
/// the oldest is evicted.
///
/// A peer is removed when it is offered jobs or dies. A hint does not remove the peer, because the
/// hint may be lost or report too few jobs to be worth a steal. A peer gets another hint when the
/// available jobs have doubled, or after `HINT_AGAIN`. The number of hints per second is thus
/// logarithmic in the deque's capacity.
#[derive(Clone, Debug)]
pub struct Lifelines {
    max: usize,
    waiting: VecDeque<Lifeline>,
}

impl Lifelines {
    /// Creates an empty list for at most `max` peers.
    pub fn new(max: usize) -> Self {
        Self { max, waiting: VecDeque::new() }
    }

    /// Returns the number of waiting peers.
    pub fn len(&self) -> usize {
        self.waiting.len()
    }

    /// Returns `true` if no peer is waiting.
    pub fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Registers `thief`, whose request found no work.
    pub fn remember(&mut self, thief: &NodeId) {
        self.forget(thief);
        if self.max == 0 {
            return;
        }
        if self.waiting.len() >= self.max {
            self.waiting.pop_front();
        }
        let lifeline = Lifeline { thief: thief.clone(), hinted_jobs: 0, hinted_at: Instant::ZERO };
        self.waiting.push_back(lifeline);
    }

    /// Removes `node` from the list.
    pub fn forget(&mut self, node: &NodeId) {
        self.waiting.retain(|lifeline| lifeline.thief != *node);
    }

    /// Returns the peers to notify of work, longest waiting first, each with its job count from
    /// `stealable`. At most `jobs` peers are returned, where `jobs` is the total number of
    /// stealable jobs.
    pub fn hints(
        &mut self,
        now: Instant,
        jobs: u32,
        stealable: impl Fn(&NodeId) -> u32,
    ) -> Vec<(NodeId, u32)> {
        let hint = |lifeline: &mut Lifeline| {
            let waits = now.saturating_since(lifeline.hinted_at) >= HINT_AGAIN;
            if lifeline.hinted_jobs > 0 && !waits && jobs < lifeline.hinted_jobs.saturating_mul(2) {
                return None;
            }
            let stealable = stealable(&lifeline.thief);
            let grown = stealable >= lifeline.hinted_jobs.saturating_mul(2);
            (stealable > 0 && (waits || grown)).then(|| {
                (lifeline.hinted_jobs, lifeline.hinted_at) = (stealable, now);
                (lifeline.thief.clone(), stealable)
            })
        };
        self.waiting.iter_mut().filter_map(hint).take(jobs as usize).collect()
    }
}

/// Returns the peers that the node at index `me` of the sorted `ids` registers with: those at
/// offsets 1, 2, 4 and so on, wrapping around. There are `ceil(log2 n)` of them, and work can reach
/// any node in that many hops.
pub fn lifelines_of(me: usize, ids: &[NodeId]) -> Vec<NodeId> {
    let n = ids.len();
    let mut step = 1;
    let mut peers = Vec::new();
    while step < n {
        peers.push(ids[(me + step) % n].clone());
        step *= 2;
    }
    peers
}

#[cfg(test)]
mod tests {

    use std::collections::BTreeSet;

    use super::*;
    use crate::dispatch::deque::fixtures::{at_ms, node};

    fn ids(n: usize) -> Vec<NodeId> {
        (0..n).map(|i| node(&format!("n{i:03}"))).collect()
    }

    /// Returns the peers to notify of work, assuming that each can run every job.
    fn hints(lifelines: &mut Lifelines, now: Instant, jobs: u32) -> Vec<NodeId> {
        let hints = lifelines.hints(now, jobs, |_| jobs);
        hints.into_iter().map(|(node, _)| node).collect()
    }

    #[test]
    fn waiting_thief_is_notified_only_of_jobs_that_it_can_run() {
        let mut lifelines = Lifelines::new(3);
        ids(3).iter().for_each(|id| lifelines.remember(id));
        let [n0, n1, n2] = ids(3).try_into().unwrap();
        let runs = |of_n2| move |id: &NodeId| if *id == node("n002") { of_n2 } else { 0 };
        assert_eq!(lifelines.hints(at_ms(0), 1, runs(1)), [(n2.clone(), 1)]);
        assert_eq!(lifelines.hints(at_ms(1), 9, runs(1)), [], "no more than it was told of");
        assert_eq!(lifelines.hints(at_ms(2), 9, runs(2)), [(n2, 2)]);
        assert_eq!(lifelines.hints(at_ms(3), 9, |_| 9).len(), 3);
        assert_eq!(lifelines.hints(at_ms(1_003), 9, |id| u32::from(*id == n1)), [(n1, 1)]);
        lifelines.forget(&n0);
    }

    #[test]
    fn each_new_job_notifies_at_most_one_waiting_thief_starting_with_the_oldest() {
        let mut lifelines = Lifelines::new(3);
        for id in ids(4) {
            lifelines.remember(&id);
        }
        let [_, n1, n2, n3] = ids(4).try_into().unwrap();
        assert_eq!(lifelines.len(), 3, "the oldest is forgotten");
        assert_eq!(hints(&mut lifelines, at_ms(0), 0), []);
        assert_eq!(hints(&mut lifelines, at_ms(0), 2), [n1.clone(), n2.clone()]);
        assert_eq!(hints(&mut lifelines, at_ms(1), 3), std::slice::from_ref(&n3));
        assert_eq!(
            hints(&mut lifelines, at_ms(2), 5),
            [n1.clone(), n2.clone()],
            "twice what they were told"
        );
        assert_eq!(hints(&mut lifelines, at_ms(2), 6), std::slice::from_ref(&n3));
        assert_eq!(hints(&mut lifelines, at_ms(2), 7), []);
        assert_eq!(
            hints(&mut lifelines, at_ms(1_002), 1),
            std::slice::from_ref(&n1),
            "a second later"
        );
        lifelines.remember(&n1);
        lifelines.forget(&n3);
        assert_eq!(
            hints(&mut lifelines, at_ms(1_003), 3),
            [n2, n1],
            "it asked again: all is news to it"
        );
    }

    #[test]
    fn waiting_thief_is_notified_again_only_when_the_number_of_jobs_doubles() {
        let mut lifelines = Lifelines::new(1);
        lifelines.remember(&node("t"));
        let hints: usize = (1..=1_024).map(|n| hints(&mut lifelines, at_ms(0), n).len()).sum();
        assert_eq!(hints, 11);
    }

    #[test]
    fn lifelines_connect_all_nodes_within_log_n_hops() {
        assert_eq!(lifelines_of(0, &ids(1)), []);
        for n in 2..70 {
            let ids = ids(n);
            let mut reached = BTreeSet::from([ids[0].clone()]);
            let mut hops = 0;
            while reached.len() < n {
                let next: Vec<NodeId> = reached
                    .iter()
                    .flat_map(|id| lifelines_of(ids.binary_search(id).unwrap(), &ids))
                    .collect();
                reached.extend(next);
                hops += 1;
            }
            let log = (n as f64).log2().ceil() as usize;
            assert!(hops <= log, "{n} nodes in {hops} hops");
            for me in 0..n {
                let lifelines = lifelines_of(me, &ids);
                assert_eq!(lifelines.len(), log.max(1));
                assert!(!lifelines.contains(&ids[me]));
            }
        }
    }
}
