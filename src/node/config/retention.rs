//! Validates the retention rules of handlers and queues, and reads and writes their selectors.

use meshwork_protocol::id::HandlerName;
use meshwork_protocol::store::limits::{RETENTION_MIN, RETENTION_RULES_MAX};
use meshwork_protocol::store::retention_rules::{RetentionRule, RuleScope};

use crate::node::config::{ConfigError, shown};

/// Returns the `STATE:SCOPE:NAME` of a rule.
pub(super) fn selector(RetentionRule { state, scope, name, .. }: &RetentionRule) -> String {
    format!("{state}:{}:{name}", if *scope == RuleScope::Queue { "queue" } else { "handler" })
}

/// Returns the rule of a selector, without an age.
#[cfg(feature = "settings")]
pub(super) fn parse(selector: &str) -> Option<RetentionRule> {
    let mut parts = selector.splitn(3, ':').map(str::trim);
    let state = parts.next()?;
    let (state, _) = crate::Retention::new().ages().find(|(it, _)| it.name() == state)?;
    let scope = match parts.next()? {
        "queue" => RuleScope::Queue,
        "handler" => RuleScope::Handler,
        _ => return None,
    };
    Some(RetentionRule { state, scope, name: parts.next()?.into(), age: None })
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
        let problem = match (HandlerName::new(&rule.name), rule.age) {
            (Err(error), _) => error.to_string(),
            (_, Some(age)) if age < RETENTION_MIN => {
                format!("the age is {age:?}, must be 1m or more")
            }
            _ if rule.name.ends_with('*') => {
                "patterns are not supported; give the full name".into()
            }
            _ if rules.iter().any(contradicts) => {
                "another rule has a different age; remove one".into()
            }
            _ => return Ok(()),
        };
        Err(ConfigError::Other(format!("retention.rules: `{}`: {problem}", shown(&selector(rule)))))
    })
}
