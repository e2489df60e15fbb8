//! Accounts for the slot time of each tenant, which decides whose job starts next.
//!
//! Each tenant has a *position*: the slot time that it has used, divided by its weight. The tenant
//! with the lowest position goes next. When a job starts, its tenant is charged the typical
//! duration of its jobs. A long job is charged further while it runs, and the charge is corrected
//! when the job ends.
//!
//! A new or returning tenant gets the position of the tenant that was served last, plus slightly
//! less than the cost of one job. The arriving tenant therefore goes before a tenant that floods
//! the node, but gains nothing by having been idle. A stream of new tenants also starves nobody.
//!
//! Slot time is *unused* while a slot is free and a job waits for its start to be committed. That
//! time is divided among the busy tenants by weight, which shortens their leads. If the store limits
//! a flood of very short jobs, the flood uses almost no slot time. Without this rule, a tenant with
//! longer jobs would wait beside free slots for the flood to catch up.
//!
//! A tenant whose next job is in the store may *lag* behind the others, up to [`TENANT_LAG_MAX`].
//! It catches up by being charged half for its later jobs, so the others keep starting jobs
//! meanwhile.
//!
//! A running job cannot be preempted, so tenants with long jobs must also *leave room*. They keep
//! one slot free for each recently active tenant that has no backlog and no long job. Up to an
//! eighth of the slots are kept free in this way. A tenant's jobs are assumed to be long until the
//! first of them has finished.
//!
//! Source: Goyal, Vin, Cheng, *Start-time fair queueing* (SIGCOMM 1996).

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use indexmap::IndexMap;

use super::bounds::{BATCH_SERVICE_MAX, TENANT_ACTIVE_FOR, TENANT_WEIGHT_MAX, TENANTS_IDLE_MAX};
use crate::id::{JobId, Tenant};
use crate::sort::IntoSorted;
use crate::time::Instant;
use crate::time::ewma::ewma;

/// The most slot time that a tenant is charged in advance for one job. The rest is charged while
/// the job runs, so that one long job does not delay the tenant's next one for long.
const TENANT_ADVANCE_MAX: Duration = Duration::from_secs(1);

/// A tenant may lag by its share of this much of the node's time. Beyond that, the deque pauses for
/// it. If jobs are short, the next ordinary claim arrives sooner, and no pause leaves slots idle.
const TENANT_LAG_MAX: Duration = Duration::from_millis(100);

/// The assumed duration of a job until one has been measured.
const UNMEASURED: Duration = Duration::from_millis(1);

/// The most jobs that a quiet tenant has in the executor, and by how many jobs it may be ahead of
/// its share. With one, a delayed job would delay the tenant's next job too, and so on.
const QUIET_JOBS_MAX: usize = 8;

/// The minimum interval between charges for running jobs.
const CHARGE_EVERY: Duration = Duration::from_millis(100);

/// At most one in this many slots, rounded up, is kept free for other tenants.
const KEPT_ONE_IN: usize = 8;

/// The accounts of the tenants that are active on a node.
#[derive(Clone, Debug, Default)]
pub struct Shares {
    accounts: IndexMap<Tenant, SlotAccount>,
    index: AccountIndex,
    runs: HashMap<JobId, ChargedJob>,
    /// The position of the tenant that was served last, plus a share of the time unused since.
    reached: u128,
    /// The part of `reached` that stands for unused slot time.
    unused: u128,
    /// The slot time that is added to an arriving tenant's position: seven eighths of the typical
    /// up-front charge for a job, over all tenants.
    entry_cost: Option<Duration>,
    slots: usize,
    now: Instant,
    charged_at: Instant,
    /// The tenants whose positions have changed.
    moved: Vec<Tenant>,
}

/// A job in the executor, and the time that its tenant has been charged for it so far.
#[derive(Clone, Debug)]
struct ChargedJob {
    tenant: Tenant,
    since: Instant,
    charged: Duration,
}

#[derive(Clone, Copy, Debug, Default)]
struct SlotAccount {
    weight: u32,
    position: u128,
    /// The refunded time that was not applied, because it would have moved the position below
    /// [`Shares::reached`]. It is deducted from later charges.
    pending_refund: u128,
    /// How far the others got ahead while the tenant's jobs were in the store.
    lag: u128,
    /// The value of [`Shares::unused`] when `lag` was last updated.
    unused_seen: u128,
    /// The smoothed duration of the tenant's jobs.
    duration: Option<Duration>,
    running: usize,
    is_queued: bool,
    /// Whether all of the tenant's jobs in the deque are at gates, so that they may not use its share.
    is_gated: bool,
    /// Whether the tenant has had jobs in the deque ever since its last job started.
    has_backlog: bool,
    /// The priority of the tenant's further jobs, if the store is likely to hold any.
    stored: Option<i16>,
    active_at: Instant,
}

