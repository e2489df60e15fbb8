//! An insert that claims its jobs under mesh-wide limits.
//!
//! Normally a claim assigns the permits of a limit. If more than half of a limit stays unused, no
//! job is waiting for that limit. An insert may then take permits itself, which saves the claim's
//! write. If an insert has more jobs with one limit key than the key admits, the insert parks its
//! jobs with that key. Claims then take them by priority and age.
//!
//! An insert neither claims nor parks a job with costs, because a claim has to find the key at which
//! that job waits.

use std::collections::HashMap;

use super::matching::{Names, Rules};
use super::meter::{Charge, GateRows, Meter, size_of_limit};
use crate::store::jobs::insert::Insert;
use crate::store::limits::rules::LimitScope;

/// How an insert treats a new job under the limits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum InsertAdmission {
    /// If any limit applies to the job, the insert must leave it for a later claim.
    #[default]
    ByClaim,
    /// The insert may claim the job although limits apply to it.
    Granted,
    /// The job is parked if it is due.
    Parked,
}

/// Decides for each job of `insert` whether it may be claimed, must be left for a claim, or is
/// parked.
///
/// A job may be claimed if the request is [plain](Insert::is_plain), and each of the job's gates
/// would keep half of its capacity even if all jobs of the request were claimed. The caller must
/// take rate limit tokens for the jobs that it starts.
///
/// # Errors
/// Returns any error from the store.
pub fn admit_insert<R: GateRows>(
    rules: &Rules,
    rows: &R,
    insert: &Insert,
    now_ms: u64,
) -> Result<Vec<InsertAdmission>, R::Error> {
    let mut admissions = vec![InsertAdmission::ByClaim; insert.jobs.len()];
    if rules.is_empty() {
        return Ok(admissions);
    }
    let mut by_key = HashMap::<&str, Vec<usize>>::new();
    for (nth, job) in insert.jobs.iter().enumerate() {
        job.spec.terms.limit.iter().for_each(|key| by_key.entry(key).or_default().push(nth));
    }
    for (key, nths) in by_key {
        if rules.limit(LimitScope::Key, key).is_some_and(|it| nths.len() as u64 > size_of_limit(it))
        {
            nths.into_iter().for_each(|nth| admissions[nth] = InsertAdmission::Parked);
        }
    }
    if !insert.jobs.iter().any(|job| job.claim) || !insert.is_plain() {
        return Ok(admissions);
    }
    let (mut meter, mut demands) = (Meter::new(rules, now_ms), HashMap::<usize, u64>::new());
    let gates = insert.jobs.iter().map(|job| meter.read(rows, Names(Names::of(&job.spec).0, None)));
    let gates = gates.collect::<Result<Vec<_>, _>>()?;
    gates.iter().flatten().for_each(|it| *demands.entry(it.gate).or_default() += 1);
    let is_open = |Charge { gate, .. }: &Charge| {
        let reading = &meter.readings[*gate];
        reading.savings.is_empty() && reading.room() >= demands[gate] + reading.size().div_ceil(2)
    };
    for (admission, gates) in admissions.iter_mut().zip(&gates) {
        if !gates.is_empty() && gates.iter().all(is_open) {
            *admission = InsertAdmission::Granted;
        }
    }
    Ok(admissions)
}
