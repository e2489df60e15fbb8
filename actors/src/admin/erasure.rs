//! [Erases](meshwork_protocol::store::erasure) tenants.

use std::time::Duration;

use actix_rt::time::{Instant, sleep};
use meshwork_protocol::durable::inspect::ActorQuery;
use meshwork_protocol::id::{JobId, Tenant};
use meshwork_protocol::schedule::record::removal;
use meshwork_protocol::schedule::{ScheduleRecord, key};
use meshwork_protocol::store::actors::state::{State, StateKey};
use meshwork_protocol::store::erasure::{self, ERASURES_MAX, EraseError, Erased, Erasures};
use meshwork_protocol::store::jobs::bulk::{BULK_STEP_MAX, pause_after};
use meshwork_protocol::store::jobs::schedules::Swapped;
use meshwork_protocol::store::limits::pauses::{PauseChange, PauseGate};
use meshwork_protocol::store::nodes::reports::NodeState;
use meshwork_protocol::store::{
    BulkAction, Delete, JobQuery, Leases, ListNodes, ReadSchedules, StoreError, StoreResult,
};

use super::Admin;

/// The pause after a pass that could delete nothing, for example because a handler is still running.
const PASS_PAUSE: Duration = Duration::from_millis(200);

/// The maximum number of attempts to change the record. Each conflict means that another process
/// has succeeded.
const TRIES_MAX: usize = 256;

/// One pass over a tenant's data.
struct Pass<'a> {
    admin: Admin<'a>,
    tenant: &'a Tenant,
    erased: &'a mut Erased,
    has_found: bool,
}

