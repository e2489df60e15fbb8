//! The default queue and attempt limit that a job inherits from its handler.
//!
//! A node that has the handler applies its own options, by [`HandlerSet::apply_defaults`]. No other
//! producer can know them, so each node also records them in the store when it
//! [registers](crate::store::Register). The store applies them at the [insert](crate::store::Insert):
//!
//! - Among the nodes that hold a lease, the one that registered last sets the defaults. A rolling
//!   deployment therefore takes effect when its first new node starts. A rollback takes effect when
//!   the last new node stops. If no node with the handler holds a lease, the last registration
//!   counts.
//! - If no node has ever registered the handler, the job waits with placeholders. The first
//!   registration replaces them before any node can claim the job.
//!
//! Once applied, the values belong to the job, and later registrations do not change them.

use crate::job::JobSpec;
pub use crate::job::defaults::{HandlerDefaults, Inherits};
use crate::job::handlers::HandlerSet;

impl Inherits {
    /// Returns `job` as a store keeps it. If `defaults` is set, its values replace the job's
    /// placeholders.
    pub fn apply(self, job: &JobSpec, defaults: Option<&HandlerDefaults>) -> JobSpec {
        let mut job = job.clone();
        self.fill_in(&mut job, defaults);
        job
    }

    fn fill_in(self, job: &mut JobSpec, defaults: Option<&HandlerDefaults>) {
        job.terms.inherits = Self::default();
        if let Some(defaults) = defaults.filter(|_| self.queue) {
            job.terms.queue.clone_from(&defaults.queue);
        }
        if let Some(defaults) = defaults.filter(|_| self.attempts) {
            job.max_attempts = defaults.max_attempts;
        }
    }
}

impl HandlerSet {
    /// Gives a new job the options that it inherits, if this set has its handler's defaults.
    /// Otherwise the job is unchanged, and the store supplies them.
    pub fn apply_defaults(&self, mut job: JobSpec) -> JobSpec {
        if let Some(defaults) = self.defaults_of(&job.handler) {
            job.terms.inherits.fill_in(&mut job, Some(defaults));
        }
        job
    }
}
