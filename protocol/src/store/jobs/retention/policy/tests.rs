//! Starts and stops nodes with different settings, and checks the periods that result.

use super::*;
use crate::store::jobs::retention::periods::rules_of;
use crate::store::jobs::retention::sweeps::RuleScope;

const HOUR: Option<Duration> = Some(Duration::from_secs(3_600));
const YEAR: Option<Duration> = Some(Duration::from_secs(365 * 86_400));
const KEPT_MS: u64 = DECLARATION_KEPT.as_secs() * 1_000;
const AUDIT: &str = "dead:queue:audit";

fn declare(policy: &mut Policy, node: &str, periods: &[(&str, Option<Duration>)]) {
    let periods = periods.iter().map(|(selector, age)| ((*selector).into(), *age)).collect();
    policy.declare(&node.parse().unwrap(), &periods).unwrap();
    let stored = Policy::decode(&policy.encode(&State::default(), 1)).unwrap();
    policy.declare(&node.parse().unwrap(), &periods).unwrap();
    assert_eq!(*policy, stored, "a repeated declaration needs no write");
}

fn observe(policy: &mut Policy, live: &[&str], now_ms: u64) {
    policy.observe(&live.iter().map(|it| it.parse().unwrap()).collect(), now_ms);
}

/// Returns the period of a rule, and the number of nodes that disagree about it.
fn status(policy: &Policy, selector: &str) -> (Option<Duration>, usize) {
    let rule = policy.list().into_iter().find(|it| it.selector == selector).unwrap();
    (rule.age_ms.map(Duration::from_millis), rule.disagreement.len())
}

#[test]
fn long_retention_period_stays_when_no_node_declares_it() {
    for (selector, age) in [("dead", None), ("dead", YEAR), (AUDIT, None), (AUDIT, YEAR)] {
        for node in ["a", "b"] {
            let mut policy = Policy::default();
            declare(&mut policy, "a", &[(selector, age)]);
            for now_ms in [0, KEPT_MS] {
                observe(&mut policy, &[node], now_ms);
                declare(&mut policy, node, &[]);
                assert_eq!(status(&policy, selector), (age, 0));
            }
            assert!(!policy.has_declarations());
        }
    }
}

#[test]
fn longer_retention_period_applies_until_its_declaring_node_is_long_gone() {
    for (selector, long) in [("dead", None), ("dead", YEAR), (AUDIT, None), (AUDIT, YEAR)] {
        for order in [[("a", long), ("b", HOUR)], [("b", HOUR), ("a", long)]] {
            let mut policy = Policy::default();
            for (node, age) in order {
                declare(&mut policy, node, &[(selector, age)]);
            }
            for (live, now_ms, expected) in [
                (&["b"][..], 0, (long, 2)),
                (&["a", "b"], KEPT_MS, (long, 2)),
                (&["b"], 9 * KEPT_MS, (long, 2)),
                // The clock is set back.
                (&["b"], KEPT_MS, (long, 2)),
                (&["b"], 2 * KEPT_MS - 1, (long, 2)),
                (&["b"], 2 * KEPT_MS, (HOUR, 0)),
            ] {
                observe(&mut policy, live, now_ms);
                declare(&mut policy, "b", &[(selector, HOUR)]);
                assert_eq!(status(&policy, selector), expected, "{order:?} at {now_ms}");
            }
        }
    }
}

#[test]
fn period_set_by_an_operator_overrides_node_settings_until_it_is_removed() {
    let mut policy = Policy::default();
    assert_eq!([policy.set(AUDIT, HOUR), policy.set(AUDIT, HOUR)], [Ok(true), Ok(false)]);
    declare(&mut policy, "a", &[(AUDIT, None)]);
    assert_eq!(status(&policy, AUDIT), (HOUR, 0));
    assert_eq!(policy.remove(AUDIT), Ok(true));
    assert_eq!(status(&policy, AUDIT), (None, 0));
    assert!(policy.remove(AUDIT).unwrap_err().to_string().contains("settings of node a"));
    observe(&mut policy, &[], 0);
    assert_eq!([policy.remove(AUDIT), policy.remove(AUDIT)], [Ok(true), Ok(false)]);
    declare(&mut policy, "b", &[]);
    assert_eq!(policy.periods(), Periods::default());
}

#[test]
fn stored_retention_policy_is_bounded_in_size_and_rejected_if_damaged() {
    let mut policy = Policy::default();
    for n in 0..20 {
        observe(&mut policy, &[], n * KEPT_MS);
        declare(&mut policy, &format!("pod-{n}"), &[("dead", None)]);
        assert!(policy.declarations.len() == 1 && policy.declared("dead").count() <= 2);
    }
    for n in 0..=RETENTION_RULES_MAX {
        assert_eq!(policy.set(&format!("dead:queue:{n}"), None).is_ok(), n < RETENTION_RULES_MAX);
    }
    assert!(Policy::decode(&State { version: 1, record: Some("{}".into()) }).is_err());
}

#[test]
fn queue_retention_has_rules_only_for_the_periods_that_it_names() {
    let default = Retention::new().dead;
    let mut assigned = Retention::new();
    assigned.dead = YEAR;
    for (retention, age) in [(Retention::new().dead(default), default), (assigned, YEAR)] {
        let rules = rules_of(RuleScope::Queue, "audit", retention);
        let rules: Vec<_> = rules.iter().map(|it| (it.selector(), it.age)).collect();
        assert_eq!(rules, [(AUDIT.to_owned(), age)]);
    }
}

#[test]
fn short_retention_period_lapses_with_the_last_node_that_declares_it() {
    for selector in ["succeeded", "dead", AUDIT] {
        for successor in ["a", "b"] {
            let mut policy = Policy::default();
            declare(&mut policy, "a", &[(selector, HOUR)]);
            declare(&mut policy, "c", &[]);
            assert_eq!(status(&policy, selector), (HOUR, 0));
            let mut confirmed = policy.clone();
            confirmed.set(selector, HOUR).unwrap();
            for policy in [&mut policy, &mut confirmed] {
                observe(policy, &[successor], 0);
                declare(policy, successor, &[]);
            }
            assert_eq!(policy.periods(), Periods::default(), "{selector}");
            assert_eq!(status(&confirmed, selector), (HOUR, 0), "an operator's rule stays");
        }
    }
}

#[test]
fn queue_rule_lapses_only_if_its_jobs_are_then_kept_longer() {
    let day = Some(Duration::from_secs(86_400));
    for (general, of_queue, stays) in
        [(HOUR, day, true), (None, YEAR, false), (None, None, true), (YEAR, YEAR, true)]
    {
        let mut policy = Policy::default();
        declare(&mut policy, "a", &[("dead", general), (AUDIT, of_queue)]);
        declare(&mut policy, "a", &[("dead", general)]);
        assert_eq!(policy.rules.contains_key(AUDIT), stays, "{general:?} {of_queue:?}");
    }
}
