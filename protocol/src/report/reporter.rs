//! Sums a node's attempts over the last minute, and decides when its report is written.

use std::cmp::Reverse;
use std::collections::VecDeque;
use std::time::Duration;

use indexmap::{IndexMap, IndexSet};

use super::{
    AttemptCounts, LastError, MOVING_WINDOW, NodeReport, RATE_WINDOW, REPORT_EVERY,
    REPORT_EXCLUSIONS_MAX, REPORT_QUARANTINES_MAX, REPORT_QUEUES_MAX, REPORT_UNLINKED_MAX,
    RecentAttempts,
};
use crate::id::{Generation, NodeId, QueueName, Tenant};
use crate::job::obstacle::Exclusion;
use crate::job::queue::queue_name;
use crate::sort::{IntoSorted, OrderBy};
use crate::time::{Instant, micros};
use crate::wire::survey::JobScope;

/// The time between the reports of a node that has just started, so that its rates appear at once.
const FIRST_REPORTS_EVERY: Duration = Duration::from_secs(1);

/// How long a report repeats the last error.
const LAST_ERROR_KEPT: Duration = Duration::from_secs(300);

/// The state of a node at one moment.
#[derive(Debug, Default)]
pub struct Observed {
    /// The generation of the node's lease.
    pub generation: Generation,
    /// The attempts that have finished since the previous observation.
    pub attempts: RecentAttempts,
    /// The number of jobs that are running.
    pub running: u32,
    /// The kinds of jobs that the node leaves to its peers, because they fail on this node.
    pub quarantined: Vec<JobScope>,
    /// The jobs that the node currently does not claim.
    pub exclusions: Vec<Exclusion>,
    /// The number of linked peers.
    pub links: u32,
    /// The live peers that are unlinked.
    pub unlinked: Vec<NodeId>,
    /// Whether the [tenant of the last error](Reporter::error_tenant) has no job left.
    pub is_error_erased: bool,
}

/// Builds the reports of one node.
///
/// The driver calls [`observe`](Self::observe). If that call returns a report, the driver writes
/// the report and then calls [`written`](Self::written). Finally, the driver sleeps for
/// [`pause`](Self::pause).
#[derive(Debug)]
pub struct Reporter {
    version: String,
    lease_term: Duration,
    drain_limit: Duration,
    started: Instant,
    observed: Instant,
    /// The periods between observations, each with its beginning, oldest first.
    periods: VecDeque<(Instant, RecentAttempts)>,
    /// The last error, and when it was observed.
    last_error: Option<(Instant, LastError)>,
    /// The report that is known to be in the store, and its generation.
    stored: Option<(Generation, NodeReport)>,
}

impl Reporter {
    /// Creates the reporter of a node that starts at `now`.
    pub fn new(version: &str, lease_term: Duration, drain_limit: Duration, now: Instant) -> Self {
        Self {
            version: version.into(),
            lease_term,
            drain_limit,
            started: now,
            observed: now,
            periods: VecDeque::new(),
            last_error: None,
            stored: None,
        }
    }

    /// Returns the tenant whose error the next report would have. An error can hold a customer's
    /// data, so it is reported only while its tenant has a job, and an erasure waits until it is gone.
    pub fn error_tenant<'a>(&'a self, attempts: &'a RecentAttempts) -> Option<&'a Tenant> {
        let kept = self.last_error.as_ref().map(|(_, error)| error);
        attempts.last_error.as_ref().or(kept)?.tenant.as_ref()
    }

