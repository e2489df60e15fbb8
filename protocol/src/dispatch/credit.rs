//! Decides how many jobs an executor takes in addition to its slots.
//!
//! Committing a job's start takes time, and a slot that waits for the commit is idle. An executor
//! therefore grants more credits than it has slots, and commits the extra starts while other jobs
//! run. The surplus is the number of jobs that finish during one start commit, plus one. A fixed
//! surplus of one would leave slots idle whenever a commit takes longer than the job duration
//! divided by the slots.
//!
//! The surplus is capped at the number of slots, or at the jobs that the slots finish within
//! [`WORK_AHEAD`] if that is more. Jobs that take microseconds are thus started by the hundred in
//! one commit, even on a node with few slots.
//!
//! A job that is started early can no longer be stolen, does not yield to a higher priority, and
//! shows as running before it runs. So no job is started early if the gain would be small. The gain
//! is small if jobs last more than [`AHEAD_GAIN`] times as long as committing a start. Nor is a job
//! started early before both durations have been measured.
//!
//! Under a backlog, credits are granted in batches so that many starts share one round trip to the
//! store. The executor takes up to two extra jobs per slot. This surplus is refilled only when it
//! has fallen to the number of jobs that finish during one start commit.
//!
//! A backlog is assumed if the slots are busy and a job has arrived since the last refill after a
//! long wait. A wait is long if it lasted one job duration, and at least [`WORK_AHEAD`]. Very short
//! jobs may never wait that long, so a backlog is also assumed if the executor holds several jobs
//! per slot.

use std::time::Duration;

use super::bounds::{STARTED_AHEAD_WAIT, WORK_AHEAD};
use crate::bounds::JOBS_AHEAD_MAX;
use crate::fair::bounds::BATCH_SERVICE_MAX;
use crate::time::ewma::ewma;
use crate::time::{Instant, micros};

/// The amount of work that one claim takes from a store with a backlog. It spreads the fixed cost
/// of a round trip over many jobs, and other nodes can still steal them.
const CLAIM_AHEAD: Duration = Duration::from_millis(500);

/// The longest time that a job's completion is held back so that it can be committed with the next
/// batch of starts. If the node crashes during this time, the job runs again.
const COMPLETION_HOLD_MAX: Duration = BATCH_SERVICE_MAX;

/// The maximum time that a job whose start was committed in advance waits for a free slot. A limit
/// that a user sets during this wait does not apply to the job.
pub const STARTED_AHEAD_WAIT_MAX: Duration = Duration::from_secs(1);

/// Jobs that run longer than this are never started before a slot is free, however slow a start
/// commit is, because other nodes could run them instead.
const AHEAD_SERVICE_MAX: Duration = Duration::from_secs(1);

/// An executor starts jobs before a slot is free if slots would otherwise be idle for more than
/// `1 / AHEAD_GAIN` of the time.
pub const AHEAD_GAIN: u64 = 50;

/// The number of jobs per slot above which the executor assumes a backlog, however briefly the jobs
/// waited.
const BACKLOG_ROUNDS: usize = 4;

/// The credits of one executor.
#[derive(Clone, Debug)]
pub struct CreditLine {
    slots: usize,
    /// The number of granted credits that are unspent, or whose job has not left its slot.
    granted: usize,
    start_us: u64,
    /// The smoothed time for which one credit's job or chunk holds its slot.
    service_us: u64,
    /// The smoothed slot time per job. It is less than `service_us` if jobs run in chunks.
    job_us: u64,
    /// The longest wait of the jobs that arrived since the last refill.
    waited_us: u64,
    /// See [`ExecutorPace::unused`].
    unused: Duration,
    /// The time up to which `unused` is counted.
    observed_at: Instant,
    is_batching: bool,
    /// Whether the next grant refills the batch of credits even if much of the batch is left.
    is_refill_due: bool,
    /// The least that the next grant gives.
    passed_on: usize,
}

