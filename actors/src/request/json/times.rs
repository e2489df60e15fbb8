//! Reads and writes the durations and timestamps of the JSON form.
//!
//! The grammar is small, because `meshwork.enqueue_json` has to accept exactly the same texts.

/// The longest duration, about 292 years. It is also the limit of the command line's options.
const DURATION_MS_MAX: u64 = i64::MAX as u64 / 1_000_000;
/// The last millisecond of the year 9999.
const TIME_MS_MAX: u64 = 253_402_300_799_999;

const DAY_MS: u64 = 86_400_000;
/// In the order in which they are tried: `ms` comes before `m`.
const UNITS: [(&str, u64); 5] =
    [("ms", 1), ("s", 1_000), ("m", 60_000), ("h", 3_600_000), ("d", DAY_MS)];

/// Parses a duration such as `500ms`, `1.5s` or `1h 30m`. Each part is rounded down to milliseconds.
pub(super) fn parse_duration(text: &str) -> Option<u64> {
    let (mut text, mut total) = (Text(text), 0_u128);
    loop {
        let whole = text.digits(1, 18)?;
        let nanos = whole * 1_000_000_000 + text.nanos()?;
        let (_, unit_ms) = UNITS.into_iter().find(|(unit, _)| text.skip(unit))?;
        total += nanos * u128::from(unit_ms) / 1_000_000_000;
        let ms = u64::try_from(total).ok().filter(|ms| *ms <= DURATION_MS_MAX)?;
        if text.0.is_empty() {
            return Some(ms);
        }
        text.skip(" ");
    }
}

/// Writes a duration in the largest unit that is exact.
pub(super) fn write_duration(ms: u64) -> String {
    let ms = ms.min(DURATION_MS_MAX);
    let exact =
        UNITS.into_iter().rfind(|(_, unit_ms)| ms >= *unit_ms && ms.is_multiple_of(*unit_ms));
    let (unit, unit_ms) = exact.unwrap_or(UNITS[0]);
    format!("{}{unit}", ms / unit_ms)
}

/// Parses an RFC 3339 timestamp, whose seconds are optional, into milliseconds since the Unix epoch.
pub(super) fn parse_time(text: &str) -> Option<u64> {
    let mut text = Text(text);
    let year = u64::try_from(text.digits(4, 4)?).ok().filter(|year| *year >= 1969)?;
    let month = text.field(&["-"], 1, 12)?;
    let day = text.field(&["-"], 1, days_of(year, month))?;
    let minutes = text.field(&["T", "t", " "], 0, 23)? * 60 + text.field(&[":"], 0, 59)?;
    let mut ms = minutes * 60_000;
    if text.0.starts_with(':') {
        ms += text.field(&[":"], 0, 59)? * 1_000 + u64::try_from(text.nanos()? / 1_000_000).ok()?;
    }
    ms += (days_before(year) + (1..month).map(|it| days_of(year, it)).sum::<u64>() + day - 1)
        * DAY_MS;
    if !(text.skip("Z") || text.skip("z")) {
        let is_behind = text.0.starts_with('-');
        let offset = (text.field(&["+", "-"], 0, 23)? * 60 + text.field(&[":"], 0, 59)?) * 60_000;
        ms = if is_behind { ms + offset } else { ms - offset };
    }
    ms.checked_sub(days_before(1970) * DAY_MS).filter(|ms| text.0.is_empty() && *ms <= TIME_MS_MAX)
}

/// Writes a timestamp in UTC.
pub(super) fn write_time(unix_ms: u64) -> String {
    let unix_ms = unix_ms.min(TIME_MS_MAX);
    let (days, ms) = (days_before(1970) + unix_ms / DAY_MS, unix_ms % DAY_MS);
    let mut year = days / 366;
    while days_before(year + 1) <= days {
        year += 1;
    }
    let (mut month, mut day) = (1, days - days_before(year) + 1);
    while day > days_of(year, month) {
        day -= days_of(year, month);
        month += 1;
    }
    let (hour, minute, second) = (ms / 3_600_000, ms / 60_000 % 60, ms / 1_000 % 60);
    format!("{year}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}.{:03}Z", ms % 1_000)
}

/// Returns the number of days from the start of year 1 to the start of `year`.
fn days_before(year: u64) -> u64 {
    let years = year - 1;
    years * 365 + years / 4 - years / 100 + years / 400
}

fn days_of(year: u64, month: u64) -> u64 {
    match month {
        2 => days_before(year + 1) - days_before(year) - 337,
        4 | 6 | 9 | 11 => 30,
        _ => 31,
    }
}

/// The part of a text that has not been read yet.
struct Text<'a>(&'a str);

impl Text<'_> {
    fn skip(&mut self, prefix: &str) -> bool {
        self.0.strip_prefix(prefix).map(|rest| self.0 = rest).is_some()
    }

    fn digits(&mut self, fewest: usize, most: usize) -> Option<u128> {
        let count = self.0.bytes().take_while(u8::is_ascii_digit).count();
        let (digits, rest) = self.0.split_at(count);
        self.0 = rest;
        digits.parse().ok().filter(|_| (fewest..=most).contains(&count))
    }

    /// Reads an optional fraction of up to nine digits, in billionths.
    fn nanos(&mut self) -> Option<u128> {
        if !self.skip(".") {
            return Some(0);
        }
        let before = self.0.len();
        let digits = self.digits(1, 9)?;
        Some((before - self.0.len()..9).fold(digits, |nanos, _| nanos * 10))
    }

    /// Reads one of `separators`, and two digits from `lowest` to `highest`.
    fn field(&mut self, separators: &[&str], lowest: u64, highest: u64) -> Option<u64> {
        separators.iter().find(|separator| self.skip(separator))?;
        u64::try_from(self.digits(2, 2)?).ok().filter(|n| (lowest..=highest).contains(n))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn written_values_read_back(ms in 0..=DURATION_MS_MAX, unit in 0..5_usize, time in 0..=TIME_MS_MAX) {
            let ms = ms - ms % UNITS[unit].1;
            prop_assert_eq!(parse_duration(&write_duration(ms)), Some(ms));
            prop_assert_eq!(parse_time(&write_time(time)), Some(time));
        }
    }

    #[test]
    fn values_beyond_the_range_are_written_as_its_end() {
        assert_eq!(write_duration(u64::MAX), "9223372036854ms");
        assert_eq!(write_time(u64::MAX), "9999-12-31T23:59:59.999Z");
        assert_eq!([0, 90_000, DAY_MS].map(write_duration), ["0ms", "90s", "1d"]);
    }
}