impl SlotAccount {
    fn scaled(&self, time: Duration) -> u128 {
        time.as_micros() * u128::from(TENANT_WEIGHT_MAX) / u128::from(self.weight.max(1))
    }

    fn charge(&mut self, time: Duration) {
        let cost = self.scaled(time);
        let refunded = self.pending_refund.min(cost);
        let caught_up = self.lag.min((cost - refunded) / 2);
        self.position += cost - refunded - caught_up;
        self.pending_refund -= refunded;
        self.lag -= caught_up;
    }

    /// Raises the position to `reached`. A tenant with jobs in the store keeps the difference as
    /// lag, except for slot time that no other tenant used.
    fn raise(&mut self, reached: u128, unused: u128, lag_max: u128) {
        let behind = self.stored.map_or(0, |_| reached.saturating_sub(self.position));
        self.lag = (self.lag + behind).saturating_sub(unused - self.unused_seen).min(lag_max);
        (self.position, self.unused_seen) = (self.position.max(reached), unused);
    }

    fn refund(&mut self, time: Duration, reached: u128) {
        let refund = self.scaled(time);
        let back = refund.min(self.position.saturating_sub(reached));
        self.position -= back;
        self.pending_refund += refund - back;
    }

    /// Returns `true` if the tenant's jobs are known to be short. Short jobs need not leave slots
    /// free for other tenants, because the executor starts them in batches.
    fn is_short(&self) -> bool {
        self.duration.is_some_and(|duration| duration <= BATCH_SERVICE_MAX)
    }

    /// Returns the number of running jobs, or 0 if the tenant's jobs are known to be short.
    fn lasting(&self) -> usize {
        if self.is_short() { 0 } else { self.running }
    }

    /// Returns the number of running jobs if the tenant's jobs are known to be long, and otherwise
    /// 0.
    fn long(&self) -> usize {
        self.duration.map_or(0, |_| self.lasting())
    }

    fn needs_room(&self) -> bool {
        !self.has_backlog && self.lasting() == 0
    }

    /// If the tenant's next job is in the store, returns a sort key that is lowest for the tenant
    /// that lags most. Subtracting `unused_seen` keeps the key valid while more time goes unused.
    fn awaited_at(&self) -> Option<i128> {
        let at = self.position.cast_signed() - (self.lag + self.unused_seen).cast_signed();
        (self.stored.is_some() && (!self.is_queued || self.is_gated)).then_some(at)
    }

    fn busy_weight(&self) -> usize {
        let is_busy = self.is_queued || self.running > 0 || self.stored.is_some();
        if is_busy { self.weight.max(1) as usize } else { 0 }
    }

    fn idle_since(&self) -> Option<Instant> {
        (!self.is_queued && self.running == 0).then_some(self.active_at)
    }
}

/// Totals and sorted sets over the accounts, so that starting a job never has to scan all accounts.
#[derive(Clone, Debug, Default)]
struct AccountIndex {
    stored: BTreeSet<Tenant>,
    awaited: BTreeSet<(i128, Tenant)>,
    idle: BTreeSet<(Instant, Tenant)>,
    busy_weight: usize,
    long_jobs: usize,
    needing_room: usize,
    not_short: usize,
}

impl AccountIndex {
    fn replace(&mut self, tenant: &Tenant, old: Option<&SlotAccount>, new: Option<&SlotAccount>) {
        fn rekey<K: Ord>(set: &mut BTreeSet<(K, Tenant)>, of: &Tenant, [old, new]: [Option<K>; 2]) {
            if old != new {
                if let Some(key) = old {
                    set.remove(&(key, of.clone()));
                }
                set.extend(new.map(|key| (key, of.clone())));
            }
        }
        let both = [old, new];
        rekey(&mut self.awaited, tenant, both.map(|it| it.and_then(SlotAccount::awaited_at)));
        rekey(&mut self.idle, tenant, both.map(|it| it.and_then(SlotAccount::idle_since)));
        match both.map(|it| it.is_some_and(|it| it.stored.is_some())) {
            [false, true] => drop(self.stored.insert(tenant.clone())),
            [true, false] => drop(self.stored.remove(tenant)),
            _ => {}
        }
        let recount = |sum: &mut usize, count: fn(&SlotAccount) -> usize| {
            *sum = *sum + new.map_or(0, count) - old.map_or(0, count);
        };
        recount(&mut self.busy_weight, SlotAccount::busy_weight);
        recount(&mut self.long_jobs, SlotAccount::long);
        recount(&mut self.needing_room, |it| usize::from(it.needs_room()));
        recount(&mut self.not_short, |it| usize::from(!it.is_short()));
    }
}

