//! The bars of a flow's children and compensations.

use indexmap::IndexMap;
use serde_json::value::RawValue;

use super::bars::{Bar, BarKind, BarStatus, ChildPage, TracedValue};
use crate::id::{HandlerName, JobId};
use crate::job::Recorded;
use crate::job::encoding::MailKind;
use crate::sort::{IntoSorted, OrderBy};
use crate::store::flows::mailbox::{Arrival, ChildKind, MailSource, outcome_json, read_outcome};
use crate::store::inspect::trace::ChildEntry;
use crate::store::{FoundJob, StepRecord};

/// The number of children on one page of a trace. They fit on one screen.
const TRACED_CHILDREN_MAX: usize = 20;

/// The entries of a mailbox by their source, with the outcomes that waits have received.
///
/// The bars contain only mailbox data until [`FamilyBars::complete`] adds the details of their jobs.
#[derive(Debug)]
pub struct FamilyBars<'a> {
    parent: &'a HandlerName,
    entries: IndexMap<&'a MailSource, Vec<&'a ChildEntry>>,
    outcomes: IndexMap<MailSource, Vec<&'a RawValue>>,
}

fn status(child: &ChildEntry) -> BarStatus {
    BarStatus::of_job(child.state, child.is_halted)
}

/// Reads the result of a step as the answer of a wait.
pub(super) fn arrival(step: &StepRecord) -> Option<Arrival<'_>> {
    serde_json::from_str(step.result.as_deref().filter(|it| it.starts_with(r#"{"source":"#))?).ok()
}

impl<'a> FamilyBars<'a> {
    /// Groups a flow's mailbox entries by source. `parent` is the flow's handler.
    pub fn new(
        parent: &'a HandlerName,
        mailbox: &'a [ChildEntry],
        steps: &'a [StepRecord],
    ) -> Self {
        let mut entries = IndexMap::<&MailSource, Vec<&ChildEntry>>::new();
        for entry in mailbox {
            entries.entry(&entry.source).or_default().push(entry);
        }
        let outcomes = steps.iter().filter_map(arrival).map(|it| (it.source, it.values)).collect();
        Self { parent, entries: entries.into_sorted(), outcomes }
    }

    pub(super) fn of(&self, source: &MailSource) -> &[&'a ChildEntry] {
        self.entries.get(source).map_or_default(Vec::as_slice)
    }

    pub(super) fn children(&self, step: &str) -> &[&'a ChildEntry] {
        self.of(&MailSource::of_step(step, ChildKind::Attached))
    }

    /// Returns the bar of a step that has started children.
    pub(super) fn summary(&self, step: &StepRecord) -> Option<Bar> {
        let (children, result) = (self.children(&step.name), step.result.as_deref()?);
        let is_of_none =
            result == r#"{"children":0}"# || result.starts_with(r#"{"children":0,"run":"#);
        match children {
            [] if !is_of_none => return None,
            [child] => return Some(self.child(&step.name, 0, child)),
            _ => {}
        }
        let mut bar = Bar::moment(BarKind::Children, &step.name, BarStatus::Succeeded, step.at_ms);
        for child in children {
            *bar.counts.entry(status(child)).or_default() += 1;
            bar.status = bar.status.min(status(child));
            bar.end_ms = bar.end_ms.zip(child.ready_ms).map(|(last, end)| last.max(end));
        }
        Some(bar)
    }

    fn child(&self, name: &str, nth: usize, child: &ChildEntry) -> Bar {
        let mut bar = Bar::moment(BarKind::Child, name, status(child), child.at_ms);
        (bar.end_ms, bar.job) = (child.ready_ms, child.id.parse().ok());
        let outcome = self.outcomes.get(&child.source).and_then(|all| all.get(nth));
        match outcome.and_then(|json| read_outcome(json.get()).ok()) {
            Some(result @ Recorded::Succeeded(_)) => {
                bar.value = Some(TracedValue::Child {
                    parent: self.parent.clone(),
                    handler: None,
                    source: child.source.clone(),
                    answer: Arrival::json(&child.source, &[outcome_json(&result)]),
                });
            }
            Some(Recorded::Dead { error, .. } | Recorded::Interrupted { error, .. }) => {
                // Show the error only if the child is still dead, because it might have been
                // retried since.
                bar.error = (bar.status == BarStatus::Dead).then_some(error);
            }
            _ => {}
        }
        bar
    }

    /// Returns a page of the children of `step`. If `step` is `None`, the page covers the children
    /// of all steps. Children with problems come first.
    pub fn page(&self, step: Option<&str>, only: Option<BarStatus>, offset: usize) -> ChildPage {
        let mut children: Vec<(usize, &ChildEntry)> = Vec::new();
        for (source, entries) in &self.entries {
            let name = source.name_if(MailKind::Child);
            if name.is_some() && (step.is_none() || step == name) {
                children.extend(entries.iter().copied().enumerate());
            }
        }
        children.retain(|(_, child)| only.is_none_or(|only| only == status(child)));
        children.order_by_key(|(_, child)| status(child));
        let page = children.iter().skip(offset).take(TRACED_CHILDREN_MAX);
        let (total, end) = (children.len(), offset.saturating_add(TRACED_CHILDREN_MAX));
        ChildPage {
            bars: page
                .map(|&(nth, child)| self.child(&format!("#{}", nth + 1), nth, child))
                .collect(),
            total,
            next: (end < total).then_some(end),
        }
    }

    /// Fills in `bars` with the details of those jobs that are still in the store.
    pub fn complete(bars: &mut [Bar], jobs: &[FoundJob]) {
        let jobs: IndexMap<JobId, &FoundJob> = jobs.iter().map(|job| (job.id, job)).collect();
        for bar in bars {
            let Some(job) = bar.job.take().and_then(|id| jobs.get(&id)) else { continue };
            (bar.job, bar.subject) = (Some(job.id), Some(job.handler.to_string()));
            (bar.status, bar.end_ms) =
                (BarStatus::of_job(Some(job.state), job.halted), job.finished_ms);
            bar.error.clone_from(&job.error);
            if let Some(TracedValue::Child { handler, .. }) = &mut bar.value {
                *handler = Some(job.handler.clone());
            }
        }
    }
}
