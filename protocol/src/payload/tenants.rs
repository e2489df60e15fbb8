//! Remembers the tenants of recent jobs, because most requests name a job only by its id.

use std::sync::{Mutex, MutexGuard, PoisonError};

use indexmap::IndexMap;

use crate::id::{JobId, Tenant};

/// The number of jobs that are remembered at least. It exceeds what a node holds with usual
/// settings, and a forgotten job only costs a read.
const REMEMBERED_JOBS: usize = 1 << 15;

/// The tenants of the jobs that the store has recently returned or accepted.
///
/// Invariant: an entry comes from a response. A request can have the id of another tenant's job.
#[derive(Debug, Default)]
pub struct JobTenants(
    /// The newer entries, and the older ones.
    Mutex<[IndexMap<JobId, Tenant>; 2]>,
);

impl JobTenants {
    pub(super) fn get(&self, job: JobId) -> Option<Tenant> {
        self.lock().iter().find_map(|tenants| tenants.get(&job)).cloned()
    }

    pub(super) fn insert(&self, job: JobId, tenant: Tenant) {
        let [newer, older] = &mut *self.lock();
        if newer.len() >= REMEMBERED_JOBS {
            std::mem::swap(newer, older);
            newer.clear();
        }
        newer.insert(job, tenant);
    }

    fn lock(&self) -> MutexGuard<'_, [IndexMap<JobId, Tenant>; 2]> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
