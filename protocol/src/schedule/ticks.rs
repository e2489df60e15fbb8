//! Decides which ticks of a schedule to enqueue, and derives the ids of their jobs.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_128;

use super::bounds::GRACE;
use super::pace::ms;
use crate::id::JobId;

/// How far in the future a schedule's cursor (the time up to which its ticks are handled) may be. A
/// later cursor was written while the clock was wrong, and is reset. If the clock was set back by
/// less than this, the schedule waits for the clock to catch up, so that no tick repeats.
const CLOCK_STEP_MAX: Duration = Duration::from_secs(3 * 3_600);

/// The largest number of ticks that [`CatchUp::All`](super::CatchUp::All) can be set to. It limits
/// how many jobs are enqueued after an outage.
const CATCH_UP_MAX: u32 = 1_000;

/// The number of ticks that the catch-up policy `all` enqueues at most if no number is given.
const CATCH_UP_DEFAULT: u32 = 100;

/// The maximum number of jobs enqueued per transaction, to keep transactions short.
const TICKS_PER_SWAP: usize = 32;

/// The ticks of a schedule.
pub trait Timetable {
    /// Returns the first tick that is later than `unix_ms`, if there is one.
    fn after(&self, unix_ms: u64) -> Option<u64>;
}

/// The policy for ticks that a schedule has missed, for example because no node was running.
///
/// A tick is missed if it has not been enqueued within 30 seconds. As text, a policy is `skip`,
/// `latest`, `all:N`, or `all`, which means `all:100`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
#[non_exhaustive]
pub enum CatchUp {
    /// Skips missed ticks, and logs a warning.
    Skip,
    /// Enqueues the most recent tick, however late it is, and skips the earlier ones.
    #[default]
    Latest,
    /// Enqueues up to this many of the most recent ticks, oldest first, and skips the earlier ones.
    /// The bound must be from 1 to 1,000.
    All(u32),
}

impl CatchUp {
    fn bound(self) -> usize {
        match self {
            Self::Skip => 0,
            Self::Latest => 1,
            Self::All(bound) => bound as usize,
        }
    }
}

impl fmt::Display for CatchUp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Skip => f.write_str("skip"),
            Self::Latest => f.write_str("latest"),
            Self::All(bound) => write!(f, "all:{bound}"),
        }
    }
}

impl FromStr for CatchUp {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let bound = text.strip_prefix("all:").and_then(|bound| bound.parse().ok());
        match (text, bound) {
            ("skip", _) => Ok(Self::Skip),
            ("latest", _) => Ok(Self::Latest),
            ("all", _) => Ok(Self::All(CATCH_UP_DEFAULT)),
            (_, Some(bound @ 1..=CATCH_UP_MAX)) => Ok(Self::All(bound)),
            _ => {
                Err(format!("expected skip, latest, all, or all:N with N from 1 to {CATCH_UP_MAX}"))
            }
        }
    }
}

impl From<CatchUp> for String {
    fn from(policy: CatchUp) -> Self {
        policy.to_string()
    }
}

impl TryFrom<String> for CatchUp {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

/// The past ticks that one transaction enqueues or skips.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TickPlan {
    /// The first and the last of the ticks that are skipped.
    pub skipped: Option<(u64, u64)>,
    /// The ticks to enqueue, oldest first. If more are due, the next plan continues with them.
    pub ticks: Vec<u64>,
    /// The schedule's new cursor: the time up to which its ticks are handled.
    pub cursor_ms: u64,
}

/// Returns `true` if the clock was set back so far that the cursor has to be reset.
pub fn is_rewound(cursor_ms: u64, now_ms: u64) -> bool {
    cursor_ms > cursor_limit_ms(now_ms)
}

/// Returns the latest cursor that is not reset at `now_ms`.
pub(super) fn cursor_limit_ms(now_ms: u64) -> u64 {
    now_ms.saturating_add(ms(CLOCK_STEP_MAX))
}

/// Plans the ticks after `cursor_ms` and up to `now_ms`.
///
/// `waited` is how long the node has been waiting for the store. If the most recent tick fell into
/// that time, it is enqueued under every policy, because the node was running and only the store
/// was unavailable.
pub fn plan(
    timetable: &impl Timetable,
    policy: CatchUp,
    cursor_ms: u64,
    now_ms: u64,
    waited: Duration,
) -> TickPlan {
    if is_rewound(cursor_ms, now_ms) {
        return TickPlan { skipped: None, ticks: Vec::new(), cursor_ms: now_ms };
    }
    let since = |from: u64| {
        std::iter::successors(timetable.after(from), |tick| timetable.after(*tick))
            .take_while(move |tick| *tick <= now_ms)
    };
    let within = |age: Duration| since(cursor_ms.max(now_ms.saturating_sub(ms(age) + 1)));
    let was_awaited = within(GRACE + waited).next().is_some();
    let kept = within(GRACE).count().max(policy.bound()).max(usize::from(was_awaited));
    let is_too_early = |from: u64| since(from).nth(kept).is_some();
    let mut from = cursor_ms;
    let mut skipped = None;
    if is_too_early(cursor_ms) {
        // An outage can span millions of ticks, so the last skipped one is found by bisection.
        let mut early = cursor_ms;
        from = now_ms;
        while from - early > 1 {
            let middle = early.midpoint(from);
            *(if is_too_early(middle) { &mut early } else { &mut from }) = middle;
        }
        skipped = timetable.after(cursor_ms).map(|first| (first, from));
    }
    let ticks: Vec<u64> = since(from).take(TICKS_PER_SWAP).collect();
    TickPlan { skipped, cursor_ms: ticks.last().copied().unwrap_or(from), ticks }
}