impl Shares {
    /// Sets the number of the node's slots. Until it is set, no slots are kept free for other
    /// tenants.
    pub fn set_slots(&mut self, slots: usize) {
        self.slots = slots;
    }

    /// Divides unused slot time among the busy tenants.
    pub fn share_unused(&mut self, slot_time: Duration) {
        let each = self.divided(slot_time);
        self.reached += each;
        self.unused += each;
    }

    /// Returns how far each busy tenant's position moves if they share `slot_time` by weight.
    fn divided(&self, slot_time: Duration) -> u128 {
        SlotAccount::default().scaled(slot_time) / self.index.busy_weight.max(1) as u128
    }

    fn lag_max(&self) -> u128 {
        self.divided(TENANT_LAG_MAX) * self.slots as u128
    }

    /// Returns a tenant's position.
    pub fn position(&self, tenant: &Tenant) -> u128 {
        self.accounts.get(tenant).map_or(self.reached, |account| account.position)
    }

    /// Returns the tenants whose positions have changed since the last call.
    pub fn take_moved(&mut self) -> Vec<Tenant> {
        std::mem::take(&mut self.moved)
    }

    /// Notes that a tenant's first job has entered the deque, and returns its position.
    pub fn join(&mut self, tenant: &Tenant, weight: u32) -> u128 {
        self.admit(tenant, weight);
        self.update(tenant, |account| account.is_queued = true);
        self.position(tenant)
    }

    /// Notes that a tenant's last job has left the deque.
    pub fn emptied(&mut self, tenant: &Tenant) {
        self.update(tenant, |account| (account.is_queued, account.has_backlog) = (false, false));
    }

    /// Sets whether all of the tenant's jobs in the deque are at gates that tenants share.
    pub fn set_gated(&mut self, tenant: &Tenant, is_gated: bool) {
        if self.accounts.get(tenant).is_some_and(|account| account.is_gated != is_gated) {
            self.update(tenant, |account| account.is_gated = is_gated);
        }
    }

    /// Assigns a position to an arriving tenant. A tenant whose jobs were waiting in the store
    /// keeps its position.
    pub fn admit(&mut self, tenant: &Tenant, weight: u32) {
        if !self.accounts.contains_key(tenant) {
            let account = SlotAccount { weight, active_at: self.now, ..SlotAccount::default() };
            self.index.replace(tenant, None, Some(&account));
            self.accounts.insert(tenant.clone(), account);
        }
        let (reached, entry_cost) = (self.reached, self.entry_cost.unwrap_or(UNMEASURED));
        let unused = self.unused;
        self.update(tenant, |account| {
            account.weight = weight;
            if !account.is_queued && account.stored.is_none() {
                let cost = account.duration.map_or(entry_cost, |own| own.min(entry_cost));
                account.position = account.position.max(reached + account.scaled(cost));
                (account.pending_refund, account.lag, account.unused_seen) = (0, 0, unused);
            }
        });
    }

    /// Charges an admitted tenant in advance for a job that goes to the executor. `is_next` is
    /// false if the job has bypassed queued jobs. The tenants of the bypassed jobs then keep their
    /// positions.
    pub fn start(&mut self, job: JobId, tenant: &Tenant, is_next: bool) {
        self.finish(&job, None);
        let Some(account) = self.accounts.get(tenant) else { return };
        let typical = account.duration.or(self.entry_cost).unwrap_or(UNMEASURED);
        let charged = typical.clamp(Duration::from_micros(1), TENANT_ADVANCE_MAX);
        let (reached, unused, lag_max) = (self.reached, self.unused, self.lag_max());
        if is_next {
            self.reached = account.position.max(reached);
        }
        self.update(tenant, |account| {
            account.raise(reached, unused, lag_max);
            account.charge(charged);
            account.running += 1;
            account.has_backlog = account.is_queued;
        });
        self.runs.insert(job, ChargedJob { tenant: tenant.clone(), since: self.now, charged });
    }