impl CreditLine {
    /// Creates the credit line of an executor with `slots` slots. With 0 slots, it never grants a
    /// credit.
    pub fn new(slots: usize) -> Self {
        Self {
            slots,
            granted: 0,
            start_us: 0,
            service_us: 0,
            job_us: 0,
            waited_us: 0,
            unused: Duration::ZERO,
            observed_at: Instant::ZERO,
            is_batching: false,
            is_refill_due: false,
            passed_on: 0,
        }
    }

    /// Returns the additional credits to give out. `in_hand` is the number of jobs that the
    /// executor has.
    pub fn grant(&mut self, in_hand: usize) -> usize {
        let more = self.lacking(in_hand).max(std::mem::take(&mut self.passed_on));
        self.granted += more;
        more
    }

    fn lacking(&mut self, in_hand: usize) -> usize {
        let is_due = std::mem::take(&mut self.is_refill_due);
        if self.is_batching && !is_due && self.granted > self.slots + self.refill_mark() {
            return 0;
        }
        let waited_us = std::mem::take(&mut self.waited_us);
        let is_busy = in_hand >= self.slots.min(self.granted);
        let has_waited = waited_us >= self.service_us.max(micros(WORK_AHEAD));
        let has_backlog = (is_busy && has_waited) || in_hand / BACKLOG_ROUNDS > self.slots;
        self.is_batching =
            has_backlog && (1..=micros(BATCH_SERVICE_MAX)).contains(&self.service_us);
        let target = match self.is_batching {
            true => self.slots.saturating_add(self.batch()),
            false => self.unbatched(),
        };
        target.saturating_sub(self.granted)
    }

    /// Makes the next [`grant`](Self::grant) replace the credit of a job that is leaving, even if
    /// the executor has too many.
    pub fn pass_on(&mut self) {
        self.passed_on += 1;
    }

    /// Makes the next [`grant`](Self::grant) refill the batch of credits even if it has not run
    /// low.
    pub fn refill(&mut self) {
        self.is_refill_due = true;
    }

    /// Returns `true` if credits are granted in batches, because there is a backlog.
    pub fn is_batching(&self) -> bool {
        self.is_batching
    }

    /// Returns how long a job's completion can be held back to be committed with the next batch of
    /// starts.
    pub fn completion_hold(&self) -> Duration {
        Duration::from_micros(self.service_us.saturating_mul(2))
            .clamp(WORK_AHEAD, COMPLETION_HOLD_MAX)
    }

    /// Returns the deque and claim sizes that keep the slots busy at the current job duration.
    pub fn pace(&self) -> ExecutorPace {
        // Deque and claim sizes are numbers of jobs, so use the time per job even if a chunk of
        // jobs shares one credit.
        let jobs = Self { service_us: self.job_us, ..*self };
        let claim = match jobs.service_us {
            0 => self.slots,
            long if long > micros(AHEAD_SERVICE_MAX) => 0,
            _ if self.is_batching => {
                jobs.jobs_within(CLAIM_AHEAD).max(jobs.batch().saturating_mul(3))
            }
            _ => jobs.jobs_within(CLAIM_AHEAD).max(self.slots.saturating_mul(2)),
        };
        ExecutorPace {
            slots: self.slots,
            // Room for one batch of jobs to start, and for the claim that replaces those jobs.
            capacity: 2 * jobs.work_ahead(),
            low_water: if self.is_batching { jobs.batch() } else { jobs.work_ahead() / 4 },
            claim: claim.min(JOBS_AHEAD_MAX),
            service_us: jobs.service_us,
            is_batching: self.is_batching,
            spare_credits: self.granted.saturating_sub(self.unbatched()),
            unused: self.unused,
        }
    }

    /// Records that since the previous call, `running` of the executor's `in_hand` jobs have held a
    /// slot.
    pub fn observe_slots(&mut self, now: Instant, running: usize, in_hand: usize) {
        let unused = u32::try_from(in_hand.min(self.slots).saturating_sub(running));
        let time = now.saturating_since(self.observed_at);
        self.unused = self.unused.saturating_add(time.saturating_mul(unused.unwrap_or(u32::MAX)));
        self.observed_at = self.observed_at.max(now);
    }

