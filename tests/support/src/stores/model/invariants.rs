//! The rules that the model's state must obey after each step.

use std::collections::BTreeMap;

use meshwork_protocol::id::JobId;
use meshwork_protocol::job::JobState;
use meshwork_protocol::store::inspect::waits::WaitReason;
use meshwork_protocol::store::*;

use super::snapshot::{JOBS, Waits};
use crate::stores::*;

pub(super) fn assert_no_cycle(waits: &Waits) {
    let mut blocked: BTreeMap<JobId, &Vec<WaitReason>> =
        waits.iter().map(|(job, it)| (*job, it)).collect();
    for _ in 0..JOBS {
        let before = blocked.clone();
        blocked.retain(|_, waits| {
            waits.iter().any(|wait| match wait {
                WaitReason::Prerequisite { job }
                | WaitReason::SerialKey { job }
                | WaitReason::Debounce { job } => before.contains_key(job),
                _ => false,
            })
        });
    }
    assert!(blocked.is_empty(), "these jobs wait for each other: {blocked:?}");
}

/// Asserts that each claimed or running job has exactly one live owner.
pub(super) async fn assert_one_owner_per_claim(t: &Subject, rows: &[JobRow], leases: &[LeaseRow]) {
    let mut listed = Vec::new();
    for lease in leases {
        let claims = ask(&t.store, ClaimsOf { owner: lease.owner.clone() }).await.unwrap();
        listed.extend(claims.unstarted.iter().map(|claim| (claim.job, JobState::Claimed)));
        listed.extend(claims.running.iter().map(|it| (it.claim.job, JobState::Running)));
    }
    listed.sort_unstable_by_key(|(job, _)| *job);
    let held = rows.iter().filter(|row| matches!(row.state, JobState::Claimed | JobState::Running));
    assert_eq!(listed, held.map(|row| (row.id, row.state)).collect::<Vec<_>>());
}
