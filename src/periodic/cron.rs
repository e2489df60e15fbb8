//! [`Schedule`], which computes the ticks of a cron expression in a time zone.
//!
//! The cron library is used only to match local times, and this module maps them to instants. At a
//! daylight saving change, the library would treat lists and steps of hours like wildcards.

use std::str::FromStr;

use croner::Cron;
use croner::parser::CronParser;
use jiff::Timestamp;
use jiff::tz::{AmbiguousOffset, TimeZone, TimeZoneDatabase};
use meshwork_protocol::id::{HandlerName, Tenant};
use meshwork_protocol::schedule::{CatchUp, ScheduleDefinition, ScheduleSource, Timetable};

/// The unit of each field of a seven-field expression, and the length of its cycle if that is
/// constant.
const FIELDS: [(&str, Option<u16>); 7] = [
    ("second", Some(60)),
    ("minute", Some(60)),
    ("hour", Some(24)),
    ("day", None),
    ("month", Some(12)),
    ("weekday", Some(7)),
    ("year", None),
];

/// Splits a cron expression into its fields, starting with the seconds field, which defaults to
/// `0`.
fn fields(expression: &str) -> Vec<&str> {
    let mut fields: Vec<&str> = expression.split_whitespace().collect();
    if fields.len() == 5 {
        fields.insert(0, "0");
    }
    fields
}

/// Returns a remedy for an expression that only other schedulers accept. `expression` must be
/// lowercase.
fn advice(expression: &str) -> Option<&'static str> {
    Some(match expression.split([' ', '\t', '=']).next()? {
        "@reboot" => {
            "a schedule belongs to the whole mesh, which has no boot time; enqueue the job \
                      when your program starts instead"
        }
        "@every" => {
            "intervals are not supported; use a step, such as `*/5 * * * *` for every 5 minutes"
        }
        "tz" | "cron_tz" => {
            "the time zone is not a part of the expression; set the schedule's zone"
        }
        name if name.starts_with('@') => {
            "use five cron fields, or only one of @hourly, @daily, @midnight, @weekly, @monthly, \
             @yearly and @annually"
        }
        _ => return None,
    })
}

/// Returns the time zone from the system's database, which may be newer, or else from the bundled one.
pub(crate) fn time_zone(name: &str) -> Option<TimeZone> {
    TimeZone::get(name).or_else(|_| TimeZoneDatabase::bundled().get(name)).ok()
}

/// A cron schedule for [`MeshBuilder::periodic`](crate::MeshBuilder::periodic) or
/// [`Mesh::add_schedule`](crate::Mesh::add_schedule).
///
/// # Examples
///
/// ```no_run
/// use meshwork::periodic::CatchUp;
/// use meshwork::Schedule;
///
/// // At 03:00 Berlin time, Monday to Friday, or as soon as a node runs after that.
/// let schedule =
///     Schedule::cron("0 3 * * MON-FRI")?.in_zone("Europe/Berlin")?.catch_up(CatchUp::Latest)?;
/// # Ok::<(), meshwork::periodic::ScheduleError>(())
/// ```
#[derive(Clone, Debug)]
pub struct Schedule {
    expression: String,
    cron: Cron,
    zone: TimeZone,
    catch_up: CatchUp,
}

