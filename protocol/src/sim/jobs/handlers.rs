//! Polls simulated handlers, each only while the lease of its claim is valid.

use std::task::Poll;

use super::attempt_script::AttemptAction;
use super::flow::{Action, Flow};
use super::messages::ToHandler;
use super::runner::{BlockedShard, HandlerPoll, HandlerRun, POLL_EVERY};
use super::{Jobs, Message, NodePart, Output};
use crate::dispatch::bounds::LONG_POLL;
use crate::dispatch::executor::{Input, Serial};
use crate::job::AttemptEnd;
use crate::time::Instant;

impl Jobs {
    /// Polls the handlers that are due, and drops those whose lease has expired.
    pub(super) fn poll_handlers(&mut self, now: Instant) {
        self.check_shards(now);
        let is_due = |run: &HandlerRun| run.next_poll <= now;
        let due = self.runner.runs.iter().filter(|(_, run)| is_due(run));
        let due: Vec<Serial> = due.map(|(serial, _)| *serial).collect();
        for serial in due {
            let Some(run) = self.runner.runs.get(&serial) else { continue };
            if self.runner.blocked.contains_key(&run.shard) {
                continue;
            }
            if !self.lease_holds(run.generation, now) {
                self.runner.runs.remove(&serial);
                self.post(NodePart::Executor, Message::Executor(Input::LeaseExpired { serial }));
                continue;
            }
            let Some(run) = self.runner.runs.get_mut(&serial) else { continue };
            let poll = HandlerPoll { job: run.job.clone(), first: !run.begun };
            run.begun = true;
            run.next_poll = (now + POLL_EVERY).min(run.ends);
            let over = now >= run.ends;
            if run.act == AttemptAction::Block && !over {
                let seen_at = (now + LONG_POLL <= run.ends).then_some(now + LONG_POLL);
                let blocked =
                    BlockedShard { by: serial, until: run.ends, seen_at, is_detected: false };
                self.runner.blocked.insert(run.shard, blocked);
            }
            if poll.first {
                run.flow = Flow::begin(now, serial, &run.job, run.act, self.config.retry);
            }
            self.outputs.extend((!run.is_concluding()).then_some(Output::Polled(poll)));
            self.poll_flow(now, serial);
            if over {
                self.end(serial);
            }
        }
    }

    /// Continues a handler that has waited for the store.
    pub(super) fn answered(&mut self, now: Instant, serial: Serial, answer: ToHandler) {
        let Some(run) = self.runner.runs.get(&serial) else { return };
        let (ToHandler::Saved(nth, reply), Some(flow)) = (answer, &run.flow) else { return };
        flow.replied(nth, reply);
        if self.lease_holds(run.generation, now) {
            self.poll_flow(now, serial);
        }
    }

    fn poll_flow(&mut self, now: Instant, serial: Serial) {
        let Some(run) = self.runner.runs.get_mut(&serial) else { return };
        let Some(flow) = &mut run.flow else { return };
        let (actions, end) = flow.poll(now, run.is_dropped);
        run.next_poll = flow.wakes_at().map_or(run.next_poll, |at| at.min(run.next_poll));
        for action in actions {
            match action {
                Action::Ask(call) => self.ask(call),
                Action::Executor(input) => self.post(NodePart::Executor, Message::Executor(input)),
                Action::Began(step) => self.outputs.push_back(Output::StepBegan(step)),
            }
        }
        if let Poll::Ready(end) = end {
            self.returned(serial, end);
        }
    }

    /// Reports blocked shards to the executor, and finishes the blocking polls whose time is up.
    fn check_shards(&mut self, now: Instant) {
        let shards: Vec<_> =
            self.runner.blocked.iter().map(|(s, blocked)| (*s, *blocked)).collect();
        for (shard, blocked) in shards {
            let serial = blocked.by;
            if blocked.seen_at.is_some_and(|at| at <= now) {
                self.post(NodePart::Executor, Message::Executor(Input::Blocked { shard, serial }));
                if let Some(blocked) = self.runner.blocked.get_mut(&shard) {
                    (blocked.seen_at, blocked.is_detected) = (None, true);
                }
                for (other, run) in &mut self.runner.runs {
                    run.stalled |= run.shard == shard && *other != serial;
                }
            }
            if blocked.until <= now {
                self.runner.blocked.remove(&shard);
                self.post(NodePart::Executor, Message::Executor(Input::Unblocked { shard }));
                self.end(serial);
            }
        }
    }

    /// Finishes a handler whose run time is over. Does nothing if it has already been dropped.
    fn end(&mut self, serial: Serial) {
        let Some(run) = self.runner.runs.get(&serial) else { return };
        let Some(end) = end_of(run) else {
            // Keep the run, because the job is still running when the process crashes.
            self.outputs.push_back(Output::Crashed);
            return;
        };
        self.returned(serial, end);
    }

    pub(super) fn returned(&mut self, serial: Serial, end: AttemptEnd) {
        self.runner.runs.remove(&serial);
        self.post(NodePart::Executor, Message::Executor(Input::Returned { serial, end }));
    }
}

/// Returns the handler's result, or `None` if it crashes the process.
fn end_of(run: &HandlerRun) -> Option<AttemptEnd> {
    Some(match run.act {
        _ if run.is_dropped => AttemptEnd::Cancelled,
        AttemptAction::Succeed
        | AttemptAction::Block
        | AttemptAction::Flow
        | AttemptAction::Script(_) => AttemptEnd::Succeeded(run.job.spec.id.to_string().into()),
        AttemptAction::Retry => AttemptEnd::Retry { error: "not yet".into(), after: None },
        AttemptAction::TimeOut => AttemptEnd::TimedOut { limit: POLL_EVERY, after: None },
        AttemptAction::Fail => AttemptEnd::Permanent("never".into()),
        AttemptAction::Crash => return None,
    })
}
