//! Records and applies the [defaults of handlers](crate::store::jobs::defaults) in the in-memory table.

use std::borrow::Cow;

use indexmap::IndexMap;

use crate::id::{HandlerName, Owner};
use crate::job::handlers::HandlerSet;
use crate::store::jobs::defaults::{HandlerDefaults, Inherits};
use crate::store::jobs::insert::NewJob;
use crate::store::model::JobTable;

impl JobTable {
    fn holds_lease(&self, owner: &Owner) -> bool {
        self.nodes.get(&owner.node).is_some_and(|lease| lease.owner == *owner && !lease.reaped)
    }

    fn defaults_of(&self, handler: &HandlerName) -> Option<&HandlerDefaults> {
        let all = self.defaults.get(handler)?;
        let live = all.iter().rfind(|(owner, _)| self.holds_lease(owner));
        live.or(all.last()).map(|(_, defaults)| defaults)
    }

    pub(super) fn has_failure_handler(&self, handler: &HandlerName) -> bool {
        let all = self.defaults.get(handler).into_iter().flatten();
        let live = all.filter(|(owner, _)| self.holds_lease(owner)).map(|(_, defaults)| defaults);
        live.chain(self.defaults_of(handler)).any(|it| it.has_failure_handler)
    }

    /// Returns the job with its handler's defaults applied. Also returns the options that it has
    /// yet to inherit, if no defaults are recorded.
    pub(crate) fn with_defaults<'a>(&self, job: &'a NewJob) -> (Cow<'a, NewJob>, Inherits) {
        let inherits = job.spec.terms.inherits;
        if !inherits.any() {
            return (Cow::Borrowed(job), inherits);
        }
        let defaults = self.defaults_of(&job.spec.handler);
        let spec = inherits.apply(&job.spec, defaults).into();
        let job = NewJob { spec, claim: job.claim && defaults.is_some(), ..job.clone() };
        (Cow::Owned(job), if defaults.is_some() { Inherits::default() } else { inherits })
    }

    /// Records the handler defaults of a newly registered node, and applies them to the jobs that
    /// were inserted before any defaults were known.
    pub(crate) fn record_defaults(&mut self, owner: &Owner, handlers: &HandlerSet) {
        let mut first = IndexMap::new();
        for (name, defaults) in handlers.defaults() {
            let mut all = self.defaults.swap_remove(name).unwrap_or_default();
            if all.is_empty() {
                first.insert(name, defaults.clone());
            }
            all.retain(|(owner, _)| self.holds_lease(owner));
            all.push((owner.clone(), defaults));
            self.defaults.insert(name.clone(), all);
        }
        if first.is_empty() {
            return;
        }
        let waiting = self.rows.iter().filter(|(_, row)| row.inherits.any());
        let waiting = waiting.filter_map(|(seq, row)| Some((*seq, first.get(&row.spec.handler)?)));
        for (seq, defaults) in waiting.collect::<Vec<_>>() {
            self.change(seq, |row| {
                row.spec =
                    std::mem::take(&mut row.inherits).apply(&row.spec, Some(defaults)).into();
            });
        }
    }
}
