//! Decides what happens to the jobs of a lease that has ended, and allocates generations.

use serde::{Deserialize, Serialize};

use crate::bounds::LEASE_EXPIRY_DELAY;
use crate::id::{Generation, JobId};
use crate::job::encoding::Halted;
use crate::job::{FinalCause, JobState};
use crate::sort::OrderBy;
use crate::store::bounds::NUMBER_MAX;
use crate::store::error::{StoreError, StoreResult};
use crate::time::micros;

/// The default number of node crashes after which a job is marked dead. A crash counts only if the
/// job ran alone. One or two can be coincidence; after three, the job is the likely cause.
pub const CRASH_BUDGET: u32 = 3;

/// The default number of lease expiries that may interrupt a job before it is marked dead. This
/// allows for a laptop that is suspended every night for months.
const LEASE_EXPIRY_BUDGET: u32 = 100;

/// The number of strikes (lease expiries presumed to be crashes) that make a job a crash suspect.
/// One strike is not enough, because machines are lost too often to rerun all of their jobs alone
/// each time.
const STRIKES_OF_SUSPECT: u32 = 2;

/// The error recorded for a job whose node crashed while the job was running.
pub const INTERRUPTED: &str = "interrupted by the crash of its node";

/// The error recorded for a job whose node's lease expired while the job was running.
pub const LEASE_EXPIRED: &str = "interrupted by the expiry of its node's lease";

/// The error recorded for a job with one attempt that was aborted by the shutdown of its node.
pub const STOPPED: &str = "interrupted by the shutdown of its node";

/// The way a lease ended. The discriminants are stored in databases and must not change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum LeaseEnd {
    /// The node's process is known to have exited, or a handler has brought the node down.
    Crash = 1,
    /// The lease expired. This is presumed to be a crash until its process registers again.
    Lapse = 2,
    /// The node shut down gracefully, or was about to.
    Stop = 3,
    /// The lease's own process has replaced it by registering again. This value is never stored.
    Replaced = 4,
}

impl LeaseEnd {
    /// Returns how a reaped lease ended, if its node did not declare that in advance. `ended` is
    /// whether the node's process is known to have exited.
    pub const fn of_reap(ended: bool) -> Self {
        if ended { Self::Crash } else { Self::Lapse }
    }

    /// Like `of_reap`, for a lease that is replaced by a new registration.
    pub const fn of_registration(ended: bool) -> Self {
        if ended { Self::Crash } else { Self::Replaced }
    }

    /// Returns the error to record for a job that was interrupted in this way.
    const fn error(self) -> &'static str {
        match self {
            Self::Crash => INTERRUPTED,
            Self::Lapse | Self::Replaced => LEASE_EXPIRED,
            Self::Stop => STOPPED,
        }
    }

    /// Converts a stored discriminant, or returns `None` if it is unknown.
    pub const fn from_number(number: u8) -> Option<Self> {
        match number {
            1 => Some(Self::Crash),
            2 => Some(Self::Lapse),
            3 => Some(Self::Stop),
            _ => None,
        }
    }
}

/// Limits how many node crashes and lease expiries a job survives before it is marked dead.
///
/// The effect on a started job depends on how its node went away:
///
/// - **Crash.** The node has reported it, or its process was seen to exit before its lease expired.
///   Every job that the node had started uses up an attempt, because any of them may
///   have caused the crash. A job with no attempts left is dead, so crashes and handler failures
///   together never start a job more than `max_attempts` times. Each job that has attempts left is
///   then retried alone, to find out which one causes the crash. If the node crashes while a job is
///   the only one started, the crash counts against that job's
///   [`crash_budget`](Self::crash_budget). Messages to durable actors keep running even while a job
///   is retried alone. A crash therefore counts against each started message that was already being
///   retried after an earlier crash. The job that was being retried alone is charged only if there
///   is no such message.
/// - **Lease expiry.** The attempt is not counted, because nothing may have failed. The expiry counts
///   against the job's [`lapse_budget`](Self::lapse_budget), and the job is due again after 1
///   second ([`LEASE_EXPIRY_DELAY`]). Unless the node's process
///   registers again, it is presumed to have crashed. After two such expiries the job is retried
///   alone, and those that follow count against its `crash_budget`.
/// - **Shutdown.** A handler that is aborted by an orderly shutdown costs the job nothing.
///
/// In all three cases, a started job that has only one attempt is marked dead.
///
/// A flow that has stored a step halts instead of dying, so a crash runs no compensation. Each step
/// that it stores after a crash resets its counts.
#[doc(alias = "poison_job")]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CrashRule {
    /// The job is marked dead after its node has crashed this many times while running only that
    /// job. Must be at least 1. Defaults to 3.
    pub crash_budget: u32,
    /// The job is marked dead after its node's lease has expired this many times while the job was
    /// running. Must be at least 1. Defaults to 100.
    pub lapse_budget: u32,
}