    /// Records how long an arriving job had been due.
    pub fn observe_wait(&mut self, waited: Duration) {
        self.waited_us = self.waited_us.max(micros(waited));
    }

    /// Returns the number of credits that are unspent, or whose job has not left its slot.
    pub fn granted(&self) -> usize {
        self.granted
    }

    /// Takes back the credits of `jobs` jobs that have left the executor.
    pub fn give_back(&mut self, jobs: usize) {
        self.granted = self.granted.saturating_sub(jobs);
    }

    /// Counts jobs that are in the executor without a credit.
    pub fn take_again(&mut self, jobs: usize) {
        self.granted += jobs;
    }

    /// Records how long a start took to commit.
    pub fn observe_start(&mut self, took: Duration) {
        smooth(&mut self.start_us, took);
    }

    /// Returns the smoothed time that a start takes to commit.
    pub fn start_time(&self) -> Duration {
        Duration::from_micros(self.start_us)
    }

    /// Records how long a job held its slot.
    pub fn observe_service(&mut self, took: Duration) {
        self.observe_chunk(took, 1);
    }

    /// Records that `jobs` jobs have held one slot together for `took`.
    pub fn observe_chunk(&mut self, took: Duration, jobs: usize) {
        smooth(&mut self.service_us, took);
        (0..jobs).for_each(|_| smooth(&mut self.job_us, took / jobs as u32));
    }

    /// Raises the estimated job duration to `so_far`, the mean age of the running jobs. The
    /// estimate falls again when shorter jobs finish.
    pub fn observe_running(&mut self, so_far: Duration) {
        self.service_us = self.service_us.max(micros(so_far));
        self.job_us = self.job_us.max(micros(so_far));
    }

    /// Returns the smoothed slot time per job, in microseconds, or 0 while none has run.
    pub fn job_us(&self) -> u64 {
        self.job_us
    }

    /// Returns the smoothed slot time per job or chunk, in microseconds, or 0 if none has run.
    pub fn service_us(&self) -> u64 {
        self.service_us
    }

    /// Estimates how many jobs the slots finish in `time`. Returns 0 if no job has run.
    pub fn jobs_within(&self, time: Duration) -> usize {
        ExecutorPace { slots: self.slots, service_us: self.service_us, ..ExecutorPace::default() }
            .jobs_within(time)
    }

    /// Returns how long a job may wait for a slot if it was started ahead. After that, its start is
    /// undone. The time is three job durations, plus two more for the earlier jobs in a batch.
    pub fn ahead_wait(&self) -> Duration {
        let service = Duration::from_micros(self.service_us);
        let wait = match self.is_batching {
            true => 5 * service,
            false => 3 * u32::from(self.is_ahead()) * service,
        };
        wait.clamp(STARTED_AHEAD_WAIT, STARTED_AHEAD_WAIT_MAX)
    }

    /// Whether the starts of jobs are committed before a slot is free.
    fn is_ahead(&self) -> bool {
        let longest = self.start_us.saturating_mul(AHEAD_GAIN).min(micros(AHEAD_SERVICE_MAX));
        (1..=longest).contains(&self.service_us)
    }

    /// Returns the number of credits that the executor has without a backlog.
    pub fn unbatched(&self) -> usize {
        if self.slots == 0 || !self.is_ahead() {
            return self.slots;
        }
        let starts_us = (self.slots as u64).saturating_mul(self.start_us);
        let finish_meanwhile = starts_us.div_ceil(self.service_us);
        // Add one to the average, because starts are not evenly spaced.
        let ahead = usize::try_from(finish_meanwhile.saturating_add(1)).unwrap_or(usize::MAX);
        self.slots.saturating_add(ahead.min(self.surplus_max()))
    }

    fn work_ahead(&self) -> usize {
        self.jobs_within(WORK_AHEAD).min(JOBS_AHEAD_MAX)
    }

    fn surplus_max(&self) -> usize {
        self.work_ahead().max(self.slots)
    }

