//! Finds the stored flows that a node's handler must not run. Each method expects a newly created
//! journal, and returns the reason together with its remedy.

use super::Journal;

impl Journal {
    /// Checks the journal for a handler that takes a `FlowContext` and has this `version`.
    pub fn obstacle_to_flow(&self, version: u32) -> Option<String> {
        if self.history.is_unreadable {
            return Some("a newer release of meshwork has run this flow; upgrade this node".into());
        }
        if let Some(step) = &self.history.reused_name {
            return Some(format!(
                "the flow has stored several results for the step `{step}`, as version 0.1 of \
                 meshwork allowed, so it cannot be replayed; check what the step has done, and \
                 then rewind the flow to it or cancel the flow"
            ));
        }
        (self.version > version).then(|| {
            format!(
                "the flow began with version {} of its handler, but this node has version \
                 {version}; deploy the newer version",
                self.version
            )
        })
    }

    /// Checks the journal for a handler that takes no `FlowContext`, and so would start over.
    pub fn obstacle_to_job(&self) -> Option<String> {
        let is_flow = !self.is_blank()
            || self.fresh_run > 1
            || self.history.is_unreadable
            || self.unfinished().next().is_some()
            || self.history.backoffs.values().any(|it| it.is_current);
        is_flow.then(|| {
            "the job has stored steps, but this node's handler takes no FlowContext and would \
             start over; deploy a handler that takes one and retry the job, or cancel the job"
                .into()
        })
    }
}
