//! Takes a steal from offer to settlement: transfers the claims in the store, and reads them back
//! if the store's response is lost.

use std::collections::BTreeSet;
use std::time::Duration;

use indexmap::IndexMap;

use super::effect::Effect;
use crate::bounds::RESPONSE_TIMEOUT;
use crate::id::{JobId, Owner};
use crate::job::{Claim, ClaimedJob};
use crate::sort::IntoSorted;
use crate::store::Transferred;
use crate::time::Instant;
use crate::wire::stream::OfferedJob;

/// How long a thief waits for the store to answer a transfer or a read-back before it queries the
/// result.
const TRANSFER_TIMEOUT: Duration = RESPONSE_TIMEOUT;

/// The maximum number of read-backs per transfer. If a transfer's response is lost, the thief reads
/// its claims back from the store to learn the result. After this many tries, the thief gives up.
/// The jobs are then recovered when the victim takes them back, or by this node's periodic audit of
/// its claims.
pub(super) const READ_BACK_TRIES_MAX: u32 = 5;

/// The error of a transfer or a read-back.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TransferError {
    /// The request was certainly not committed.
    #[error("the store did not execute the request")]
    NotCommitted,
    /// The request may have been committed.
    #[error("the store's response was lost, so the request may or may not have been committed")]
    Unknown,
}

/// Identifies an offer by its victim and its number.
pub(super) type OfferKey = (Owner, u64);

#[derive(Clone, Debug)]
struct PendingTransfer {
    jobs: IndexMap<JobId, OfferedJob>,
    sent: Instant,
    /// When the store's answer is overdue.
    deadline: Instant,
    /// The number of read-backs so far. 0 while awaiting the reply to the transfer itself.
    tries: u32,
}

impl PendingTransfer {
    /// Iterates over the claims that this node holds if the transfer was committed.
    fn claims_after(&self) -> impl Iterator<Item = Claim> + '_ {
        self.jobs.values().map(|offered| {
            let claim = offered.claim();
            Claim { token: claim.token.next(), ..claim }
        })
    }
}

/// How a transfer ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Concluded {
    /// The number of offered jobs, which equals the space reserved for them.
    pub(super) offered: usize,
    /// The jobs that the store has transferred to this node.
    pub(super) taken: Vec<JobId>,
    /// The transferred jobs whose full data is available, so that they can be queued.
    pub(super) jobs: Vec<ClaimedJob>,
    /// When the transfer was sent.
    pub(super) sent: Instant,
}

/// The transfers in flight. The acquired deque space bounds their number.
#[derive(Clone, Debug, Default)]
pub(super) struct Transfers {
    in_flight: IndexMap<OfferKey, PendingTransfer>,
}

impl Transfers {
    pub(super) fn is_empty(&self) -> bool {
        self.in_flight.is_empty()
    }

    pub(super) fn contains(&self, key: &OfferKey) -> bool {
        self.in_flight.contains_key(key)
    }

    pub(super) fn next_deadline(&self) -> Option<Instant> {
        self.in_flight.values().map(|transfer| transfer.deadline).min()
    }

    /// Begins the transfer of `jobs`.
    pub(super) fn begin(
        &mut self,
        now: Instant,
        key: OfferKey,
        jobs: IndexMap<JobId, OfferedJob>,
    ) -> Effect {
        let jobs = jobs.into_sorted();
        let named = |offered: &&OfferedJob| !matches!(offered, OfferedJob::Whole(_));
        let effect = Effect::Transfer {
            victim: key.0.clone(),
            offer: key.1,
            claims: jobs.values().map(OfferedJob::claim).collect(),
            fetch: jobs.values().filter(named).map(|offered| offered.claim().job).collect(),
        };
        let transfer =
            PendingTransfer { jobs, sent: now, deadline: now + TRANSFER_TIMEOUT, tries: 0 };
        self.in_flight.insert(key, transfer);
        effect
    }

