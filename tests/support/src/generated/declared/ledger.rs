//! Records what generated declared flows do, and checks it against the rules.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use super::program::{Label, SIGNALS};

/// The results that a handler has seen, in order.
#[derive(Clone, Debug, Default)]
pub(super) struct View {
    pub(super) results: Vec<String>,
    pub(super) signals: Vec<u32>,
}

#[derive(Debug)]
pub(super) struct Try {
    pub(super) step: String,
    pub(super) number: u32,
    /// The results that the handler had seen when it requested the step.
    pub(super) basis: View,
    pub(super) crashes: usize,
    /// Whether the try succeeded. It is `None` until the try returns or is certain to time out.
    pub(super) is_success: Option<bool>,
}

#[derive(Debug, Default)]
pub(super) struct Account {
    pub(super) tries: Vec<Try>,
    pub(super) calls: Vec<Label>,
    pub(super) undoable: BTreeSet<String>,
    pub(super) undone: BTreeSet<String>,
    /// The results that the handler had seen when it returned.
    pub(super) end: Option<View>,
    /// The number of crashes so far.
    pub(super) crashes: usize,
}

#[derive(Clone, Default)]
pub(super) struct Ledger(Arc<Mutex<BTreeMap<u64, Account>>>);

impl Ledger {
    pub(super) fn of<T>(&self, seed: u64, with: impl FnOnce(&mut Account) -> T) -> T {
        with(self.0.lock().unwrap().entry(seed).or_default())
    }
}

impl Account {
    /// Describes the first rule that the flow has broken.
    pub(super) fn fault(&self) -> Option<String> {
        let Some(end) = &self.end else { return Some("the flow did not finish".into()) };
        let mut signals = end.signals.clone();
        signals.sort_unstable();
        if !signals.into_iter().eq(0..SIGNALS) {
            return Some(format!("the handler received the signals {:?}", end.signals));
        }
        for (nth, it) in self.tries.iter().enumerate() {
            let repeats = |earlier: &Try| {
                (&earlier.step, earlier.crashes) == (&it.step, it.crashes)
                    && (earlier.is_success == Some(true) || earlier.number >= it.number)
            };
            let is_safe = it.crashes == self.crashes;
            let needs_undo = it.is_success == Some(true) && self.undoable.contains(&it.step);
            let faults = [
                (!end.results.starts_with(&it.basis.results), "rests on results that changed"),
                (self.tries[..nth].iter().any(repeats), "is a repeat"),
                (is_safe && it.is_success.is_none(), "was cut short"),
                (needs_undo && !self.undone.contains(&it.step), "was not undone"),
            ];
            if let Some((_, fault)) = faults.iter().find(|(applies, _)| *applies) {
                return Some(format!("{it:?} {fault}; the handler saw {:?}", end.results));
            }
        }
        let is_repeated = self.calls.iter().collect::<BTreeSet<_>>().len() < self.calls.len();
        (is_repeated && self.crashes == 0).then(|| format!("the calls were {:?}", self.calls))
    }
}
