//! Assigns the jobs unevenly to the nodes, and chooses work-stealing settings that suit the emulated
//! latency.

use std::collections::VecDeque;
use std::ops::Range;
use std::time::Duration;

use meshwork_protocol::bounds::LEASE_TERM_DEFAULT;

use crate::demo::regions::longest_round_trip;

/// The number of slots per node.
pub(crate) const SLOTS: usize = 4;
/// A short lease term, so that a killed node's jobs are requeued quickly.
const LEASE: Duration = Duration::from_secs(3);
/// The number of nodes for which `LEASE` is long enough on a two-core machine.
const LEASE_NODES: usize = 10;
/// The maximum number of jobs per enqueue request. It keeps the request's line of JSON to tens of
/// kilobytes.
const BATCH_JOBS: usize = 100;
/// The maximum number of jobs that the web page's burst button adds at once.
pub(crate) const BURST_JOBS_MAX: usize = 2_000;
/// The minimum capacity of a deque.
const BUFFER_MIN: usize = 64;
/// The steal threshold without emulated latency. Like `STEAL_BATCH`, it is the protocol's default.
const STEAL_THRESHOLD: usize = 2;
const STEAL_BATCH: usize = 16;
/// The maximum number of steals per second from one peer. It is ten times the default, because a
/// thief needs several requests to fill its deque, and the demo has only two busy nodes to steal
/// from.
const STEAL_RATE_LIMIT: u32 = 100;
/// The maximum number of jobs per steal over a slow link.
const STEAL_BATCH_MAX: usize = 256;

/// The jobs of one enqueue request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PlannedBatch {
    /// The number of jobs that must finish before this batch is enqueued.
    pub(crate) after: usize,
    /// The sequence numbers of the jobs.
    pub(crate) seqs: Vec<usize>,
}

/// Returns the number of busy nodes, which share 80% of the jobs. Normally two nodes are busy. Only
/// one is busy if there would otherwise be no node left to steal jobs.
pub(crate) fn busy_nodes(nodes: usize) -> usize {
    nodes.saturating_sub(1).clamp(1, 2)
}

/// Returns the node that is given job number `seq`.
pub(crate) fn home(seq: usize, nodes: usize) -> usize {
    let busy = busy_nodes(nodes);
    let (round, position) = (seq / 5, seq % 5);
    if position < 4 || nodes == busy {
        (4 * round + position) % busy
    } else {
        busy + round % (nodes - busy)
    }
}

/// Splits the jobs into batches for each node. `after(seq)` is the number of jobs that must finish
/// before job `seq` is enqueued, and must be non-decreasing.
pub(crate) fn batches(
    jobs: usize,
    nodes: usize,
    after: impl Fn(usize) -> usize,
) -> Vec<VecDeque<PlannedBatch>> {
    let mut batches = vec![VecDeque::<PlannedBatch>::new(); nodes];
    for seq in 0..jobs {
        let (queue, after) = (&mut batches[home(seq, nodes)], after(seq));
        let has_room =
            |batch: &&mut PlannedBatch| batch.after == after && batch.seqs.len() < BATCH_JOBS;
        match queue.back_mut().filter(has_room) {
            Some(batch) => batch.seqs.push(seq),
            None => queue.push_back(PlannedBatch { after, seqs: vec![seq] }),
        }
    }
    batches
}

/// Returns the number of jobs that the web page's burst button adds: enough jobs of duration `work`
/// to keep one node busy for ten seconds.
pub(crate) fn burst(work: Duration) -> usize {
    (SLOTS * 10_000 / work.as_millis().max(1) as usize).clamp(2 * SLOTS, BURST_JOBS_MAX)
}

/// Splits jobs into batches that are enqueued immediately.
pub(crate) fn at_once(seqs: Range<usize>) -> Vec<PlannedBatch> {
    let seqs: Vec<_> = seqs.collect();
    seqs.chunks(BATCH_JOBS).map(|seqs| PlannedBatch { after: 0, seqs: seqs.into() }).collect()
}

/// Returns the lease term for a mesh of this size. Renewals are serialized by one database file, so
/// with many nodes, the wait for its write lock could exceed a short term.
///
/// A node waits only a third of the lease term for the write lock, and a few preempted writers can
/// hold the lock that long. The term is therefore shorter than the default only if `shows_kills`
/// says that a node may be killed.
pub(crate) fn lease(nodes: usize, shows_kills: bool) -> Duration {
    let short = LEASE * nodes.div_ceil(LEASE_NODES) as u32;
    if shows_kills { short } else { short.max(LEASE_TERM_DEFAULT) }
}

