//! Records what the nodes report about each job.
//!
//! The ledger is built from the nodes' events and not from the database, so that comparing the two
//! is an independent check. There is one exception. If a node could not report an outcome, for
//! example because the node was killed, the outcome is read from the database. The demo's report
//! counts these outcomes.

use std::collections::HashMap;
use std::ops::Range;

use meshwork_protocol::id::{JobId, NodeId};
use meshwork_protocol::job::Recorded;

use crate::cli::digest::FileDigest;
use crate::node::control::protocol::ControlJobEvent;

/// The outcome of a job.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum DigestOutcome {
    Succeeded(FileDigest),
    /// The recorded result is not a valid digest.
    Garbled(String),
    Failed(String),
    /// A user cancelled the job on the web page.
    Cancelled,
}

impl From<&Recorded> for DigestOutcome {
    fn from(recorded: &Recorded) -> Self {
        match recorded {
            Recorded::Succeeded(json) => match serde_json::from_str(json) {
                Ok(answer) => Self::Succeeded(answer),
                Err(_) => Self::Garbled(json.to_string()),
            },
            Recorded::Dead { error, .. } | Recorded::Interrupted { error, .. } => {
                Self::Failed(error.clone())
            }
            Recorded::Cancelled => Self::Cancelled,
            _ => Self::Failed("the job expired, or one of its prerequisites failed".into()),
        }
    }
}

/// One job's record.
#[derive(Clone, Debug)]
pub(crate) struct JobEntry {
    pub(crate) id: JobId,
    sent_us: u64,
    /// The time from the job's enqueue to its first start.
    pub(crate) start_after_us: Option<u64>,
    /// The time from the job's enqueue to its first outcome.
    pub(crate) outcome_after_us: Option<u64>,
    /// The number of times the job was started.
    pub(crate) starts: u32,
    /// The number of recorded outcomes.
    pub(crate) outcomes: u32,
    /// The first recorded outcome.
    pub(crate) outcome: Option<DigestOutcome>,
    /// The node that last started the job, and whether that node stole it.
    pub(crate) ran: Option<(usize, bool)>,
    /// Set if the outcome was read from the database. Holds the attempt number and the killed node.
    /// The outcome is attributed to that node, unless another node reports the outcome later.
    looked_up: Option<(u32, usize)>,
}

impl JobEntry {
    fn new(id: JobId, sent_us: u64) -> Self {
        Self {
            id,
            sent_us,
            start_after_us: None,
            outcome_after_us: None,
            starts: 0,
            outcomes: 0,
            outcome: None,
            ran: None,
            looked_up: None,
        }
    }
}

/// One node's record.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct NodeEntry {
    pub(crate) was_killed: bool,
    pub(crate) enqueued: u64,
    /// The number of outcomes that the node recorded.
    pub(crate) ran: u64,
    pub(crate) stolen_in: u64,
    pub(crate) stolen_out: u64,
    /// The time from enqueue to first start, for each job first started on this node.
    pub(crate) waits_us: Vec<u64>,
    /// The interval in which each job that finished on this node held a slot, in elapsed run time.
    pub(crate) runs_us: Vec<(u64, u64)>,
}

impl NodeEntry {
    /// Returns the given percentile of this node's wait times, in milliseconds.
    pub(crate) fn wait_ms(&self, percent: usize) -> Option<f64> {
        wait_ms(self.waits_us.clone(), percent)
    }
}

/// Returns the given percentile of `waits_us`, in milliseconds.
pub(crate) fn wait_ms(mut waits_us: Vec<u64>, percent: usize) -> Option<f64> {
    let rank = (waits_us.len() * percent).div_ceil(100).checked_sub(1)?;
    let (_, wait, _) = waits_us.select_nth_unstable(rank);
    Some(*wait as f64 / 1_000.0)
}

/// The records of all jobs and nodes of a run.
#[derive(Debug, Default)]
pub(crate) struct RunLedger {
    pub(crate) jobs: Vec<JobEntry>,
    pub(crate) nodes: Vec<NodeEntry>,
    by_id: HashMap<JobId, usize>,
    by_name: HashMap<NodeId, usize>,
    pub(crate) done: usize,
    pub(crate) starts: u64,
    pub(crate) succeeded: u64,
    pub(crate) steals: u64,
    pub(crate) stolen: u64,
    pub(crate) requeued: u64,
    pub(crate) looked_up: u64,
    /// The number of jobs added after the run started.
    pub(crate) added: u64,
    /// The number of stolen jobs, by victim and thief.
    pub(crate) stolen_between: HashMap<(usize, usize), u64>,
    idle_us: u64,
    first_sent_us: Option<u64>,
    first_steal_us: Option<u64>,
    last_end_us: Option<u64>,
}