impl Default for CrashRule {
    fn default() -> Self {
        Self { crash_budget: CRASH_BUDGET, lapse_budget: LEASE_EXPIRY_BUDGET }
    }
}

/// The number of node crashes and lease expiries counted against a job. See [`CrashRule`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Charges {
    /// The number of node crashes that were attributed to this job.
    pub crashes: u32,
    /// The number of times that a node's lease expired while this job was running.
    pub lapses: u32,
}

/// A job that a node holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HeldJob {
    /// The job's position in the order of the node's starts, or `None` if it is not started.
    pub started: Option<u64>,
    /// The crashes and lease expiries charged to the job so far.
    pub charges: Charges,
    /// How many of the job's lease expiries are presumed to be crashes, because the lease's process
    /// has not registered again.
    pub strikes: u32,
    /// Whether the job is on its last attempt.
    pub is_last: bool,
    /// Whether the job [runs only once](crate::job::JobSpec::runs_once).
    pub runs_once: bool,
    /// Whether the job was cancelled while it ran.
    pub is_cancelled: bool,
    /// Whether the job is a [message](crate::job::JobSpec::is_message) to an actor, which needs no slot.
    pub is_message: bool,
    /// Whether the job has stored a step.
    pub is_flow: bool,
    /// Whether the job is a crash suspect: it was running at an earlier crash, and its handler has
    /// not returned since.
    pub is_suspect: bool,
}

/// The changes to a job when its node's lease ends.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Orphaned {
    /// The new state: queued, dead, cancelled, or failed if the job has to wait for
    /// [`LEASE_EXPIRY_DELAY`].
    pub state: JobState,
    /// Whether the job is a flow that halts. Its state is then failed.
    pub halts: bool,
    /// Whether the job's handler had started running.
    pub had_begun: bool,
    /// Whether the started attempt is refunded.
    pub is_uncounted: bool,
    /// The job's updated counts of crashes and lease expiries.
    pub charges: Charges,
    /// Whether the job becomes a crash suspect, which gets an exclusive run. If `false`, an
    /// existing suspect remains one.
    pub is_suspect: bool,
    /// The job's updated number of strikes.
    pub strikes: u32,
    /// The strike that the job has just received.
    pub strike: Option<Strike>,
    /// The job's new error, or `None` to keep the current one.
    pub error: Option<String>,
}

/// A lease expiry that counts against a job as a presumed crash. The names are stored in databases
/// and must not change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Strike {
    /// The strike had no further consequence.
    Counted,
    /// The strike made the job a crash suspect.
    Suspected,
    /// The strike was charged to the job's crash budget.
    Charged,
}

/// The strikes that jobs received when one lease expired, which are stored with that lease. If the
/// lease's process registers again, it has not crashed. The strikes and their consequences are then
/// withdrawn from the unfinished jobs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Strikes(pub Vec<(JobId, Strike)>);

impl Strikes {
    /// Adds the job's new strike, if it has one.
    pub fn add(&mut self, job: JobId, orphaned: &Orphaned) {
        self.0.extend(orphaned.strike.map(|strike| (job, strike)));
    }

    /// Returns the stored form, or `None` if there are no strikes.
    pub fn encode(&self) -> Option<String> {
        serde_json::to_string(&self.0).ok().filter(|_| !self.0.is_empty())
    }

    /// Reads the stored form. Unreadable strikes are skipped, so that the node can still register.
    pub fn decode(stored: Option<&str>) -> Self {
        Self(stored.and_then(|json| serde_json::from_str(json).ok()).unwrap_or_default())
    }
}

