//! Counts a node's finished attempts by queue, between two reports.

use indexmap::IndexMap;

use super::{AttemptCounts, LastError, REPORT_ERROR_BYTES_MAX};
use crate::id::{HandlerName, QueueName, Tenant};

/// The maximum number of queues that are counted separately between two reports. The table starts
/// empty each time, so an unused queue does not keep its entry.
const QUEUES_MAX: usize = 1_024;

/// The attempts that have finished since the [`Reporter`](super::Reporter) last took them.
#[derive(Debug, Default)]
pub struct RecentAttempts {
    pub(super) total: AttemptCounts,
    /// `None` is the default queue.
    /// Sorted by key.
    pub(super) queues: IndexMap<Option<QueueName>, AttemptCounts>,
    pub(super) last_error: Option<LastError>,
}

impl RecentAttempts {
    /// Counts an attempt that succeeded.
    pub fn succeeded(&mut self, queue: Option<&QueueName>) {
        self.count(queue, AttemptCounts { succeeded: 1, failed: 0 });
    }

    /// Records that the queue has made progress through a run that neither succeeded nor failed,
    /// such as a flow that went to sleep.
    pub fn moved(&mut self, queue: Option<&QueueName>) {
        self.count(queue, AttemptCounts::default());
    }

    /// Counts an attempt that failed at the wall-clock time `at_ms`.
    pub fn failed(
        &mut self,
        queue: Option<&QueueName>,
        (tenant, handler): (&Tenant, &HandlerName),
        error: &str,
        at_ms: u64,
    ) {
        self.count(queue, AttemptCounts { succeeded: 0, failed: 1 });
        let beginning = &error[..error.floor_char_boundary(REPORT_ERROR_BYTES_MAX)];
        let more = if beginning.len() < error.len() { "…" } else { "" };
        let text = format!("{handler}: {beginning}{more}");
        let tenant = (*tenant != Tenant::default_tenant()).then(|| tenant.clone());
        self.last_error = Some(LastError { at_ms, text, tenant });
    }

    fn count(&mut self, queue: Option<&QueueName>, attempt: AttemptCounts) {
        self.total.add(attempt);
        let queue = queue.cloned();
        if let Some(counts) = self.queues.get_mut(&queue) {
            counts.add(attempt);
        } else if self.queues.len() < QUEUES_MAX {
            self.queues.insert_sorted(queue, attempt);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queues_beyond_the_limit_count_only_in_the_total() {
        let mut attempts = RecentAttempts::default();
        let queue = |n: usize| QueueName::new(n.to_string()).unwrap();
        for n in (0..2_000).chain([0]) {
            attempts.succeeded(Some(&queue(n)));
        }
        assert_eq!((attempts.total.succeeded, attempts.queues.len()), (2_001, QUEUES_MAX));
        assert_eq!(attempts.queues[&Some(queue(0))].succeeded, 2);
    }

    #[test]
    fn a_long_error_is_truncated_between_characters() {
        let mut attempts = RecentAttempts::default();
        let (tenant, handler) = (Tenant::default_tenant(), "mail".parse().unwrap());
        attempts.failed(None, (&tenant, &handler), &format!("x{}", "é".repeat(500)), 7);
        let text = format!("mail: x{}…", "é".repeat(149));
        assert_eq!(attempts.last_error, Some(LastError { at_ms: 7, text, tenant: None }));
    }
}