    /// Returns the number of credits beyond the slots under a backlog: up to two per slot, or more
    /// for very short jobs.
    fn batch(&self) -> usize {
        self.jobs_within(BATCH_SERVICE_MAX)
            .min(self.slots.saturating_mul(2))
            .max(self.surplus_max())
    }

    /// Returns the number of surplus credits at or below which a batch is refilled. It is at most
    /// half a batch, so that batches stay large on a slow store.
    fn refill_mark(&self) -> usize {
        let finish_meanwhile = self.jobs_within(Duration::from_micros(self.start_us));
        finish_meanwhile.max(1).min(self.batch() / 2)
    }
}

fn smooth(known: &mut u64, sample: Duration) {
    let us = micros(sample).max(1);
    let average = |known| micros(ewma(Duration::from_micros(known), Duration::from_micros(us)));
    *known = if *known == 0 { us } else { average(*known) };
}

/// How busy a node's slots are, and how many jobs it needs in advance to keep them busy.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ExecutorPace {
    /// The maximum number of concurrent jobs.
    pub slots: usize,
    /// The minimum capacity of the deque. It exceeds the configured one only if jobs are short.
    pub capacity: usize,
    /// The deque requests more jobs at or below this length.
    pub low_water: usize,
    /// The size of a claim from a store with a backlog. It is 0 if jobs are long.
    pub claim: usize,
    /// The number of credits that were granted only to fill a batch. An insert or a claim must not
    /// use them to start jobs, because only the executor decides which jobs are started so long
    /// before a slot is free.
    pub spare_credits: usize,
    /// The smoothed slot time per job, or 0 if no job has run.
    pub service_us: u64,
    /// Whether the executor starts jobs in batches, because there is a backlog.
    pub is_batching: bool,
    /// The total time for which slots have been free while jobs waited for their starts to be
    /// committed. Slots that a limit or a lack of jobs keeps free do not count.
    pub unused: Duration,
}

