//! Turns the steps, the mailbox and the attempts of a flow into its trace.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use indexmap::{IndexMap, IndexSet};

use super::bars::{Bar, BarKind, BarStatus, Rewinding, StopPoint, Trace, TracedValue};
use super::family::{FamilyBars, arrival};
use crate::flow::failed_step::FailedStep;
use crate::flow::notes::DEADLINE_STEP;
use crate::flow::notes::{LocatedStep, NoteHistory, UNFINISHED, located};
use crate::job::encoding::{FailedTry, MailKind, StepBackoff};
use crate::job::{JobState, retries};
use crate::sort::OrderBy;
use crate::store::flows::mailbox::{ChildKind, MailSource};
use crate::store::inspect::bounds::TRACED_MAIL_MAX;
use crate::store::inspect::trace::{ChildEntry, StepTimes};
use crate::store::jobs::attempts::AttemptRecord;
use crate::store::{AttemptError, JobSummary, StepRecord};

/// The stored data from which a flow's trace is built.
#[derive(Debug)]
pub struct Recording<'a> {
    /// The flow's job.
    pub job: &'a JobSummary,
    /// Whether the flow is halted. An inspection removes that from `job`.
    pub is_halted: bool,
    /// The number of the current run, from 1.
    pub run: u32,
    /// The stored steps, with the batches of notes.
    pub steps: &'a [StepRecord],
    /// The times of the steps, by name.
    pub times: &'a BTreeMap<Arc<str>, StepTimes>,
    /// The mailbox.
    pub mailbox: &'a [ChildEntry],
    /// The last unsuccessful attempts.
    pub errors: &'a [AttemptError],
    /// The starts of the last attempts.
    pub attempts: &'a [AttemptRecord],
    /// The step at which the last attempt has failed, unless the flow has resumed since.
    pub failed_step: Option<FailedStep>,
    /// The mailbox sources of the children whose families prevent a rewind.
    pub busy: &'a BTreeSet<MailSource>,
    /// Whether the store would refuse to retry the job.
    pub is_retry_refused: bool,
}

