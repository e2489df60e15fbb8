//! The sequence of a node's graceful shutdown.
//!
//! 1. The node stops stealing and releases the jobs in its deque. It accepts new jobs only from its
//!    own handlers, and stores those jobs for other nodes.
//! 2. Running handlers have until the deadline to return, and are then dropped. Running passes get
//!    the remaining time.
//! 3. The node stops renewing its lease and ends it locally. From here on no handler is polled and
//!    no new generation is registered.
//! 4. The node retires the lease, and the store requeues any jobs that the node still holds. Only
//!    then does the node announce that it is leaving, because its peers react by claiming those
//!    jobs.
//!
//! A phase that times out, or whose actor has stopped, counts as done, so shutdown always
//! completes. Jobs that a failed phase leaves behind go to other nodes when the lease expires. In
//! particular, the lease is not retired unless the handlers are confirmed to have been dropped.
//!
//! Invariant: the lease is retired only after its last handler has been dropped and renewals have
//! stopped. No accepted job is lost, and none runs on two nodes at once.

use std::collections::VecDeque;
use std::time::Duration;

use crate::job::Claim;
use crate::machine::Machine;
use crate::time::Instant;

/// The timeout for each phase of a node's shutdown. Handlers and passes have until the caller's
/// deadline instead.
pub const STOP_PHASE_TIMEOUT: Duration = Duration::from_secs(5);

/// An input to a [`Drain`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Input {
    /// Starts the shutdown. If this is sent repeatedly, the earliest deadline applies.
    Begin {
        /// The time at which handlers that are still running are dropped.
        deadline: Instant,
    },
    /// A phase has completed.
    Answered(PhaseResult),
    /// A phase has failed, or its actor has stopped.
    Failed(DrainPhase),
}

/// The result of a shutdown phase.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PhaseResult {
    /// The result of [`DrainPhase::CloseDeque`]: the claims that were still in the deque.
    Closed(Vec<Claim>),
    /// The result of [`DrainPhase::Release`]: the number of jobs released.
    Released(usize),
    /// The result of [`DrainPhase::Retire`]: the number of jobs that the store requeued.
    Retired(usize),
    /// Any other phase has completed.
    Done(DrainPhase),
}

impl PhaseResult {
    fn phase(&self) -> DrainPhase {
        match self {
            Self::Closed(_) => DrainPhase::CloseDeque,
            Self::Released(_) => DrainPhase::Release,
            Self::Retired(_) => DrainPhase::Retire,
            Self::Done(phase) => *phase,
        }
    }
}

/// The phases of a shutdown, in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DrainPhase {
    /// Close the deque.
    CloseDeque,
    /// Release the claims that were still in the deque.
    Release,
    /// Wait until no handler runs.
    AwaitHandlers,
    /// Drop the handlers that are still running. Skipped if all returned by the deadline.
    CancelHandlers,
    /// Stop the pass workers, each after its current pass.
    StopWorkers,
    /// Stop the lease keeper, and send the pending topic messages.
    StopKeeper,
    /// Retire the lease.
    Retire,
    /// Announce that this node is leaving.
    AnnounceLeave,
}

/// An action that a [`Drain`] requests from its driver.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Stop stealing.
    CloseStealer,
    /// Stop starting jobs. Jobs that still wait for a slot are released concurrently with the next
    /// phases.
    CloseExecutor,
    /// Run this phase; [`Input::Answered`] is the answer.
    Do(DrainPhase),
    /// Release these claims ([`DrainPhase::Release`]).
    Release(Vec<Claim>),
    /// The lease is over for this node: no handler may be polled under it.
    EndLease,
    /// The shutdown is complete.
    Ended(Report),
}

/// The outcome of a shutdown.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// Whether every handler had returned in time.
    pub finished: bool,
    /// The number of jobs that were released to the store.
    pub released: usize,
    /// Whether the store has retired the lease.
    pub retired: bool,
}