    /// Returns the report to write, or `None` if the stored one is still right.
    ///
    /// A report with non-zero rates is written even if it is unchanged, because readers scale the
    /// rates down as a report gets older.
    pub fn observe(&mut self, now: Instant, observed: Observed) -> Option<NodeReport> {
        let Observed {
            generation,
            mut attempts,
            running,
            mut quarantined,
            mut exclusions,
            links,
            mut unlinked,
            is_error_erased,
        } = observed;
        self.last_error = attempts.last_error.take().map(|it| (now, it)).or(self.last_error.take());
        self.last_error.take_if(|(at, _)| is_error_erased || *at + LAST_ERROR_KEPT <= now);
        self.periods.push_back((std::mem::replace(&mut self.observed, now), attempts));
        // Allow half of the shortest period as slack, because timers fire late.
        let oldest = now - (RATE_WINDOW + FIRST_REPORTS_EVERY / 2);
        while self.periods.len() > 1 && self.periods[0].0 < oldest {
            self.periods.pop_front();
        }
        let mut total = AttemptCounts::default();
        for (_, attempts) in &self.periods {
            total.add(attempts.total);
        }
        let has_rates = total.sum() > 0;
        // Use a minimum window, so that a few attempts just after startup do not show as a high
        // rate.
        let window = now.saturating_since(self.periods[0].0).max(FIRST_REPORTS_EVERY);
        quarantined.truncate(REPORT_QUARANTINES_MAX);
        exclusions.truncate(REPORT_EXCLUSIONS_MAX);
        unlinked.truncate(REPORT_UNLINKED_MAX);
        let report = NodeReport {
            version: self.version.clone(),
            lease_term_ms: micros(self.lease_term) / 1_000,
            drain_limit_ms: Some(micros(self.drain_limit) / 1_000),
            running,
            window_ms: if has_rates { micros(window) / 1_000 } else { 0 },
            total,
            queues: self.busiest_queues(),
            moving: self.moving_queues(now),
            quarantined,
            exclusions,
            last_error: self.last_error.clone().map(|(_, error)| error),
            links: Some(links),
            unlinked,
        };
        let is_stored = self.stored.as_ref().is_some_and(|it| it.0 == generation && it.1 == report);
        if is_stored && !has_rates {
            return None;
        }
        // Treat the stored report as unknown until the write is confirmed, because even a failed
        // write may have replaced it.
        self.stored = None;
        Some(report)
    }

    /// Records that the store has accepted `report` for this generation.
    pub fn written(&mut self, generation: Generation, report: NodeReport) {
        self.stored = Some((generation, report));
    }

    /// Returns the time until the next observation.
    pub fn pause(&self) -> Duration {
        let is_young = self.observed.saturating_since(self.started) < REPORT_EVERY;
        if is_young { FIRST_REPORTS_EVERY } else { REPORT_EVERY }
    }

    fn moving_queues(&self, now: Instant) -> Option<Vec<QueueName>> {
        let recent = self.periods.iter().filter(|it| now.saturating_since(it.0) <= MOVING_WINDOW);
        let queues: IndexSet<_> = recent.flat_map(|it| it.1.queues.keys()).collect();
        (queues.len() <= REPORT_QUEUES_MAX).then(|| {
            queues
                .into_sorted()
                .into_iter()
                .map(|it| it.clone().unwrap_or_else(QueueName::default_queue))
                .collect()
        })
    }