    /// Handles the store's reply to a transfer, even a late one. If the reply was lost, requests a
    /// read-back.
    pub(super) fn answered(
        &mut self,
        now: Instant,
        key: &OfferKey,
        moved: Result<Vec<Transferred>, TransferError>,
    ) -> Result<Concluded, Option<Effect>> {
        match moved {
            Ok(moved) => self.conclude(key, moved).ok_or(None),
            Err(_) if self.in_flight.get(key).is_none_or(|transfer| transfer.tries > 0) => {
                Err(None)
            }
            Err(TransferError::NotCommitted) => self.conclude(key, Vec::new()).ok_or(None),
            Err(TransferError::Unknown) => Err(self.read_back(now, key).ok()),
        }
    }

    /// Concludes a transfer from `held`, the unstarted claims that this node holds. Those claims
    /// were read after the transfer was sent.
    ///
    /// A fencing token can have grown by more than one, for example after a database failover. The
    /// job then still counts as taken from the victim. But it may have run since the offer, so the
    /// offered copy is not used. The audit of this node's claims later reads the job from the
    /// store.
    pub(super) fn read(&mut self, key: &OfferKey, held: &BTreeSet<Claim>) -> Option<Concluded> {
        let transfer = self.in_flight.get_mut(key).filter(|transfer| transfer.tries > 0)?;
        let mut moved = Vec::new();
        for &claim in held {
            let Some(offered) = transfer.jobs.get_mut(&claim.job) else { continue };
            let before = offered.claim();
            if claim.token > before.token.next() {
                *offered = OfferedJob::Named(before);
            }
            moved.extend((claim.token > before.token).then_some(Transferred { claim, job: None }));
        }
        self.conclude(key, moved)
    }

    /// Returns a read-back request for each overdue transfer. For an abandoned transfer, returns
    /// the reserved space instead.
    pub(super) fn handle_timeout(&mut self, now: Instant) -> Vec<Result<Effect, usize>> {
        let overdue = |transfer: &PendingTransfer| transfer.deadline <= now;
        let keys: Vec<OfferKey> = self
            .in_flight
            .iter()
            .filter(|(_, transfer)| overdue(transfer))
            .map(|(key, _)| key.clone())
            .collect();
        keys.iter().map(|key| self.read_back(now, key)).collect()
    }

    /// Abandons all transfers, and returns the space reserved for them.
    pub(super) fn clear(&mut self) -> usize {
        let kept = self.in_flight.values().map(|transfer| transfer.jobs.len()).sum();
        self.in_flight.clear();
        kept
    }

    fn read_back(&mut self, now: Instant, key: &OfferKey) -> Result<Effect, usize> {
        let Some(transfer) = self.in_flight.get_mut(key) else { return Err(0) };
        if transfer.tries >= READ_BACK_TRIES_MAX {
            let kept = transfer.jobs.len();
            self.in_flight.swap_remove(key);
            return Err(kept);
        }
        transfer.tries += 1;
        transfer.deadline = now + TRANSFER_TIMEOUT;
        let claims = transfer.claims_after().collect();
        Ok(Effect::ReadBack { victim: key.0.clone(), offer: key.1, claims })
    }

    fn conclude(&mut self, key: &OfferKey, moved: Vec<Transferred>) -> Option<Concluded> {
        let PendingTransfer { jobs: mut offered, sent, .. } = self.in_flight.swap_remove(key)?;
        let mut concluded =
            Concluded { offered: offered.len(), taken: Vec::new(), jobs: Vec::new(), sent };
        for Transferred { claim, job } in moved {
            let Some(known) = offered.swap_remove(&claim.job) else { continue };
            concluded.taken.push(claim.job);
            let whole = match known {
                OfferedJob::Whole(job) => Some(job),
                // A job without its data cannot be queued. The node's next audit recovers the
                // claim.
                OfferedJob::Named(_) => job.filter(|job| job.spec.id == claim.job),
            };
            concluded.jobs.extend(whole.map(|job| ClaimedJob { token: claim.token, ..job }));
        }
        Some(concluded)
    }
}
