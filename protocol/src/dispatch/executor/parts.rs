//! Divides starts and completions into store requests that a
//! [`FairQueue`](crate::store::fair_queue::FairQueue) can order. That queue never splits a request.

use indexmap::IndexMap;

use super::report::Serial;
use crate::id::Tenant;
use crate::store::bounds::SHARED_BATCH_UNITS;

/// Splits `jobs` into runs in which no tenant exceeds its share of a commit, except by a single job.
/// Each job comes with its tenant and its units.
pub(super) fn split(jobs: Vec<(Serial, &Tenant, usize)>) -> Vec<Vec<Serial>> {
    let (mut parts, mut used) = (Vec::<Vec<Serial>>::new(), IndexMap::<_, usize>::new());
    for (serial, tenant, units) in jobs {
        let is_full = used.get(&tenant).is_some_and(|used| used + units > SHARED_BATCH_UNITS);
        match parts.last_mut() {
            Some(part) if !is_full => part.push(serial),
            _ => {
                parts.push(vec![serial]);
                used.clear();
            }
        }
        *used.entry(tenant).or_insert(0) += units;
    }
    parts
}
