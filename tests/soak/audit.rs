//! Checks the business outcome against the ledger.

use std::collections::{BTreeMap, BTreeSet};

use crate::ledger::{Action, Entry, Event, Order, OrderScenario};
use crate::shop::{Account, CART_TIMER, TICK_S};

/// An order, and what the external services did for it.
pub(crate) struct History<'a> {
    pub(crate) order: Order,
    pub(crate) placed_ms: u64,
    /// The time, action and idempotency key of each effect.
    pub(crate) effects: Vec<(u64, Action, &'a str)>,
}

impl History<'_> {
    pub(crate) fn has_ended(&self) -> bool {
        self.effects.iter().any(|effect| matches!(effect.1, Action::Mail { .. } | Action::Refund))
    }

    fn is_correct(&self) -> bool {
        let actions: Vec<_> = self.effects.iter().map(|effect| effect.1).collect();
        let is_refund_due = matches!(
            self.order.fate,
            OrderScenario::Unconfirmed | OrderScenario::Refused | OrderScenario::OutOfStock
        );
        match actions.trim_prefix(&[Action::Screen]) {
            [Action::Pay, Action::Ship, Action::Mail { .. }] => !is_refund_due,
            [Action::Pay, Action::Refund] => is_refund_due,
            _ => false,
        }
    }
}

/// Returns the history of each order, by its number.
///
/// A call is a harmless repeat only if it has the same idempotency key as the order's previous
/// call, and no later action has begun. Otherwise it counts as a second effect, so a finished step
/// that runs again is noticed.
pub(crate) fn histories(entries: &[Entry]) -> Vec<History<'_>> {
    let mut histories = Vec::new();
    for (ms, event) in entries {
        match event {
            Event::Placed(order) => {
                histories.push(History { order: *order, placed_ms: *ms, effects: Vec::new() });
            }
            Event::Called { order, action, key, .. } => {
                let effects = &mut histories[order.number as usize].effects;
                if effects.last().is_none_or(|last| (last.1, last.2) != (*action, key.as_str())) {
                    effects.push((*ms, *action, key));
                }
            }
            _ => {}
        }
    }
    histories
}

/// Prints what happened, and returns the violations. `stored` has each customer's final account.
pub(crate) fn check(entries: &[Entry], stored: &[Account], length_s: u64) -> Vec<String> {
    let (mut problems, mut counts) = (Vec::new(), BTreeMap::<&str, usize>::new());
    let mut count = |name, more| *counts.entry(name).or_default() += more;
    let mut accounts: Vec<_> = stored.iter().map(|_| Account::default()).collect();
    for history in histories(entries) {
        let History { order, placed_ms, effects } = &history;
        count("orders", 1);
        if !history.is_correct() {
            problems.push(format!("{order:?} had the effects {effects:?}"));
        } else if effects[0].0 < placed_ms + CART_TIMER.as_millis() as u64 {
            problems.push(format!("the timer of {order:?} fired early"));
        }
        let account = &mut accounts[order.customer as usize];
        for (_, action, _) in effects {
            match action {
                Action::Screen => count("orders screened", 1),
                Action::Pay => count("orders paid", 1),
                Action::Refund => count("orders refunded", 1),
                Action::Ship => {
                    count("orders shipped", 1);
                    account.cents += order.cents;
                }
                Action::Mail { points } => account.points += points,
            }
        }
    }

    let (mut at_carrier, mut ticks) = (None, BTreeSet::new());
    for (ms, event) in entries {
        match event {
            // An interrupted call never records its exit, so an overlap is detected only when the
            // earlier call exits.
            Event::CarrierEntered(job) => at_carrier = Some(job),
            Event::CarrierLeft(job) if at_carrier != Some(job) => {
                problems
                    .push(format!("{job} and {at_carrier:?} exceeded the carrier's limit at {ms}"));
            }
            Event::Tick { second, job } => count("ticks", ticks.insert((*second, job)).into()),
            Event::Visited { customer, visits } => {
                count("visits", 1);
                let before = std::mem::replace(&mut accounts[*customer as usize].visits, *visits);
                if *visits != before + 1 {
                    problems.push(format!("customer {customer} got visit {visits} after {before}"));
                }
            }
            Event::Chunk { jobs: 2.. } => count("chunks of several jobs", 1),
            Event::Met(name, times) => count(name, *times),
            Event::Problem(problem) => problems.push(problem.clone()),
            _ => {}
        }
    }
    for (tick, next) in ticks.iter().zip(ticks.iter().skip(1)) {
        if next.0 != tick.0 + TICK_S {
            problems.push(format!("the tick {tick:?} was followed by {next:?}"));
        }
    }
    if (ticks.len() as u64) < length_s / TICK_S {
        problems.push(format!("the schedule had only {} ticks", ticks.len()));
    }
    for (customer, (stored, expected)) in stored.iter().zip(&accounts).enumerate() {
        if stored != expected {
            problems.push(format!(
                "customer {customer} has {stored:?}, but the ledger gives {expected:?}"
            ));
        }
    }
    for name in [
        "cancelled orders",
        "chunks of several jobs",
        "orders screened",
        "pruned jobs",
        "retried receipts",
        "visits",
    ] {
        if *counts.entry(name).or_default() == 0 {
            problems.push(format!("the run had no {name}: raise its length or rate"));
        }
    }
    println!();
    for (name, count) in counts {
        println!("{count:7}  {name}");
    }
    problems
}
