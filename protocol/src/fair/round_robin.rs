//! Schedules tenants by deficit round robin over measured time (Shreedhar and Varghese, 1995).
//!
//! In each round, a tenant with work adds one quantum of time per unit of weight to its balance. A
//! time slice lasts until a quantum is used up or the tenant has no more work. The tenant is
//! charged when the slice ends. A tenant that overran its balance in a single poll is in debt, and
//! is skipped until later quanta have repaid the debt.
//!
//! A newly active tenant with little work runs right after the current slice, however many tenants
//! are busy, like a new flow in FQ-CoDel (RFC 8290). Its slice counts against its quantum for the
//! round. New and existing tenants alternate, so an endless stream of new tenants starves nobody.
//!
//! An idle tenant does not accumulate a balance. When no tenant has work, all debts are cleared,
//! because nobody is waiting for them to be repaid.

use std::collections::VecDeque;
use std::hash::Hash;
use std::time::Duration;

use indexmap::IndexMap;

use super::bounds::{TENANT_WEIGHT_MAX, TENANTS_IDLE_MAX};

/// The maximum scheduling debt of a tenant. A tenant that blocks its thread for a minute is then
/// not locked out for minutes.
const TENANT_DEBT_MAX: Duration = Duration::from_secs(1);

/// A deficit round robin scheduler for tenants identified by `K`.
#[derive(Clone, Debug)]
pub struct RoundRobin<K> {
    quantum_ns: i64,
    accounts: IndexMap<K, DeficitAccount>,
    /// The newly active tenants with a positive balance.
    newcomers: VecDeque<K>,
    /// The tenants that have already run and have a positive balance.
    rotation: VecDeque<K>,
    /// The tenants that have used up their balance for this round.
    spent: VecDeque<K>,
    /// The number of time slices that newly active tenants still get before the next round begins.
    /// Tenants that arrive later do not increase it.
    ahead: usize,
    round: u64,
    newcomer_was_last: bool,
    idle: usize,
}

#[derive(Clone, Copy, Debug)]
struct DeficitAccount {
    weight: i64,
    /// The time that the tenant may still use. A negative value is a debt.
    balance_ns: i64,
    /// The last round for which the tenant has received its quanta.
    round: u64,
    is_idle: bool,
}

impl<K: Ord + Hash + Clone> RoundRobin<K> {
    /// Creates an empty scheduler. `quantum` is clamped to between 1 microsecond and 1 second.
    pub fn new(quantum: Duration) -> Self {
        Self {
            quantum_ns: ns(quantum.clamp(Duration::from_micros(1), Duration::from_secs(1))),
            accounts: IndexMap::new(),
            newcomers: VecDeque::new(),
            rotation: VecDeque::new(),
            spent: VecDeque::new(),
            ahead: 0,
            round: 1,
            newcomer_was_last: false,
            idle: 0,
        }
    }

    /// Marks `tenant` as having work. A tenant that is already active keeps its position. `weight`
    /// is clamped to between 1 and [`TENANT_WEIGHT_MAX`].
    pub fn ready(&mut self, tenant: &K, weight: u32) {
        let weight = i64::from(weight.clamp(1, TENANT_WEIGHT_MAX));
        let new = DeficitAccount { weight, balance_ns: 0, round: 0, is_idle: true };
        let account = match self.accounts.get_mut(tenant) {
            Some(account) => account,
            None => {
                self.idle += 1;
                self.accounts.entry(tenant.clone()).or_insert(new)
            }
        };
        account.weight = weight;
        if !account.is_idle {
            return;
        }
        account.is_idle = false;
        self.idle -= 1;
        if account.round < self.round {
            let missed = i64::try_from(self.round - account.round - 1).unwrap_or(i64::MAX);
            let paid = missed.saturating_mul(weight * self.quantum_ns);
            account.balance_ns = account.balance_ns.saturating_add(paid).min(0);
            account.balance_ns += weight * self.quantum_ns;
            account.round = self.round;
        }
        if account.balance_ns > 0 {
            self.newcomers.push_back(tenant.clone());
        } else {
            self.spend(tenant.clone());
        }
    }