impl RunLedger {
    /// Creates a ledger for these nodes and jobs, with no events yet.
    pub(crate) fn new(nodes: &[NodeId], jobs: Vec<JobId>) -> Self {
        let by_name = nodes.iter().cloned().zip(0..).collect();
        let mut ledger =
            Self { nodes: vec![NodeEntry::default(); nodes.len()], by_name, ..Self::default() };
        ledger.add(jobs, 0);
        Self { added: 0, ..ledger }
    }

    /// Adds jobs and returns their sequence numbers.
    pub(crate) fn add(
        &mut self,
        jobs: impl IntoIterator<Item = JobId>,
        at_us: u64,
    ) -> Range<usize> {
        self.resume(at_us);
        let first = self.jobs.len();
        for id in jobs {
            self.by_id.insert(id, self.jobs.len());
            self.jobs.push(JobEntry::new(id, at_us));
            self.added += 1;
        }
        first..self.jobs.len()
    }

    /// Resets the entry of a finished job that is being retried.
    pub(crate) fn reopen(&mut self, id: JobId, at_us: u64) {
        let Some(&seq) = self.by_id.get(&id) else { return };
        self.resume(at_us);
        let before = std::mem::replace(&mut self.jobs[seq], JobEntry::new(id, at_us));
        self.done -= usize::from(before.outcome.is_some());
    }

    /// Excludes the idle time since all jobs finished from the run's duration.
    fn resume(&mut self, at_us: u64) {
        if let Some(last_us) = self.last_end_us.filter(|_| self.is_done()) {
            self.idle_us += at_us.saturating_sub(last_us);
            self.last_end_us = Some(at_us);
        }
    }

    /// Returns the elapsed run time at `at_us`, excluding idle time.
    fn elapsed_us(&self, at_us: u64) -> Option<u64> {
        Some(at_us.saturating_sub(self.first_sent_us? + self.idle_us))
    }

    /// Records that jobs were sent to `node`.
    pub(crate) fn sent(&mut self, node: usize, seqs: &[usize], at_us: u64) {
        self.first_sent_us.get_or_insert(at_us);
        self.nodes[node].enqueued += seqs.len() as u64;
        for seq in seqs {
            self.jobs[*seq].sent_us = at_us;
        }
    }

    /// Subtracts the jobs that `node` did not accept from its enqueued count, so that they can be
    /// sent again.
    pub(crate) fn undo_sent(&mut self, node: usize, jobs: usize) {
        self.nodes[node].enqueued -= jobs as u64;
    }

    /// Records an event from `node`. Ignores unknown jobs, which a reused database may contain.
    pub(crate) fn record_event(&mut self, node: usize, event: &ControlJobEvent) {
        match event {
            ControlJobEvent::Started { at_us, job, attempt, stolen } => {
                let Some(seq) = self.by_id.get(job) else { return };
                let job = &mut self.jobs[*seq];
                job.ran = Some((node, *stolen));
                // Ignore a repeated start of the same attempt. A node withdraws a start if the
                // handler's thread stalls before the handler begins. Unless jobs were requeued,
                // that is the only way for an attempt number to repeat.
                if *attempt <= job.starts && job.outcomes == 0 && self.requeued == 0 {
                    return;
                }
                job.starts += 1;
                self.starts += 1;
                if job.starts == 1 {
                    let waited_us = at_us.saturating_sub(job.sent_us);
                    job.start_after_us = Some(waited_us);
                    self.nodes[node].waits_us.push(waited_us);
                }
                if *stolen {
                    let first = self.first_steal_us.get_or_insert(*at_us);
                    *first = (*first).min(*at_us);
                }
            }
            // Cancellations are read from the database instead, whether or not the job had started.
            ControlJobEvent::Ended { recorded: None | Some(Recorded::Cancelled), .. } => {}
            ControlJobEvent::Ended {
                at_us,
                job,
                attempt,
                recorded: Some(recorded),
                stolen,
                ran_us,
                ..
            } => {
                let Some(&seq) = self.by_id.get(job) else { return };
                let end_us = self.elapsed_us(*at_us).unwrap_or(0);
                self.nodes[node].runs_us.push((end_us.saturating_sub(*ran_us), end_us));
                self.discard_looked_up(seq, *attempt);
                let job = &mut self.jobs[seq];
                job.outcomes += 1;
                if job.outcome.is_none() {
                    job.outcome = Some(DigestOutcome::from(recorded));
                    job.ran = Some((node, *stolen));
                    job.outcome_after_us = Some(at_us.saturating_sub(job.sent_us));
                    self.succeeded += u64::from(matches!(recorded, Recorded::Succeeded(_)));
                    self.done += 1;
                    self.nodes[node].ran += 1;
                    self.last_end_us = self.last_end_us.max(Some(*at_us));
                }
            }
            ControlJobEvent::Stolen { from, jobs, .. } => {
                self.steals += 1;
                self.stolen += u64::from(*jobs);
                self.nodes[node].stolen_in += u64::from(*jobs);
                if let Some(from) = self.by_name.get(from) {
                    self.nodes[*from].stolen_out += u64::from(*jobs);
                    *self.stolen_between.entry((*from, node)).or_default() += u64::from(*jobs);
                }
            }
            ControlJobEvent::Requeued { buffered, interrupted, .. } => {
                let ids = buffered.iter().chain(interrupted);
                self.requeued += ids.filter(|id| self.by_id.contains_key(id)).count() as u64;
            }
        }
    }

