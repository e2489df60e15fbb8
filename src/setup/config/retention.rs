//! Validates the retention rules of handlers and queues, and collects the periods that a node declares.

use std::time::Duration;

use meshwork_protocol::store::jobs::retention::periods::Retention;
use meshwork_protocol::store::jobs::retention::policy::{DeclaredPeriods, RETENTION_RULES_MAX};
use meshwork_protocol::store::jobs::retention::sweeps::{RetentionRule, check_rule};

use crate::setup::config::{Config, ConfigError, redacted};

impl Config {
    /// Returns the retention periods that the node stores for the mesh.
    pub(crate) fn declared_retention(&self) -> DeclaredPeriods {
        let mut periods = self.retention.clone();
        periods.extend(self.retention_rules.iter().map(|rule| (rule.selector(), rule.age)));
        periods
    }

    /// Adds rules for handlers and queues, which replace earlier rules with the same selectors.
    pub(crate) fn add_retention_rules(&mut self, rules: Vec<RetentionRule>) {
        self.retention_rules.retain(|old| rules.iter().all(|new| new.selector() != old.selector()));
        self.retention_rules.extend(rules);
    }
}

/// Returns the retention period that is configured for a job state, or else the built-in default.
pub(super) fn period(config: &Config, state: &str) -> Option<Duration> {
    let built_in = Retention::new().ages().find(|(it, _)| it.name() == state).map(|(_, age)| age);
    config.retention.get(state).copied().unwrap_or(built_in)
}

pub(super) fn check(rules: &[RetentionRule]) -> Result<(), ConfigError> {
    if rules.len() > RETENTION_RULES_MAX {
        let (value, range) = (rules.len().to_string(), format!("0 to {RETENTION_RULES_MAX}"));
        return Err(ConfigError::OutOfRange {
            what: "the number of retention.rules",
            value,
            range,
        });
    }
    rules.iter().try_for_each(|rule| {
        let contradicts = |it: &RetentionRule| {
            (it.state, it.scope, &it.name) == (rule.state, rule.scope, &rule.name)
                && it.age != rule.age
        };
        let problem = match check_rule(&rule.selector(), rule.age) {
            Err(problem) => problem,
            Ok(trimmed) if trimmed != rule.selector() => "the name must have no spaces".into(),
            _ if rules.iter().any(contradicts) => {
                "another rule has a different age; remove one".into()
            }
            _ => return Ok(()),
        };
        Err(ConfigError::Other(format!(
            "retention.rules: `{}`: {problem}",
            redacted(&rule.selector())
        )))
    })
}