/// An invalid cron expression, an unknown time zone, or a catch-up bound that is out of range.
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
    /// As in cron, if the day-of-month or the weekday field starts with `*`, a day must match both
    /// fields. Otherwise a day must match at least one of them.
    ///
    /// A step that exceeds its field's range, such as `*/90` for minutes, parses but selects only
    /// one value. [`Mesh::add_schedule`](crate::Mesh::add_schedule) refuses a schedule with such a
    /// step. A node that declares such a schedule logs a warning.
    ///
    /// # Errors
    ///
    /// Returns [`ScheduleError`] if the expression is malformed or never matches any time.
    pub fn cron(expression: &str) -> Result<Self, ScheduleError> {
        let failed = |reason: String| ScheduleError { text: expression.to_owned(), reason };
        let name = expression.trim().to_ascii_lowercase();
        let expression = if name == "@midnight" { "@daily" } else { expression };
        // In cron, both day fields must match if either starts with `*`. The library applies that
        // rule only to a bare `*`, and not to `*/2`.
        let is_star =
            |at: usize| fields(expression).get(at).is_some_and(|it| it.starts_with(['*', '?']));
        let parser = CronParser::builder().dom_and_dow(is_star(3) || is_star(5)).build();
        let cron = parser.parse(expression).map_err(|e| {
            if let Some(advice) = advice(&name) {
                return failed(advice.into());
            }
            let fields = "minute (0-59), hour (0-23), day (1-31), month (1-12) and weekday (0-7)";
            failed(format!("{}; the fields are {fields}", e.to_string().trim_end_matches('.')))
        })?;
        let expression = expression.split_whitespace().collect::<Vec<_>>().join(" ");
        let schedule = Self { expression, cron, zone: TimeZone::UTC, catch_up: CatchUp::default() };
        match schedule.after(0) {
            Some(_) => Ok(schedule),
            None => Err(failed("the expression never matches any time".into())),
        }
    }

    /// Evaluates the schedule in the time zone with the given IANA name, such as `Europe/Berlin`.
    ///
    /// When the clocks change, each matching local time still occurs once. Times that the change
    /// skips become one tick right after the change, and a repeated time is a tick only the first
    /// time. An expression that matches every hour, such as `*/15 * * * *`, instead ticks whenever
    /// the local clock shows a matching time, so that it keeps its rhythm.
    ///
    /// # Errors
    ///
    /// Returns [`ScheduleError`] if the time zone is neither in the system's database nor in the one
    /// that is compiled in.
    pub fn in_zone(self, name: &str) -> Result<Self, ScheduleError> {
        let zone = if name == "UTC" { Some(TimeZone::UTC) } else { time_zone(name) };
        let zone = zone.ok_or_else(|| ScheduleError {
            text: name.to_owned(),
            reason: "unknown time zone; use an IANA name such as Europe/Berlin".into(),
        })?;
        Ok(Self { zone, ..self })
    }

    /// Sets what happens to ticks that were missed, for example because no node was running.
    /// Defaults to [`CatchUp::Latest`].
    ///
    /// # Errors
    ///
    /// Returns [`ScheduleError`] if the bound of [`CatchUp::All`] is not from 1 to 1,000.
    pub fn catch_up(self, policy: CatchUp) -> Result<Self, ScheduleError> {
        let text = policy.to_string();
        let catch_up = text.parse().map_err(|reason| ScheduleError { text, reason })?;
        Ok(Self { catch_up, ..self })
    }

    pub(super) fn of(definition: &ScheduleDefinition) -> Result<Self, ScheduleError> {
        Self::cron(&definition.cron)?.in_zone(&definition.zone)
    }

    /// Returns a warning if a cron step is so large that it selects only one value. A step of
    /// exactly one cycle, such as `*/60` for minutes, behaves as written and is accepted.
    pub(super) fn flaw(&self) -> Option<String> {
        let fields = fields(&self.expression).into_iter().zip(FIELDS).enumerate();
        let mut entries = fields.flat_map(|(at, (field, about))| {
            field.split(',').filter_map(move |entry| Some((at, entry.split('#').next()?, about)))
        });
        entries.find_map(|(at, entry, (unit, cycle))| {
            let step = entry.split_once('/')?.1.parse().ok().filter(|step| *step > 1);
            let step: u16 = step.filter(|_| step != cycle)?;
            let mut alone = ["*"; 7];
            alone[at] = entry;
            let it = Cron::from_str(&alone.join(" ")).ok()?.pattern;
            let all = [it.seconds, it.minutes, it.hours, it.days, it.months, it.days_of_week, it.years];
            let [value] = all[at].values()[..] else { return None };
            Some(format!(
                "the step {step} in `{entry}` exceeds its range, so it selects only {unit} {value}; \
                 write {value} if you mean that, or list the times, in several schedules if necessary"
            ))
        })
    }

    pub(super) fn define(
        &self,
        tenant: Tenant,
        name: String,
        handler: HandlerName,
        source: ScheduleSource,
        job: Option<String>,
    ) -> ScheduleDefinition {
        let (cron, catch_up) = (self.expression.clone(), self.catch_up);
        let zone = self.zone.iana_name().unwrap_or("UTC").to_owned();
        ScheduleDefinition { tenant, name, handler, cron, zone, catch_up, source, job }
    }

    /// Returns the first instant after `time` at which the local clock shows a matching time.
    fn next_on_the_clock(&self, time: Timestamp) -> Option<Timestamp> {
        let mut from = Timestamp::from_second(time.as_second() + 1).ok()?;
        loop {
            let offset = self.zone.to_offset(from);
            let local = self.cron.find_next_occurrence(&offset.to_datetime(from), true).ok()?;
            let tick = offset.to_timestamp(local).ok()?;
            match self.zone.following(from).next() {
                Some(change) if change.timestamp() <= tick => from = change.timestamp(),
                _ => return Some(tick),
            }
        }
    }

    /// Returns the next tick after `time`, counting each matching local time once. A repeated local
    /// time ticks only at its first occurrence, and a skipped one ticks when the clock changes.
    fn next_once(&self, time: Timestamp) -> Option<Timestamp> {
        let mut local = self.zone.to_datetime(time);
        loop {
            local = self.cron.find_next_occurrence(&local, false).ok()?;
            let candidates = self.zone.to_ambiguous_timestamp(local);
            let is_skipped = matches!(candidates.offset(), AmbiguousOffset::Gap { .. });
            let mut tick = candidates.earlier().ok()?;
            if is_skipped {
                tick = self.zone.following(tick).next()?.timestamp();
            }
            if tick > time {
                return Some(tick);
            }
        }
    }
}

