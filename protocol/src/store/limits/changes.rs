//! Computes the limit to store when a user names only some of its values.

use super::rules::{InvalidLimit, Limit, LimitTarget};
use crate::sort::OrderBy;

/// Returns the limit that `target` has after `change`. The values that `change` does not name come
/// from the most specific of the existing `rules` that covers the target.
///
/// # Errors
/// Fails if the target or the resulting limit is invalid, or if `change` names nothing.
pub fn resolve(
    target: &LimitTarget,
    change: Limit,
    rules: &[(LimitTarget, Limit)],
) -> Result<Limit, InvalidLimit> {
    target.check()?;
    if change == Limit::new() {
        return Err(InvalidLimit::Empty);
    }
    let covering =
        rules.iter().filter(|(it, _)| it.scope == target.scope && it.matches(&target.pattern));
    let base = covering.max_by_key(|(it, _)| specificity(it)).map_or_else(Limit::new, |it| it.1);
    let kept = |is_lifted| if is_lifted { Limit::new() } else { base };
    let limit = Limit {
        concurrency: change.concurrency.or(kept(change.lifts_concurrency).concurrency),
        rate: change.rate.or(kept(change.lifts_rate).rate),
        burst: change.burst.or(kept(change.lifts_rate).burst),
        ..Limit::new()
    };
    limit.check().map(|()| limit)
}

/// Returns one limit for each target of a builder's `calls`. General patterns are resolved first, so
/// the order matters only among calls with the same target.
///
/// # Errors
/// Returns the first target for which [`resolve`] fails.
pub fn resolve_defaults(
    calls: &[(LimitTarget, Limit)],
) -> Result<Vec<(LimitTarget, Limit)>, (LimitTarget, InvalidLimit)> {
    let mut order: Vec<usize> = (0..calls.len()).collect();
    order.order_by_key(|&nth| (specificity(&calls[nth].0), nth));
    let mut rules = Vec::new();
    for (target, change) in order.into_iter().map(|nth| &calls[nth]) {
        let limit = resolve(target, *change, &rules).map_err(|error| (target.clone(), error))?;
        rules.retain(|(it, _)| it != target);
        rules.push((target.clone(), limit));
    }
    Ok(rules)
}

fn specificity(target: &LimitTarget) -> usize {
    target.prefix().map_or(usize::MAX, str::len)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn limit_changes_only_the_values_that_it_names() {
        let (new, second) = (Limit::new(), Duration::from_secs(1));
        let rate = new.rate(9, second).burst(3);
        let old = rate.concurrency(2);
        for (change, expected) in [
            (new.concurrency(5), Ok(old.concurrency(5))),
            (new.rate(7, second), Ok(old.rate(7, second))),
            (new.burst(1), Ok(old.burst(1))),
            (new.without_concurrency(), Ok(rate)),
            (new.without_rate(), Ok(new.concurrency(2))),
            (Limit::unlimited(), Ok(new)),
            (Limit::unlimited().rate(7, second), Ok(new.rate(7, second))),
            (new.without_rate().burst(1), Err(InvalidLimit::BurstWithoutRate)),
            (new, Err(InvalidLimit::Empty)),
        ] {
            let others = [("*".into(), new.concurrency(99)), (LimitTarget::queue("p/a"), new)];
            for (target, pattern) in [("p/a", "p/a"), ("p/a", "p/*"), ("p/a*", "p/*")] {
                let rules = [&[(pattern.into(), old), ("p/ab*".into(), new)], &others[..]].concat();
                assert_eq!(resolve(&target.into(), change, &rules), expected, "{change:?}");
            }
        }
    }

    #[test]
    fn defaults_inherit_from_general_patterns_that_are_declared_later() {
        let (new, second) = (Limit::new(), Duration::from_secs(1));
        let calls = [
            ("p/a".into(), new.concurrency(8)),
            ("p/*".into(), new.rate(9, second)),
            ("p/*".into(), new.concurrency(2)),
        ];
        let general = new.rate(9, second).concurrency(2);
        let expected = vec![("p/*".into(), general), ("p/a".into(), general.concurrency(8))];
        assert_eq!(resolve_defaults(&calls), Ok(expected));
    }
}