/// Returns the id of a tick's job in the default tenant. Stores hold jobs with these ids, which prevent
/// duplicates, so the derivation must never change.
pub fn job_id(handler: &str, name: &str, tick_ms: u64) -> JobId {
    let hash = xxh3_128(format!("{tick_ms} {handler} {name}").as_bytes()).to_be_bytes();
    let mut random = [0; 10];
    random.copy_from_slice(&hash[..10]);
    JobId::from_parts(tick_ms, random)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const HOUR: u64 = 3_600_000;

    struct Every(u64);

    impl Timetable for Every {
        fn after(&self, unix_ms: u64) -> Option<u64> {
            Some((unix_ms / self.0 + 1) * self.0)
        }
    }

    /// Returns the skipped range and the enqueued ticks, in hours.
    fn hourly(
        policy: CatchUp,
        cursor: u64,
        now: u64,
        waited: u64,
    ) -> (Option<(u64, u64)>, Vec<u64>) {
        let plan = plan(&Every(HOUR), policy, cursor, now, Duration::from_millis(waited));
        let skipped = plan.skipped.map(|(first, last)| (first / HOUR, last / HOUR));
        (skipped, plan.ticks.iter().map(|tick| tick / HOUR).collect())
    }

    #[test]
    fn catch_up_policy_decides_which_missed_ticks_are_enqueued() {
        let late = 5 * HOUR + 30_001;
        assert_eq!(hourly(CatchUp::Skip, HOUR, late, 0), (Some((2, 5)), vec![]));
        assert_eq!(hourly(CatchUp::Skip, HOUR, late - 1, 0), (Some((2, 4)), vec![5]));
        assert_eq!(hourly(CatchUp::Latest, HOUR, late, 0), (Some((2, 4)), vec![5]));
        assert_eq!(hourly(CatchUp::Latest, HOUR, 5 * HOUR, 0), (Some((2, 4)), vec![5]));
        assert_eq!(hourly(CatchUp::All(3), HOUR, late, 0), (Some((2, 2)), vec![3, 4, 5]));
        assert_eq!(hourly(CatchUp::All(4), HOUR, late, 0), (None, vec![2, 3, 4, 5]));
    }

    #[test]
    fn latest_missed_tick_is_enqueued_after_a_store_outage() {
        let now = 5 * HOUR + HOUR / 2;
        assert_eq!(hourly(CatchUp::Skip, HOUR, now, 4 * HOUR), (Some((2, 4)), vec![5]));
        assert_eq!(hourly(CatchUp::Skip, HOUR, now, HOUR / 4), (Some((2, 5)), vec![]));
    }

    #[test]
    fn cursor_is_reset_only_if_the_clock_is_set_far_back() {
        let at = |now| plan(&Every(HOUR), CatchUp::Latest, 9 * HOUR, now, Duration::ZERO);
        assert_eq!(at(6 * HOUR), TickPlan { skipped: None, ticks: vec![], cursor_ms: 9 * HOUR });
        assert_eq!(at(5 * HOUR), TickPlan { skipped: None, ticks: vec![], cursor_ms: 5 * HOUR });
    }

    #[test]
    fn planning_skips_years_of_missed_ticks_without_iterating_them() {
        let now = 500_000 * HOUR;
        let plan = plan(&Every(1_000), CatchUp::Skip, 0, now, Duration::ZERO);
        assert_eq!((plan.skipped, plan.ticks.len()), (Some((1_000, now - 31_000)), 31));
    }

    #[test]
    fn tick_gets_the_same_job_id_as_in_the_released_version() {
        assert_eq!(
            job_id("mail", "report", 1_797_562_800_000).to_string(),
            "01a28717-9780-7c6f-a752-3821f769cccc"
        );
    }

    #[test]
    fn parser_accepts_only_known_catch_up_policies_with_a_count_in_range() {
        for policy in [CatchUp::Skip, CatchUp::Latest, CatchUp::All(1), CatchUp::All(1_000)] {
            assert_eq!(policy.to_string().parse(), Ok(policy));
        }
        assert_eq!("all".parse(), Ok(CatchUp::All(100)));
        for text in ["", "all:0", "all:1001", "all:", "Skip"] {
            assert!(text.parse::<CatchUp>().is_err(), "{text}");
        }
    }

    proptest! {
        #[test]
        fn each_tick_is_enqueued_or_skipped_exactly_once_even_if_the_clock_jumps(
            period in prop::sample::select(vec![1_000_u64, 7_000, 60_000]),
            policy in prop::sample::select(vec![CatchUp::Skip, CatchUp::Latest, CatchUp::All(70)]),
            times in prop::collection::vec(0..HOUR, 1..12),
        ) {
            let (mut cursor, mut handled) = (0, Vec::new());
            for &now in &times {
                let missed = (now / period).saturating_sub(cursor / period) as usize;
                let mut enqueued = Vec::new();
                loop {
                    let plan = plan(&Every(period), policy, cursor, now, Duration::ZERO);
                    if let Some((first, last)) = plan.skipped {
                        prop_assert!(last + 30_000 < now, "an on-time tick was skipped");
                        handled.extend((first..=last).step_by(period as usize));
                    }
                    handled.extend(&plan.ticks);
                    enqueued.extend(plan.ticks);
                    if std::mem::replace(&mut cursor, plan.cursor_ms) == cursor {
                        break;
                    }
                }
                let on_time = enqueued.iter().filter(|tick| **tick + 30_000 >= now).count();
                prop_assert_eq!(enqueued.len(), on_time.max(policy.bound().min(missed)));
            }
            let all = (period..=*times.iter().max().unwrap()).step_by(period as usize);
            prop_assert_eq!(handled, all.collect::<Vec<_>>());
        }
    }
}
