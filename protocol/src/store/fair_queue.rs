//! Divides tenants' store requests into batches, so that one tenant's flood does not delay the others.
//!
//! A running batch cannot be preempted, so its size decides how long a new request waits. Each
//! request is charged to an [`Account`]: a tenant's requests of one [`TrafficClass`].
//!
//! - If the queue has a backlog, its accounts get equal numbers of units, by self-clocked fair
//!   queueing (Golestani, 1994). Otherwise requests keep their order.
//! - While one tenant is alone, batches are large. While several are active, a batch has about
//!   [`SHARED_BATCH_UNITS`] of each account. No request is split, so an account can exceed that
//!   share by one request.
//! - While several tenants are active, every second batch is reserved for *quiet* accounts, if any
//!   wait beside a backlog. An account is quiet if it has at most [`QUIET_UNITS_MAX`] units queued.
//!
//! Requests that serve several tenants, such as claims, can name the [`joint_tenant`]. They then get
//! a share of their own, instead of waiting for another tenant's backlog.
//!
//! Invariants: an account's requests keep their order. A request without an account never overtakes
//! an earlier one.

use std::collections::{HashMap, VecDeque};

use super::bounds::{BATCH_UNITS_MAX, SHARED_BATCH_UNITS};
use crate::fair::Contention;
use crate::id::Tenant;
use crate::time::Instant;

/// The most units that a quiet account has queued. They take about as long as an empty commit.
pub const QUIET_UNITS_MAX: usize = 16;

/// While several tenants are active, a queue of more units than this is a backlog. A shorter one
/// keeps its order, and is not worth an additional commit.
const BACKLOG_UNITS: usize = 3 * QUIET_UNITS_MAX;

const JOINT_TENANT: &str = "several tenants";

/// A group of request types that needs no order relative to the other groups.
///
/// The writers of output and of turns each serve all tenants with one write at a time. If that write
/// waited behind one tenant's steps, it would hold up every tenant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum TrafficClass {
    /// Inserts, claims, starts, steps, results, and every request of no other class.
    Jobs,
    /// Signals. Those to a job id have the [`joint_tenant`], like claims, which they must not delay.
    Signals,
    /// Reads and writes of jobs' output.
    Output,
    /// Reads and commits of actors' turns.
    Turns,
    /// Short reads that applications wait for, such as of a job's status. They need not see writes
    /// that are still unanswered.
    Reads,
    /// Cancellations, pauses, limits and drains, which are the remedies for a flood.
    Control,
}

/// The requests that have one share of a connection, and keep their order.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Account {
    /// The tenant that the requests serve, or the [`joint_tenant`].
    pub tenant: Tenant,
    /// The class of the requests.
    pub class: TrafficClass,
}

impl Account {
    /// Returns the account of a request. Without a tenant, a request of the class `Jobs` has none,
    /// because it may depend on any earlier one.
    pub fn of(tenant: Option<Tenant>, class: TrafficClass) -> Option<Self> {
        let tenant = tenant.or_else(|| (class != TrafficClass::Jobs).then(joint_tenant))?;
        Some(Self { tenant, class })
    }
}

/// The requests that wait for one connection.
#[derive(Debug)]
pub struct FairQueue<T> {
    /// Sorted by `Charge::end`, and then by arrival.
    waiting: VecDeque<(Charge, T)>,
    accounts: QueueAccounts,
    was_quiet_batch: bool,
}

#[derive(Debug)]
struct Charge {
    account: Option<Account>,
    units: usize,
    /// The virtual time, in units, at which the request would finish under perfect sharing.
    end: u64,
}

#[derive(Debug, Default)]
struct QueueAccounts {
    /// The queued units of each account that has any, and the `end` of its last request.
    queued: HashMap<Account, (usize, u64)>,
    units: usize,
    /// The virtual time: it is at most the `end` of each queued request.
    served: u64,
    contention: Contention,
}

impl QueueAccounts {
    /// Charges for a new request. `last_end` is that of the last request in the queue.
    fn add(
        &mut self,
        now: Instant,
        account: Option<Account>,
        units: usize,
        last_end: u64,
    ) -> Charge {
        let mut end = last_end + units as u64;
        if let Some(account) = &account {
            if account.tenant.as_str() != JOINT_TENANT {
                self.contention.note(now, &account.tenant);
            }
            // Even beside a single tenant, a claim may fetch the jobs of a second one.
            let is_shared = self.contention.is_shared(now);
            let has_backlog = self.units > if is_shared { BACKLOG_UNITS } else { BATCH_UNITS_MAX };
            let (queued, own_end) = self.queued.entry(account.clone()).or_default();
            if has_backlog {
                end = self.served.max(*own_end) + units as u64;
            }
            (*queued, *own_end) = (*queued + units, end);
        }
        self.units += units;
        Charge { account, units, end }
    }