/// The state machine for a node's graceful shutdown.
#[derive(Debug, Default)]
pub struct Drain {
    /// The current phase, and when it times out.
    doing: Option<(DrainPhase, Instant)>,
    /// When handlers are dropped. `None` until the shutdown begins.
    deadline: Option<Instant>,
    /// Whether `CancelHandlers` failed or timed out, so that handlers may still be running.
    is_blocked: bool,
    report: Report,
    effects: VecDeque<Effect>,
}

impl Drain {
    fn begin(&mut self, now: Instant, deadline: Instant) {
        let Some(present) = &mut self.deadline else {
            self.deadline = Some(deadline);
            self.effects.push_back(Effect::CloseStealer);
            self.next(now, DrainPhase::CloseDeque);
            return;
        };
        *present = deadline.min(*present);
        if let Some((DrainPhase::AwaitHandlers | DrainPhase::StopWorkers, until)) = &mut self.doing
        {
            *until = deadline.min(*until);
        }
    }

    fn next(&mut self, now: Instant, phase: DrainPhase) {
        let until = match phase {
            DrainPhase::AwaitHandlers | DrainPhase::StopWorkers => {
                self.deadline.unwrap_or(now).max(now)
            }
            _ => now + STOP_PHASE_TIMEOUT,
        };
        self.doing = Some((phase, until));
        self.effects.push_back(Effect::Do(phase));
    }

    /// Ends the current phase and starts the next. `answer` is `None` after a failure or a timeout.
    fn advance(&mut self, now: Instant, answer: Option<PhaseResult>) {
        let Some((phase, _)) = self.doing.take() else { return };
        match (phase, answer) {
            (DrainPhase::CloseDeque, Some(PhaseResult::Closed(claims))) if !claims.is_empty() => {
                self.doing = Some((DrainPhase::Release, now + STOP_PHASE_TIMEOUT));
                self.effects.extend([Effect::CloseExecutor, Effect::Release(claims)]);
            }
            (DrainPhase::CloseDeque, _) => self.next(now, DrainPhase::AwaitHandlers),
            (DrainPhase::Release, answer) => {
                if let Some(PhaseResult::Released(jobs)) = answer {
                    self.report.released += jobs;
                }
                self.next(now, DrainPhase::AwaitHandlers);
            }
            (DrainPhase::AwaitHandlers, Some(_)) => {
                self.report.finished = true;
                self.next(now, DrainPhase::StopWorkers);
            }
            (DrainPhase::AwaitHandlers, None) => self.next(now, DrainPhase::CancelHandlers),
            (DrainPhase::CancelHandlers, answer) => {
                self.is_blocked = answer.is_none();
                self.next(now, DrainPhase::StopWorkers);
            }
            (DrainPhase::StopWorkers, _) => self.next(now, DrainPhase::StopKeeper),
            (DrainPhase::StopKeeper, _) => {
                self.effects.push_back(Effect::EndLease);
                // A handler that could not be dropped may still be running. In that case, let the
                // lease expire instead of retiring it.
                self.next(
                    now,
                    if self.is_blocked { DrainPhase::AnnounceLeave } else { DrainPhase::Retire },
                );
            }
            (DrainPhase::Retire, answer) => {
                if let Some(PhaseResult::Retired(jobs)) = answer {
                    self.report.released += jobs;
                    self.report.retired = true;
                }
                self.next(now, DrainPhase::AnnounceLeave);
            }
            (DrainPhase::AnnounceLeave, _) => self.effects.push_back(Effect::Ended(self.report)),
        }
    }

    fn is_doing(&self, phase: DrainPhase) -> bool {
        self.doing.is_some_and(|(doing, _)| doing == phase)
    }
}

impl Machine for Drain {
    type Input = Input;
    type Effect = Effect;

