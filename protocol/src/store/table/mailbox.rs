//! The mailboxes of the in-memory table.

use super::row::{Content, Letter, StoredStep};
use super::{Apply, JobTable, Row};
use crate::id::JobId;
use crate::job::JobState;
use crate::store::clock::StoreTime;
use crate::store::error::StoreResult;
use crate::store::limits::{LISTED_MAIL_MAX, UNREAD_SIGNALS_MAX};
use crate::store::mailbox::{
    MailRecord, Parting, PostSignal, Posted, ReadMailbox, Receiver, Source, Tie, chain,
    first_ready, outcome_json,
};
use crate::store::requests::Insert;
use crate::store::steps::SaveStep;

impl Row {
    /// Returns the source that answers a wait, if one is ready.
    pub(super) fn answer_to<'a>(&self, wait: &'a StoredStep) -> Option<&'a Source> {
        let ready_ms = |source: &Source| {
            let mut letters = self.mail.iter().filter(|it| it.is_unread_in(source));
            if source.signal_name().is_some() {
                return letters.next()?.ready_ms;
            }
            letters.try_rfold(None, |latest, it| Some(Some(it.ready_ms?).max(latest)))?
        };
        first_ready(wait.awaits.iter().map(|it| (it, ready_ms(it))), wait.wakes.map(|due| due.ms))
    }

    fn has_compensations(&self) -> bool {
        self.mail.iter().any(|letter| matches!(letter.content, Content::Undo(_)))
    }
}

impl JobTable {
    fn mail(&mut self, seq: u64) -> &mut Vec<Letter> {
        &mut self.rows.get_mut(&seq).expect("the caller has found the job").mail
    }

    /// Adds the jobs of a new step to the mailbox of its job, and inserts them if they are children.
    pub(super) fn tie_jobs(
        &mut self,
        now: StoreTime,
        seq: u64,
        step: &SaveStep,
    ) -> StoreResult<()> {
        if step.tie != Tie::Undo {
            self.apply(now, &Insert::by_store(step.jobs.clone()))?;
        }
        let source = Source::of_step(&step.name, step.tie);
        for job in &step.jobs {
            let (id, nth) = (job.spec.id, self.mail(seq).len());
            let content = if step.tie == Tie::Undo {
                Content::Undo(job.clone())
            } else {
                self.change_if(&id, |_| true, |child| child.parent = Some((seq, nth)));
                self.edges.released = self.edges.released.max(Some(job.spec.priority));
                Content::Child { id, is_attached: step.tie == Tie::Attached }
            };
            let (source, at_ms) = (source.clone(), now.unix_ms);
            self.mail(seq).push(Letter { source, at_ms, ready_ms: None, payload: None, content });
        }
        Ok(())
    }

    pub(super) fn is_compensated(&self, row: &Row) -> bool {
        let parent = row.parent.and_then(|(seq, nth)| Some((self.rows.get(&seq)?, nth)));
        row.has_compensations()
            || parent.is_some_and(|(it, nth)| {
                let is_attached =
                    matches!(it.mail[nth].content, Content::Child { is_attached: true, .. });
                is_attached && it.state.is_final() && it.has_compensations()
            })
    }

    fn wake(&mut self, now: StoreTime, seq: u64) {
        let row = &self.rows[&seq];
        let is_answered = |it: &StoredStep| it.token == row.token && row.answer_to(it).is_some();
        let is_asleep = row.state == JobState::Scheduled && now.until(row.due) > 0;
        if is_asleep && row.steps.iter().any(is_answered) {
            self.edges.released = self.edges.released.max(Some(row.spec.priority));
            self.change(seq, |row| row.due = now.after(0));
        }
    }

    /// Applies the snoozes and ends of jobs that have a mailbox or a parent.
    pub(super) fn settle_mail(&mut self, now: StoreTime) {
        while !self.unsettled_mail.is_empty() {
            for seq in std::mem::take(&mut self.unsettled_mail) {
                let Some(row) = self.rows.get(&seq) else { continue };
                let Some(outcome) = row.report().recorded else {
                    self.wake(now, seq);
                    continue;
                };
                if let Some((parent, nth)) = row.parent
                    && self.rows.get(&parent).is_some_and(|it| it.mail[nth].ready_ms.is_none())
                {
                    let letter = &mut self.mail(parent)[nth];
                    letter.ready_ms = Some(now.steady_ms);
                    letter.payload = Some(outcome_json(&outcome));
                    self.wake(now, parent);
                }
                self.part(now, seq);
            }
        }
    }