    /// Corrects the up-front charge for a job. `ran` is how long the job held its slot, or `None`
    /// if the job never ran. Does nothing if the charge was already corrected.
    pub fn finish(&mut self, job: &JobId, ran: Option<Duration>) {
        let Some(ChargedJob { tenant, charged, .. }) = self.runs.remove(job) else { return };
        let smoothed = |known: Option<Duration>, new| known.map_or(new, |known| ewma(known, new));
        let (reached, used) = (self.reached, ran.unwrap_or_default());
        self.update(&tenant, |account| {
            account.running -= 1;
            account.charge(used.saturating_sub(charged));
            account.refund(charged.saturating_sub(used), reached);
            account.duration = ran.map(|ran| smoothed(account.duration, ran)).or(account.duration);
        });
        if let Some(advance) = ran.map(|ran| ran.min(TENANT_ADVANCE_MAX)) {
            self.entry_cost = Some(smoothed(self.entry_cost, advance - advance / 8));
        }
    }

    /// Records the tenants that a claim returned jobs for. Each entry has the tenant, its weight,
    /// and the priority of the further jobs that the store likely holds.
    ///
    /// If an unlisted tenant has no job in the deque, it is no longer expected to have jobs in the
    /// store. This does not apply to a tenant that the claim skipped.
    pub fn claimed(
        &mut self,
        tenants: &[(&Tenant, u32, Option<i16>)],
        was_skipped: impl Fn(&Tenant) -> bool,
    ) {
        for &(tenant, weight, _) in tenants {
            self.admit(tenant, weight);
        }
        let awaited = self.index.awaited.iter().map(|(_, tenant)| tenant);
        for tenant in awaited.filter(|tenant| !was_skipped(tenant)).cloned().collect::<Vec<_>>() {
            self.set_stored(&tenant, None);
        }
        for &(tenant, _, stored) in tenants {
            self.set_stored(tenant, stored);
        }
    }

    /// Notes that the store has no jobs, except for tenants that the claim has skipped.
    pub fn drained(&mut self, was_skipped: impl Fn(&Tenant) -> bool) {
        let drained = self.index.stored.iter().filter(|tenant| !was_skipped(tenant));
        for tenant in drained.cloned().collect::<Vec<_>>() {
            self.set_stored(&tenant, None);
        }
    }

    /// Sets the priority of the tenant's further jobs in the store, if any.
    pub fn set_stored(&mut self, tenant: &Tenant, priority: Option<i16>) {
        self.update(tenant, |account| account.stored = priority);
    }

    /// Among the tenants whose next job is in the store, returns the one that lags most. Also
    /// returns the highest position that may be served before it, and its job's priority.
    pub fn awaited(&self) -> Option<(&Tenant, u128, i16)> {
        let (at, tenant) = self.index.awaited.first()?;
        let limit = (self.unused + self.lag_max()).saturating_add_signed(*at);
        Some((tenant, limit, self.accounts.get(tenant)?.stored?))
    }

    /// Returns `true` if the tenant has no queued job and is either idle, or runs only a few short
    /// jobs beside other tenants without exceeding its share.
    pub fn is_quiet(&self, tenant: &Tenant) -> bool {
        let is_light = |it: &SlotAccount| {
            let lead_max = it.scaled(it.duration.unwrap_or_default()) * QUIET_JOBS_MAX as u128;
            it.is_short() && it.running < QUIET_JOBS_MAX && it.position <= self.reached + lead_max
        };
        let has_others = self.accounts.len() > 1;
        !self.has_queued(tenant)
            && self
                .accounts
                .get(tenant)
                .is_none_or(|it| it.running == 0 || has_others && is_light(it))
    }

    /// Whether the tenant has a job in the deque, or is likely to have one in the store.
    pub fn has_queued(&self, tenant: &Tenant) -> bool {
        self.accounts.get(tenant).is_some_and(|it| it.is_queued || it.stored.is_some())
    }

    /// Whether the store is likely to hold further jobs of the tenant.
    pub fn has_stored(&self, tenant: &Tenant) -> bool {
        self.index.stored.contains(tenant)
    }

    /// Iterates over the tenants that [have stored jobs](Self::has_stored).
    pub fn stored(&self) -> impl Iterator<Item = &Tenant> {
        self.index.stored.iter()
    }

    /// Whether the store is likely to hold jobs of the tenant with at least this priority.
    pub fn has_stored_from(&self, tenant: &Tenant, priority: i16) -> bool {
        self.has_stored(tenant) && self.accounts[tenant].stored >= Some(priority)
    }

