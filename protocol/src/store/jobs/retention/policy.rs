//! The retention rules of a mesh, which are one versioned [`State`] in its store.
//!
//! Each node *declares* the periods in its settings. A rule has the longest declared period, unless
//! an operator has set the rule's period. A rule that no running node declares is removed if its
//! jobs are then kept longer, and otherwise keeps its last period. Leaving a period out of the
//! settings, as a rollback does, therefore never deletes a job.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use indexmap::{IndexMap, IndexSet};
use serde::{Deserialize, Serialize};

use super::periods::Retention;
use super::sweeps::{PruneCandidate, RetentionRule, check_rule, final_state, rule_for};
use crate::id::{NodeId, Tenant};
use crate::job::JobState;
use crate::sort::{CollectOrdered, IntoSorted};
use crate::store::actors::state::{State, StateKey};
use crate::store::error::{StoreError, StoreResult};
use crate::store::limits::rules::excerpt;

/// The maximum number of retention rules. Pruning compares each candidate job with all of them.
pub const RETENTION_RULES_MAX: usize = 768;

/// How long the retention settings of a node still count after it has left. Otherwise, while the
/// node restarts, another node with a shorter period could delete jobs that should be kept.
pub const DECLARATION_KEPT: Duration = Duration::from_secs(300);

/// The retention periods in a node's settings, by selector (such as `dead:queue:NAME`). `None`
/// keeps jobs forever.
pub type DeclaredPeriods = BTreeMap<String, Option<Duration>>;

/// An error returned when a retention rule is set or removed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RetentionError {
    /// The change is not allowed, for the given reason. Nothing was changed.
    #[error("{0}")]
    Invalid(String),
    /// The store request failed. The change may or may not have been applied, and it is safe to retry.
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// A retention rule of the mesh. Returned by `Mesh::retention`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct RetentionStatus {
    /// The jobs that the rule applies to: `STATE`, `STATE:queue:NAME` or `STATE:handler:NAME`.
    pub selector: String,
    /// How long the jobs are kept, or `None` for forever.
    pub age_ms: Option<u64>,
    /// Whether the period is built in or comes from a node's settings, and not from an operator.
    pub is_default: bool,
    /// The period that each node's settings give this rule, if the nodes disagree. Otherwise it is empty.
    pub disagreement: BTreeMap<NodeId, Option<u64>>,
}

/// The periods that are in force.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Periods {
    /// The periods for jobs that no rule matches.
    pub others: Retention,
    /// The rules for individual handlers and queues.
    pub rules: Vec<RetentionRule>,
}

impl Periods {
    /// Returns `true` if any job in `state` may have to be kept forever.
    pub fn keeps_some(&self, state: JobState) -> bool {
        self.keeps_others(state)
            || self.rules.iter().any(|it| it.state == state && it.age.is_none())
    }

    /// Returns `true` if this job in `state` is kept forever.
    pub fn keeps(&self, state: JobState, job: &PruneCandidate) -> bool {
        rule_for(&self.rules, state, job).map_or(self.keeps_others(state), |it| it.age.is_none())
    }

    fn keeps_others(&self, state: JobState) -> bool {
        self.others.by_state().contains(&(state, None))
    }
}

/// The stored record of the retention rules and the nodes' declarations.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Policy {
    #[serde(deserialize_with = "crate::sort::deserialize_sorted")]
    rules: IndexMap<String, StoredRule>,
    declarations: Vec<RetentionDeclaration>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct StoredRule {
    age: Option<Duration>,
    is_default: bool,
}

/// Nodes with equal settings share a declaration, which keeps the record small.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct RetentionDeclaration {
    periods: DeclaredPeriods,
    /// The nodes that declare these periods. For a node without a lease, the value is the time at
    /// which the missing lease was first noticed.
    nodes: BTreeMap<NodeId, Option<u64>>,
}

impl Policy {
    /// Returns the key under which the record is stored. It has no slash, so it cannot collide with
    /// the address of an actor.
    pub fn key() -> StateKey {
        StateKey { tenant: Tenant::default_tenant(), key: "retention rules".into() }
    }