impl Timetable for Schedule {
    fn after(&self, unix_ms: u64) -> Option<u64> {
        let time = Timestamp::from_second(i64::try_from(unix_ms / 1_000).ok()?).ok()?;
        let is_hourly = (0..24).all(|hour| matches!(self.cron.pattern.hour_match(hour), Ok(true)));
        let tick = if is_hourly { self.next_on_the_clock(time) } else { self.next_once(time) }?;
        u64::try_from(tick.as_millisecond()).ok()
    }
}

#[cfg(test)]
mod tests {
    use jiff::civil::DateTime;

    use super::*;

    const MINUTE: u64 = 60_000;

    fn ms(time: &str) -> u64 {
        time.parse::<Timestamp>().unwrap().as_millisecond().unsigned_abs()
    }

    fn timestamp(unix_ms: u64) -> Timestamp {
        Timestamp::from_millisecond(unix_ms as i64).unwrap()
    }

    fn ticks(expression: &str, zone: &str, from: &str, count: usize) -> Vec<String> {
        let schedule = Schedule::cron(expression).unwrap().in_zone(zone).unwrap();
        let ticks = std::iter::successors(Some(ms(from)), |last| schedule.after(*last));
        ticks.skip(1).take(count).map(|tick| timestamp(tick).to_string()).collect()
    }

    #[test]
    fn schedule_follows_its_expression_in_its_time_zone() {
        let (working, friday) = ("0 3 * * MON-FRI", "2026-12-18T03:00:00.5Z");
        assert_eq!(ticks(working, "UTC", friday, 1), ["2026-12-21T03:00:00Z"]);
        assert_eq!(ticks(working, "Europe/Berlin", friday, 1), ["2026-12-21T02:00:00Z"]);
        let expected = ["2026-12-18T03:00:20Z", "2026-12-18T03:00:40Z", "2026-12-18T03:01:00Z"];
        assert_eq!(ticks("*/20 * * * * *", "UTC", friday, 3), expected);
    }

    #[test]
    fn fixed_hour_schedule_fires_once_across_a_daylight_saving_change() {
        let of = |day| ticks("30 2,14 * * *", "Europe/Berlin", day, 2);
        assert_eq!(of("2026-03-29T00:00:00Z"), ["2026-03-29T01:00:00Z", "2026-03-29T12:30:00Z"]);
        assert_eq!(of("2026-10-25T00:00:00Z"), ["2026-10-25T00:30:00Z", "2026-10-25T13:30:00Z"]);
    }