impl Recording<'_> {
    /// Returns the trace, whose bars have yet to be [completed](FamilyBars::complete).
    pub fn trace(&self) -> Trace {
        let (family, steps) =
            (FamilyBars::new(&self.job.handler, self.mailbox, self.steps), located(self.steps));
        let rewinds = self.rewinds(&steps, &family);
        let (mut bars, mut names, mut at_ms) = (Vec::new(), IndexSet::new(), 0);
        for LocatedStep { step, position, rewinds_from, work } in &steps {
            // Steps keep their order even if the clock was set back.
            at_ms = step.at_ms.max(at_ms);
            let (mut bar, registration) = self.step(step, &family);
            if step.error.is_some() && step.wakes_in.is_some() {
                self.add_next_try(&mut bar, &self.steps[*position]);
            }
            if let Some(work) = work {
                // Cap the end at the time when the step was stored, because the node's clock may be
                // ahead of the store's.
                let end_ms = work.ended_ms.min(step.at_ms);
                (bar.start_ms, bar.end_ms) = (end_ms.saturating_sub(work.ran_ms), Some(end_ms));
            }
            // Offer a rewind only on the first bar with this name, because that is where a rewind
            // would go.
            if names.insert(&step.name) {
                bar.rewind = rewinds.get(*rewinds_from).copied().flatten();
            }
            bars.extend([bar].into_iter().chain(registration).map(|bar| (at_ms, bar)));
        }
        bars.extend(self.signals().into_iter().map(|bar| (bar.start_ms, bar)));
        if let Some(FailedStep { step, ran_ms }) = &self.failed_step
            && !names.contains(step)
            && let Some(failure) = self.errors.last()
        {
            let mut bar = Bar::moment(BarKind::Step, step, BarStatus::Failed, failure.at_ms);
            bar.start_ms = failure.at_ms.saturating_sub(ran_ms.unwrap_or(0));
            bars.push((failure.at_ms.max(at_ms), bar));
        }
        bars.extend(self.errors.iter().map(|it| (it.at_ms, self.attempt(it))));
        bars.order_by_key(|(at_ms, _)| *at_ms);
        let compensations = self.mailbox.iter().rev().filter_map(compensation);
        let is_registered = |it: &&ChildEntry| {
            it.source.kind() == Some(MailKind::Compensation) && it.ready_ms.is_none()
        };
        Trace {
            bars: bars.into_iter().map(|(_, bar)| bar).chain(compensations).collect(),
            stop: self.stop(&steps),
            compensations: self.mailbox.iter().filter(is_registered).count(),
            attached_children: self.mailbox.iter().filter(|it| it.is_attached).count(),
            retryable_steps: self.retryable_steps(&steps),
            missing_steps: self.missing_steps(),
            cut_short: self.mailbox.len() >= TRACED_MAIL_MAX,
            child_states: self
                .mailbox
                .iter()
                .filter_map(|it| Some((it.id.clone(), it.state?)))
                .collect(),
        }
    }

    /// Marks the bar of a step that waits in `backoff`, unless its flow has stopped.
    fn add_next_try(&self, bar: &mut Bar, backoff: &StepRecord) {
        if self.job.state.is_final() || self.is_halted {
            return;
        }
        let next = |it: FailedTry| retries::out_of(it.attempt.saturating_add(1), it.max_attempts);
        let next = bar.error.as_deref().and_then(StepBackoff::failed_try).map(next);
        // A step that has snoozed has not failed.
        bar.status = if next.is_some() { BarStatus::Retrying } else { BarStatus::Waiting };
        bar.subject = next.map(|next| format!("attempt {next}"));
        (bar.end_ms, bar.due_ms) = (None, self.times.get(&backoff.name).and_then(|it| it.wake_ms));
    }

    fn can_be_amended(&self) -> bool {
        let has_failed = matches!(self.job.state, JobState::Dead | JobState::Cancelled);
        (has_failed || self.is_halted) && !self.is_retry_refused
    }

    fn retryable_steps(&self, steps: &[LocatedStep]) -> Vec<Arc<str>> {
        let has_failed = |step: &&StepRecord| {
            step.wakes_in.is_none() && step.error.as_deref().is_some_and(|it| it != UNFINISHED)
        };
        let failed = steps.iter().map(|it| &it.step).filter(has_failed);
        let names: IndexSet<_> = failed.map(|step| step.name.clone()).collect();
        names.into_iter().filter(|_| self.can_be_amended()).collect()
    }

    fn missing_steps(&self) -> Vec<Arc<str>> {
        let Some(error) = self.job.error.as_deref().filter(|_| self.can_be_amended()) else {
            return Vec::new();
        };
        // The note remains after the code has been corrected, so check that it explains this stop.
        let steps = NoteHistory::of(self.steps).unrequested;
        let is_cause = steps.iter().any(|step| error.contains(&format!("step `{step}`")));
        if is_cause { steps } else { Vec::new() }
    }

    /// Returns the bar of a step, and a second bar if the step registered a compensation after its
    /// work.
    fn step(&self, step: &StepRecord, family: &FamilyBars<'_>) -> (Bar, Option<Bar>) {
        let times = self.times.get(&step.name).copied().unwrap_or_default();
        let Some(result) = &step.result else { return (self.without_result(step, times), None) };
        if let Some(bar) = family.summary(step).or_else(|| self.answer(step, times, family)) {
            return (bar, None);
        }
        let moment = |kind, status| Bar::moment(kind, &step.name, status, step.at_ms);
        if *step.name == *DEADLINE_STEP {
            let bar = moment(BarKind::Deadline, BarStatus::Registered);
            let due_ms = result.parse::<u64>().ok().filter(|_| !self.job.state.is_final());
            return (Bar { due_ms, ..bar }, None);
        }
        let has_undo = times.has_undo
            || !family.of(&MailSource::of_step(&step.name, ChildKind::Undo)).is_empty();
        let is_dropped = self.job.state == JobState::Succeeded;
        let status = if is_dropped { BarStatus::NotNeeded } else { BarStatus::Registered };
        let registration = moment(BarKind::Compensation, status);
        if has_undo && times.ran_ms.is_none() && &**result == "null" {
            return (registration, None);
        }
        let work = Bar {
            start_ms: step.at_ms.saturating_sub(times.ran_ms.unwrap_or(0)),
            value: Some(TracedValue::Result(self.job.handler.clone(), result.clone())),
            ..moment(BarKind::Step, BarStatus::Succeeded)
        };
        (work, has_undo.then_some(registration))
    }

    /// Returns the bar of a failed or unfinished step, a sleep or an open wait.
    fn without_result(&self, step: &StepRecord, times: StepTimes) -> Bar {
        let moment = |kind, status| Bar::moment(kind, &step.name, status, step.at_ms);
        match step.error.as_deref() {
            Some(UNFINISHED) if self.job.state == JobState::Running => {
                return Bar { end_ms: None, ..moment(BarKind::Step, BarStatus::Running) };
            }
            Some(error) => {
                let status =
                    if error == UNFINISHED { BarStatus::Unfinished } else { BarStatus::Failed };
                return Bar { error: Some(error.into()), ..moment(BarKind::Step, status) };
            }
            None => {}
        }
        let is_sleep = step.awaits.is_empty();
        let mut bar =
            moment(if is_sleep { BarKind::Sleep } else { BarKind::Wait }, BarStatus::Waiting);
        let events: Vec<_> =
            step.awaits.iter().map(|it| MailSource(it.clone()).to_string()).collect();
        bar.subject = (!is_sleep).then(|| events.join(" or "));
        let has_slept = is_sleep
            && step.wakes_in == Some(Duration::ZERO)
            && (self.job.state == JobState::Succeeded
                || self.job.finished_ms.is_none_or(|end| times.wake_ms <= Some(end)));
        if has_slept {
            let end_ms = times.wake_ms.unwrap_or(0).min(self.job.finished_ms.unwrap_or(u64::MAX));
            (bar.status, bar.end_ms) = (BarStatus::Ended, Some(end_ms.max(step.at_ms)));
        } else if self.job.finished_ms.is_some() {
            (bar.status, bar.end_ms) = (BarStatus::Abandoned, self.job.finished_ms);
        } else {
            (bar.end_ms, bar.due_ms) = (None, times.wake_ms);
        }
        bar
    }

    /// Returns the bar of a wait that has ended, if `step` is one.
    fn answer(&self, step: &StepRecord, times: StepTimes, family: &FamilyBars<'_>) -> Option<Bar> {
        let mut bar = Bar::moment(BarKind::Wait, &step.name, BarStatus::TimedOut, step.at_ms);
        let Some(source) = arrival(step).map(|it| it.source) else {
            return Some(Bar { end_ms: Some(times.answered_ms?), ..bar });
        };
        // Earlier schema versions did not store when a wait was answered, so fall back to the times
        // of its mailbox entries.
        let (arrivals, is_signal) = (family.of(&source), source.signal_name().is_some());
        let later = arrivals.iter().filter_map(|it| it.ready_ms).filter(|ms| *ms >= step.at_ms);
        let arrived_ms = if is_signal { later.min() } else { later.max() };
        if arrivals.is_empty() && times.answered_ms.is_none() {
            return None;
        }
        bar.end_ms = times.answered_ms.or(arrived_ms).or(bar.end_ms);
        (bar.status, bar.subject) = (BarStatus::Ended, Some(source.to_string()));
        if is_signal {
            bar.value = Some(TracedValue::Payload(self.job.handler.clone(), step.result.clone()?));
        }
        Some(bar)
    }

    /// Returns the signals of this run, oldest first.
    ///
    /// To detect duplicates, the mailbox also keeps the signals that earlier runs received. Waits
    /// take the oldest signal first, so for each name, this run's signals are the most recent ones
    /// that were read.
    fn signals(&self) -> Vec<Bar> {
        let began_ms = self.steps.first().map_or(u64::MAX, |step| step.at_ms);
        let mut answers = IndexMap::<MailSource, usize>::new();
        for answer in self.steps.iter().filter_map(arrival) {
            *answers.entry(answer.source).or_default() += 1;
        }
        let mut bars = Vec::new();
        for entry in self.mailbox.iter().rev() {
            match answers.get_mut(&entry.source) {
                _ if self.run <= 1 || !entry.is_read => {}
                Some(left) if *left > 0 => *left -= 1,
                _ if entry.at_ms <= began_ms => continue,
                // Keep the signal. This run might have read it and failed to decode it, in which
                // case it answered no wait.
                _ => {}
            }
            bars.extend(self.signal(entry));
        }
        bars.reverse();
        bars
    }

    fn signal(&self, entry: &ChildEntry) -> Option<Bar> {
        let status = match (entry.is_read, self.job.state.is_final()) {
            (true, _) => BarStatus::Received,
            (false, true) => BarStatus::Undelivered,
            (false, false) => BarStatus::Unread,
        };
        Some(Bar::moment(BarKind::Signal, entry.source.signal_name()?, status, entry.at_ms))
    }

    fn attempt(&self, failure: &AttemptError) -> Bar {
        let AttemptError { at_ms, attempt, node, error } = failure;
        let started = self.attempts.iter().find(|it| it.ended_ms == Some(*at_ms));
        let has_tries = self.errors.iter().any(|it| StepBackoff::failed_try(&it.error).is_some());
        let name = match StepBackoff::failed_try(error) {
            Some(tried) => format!("{} #{}", tried.step, tried.attempt),
            // A bare number would seem to continue the count of a step's tries.
            None if has_tries => format!("flow #{attempt}"),
            None => format!("#{attempt}"),
        };
        Bar {
            start_ms: started.and_then(|it| it.started_ms).unwrap_or(*at_ms),
            subject: Some(node.to_string()),
            error: Some(error.clone()),
            ..Bar::moment(BarKind::Attempt, &name, BarStatus::Failed, *at_ms)
        }
    }

    /// Returns the consequences of a rewind from each stored position, or `None` if the store would
    /// refuse it.
    fn rewinds(&self, steps: &[LocatedStep], family: &FamilyBars<'_>) -> Vec<Option<Rewinding>> {
        let mut rewinds = vec![None; self.steps.len()];
        if self.is_retry_refused
            || matches!(self.job.state, JobState::Running | JobState::Succeeded)
        {
            return rewinds;
        }
        let (mut sum, mut later) = (Rewinding::default(), steps.iter().rev().peekable());
        for (position, stored) in self.steps.iter().enumerate().rev() {
            let children = family.children(&stored.name);
            let source = MailSource::of_step(&stored.name, ChildKind::Attached);
            if self.busy.contains(&source)
                || self.busy.contains(&source.adopted())
                || children.iter().any(|it| it.is_attached && it.state == Some(JobState::Running))
            {
                break;
            }
            sum.children += children.iter().filter(|it| it.is_attached).count();
            while later.next_if(|it| it.position >= position).is_some() {
                sum.steps += 1;
            }
            rewinds[position] = Some(sum);
        }
        rewinds
    }

    /// Returns the step at which the flow has stopped. In order of preference, this is the recorded
    /// failed step, the step that the job's error names, an unfinished step, or the last step.
    fn stop(&self, steps: &[LocatedStep]) -> Option<StopPoint> {
        if let Some(failed_step) = &self.failed_step {
            return Some(StopPoint { step: failed_step.step.clone(), is_after: false });
        }
        let has_stopped = matches!(self.job.state, JobState::Failed | JobState::Dead);
        let error = self.job.error.as_deref().filter(|_| has_stopped)?;
        let newest_first = || steps.iter().rev().map(|it| &it.step);
        let is_named = |step: &&StepRecord| {
            ["step", "wait"]
                .iter()
                .any(|kind| error.contains(&format!("the {kind} `{}`", step.name)))
        };
        let is_unfinished = |step: &&StepRecord| step.error.as_deref() == Some(UNFINISHED);
        let failed_step =
            newest_first().find(is_named).or_else(|| newest_first().find(is_unfinished));
        let step = failed_step.or_else(|| newest_first().next())?;
        let times = self.times.get(&step.name).copied().unwrap_or_default();
        let is_abandoned = step.result.is_none()
            && self.without_result(step, times).status == BarStatus::Abandoned;
        Some(StopPoint {
            step: step.name.clone(),
            is_after: failed_step.is_none() && step.awaits.is_empty() && !is_abandoned,
        })
    }
}

