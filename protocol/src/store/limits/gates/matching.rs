//! The stored limits and pauses, and the matching of names against their patterns.

use std::collections::BTreeMap;
use std::ops::Bound::{Included, Unbounded};
use std::sync::Arc;

use indexmap::IndexMap;

use crate::job::costs::{CostError, LimitCosts};
use crate::job::{JobSpec, Permit};
use crate::sort::OrderBy;
use crate::store::limits::pauses::{Pause, PauseGate};
use crate::store::limits::rules::{Gate, Limit, LimitScope, LimitStatus, LimitTarget, SetLimit};

/// The limit key, tenant, queue and handler of a job, in the order of [`LimitScope::ALL`], and its
/// limit keys with costs.
#[derive(Clone, Copy, Debug)]
pub struct Names<'a>(pub [Option<&'a str>; 4], pub Option<&'a LimitCosts>);

impl<'a> Names<'a> {
    /// Returns the names of `job`.
    pub fn of(job: &'a JobSpec) -> Self {
        Self(LimitScope::ALL.map(|scope| scope.of(job)), job.terms.limit_costs.as_ref())
    }

    /// Returns a value with only the name for `scope` set.
    pub fn only(scope: LimitScope, name: &'a str) -> Self {
        Self(LimitScope::ALL.map(|of| (of == scope).then_some(name)), None)
    }

    /// Iterates over the names, in the order of their scopes.
    pub fn iter(self) -> impl Iterator<Item = (LimitScope, &'a str)> {
        let keys = self.1.into_iter().flat_map(LimitCosts::iter);
        let others = LimitScope::ALL.into_iter().zip(self.0);
        let others = others.filter_map(|(scope, name)| Some((scope, name?)));
        keys.map(|(key, _)| (LimitScope::Key, key)).chain(others)
    }

    /// Returns the number of tokens that the job's start takes at one of its gates.
    pub fn cost(self, scope: LimitScope, name: &str) -> u64 {
        self.1.filter(|_| scope == LimitScope::Key).and_then(|it| it.get(name)).unwrap_or(1).into()
    }
}

/// All limit rules and pauses of a store.
///
/// A pause applies until [`Self::end_pauses`] removes it, so a store calls that first.
#[derive(Clone, Debug, Default)]
pub struct Rules {
    scopes: [Patterns; 4],
    /// No pause ends before this time.
    first_end_ms: Option<u64>,
}

/// The rules and pauses of one scope.
#[derive(Clone, Debug, Default)]
struct Patterns {
    exact: BTreeMap<Box<str>, LimitRule>,
    prefixes: BTreeMap<Box<str>, LimitRule>,
    /// The monotonic time at which each pause ends.
    paused: IndexMap<Arc<str>, u64>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct LimitRule {
    target: LimitTarget,
    limit: Limit,
    is_default: bool,
}

impl Patterns {
    fn rules(&self) -> impl Iterator<Item = &LimitRule> {
        self.exact.values().chain(self.prefixes.values())
    }

    fn matching(&self, mut name: &str) -> Option<&LimitRule> {
        if let Some(rule) = self.exact.get(name) {
            return Some(rule);
        }
        loop {
            let (prefix, rule) =
                self.prefixes.range::<str, _>((Unbounded, Included(name))).next_back()?;
            if name.starts_with(&**prefix) {
                return Some(rule);
            }
            // Any matching pattern sorts before `prefix`, so it is a prefix of both `name` and
            // `prefix`.
            let common = name.chars().zip(prefix.chars()).take_while(|(a, b)| a == b);
            name = &name[..common.map(|(a, _)| a.len_utf8()).sum()];
        }
    }
}

impl Rules {
    /// Returns `true` if there is no rule and no pause.
    pub fn is_empty(&self) -> bool {
        LimitScope::ALL.into_iter().all(|scope| !self.has_scope(scope))
    }

    /// Returns `true` if `scope` has any rule or pause.
    pub fn has_scope(&self, scope: LimitScope) -> bool {
        let patterns = &self.scopes[scope as usize];
        patterns.rules().next().is_some() || !patterns.paused.is_empty()
    }

    /// Returns `true` if any rule has a rate.
    pub fn has_rates(&self) -> bool {
        self.scopes.iter().flat_map(Patterns::rules).any(|rule| rule.limit.rate.is_some())
    }