    /// Finds the ticks by watching the local clock minute by minute.
    fn watch(schedule: &Schedule, is_hourly: bool, minutes: &[u64]) -> Vec<u64> {
        let matches = |local: &DateTime| schedule.cron.is_time_matching(local).unwrap();
        let mut reached = schedule.zone.to_datetime(timestamp(minutes[0]));
        let is_tick = |minute: &u64| {
            let local = schedule.zone.to_datetime(timestamp(*minute));
            let mut has_passed_one = false;
            while reached < local {
                reached += jiff::SignedDuration::from_mins(1);
                has_passed_one |= matches(&reached);
            }
            if is_hourly { matches(&local) } else { has_passed_one }
        };
        minutes[1..].iter().copied().filter(is_tick).collect()
    }

    #[test]
    fn ticks_match_a_simulated_clock_across_daylight_saving_changes() {
        // These zones cover clock changes at 02:00 and at midnight, and shifts of 30 minutes, two
        // hours and a whole day.
        let zones = [
            ("Europe/Berlin", "2026"),
            ("America/New_York", "2026"),
            ("Australia/Lord_Howe", "2026"),
            ("Antarctica/Troll", "2026"),
            ("America/Havana", "2026"),
            ("America/Santiago", "2026"),
            ("Pacific/Apia", "2011"),
        ];
        let hourly = ["*", "0-23"];
        let hours = ["0", "1", "2", "23", "2,14", "0,1,23", "1-3", "*/2", "1-23/2"];
        let times = ["0", "30", "15,45", "10-12", "*/20", "*"]
            .into_iter()
            .flat_map(|minute| hourly.iter().chain(&hours).map(move |hour| (minute, *hour)));
        let mut forms: Vec<_> = times
            .map(|(minute, hour)| (format!("{minute} {hour} * * *"), hourly.contains(&hour)))
            .collect();
        let daily = ["@daily", "@weekly", "0 30 2 * * SUN", "30 23 * * SAT", "30 0,2 1-15 * *"];
        forms.extend(daily.map(|form| (form.to_owned(), false)));
        forms.extend(["@hourly", "30 * * * SUN"].map(|form| (form.to_owned(), true)));
        for (name, year) in zones {
            let zone = time_zone(name).unwrap();
            let summer = timestamp(ms(&format!("{year}-06-01T00:00:00Z")));
            for change in zone.following(summer).take(2) {
                let at = change.timestamp().as_millisecond().unsigned_abs();
                let minutes: Vec<u64> = (0..=480).map(|n| at - 240 * MINUTE + n * MINUTE).collect();
                for (form, is_hourly) in &forms {
                    let schedule = Schedule::cron(form).unwrap().in_zone(name).unwrap();
                    let expected = watch(&schedule, *is_hourly, &minutes);
                    // A node can start at any time, also within the repeated hour.
                    let starts = minutes.iter().step_by(25).map(|minute| minute + 1_500);
                    for from in starts.chain(expected.iter().copied()) {
                        let next = schedule.after(from).filter(|tick| *tick <= minutes[480]);
                        let due = expected.iter().copied().find(|tick| *tick > from);
                        assert_eq!(next, due, "`{form}` in {name} after {}", timestamp(from));
                    }
                }
            }
        }
    }

