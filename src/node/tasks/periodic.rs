//! Enqueues periodic jobs on a cron schedule, once per tick for the whole mesh.
//!
//! Every node that has the schedule enqueues the job at each tick, with an id derived from the tick
//! and the job's name. The store accepts the first copy and treats the others as duplicates, so the
//! nodes need no leader and no coordination.

use std::collections::BTreeSet;
use std::str::FromStr;
use std::time::{Duration, SystemTime};

use croner::Cron;
use futures_util::future::LocalBoxFuture;
use jiff::tz::TimeZone;
use jiff::{Timestamp, ZonedDateTime};
use meshwork_actors::jobs::enqueue::{Enqueue, EnqueueError, Job};
use meshwork_actors::runtime::guard::guarded;
use meshwork_protocol::id::JobId;
use meshwork_protocol::store::StoreError;
use xxhash_rust::xxh3::xxh3_128;

use crate::handler::enqueuer::Enqueuer;

/// How long a node sleeps at most before it looks at the clock again, which somebody may have set. A tick that
/// went by longer ago has no job.
const LOOK_EVERY: Duration = Duration::from_secs(30);

/// The pause before a job that the store did not take is enqueued again.
const AGAIN: Duration = Duration::from_secs(1);

/// A cron schedule for [`MeshBuilder::periodic`](crate::MeshBuilder::periodic).
///
/// # Examples
///
/// ```no_run
/// // At 03:00 Berlin time, Monday to Friday.
/// let schedule = meshwork::Schedule::cron("0 3 * * MON-FRI")?.in_zone("Europe/Berlin")?;
/// # Ok::<(), meshwork::ScheduleError>(())
/// ```
#[derive(Clone, Debug)]
pub struct Schedule {
    cron: Cron,
    zone: TimeZone,
}

/// An invalid cron expression or an unknown time zone.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("`{text}` is not a valid schedule: {reason}")]
pub struct ScheduleError {
    text: String,
    reason: String,
}

impl Schedule {
    /// Parses a cron expression, which is evaluated in UTC by default.
    ///
    /// The five fields are minute, hour, day of the month, month and day of the week. An optional
    /// sixth field at the start gives the second. For example, `0 3 * * MON-FRI` means 03:00 from
    /// Monday to Friday.
    ///
    /// # Errors
    ///
    /// Returns [`ScheduleError`] if the expression is malformed or never matches any time.
    pub fn cron(expression: &str) -> Result<Self, ScheduleError> {
        let failed = |reason: String| ScheduleError { text: expression.to_owned(), reason };
        let cron = Cron::from_str(expression).map_err(|e| failed(e.to_string()))?;
        let schedule = Self { cron, zone: TimeZone::UTC };
        match schedule.after(Timestamp::UNIX_EPOCH) {
            Some(_) => Ok(schedule),
            None => Err(failed("the expression never matches any time".into())),
        }
    }

    /// Evaluates the schedule in the time zone with the given IANA name, such as `Europe/Berlin`.
    ///
    /// A tick that falls into the hour skipped by daylight saving time occurs right after that
    /// hour.
    ///
    /// # Errors
    ///
    /// Returns [`ScheduleError`] if the system does not know the time zone.
    pub fn in_zone(self, name: &str) -> Result<Self, ScheduleError> {
        let zone = TimeZone::get(name);
        let zone =
            zone.map_err(|e| ScheduleError { text: name.to_owned(), reason: e.to_string() })?;
        Ok(Self { zone, ..self })
    }

    fn after(&self, time: Timestamp) -> Option<Timestamp> {
        let time = ZonedDateTime::new(time, self.zone.clone());
        Some(self.cron.find_next_occurrence(&time, false).ok()?.timestamp())
    }

    /// What is next at the time `now`, after the tick `last`. The ticks that the clock has passed at a leap are left
    /// out: somebody has set it, or the machine slept. Where it was set back, ticks come again, and the store knows
    /// their jobs.
    fn next(&self, last: Timestamp, now: Timestamp) -> Option<Timestamp> {
        self.after(last.clamp(now - LOOK_EVERY, now))
    }
}

type Enqueuing = LocalBoxFuture<'static, Result<(), EnqueueError>>;

/// A job that is enqueued at each tick.
pub(crate) struct Periodic {
    name: String,
    schedule: Schedule,
    enqueue: Box<dyn Fn(Timestamp, Enqueuer) -> Enqueuing + Send>,
}

impl Periodic {
    pub(crate) fn new<J: Job>(
        name: String,
        schedule: Schedule,
        make: impl Fn(SystemTime) -> Enqueue<J> + Send + 'static,
    ) -> Self {
        let of = name.clone();
        let enqueue = move |tick: Timestamp, node: Enqueuer| -> Enqueuing {
            let time = SystemTime::try_from(tick).unwrap_or(SystemTime::UNIX_EPOCH);
            let job = make(time).run_at(time).id(id_of(J::NAME, &of, tick));
            Box::pin(async move { node.enqueue(job).await.map(drop) })
        };
        Self { name, schedule, enqueue: Box::new(enqueue) }
    }