    /// Records an outcome from the database, unless a node has already reported one for the job.
    pub(crate) fn look_up(&mut self, id: JobId, attempt: u32, recorded: &Recorded, killed: usize) {
        let Some(seq) = self.by_id.get(&id) else { return };
        let job = &mut self.jobs[*seq];
        if job.outcome.is_none() {
            job.outcome = Some(DigestOutcome::from(recorded));
            job.outcomes = 1;
            self.done += 1;
            if *recorded == Recorded::Cancelled {
                return;
            }
            job.looked_up = Some((attempt, killed));
            job.ran = Some((killed, false));
            self.succeeded += u64::from(matches!(recorded, Recorded::Succeeded(_)));
            self.looked_up += 1;
            self.nodes[killed].ran += 1;
        }
    }

    /// Discards an outcome that was read from the database, once a node has reported the same
    /// attempt. The outcome would otherwise be counted twice.
    fn discard_looked_up(&mut self, seq: usize, attempt: u32) {
        let job = &mut self.jobs[seq];
        if let Some((_, node)) = job.looked_up.take_if(|(looked_up, _)| *looked_up == attempt) {
            self.succeeded -=
                u64::from(matches!(job.outcome.take(), Some(DigestOutcome::Succeeded(_))));
            job.outcomes -= 1;
            self.done -= 1;
            self.looked_up -= 1;
            self.nodes[node].ran -= 1;
        }
    }

    /// Returns the jobs without an outcome.
    pub(crate) fn unfinished(&self) -> impl Iterator<Item = JobId> {
        self.jobs.iter().filter(|job| job.outcome.is_none()).map(|job| job.id)
    }

    /// Returns `true` if every job has an outcome.
    pub(crate) fn is_done(&self) -> bool {
        self.done == self.jobs.len()
    }

    /// Returns the time from the first enqueue to the first start of a stolen job, in milliseconds.
    pub(crate) fn first_steal_ms(&self) -> Option<f64> {
        Some(self.first_steal_us?.saturating_sub(self.first_sent_us?) as f64 / 1_000.0)
    }

