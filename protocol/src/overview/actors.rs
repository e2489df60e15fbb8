//! Reports the actors whose state no node can read, and the singletons that do not stay up.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::attention::{Attention, AttentionKind, ITEMS_MAX, Urgency};
use super::count::{Budget, Findings};
use super::words::{counted, span};
use crate::durable::roster::limits::{BUDGET_PER_STUCK_ROW, STUCK_DEPTH_MIN};
use crate::durable::{Holder, UNREADABLE, type_of};
use crate::store::census::{LANES_MAX, Lane};
use crate::store::limits::UNREADABLE_STATE_DELAY;
use crate::store::roster::{FindStuck, Position};

/// Returns the requests that find the first messages of the actors with an unreadable state.
pub fn find_unreadable(budget: Budget, lanes: &[Lane]) -> Vec<FindStuck> {
    let rows = budget.total / BUDGET_PER_STUCK_ROW;
    let lanes: Vec<_> = lanes.iter().filter(|it| it.has_queued || it.has_later).cloned().collect();
    let depth = (rows / 2 / lanes.len().max(1)).max(STUCK_DEPTH_MIN);
    let request = |nth: usize| FindStuck {
        text: UNREADABLE,
        backoff: UNREADABLE_STATE_DELAY,
        lanes: lanes.chunks(LANES_MAX).nth(nth).unwrap_or_default().to_vec(),
        depth,
        held_max: if nth == 0 { rows } else { 0 },
    };
    (0..lanes.len().div_ceil(LANES_MAX).max(1)).map(request).collect()
}

/// Adds one item for each type of the actors that [`find_unreadable`] has found.
pub fn add_unreadable(findings: &mut Findings, errors: &BTreeMap<Position, Arc<str>>) {
    let mut types = BTreeMap::new();
    for ((tenant, address), error) in errors {
        types.entry(type_of(address)).or_insert((0, tenant, error)).0 += 1;
    }
    findings.unreadable_actors = errors.len() as u64;
    for (name, (actors, tenant, error)) in types.into_iter().take(ITEMS_MAX) {
        // The error comes last, because redaction cuts it off.
        let message = format!(
            "No node can read the state of at least {} of type {name}. Deploy a release that can, or \
             replace the state; see docs/RUNBOOK.md#unreadable-actor. In tenant {tenant}, {error}",
            counted(actors, false, "actor"),
        );
        let item = Attention::new(AttentionKind::UnreadableActor, Urgency::Critical, message);
        findings.attention.push(Attention { actor: Some(name.into()), ..item });
    }
}

/// Adds one item for each of the singletons that is halted or keeps failing.
pub fn add_singletons(findings: &mut Findings, singletons: &[(String, Holder)]) {
    let now_ms = findings.counted_ms;
    let items = singletons.iter().filter_map(|(name, holder)| {
        let message = trouble(name, holder, now_ms)?;
        let item = Attention::new(AttentionKind::FailingSingleton, Urgency::Critical, message);
        Some(Attention { actor: Some(name.clone()), ..item })
    });
    findings.attention.extend(items.take(ITEMS_MAX));
    findings.cost_max += Duration::from_micros(100) * singletons.len() as u32;
}

fn trouble(name: &str, holder: &Holder, now_ms: u64) -> Option<String> {
    let remedy = format!(
        "Fix the cause and run `meshwork singletons {name} --resume`; see docs/RUNBOOK.md#failing-singleton."
    );
    if let Some(until_ms) = holder.halted_until_ms {
        let times = counted(holder.crashes.len() as u64, false, "time");
        let next = match until_ms.checked_sub(now_ms) {
            Some(ms) => format!("in {}", span(ms)),
            None => "as soon as a node has it".into(),
        };
        return Some(format!(
            "Singleton {name} is halted, because its node has crashed {times} in a row. It is tried again {next}. {remedy}"
        ));
    }
    let (failures, error) = (holder.failures, holder.error.as_deref().unwrap_or_default());
    holder.is_failing().then(|| {
        format!("Singleton {name} has failed {failures} times in a row. {remedy} Its last error: {error}")
    })
}