impl CrashRule {
    /// Decides what happens to the jobs that a node holds when its lease ends. Returns one decision
    /// for each job in `held`, in the same order.
    ///
    /// A node marks jobs as started in the store ahead of time, while they still wait for a free
    /// slot. This method therefore assumes that only the first `slots` marked jobs have actually
    /// run. A later job may have run too, if an earlier job had finished without its result being
    /// stored yet. To be safe, a marked job that must not run again is always treated as having
    /// run. A started message to a durable actor is also treated as having run, because it needs no
    /// slot.
    #[doc(hidden)]
    pub fn orphan(self, end: LeaseEnd, slots: u32, held: &[HeldJob]) -> Vec<Orphaned> {
        let jobs = held.iter().filter(|job| !job.is_message);
        let mut starts: Vec<u64> = jobs.filter_map(|job| job.started).collect();
        starts.order_by(Ord::cmp);
        let ahead = starts.get(slots as usize).copied().unwrap_or(u64::MAX);
        let started = || held.iter().filter(|job| job.started.is_some());
        let was_alone = started().count() == 1;
        let blames_job = starts.len() == 1 && !started().any(|it| it.is_message && it.is_suspect);
        let orphan = |job: &HeldJob| {
            let (is_started, is_crash) = (job.started.is_some(), end == LeaseEnd::Crash);
            let is_cancelled = is_started && job.is_cancelled;
            let is_over = is_started && (job.runs_once || (is_crash && job.is_last));
            let had_begun = job.started.is_some_and(|nth| job.is_message || nth < ahead) || is_over;
            let is_blamed = was_alone || job.is_suspect && (job.is_message || blames_job);
            let mut orphaned = Orphaned {
                state: JobState::Queued,
                halts: false,
                had_begun,
                is_uncounted: is_started && !is_crash && !job.runs_once,
                charges: job.charges,
                is_suspect: is_started && is_crash,
                // Cap the strikes at the number of lease expiries, so that a manual retry, which
                // resets that number, also resets the strikes.
                strikes: job.strikes.min(job.charges.lapses),
                strike: None,
                error: None,
            };
            match end {
                _ if is_cancelled => orphaned.state = JobState::Cancelled,
                LeaseEnd::Crash if is_blamed && is_started => self.charge_crash(&mut orphaned),
                LeaseEnd::Crash if had_begun => orphaned.error = Some(INTERRUPTED.into()),
                LeaseEnd::Lapse if had_begun => {
                    self.charge_lease_expiry(&mut orphaned);
                    self.strike(&mut orphaned, job.is_suspect, is_blamed);
                }
                LeaseEnd::Replaced if had_begun => self.charge_lease_expiry(&mut orphaned),
                _ => {}
            }
            if is_over && !orphaned.state.is_final() {
                orphaned.state = JobState::Dead;
                orphaned.error = Some(format!("{}, and has no attempt left", end.error()));
            }
            if job.is_flow && orphaned.state == JobState::Dead {
                orphaned.halt();
            }
            orphaned
        };
        held.iter().map(orphan).collect()
    }

    fn strike(self, job: &mut Orphaned, was_suspect: bool, is_blamed: bool) {
        if job.state.is_final() {
            return;
        }
        job.strikes += 1;
        job.is_suspect = !was_suspect && job.strikes >= STRIKES_OF_SUSPECT;
        job.strike = Some(if was_suspect && is_blamed {
            self.charge_crash(job);
            Strike::Charged
        } else if job.is_suspect {
            Strike::Suspected
        } else {
            Strike::Counted
        });
    }

    fn charge_crash(self, job: &mut Orphaned) {
        let count = job.charges.crashes.saturating_add(1);
        job.charges.crashes = count;
        if count >= self.crash_budget {
            job.dead_letter(INTERRUPTED, count);
        } else {
            job.error = Some(INTERRUPTED.into());
        }
    }

    fn charge_lease_expiry(self, job: &mut Orphaned) {
        let count = job.charges.lapses.saturating_add(1);
        job.charges.lapses = count;
        if count >= self.lapse_budget {
            job.dead_letter(LEASE_EXPIRED, count);
        } else {
            job.state = JobState::Failed;
            job.error = Some(LEASE_EXPIRED.into());
        }
    }
}

impl Orphaned {
    fn dead_letter(&mut self, error: &str, count: u32) {
        let times = if count == 1 { "once".into() } else { format!("{count} times") };
        self.state = JobState::Dead;
        self.error = Some(format!("{error} {times}"));
    }

    /// Keeps a flow for an operator, whose retry then has the full budgets.
    fn halt(&mut self) {
        (self.state, self.halts, self.is_uncounted) = (JobState::Failed, true, true);
        (self.charges, self.strikes, self.strike) = (Charges::default(), 0, None);
    }

    /// Returns the delay after which a failed job is due, in milliseconds.
    pub fn delay_ms(&self) -> u64 {
        micros(if self.halts { Halted::DELAY } else { LEASE_EXPIRY_DELAY }) / 1_000
    }

