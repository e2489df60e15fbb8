//! Tracks the jobs offered to thieves until each offer is settled or taken back.
//!
//! An offered job is in no deque. No node runs it until the store has advanced its fencing token,
//! either because the thief transferred the job or because the victim took it back (a *retake*). An
//! offer is first open, then being retaken, and then removed. The thief's report of the jobs that
//! it took (the *settlement*) counts only while the offer is open.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::time::Duration;

use indexmap::IndexMap;

use super::order::DequeEntry;
use crate::bounds::{KEY_BYTES_MAX, NAME_BYTES_MAX};
use crate::dispatch::bounds::{INLINE_ARGUMENT_BYTES_MAX, OFFER_INLINE_BYTES_MAX};
use crate::id::{FencingToken, JobId, Owner};
use crate::job::{Claim, ClaimedJob};
use crate::member::load::LoadReport;
use crate::time::Instant;
use crate::wire::stream::{Offer, OfferedJob};

/// How an offer ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settled {
    /// Jobs that this node holds again.
    pub returned: Vec<DequeEntry>,
    /// The number of jobs that the thief took.
    pub gone: usize,
}

#[derive(Clone, Debug)]
struct PendingOffer {
    thief: Owner,
    entries: Vec<DequeEntry>,
    /// When to retake the offer, or `None` while the retake is in flight.
    deadline: Option<Instant>,
}

/// The offers in transit. The deque's capacity bounds their number, because each has at least one
/// job.
#[derive(Clone, Debug, Default)]
pub struct InTransit {
    last_offer: u64,
    offers: IndexMap<u64, PendingOffer>,
    deadlines: BTreeSet<(Instant, u64)>,
    /// The number of offers that contain each job. It exceeds 1 if the node lost the claim and
    /// claimed the job again.
    offered: HashMap<JobId, usize>,
    jobs: usize,
}

impl InTransit {
    /// Returns the number of jobs in transit.
    pub fn jobs(&self) -> usize {
        self.jobs
    }

    /// Whether the job is in transit.
    pub fn contains(&self, job: &JobId) -> bool {
        self.offered.contains_key(job)
    }

    /// Returns when the next offer expires.
    pub fn next_deadline(&self) -> Option<Instant> {
        self.deadlines.first().map(|&(deadline, _)| deadline)
    }

    /// Records an offer to `thief` that expires at `deadline`. Returns the offer's number, starting
    /// at 1.
    pub fn offer(&mut self, thief: Owner, entries: Vec<DequeEntry>, deadline: Instant) -> u64 {
        self.last_offer += 1;
        self.jobs += entries.len();
        for entry in &entries {
            *self.offered.entry(entry.job.spec.id).or_default() += 1;
        }
        self.deadlines.insert((deadline, self.last_offer));
        let pending = PendingOffer { thief, entries, deadline: Some(deadline) };
        self.offers.insert(self.last_offer, pending);
        self.last_offer
    }

    /// Settles an offer of which the thief took exactly `taken`. Returns `None` if the offer is not
    /// open, or was made to another thief.
    pub fn settle(&mut self, thief: &Owner, offer: u64, taken: &[JobId]) -> Option<Settled> {
        let pending = self.offers.get(&offer).filter(|o| o.thief == *thief)?;
        let deadline = pending.deadline?;
        self.deadlines.remove(&(deadline, offer));
        let taken: HashSet<&JobId> = taken.iter().collect();
        self.end(offer, |entry| (!taken.contains(&entry.job.spec.id)).then_some(entry))
    }

    /// Returns the next expired offer, and marks it as being retaken.
    pub fn expire(&mut self, now: Instant) -> Option<(u64, Vec<Claim>)> {
        let &(deadline, offer) = self.deadlines.first().filter(|(deadline, _)| *deadline <= now)?;
        self.deadlines.remove(&(deadline, offer));
        let pending = self.offers.get_mut(&offer).expect("a deadline has its offer");
        pending.deadline = None;
        Some((offer, pending.entries.iter().map(|entry| entry.job.claim()).collect()))
    }

    /// Completes the retake of `offer`, which recovered `held`. Returns `None` if no such retake
    /// was in flight.
    pub fn retaken(&mut self, offer: u64, held: &[Claim]) -> Option<Settled> {
        self.offers.get(&offer).filter(|o| o.deadline.is_none())?;
        let held: HashMap<JobId, FencingToken> = held.iter().map(|c| (c.job, c.token)).collect();
        self.end(offer, |mut entry| {
            entry.job.token = *held.get(&entry.job.spec.id)?;
            Some(entry)
        })
    }

    /// Records that the retake of `offer` failed, and schedules another at `retry`.
    pub fn retake_failed(&mut self, offer: u64, retry: Instant) {
        if let Some(pending) = self.offers.get_mut(&offer).filter(|o| o.deadline.is_none()) {
            pending.deadline = Some(retry);
            self.deadlines.insert((retry, offer));
        }
    }

    /// Forgets all offers; returns how many jobs were in transit.
    pub fn clear(&mut self) -> usize {
        self.offers.clear();
        self.deadlines.clear();
        self.offered.clear();
        std::mem::take(&mut self.jobs)
    }

    fn end(
        &mut self,
        offer: u64,
        keep: impl FnMut(DequeEntry) -> Option<DequeEntry>,
    ) -> Option<Settled> {
        let entries = self.offers.swap_remove(&offer)?.entries;
        let offered = entries.len();
        self.jobs -= offered;
        for entry in &entries {
            if let Some(count) = self.offered.get_mut(&entry.job.spec.id) {
                *count -= 1;
                if *count == 0 {
                    self.offered.remove(&entry.job.spec.id);
                }
            }
        }
        let returned: Vec<DequeEntry> = entries.into_iter().filter_map(keep).collect();
        Some(Settled { gone: offered - returned.len(), returned })
    }
}

