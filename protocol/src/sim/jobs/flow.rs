//! The simulated handler of [`Act::Flow`], which uses every part of its mailbox.
//!
//! Steps are idempotent, so each attempt simply sends all of them again.

use std::time::Duration;

use super::play::{Act, Play};
use crate::job::{AttemptEnd, ClaimedJob, JobSpec};
use crate::store::limits::WAIT_SNOOZE;
use crate::store::mailbox::{Source, TIMED_OUT, Tie};
use crate::store::{NewJob, SaveStep, Saved, StepValue, StoreResult};

/// The timeout of each wait for the signal `go`.
const TIMEOUT_MS: u64 = 700;

/// Returns the step at the position `nth`, unless the flow is over.
pub(super) fn step(job: &ClaimedJob, nth: usize) -> Option<SaveStep> {
    let tied = |name: &str, tie, acts: &[Act]| {
        let new = |(nth, act): (u64, &Act)| {
            let arguments =
                Play { attempts: vec![(Duration::from_millis(60 << nth), *act)] }.arguments();
            let id = job.spec.id.child(&format!("{name} {nth}"));
            let spec = JobSpec { id, arguments, terms: Default::default(), ..(*job.spec).clone() };
            NewJob { affinity: spec.origin.clone(), spec: spec.into(), claim: false, start: false }
        };
        let step = SaveStep::new(job.claim(), name, StepValue::Result("0".into()));
        SaveStep { jobs: (0..).zip(acts).map(new).collect(), tie, ..step }
    };
    let wait = |name, source: &str, timeout_ms| {
        let sources = vec![Source(source.into())];
        SaveStep::new(job.claim(), name, StepValue::Wait { sources, timeout_ms, room: usize::MAX })
    };
    Some(match nth {
        0 => tied("outer", Tie::Undo, &[Act::Succeed]),
        1 => wait("optional", "signal go", Some(TIMEOUT_MS)),
        2 => tied("inner", Tie::Undo, &[Act::Retry]),
        3 => tied("parts", Tie::Attached, &[Act::Succeed, Act::Retry, Act::Fail]),
        4 => wait("required", "signal go", Some(TIMEOUT_MS)),
        5 => wait("done", "children parts", None),
        _ => return None,
    })
}

/// Returns the end of the attempt, unless it goes on after this answer to the step `nth`.
pub(super) fn end(nth: usize, answer: StoreResult<Saved>) -> Option<AttemptEnd> {
    match answer {
        Ok(Saved::Answered(json)) if nth == 4 && *json == *TIMED_OUT => {
            Some(AttemptEnd::Permanent("no signal".into()))
        }
        Ok(Saved::Stored | Saved::Answered(_)) => None,
        Ok(Saved::Waiting(left_ms)) => {
            let delay = left_ms.map_or(WAIT_SNOOZE, Duration::from_millis);
            Some(AttemptEnd::Snoozed { reason: "waits".into(), delay })
        }
        refused => Some(AttemptEnd::Retry { error: format!("{refused:?}"), after: None }),
    }
}
