//! Pauses the deque for one claim, so that tenants whose jobs are in the store get their share.
//!
//! A node whose deque has enough jobs does not claim. It would therefore run all of them before any
//! job in the store, however far another tenant lags behind its share. During a *pause*, the tenants
//! in the deque are deferred. The deque then counts as low, which triggers a claim that skips those
//! tenants. The pause ends when a claim returns jobs or finds the store empty, and after
//! [`TENANT_PAUSE_MAX`] at the latest.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::id::Tenant;
use crate::time::Instant;

/// The longest time that a deque pauses while other tenants' jobs are being claimed. The claim
/// normally ends the pause much sooner, so this matters only if it fails or is never sent.
const TENANT_PAUSE_MAX: Duration = Duration::from_millis(250);

/// The current or most recent pause of the deque.
#[derive(Clone, Debug, Default)]
pub(super) struct DequePause {
    tenants: BTreeSet<Tenant>,
    /// The deadline of an active pause, or the time at which the pause ended.
    until: Instant,
    is_active: bool,
}

impl DequePause {
    pub(super) fn new(now: Instant, tenants: BTreeSet<Tenant>) -> Self {
        Self { tenants, until: now + TENANT_PAUSE_MAX, is_active: true }
    }

    /// Returns the pause's deadline, or `None` if it has ended.
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.is_active.then_some(self.until)
    }

    pub(super) fn defers(&self, tenant: &Tenant) -> bool {
        self.is_active && self.tenants.contains(tenant)
    }

    /// Returns `true` if the pause deferred the tenant, even if the pause has ended.
    pub(super) fn includes(&self, tenant: &Tenant) -> bool {
        self.tenants.contains(tenant)
    }

    /// Whether a claim that was sent at `asked_at` may have skipped the tenant.
    pub(super) fn covered(&self, tenant: &Tenant, asked_at: Instant) -> bool {
        asked_at <= self.until && self.tenants.contains(tenant)
    }

    /// Ends the pause, and returns the tenants that it deferred.
    pub(super) fn end(&mut self, now: Instant) -> BTreeSet<Tenant> {
        if !std::mem::take(&mut self.is_active) {
            return BTreeSet::new();
        }
        self.until = now;
        self.tenants.clone()
    }
}
