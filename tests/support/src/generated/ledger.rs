//! Records the tries of a flow and the results that it has seen, and checks them against the rules.

use std::collections::BTreeSet;

use super::program::NUMBERS;
use super::world::Effect;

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
    pub(super) undoable: BTreeSet<String>,
    /// The results that the handler had seen when it returned.
    pub(super) end: Option<View>,
}

impl Account {
    /// Describes the first rule that the flow has broken.
    pub(super) fn fault(&self, effects: &[Effect], crashes: usize) -> Option<String> {
        let Some(end) = &self.end else { return Some("the flow did not finish".into()) };
        let mut signals = end.signals.clone();
        signals.sort_unstable();
        if !signals.into_iter().eq(0..NUMBERS) {
            return Some(format!("the handler received the signals {:?}", end.signals));
        }
        for (nth, it) in self.tries.iter().enumerate() {
            let repeats = |earlier: &Try| {
                (&earlier.step, earlier.crashes) == (&it.step, it.crashes)
                    && (earlier.is_success == Some(true) || earlier.number >= it.number)
            };
            let is_safe = it.crashes == crashes;
            let needs_undo = it.is_success == Some(true) && self.undoable.contains(&it.step);
            let undo = format!("undo {}", it.step);
            let faults = [
                (!end.results.starts_with(&it.basis.results), "rests on results that changed"),
                (self.tries[..nth].iter().any(repeats), "is a repeat"),
                (is_safe && it.is_success.is_none(), "was cut short"),
                (needs_undo && !effects.iter().any(|effect| effect.name == undo), "was not undone"),
            ];
            if let Some((_, fault)) = faults.iter().find(|(applies, _)| *applies) {
                return Some(format!("{it:?} {fault}; the handler saw {:?}", end.results));
            }
        }
        let calls: Vec<_> =
            effects.iter().map(|it| &it.name).filter(|it| it.starts_with("call")).collect();
        let is_repeated = calls.iter().collect::<BTreeSet<_>>().len() < calls.len();
        (is_repeated && crashes == 0).then(|| format!("the calls were {calls:?}"))
    }
}