    /// Returns the time from the first enqueue to the last outcome, in milliseconds.
    pub(crate) fn elapsed_ms(&self) -> Option<f64> {
        Some(self.elapsed_us(self.last_end_us?)? as f64 / 1_000.0)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::cli::digest::Xxh3Digest;

    const ANSWER: FileDigest = FileDigest { xxh3: Xxh3Digest(1), bytes: 2, lines: 3 };

    fn id(n: u8) -> JobId {
        JobId::from_bytes([n; 16])
    }

    fn ledger(jobs: u8) -> RunLedger {
        let nodes = ["a", "b"].map(|n| NodeId::new(n).unwrap());
        RunLedger::new(&nodes, (0..jobs).map(id).collect())
    }

    fn started(at_us: u64, job: u8, stolen: bool) -> ControlJobEvent {
        ControlJobEvent::Started { at_us, job: id(job), attempt: 1, stolen }
    }

    fn ended(at_us: u64, job: u8, recorded: Option<Recorded>) -> ControlJobEvent {
        let error = None;
        ControlJobEvent::Ended {
            at_us,
            job: id(job),
            attempt: 1,
            stolen: false,
            ran_us: 1,
            recorded,
            error,
        }
    }

    fn answer() -> Recorded {
        Recorded::Succeeded(Arc::from(serde_json::to_string(&ANSWER).unwrap()))
    }

    #[test]
    fn ledger_counts_starts_steals_and_outcomes() {
        let mut ledger = ledger(3);
        ledger.sent(0, &[0, 1], 1_000);
        ledger.sent(1, &[2], 2_000);
        ledger.record_event(0, &started(3_000, 0, false));
        let stolen =
            ControlJobEvent::Stolen { at_us: 4_000, from: NodeId::new("a").unwrap(), jobs: 1 };
        ledger.record_event(1, &stolen);
        ledger.record_event(1, &started(5_000, 1, true));
        ledger.record_event(1, &started(4_500, 2, false));
        ledger.record_event(1, &ended(9_000, 2, Some(answer())));
        ledger.record_event(0, &ended(8_000, 0, Some(answer())));
        assert_eq!(ledger.unfinished().collect::<Vec<_>>(), [id(1)]);
        let dead = Recorded::Dead { error: "gone".into(), attempts: 1 };
        ledger.record_event(1, &ended(8_500, 1, Some(dead)));
        assert!(ledger.is_done());
        assert_eq!(ledger.jobs[0].outcome, Some(DigestOutcome::Succeeded(ANSWER)));
        assert_eq!(ledger.jobs[1].outcome, Some(DigestOutcome::Failed("gone".into())));
        assert_eq!((ledger.steals, ledger.stolen), (1, 1));
        assert_eq!(
            (ledger.nodes[0].enqueued, ledger.nodes[0].ran, ledger.nodes[0].stolen_out),
            (2, 1, 1)
        );
        assert_eq!(
            (ledger.nodes[1].enqueued, ledger.nodes[1].ran, ledger.nodes[1].stolen_in),
            (1, 2, 1)
        );
        assert_eq!(ledger.first_steal_ms(), Some(4.0));
        assert_eq!(ledger.elapsed_ms(), Some(8.0));
        assert_eq!(ledger.nodes[1].wait_ms(50), Some(2.5));
        assert_eq!(ledger.nodes[1].wait_ms(99), Some(4.0));
    }

    #[test]
    fn duplicate_starts_and_outcomes_are_counted() {
        let mut ledger = ledger(1);
        ledger.sent(0, &[0], 0);
        for node in 0..2 {
            ledger.record_event(node, &started(1, 0, false));
            ledger.record_event(node, &ended(2, 0, Some(answer())));
        }
        assert_eq!((ledger.jobs[0].starts, ledger.jobs[0].outcomes, ledger.done), (2, 2, 1));
    }

    #[test]
    fn attempt_that_will_be_retried_is_not_counted_as_an_outcome() {
        let mut ledger = ledger(1);
        ledger.record_event(0, &ended(2, 0, None));
        assert_eq!((ledger.jobs[0].outcomes, ledger.done), (0, 0));
    }

    #[test]
    fn outcome_read_twice_from_the_database_is_counted_once() {
        let mut ledger = ledger(1);
        ledger.look_up(id(0), 1, &answer(), 0);
        ledger.look_up(id(0), 1, &answer(), 0);
        assert_eq!((ledger.looked_up, ledger.done, ledger.nodes[0].ran), (1, 1, 1));
        assert_eq!(ledger.jobs[0].ran, Some((0, false)));
    }

    #[test]
    fn outcome_is_counted_once_if_both_the_database_and_a_node_report_it() {
        let mut ledger = ledger(1);
        ledger.look_up(id(0), 1, &answer(), 0);
        // Even the job's start is reported after the lookup.
        ledger.record_event(1, &started(1, 0, false));
        ledger.record_event(1, &ended(2, 0, Some(answer())));
        assert_eq!((ledger.looked_up, ledger.done, ledger.jobs[0].outcomes), (0, 1, 1));
        assert_eq!((ledger.nodes[0].ran, ledger.nodes[1].ran), (0, 1));
        ledger.record_event(0, &ended(3, 0, Some(answer())));
        assert_eq!((ledger.done, ledger.jobs[0].outcomes), (1, 2), "and once only");
    }

    #[test]
    fn outcomes_of_different_attempts_are_counted_separately() {
        let mut ledger = ledger(1);
        ledger.look_up(id(0), 2, &answer(), 0);
        ledger.record_event(1, &ended(2, 0, Some(answer())));
        assert_eq!((ledger.looked_up, ledger.done, ledger.jobs[0].outcomes), (1, 1, 2));
    }

    #[test]
    fn unknown_jobs_are_ignored() {
        let mut ledger = ledger(1);
        ledger.record_event(0, &started(1, 9, true));
        ledger.record_event(0, &ended(1, 9, Some(answer())));
        let from = NodeId::new("a").unwrap();
        let requeued = ControlJobEvent::Requeued {
            at_us: 1,
            from,
            buffered: vec![id(0), id(9)],
            interrupted: vec![],
        };
        ledger.record_event(0, &requeued);
        assert_eq!((ledger.done, ledger.requeued, ledger.first_steal_ms()), (0, 1, None));
    }

    #[test]
    fn wait_percentiles_use_the_nearest_rank_method() {
        let node = |waits: &[u64]| NodeEntry { waits_us: waits.to_vec(), ..NodeEntry::default() };
        assert_eq!(node(&[]).wait_ms(50), None);
        assert_eq!(node(&[7_000]).wait_ms(99), Some(7.0));
        let hundred: Vec<_> = (1..=100).rev().map(|n| n * 1_000).collect();
        assert_eq!(node(&hundred).wait_ms(50), Some(50.0));
        assert_eq!(node(&hundred).wait_ms(99), Some(99.0));
    }
}