    /// Reads the record.
    ///
    /// # Errors
    /// Fails if the record is damaged. Falling back to the defaults could delete jobs.
    pub fn decode(state: &State) -> StoreResult<Self> {
        let Some(record) = &state.record else { return Ok(Self::default()) };
        serde_json::from_str(record).map_err(|error| {
            StoreError::Unusable(format!(
                "the row `retention rules` of the table of states is unreadable ({error}); restore \
                 it, or delete it while all nodes are stopped and set the rules again"
            ))
        })
    }

    /// Returns the state that replaces `old`.
    pub fn encode(&self, old: &State, random: i64) -> State {
        old.with(Some(serde_json::json!(self).to_string().into()), random)
    }

    /// Returns `true` if the rules depend on which nodes are running.
    pub fn has_declarations(&self) -> bool {
        !self.declarations.is_empty()
    }

    /// Notes which nodes are `live`, and forgets those that have been gone for [`DECLARATION_KEPT`].
    pub fn observe(&mut self, live: &BTreeSet<NodeId>, now_ms: u64) {
        for declaration in &mut self.declarations {
            declaration.nodes.retain(|node, gone_ms| {
                *gone_ms = (!live.contains(node)).then(|| gone_ms.unwrap_or(now_ms).min(now_ms));
                gone_ms.is_none_or(|ms| Duration::from_millis(now_ms - ms) < DECLARATION_KEPT)
            });
        }
    }

    /// Replaces the declaration of a running node, and updates the rules. Call
    /// [`observe`](Self::observe) first.
    ///
    /// # Errors
    /// Fails if there would be too many rules. The policy must then be discarded.
    pub fn declare(
        &mut self,
        node: &NodeId,
        periods: &DeclaredPeriods,
    ) -> Result<(), RetentionError> {
        for declaration in &mut self.declarations {
            declaration.nodes.remove(node);
        }
        let nodes = [(node.clone(), None)].into_iter().collect_ordered();
        match self.declarations.iter_mut().find(|it| it.periods == *periods) {
            Some(same) => same.nodes.extend(nodes),
            None => {
                self.declarations.push(RetentionDeclaration { periods: periods.clone(), nodes });
            }
        }
        self.declarations.retain(|it| !it.nodes.is_empty() && !it.periods.is_empty());
        // Update only the rules that this node declares. A node that has restarted under its old
        // name looks live before it declares again, so its old declaration does not prove that a
        // period is still wanted.
        for selector in periods.keys() {
            if self.rules.get(selector).is_none_or(|rule| rule.is_default) {
                self.follow_declarations(selector);
            }
        }
        self.drop_undeclared_short_rules();
        self.check_size()
    }

    /// Sets a rule on behalf of an operator, overriding the nodes' settings. Returns whether
    /// anything changed.
    ///
    /// # Errors
    /// Fails if the rule is invalid, or if there would be too many rules. The policy must then be
    /// discarded.
    pub fn set(&mut self, selector: &str, age: Option<Duration>) -> Result<bool, RetentionError> {
        let rule = StoredRule { age, is_default: false };
        let (_, old) = self.rules.insert_sorted(checked(selector, age)?, rule);
        self.check_size().map(|()| old != Some(rule))
    }

    /// Removes a rule. If running nodes declare a period for it, the rule reverts to that period
    /// instead. Returns whether the rule existed.
    ///
    /// # Errors
    /// Fails if the selector is invalid, or if the rule comes from the settings of a running node.
    pub fn remove(&mut self, selector: &str) -> Result<bool, RetentionError> {
        let selector = checked(selector, None)?;
        let Some(rule) = self.rules.get(&selector) else { return Ok(false) };
        let declaring = self.declarations.iter().filter(|it| it.periods.contains_key(&selector));
        match declaring.flat_map(|it| &it.nodes).find(|(_, gone_ms)| gone_ms.is_none()) {
            Some((node, _)) if rule.is_default => {
                return Err(RetentionError::Invalid(format!(
                    "the retention rule `{selector}` is in the settings of node {node}; restart \
                     that node without it, or set another period"
                )));
            }
            Some(_) => self.follow_declarations(&selector),
            None => {
                self.rules.shift_remove(&selector);
            }
        }
        Ok(true)
    }

