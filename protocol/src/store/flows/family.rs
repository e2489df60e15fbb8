//! What happens to children and compensations when their parent finishes,
//! and how a job reads its ancestry.

use std::collections::VecDeque;

use super::mailbox::MailRecord;
use crate::id::JobId;
use crate::job::JobState;
use crate::job::encoding::MailKind;
use crate::store::request::Request;

/// The number of ancestors whose serial keys a compensation is checked against. Each costs a read.
pub const CHECKED_ANCESTORS_MAX: usize = 16;

/// The maximum number of descendants that are checked for conflicting serial keys when a flow
/// registers a compensation. Each costs two reads.
const CHECKED_DESCENDANTS_MAX: usize = 100;

/// Reads a job's parent and serial keys.
#[derive(Clone, Debug)]
pub struct ReadAncestry {
    /// The job.
    pub job: JobId,
}

impl Request for ReadAncestry {
    /// The ancestry, or the default value if the job is unknown.
    type Response = Ancestry;
}

/// A job's parent, and its serial keys.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Ancestry {
    /// The job whose mailbox gets this job's outcome.
    pub parent: Option<JobId>,
    /// Whether the job is an attached child of that parent.
    pub is_attached: bool,
    /// Whether the job was cancelled and has not succeeded.
    pub is_cancelled: bool,
    /// Whether the job is running, although an ancestor is being compensated.
    pub is_undone: bool,
    /// The tenant and the serial key of the job, until it has finished.
    pub key: Option<(String, String)>,
    /// The serial keys of the job's registered compensations, oldest first.
    pub undo_keys: Vec<String>,
}

/// Checks a new compensation with this `tenant` and serial `key`. If the compensation could keep a
/// different serial key blocked until an ancestor finishes, returns that other key. `line` lists
/// the flow, and then its ancestors.
///
/// A compensation that shares an ancestor's serial key runs only after that ancestor has finished.
/// Until then, the holds and earlier compensations of the jobs below the ancestor keep their own
/// serial keys blocked. The ancestor would deadlock if it awaited a job with one of those keys.
pub fn blocked_key<'a>(line: &'a [Ancestry], tenant: &str, key: &str) -> Option<&'a str> {
    let has_key = |it: &Ancestry| it.key.as_ref().is_some_and(|it| it.0 == tenant && it.1 == key);
    let below = &line[..line.iter().position(has_key)?];
    let keys = below.iter().flat_map(|it| it.key.iter().map(|(_, key)| key).chain(&it.undo_keys));
    keys.map(String::as_str).find(|other| *other != key)
}

/// Searches a flow's descendants for a compensation that uses the serial key of one of the flow's
/// ancestors. A new compensation of the flow would have to wait for that compensation, and would
/// [block](blocked_key) its own serial key meanwhile.
#[derive(Debug)]
pub struct DescendantSearch {
    /// The tenants and serial keys of the ancestors, which the search looks for.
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

impl DescendantSearch {
    /// Starts the search before or after `flow` registers a compensation with the serial key `key`.
    /// `line` lists the flow and then its ancestors. `is_stored` is whether `line` already includes
    /// the compensation.
    pub fn new(flow: JobId, line: &[Ancestry], key: &str, is_stored: bool) -> Self {
        // An ancestor's serial key needs no search if `line` already had a different serial key
        // below that ancestor. No descendant was then allowed to register a compensation with the
        // ancestor's key.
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

    /// Visits the [next job](Self::next_job), and returns an ancestor's serial key if the job uses
    /// it for a compensation. `mail` must be read after `ancestry`, so that a compensation enqueued
    /// in between is not missed.
    pub fn visit(&mut self, ancestry: &Ancestry, mail: &[MailRecord]) -> Option<String> {
        let found = match self.jobs.pop_front()?.1 {
            Relation::Flow => None,
            Relation::Child if !ancestry.is_attached => return None,
            Relation::Child => self.keys.iter().find(|it| ancestry.undo_keys.contains(&it.1)),
            Relation::Compensation => {
                return ancestry.key.clone().filter(|it| self.keys.contains(it)).map(|it| it.1);
            }
        };
        let below = mail.iter().filter_map(|entry| {
            let relation = match entry.source.kind()? {
                MailKind::Child => Relation::Child,
                MailKind::Compensation if !entry.pending => Relation::Compensation,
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

/// The decision of [`must_be_undone`], or the data that it still needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UndoCheck {
    /// The caller has to append this job's [`Ancestry`] to `line`.
    NeedsAncestry(JobId),
    /// The decision depends on whether the job has compensations.
    NeedsCompensations,
    /// Whether the job must be undone.
    Decided(bool),
}

/// Decides whether a cancelled `job` must be undone although its handler has succeeded. The job
/// must be undone if it has compensations and was cancelled together with an ancestor.
///
/// `line` lists the job and then its ancestors, as far as this function has requested them.
pub fn must_be_undone(job: JobId, line: &[Ancestry], has_compensations: Option<bool>) -> UndoCheck {
    let Some((own, ancestors)) = line.split_first() else { return UndoCheck::NeedsAncestry(job) };
    // The job's own `is_undone` flag stays set even if the cancelled ancestor was deleted.
    if own.is_undone || ancestors.iter().any(|it| it.is_cancelled) {
        return has_compensations.map_or(UndoCheck::NeedsCompensations, UndoCheck::Decided);
    }
    let last = ancestors.last().unwrap_or(own);
    let next = last.parent.filter(|_| last.is_attached && ancestors.len() < CHECKED_ANCESTORS_MAX);
    next.map_or(UndoCheck::Decided(false), UndoCheck::NeedsAncestry)
}

/// The action applied to a job's children and compensations when the job finishes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CloseAction {
    /// Children keep running, and compensations are dropped. A dead job that is retried still has
    /// its children.
    Leave,
    /// Attached descendants are cancelled, and then the compensations run, as a [`chain`](super::compensation::chain). See
    /// [`unwinding`](super::compensation).
    Unwind,
}

impl CloseAction {
    /// Returns the action for a job that has finished in `state`. `is_abandoned` means that the job
    /// was cancelled while it ran, or has compensations.
    pub fn of(state: JobState, is_abandoned: bool) -> Self {
        match state {
            JobState::Cancelled => Self::Unwind,
            JobState::Dead if is_abandoned => Self::Unwind,
            _ => Self::Leave,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::UndoCheck::{Decided, NeedsAncestry, NeedsCompensations};
    use super::*;

    #[test]
    fn cancelled_flow_undoes_only_attached_descendants_with_compensations() {
        let (job, parent) = (JobId::from_bytes([1; 16]), JobId::from_bytes([2; 16]));
        let child = || Ancestry { parent: Some(parent), is_attached: true, ..Ancestry::default() };
        let cancelled = || Ancestry { is_cancelled: true, ..Ancestry::default() };
        for (line, has_compensations, expected) in [
            (vec![], None, NeedsAncestry(job)),
            (vec![cancelled()], None, Decided(false)),
            (vec![child(), Ancestry { is_attached: false, ..child() }], None, Decided(false)),
            (vec![child(); CHECKED_ANCESTORS_MAX], None, NeedsAncestry(parent)),
            (vec![child(); CHECKED_ANCESTORS_MAX + 1], None, Decided(false)),
            (vec![Ancestry { is_undone: true, ..Ancestry::default() }], None, NeedsCompensations),
            (vec![child(), cancelled()], Some(false), Decided(false)),
            (vec![child(), child(), cancelled()], Some(true), Decided(true)),
        ] {
            assert_eq!(must_be_undone(job, &line, has_compensations), expected, "{line:?}");
        }
    }
}