    /// Enqueues at each tick from now on, until the node has stopped.
    pub(crate) async fn run(self, node: Enqueuer) {
        let mut last = Timestamp::now();
        while let Some(tick) = self.schedule.next(last, Timestamp::now()) {
            if let Ok(left) = Duration::try_from(tick.duration_since(Timestamp::now()))
                && !left.is_zero()
            {
                actix_rt::time::sleep(left.min(LOOK_EVERY)).await;
                continue;
            }
            last = tick;
            match self.enqueue_at(tick, &node).await {
                Err(EnqueueError::Stopping | EnqueueError::Store(StoreError::Stopped)) => return,
                Err(error) => {
                    let name = &self.name;
                    tracing::error!(
                        name,
                        %tick,
                        %error,
                        runbook = "docs/RUNBOOK.md#periodic-job-missed",
                        "failed to enqueue a periodic job; this node skips the scheduled run",
                    );
                }
                Ok(()) => {}
            }
        }
    }

    /// Enqueues the job of a tick, again and again until the next one, which has a job of its own.
    async fn enqueue_at(&self, tick: Timestamp, node: &Enqueuer) -> Result<(), EnqueueError> {
        let next = self.schedule.after(tick);
        let is_in_time = || next.is_none_or(|next| Timestamp::now() < next);
        loop {
            // The user's code makes it. All nodes have the same, so a panic that ended this would end it everywhere.
            let enqueuing = match guarded(|| (self.enqueue)(tick, node.clone())) {
                Ok(enqueuing) => enqueuing,
                Err(panic) => {
                    let name = &self.name;
                    tracing::error!(
                        name,
                        %tick,
                        panic,
                        runbook = "docs/RUNBOOK.md#panic",
                        "the function that creates a periodic job panicked; this node skips the scheduled run",
                    );
                    return Ok(());
                }
            };
            match enqueuing.await {
                Err(error) if error.is_retryable() && is_in_time() => {
                    actix_rt::time::sleep(AGAIN).await;
                }
                enqueued => return enqueued,
            }
        }
    }
}

/// The name that several of these have, if any have.
pub(crate) fn given_twice(periodic: &[Periodic]) -> Option<&str> {
    let mut names = BTreeSet::new();
    periodic.iter().map(|it| it.name.as_str()).find(|name| !names.insert(*name))
}

/// The id that the job of a tick has, on every node. The name of its handler, which has no spaces, is part of it:
/// other programs of the mesh may call another job so.
fn id_of(handler: &str, name: &str, tick: Timestamp) -> JobId {
    let unix_ms = u64::try_from(tick.as_millisecond()).unwrap_or_default();
    let hash = xxh3_128(format!("{unix_ms} {handler} {name}").as_bytes()).to_be_bytes();
    let mut random = [0; 10];
    random.copy_from_slice(&hash[..10]);
    JobId::from_parts(unix_ms, random)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ticks(schedule: &Schedule, from: &str, count: usize) -> Vec<String> {
        let mut last: Timestamp = from.parse().unwrap();
        let next = |_| {
            last = schedule.after(last).unwrap();
            last.to_string()
        };
        (0..count).map(next).collect()
    }

    #[test]
    fn a_schedule_ticks_as_its_expression_says_in_its_zone() {
        let working = Schedule::cron("0 3 * * MON-FRI").unwrap();
        let friday = "2026-12-18T03:00:00Z";
        assert_eq!(ticks(&working, friday, 1), ["2026-12-21T03:00:00Z"]);
        let seconds = Schedule::cron("*/20 * * * * *").unwrap();
        let expected = ["2026-12-18T03:00:20Z", "2026-12-18T03:00:40Z", "2026-12-18T03:01:00Z"];
        assert_eq!(ticks(&seconds, friday, 3), expected);
        let berlin = working.in_zone("Europe/Berlin").unwrap();
        assert_eq!(ticks(&berlin, "2026-07-01T12:00:00Z", 1), ["2026-07-02T01:00:00Z"]);
        assert_eq!(ticks(&berlin, friday, 1), ["2026-12-21T02:00:00Z"]);
    }

    #[test]
    fn what_is_no_schedule_is_told() {
        for text in ["", "every day", "61 * * * *", "0 0 31 2 *"] {
            let error = Schedule::cron(text).unwrap_err().to_string();
            assert!(error.starts_with(&format!("`{text}` is not a valid schedule: ")), "{error}");
        }
        assert!(Schedule::cron("* * * * *").unwrap().in_zone("Middle/Earth").is_err());
    }

    #[test]
    fn the_job_of_a_tick_has_one_id_on_every_node() {
        let tick = |text: &str| text.parse::<Timestamp>().unwrap();
        let (one, other) = (tick("2026-12-18T03:00:00Z"), tick("2026-12-18T03:00:01Z"));
        let id = id_of("mail", "report", one);
        assert_eq!(id, id_of("mail", "report", one));
        assert_ne!(id, id_of("mail", "report", other));
        assert_ne!(id, id_of("mail", "clean", one));
        assert_ne!(id, id_of("print", "report", one));
    }

    #[test]
    fn a_clock_that_leaps_makes_no_burst_of_ticks_and_no_pause() {
        let every_minute = Schedule::cron("* * * * *").unwrap();
        let at = |time: &str| format!("2026-12-18T{time}Z").parse::<Timestamp>().unwrap();
        let next = |last, now| every_minute.next(at(last), at(now)).unwrap();
        assert_eq!(next("03:00:00", "03:00:10"), at("03:01:00"));
        assert_eq!(next("03:00:00", "03:01:20"), at("03:01:00"), "a tick of just now");
        assert_eq!(next("03:00:00", "11:00:40"), at("11:01:00"), "the machine has slept");
        assert_eq!(next("03:00:00", "01:00:40"), at("01:01:00"), "the clock was set back");
    }
}