    /// Starts the next time slice, and returns its tenant and length. Call [`end`](Self::end)
    /// afterwards.
    pub fn begin(&mut self) -> Option<(K, Duration)> {
        loop {
            // New tenants may keep arriving forever. Therefore start a new round once the tenants
            // with no balance left have waited long enough.
            let have_waited = self.ahead == 0 && self.newcomer_was_last && !self.spent.is_empty();
            if self.rotation.is_empty() && (self.newcomers.is_empty() || have_waited) {
                self.next_round();
            }
            let is_newcomer = match (self.newcomers.is_empty(), self.rotation.is_empty()) {
                (true, _) => false,
                (_, true) => true,
                _ => !self.newcomer_was_last,
            };
            self.newcomer_was_last = is_newcomer;
            self.ahead = self.ahead.saturating_sub(usize::from(is_newcomer));
            let queue = if is_newcomer { &mut self.newcomers } else { &mut self.rotation };
            let tenant = queue.pop_front()?;
            let balance_ns = self.accounts.get(&tenant).map_or(0, |account| account.balance_ns);
            if balance_ns > 0 {
                let lasts_ns = balance_ns.min(self.quantum_ns).unsigned_abs();
                return Some((tenant, Duration::from_nanos(lasts_ns)));
            }
            // A charge used up the tenant's balance while it was waiting for its slice.
            self.spend(tenant);
        }
    }

    /// Ends the time slice of `tenant`, which lasted `took`. `is_more` is whether the tenant still
    /// has work.
    pub fn end(&mut self, tenant: &K, took: Duration, is_more: bool) {
        self.charge(tenant, took);
        let Some(account) = self.accounts.get_mut(tenant) else { return };
        if is_more {
            if account.balance_ns > 0 {
                self.rotation.push_back(tenant.clone());
            } else {
                self.spend(tenant.clone());
            }
            return;
        }
        account.is_idle = true;
        self.idle += 1;
        if self.idle == self.accounts.len() {
            self.forget_idle(|_| false);
        } else if self.idle > TENANTS_IDLE_MAX {
            // Forget the idle tenants without debt. Such a tenant gains at most one quantum by
            // being forgotten. If too many idle tenants remain, forget those with debts too.
            self.forget_idle(|account| account.balance_ns < 0);
            if self.idle > TENANTS_IDLE_MAX / 2 {
                self.forget_idle(|_| false);
            }
        }
    }

    /// Charges `tenant` for time used inside or outside its slices. Any debt lasts while other
    /// tenants have work.
    pub fn charge(&mut self, tenant: &K, took: Duration) {
        if !self.accounts.contains_key(tenant) && self.idle < self.accounts.len() {
            let account =
                DeficitAccount { weight: 1, balance_ns: 0, round: self.round, is_idle: true };
            self.accounts.insert(tenant.clone(), account);
            self.idle += 1;
        }
        if let Some(account) = self.accounts.get_mut(tenant) {
            let balance_ns = account.balance_ns.saturating_sub(ns(took));
            account.balance_ns = balance_ns.max(-ns(TENANT_DEBT_MAX));
        }
    }

    /// Returns the debt of `tenant`.
    pub fn debt(&self, tenant: &K) -> Duration {
        let balance_ns = self.accounts.get(tenant).map_or(0, |account| account.balance_ns);
        Duration::from_nanos(balance_ns.min(0).unsigned_abs())
    }

    /// Returns the number of tracked tenants.
    pub fn len(&self) -> usize {
        self.accounts.len()
    }

    /// Returns `true` if no tenant has work or debt.
    pub fn is_empty(&self) -> bool {
        self.accounts.is_empty()
    }

    /// Queues `tenant` for the next round. Only the current newcomers and at most one more run
    /// before that round.
    fn spend(&mut self, tenant: K) {
        if self.spent.is_empty() {
            self.ahead = self.newcomers.len() + 1;
        }
        self.spent.push_back(tenant);
    }

    /// Advances to the first round in which a waiting tenant has a positive balance.
    fn next_round(&mut self) {
        let rounds = |account: &DeficitAccount| {
            let each = account.weight * self.quantum_ns;
            -account.balance_ns / each + 1
        };
        let waiting = self.spent.iter().filter_map(|tenant| self.accounts.get(tenant));
        let rounds = match self.newcomers.is_empty() {
            true => waiting.map(rounds).min().unwrap_or(1).max(1),
            // Advance by only one round while newcomers have work. Skipping rounds would forgive
            // the other tenants' debts at the newcomers' expense.
            false => 1,
        };
        self.round += rounds.unsigned_abs();
        for tenant in std::mem::take(&mut self.spent) {
            let Some(account) = self.accounts.get_mut(&tenant) else { continue };
            account.balance_ns += rounds * account.weight * self.quantum_ns;
            account.round = self.round;
            let queue = if account.balance_ns > 0 { &mut self.rotation } else { &mut self.spent };
            queue.push_back(tenant);
        }
        self.ahead = self.newcomers.len() + 1;
        if !self.newcomers.is_empty() {
            // While newcomers wait, rounds are so frequent that a scan for idle tenants in every
            // round would cost too much. `end` still bounds the number of idle tenants.
            return;
        }
        let (round, quantum_ns) = (self.round, self.quantum_ns);
        self.forget_idle(|account| {
            let missed = i64::try_from(round - account.round).unwrap_or(i64::MAX);
            let paid = missed.saturating_mul(account.weight * quantum_ns);
            account.balance_ns.saturating_add(paid) < 0
        });
    }