    /// Returns the periods that are in force.
    pub fn periods(&self) -> Periods {
        let [succeeded, cancelled, dead] = Retention::default()
            .by_state()
            .map(|(state, age)| self.rules.get(state.name()).map_or(age, |rule| rule.age));
        let rules = self.rules.iter().filter_map(|(selector, rule)| {
            Some(RetentionRule { age: rule.age, ..RetentionRule::parse(selector)? })
        });
        let others = Retention::new().succeeded(succeeded).cancelled(cancelled).dead(dead);
        Periods { others, rules: rules.collect() }
    }

    /// Lists the rules by selector, with the built-in ones that still apply.
    pub fn list(&self) -> Vec<RetentionStatus> {
        let ms =
            |age: Option<Duration>| age.map(|it| it.as_millis().try_into().unwrap_or(u64::MAX));
        let mut rules = self.rules.clone();
        for (state, age) in Retention::default().by_state() {
            rules.entry(state.name().into()).or_insert(StoredRule { age, is_default: true });
        }
        let status = |(selector, StoredRule { age, is_default }): (String, StoredRule)| {
            let ages: IndexSet<_> = self.declared(&selector).map(|(_, age)| age).collect();
            let nodes = self.declared(&selector).filter(|_| ages.len() > 1);
            let disagreement = nodes
                .map(|(node, age)| (node.clone(), ms(age)))
                .collect_ordered::<BTreeMap<_, _>>();
            RetentionStatus { selector, age_ms: ms(age), is_default, disagreement }
        };
        rules.into_sorted().into_iter().map(status).collect()
    }

    /// Removes the rules from settings that no live node has, if they are shorter than the period
    /// that replaces them. That is the built-in period of a state, and the state's period for a
    /// handler or queue.
    fn drop_undeclared_short_rules(&mut self) {
        let is_live = |it: &&RetentionDeclaration| it.nodes.values().any(Option::is_none);
        let live = self.declarations.iter().filter(is_live);
        let has_lapsed = |selector: &str, rule: &StoredRule, next: Option<Duration>| {
            rule.is_default
                && rule.age.is_some_and(|age| next.is_none_or(|next| age < next))
                && !live.clone().any(|it| it.periods.contains_key(selector))
        };
        for (state, built_in) in Retention::default().by_state() {
            let name = state.name();
            if self.rules.get(name).is_some_and(|rule| has_lapsed(name, rule, built_in)) {
                self.rules.shift_remove(name);
            }
            let general = self.rules.get(name).map_or(built_in, |rule| rule.age);
            self.rules.retain(|selector, rule| {
                RetentionRule::parse(selector).is_none_or(|it| it.state != state)
                    || !has_lapsed(selector, rule, general)
            });
        }
    }

    fn declared(&self, selector: &str) -> impl Iterator<Item = (&NodeId, Option<Duration>)> {
        let all =
            self.declarations.iter().filter_map(move |it| Some((it, *it.periods.get(selector)?)));
        all.flat_map(|(it, age)| it.nodes.keys().map(move |node| (node, age)))
    }

    fn follow_declarations(&mut self, selector: &str) {
        let longest =
            self.declared(selector).map(|(_, age)| age).max_by_key(|it| (it.is_none(), *it));
        if let Some(age) = longest {
            self.rules.insert_sorted(selector.into(), StoredRule { age, is_default: true });
        }
    }

    fn check_size(&self) -> Result<(), RetentionError> {
        let rules = self.rules.keys().filter(|it| final_state(it).is_none()).count();
        if rules <= RETENTION_RULES_MAX {
            return Ok(());
        }
        Err(RetentionError::Invalid(format!(
            "the store would have {rules} retention rules, and can have {RETENTION_RULES_MAX}; \
             remove some with `meshwork retention remove`"
        )))
    }
}

fn checked(selector: &str, age: Option<Duration>) -> Result<String, RetentionError> {
    check_rule(selector, age).map_err(|problem| {
        RetentionError::Invalid(format!("retention rule `{}`: {problem}", excerpt(selector)))
    })
}
