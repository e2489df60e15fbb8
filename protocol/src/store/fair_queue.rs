//! Divides tenants' store requests into batches, so that one tenant's flood does not delay the others.
//!
//! A running batch cannot be preempted, so its size decides how long a new request waits. While one
//! tenant is alone, batches are large and requests keep their order. While several are active:
//!
//! - A batch has about [`SHARED_BATCH_UNITS`] of each tenant. No request is split, so a tenant
//!   can exceed that share by one request.
//! - Tenants with queued requests get equal numbers of units, by self-clocked fair queueing
//!   (Golestani, 1994).
//! - Every second batch is reserved for *quiet* tenants, if any wait beside a backlog. A tenant is
//!   quiet if it has at most [`QUIET_UNITS_MAX`] units queued.
//!
//! Requests that serve several tenants, such as claims, can name the [`joint_account`] as their
//! tenant. They then get a share of their own, instead of waiting for another tenant's backlog.
//!
//! Invariants: a tenant's requests keep their order. A request without a tenant never overtakes an
//! earlier one.

use std::collections::{HashMap, VecDeque};

use super::bounds::{BATCH_UNITS_MAX, SHARED_BATCH_UNITS};
use crate::fair::Contention;
use crate::id::Tenant;
use crate::time::Instant;

/// The most units that a quiet tenant has queued. They take about as long as an empty commit.
pub const QUIET_UNITS_MAX: usize = 16;

/// A queue of more units than this is a backlog. A shorter one keeps its order, and is not
/// worth an additional commit.
const BACKLOG_UNITS: usize = 3 * QUIET_UNITS_MAX;

const JOINT_ACCOUNT: &str = "several tenants";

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
    tenant: Option<Tenant>,
    units: usize,
    /// The virtual time, in units, at which the request would finish under perfect sharing.
    end: u64,
}

#[derive(Debug, Default)]
struct QueueAccounts {
    /// The queued units of each tenant that has any, and the `end` of its last request.
    tenants: HashMap<Tenant, (usize, u64)>,
    units: usize,
    /// The virtual time: it is at most the `end` of each queued request.
    served: u64,
    contention: Contention,
}

impl QueueAccounts {
    /// Charges for a new request. `last_end` is that of the last request in the queue.
    fn add(&mut self, now: Instant, tenant: Option<Tenant>, units: usize, last_end: u64) -> Charge {
        let has_backlog = self.units > BACKLOG_UNITS;
        self.units += units;
        let mut end = last_end + units as u64;
        if let Some(tenant) = &tenant {
            if tenant.as_str() != JOINT_ACCOUNT {
                self.contention.note(now, tenant);
            }
            let (queued, own_end) = self.tenants.entry(tenant.clone()).or_default();
            if has_backlog && self.contention.is_shared(now) {
                end = self.served.max(*own_end) + units as u64;
            }
            (*queued, *own_end) = (*queued + units, end);
        }
        Charge { tenant, units, end }
    }

    fn remove(&mut self, Charge { tenant, units, .. }: Charge) {
        self.units -= units;
        let Some(tenant) = tenant else { return };
        match self.tenants.get_mut(&tenant) {
            Some((queued, _)) if *queued > units => *queued -= units,
            _ => _ = self.tenants.remove(&tenant),
        }
    }

    fn is_quiet(&self, tenant: Option<&Tenant>, more: usize) -> bool {
        let queued = |tenant| self.tenants.get(tenant).map_or(0, |(queued, _)| *queued);
        tenant.is_some_and(|tenant| queued(tenant) + more <= QUIET_UNITS_MAX)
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

    /// Returns `true` if `tenant` would still be quiet with a further request of `units`.
    pub fn stays_quiet(&self, tenant: Option<&Tenant>, units: usize) -> bool {
        self.accounts.is_quiet(tenant, units)
    }

    /// Queues a request. If `tenant` is `None`, the request runs after all earlier ones.
    pub fn push(&mut self, now: Instant, tenant: Option<Tenant>, units: usize, request: T) {
        let last_end = self.waiting.back().map_or(self.accounts.served, |(last, _)| last.end);
        let charge = self.accounts.add(now, tenant, units.max(1), last_end);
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
                if self.accounts.is_quiet(next.tenant.as_ref(), 0) {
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
pub fn joint_account() -> Tenant {
    Tenant::reserved(JOINT_ACCOUNT)
}

/// Returns the [`sole_tenant`] of a request's parts, or else the [`joint_account`].
pub fn account_of<'a>(tenants: impl IntoIterator<Item = &'a Tenant>) -> Tenant {
    sole_tenant(tenants).unwrap_or_else(joint_account)
}

/// Returns the tenant that all parts of a request belong to, if there is one.
pub fn sole_tenant<'a>(tenants: impl IntoIterator<Item = &'a Tenant>) -> Option<Tenant> {
    let mut tenants = tenants.into_iter();
    let first = tenants.next()?;
    tenants.all(|other| other == first).then(|| first.clone())
}

#[cfg(test)]
mod tests;