    /// Whether the tenant has been [admitted](Self::admit), and not forgotten since.
    pub fn has_account(&self, tenant: &Tenant) -> bool {
        self.accounts.contains_key(tenant)
    }

    /// Returns the typical duration of the tenant's jobs, once one has finished.
    pub fn duration(&self, tenant: &Tenant) -> Option<Duration> {
        self.accounts.get(tenant)?.duration
    }

    /// Whether another job of the tenant would take a slot that is kept for others.
    pub fn must_leave_room(&self, tenant: &Tenant) -> bool {
        let kept = self.index.needing_room.min(self.slots.div_ceil(KEPT_ONE_IN));
        let fills = |account: &SlotAccount| {
            let taken = self.index.long_jobs - account.long() + account.lasting();
            account.lasting() > 0 && taken + kept >= self.slots
        };
        kept > 0 && self.slots > 1 && self.accounts.get(tenant).is_some_and(fills)
    }

    /// Returns `true` if the tenant's jobs could eventually occupy a slot that is kept for other
    /// tenants.
    pub fn may_crowd(&self, tenant: &Tenant) -> bool {
        let own = self.accounts.get(tenant);
        self.accounts.len() > usize::from(own.is_some()) && !own.is_some_and(SlotAccount::is_short)
    }

    /// Returns the number of tenants that likely have further jobs in the store, if several tenants
    /// are active.
    pub fn backlogs_if_shared(&self) -> Option<usize> {
        (self.accounts.len() > 1).then_some(self.index.stored.len())
    }

    /// Whether [`may_crowd`](Self::may_crowd) holds for any active tenant.
    pub fn may_any_crowd(&self) -> bool {
        self.accounts.len() > 1 && self.index.not_short > 0
    }

    /// Returns when the next idle tenant stops counting as active.
    pub fn next_expiry(&self) -> Option<Instant> {
        self.index.idle.first().map(|(since, _)| *since + TENANT_ACTIVE_FOR)
    }

    /// Advances the time, forgets inactive tenants, and charges for jobs that run long.
    pub fn advance(&mut self, now: Instant) {
        self.now = self.now.max(now);
        while (self.index.idle.len() > TENANTS_IDLE_MAX
            || self.next_expiry().is_some_and(|at| at <= now))
            && let Some((_, tenant)) = self.index.idle.pop_first()
        {
            self.index.replace(&tenant, self.accounts.swap_remove(&tenant).as_ref(), None);
        }
        if now >= self.charged_at + CHARGE_EVERY {
            self.charged_at = now;
            self.charge_running();
        }
    }

    fn charge_running(&mut self) {
        let mut due = IndexMap::<Tenant, Duration>::new();
        for run in self.runs.values_mut() {
            let elapsed = self.now.saturating_since(run.since);
            if elapsed > TENANT_ADVANCE_MAX {
                *due.entry(run.tenant.clone()).or_default() += elapsed.saturating_sub(run.charged);
                run.charged = elapsed;
            }
        }
        if due.is_empty() {
            return;
        }
        for (tenant, time) in due.into_sorted() {
            self.update(&tenant, |account| account.charge(time));
        }
        // Advance `reached` even while no job starts. Otherwise a new tenant would be owed the slot
        // time that others used before it arrived.
        let busy = self.accounts.values().filter(|it| it.busy_weight() > 0);
        let lowest = busy.map(|account| account.position).min().unwrap_or(0);
        let lead = SlotAccount::default().scaled(TENANT_ADVANCE_MAX);
        self.reached = self.reached.max(lowest.saturating_sub(lead));
    }