/// The nodes' work-stealing settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Stealing {
    pub(crate) threshold: usize,
    pub(crate) batch: usize,
    /// The maximum number of steals per second from one peer, or 0 for no limit.
    pub(crate) rate_limit: u32,
}

impl Stealing {
    /// Chooses the settings for the emulated latency.
    ///
    /// The protocol's defaults suit a round trip shorter than a job. With a longer round trip, a
    /// thief must steal before it is idle, so that its remaining jobs keep its slots busy until the
    /// reply.
    pub(crate) fn on(latency: bool, nodes: usize, work_ms: u32) -> Self {
        if !latency {
            return Self {
                threshold: STEAL_THRESHOLD,
                batch: STEAL_BATCH,
                rate_limit: STEAL_RATE_LIMIT,
            };
        }
        let round_trip_ms = longest_round_trip(nodes).as_millis() as usize;
        let run_meanwhile = (SLOTS * round_trip_ms).div_ceil(work_ms.max(1) as usize);
        let batch = (2 * run_meanwhile).clamp(STEAL_BATCH, STEAL_BATCH_MAX);
        let threshold = run_meanwhile.clamp(STEAL_THRESHOLD, batch / 2);
        Self { threshold, batch, rate_limit: STEAL_RATE_LIMIT }
    }
}

/// Returns the deque capacity of node number `node`. A busy node has space for all its jobs, so
/// that none stay in the store for idle nodes to claim.
pub(crate) fn buffer(node: usize, nodes: usize, jobs: usize, stealing: Stealing) -> usize {
    let least = BUFFER_MIN.max(stealing.threshold + stealing.batch);
    if node < busy_nodes(nodes) { least.max(jobs) } else { least }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shares(jobs: usize, nodes: usize) -> Vec<usize> {
        let lens =
            |queue: &VecDeque<PlannedBatch>| queue.iter().map(|batch| batch.seqs.len()).sum();
        batches(jobs, nodes, |_| 0).iter().map(lens).collect()
    }

    #[test]
    fn first_two_nodes_get_80_percent_of_the_jobs() {
        assert_eq!(shares(4_000, 5), [1_600, 1_600, 267, 267, 266]);
        assert_eq!(shares(7, 5), [3, 3, 1, 0, 0]);
        assert_eq!(shares(100, 3), [40, 40, 20]);
        assert_eq!(shares(100, 2), [80, 20]);
        assert_eq!(shares(100, 1), [100]);
    }

    #[test]
    fn lease_term_is_short_only_in_a_small_demo_that_may_kill_a_node() {
        assert_eq!([1, 5, 10, 11, 64].map(|nodes| lease(nodes, true).as_secs()), [3, 3, 3, 6, 21]);
        assert_eq!([5, 64].map(|nodes| lease(nodes, false).as_secs()), [15, 21]);
    }

    #[test]
    fn every_job_is_in_exactly_one_bounded_batch() {
        let batches = batches(1_003, 5, |_| 0);
        let mut seqs: Vec<_> = batches.iter().flatten().flat_map(|batch| &batch.seqs).collect();
        seqs.sort_unstable();
        assert!(seqs.into_iter().copied().eq(0..1_003));
        assert!(batches.iter().flatten().all(|batch| batch.seqs.len() <= BATCH_JOBS));
    }

    #[test]
    fn jobs_with_different_enqueue_times_go_into_different_batches() {
        let batches = batches(6, 1, |seq| seq / 4);
        let batch = |after, seqs: &[usize]| PlannedBatch { after, seqs: seqs.to_vec() };
        assert_eq!(batches, [[batch(0, &[0, 1, 2, 3]), batch(1, &[4, 5])]]);
    }

    #[test]
    fn latency_raises_the_steal_threshold_and_batch_size() {
        let on = |latency, nodes, work_ms| {
            let s = Stealing::on(latency, nodes, work_ms);
            (s.threshold, s.batch)
        };
        assert_eq!(on(false, 5, 20), (2, 16));
        assert_eq!(on(true, 5, 20), (66, 132));
        assert_eq!(on(true, 5, 0), (128, 256));
        assert_eq!(on(true, 5, 60_000), (2, 16));
    }
}
