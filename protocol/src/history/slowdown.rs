//! Finds the handlers that have become much slower on a node, and when that began.

use indexmap::IndexMap;
use serde::Serialize;

use super::rollup::{Rollup, RunTotals};
use crate::activity::OTHER;
use crate::sort::{IntoSorted, OrderBy};

/// The smallest slowdown factor that is reported. Load alone can double a run time.
const FACTOR_MIN: f64 = 3.0;
/// The shortest run time that can count as slow. Below it, thread scheduling alone can explain the
/// slowdown.
const SLOW_MS_MIN: f64 = 50.0;
/// The number of attempts required both before and after a slowdown begins, so that a few unusual
/// jobs are not reported as a slowdown.
const ATTEMPTS_MIN: u64 = 10;
/// A slowdown is reported only if the node has run the handler within this many of the latest
/// rollups.
const RECENT: usize = 3;
const LISTED_MAX: usize = 100;

/// A lasting rise of the mean run time of a handler's successful attempts on one node.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub(super) struct Slowdown {
    handler: String,
    node: String,
    since_ms: u64,
    before_ms: f64,
    after_ms: f64,
}

/// Lists the slowdowns of the handlers that are `wanted`, worst first.
pub(super) fn slowdowns(rollups: &[Rollup], wanted: impl Fn(&str) -> bool) -> Vec<Slowdown> {
    let (mut of_nodes, mut of_handlers) = (IndexMap::new(), IndexMap::new());
    let idle = || vec![RunTotals::default(); rollups.len()];
    for (nth, rollup) in rollups.iter().enumerate() {
        for (handler, node, work) in rollup.nodes.iter().filter(|it| it.0 != OTHER && wanted(it.0))
        {
            of_nodes.entry((handler, node)).or_insert_with(idle)[nth].add(*work);
            of_handlers.entry(handler).or_insert_with(idle)[nth].add(*work);
        }
    }
    let found = of_nodes.into_sorted().into_iter().filter_map(|((handler, node), own)| {
        let (nth, before_ms, after_ms) = onset(&own, &of_handlers[handler])?;
        Some(Slowdown {
            handler: handler.into(),
            node: node.into(),
            since_ms: rollups[nth].at_ms,
            before_ms,
            after_ms,
        })
    });
    let mut found: Vec<_> = found.collect();
    found.order_by(|a, b| (b.after_ms / b.before_ms).total_cmp(&(a.after_ms / a.before_ms)));
    found.truncate(LISTED_MAX);
    found
}

/// Finds the start of a slowdown that is still ongoing on a node. Returns the index of the first
/// slow rollup, and the mean run times before and after.
///
/// A node with too little history, such as a newly deployed one, is compared with `all` nodes.
fn onset(own: &[RunTotals], all: &[RunTotals]) -> Option<(usize, f64, f64)> {
    own.iter().rev().take(RECENT).find(|it| it.0 > 0)?;
    let mut before = [RunTotals::default(); 2];
    (0..own.len()).find_map(|nth| {
        let usual = before.into_iter().find(|it| it.0 >= ATTEMPTS_MIN);
        before[0].add(own[nth]);
        before[1].add(all[nth]);
        let usual_ms = usual.filter(|_| own[nth].0 > 0)?.mean_ms()?.max(0.001);
        let (slow_ms, mut since) = (SLOW_MS_MIN.max(FACTOR_MIN * usual_ms), RunTotals::default());
        for work in &own[nth..] {
            work.mean_ms().is_none_or(|ms| ms >= slow_ms).then(|| since.add(*work))?;
        }
        Some((nth, usual_ms, since.mean_ms().filter(|_| since.0 >= ATTEMPTS_MIN)?))
    })
}