impl ExecutorPace {
    /// Returns how many jobs the slots finish in `time`, or 0 while none has run.
    pub fn jobs_within(&self, time: Duration) -> usize {
        let work_us = (self.slots as u64).saturating_mul(micros(time));
        usize::try_from(work_us.checked_div(self.service_us).unwrap_or(0)).unwrap_or(usize::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(n: u64) -> Duration {
        Duration::from_millis(n)
    }

    #[test]
    fn no_extra_credits_are_granted_until_jobs_are_measured_to_be_short() {
        let mut line = CreditLine::new(4);
        line.observe_start(ms(1));
        assert_eq!(line.grant(0), 4, "nothing is known of jobs");
        assert_eq!(line.grant(0), 0);
        line.observe_service(ms(1_000));
        assert_eq!(line.grant(0), 0);
        for _ in 0..100 {
            line.observe_service(ms(40));
        }
        assert_eq!(line.grant(0), 2, "a start that takes any time is covered");
    }

    #[test]
    fn slow_start_commits_add_at_most_one_extra_credit_per_slot() {
        let mut line = CreditLine::new(8);
        line.observe_service(ms(20));
        line.observe_start(ms(5));
        assert_eq!(line.grant(0), 8 + 2 + 1);
        for _ in 0..100 {
            line.observe_start(ms(500));
        }
        assert_eq!(line.grant(0), 16 - 11, "never more than twice the slots");
        for _ in 0..100 {
            line.observe_start(Duration::ZERO);
        }
        line.give_back(3);
        assert_eq!(line.grant(0), 0, "granted too many: the next to leave is not replaced");
        line.give_back(6);
        assert_eq!(line.grant(0), 1, "starts cost nothing beside jobs: none is ahead");
    }

    #[test]
    fn very_short_jobs_get_hundreds_of_extra_credits() {
        let mut line = CreditLine::new(4);
        line.observe_service(Duration::from_micros(100));
        line.observe_start(ms(2));
        assert_eq!((line.grant(0), line.jobs_within(ms(20))), (4 + 80 + 1, 800));
        for _ in 0..100 {
            line.observe_start(ms(500));
        }
        assert_eq!(line.grant(0), 800 - 81, "a slow store does not make it take all there is");
    }

    #[test]
    fn job_started_in_advance_waits_about_three_job_durations_for_a_slot() {
        for (service_ms, start_ms, wait_ms) in
            [(0, 0, 250), (1, 2, 250), (300, 6, 900), (300, 1, 250), (1_000, 100, 1_000)]
        {
            let mut line = CreditLine::new(2);
            line.observe_start(ms(start_ms));
            line.observe_service(ms(service_ms));
            assert_eq!(line.ahead_wait(), ms(wait_ms), "{service_ms} ms, started in {start_ms}");
        }
        let mut line = CreditLine::new(2);
        line.observe_start(ms(100));
        line.observe_service(ms(1_001));
        assert_eq!((line.ahead_wait(), line.grant(0)), (ms(250), 2), "a start is little beside it");
    }

    #[test]
    fn job_started_in_advance_never_waits_more_than_a_second_for_a_slot() {
        let longest = ms(1_000);
        for seed in 0..500 {
            let mut rng = fastrand::Rng::with_seed(seed);
            let mut line = CreditLine::new(rng.usize(1..9));
            for _ in 0..40 {
                let time = Duration::from_micros(1 << rng.u32(..28));
                match rng.u8(..6) {
                    0 => line.observe_start(time),
                    1 => line.observe_service(time),
                    2 => line.observe_running(time),
                    3 => line.observe_wait(time),
                    4 => line.give_back(rng.usize(..4)),
                    _ => _ = line.grant(line.granted()),
                }
                assert!(line.ahead_wait() <= longest, "seed {seed}: {line:?}");
            }
        }
    }

    #[test]
    fn job_started_in_advance_waits_at_most_a_second_if_running_jobs_slow_down() {
        let mut line = measured(ms(100));
        line.observe_wait(ms(100));
        line.grant(8);
        assert_eq!(line.ahead_wait(), ms(500));
        line.observe_running(ms(10_000));
        assert_eq!((line.grant(8), line.ahead_wait()), (0, ms(1_000)));
    }

    /// Creates a credit line for 8 slots that has granted its first credits, and whose starts take
    /// 1 ms to commit.
    fn measured(service: Duration) -> CreditLine {
        let mut line = CreditLine::new(8);
        line.grant(0);
        line.observe_start(ms(1));
        line.observe_service(service);
        line
    }

    #[test]
    fn credits_are_granted_in_batches_only_while_there_is_a_backlog() {
        let mut line = measured(ms(100));
        line.observe_wait(ms(100));
        assert_eq!(line.grant(8), 16);
        let mut grants = |waited| {
            line.observe_wait(waited);
            [0; 15].map(|_| {
                line.give_back(1);
                line.grant(line.granted())
            })
        };
        assert_eq!(grants(ms(100)), [0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 15]);
        assert_eq!(grants(ms(99)), [0; 15]);
        assert_eq!(grants(ms(0))[..4], [0, 1, 1, 1]);
    }

    #[test]
    fn credits_are_not_batched_if_jobs_are_long_or_a_slot_is_idle() {
        for (service, in_hand) in [(ms(401), 8), (ms(100), 7)] {
            let mut line = measured(service);
            line.observe_wait(ms(60_000));
            assert_eq!((line.grant(in_hand), line.is_batching()), (0, false), "{service:?}");
        }
    }

    #[test]
    fn claim_takes_half_a_second_of_work_but_at_least_two_jobs_per_slot() {
        let claims = [0, 50, 200, 1_000, 1_001].map(|n| measured(ms(n)).pace().claim);
        assert_eq!(claims, [JOBS_AHEAD_MAX, 80, 20, 16, 0]);
        assert_eq!(CreditLine::new(8).pace().claim, 8, "one round while nothing is measured");
    }

    #[test]
    fn executor_without_slots_grants_no_credits() {
        let mut line = CreditLine::new(0);
        line.observe_start(ms(1));
        line.observe_service(ms(1));
        assert_eq!(line.grant(0), 0);
    }
}
