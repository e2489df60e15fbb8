//! Reports the actors whose state no node can read, and the singletons that do not stay up.

use std::collections::BTreeMap;
use std::time::Duration;

use indexmap::IndexMap;

use super::attention::{Attention, AttentionKind, ITEMS_MAX, Urgency};
use super::count::CensusFindings;
use super::format::{counted, span};
use crate::durable::{Holder, type_of};
use crate::sort::{CollectOrdered, IntoSorted};
use crate::store::LeaseRow;
use crate::store::inspect::stuck::StuckCandidate;

/// How long a singleton must go without running on any node before it is reported. This is longer
/// than a restart takes, and longer than the first four backoff delays.
const ABSENT_AFTER_MS: u64 = 20_000;

/// Reports the durable actors whose first queued message failed because their state could not be
/// read. Adds one attention item per actor type.
pub fn add_unreadable(findings: &mut CensusFindings, suspects: &[StuckCandidate]) {
    let errors: IndexMap<_, _> = suspects
        .iter()
        .filter(|it| it.stop.is_none())
        .filter_map(|it| it.key.as_ref().zip(it.error.as_ref()))
        .collect();
    findings.unreadable_actors = errors.len() as u64;
    let mut types = IndexMap::new();
    for ((tenant, address), error) in errors.into_sorted() {
        types.entry(type_of(address)).or_insert((0, tenant, error)).0 += 1;
    }
    for (name, (actors, tenant, error)) in types.into_sorted().into_iter().take(ITEMS_MAX) {
        let actors = counted(actors, false, "actor");
        let message = format!("No node can read the state of at least {actors} of type {name}.");
        let remedy = "Deploy a release that can, or replace the state";
        let item = Attention::new(AttentionKind::UnreadableActor, Urgency::Critical, message)
            .with_runbook(remedy, "docs/runbook/jobs.md#unreadable-actor")
            .with_error(" ", &format!("In tenant {tenant}, {error}"));
        findings.attention.push(Attention { actor: Some(name.into()), ..item });
    }
}

/// Adds an attention item for each singleton that is halted or keeps failing, and records which
/// singletons run on no node.
pub fn add_singletons(
    findings: &mut CensusFindings,
    singletons: &[(String, Holder)],
    leases: &[LeaseRow],
) {
    let now_ms = findings.counted_ms;
    let items = singletons.iter().filter_map(|(name, holder)| {
        Some(Attention { actor: Some(name.clone()), ..trouble(name, holder, now_ms)? })
    });
    findings.attention.extend(items.take(ITEMS_MAX));
    findings.cost_max += Duration::from_micros(100) * singletons.len() as u32;
    let absent = singletons.iter().filter(|(_, holder)| holder.is_absent(leases)).take(ITEMS_MAX);
    findings.absent =
        absent.map(|(name, holder)| (name.clone(), (holder.token, now_ms))).collect_ordered();
}

/// Reports the singletons that ran on no node in both this census and the `previous` one, and did
/// not start in between.
pub fn add_absent(findings: &mut CensusFindings, previous: &BTreeMap<String, (u64, u64)>) {
    for (name, (token, since_ms)) in &mut findings.absent {
        let Some(earlier) = previous.get(name).filter(|it| it.0 == *token) else { continue };
        *since_ms = earlier.1.min(*since_ms);
        if findings.counted_ms >= *since_ms + ABSENT_AFTER_MS {
            let message = format!("No node runs the singleton {name}.");
            let remedy = format!(
                "Start a node that registers it. If you have removed it, run \
                 `meshwork singletons {name} --resume`"
            );
            let item = Attention::new(AttentionKind::AbsentSingleton, Urgency::Warning, message)
                .with_runbook(&remedy, "docs/runbook/jobs.md#absent-singleton");
            findings.attention.push(Attention {
                actor: Some(name.clone()),
                since_ms: Some(*since_ms),
                ..item
            });
        }
    }
}

fn trouble(name: &str, holder: &Holder, now_ms: u64) -> Option<Attention> {
    let item = |message| {
        let remedy = format!("Fix the cause and run `meshwork singletons {name} --resume`");
        Attention::new(AttentionKind::FailingSingleton, Urgency::Critical, message)
            .with_runbook(&remedy, "docs/runbook/jobs.md#failing-singleton")
    };
    if let Some(until_ms) = holder.halted_until_ms {
        let times = counted(holder.crashes.len() as u64, false, "time");
        let next = match until_ms.checked_sub(now_ms) {
            Some(ms) => format!("in {}", span(ms)),
            None => "as soon as a node has it".into(),
        };
        return Some(item(format!(
            "Singleton {name} is halted, because its node has crashed {times} in a row. It is tried again {next}."
        )));
    }
    let (failures, error) = (holder.failures, holder.error.as_deref().unwrap_or_default());
    holder.is_failing().then(|| {
        item(format!("Singleton {name} has failed {failures} times in a row."))
            .with_last_error(error)
    })
}