/// Returns the bar of a compensation that has been enqueued, if `entry` is one.
fn compensation(entry: &ChildEntry) -> Option<Bar> {
    let name = entry.source.name_if(MailKind::Compensation)?;
    let bar = Bar::moment(BarKind::Compensation, name, BarStatus::Deleted, entry.ready_ms?);
    Some(Bar { job: entry.id.parse().ok(), ..bar })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::JobId;
    use crate::store::flows::mailbox::Arrival;

    /// Returns a flow's summary. If `state` is final, the flow finished at 100 ms.
    fn summary(state: JobState) -> JobSummary {
        JobSummary {
            id: JobId::from_bytes([1; 16]),
            handler: "order".parse().unwrap(),
            tenant: "acme".parse().unwrap(),
            key: None,
            priority: 0,
            state,
            attempts: 1,
            max_attempts: 1,
            accepted_ms: 0,
            due_in: None,
            finished_ms: state.is_final().then_some(100),
            owner: None,
            error: Some("too late".into()),
        }
    }

    fn trace(state: JobState, run: u32, steps: &[StepRecord], mailbox: &[ChildEntry]) -> Trace {
        let job = summary(state);
        let recording = Recording {
            job: &job,
            is_halted: false,
            run,
            steps,
            times: &BTreeMap::new(),
            mailbox,
            errors: &[],
            attempts: &[],
            failed_step: None,
            busy: &BTreeSet::new(),
            is_retry_refused: false,
        };
        recording.trace()
    }

    fn sleep(left_ms: u64) -> StepRecord {
        StepRecord::new("nap".into(), 1, 10, None, Some(left_ms))
    }

    #[test]
    fn cancelled_flow_reports_its_failed_step_unless_it_resumed_after_the_failure() {
        let failed_step = FailedStep { step: "ship".into(), ran_ms: Some(5) };
        let log = Some(format!("[{}]", failed_step.event(10)).into());
        let attempts =
            [AttemptRecord::new(1, "a".parse().unwrap(), JobState::Failed, [None; 3], log)];
        let job = summary(JobState::Cancelled);
        assert_eq!(FailedStep::of(&job, &attempts), Some(failed_step));
        assert_eq!(FailedStep::of(&JobSummary { error: None, ..job }, &attempts), None);
    }

    #[test]
    fn finished_flow_shows_no_pending_deadline() {
        let steps = [StepRecord::new(DEADLINE_STEP.into(), 1, 10, Some("500".into()), None)];
        assert_eq!(trace(JobState::Scheduled, 1, &steps, &[]).bars[0].due_ms, Some(500));
        for state in [JobState::Succeeded, JobState::Dead, JobState::Cancelled] {
            assert_eq!(trace(state, 1, &steps, &[]).bars[0].due_ms, None);
        }
    }

    #[test]
    fn trace_distinguishes_stopping_during_a_sleep_from_stopping_after_the_sleep() {
        for (left_ms, is_after) in [(0, true), (900, false)] {
            let stop = trace(JobState::Dead, 1, &[sleep(left_ms)], &[]).stop;
            assert_eq!(stop, Some(StopPoint { step: "nap".into(), is_after }));
        }
    }

    #[test]
    fn trace_omits_signals_that_earlier_runs_have_received() {
        let source = MailSource("signal paid".into());
        let signal = |at_ms: u64, is_read: bool| ChildEntry {
            source: source.clone(),
            id: at_ms.to_string(),
            at_ms,
            ready_ms: Some(at_ms),
            is_read,
            is_attached: false,
            state: None,
            is_halted: false,
        };
        let shown = |run: u32, steps: &[StepRecord], mailbox: &[ChildEntry]| -> Vec<u64> {
            let bars = trace(JobState::Scheduled, run, steps, mailbox).bars;
            bars.iter().filter(|it| it.kind == BarKind::Signal).map(|it| it.start_ms).collect()
        };
        let answer = Arrival::json(&source, &["1".into()]);
        let wait = StepRecord::new("pay".into(), 1, 10, Some(answer), None);
        let early = [signal(1, true), signal(2, true), signal(3, false)];
        assert_eq!(shown(1, &[], &early), [1, 2, 3]);
        assert_eq!(shown(2, &[], &early), [3]);
        assert_eq!(shown(2, &[wait], &early), [2, 3]);
        assert_eq!(shown(2, &[sleep(0)], &[signal(1, true), signal(11, true)]), [11]);
    }
}
