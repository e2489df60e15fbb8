//! Decides whether a call that may repeat an earlier one can run before it is stored.
//!
//! A stored message runs under a claim, so if its node dies, the actor waits for the end of that
//! node's lease. A call that is not stored fails over at once. An id that the caller chose is
//! therefore only looked up, and the call is stored first only if it may have caused a crash.

use std::collections::BTreeSet;
use std::time::Duration;

use super::Host;
use super::actor::{Actor, ActorPhase, Novelty};
use crate::durable::bounds::{REPEATS_SUSPECTED_FOR, TURN_MESSAGES_MAX};
use crate::id::JobId;
use crate::job::JobSpec;
use crate::sort::CollectOrdered;
use crate::store::{JobRow, StoreResult};

/// An id that is younger than this was created for its call.
const NEW_CALL_AGE: Duration = Duration::from_secs(1);

/// Returns `true` if the id of a call has just been created.
pub(super) fn has_new_id(job: &JobSpec) -> bool {
    u128::from(job.enqueued_ms.abs_diff(job.id.unix_ms())) < NEW_CALL_AGE.as_millis()
}

impl Host {
    /// Classifies an arriving call. It may have caused a crash if its id is recent, but was created
    /// before this node last started, lost a link or saw the members change.
    pub(super) fn novelty(&self, job: &JobSpec, is_new: bool) -> Novelty {
        let age = Duration::from_millis(job.enqueued_ms.saturating_sub(job.id.unix_ms()));
        let calm_for =
            (self.now + REPEATS_SUSPECTED_FOR).saturating_since(self.suspects_repeats_until);
        if is_new {
            Novelty::New
        } else if calm_for < age && age < REPEATS_SUSPECTED_FOR {
            Novelty::Repeat
        } else {
            Novelty::Unchecked
        }
    }

    /// Looks up the ids of the unchecked calls that can be in the actor's next turn.
    pub(super) fn look_up(&mut self, actor: &mut Actor) {
        let calls = actor.mailbox.iter().take(TURN_MESSAGES_MAX);
        let unchecked = calls.filter(|it| it.novelty == Novelty::Unchecked);
        let ids: BTreeSet<_> = unchecked.map(|it| it.job.id).collect_ordered();
        let units = ids.len();
        actor.phase = ActorPhase::LookingUp;
        self.lookups.push(self.now, &actor.key, ids, units);
    }

    pub(super) fn looked_up(&mut self, response: StoreResult<Vec<JobRow>>) {
        let taken: BTreeSet<JobId> = response.iter().flatten().map(|row| row.id).collect_ordered();
        let answers = response.map(|_| std::iter::repeat(()));
        for (key, mut ids, answer) in self.lookups.answered(self.now, answers) {
            self.with(&key, |_, actor| {
                actor.phase = ActorPhase::Ready;
                // A second call with the same id stays unchecked until the first has run.
                for call in actor.mailbox.iter_mut().take(TURN_MESSAGES_MAX) {
                    if call.novelty == Novelty::Unchecked && ids.remove(&call.job.id) {
                        let is_new = answer.is_ok() && !taken.contains(&call.job.id);
                        call.novelty = if is_new { Novelty::New } else { Novelty::Repeat };
                    }
                }
            });
        }
    }
}
