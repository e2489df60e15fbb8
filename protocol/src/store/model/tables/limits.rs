//! The table's rules, buckets and parked jobs of mesh-wide limits.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::jobs::TableRow;
use super::sets::remove_from;
use super::wakes::WakeIndex;
use crate::id::Tenant;
use crate::job::JobSpec;
use crate::store::clock::StoreTime;
use crate::store::jobs::claims::DueSet;
use crate::store::jobs::queues::HandlerQueue;
use crate::store::limits::bounds::BUCKETS_FORGOTTEN_MAX;
use crate::store::limits::gates::{Bucket, Gate, Rules};

/// A lane and a limit key.
pub(crate) type LaneKey = (HandlerQueue, Arc<str>);

/// The priority, tenant, due time and seq of a parked job.
pub(crate) type ParkedEntry = (Reverse<i16>, Tenant, u64, u64);

/// The table's state of mesh-wide limits.
#[derive(Clone, Debug, Default)]
pub(crate) struct LimitState {
    pub(crate) rules: Arc<Rules>,
    pub(crate) buckets: BTreeMap<Gate, Bucket>,
    /// The buckets by the time at which they are full.
    pub(crate) filling: BTreeSet<(u64, Gate)>,
    pub(crate) parked: BTreeMap<LaneKey, BTreeSet<ParkedEntry>>,
    pub(crate) wakes: WakeIndex,
    /// The queued and parked flows that resume from a suspension.
    pub(crate) resuming: BTreeMap<HandlerQueue, DueSet>,
}

impl LimitState {
    /// Returns `true` if there are rules, or removed rules have left state for claims to clean up.
    pub(crate) fn are_in_use(&self) -> bool {
        !(self.rules.is_empty() && self.wakes.is_empty() && self.buckets.is_empty())
    }

    /// Returns `true` if the job's limit key already has parked jobs in its lane.
    pub(crate) fn parks(&self, job: &JobSpec) -> bool {
        let key = job.terms.limit.as_deref();
        key.is_some_and(|key| self.wakes.contains(&HandlerQueue::of(job), key))
    }

    pub(crate) fn add_parked(&mut self, seq: u64, row: &TableRow) {
        if let Some((lane_key, sort_key)) = parking(seq, row) {
            self.parked.entry(lane_key).or_default().insert(sort_key);
        }
    }

    pub(crate) fn remove_parked(&mut self, seq: u64, row: &TableRow) {
        if let Some((lane_key, sort_key)) = parking(seq, row) {
            remove_from(&mut self.parked, &lane_key, &sort_key);
        }
    }

    pub(crate) fn set_bucket(&mut self, gate: Gate, bucket: Bucket) {
        if let Some(old) = self.buckets.insert(gate.clone(), bucket) {
            self.filling.remove(&(old.full_at_us, gate.clone()));
        }
        self.filling.insert((bucket.full_at_us, gate));
    }

    pub(crate) fn forget_full_buckets(&mut self, now: StoreTime) {
        let is_full = |(at_us, _): &&(u64, Gate)| *at_us <= now.monotonic_ms.saturating_mul(1_000);
        let full = self.filling.iter().take_while(is_full).take(BUCKETS_FORGOTTEN_MAX).count();
        for (_, gate) in std::iter::from_fn(|| self.filling.pop_first()).take(full) {
            self.buckets.remove(&gate);
        }
    }
}

fn parking(seq: u64, row: &TableRow) -> Option<(LaneKey, ParkedEntry)> {
    let lane_key = (HandlerQueue::of(&row.spec), row.parking_key()?.clone());
    Some((lane_key, (Reverse(row.spec.priority), row.spec.tenant.clone(), row.due.ms, seq)))
}