    fn busiest_queues(&self) -> Vec<(QueueName, AttemptCounts)> {
        let mut sums = IndexMap::<&str, AttemptCounts>::new();
        for (queue, counts) in self.periods.iter().flat_map(|(_, attempts)| &attempts.queues) {
            sums.entry(queue_name(queue.as_ref())).or_default().add(*counts);
        }
        let mut sums: Vec<_> =
            sums.into_sorted().into_iter().filter(|(_, counts)| counts.sum() > 0).collect();
        sums.order_by_key(|(_, counts)| Reverse(counts.sum()));
        sums.truncate(REPORT_QUEUES_MAX);
        sums.order_by_key(|(queue, _)| *queue);
        let named = |(queue, counts)| Some((QueueName::new(queue).ok()?, counts));
        sums.into_iter().filter_map(named).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A reporter with its driver, on virtual time.
    struct Node {
        reporter: Reporter,
        now: Instant,
    }

    impl Node {
        fn new() -> Self {
            let now = Instant::ZERO;
            Self {
                reporter: Reporter::new("1.2.3", Duration::from_secs(15), Duration::ZERO, now),
                now,
            }
        }

        fn observe(&mut self, observed: Observed) -> Option<NodeReport> {
            let generation = observed.generation;
            let report = self.reporter.observe(self.now, observed);
            if let Some(report) = &report {
                self.reporter.written(generation, report.clone());
            }
            self.now = self.now + self.reporter.pause();
            report
        }

        /// Runs `per_s` jobs per second up to second `until`. For each report, returns its time in
        /// seconds, its number of successes and its `window_ms`.
        fn run(&mut self, per_s: u64, until: u64) -> Vec<(u64, u64, u64)> {
            let mut written = Vec::new();
            while let second = self.now.as_micros() / 1_000_000
                && second <= until
            {
                let mut observed = Observed::default();
                for _ in 0..per_s * self.now.saturating_since(self.reporter.observed).as_secs() {
                    observed.attempts.succeeded(None);
                }
                let report = self.observe(observed);
                written.extend(report.map(|it| (second, it.total.succeeded, it.window_ms)));
            }
            written
        }
    }

    #[test]
    fn an_idle_node_writes_one_report() {
        assert_eq!(Node::new().run(0, 3_600), [(0, 0, 0)]);
    }

    #[test]
    fn queue_of_sleeping_flows_is_reported_as_making_progress() {
        let (mut node, mut observed) = (Node::new(), Observed::default());
        observed.attempts.moved(None);
        let report = node.observe(observed).unwrap();
        assert_eq!(
            (report.moving, report.queues),
            (Some(vec![QueueName::default_queue()]), vec![])
        );
        assert_eq!(node.run(0, 3_600), [(50, 0, 0)]);
    }

    #[test]
    fn busy_node_reports_correct_rates_from_its_first_second_onwards() {
        let seconds = (0..5).chain((5..=200).step_by(5));
        let expected = seconds.map(|s: u64| (s, 10 * s.min(60), 1_000 * s.min(60)));
        assert_eq!(Node::new().run(10, 200), expected.collect::<Vec<_>>());
    }

    #[test]
    fn node_that_becomes_idle_stops_reporting_once_its_rates_have_fallen_to_zero() {
        let mut node = Node::new();
        node.run(10, 100);
        let falling = (1..12).map(|n| (100 + 5 * n, 600 - 50 * n, 60_000)).chain([(160, 0, 0)]);
        assert_eq!(node.run(0, 3_600), falling.collect::<Vec<_>>());
    }

    #[test]
    fn unchanged_report_is_written_again_after_a_new_lease_or_a_failed_write() {
        let mut node = Node::new();
        let idle = || Observed { generation: Generation(2), ..Observed::default() };
        let first = node.observe(Observed::default());
        assert_eq!((node.observe(idle()), node.observe(idle())), (first.clone(), None));
        let unconfirmed = node.reporter.observe(node.now, Observed { running: 1, ..idle() });
        assert_eq!(unconfirmed.map(|report| report.running), Some(1));
        assert_eq!(node.observe(idle()), first);
    }

    #[test]
    fn a_report_names_the_busiest_queues_and_keeps_the_last_error_for_a_time() {
        let queue = |n: usize| QueueName::new(format!("{n:064}")).unwrap();
        let (tenant, handler) = ("t".repeat(64).parse().unwrap(), "h".repeat(64).parse().unwrap());
        let scope = JobScope::new("h".repeat(64).parse().unwrap(), "t".repeat(64).parse().ok());
        let mut observed = Observed { quarantined: vec![scope; 99], ..Observed::default() };
        for n in (0..1_000).chain(900..964) {
            observed.attempts.failed(Some(&queue(n)), (&tenant, &handler), &"x".repeat(4_096), 7);
        }
        let mut node = Node::new();
        let report = node.observe(observed).unwrap();
        let busiest = (900..964).map(|n| (queue(n), AttemptCounts { succeeded: 0, failed: 2 }));
        assert_eq!(report.queues, busiest.collect::<Vec<_>>());
        assert_eq!((report.total.failed, report.window_ms), (1_064, 1_000));
        assert!(report.to_json().len() < 10 << 10);
        node.run(0, 100);
        let later = node.observe(Observed { running: 1, ..Observed::default() }).unwrap();
        assert_eq!((later.queues, later.last_error), (vec![], report.last_error));
        assert_eq!(
            node.run(0, 400).len(),
            2,
            "one report without the job, and one without the error"
        );
        assert_eq!(
            node.observe(Observed { running: 1, ..Observed::default() }).unwrap().last_error,
            None
        );
    }
}