    fn update(&mut self, tenant: &Tenant, change: impl FnOnce(&mut SlotAccount)) {
        let Some(account) = self.accounts.get_mut(tenant) else { return };
        let old = *account;
        change(account);
        if old.idle_since().is_none() {
            account.active_at = self.now;
        }
        self.index.replace(tenant, Some(&old), Some(account));
        if account.position != old.position && self.moved.last() != Some(tenant) {
            self.moved.push(tenant.clone());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(n: u64) -> Duration {
        Duration::from_millis(n)
    }

    fn tenant(name: &str) -> Tenant {
        Tenant::new(name).unwrap()
    }

    fn job(n: u64) -> JobId {
        JobId::from_parts(n, [0; 10])
    }

    fn start(shares: &mut Shares, of: &Tenant, jobs: impl IntoIterator<Item = u64>) {
        shares.admit(of, 1);
        jobs.into_iter().for_each(|n| shares.start(job(n), of, true));
    }

    #[test]
    fn tenant_is_charged_for_actual_run_time() {
        let (mut shares, a) = (Shares::default(), tenant("a"));
        let before = shares.join(&a, 2);
        for (n, ran) in [(1, Some(900)), (2, None), (3, Some(10)), (4, Some(5_000))] {
            shares.start(job(n), &a, true);
            shares.advance(shares.now + ms(ran.unwrap_or(0)));
            shares.finish(&job(n), ran.map(ms));
        }
        assert_eq!(shares.position(&a) - before, 5_910_000 * 1_000 / 2);
    }

    #[test]
    fn new_tenant_gets_only_a_bounded_head_start_over_a_busy_tenant() {
        let (mut shares, a, b) = (Shares::default(), tenant("a"), tenant("b"));
        start(&mut shares, &a, 0..8);
        shares.advance(Instant::ZERO + ms(3_600_000));
        let lead = shares.position(&a) - shares.join(&b, 1);
        assert_eq!(lead, SlotAccount::default().scaled(TENANT_ADVANCE_MAX - UNMEASURED));
    }

    #[test]
    fn unused_slot_time_is_divided_among_busy_tenants_by_weight() {
        let (mut shares, new) = (Shares::default(), tenant("new"));
        shares.join(&tenant("a"), 1);
        shares.join(&tenant("b"), 3);
        shares.admit(&tenant("idle"), 9);
        shares.share_unused(ms(400));
        assert_eq!(shares.position(&new), SlotAccount::default().scaled(ms(100)));
    }

    #[test]
    fn tenant_whose_jobs_were_in_the_store_catches_up_at_half_price() {
        // Two tenants share two slots, so one may lag by 100 ms.
        for (used, unused, halved) in [(60, 0, 12), (500, 0, 20), (60, 500, 12), (0, 500, 0)] {
            let (mut shares, a, b) = (Shares::default(), tenant("a"), tenant("b"));
            shares.set_slots(2);
            shares.claimed(&[(&a, 1, Some(0)), (&b, 1, Some(0))], |_| false);
            let run = |shares: &mut Shares, of: &Tenant| {
                let before = shares.position(of).max(shares.reached);
                shares.start(job(0), of, true);
                shares.finish(&job(0), Some(ms(10)));
                (shares.position(of) - before) / SlotAccount::default().scaled(ms(1))
            };
            (0..used / 10).for_each(|_| assert_eq!(run(&mut shares, &b), 10));
            shares.start(job(1), &b, true);
            shares.share_unused(ms(unused));
            let charges: Vec<_> = (0..30).map(|_| run(&mut shares, &a)).collect();
            let expected = [vec![5; halved], vec![10; 30 - halved]].concat();
            assert_eq!(charges, expected, "{used} ms used, {unused} ms unused");
        }
    }

    #[test]
    fn tenant_with_long_or_unmeasured_jobs_leaves_one_slot_for_other_tenants() {
        for (slots, ran, allowed) in
            [(8, None, 7), (8, Some(401), 7), (8, Some(400), 99), (2, None, 1), (1, None, 99)]
        {
            let (mut shares, big, small) = (Shares::default(), tenant("big"), tenant("small"));
            shares.set_slots(slots);
            for (of, ran) in [(&small, Some(10)), (&big, ran)] {
                start(&mut shares, of, [0]);
                shares.finish(&job(0), ran.map(ms));
            }
            let mut running = 0;
            while running < 99 && !shares.must_leave_room(&big) {
                start(&mut shares, &big, [running]);
                running += 1;
            }
            assert_eq!(running, allowed, "{slots} slots, jobs of {ran:?} ms");
            shares.advance(Instant::ZERO + TENANT_ACTIVE_FOR);
            assert!(!shares.must_leave_room(&big));
        }
    }

    #[test]
    fn idle_tenants_are_forgotten_when_there_are_too_many_or_after_a_timeout() {
        let mut shares = Shares::default();
        for n in 0..2 * TENANTS_IDLE_MAX as u64 {
            start(&mut shares, &tenant(&format!("t{n}")), [n]);
            shares.finish(&job(n), Some(ms(1)));
            shares.advance(Instant::ZERO);
        }
        assert_eq!(shares.accounts.len(), TENANTS_IDLE_MAX);
        shares.advance(Instant::ZERO + TENANT_ACTIVE_FOR);
        assert_eq!((shares.accounts.len(), shares.index.needing_room), (0, 0));
    }
}
