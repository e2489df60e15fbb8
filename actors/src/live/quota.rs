//! A per-tenant limit within a larger limit for the whole process.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};

use meshwork_protocol::id::Tenant;
use meshwork_protocol::live::bounds::TENANT_SHARES;
use meshwork_protocol::live::subject::Subject;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// A reserved part of a [`Quota`], released on drop.
pub(super) type QuotaGuard = [OwnedSemaphorePermit; 2];

pub(super) struct Quota {
    per_tenant: usize,
    tenants: Mutex<HashMap<Option<Tenant>, Arc<Semaphore>>>,
    all: Arc<Semaphore>,
}

impl Quota {
    pub(super) fn new(per_tenant: usize) -> Self {
        let all = Arc::new(Semaphore::new(TENANT_SHARES * per_tenant));
        Self { per_tenant, tenants: Mutex::default(), all }
    }

    fn share(&self, subject: &Subject) -> Arc<Semaphore> {
        let tenant = subject.tenant();
        let mut tenants = self.tenants.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(share) = tenants.get(&tenant) {
            return share.clone();
        }
        // Idle tenants are removed before the table grows.
        if tenants.len() == tenants.capacity() {
            tenants.retain(|_, share| Arc::strong_count(share) > 1);
        }
        let share = Arc::new(Semaphore::new(self.per_tenant));
        tenants.insert(tenant, share.clone());
        share
    }

    pub(super) fn try_take(&self, subject: &Subject, amount: u32) -> Option<QuotaGuard> {
        let own = self.share(subject).try_acquire_many_owned(amount).ok()?;
        Some([own, self.all.clone().try_acquire_many_owned(amount).ok()?])
    }

    /// Waits until `amount` is available, and reserves it. Callers are served in FIFO order.
    pub(super) async fn take(&self, subject: &Subject, amount: u32) -> Option<QuotaGuard> {
        let own = self.share(subject).acquire_many_owned(amount).await.ok()?;
        Some([own, self.all.clone().acquire_many_owned(amount).await.ok()?])
    }
}
