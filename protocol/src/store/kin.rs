//! What a job can learn about its ancestors, and what follows for its compensations.

use std::collections::VecDeque;

use super::limits::{CHECKED_ANCESTORS_MAX, CHECKED_DESCENDANTS_MAX};
use super::mailbox::MailRecord;
use super::requests::Request;
use crate::id::JobId;

/// Reads the place of a job in its family.
#[derive(Clone, Debug)]
pub struct ReadKin {
    /// The job.
    pub job: JobId,
}

impl Request for ReadKin {
    /// The default, if the job is unknown.
    type Response = Kin;
}

/// A job's parent, and its serial keys.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Kin {
    /// The job whose mailbox gets this job's outcome.
    pub parent: Option<JobId>,
    /// Whether the job is an attached child of that parent.
    pub is_attached: bool,
    /// Whether the job has been cancelled, and has not succeeded all the same.
    pub is_cancelled: bool,
    /// Whether the job is running, although an ancestor is being compensated.
    pub is_undone: bool,
    /// The tenant and the serial key of the job, until it has finished.
    pub key: Option<(String, String)>,
    /// The serial keys of its registered compensations, oldest first.
    pub undo_keys: Vec<String>,
}

/// Returns the other key that a new compensation with this `tenant` and `key` could block for as long
/// as an ancestor lives. `line` lists the flow, and then its ancestors.
///
/// A compensation with the key of an ancestor runs after that ancestor has finished. The holds and the
/// earlier compensations below the ancestor wait with it, so the ancestor would deadlock if it awaited
/// a job with one of their keys.
pub fn blocked_key<'a>(line: &'a [Kin], tenant: &str, key: &str) -> Option<&'a str> {
    let has_key = |it: &Kin| it.key.as_ref().is_some_and(|it| it.0 == tenant && it.1 == key);
    let below = &line[..line.iter().position(has_key)?];
    let keys = below.iter().flat_map(|it| it.key.iter().map(|(_, key)| key).chain(&it.undo_keys));
    keys.map(String::as_str).find(|other| *other != key)
}

/// Searches below a flow for a compensation with the key of one of the flow's ancestors. A new
/// compensation of the flow would wait for that one, and [block](blocked_key) its own key meanwhile.
#[derive(Debug)]
pub struct Descent {
    /// The tenants and keys to look for.
    keys: Vec<(String, String)>,
    /// The jobs to visit, nearest first.
    jobs: VecDeque<(JobId, Relation)>,
    room: usize,
}

#[derive(Clone, Copy, Debug)]
enum Relation {
    Flow,
    Child,
    Compensation,
}

impl Descent {
    /// Begins the search for a new compensation of `flow` with `key`. `line` lists the flow and then its
    /// ancestors, and includes that compensation if it `is_stored`.
    pub fn new(flow: JobId, line: &[Kin], key: &str, is_stored: bool) -> Self {
        // If the line had a second key before, descendants could not register the ancestor's.
        let was_allowed = |it: &(String, String)| {
            blocked_key(line, &it.0, &it.1).is_none_or(|second| is_stored && second == key)
        };
        let keys = line.iter().skip(1).filter_map(|it| it.key.clone());
        let keys: Vec<_> = keys.filter(|it| it.1 != key && was_allowed(it)).collect();
        let jobs = VecDeque::from_iter((!keys.is_empty()).then_some((flow, Relation::Flow)));
        Self { keys, jobs, room: CHECKED_DESCENDANTS_MAX }
    }

    /// Returns the next job to visit, or `None` if the search is over.
    pub fn next_job(&self) -> Option<JobId> {
        self.jobs.front().map(|it| it.0)
    }

    /// Visits that job, and returns the ancestor's key if it is found there. `mail` must be read after
    /// `kin`, so that it shows a compensation that is enqueued in between.
    pub fn visit(&mut self, kin: &Kin, mail: &[MailRecord]) -> Option<String> {
        let found = match self.jobs.pop_front()?.1 {
            Relation::Flow => None,
            Relation::Child if !kin.is_attached => return None,
            Relation::Child => self.keys.iter().find(|it| kin.undo_keys.contains(&it.1)),
            Relation::Compensation => {
                return kin.key.clone().filter(|it| self.keys.contains(it)).map(|it| it.1);
            }
        };
        let below = mail.iter().filter_map(|entry| {
            let relation = match entry.source.0.split_once(' ')?.0 {
                "children" => Relation::Child,
                "undo" if !entry.pending => Relation::Compensation,
                _ => return None,
            };
            Some((entry.id.parse::<JobId>().ok()?, relation))
        });
        for job in below.take(self.room) {
            self.jobs.push_back(job);
            self.room -= 1;
        }
        found.map(|it| it.1.clone())
    }
}

/// The decision of [`must_be_undone`], or what has to be read first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UndoCheck {
    /// The [`Kin`] of this job has to be added to the line.
    NeedsKin(JobId),
    /// The decision depends on whether the job has compensations.
    NeedsCompensations,
    /// Whether the job must be undone.
    Decided(bool),
}

/// Decides whether a cancelled `job` must be undone although its handler has succeeded. It must if it
/// has compensations, and was cancelled together with an ancestor.
///
/// `line` lists the job and then its ancestors, as far as this function has requested them.
pub fn must_be_undone(job: JobId, line: &[Kin], has_compensations: Option<bool>) -> UndoCheck {
    let Some((own, ancestors)) = line.split_first() else { return UndoCheck::NeedsKin(job) };
    // The job's own mark outlasts a deleted ancestor.
    if own.is_undone || ancestors.iter().any(|it| it.is_cancelled) {
        return has_compensations.map_or(UndoCheck::NeedsCompensations, UndoCheck::Decided);
    }
    let last = ancestors.last().unwrap_or(own);
    let next = last.parent.filter(|_| last.is_attached && ancestors.len() < CHECKED_ANCESTORS_MAX);
    next.map_or(UndoCheck::Decided(false), UndoCheck::NeedsKin)
}

#[cfg(test)]
mod tests {
    use super::UndoCheck::{Decided, NeedsCompensations, NeedsKin};
    use super::*;

    #[test]
    fn only_a_job_with_compensations_is_undone_with_its_attached_ancestors() {
        let (job, parent) = (JobId::from_bytes([1; 16]), JobId::from_bytes([2; 16]));
        let child = || Kin { parent: Some(parent), is_attached: true, ..Kin::default() };
        let cancelled = || Kin { is_cancelled: true, ..Kin::default() };
        for (line, has_compensations, expected) in [
            (vec![], None, NeedsKin(job)),
            (vec![cancelled()], None, Decided(false)),
            (vec![child(), Kin { is_attached: false, ..child() }], None, Decided(false)),
            (vec![child(); CHECKED_ANCESTORS_MAX], None, NeedsKin(parent)),
            (vec![child(); CHECKED_ANCESTORS_MAX + 1], None, Decided(false)),
            (vec![Kin { is_undone: true, ..Kin::default() }], None, NeedsCompensations),
            (vec![child(), cancelled()], Some(false), Decided(false)),
            (vec![child(), child(), cancelled()], Some(true), Decided(true)),
        ] {
            assert_eq!(must_be_undone(job, &line, has_compensations), expected, "{line:?}");
        }
    }
}