/// The maximum encoded size of a job without its arguments: ids, numbers, tags, four names and the
/// routing key.
const JOB_BYTES: usize = 128 + 4 * NAME_BYTES_MAX + KEY_BYTES_MAX;

/// Builds the frame that offers `jobs`. If a job's arguments are large, the frame carries only the
/// job's claim. The same applies once the frame's room for complete jobs is used up.
pub(crate) fn offer_frame(
    seq: u32,
    offer: u64,
    jobs: Vec<ClaimedJob>,
    expires_after: Duration,
    load: Option<LoadReport>,
) -> Offer {
    let mut budget = OFFER_INLINE_BYTES_MAX;
    let jobs = jobs
        .into_iter()
        .map(|job| {
            let arguments = job.spec.arguments.len();
            let size = arguments + JOB_BYTES;
            let is_whole = arguments <= INLINE_ARGUMENT_BYTES_MAX && size <= budget;
            if !is_whole || !job.travels() {
                return OfferedJob::Named(job.claim());
            }
            budget -= size;
            OfferedJob::Whole(job)
        })
        .collect();
    let expires_ms = u32::try_from(expires_after.as_millis()).unwrap_or(u32::MAX);
    Offer { seq, offer, expires_ms, jobs, load }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::bounds::{FRAME_BYTES_MAX, STEAL_BATCH_MAX};
    use crate::dispatch::deque::fixtures::{claimed, entry, id, job, owner, spec};
    use crate::id::{HandlerName, NodeId, Tenant};
    use crate::job::{Due, JobSpec, Overrides};
    use crate::wire::stream::{StealFrame, encode_frame};

    #[test]
    fn job_that_was_lost_and_claimed_again_can_be_in_two_steal_offers() {
        let mut transit = InTransit::default();
        let deadline = Instant::from_micros(9);
        assert_eq!(transit.offer(owner("t"), vec![entry(1, true, 0)], deadline), 1);
        assert_eq!(transit.offer(owner("u"), vec![entry(1, true, 0)], deadline), 2);
        assert_eq!(transit.jobs(), 2);
        let settled = transit.settle(&owner("t"), 1, &[id(1)]);
        assert_eq!(settled, Some(Settled { returned: vec![], gone: 1 }));
        assert!(transit.contains(&id(1)));
        assert_eq!(transit.clear(), 1);
        assert!(!transit.contains(&id(1)) && transit.next_deadline().is_none());
    }

    #[test]
    fn jobs_with_large_arguments_are_offered_by_reference() {
        let large = |n: usize| claimed(JobSpec { arguments: "x".repeat(n).into(), ..spec(2) }, 7);
        let at_most = large(INLINE_ARGUMENT_BYTES_MAX);
        let over = large(INLINE_ARGUMENT_BYTES_MAX + 1);
        // A job that overrides its handler's options is read from the store.
        let overrides = Overrides { retry: None, timeout: Some(Duration::from_secs(1)) };
        let tuned = claimed(JobSpec { overrides, ..spec(3) }, 7);
        // A crash suspect is also read from the store.
        let suspect = ClaimedJob { is_suspect: true, ..job(4) };
        let jobs = vec![job(1), at_most.clone(), over.clone(), tuned.clone(), suspect.clone()];
        let offer = offer_frame(3, 4, jobs, Duration::from_secs(5), None);
        assert_eq!((offer.seq, offer.offer, offer.expires_ms), (3, 4, 5_000));
        let expected = [
            OfferedJob::Whole(job(1)),
            OfferedJob::Whole(at_most),
            OfferedJob::Named(over.claim()),
            OfferedJob::Named(tuned.claim()),
            OfferedJob::Named(suspect.claim()),
        ];
        assert_eq!(offer.jobs, expected);
    }

    #[test]
    fn the_largest_offer_fits_a_frame() {
        let name = "n".repeat(NAME_BYTES_MAX);
        let largest = |arguments: usize| JobSpec {
            arguments: "x".repeat(arguments).into(),
            handler: HandlerName::new(&name).unwrap(),
            key: Some("k".repeat(KEY_BYTES_MAX).into()),
            tenant: Tenant::new(&name).unwrap(),
            origin: NodeId::new(&name).unwrap(),
            priority: i16::MIN,
            due: Due::At { unix_ms: u64::MAX },
            max_attempts: u32::MAX,
            enqueued_ms: u64::MAX,
            ..spec(1)
        };
        for arguments in [0, 100, 5_000, INLINE_ARGUMENT_BYTES_MAX] {
            let spec = Arc::new(largest(arguments));
            let job = ClaimedJob {
                spec,
                token: FencingToken(u64::MAX),
                attempt: u32::MAX,
                due_for: Duration::ZERO,
                failing_for: Duration::ZERO,
                started_in: None,
                is_suspect: false,
                permit: Default::default(),
                has_steps: false,
            };
            let whole = codec_len(&OfferedJob::Whole(job.clone()));
            assert!(whole <= arguments + JOB_BYTES, "a whole job has {whole} bytes");
            let jobs = vec![job; STEAL_BATCH_MAX];
            let offer = offer_frame(u32::MAX, u64::MAX, jobs, Duration::MAX, None);
            let frame = encode_frame(&StealFrame::Offer(offer)).unwrap();
            assert!(frame.len() < FRAME_BYTES_MAX);
        }
    }

    fn codec_len(job: &OfferedJob) -> usize {
        crate::wire::codec::encode(job).len()
    }
}
