//! Divides a flow's signals between the run that ends and the next one.
//!
//! The next run's arguments are final once the handler reaches [`CONTINUE_STEP`]. They cannot
//! reflect a signal that another branch gets afterwards, so such a signal is withheld from the
//! handler, and the store makes it unread again. The flow has [withdrawn](Journal::withdraw)
//! its waits by then.

use std::sync::Arc;

use super::{FlowStop, Journal};
use crate::job::Claim;
use crate::job::encoding::MailKind;
use crate::store::flows::runs::Continue;

/// The name of the step that ends a run. It is never stored.
pub const CONTINUE_STEP: &str = "(continue)";

impl Journal {
    /// Returns `true` if a wait must block instead of returning `answer` to the handler.
    pub fn withholds(&self, answer: &str) -> bool {
        let is_continuing = self.branches.all.contains_key(CONTINUE_STEP)
            || matches!(self.stop, Some(FlowStop::Continue(_)));
        is_continuing && MailKind::Signal.answered(answer)
    }

    /// Returns the request that begins the next run. Send it after all of this run's writes.
    pub fn continuation(&self, claim: Claim, arguments: Arc<str>) -> Continue {
        Continue { claim, run: self.run, arguments, unseen: self.unseen.iter().cloned().collect() }
    }
}