    /// Applies a request, and returns whether it changed a rule.
    pub fn set(&mut self, SetLimit { target, limit, is_default }: &SetLimit) -> bool {
        let patterns = &mut self.scopes[target.scope as usize];
        let (rules, name) = match target.prefix() {
            Some(prefix) => (&mut patterns.prefixes, prefix),
            None => (&mut patterns.exact, &*target.pattern),
        };
        let old = rules.get(name);
        let new =
            limit.map(|limit| LimitRule { target: target.clone(), limit, is_default: *is_default });
        if old == new.as_ref() || (*is_default && old.is_some_and(|old| !old.is_default)) {
            return false;
        }
        match new {
            Some(new) => rules.insert(name.into(), new),
            None => rules.remove(name),
        };
        true
    }

    /// Applies a request, and returns whether it began, extended or ended a pause.
    pub fn pause(&mut self, PauseGate { gate, change }: &PauseGate, now_ms: u64) -> bool {
        let (scope, name) = gate;
        let Some(end_ms) = change.end_ms(now_ms) else {
            return self.scopes[*scope as usize].paused.swap_remove(name).is_some();
        };
        let is_later = end_ms > self.pause_end(*scope, name).unwrap_or(now_ms);
        if is_later {
            self.set_pause(gate.clone(), end_ms);
        }
        is_later
    }

    /// Sets the monotonic time until which a gate is paused.
    pub fn set_pause(&mut self, (scope, name): Gate, end_ms: u64) {
        self.scopes[scope as usize].paused.insert(name, end_ms);
        self.first_end_ms = Some(self.first_end_ms.map_or(end_ms, |first| first.min(end_ms)));
    }

    /// Returns the monotonic time until which a name is paused.
    pub fn pause_end(&self, scope: LimitScope, name: &str) -> Option<u64> {
        self.scopes[scope as usize].paused.get(name).copied()
    }

    /// Removes the pauses whose time is over. Unless there may be one, this neither copies nor reads
    /// the rules.
    pub fn end_pauses(self: &mut Arc<Self>, now_ms: u64) {
        if self.first_end_ms.is_some_and(|first| first <= now_ms) {
            let Self { scopes, first_end_ms } = Arc::make_mut(self);
            scopes.iter_mut().for_each(|it| it.paused.retain(|_, end_ms| *end_ms > now_ms));
            *first_end_ms = scopes.iter().flat_map(|it| it.paused.values()).min().copied();
        }
    }

    /// Lists the pauses by scope and name.
    pub fn pauses(&self, now_ms: u64) -> Vec<Pause> {
        let mut pauses = Vec::new();
        for (scope, patterns) in LimitScope::ALL.into_iter().zip(&self.scopes) {
            for (name, end_ms) in &patterns.paused {
                pauses.push(Pause::new((scope, name.clone()), *end_ms, now_ms));
            }
        }
        pauses.order_by(|a, b| (a.scope, &a.name).cmp(&(b.scope, &b.name)));
        pauses
    }

    /// Lists the paused gates of a job, in the order of their scopes.
    pub fn paused_gates(&self, names: Names<'_>) -> Vec<(LimitScope, String)> {
        let gates =
            self.gates(names).filter(|(scope, name, _)| self.pause_end(*scope, name).is_some());
        gates.map(|(scope, name, _)| (scope, name.into())).collect()
    }

    /// Returns the limit of a name, or `None` if nothing restricts the name. A paused name has a
    /// concurrency of 0, and keeps its rate.
    pub fn limit(&self, scope: LimitScope, name: &str) -> Option<Limit> {
        let rule = self.scopes[scope as usize].matching(name);
        let mut limit = rule.map_or_else(Limit::new, |rule| rule.limit);
        if self.pause_end(scope, name).is_some() {
            limit.concurrency = Some(0);
        }
        (limit.concurrency.is_some() || limit.rate.is_some()).then_some(limit)
    }

    /// Returns how much a limit key lets through: the tokens per day, assuming that a job holds a
    /// permit for a second, and then the jobs at once. A key that jobs share is normally *wider* than
    /// their other keys. A key that only a pause can close is the narrowest.
    pub(super) fn width(&self, key: &str) -> Option<(u128, u32)> {
        let Limit { concurrency, rate, burst, .. } =
            self.scopes[LimitScope::Key as usize].matching(key)?.limit;
        let permits = concurrency.map(|jobs| (jobs, 1_000));
        let rates = rate.map(|(tokens, per)| (tokens, per.as_millis().max(1))).into_iter();
        let daily = rates.chain(permits).map(|(n, per_ms)| u128::from(n) * 86_400_000 / per_ms);
        let burst = rate.map(|(tokens, _)| burst.unwrap_or(tokens));
        daily.min().zip(concurrency.into_iter().chain(burst).min())
    }