    #[test]
    fn day_of_month_and_weekday_fields_combine_as_in_standard_cron() {
        type Field = (&'static str, fn(i8) -> bool);
        let days: [Field; 7] = [
            ("*", |_| true),
            ("*/2", |day| day % 2 == 1),
            ("*/10,2", |day| day % 10 == 1 || day == 2),
            ("2,*/10", |day| day % 10 == 1 || day == 2),
            ("1-31/2", |day| day % 2 == 1),
            ("1-7", |day| day <= 7),
            ("1-31", |_| true),
        ];
        let weekdays: [Field; 7] = [
            ("*", |_| true),
            ("*/7", |day| day == 0),
            ("*/3", |day| day % 3 == 0),
            ("7", |day| day == 0),
            ("mon-fri", |day| (1..=5).contains(&day)),
            ("5-7", |day| day == 0 || day >= 5),
            ("0-6", |_| true),
        ];
        let year = || jiff::civil::date(2027, 1, 1).series(jiff::Span::new().days(1)).take(365);
        for ((day, has_day), (weekday, has_weekday)) in
            days.into_iter().flat_map(|day| weekdays.map(|weekday| (day, weekday)))
        {
            let needs_both = day.starts_with('*') || weekday.starts_with('*');
            let dates = year().filter(|date| {
                let a = has_day(date.day());
                let b = has_weekday(date.weekday().to_sunday_zero_offset());
                if needs_both { a && b } else { a || b }
            });
            let expected: Vec<_> = dates.map(|date| format!("{date}T00:00:00Z")).collect();
            for form in [format!("0 0 {day} * {weekday}"), format!("0 0 0 {day} * {weekday}")] {
                let found = ticks(&form, "UTC", "2026-12-31T12:00:00Z", expected.len());
                assert_eq!(found, expected, "{form}");
            }
        }
        let from = "2027-01-01T00:00:00Z";
        assert_eq!(ticks("0 0 29 2 */7", "UTC", from, 1), ["2032-02-29T00:00:00Z"]);
        assert_eq!(ticks("@midnight", "UTC", from, 1), ["2027-01-02T00:00:00Z"]);
    }

    #[test]
    fn cron_step_larger_than_the_range_of_any_field_gets_a_warning() {
        let flaw = |expression| Schedule::cron(expression).unwrap().flaw();
        for (expression, selects) in [
            ("*/61 * * * * *", "second 0"),
            ("*/90 * * * *", "minute 0"),
            ("5,30-59/45 * * * *", "minute 30"),
            ("0 */36 * * *", "hour 0"),
            ("0 9-17/12 * * *", "hour 9"),
            ("0 0 */31 * *", "day 1"),
            ("0 0 1 */18 *", "month 1"),
            ("0 0 1 jan-mar/6 *", "month 1"),
            ("0 0 * * */14", "weekday 0"),
            ("0 0 * * MON-FRI/5", "weekday 1"),
            ("0 0 0 1 1 * 2030-2031/5", "year 2030"),
        ] {
            let flaw = flaw(expression).unwrap_or_default();
            assert!(flaw.contains(&format!("selects only {selects};")), "{expression}: {flaw}");
        }
        for fine in ["*/60 */24 */30 */12 */7", "5-59/60 1-1/1 L * *", "*/45 * * * 5#2", "@daily"] {
            assert_eq!(flaw(fine), None, "{fine}");
        }
    }

    #[test]
    fn invalid_schedules_are_refused() {
        for text in ["", "every day", "61 * * * *", "0 0 31 2 *"] {
            let error = Schedule::cron(text).unwrap_err().to_string();
            assert!(error.starts_with(&format!("`{text}` is not a valid schedule: ")), "{error}");
        }
        let valid = || Schedule::cron("* * * * *").unwrap();
        assert!(valid().in_zone("Middle/Earth").is_err());
        let error = valid().catch_up(CatchUp::All(0)).unwrap_err().to_string();
        assert!(error.starts_with("`all:0`") && error.ends_with("from 1 to 1000"), "{error}");
    }

    #[test]
    fn syntax_of_other_schedulers_is_refused_with_a_suggested_fix() {
        for (text, remedy) in [
            ("@reboot", "when your program starts"),
            (" @REBOOT backup.sh", "when your program starts"),
            ("@every 5m", "use a step"),
            ("CRON_TZ=Asia/Tokyo 0 6 * * *", "set the schedule's zone"),
            ("@minutely", "one of @hourly"),
            ("@daily backup.sh", "one of @hourly"),
        ] {
            let error = Schedule::cron(text).unwrap_err().to_string();
            assert!(error.contains(remedy), "{error}");
        }
        for name in advice("@").unwrap().split([' ', ',']).filter(|it| it.starts_with('@')) {
            assert!(Schedule::cron(&name.to_uppercase()).is_ok(), "{name}");
        }
    }
}