    /// Handles an input. Late replies to earlier phases are ignored.
    fn handle(&mut self, now: Instant, input: Input) {
        match input {
            Input::Begin { deadline } => self.begin(now, deadline),
            Input::Answered(answer) if self.is_doing(answer.phase()) => {
                self.advance(now, Some(answer));
            }
            Input::Failed(phase) if self.is_doing(phase) => self.advance(now, None),
            Input::Answered(_) | Input::Failed(_) => {}
        }
    }

    fn handle_timeout(&mut self, now: Instant) {
        if self.doing.is_some_and(|(_, until)| until <= now) {
            self.advance(now, None);
        }
    }

    fn poll_effect(&mut self) -> Option<Effect> {
        self.effects.pop_front()
    }

    fn poll_timeout(&self) -> Option<Instant> {
        self.doing.map(|(_, until)| until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dispatch::deque::fixtures::{at_ms, id};
    use crate::id::FencingToken;

    const LIMIT_MS: u64 = STOP_PHASE_TIMEOUT.as_millis() as u64;

    fn effects(it: &mut Drain) -> Vec<Effect> {
        std::iter::from_fn(|| it.poll_effect()).collect()
    }

    fn begin(it: &mut Drain, ms: u64, deadline_ms: u64) {
        it.handle(at_ms(ms), Input::Begin { deadline: at_ms(deadline_ms) });
    }

    fn answer(it: &mut Drain, ms: u64, answer: PhaseResult) -> Vec<Effect> {
        it.handle(at_ms(ms), Input::Answered(answer));
        effects(it)
    }

    fn time_out(it: &mut Drain, ms: u64) -> Vec<Effect> {
        it.handle_timeout(at_ms(ms));
        effects(it)
    }

    fn claim() -> Claim {
        Claim { job: id(1), token: FencingToken(4) }
    }

    /// A drain that waits for its handlers until 1,000 ms.
    fn waiting() -> Drain {
        let mut it = Drain::default();
        begin(&mut it, 0, 1_000);
        assert_eq!(effects(&mut it), [Effect::CloseStealer, Effect::Do(DrainPhase::CloseDeque)]);
        let waits = answer(&mut it, 1, PhaseResult::Closed(Vec::new()));
        assert_eq!(waits, [Effect::Do(DrainPhase::AwaitHandlers)]);
        it
    }

    #[test]
    fn each_phase_starts_when_the_previous_one_completes() {
        let mut it = Drain::default();
        assert_eq!(it.poll_timeout(), None, "nothing happens before it begins");
        begin(&mut it, 0, 1_000);
        assert_eq!(effects(&mut it), [Effect::CloseStealer, Effect::Do(DrainPhase::CloseDeque)]);
        let release = answer(&mut it, 1, PhaseResult::Closed(vec![claim()]));
        assert_eq!(release, [Effect::CloseExecutor, Effect::Release(vec![claim()])]);
        assert_eq!(
            answer(&mut it, 2, PhaseResult::Released(1)),
            [Effect::Do(DrainPhase::AwaitHandlers)]
        );
        for (done, next) in [
            (DrainPhase::AwaitHandlers, vec![Effect::Do(DrainPhase::StopWorkers)]),
            (DrainPhase::StopWorkers, vec![Effect::Do(DrainPhase::StopKeeper)]),
            (DrainPhase::StopKeeper, vec![Effect::EndLease, Effect::Do(DrainPhase::Retire)]),
        ] {
            assert_eq!(answer(&mut it, 3, PhaseResult::Done(done)), next);
        }
        let report = Report { finished: true, released: 3, retired: true };
        assert_eq!(
            answer(&mut it, 4, PhaseResult::Retired(2)),
            [Effect::Do(DrainPhase::AnnounceLeave)]
        );
        assert_eq!(
            answer(&mut it, 4, PhaseResult::Done(DrainPhase::AnnounceLeave)),
            [Effect::Ended(report)]
        );
        assert_eq!(it.poll_timeout(), None);
        begin(&mut it, 5, 9);
        assert_eq!(effects(&mut it), [], "it has ended");
    }

    #[test]
    fn handlers_that_miss_the_deadline_are_dropped_before_the_lease_ends() {
        let mut it = waiting();
        assert_eq!(it.poll_timeout(), Some(at_ms(1_000)));
        assert_eq!(time_out(&mut it, 999), []);
        assert_eq!(time_out(&mut it, 1_000), [Effect::Do(DrainPhase::CancelHandlers)]);
        assert_eq!(it.poll_timeout(), Some(at_ms(1_000 + LIMIT_MS)));
        assert_eq!(
            answer(&mut it, 1_001, PhaseResult::Done(DrainPhase::AwaitHandlers)),
            [],
            "too late"
        );
        let workers = answer(&mut it, 1_002, PhaseResult::Done(DrainPhase::CancelHandlers));
        assert_eq!(workers, [Effect::Do(DrainPhase::StopWorkers)]);
        assert_eq!(it.poll_timeout(), Some(at_ms(1_002)), "no time is left for them");
        assert_eq!(time_out(&mut it, 1_002), [Effect::Do(DrainPhase::StopKeeper)]);
    }

    #[test]
    fn failed_or_timed_out_phase_counts_as_done() {
        let mut it = Drain::default();
        begin(&mut it, 0, 1_000);
        effects(&mut it);
        assert_eq!(time_out(&mut it, LIMIT_MS), [Effect::Do(DrainPhase::AwaitHandlers)]);
        let (mut now, mut seen) = (LIMIT_MS, Vec::new());
        while let Some(at) = it.poll_timeout() {
            now = now.max(at.as_micros() / 1_000);
            let phase = it.doing.expect("a step has a time").0;
            // Half of the phases fail, and the others time out.
            if seen.len() % 2 == 0 {
                it.handle(at_ms(now), Input::Failed(phase));
                seen.extend(effects(&mut it));
            } else {
                seen.extend(time_out(&mut it, now));
            }
        }
        let all = [
            Effect::Do(DrainPhase::CancelHandlers),
            Effect::Do(DrainPhase::StopWorkers),
            Effect::Do(DrainPhase::StopKeeper),
            Effect::EndLease,
            Effect::Do(DrainPhase::AnnounceLeave),
            // Handlers may still be running, so the lease is left to expire.
            Effect::Ended(Report::default()),
        ];
        assert_eq!(seen, all, "nothing was finished, released or retired");
    }

    #[test]
    fn second_shutdown_request_can_only_shorten_the_wait_for_handlers() {
        let mut it = waiting();
        begin(&mut it, 10, 5_000);
        assert_eq!(it.poll_timeout(), Some(at_ms(1_000)), "a later one changes nothing");
        begin(&mut it, 20, 50);
        assert_eq!(it.poll_timeout(), Some(at_ms(50)));
        assert_eq!(time_out(&mut it, 50), [Effect::Do(DrainPhase::CancelHandlers)]);
        let mut early = Drain::default();
        begin(&mut early, 0, 1_000);
        begin(&mut early, 1, 30);
        assert_eq!(effects(&mut early), [Effect::CloseStealer, Effect::Do(DrainPhase::CloseDeque)]);
        assert_eq!(early.poll_timeout(), Some(at_ms(LIMIT_MS)), "other steps keep their time");
        answer(&mut early, 2, PhaseResult::Closed(Vec::new()));
        assert_eq!(early.poll_timeout(), Some(at_ms(30)));
    }

    #[test]
    fn drain_ignores_replies_that_do_not_belong_to_its_current_phase() {
        let mut it = waiting();
        for late in
            [PhaseResult::Closed(vec![claim()]), PhaseResult::Released(9), PhaseResult::Retired(9)]
        {
            assert_eq!(answer(&mut it, 5, late), []);
        }
        it.handle(at_ms(5), Input::Failed(DrainPhase::Retire));
        assert_eq!(effects(&mut it), []);
        assert_eq!(it.poll_timeout(), Some(at_ms(1_000)));
    }
}