    /// Returns the target of the rule that applies to a name.
    pub fn target(&self, scope: LimitScope, name: &str) -> Option<&LimitTarget> {
        self.scopes[scope as usize].matching(name).map(|rule| &rule.target)
    }

    /// Iterates over the gates that a job has to pass, in the order of their scopes.
    pub fn gates<'a>(
        &self,
        names: Names<'a>,
    ) -> impl Iterator<Item = (LimitScope, &'a str, Limit)> {
        names.iter().filter_map(|(scope, name)| Some((scope, name, self.limit(scope, name)?)))
    }

    /// Checks that each of a new job's costs can fit into the rate of its key.
    ///
    /// # Errors
    /// Returns an error for the first cost that exceeds its key's burst.
    pub fn check_costs(&self, costs: &LimitCosts) -> Result<(), CostError> {
        for (key, cost) in costs.iter() {
            if let Some(Limit { rate: Some((starts, _)), burst, .. }) =
                self.limit(LimitScope::Key, key)
                && let burst = burst.unwrap_or(starts)
                && cost > burst
            {
                return Err(CostError::AboveBurst { key: key.into(), cost, burst });
            }
        }
        Ok(())
    }

    /// Returns `true` if any limit applies to `job`.
    pub fn restricts(&self, job: &JobSpec) -> bool {
        self.gates(Names::of(job)).next().is_some()
    }

    /// If the `changed` rule matches a job's `names`, returns the limit that now applies to the job
    /// in that scope. The store then converts the gate's token bucket to the new rate. It also
    /// revokes the job's claim, unless the job has started.
    pub fn changed_limit(&self, changed: &LimitTarget, names: Names<'_>) -> Option<Limit> {
        let mut names = names.iter().filter(|it| it.0 == changed.scope && changed.matches(it.1));
        names.find_map(|(scope, name)| self.limit(scope, name))
    }

    /// Returns the permit that a claimed job keeps when it changes owner. The usage of its gates is
    /// not checked.
    pub fn kept_permit(&self, job: &JobSpec) -> Permit {
        if self.restricts(job) { Permit::Spare } else { Permit::None }
    }

    /// Lists the rules by target, with zero job counts. [`Self::tally`] adds the counts.
    pub fn statuses(&self) -> Vec<LimitStatus> {
        let rules = self.scopes.iter().flat_map(Patterns::rules);
        let status =
            |rule: &LimitRule| LimitStatus::new(rule.target.clone(), rule.limit, rule.is_default);
        let mut statuses: Vec<LimitStatus> = rules.map(status).collect();
        statuses.order_by(|a, b| a.target.cmp(&b.target));
        statuses
    }

    /// Adds the job counts of one limit key, tenant, queue or handler to the status of the matching
    /// rule. Does nothing if no rule matches.
    pub fn tally(
        &self,
        statuses: &mut [LimitStatus],
        (scope, name): (LimitScope, &str),
        in_use: u64,
        waiting: u64,
    ) {
        if let Some(rule) = self.scopes[scope as usize].matching(name)
            && let Ok(at) = statuses.binary_search_by(|status| status.target.cmp(&rule.target))
        {
            statuses[at].add(name, in_use, waiting);
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn limit_lookup_prefers_an_exact_match_to_the_longest_prefix(
            patterns in proptest::collection::btree_set("[aéè]{0,3}\\*|[aéè]{1,3}", 0..12),
            name in "[aéè*]{1,4}",
        ) {
            let (mut rules, mut best) = (Rules::default(), None);
            for (nth, pattern) in (1..).zip(&patterns) {
                let (target, limit) = (LimitTarget::key(pattern), Limit::new().concurrency(nth));
                let rank = match target.prefix() {
                    Some(prefix) => name.starts_with(prefix).then_some(prefix.len()),
                    None => (name == *pattern).then_some(usize::MAX),
                };
                best = best.max(rank.map(|rank| (rank, nth)));
                rules.set(&SetLimit { target, limit: Some(limit), is_default: false });
            }
            let found = rules.limit(LimitScope::Key, &name).and_then(|limit| limit.concurrency);
            prop_assert_eq!(found, best.map(|(_, nth)| nth));
        }
    }
}
