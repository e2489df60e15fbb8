//! The handles of a flow's children, and the derivation of their ids.

use std::fmt;
use std::marker::PhantomData;

use meshwork_actors::request::enqueue::{Job, Ticket};
use meshwork_protocol::id::JobId;
use meshwork_protocol::store::flows::mailbox::MailSource;

/// The children that one step has started. Await them with
/// [`FlowContext::outcomes`](crate::flows::FlowContext::outcomes).
pub struct Children<J: Job> {
    pub(super) source: MailSource,
    pub(super) parent: Parent,
    pub(super) count: usize,
    pub(super) job: PhantomData<fn() -> J>,
}

/// A child of the current job. Await it with
/// [`FlowContext::outcome`](crate::flows::FlowContext::outcome).
pub struct Child<J: Job>(pub(super) Children<J>);

impl<J: Job> Children<J> {
    /// Returns the number of children.
    pub fn len(&self) -> usize {
        self.count
    }

    /// Returns `true` if the step has started no child.
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Iterates over the tickets of the children, by which you can signal or cancel them.
    pub fn tickets(&self) -> impl Iterator<Item = Ticket<J>> {
        (0..self.count).map(|nth| Ticket::of(step_job_id(self.parent, &self.source, nth)))
    }
}

impl<J: Job> Child<J> {
    /// Returns the ticket of the child, by which you can signal or cancel it.
    pub fn ticket(&self) -> Ticket<J> {
        Ticket::of(step_job_id(self.0.parent, &self.0.source, 0))
    }
}

impl<J: Job> fmt::Debug for Children<J> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.tickets()).finish()
    }
}

impl<J: Job> fmt::Debug for Child<J> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.ticket().fmt(f)
    }
}

/// The values from which the ids of a step's jobs are derived.
#[derive(Clone, Copy)]
pub(super) struct Parent {
    pub(super) id: JobId,
    /// Distinguishes a parent from a deleted one with the same id, whose children may remain.
    pub(super) enqueued_ms: u64,
    /// The run in which the step was stored, or `None` for the first run.
    pub(super) run: Option<u32>,
}

pub(super) fn step_job_id(
    Parent { id, enqueued_ms, run }: Parent,
    MailSource(source): &MailSource,
    nth: usize,
) -> JobId {
    let run = run.map_or_default(|run| format!("\n{run}"));
    id.child(&format!("\n{source}\n{nth}\n{enqueued_ms}{run}"))
}