    /// Returns the cause to store with the new state.
    pub fn cause(&self) -> Option<FinalCause> {
        (self.state == JobState::Dead).then_some(FinalCause::Interrupted)
    }
}

/// Returns the generation after `previous`, or `at_least` if that is greater. `previous` is 0 for a
/// new node.
///
/// # Errors
/// Returns [`StoreError::Unusable`] if the generation is too large for a database to store.
pub fn next_generation(previous: u64, at_least: Generation) -> StoreResult<Generation> {
    let next = Generation(previous).next().max(at_least);
    if next.0 > NUMBER_MAX {
        return Err(StoreError::Unusable(format!(
            "cannot register this node: its generation (registration number) would be {next}, \
             but the store can hold at most {NUMBER_MAX}"
        )));
    }
    Ok(next)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn started(position: u64, crashes: u32, lapses: u32) -> HeldJob {
        let charges = Charges { crashes, lapses };
        let started = Some(position);
        HeldJob {
            started,
            charges,
            strikes: 0,
            is_last: false,
            runs_once: false,
            is_flow: false,
            is_cancelled: false,
            is_message: false,
            is_suspect: false,
        }
    }

    /// Returns the expected changes after a lease expiry or a shutdown, which create no crash
    /// suspects.
    fn orphaned(state: JobState, had_begun: bool, charges: (u32, u32), error: &str) -> Orphaned {
        let (crashes, lapses) = charges;
        Orphaned {
            state,
            halts: false,
            had_begun,
            is_uncounted: false,
            charges: Charges { crashes, lapses },
            is_suspect: false,
            strikes: 0,
            strike: None,
            error: (!error.is_empty()).then(|| error.to_owned()),
        }
    }

    fn suspect(state: JobState, had_begun: bool, charges: (u32, u32), error: &str) -> Orphaned {
        Orphaned { is_suspect: true, ..orphaned(state, had_begun, charges, error) }
    }

    #[test]
    fn crash_costs_started_jobs_an_attempt_and_makes_them_suspects() {
        let waiting = HeldJob { started: None, ..started(0, 0, 0) };
        let held = [started(9, 0, 7), waiting, started(4, 1, 0), started(5, 2, 0)];
        assert_eq!(
            CrashRule::default().orphan(LeaseEnd::Crash, 2, &held),
            [
                suspect(JobState::Queued, false, (0, 7), ""),
                orphaned(JobState::Queued, false, (0, 0), ""),
                suspect(JobState::Queued, true, (1, 0), INTERRUPTED),
                suspect(JobState::Queued, true, (2, 0), INTERRUPTED),
            ]
        );
    }

    #[test]
    fn crash_counts_against_the_crash_budget_of_a_job_that_was_running_alone() {
        let waiting = HeldJob { started: None, ..started(0, 0, 0) };
        let alone = |rule: CrashRule, crashes| {
            rule.orphan(LeaseEnd::Crash, 4, &[started(5, crashes, 0), waiting]).swap_remove(0)
        };
        let rule = CrashRule::default();
        assert_eq!(alone(rule, 1), suspect(JobState::Queued, true, (2, 0), INTERRUPTED));
        let third = "interrupted by the crash of its node 3 times";
        assert_eq!(alone(rule, 2), suspect(JobState::Dead, true, (3, 0), third));
        let once = alone(CrashRule { crash_budget: 1, ..rule }, 0);
        assert_eq!(once.error.as_deref(), Some("interrupted by the crash of its node once"));
    }

    #[test]
    fn lease_expiries_are_counted_separately_from_attempts() {
        let (rule, expiry) = (CrashRule::default(), LeaseEnd::Replaced);
        let held = [started(1, 2, 0), started(2, 2, LEASE_EXPIRY_BUDGET - 1), started(3, 2, 5)];
        let ended = rule.orphan(expiry, 2, &held);
        assert!(ended.iter().all(|job| job.is_uncounted));
        let counted = |orphaned: &Orphaned| Orphaned { is_uncounted: false, ..orphaned.clone() };
        let too_often = "interrupted by the expiry of its node's lease 100 times";
        assert_eq!(
            ended.iter().map(counted).collect::<Vec<_>>(),
            [
                orphaned(JobState::Failed, true, (2, 1), LEASE_EXPIRED),
                orphaned(JobState::Dead, true, (2, LEASE_EXPIRY_BUDGET), too_often),
                orphaned(JobState::Queued, false, (2, 5), ""),
            ]
        );
        let stopped = rule.orphan(LeaseEnd::Stop, 1, &held[..1]);
        let uncounted =
            Orphaned { is_uncounted: true, ..orphaned(JobState::Queued, true, (2, 0), "") };
        assert_eq!(stopped, [uncounted], "it was cut off, and has not failed");
    }

    #[test]
    fn lease_expiry_counts_as_a_crash_only_for_a_crash_suspect_that_ran_alone() {
        let strikes = |held: &[HeldJob]| -> Vec<_> {
            let ended = CrashRule::default().orphan(LeaseEnd::Lapse, 4, held);
            ended.iter().map(|job| (job.strike.unwrap(), job.charges.crashes)).collect()
        };
        let struck = HeldJob { strikes: 1, ..started(1, 0, 1) };
        let retried = HeldJob { strikes: 5, ..started(2, 0, 0) };
        let suspect = HeldJob { is_suspect: true, ..struck };
        let message = HeldJob { is_message: true, ..suspect };
        assert_eq!(strikes(&[struck]), [(Strike::Suspected, 0)]);
        assert_eq!(strikes(&[suspect]), [(Strike::Charged, 1)]);
        assert_eq!(strikes(&[suspect, retried]), [(Strike::Counted, 0); 2]);
        assert_eq!(strikes(&[suspect, message]), [(Strike::Counted, 0), (Strike::Charged, 1)]);
    }

    #[test]
    fn started_job_that_must_not_run_again_is_marked_dead_when_its_lease_ends() {
        let rule = CrashRule::default();
        let last = HeldJob { is_last: true, ..started(1, 0, 0) };
        let once = HeldJob { runs_once: true, ..started(2, 0, 0) };
        let waits = HeldJob { started: None, ..once };
        let over = |what: &str| format!("{what}, and has no attempt left");
        let crashed = suspect(JobState::Dead, true, (0, 0), &over(INTERRUPTED));
        assert_eq!(
            rule.orphan(LeaseEnd::Crash, 1, &[last, once, waits]),
            [crashed.clone(), crashed, orphaned(JobState::Queued, false, (0, 0), "")],
            "also where it may have been started ahead of its slot"
        );
        for (end, lapses, what) in
            [(LeaseEnd::Replaced, 1, LEASE_EXPIRED), (LeaseEnd::Stop, 0, STOPPED)]
        {
            let ended = rule.orphan(end, 1, &[last, once, waits]);
            assert!(ended[0].is_uncounted && ended[0].state != JobState::Dead);
            assert_eq!(ended[1], orphaned(JobState::Dead, true, (0, lapses), &over(what)));
            assert_eq!(ended[2], orphaned(JobState::Queued, false, (0, 0), ""));
            assert_eq!(ended[1].cause(), Some(FinalCause::Interrupted));
        }
    }

    #[test]
    fn job_cancelled_while_running_is_not_requeued_when_its_lease_ends() {
        let cancelled = HeldJob { is_cancelled: true, is_last: true, ..started(1, 2, 0) };
        for end in [LeaseEnd::Crash, LeaseEnd::Lapse, LeaseEnd::Stop] {
            let ended = &CrashRule::default().orphan(end, 1, &[cancelled])[0];
            assert_eq!((ended.state, &ended.error), (JobState::Cancelled, &None), "by {end:?}");
        }
    }

    #[test]
    fn next_generation_exceeds_the_previous_and_respects_the_minimum() {
        assert_eq!(next_generation(0, Generation(0)), Ok(Generation(1)));
        assert_eq!(next_generation(7, Generation(3)), Ok(Generation(8)));
        assert_eq!(next_generation(7, Generation(90)), Ok(Generation(90)));
        assert!(matches!(next_generation(7, Generation(u64::MAX)), Err(StoreError::Unusable(_))));
        assert!(matches!(next_generation(NUMBER_MAX, Generation(0)), Err(StoreError::Unusable(_))));
    }

    #[test]
    fn flow_halts_where_a_job_would_die() {
        let spent =
            [started(1, CRASH_BUDGET - 1, 0), HeldJob { runs_once: true, ..started(1, 0, 0) }];
        for job in spent {
            let orphan = |job| CrashRule::default().orphan(LeaseEnd::Crash, 1, &[job]).remove(0);
            assert_eq!(orphan(job).state, JobState::Dead);
            let flow = orphan(HeldJob { is_flow: true, ..job });
            assert!(Halted::matches(flow.state, std::time::Duration::from_millis(flow.delay_ms())));
            assert_eq!((flow.charges, flow.is_uncounted), (Charges::default(), true));
        }
    }
}