impl Admin<'_> {
    /// Lists the tenants that are being erased, oldest request first.
    pub async fn erasures(self) -> StoreResult<Erasures> {
        erasure::decode(&self.state(erasure::key()).await?)
    }

    /// Records that the tenant has to be erased.
    pub async fn begin_erasure(self, tenant: &Tenant) -> Result<(), EraseError> {
        erasure::check(tenant)?;
        let leases = self.store.call(Leases).await?;
        let declared = self.store.call(ReadSchedules::declared(Vec::new())).await?.rows;
        for schedule in declared.iter().filter_map(ScheduleRecord::decode) {
            if schedule.definition.tenant == *tenant
                && schedule.is_declared(|node| leases.iter().any(|it| it.owner.node == *node))
            {
                return Err(EraseError::DeclaredSchedule(schedule.definition.name));
            }
        }
        let others = self.erasures().await?;
        if others.len() >= ERASURES_MAX && !others.contains_key(tenant) {
            return Err(EraseError::TooMany);
        }
        let request = fastrand::u32(..);
        Ok(self.edit_erasures(&|all| _ = all.insert(tenant.clone(), request)).await?)
    }

    /// Runs passes until nothing of the tenant is left. `erased` is valid even if this fails or is
    /// dropped.
    pub async fn finish_erasure(self, tenant: &Tenant, erased: &mut Erased) -> StoreResult<()> {
        loop {
            let before = *erased;
            if self.erase_once(tenant, erased).await? {
                return Ok(());
            }
            if *erased == before {
                sleep(PASS_PAUSE).await;
            }
        }
    }

    /// Runs one pass, and ends the erasure if that finds nothing. Returns whether it has ended.
    pub async fn erase_once(self, tenant: &Tenant, erased: &mut Erased) -> StoreResult<bool> {
        let Some(request) = self.erasures().await?.swap_remove(tenant) else { return Ok(true) };
        // Each pass sets the limit, because an operator may have changed it.
        let has_blocked = self.store.call(erasure::block(tenant, true)).await?;
        let mut pass = Pass { admin: self, tenant, erased, has_found: false };
        // Jobs come before actors, because a running message can still write its actor's state.
        pass.schedules().await?;
        pass.jobs().await?;
        pass.actors().await?;
        pass.reports().await?;
        let is_wanted = pass.is_wanted().await?;
        if is_wanted && pass.has_found {
            return Ok(false);
        }
        // Another process may have ended the erasure just before this pass set the limit.
        if is_wanted || has_blocked {
            self.store.call(erasure::block(tenant, false)).await?;
        }
        if is_wanted {
            self.store.call(PauseGate::tenant(tenant, PauseChange::Resume)).await?;
            self.remove_weight(tenant).await?;
            self.edit_erasures(&|all| all.retain(|of, it| (of, *it) != (tenant, request))).await?;
        }
        Ok(!pass.is_wanted().await?)
    }

    /// Returns whether the store has any job of the tenant.
    pub async fn has_jobs_of(self, tenant: &Tenant) -> StoreResult<bool> {
        let mut pages = self.pages(jobs_of(tenant));
        while let Some(hits) = pages.next(1).await? {
            if !hits.is_empty() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    async fn edit_erasures(self, edit: &(dyn Fn(&mut Erasures) + Sync)) -> StoreResult<()> {
        for _ in 0..TRIES_MAX {
            let old = self.state(erasure::key()).await?;
            let mut erasures = erasure::decode(&old)?;
            edit(&mut erasures);
            let new = erasure::encode(&old, &erasures, fastrand::i64(..));
            if self.swap_state(erasure::key(), &old, new).await?.is_ok() {
                return Ok(());
            }
        }
        Err(StoreError::Busy("other processes keep erasing tenants".into()))
    }
}

fn jobs_of(tenant: &Tenant) -> JobQuery {
    let mut query = JobQuery::default();
    query.tenant = Some(tenant.clone());
    query
}

impl Pass<'_> {
    /// Returns whether the erasure is still unfinished. Call this between reading data and deleting it.
    async fn is_wanted(&self) -> StoreResult<bool> {
        Ok(self.admin.erasures().await?.contains_key(self.tenant))
    }

    async fn schedules(&mut self) -> StoreResult<()> {
        let mut after = String::new();
        loop {
            let (began, selection) = (Instant::now(), key::listed(Some(self.tenant), &after));
            let read = ReadSchedules { selection, max: BULK_STEP_MAX as u32 };
            let rows = self.admin.store.call(read).await?.rows;
            let Some(last) = rows.last() else { return Ok(()) };
            self.has_found = true;
            if !self.is_wanted().await? {
                return Ok(());
            }
            for row in &rows {
                let swapped = self.admin.store.call(removal(row, fastrand::i64(..))).await?;
                self.erased.schedules += u64::from(swapped == Swapped::Yes);
            }
            after.clone_from(&last.key);
            sleep(pause_after(began.elapsed())).await;
        }
    }

    async fn jobs(&mut self) -> StoreResult<()> {
        let mut pages = self.admin.pages(jobs_of(self.tenant));
        while let Some(hits) = pages.next(BULK_STEP_MAX).await? {
            self.has_found |= !hits.is_empty();
            if !self.is_wanted().await? {
                break;
            }
            let (began, jobs) = (Instant::now(), || hits.iter().map(|hit| &hit.summary));
            let unfinished: Vec<JobId> =
                jobs().filter(|job| !job.state.is_final()).map(|job| job.id).collect();
            if !unfinished.is_empty() {
                // The limit would not stop a compensation that names another tenant.
                self.admin.drop_compensations(unfinished.clone()).await?;
                self.admin.apply(BulkAction::Cancel, unfinished).await?;
            }
            if !hits.is_empty() {
                let delete = Delete { jobs: jobs().map(|job| job.id).collect() };
                self.erased.jobs += self.admin.store.call(delete).await?.len() as u64;
                sleep(pause_after(began.elapsed())).await;
            }
        }
        Ok(())
    }

    /// Looks for the tenant's errors in the nodes' reports. A node removes such an error once the
    /// tenant's jobs are gone, and an unreachable node's report is deleted with its lease.
    async fn reports(&mut self) -> StoreResult<()> {
        let nodes = self.admin.store.call(ListNodes).await?;
        self.has_found |= nodes.iter().any(|it| {
            it.state != NodeState::Unreachable && it.last_error_tenant.as_ref() == Some(self.tenant)
        });
        Ok(())
    }

    async fn actors(&mut self) -> StoreResult<()> {
        let (query, mut cursor) = (ActorQuery::new().tenant(self.tenant.clone()), None);
        loop {
            let began = Instant::now();
            let page = self.admin.actors(&query, cursor, BULK_STEP_MAX).await?;
            self.has_found |= !page.actors.is_empty();
            for actor in &page.actors {
                let key = StateKey { tenant: self.tenant.clone(), key: actor.address().into() };
                let old = self.admin.state(key.clone()).await?;
                if old.record.is_some() && self.is_wanted().await? {
                    let swapped = self.admin.swap_state(key, &old, State::default()).await?;
                    self.erased.actors += u64::from(swapped.is_ok());
                }
            }
            cursor = page.next;
            if cursor.is_none() {
                return Ok(());
            }
            sleep(pause_after(began.elapsed())).await;
        }
    }
}