    /// Returns the attached descendants that have not reported an outcome, oldest first.
    fn descendants(&self, seq: u64) -> Vec<JobId> {
        let (mut found, mut unvisited) = (std::collections::BTreeMap::new(), vec![seq]);
        while let Some(parent) = unvisited.pop() {
            for letter in self.rows[&parent].mail.iter().filter(|letter| letter.ready_ms.is_none())
            {
                if let Content::Child { id, is_attached: true } = letter.content
                    && let Some(&child) = self.seqs.get(&id)
                    && found.insert(child, id).is_none()
                {
                    unvisited.push(child);
                }
            }
        }
        found.into_values().collect()
    }

    fn part(&mut self, now: StoreTime, seq: u64) {
        let row = &self.rows[&seq];
        let parting = Parting::of(row.state, row.is_cancelled || row.has_compensations());
        let mut children =
            if parting == Parting::Unwind { self.descendants(seq) } else { Vec::new() };
        let mut compensations = Vec::new();
        for letter in self.mail(seq).iter_mut().filter(|letter| letter.ready_ms.is_none()) {
            match (&letter.content, parting) {
                (Content::Undo(_), Parting::Leave) => letter.content = Content::Dropped,
                (Content::Undo(job), Parting::Unwind) => {
                    compensations.push(job.clone());
                    letter.ready_ms = Some(now.steady_ms);
                }
                _ => {}
            }
        }
        children.retain(|child| matches!(self.cancel(now, child), Some(Some(_))));
        if let Some(first) = compensations.last() {
            self.edges.released = self.edges.released.max(Some(first.spec.priority));
            self.insert_all(now, &Insert::by_store(chain(compensations, &children, now.unix_ms)));
        }
    }
}

impl Apply<PostSignal> for JobTable {
    fn apply(&mut self, now: StoreTime, m: &PostSignal) -> StoreResult<Posted> {
        let seq = match m.to.clone() {
            Receiver::Job { job } => self.seqs.get(&job),
            Receiver::Holder { handler, tenant, unique } => {
                self.unique.get(&(handler, tenant, unique))
            }
        };
        let first = m
            .address()
            .and_then(|it| self.keyed_signals.get(&it))
            .filter(|it| self.rows.contains_key(it));
        let Some(&seq) = first.or(seq) else { return Ok(Posted::Unknown) };
        let (row, source) = (&self.rows[&seq], Source::signal(&m.signal));
        let (job, mut unread) = (row.spec.id, 0);
        for letter in &row.mail {
            let Content::Signal { id, is_read } = &letter.content else { continue };
            if *id == m.id && letter.source == source {
                return Ok(Posted::Stored(job));
            }
            unread += usize::from(!is_read);
        }
        if row.state.is_final() {
            return Ok(Posted::Finished(job));
        }
        if unread >= UNREAD_SIGNALS_MAX {
            return Ok(Posted::Full(job));
        }
        if self.keyed_signals.len() == self.keyed_signals.capacity() {
            self.keyed_signals.retain(|_, seq| self.rows.contains_key(seq));
            self.keyed_signals.reserve(self.keyed_signals.len());
        }
        self.keyed_signals.extend(m.address().map(|it| (it, seq)));
        self.mail(seq).push(Letter {
            source,
            at_ms: now.unix_ms,
            ready_ms: Some(now.steady_ms),
            payload: Some(m.payload.clone()),
            content: Content::Signal { id: m.id.clone(), is_read: false },
        });
        self.wake(now, seq);
        Ok(Posted::Stored(job))
    }
}

impl Apply<ReadMailbox> for JobTable {
    fn apply(&mut self, _: StoreTime, m: &ReadMailbox) -> StoreResult<Vec<MailRecord>> {
        let record = |Letter { source, at_ms, ready_ms, content, .. }: &Letter| {
            let (id, pending) = match content {
                Content::Signal { id, is_read } => (id.to_string(), !is_read),
                Content::Child { id, .. } => (id.to_string(), ready_ms.is_none()),
                Content::Undo(job) => (job.spec.id.to_string(), ready_ms.is_none()),
                Content::Dropped => return None,
            };
            Some(MailRecord { source: source.clone(), id, at_ms: *at_ms, pending })
        };
        let letters = self.seqs.get(&m.job).into_iter().flat_map(|seq| &self.rows[seq].mail);
        let mut records: Vec<_> = letters.filter_map(record).collect();
        records.sort_by_key(|record| !record.pending);
        records.truncate(LISTED_MAIL_MAX);
        Ok(records)
    }
}