    fn remove(&mut self, Charge { account, units, .. }: Charge) {
        self.units -= units;
        let Some(account) = account else { return };
        match self.queued.get_mut(&account) {
            Some((queued, _)) if *queued > units => *queued -= units,
            _ => _ = self.queued.remove(&account),
        }
    }

    fn is_quiet(&self, account: Option<&Account>, more: usize) -> bool {
        let queued = |account| self.queued.get(account).map_or(0, |(queued, _)| *queued);
        account.is_some_and(|account| queued(account) + more <= QUIET_UNITS_MAX)
    }
}

impl<T> Default for FairQueue<T> {
    fn default() -> Self {
        Self {
            waiting: VecDeque::new(),
            accounts: QueueAccounts::default(),
            was_quiet_batch: false,
        }
    }
}

impl<T> FairQueue<T> {
    /// Returns the number of queued requests.
    pub fn len(&self) -> usize {
        self.waiting.len()
    }

    /// Returns `true` if no request is queued.
    pub fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Returns the total size of the queued requests.
    pub fn units(&self) -> usize {
        self.accounts.units
    }

    /// Returns `true` if `account` would still be quiet with a further request of `units`.
    pub fn stays_quiet(&self, account: Option<&Account>, units: usize) -> bool {
        self.accounts.is_quiet(account, units)
    }

    /// Queues a request. If `account` is `None`, the request runs after all earlier ones.
    pub fn push(&mut self, now: Instant, account: Option<Account>, units: usize, request: T) {
        let last_end = self.waiting.back().map_or(self.accounts.served, |(last, _)| last.end);
        let charge = self.accounts.add(now, account, units.max(1), last_end);
        let at = self.waiting.partition_point(|(other, _)| other.end <= charge.end);
        self.waiting.insert(at, (charge, request));
    }

    /// Removes the next batch, of at most `len_max` requests. It is empty only if the queue is.
    pub fn take(&mut self, now: Instant, len_max: usize) -> Vec<T> {
        let is_shared = self.accounts.contention.is_shared(now);
        let (mut batch, units_left) = (Vec::new(), self.units().saturating_sub(BATCH_UNITS_MAX));
        let has_room = |it: &Self, batch: &[T]| it.units() > units_left && batch.len() < len_max;
        let served = self.accounts.served;
        if is_shared && !self.was_quiet_batch && self.units() > BACKLOG_UNITS {
            let mut at = 0;
            while has_room(self, &batch)
                && let Some((next, _)) = self.waiting.get(at)
                && next.end <= served + QUIET_UNITS_MAX as u64
            {
                if self.accounts.is_quiet(next.account.as_ref(), 0) {
                    batch.extend(self.remove(at));
                } else {
                    at += 1;
                }
            }
        }
        self.was_quiet_batch = !batch.is_empty();
        while !self.was_quiet_batch && has_room(self, &batch) {
            let end = self.waiting[0].0.end;
            // A large request may follow small ones, or a stream of those would starve it.
            let has_begun = self.accounts.served > served + QUIET_UNITS_MAX as u64;
            let share_end = served + SHARED_BATCH_UNITS as u64;
            if is_shared && has_begun && end > share_end {
                // The unused share brings the next request closer to its turn.
                self.accounts.served = self.accounts.served.max(share_end);
                break;
            }
            self.accounts.served = end;
            batch.extend(self.remove(0));
        }
        batch
    }

    fn remove(&mut self, at: usize) -> Option<T> {
        let (charge, request) = self.waiting.remove(at)?;
        self.accounts.remove(charge);
        Some(request)
    }
}

/// Returns the stand-in tenant for requests that serve several tenants. Such a request may overtake
/// the earlier requests of those tenants, so it must not depend on one that is unanswered.
pub fn joint_tenant() -> Tenant {
    Tenant::reserved(JOINT_TENANT)
}

/// Returns the tenant that all parts of a request belong to, if there is one.
pub fn sole_tenant<'a>(tenants: impl IntoIterator<Item = &'a Tenant>) -> Option<Tenant> {
    let mut tenants = tenants.into_iter();
    let first = tenants.next()?;
    tenants.all(|other| other == first).then(|| first.clone())
}

#[cfg(test)]
mod tests;