    fn forget_idle(&mut self, but: impl Fn(&DeficitAccount) -> bool) {
        if self.idle > 0 {
            self.accounts.retain(|_, account| !account.is_idle || but(account));
            self.idle = self.accounts.values().filter(|account| account.is_idle).count();
        }
    }
}

fn ns(time: Duration) -> i64 {
    i64::try_from(time.as_nanos()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const QUANTUM: Duration = Duration::from_micros(100);

    const fn us(n: u64) -> Duration {
        Duration::from_micros(n)
    }

    /// Runs time slices for always-busy tenants whose polls take `steps[tenant]`. Returns the time
    /// that each tenant got.
    fn serve(round: &mut RoundRobin<usize>, steps: &[Duration], turns: usize) -> Vec<Duration> {
        let mut got = vec![Duration::ZERO; steps.len()];
        for _ in 0..turns {
            let (tenant, lasts) = round.begin().expect("all have work");
            let mut took = Duration::ZERO;
            while took < lasts {
                took += steps[tenant];
            }
            got[tenant] += took;
            round.end(&tenant, took, true);
        }
        got
    }

    #[test]
    fn newly_active_tenant_runs_ahead_of_busy_tenants_once_per_round() {
        let mut round = RoundRobin::new(QUANTUM);
        for busy in ["a", "b", "c"] {
            round.ready(&busy, 1);
        }
        for busy in ["a", "b"] {
            assert_eq!(round.begin(), Some((busy, QUANTUM)));
            round.end(&busy, us(100), true);
        }
        round.ready(&"quiet", 1);
        // The newcomer goes after "c", the only tenant with a balance left.
        assert_eq!(round.begin(), Some(("c", QUANTUM)));
        round.end(&"c", us(100), true);
        assert_eq!(round.begin(), Some(("quiet", QUANTUM)));
        round.end(&"quiet", us(30), false);
        assert_eq!(round.begin(), Some(("a", QUANTUM)));
        round.end(&"a", us(100), true);
        round.ready(&"quiet", 1);
        assert_eq!(round.begin(), Some(("quiet", QUANTUM)), "the next round");
    }

    #[test]
    fn debt_from_a_long_poll_is_repaid_before_the_next_slice() {
        let mut round = RoundRobin::new(QUANTUM);
        round.ready(&'a', 1);
        round.ready(&'b', 1);
        assert_eq!(round.begin(), Some(('a', QUANTUM)));
        round.end(&'a', us(350), true);
        assert_eq!(round.debt(&'a'), us(250));
        let mut order = Vec::new();
        for _ in 0..5 {
            let (tenant, lasts) = round.begin().unwrap();
            order.push((tenant, lasts));
            round.end(&tenant, lasts, true);
        }
        let (a, b) = (('a', us(50)), ('b', QUANTUM));
        assert_eq!(order, [b, b, b, a, b]);
        // An idle tenant keeps its debt only while other tenants have work.
        let (tenant, _) = round.begin().unwrap();
        round.end(&tenant, us(100_000), false);
        assert!(!round.debt(&tenant).is_zero());
        let (other, _) = round.begin().unwrap();
        round.end(&other, us(1), false);
        assert!(round.is_empty() && round.begin().is_none());
    }

    #[test]
    fn lone_tenant_runs_at_once_even_with_the_maximum_debt() {
        let mut round = RoundRobin::new(QUANTUM);
        round.ready(&'a', 1);
        round.begin();
        round.end(&'a', Duration::MAX, true);
        assert_eq!(round.debt(&'a'), TENANT_DEBT_MAX);
        assert_eq!(round.begin(), Some(('a', QUANTUM)));
    }

    #[test]
    fn tenant_is_charged_for_time_used_outside_its_time_slices() {
        let mut round = RoundRobin::new(QUANTUM);
        round.ready(&'a', 1);
        round.ready(&'b', 1);
        for tenant in ['a', 'b', 'b', 'b'] {
            assert_eq!(round.begin(), Some((tenant, QUANTUM)));
            round.end(&tenant, if tenant == 'a' { Duration::ZERO } else { QUANTUM }, tenant == 'b');
        }
        // A task of 'a' has run outside its slices.
        round.charge(&'a', us(250));
        round.ready(&'a', 1);
        let order: Vec<_> = (0..4)
            .map(|_| {
                let (tenant, _) = round.begin().unwrap();
                round.end(&tenant, QUANTUM, true);
                tenant
            })
            .collect();
        assert_eq!(order, ['b', 'b', 'a', 'b']);
    }

    #[test]
    fn endless_newcomers_do_not_starve_a_busy_tenant() {
        let mut round = RoundRobin::new(QUANTUM);
        round.ready(&0, 1);
        round.ready(&1, 1);
        let (mut turns, mut last) = (0, 1);
        for _ in 0..10_000 {
            let (tenant, lasts) = round.begin().unwrap();
            round.end(&tenant, lasts, tenant == 0);
            if tenant == 0 {
                turns += 1;
            } else {
                last += 1;
                round.ready(&last, 1);
            }
        }
        assert!(turns > 1_000, "{turns} of 10,000");
    }

    #[test]
    fn stream_of_new_tenants_does_not_clear_the_debt_of_a_busy_tenant() {
        let mut round = RoundRobin::new(QUANTUM);
        (0..3).for_each(|n| round.ready(&n, 1));
        let (mut got, mut last) = ([Duration::ZERO; 3], 2);
        for _ in 0..300_000 {
            let (tenant, _) = round.begin().unwrap();
            let took = match tenant {
                0 => us(100_000),
                1 => us(100),
                _ => us(50),
            };
            got[tenant.min(2) as usize] += took;
            round.end(&tenant, took, tenant < 2);
            if tenant >= 2 {
                last += 1;
                round.ready(&last, 1);
            }
        }
        let [long, short, newcomers] = got.map(|time| time.as_secs_f64());
        assert!((0.9..1.1).contains(&(long / short)), "{got:?}");
        assert!((0.5..2.0).contains(&(newcomers / short)), "{got:?}");
        assert!(round.len() <= TENANTS_IDLE_MAX + 4);
    }

    #[test]
    fn account_table_stays_bounded_with_a_million_tenants() {
        let mut round = RoundRobin::new(QUANTUM);
        round.ready(&0, 1);
        for name in 1..=1_000_000 {
            // Some tenant always has work, so the table is never simply cleared.
            round.ready(&name, 1);
            let (tenant, _) = round.begin().unwrap();
            round.end(&tenant, us(500), false);
            assert!(round.len() <= TENANTS_IDLE_MAX + 2);
        }
    }

    proptest! {
        #[test]
        fn busy_tenants_get_time_by_weight_regardless_of_poll_length(
            tenants in prop::collection::vec((1u32..=8, 1u64..=400), 2..12),
        ) {
            let mut round = RoundRobin::new(QUANTUM);
            for (tenant, (weight, _)) in tenants.iter().enumerate() {
                round.ready(&tenant, *weight);
            }
            let steps: Vec<Duration> = tenants.iter().map(|(_, step)| us(*step)).collect();
            let got = serve(&mut round, &steps, 20_000);
            let shares = got.iter().zip(&tenants);
            let shares: Vec<f64> =
                shares.map(|(got, (weight, _))| got.as_secs_f64() / f64::from(*weight)).collect();
            let mean = shares.iter().sum::<f64>() / shares.len() as f64;
            for share in &shares {
                prop_assert!((share / mean - 1.0).abs() < 0.05, "{shares:?}");
            }
        }

        #[test]
        fn time_slices_go_to_every_tenant_with_work_and_to_no_other(
            steps in prop::collection::vec((0usize..6, 1u64..2_000, any::<bool>()), 1..400),
        ) {
            let mut round = RoundRobin::new(QUANTUM);
            let mut busy = IndexMap::new();
            for (tenant, took, is_more) in steps {
                round.ready(&tenant, 1);
                busy.entry(tenant).or_insert(0);
                let (next, lasts) = round.begin().expect("somebody has work");
                prop_assert!(busy.contains_key(&next) && lasts <= QUANTUM && !lasts.is_zero());
                round.end(&next, us(took), is_more);
                prop_assert!(round.debt(&next) <= TENANT_DEBT_MAX);
                busy.swap_remove(&next);
                // A tenant waits for at most one slice of each of the 6 tenants, in each of the
                // rounds that it takes to repay the largest debt.
                for waited in busy.values_mut() {
                    *waited += 1;
                    prop_assert!(*waited <= 6 * 21, "{waited}");
                }
                if is_more {
                    busy.insert(next, 0);
                }
            }
        }
    }
}
