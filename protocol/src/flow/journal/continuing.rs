//! Tells a flow when to begin a new run, and divides its signals between the two runs.
//!
//! The next run's arguments are final once the handler reaches [`CONTINUE_STEP`]. They cannot
//! reflect a signal that another branch gets afterwards, so such a signal is withheld from the
//! handler, and the store makes it unread again. The flow has [withdrawn](Journal::withdraw)
//! its waits by then.

use std::sync::Arc;

use super::{FlowStop, Journal};
use crate::job::Claim;
use crate::job::encoding::MailKind;
use crate::sort::IntoSorted;
use crate::store::flows::runs::Continue;
use crate::store::flows::steps::STEPS_MAX;

/// The name of the step that ends a run. It is never stored.
pub const CONTINUE_STEP: &str = "(continue)";

impl Journal {
    /// Returns `true` if the run has used half of its steps, of its room for results, or of its
    /// children.
    pub fn should_continue(&self) -> bool {
        self.asked.len() >= STEPS_MAX / 2 || self.usage.is_half()
    }

    /// Returns `true` if a wait must block instead of returning `answer` to the handler.
    pub fn withholds(&self, answer: &str) -> bool {
        let is_continuing = self.branches.all.contains_key(CONTINUE_STEP)
            || matches!(self.stop, Some(FlowStop::Continue(_)));
        is_continuing && MailKind::Signal.answered(answer)
    }

    /// Returns the request that begins the next run. Send it after all of this run's writes.
    pub fn continuation(&self, claim: Claim, arguments: Arc<str>) -> Continue {
        let unseen = self.unseen.clone().into_sorted().into_iter().collect();
        Continue { claim, run: self.run, arguments, unseen }
    }
}
