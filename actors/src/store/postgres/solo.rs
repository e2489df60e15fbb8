//! The fast path for a step or signal that is alone in its round trip (`solo.sql`).

use meshwork_protocol::store::flows::mailbox::{ChildKind, MailSource};
use meshwork_protocol::store::flows::signals::{PostSignal, Receiver};
use meshwork_protocol::store::{SaveStep, StepValue};

use super::database::PgDatabase;
use super::exchange::job_json;
use super::flows::children::Claimant;
use super::query::{Query, query};
use super::rows::{number, saturated, uuid};

const STEP: &str = "SELECT meshwork.solo_step($1, $2, $3, $4, $5, $6, $7)";
const WAIT: &str = "SELECT meshwork.solo_wait($1, $2, $3, $4, $5, $6, $7, $8)";
const CHILD: &str =
    "SELECT meshwork.solo_child($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12, $13, $14)";
const SIGNAL: &str = "SELECT meshwork.solo_signal($1, $2, $3, $4, $5, $6)";

/// A request that may qualify for the fast path.
pub(super) enum Solo {
    /// A step that only has to be stored: it does not reset its flow's attempts, set its version or
    /// delete other steps.
    Step(SaveStep),
    Signal(PostSignal),
}

impl Solo {
    /// Returns the fast-path query, if the request qualifies. The query returns the same response
    /// as `meshwork.post`. If the query returns NULL, the caller must fall back to `meshwork.post`.
    pub(super) fn call<'a>(
        &'a self,
        database: &PgDatabase,
        lock_ms: i32,
        claimant: Option<&'a Claimant>,
    ) -> Option<Query<'a>> {
        let epoch = database.epoch();
        let it = match self {
            Self::Step(step) => step,
            Self::Signal(PostSignal { to, signal, id, payload, .. }) => {
                let Receiver::Job { job } = to else { return None };
                return Some(query!(
                    SIGNAL,
                    epoch,
                    lock_ms,
                    uuid(job),
                    signal.as_str(),
                    &**id,
                    &**payload
                ));
            }
        };
        let (flow, token, name) = (uuid(&it.claim.job), number(it.claim.token.0), &*it.name);
        Some(match (&it.value, &it.jobs[..]) {
            (StepValue::Result(json), []) => {
                query!(STEP, epoch, lock_ms, flow, token, name, &**json, it.ran_ms.map(saturated),)
            }
            (StepValue::Wait { sources, timeout_ms, room }, []) => {
                let (timeout_ms, room) =
                    (timeout_ms.map(saturated), room.map(|it| saturated(it as u64)));
                query!(
                    WAIT,
                    epoch,
                    lock_ms,
                    flow,
                    token,
                    name,
                    MailSource::join(sources),
                    timeout_ms,
                    room,
                )
            }
            (StepValue::Result(json), [child]) => {
                let claimant = claimant.filter(|_| !database.state().is_limited)?;
                query!(
                    CHILD,
                    epoch,
                    lock_ms,
                    flow,
                    token,
                    name,
                    &**json,
                    claimant.node.as_str(),
                    claimant.generation,
                    claimant.stamp + 1,
                    uuid(&child.spec.id),
                    job_json(child),
                    &*child.spec.arguments,
                    claimant.starts?,
                    it.child_kind == ChildKind::Attached,
                )
            }
            _ => return None,
        })
    }
}
