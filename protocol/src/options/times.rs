//! Reads and writes the durations and timestamps of the JSON form.
//!
//! The grammar accepts the same formats as the node's settings, which jiff parses. It is
//! implemented by hand here because the SQL function `meshwork.enqueue_json` has to accept exactly
//! the same strings.

use jiff::SignedDuration;
use jiff::civil::{Date, DateTime};

/// The longest duration, about 292 years. It is also the limit of the command line's options.
const DURATION_MS_MAX: u64 = i64::MAX as u64 / 1_000_000;
/// The last millisecond of the year 9999.
const TIME_MS_MAX: u64 = 253_402_300_799_999;

const EPOCH: DateTime = DateTime::constant(1970, 1, 1, 0, 0, 0, 0);
const DAY_MS: u64 = 86_400_000;
/// The units in which durations are written.
const UNITS: [(&str, u64); 5] =
    [("ms", 1), ("s", 1_000), ("m", 60_000), ("h", 3_600_000), ("d", DAY_MS)];
const BILLION: u128 = 1_000_000_000;

/// Parses a duration such as `500ms`, `1.5s`, `2 hours, 30 min`, `01:30:00` or `PT90M`, and rounds it
/// down to milliseconds.
pub(super) fn parse_duration(text: &str) -> Option<u64> {
    let text = text.trim_prefix('+');
    let parts = match text.strip_prefix(['P', 'p']) {
        Some(rest) => iso_parts(TextCursor(&rest.to_ascii_uppercase()))?,
        None => parts(TextCursor(&text.replace('\u{b5}', "u")))?,
    };
    let mut parts = parts.into_iter().map(|(billionths, unit_ns)| billionths.checked_mul(unit_ns));
    let first = parts.next()??;
    let total = parts.try_fold(first, |total, part| total.checked_add(part?))?;
    u64::try_from(total / BILLION / 1_000_000).ok().filter(|ms| *ms <= DURATION_MS_MAX)
}

/// Splits a duration into its components. Each is a number in billionths, and the length of its
/// unit in nanoseconds.
fn parts(mut text: TextCursor<'_>) -> Option<Vec<(u128, u128)>> {
    let mut parts = Vec::new();
    loop {
        let number = text.number()?;
        if text.skip(":") {
            let minutes = text.number().filter(|_| text.skip(":"))?;
            let seconds = text.number().filter(|_| text.0.is_empty())?;
            parts.extend([(number, unit_ns("h")?), (minutes, unit_ns("m")?), (seconds, BILLION)]);
        } else {
            text.take(u8::is_ascii_whitespace);
            parts.push((number, unit_ns(text.take(u8::is_ascii_lowercase))?));
        }
        if text.0.is_empty() {
            return Some(parts);
        }
        text.skip(",");
        text.take(u8::is_ascii_whitespace);
    }
}

/// Like [`parts`], but parses an ISO 8601 duration after its leading `P`.
fn iso_parts(mut text: TextCursor<'_>) -> Option<Vec<(u128, u128)>> {
    let mut parts = Vec::new();
    let mut read = |text: &mut TextCursor<'_>, units: &[(&str, &str)]| {
        for (letter, unit) in units {
            let mut rest = TextCursor(text.0);
            if let Some(number) = rest.number().filter(|_| rest.skip(letter)) {
                parts.extend(unit_ns(unit).map(|ns| (number, ns)));
                *text = rest;
            }
        }
    };
    read(&mut text, &[("Y", "y"), ("M", "mo"), ("W", "w"), ("D", "d")]);
    if text.skip("T") {
        read(&mut text, &[("H", "h"), ("M", "m"), ("S", "s")]);
    }
    text.0.is_empty().then_some(parts)
}

/// Returns the length of a unit in nanoseconds.
fn unit_ns(unit: &str) -> Option<u128> {
    Some(match unit.strip_suffix('s').filter(|singular| singular.len() > 1).unwrap_or(unit) {
        "ns" | "nsec" | "nano" | "nanosecond" => 1,
        "us" | "usec" | "micro" | "microsecond" => 1_000,
        "ms" | "msec" | "milli" | "millisecond" => 1_000_000,
        "s" | "sec" | "second" => BILLION,
        "m" | "min" | "minute" => 60 * BILLION,
        "h" | "hr" | "hour" => 3_600 * BILLION,
        "d" | "day" => 86_400 * BILLION,
        "w" | "wk" | "week" => 604_800 * BILLION,
        // Months and years have no fixed length, so only zero is accepted, as in `P0Y0M1D`.
        "mo" | "month" | "y" | "yr" | "year" => u128::MAX,
        _ => return None,
    })
}

/// Formats a duration in the largest unit that represents it as a whole number.
pub(super) fn write_duration(ms: u64) -> String {
    let ms = ms.min(DURATION_MS_MAX);
    let exact =
        UNITS.into_iter().rfind(|(_, unit_ms)| ms >= *unit_ms && ms.is_multiple_of(*unit_ms));
    let (unit, unit_ms) = exact.unwrap_or(UNITS[0]);
    format!("{}{unit}", ms / unit_ms)
}

/// Parses an ISO 8601 timestamp with a UTC offset into milliseconds since the Unix epoch.
pub(super) fn parse_time(text: &str) -> Option<u64> {
    let mut text = TextCursor(text.trim_prefix("+00"));
    let year = text.field("", 19, 99)? * 100 + text.field("", 0, 99)?;
    let (month, day) = (text.field("-", 1, 12)?, text.field("-", 1, 31)?);
    let date = Date::new(year as i16, month as i8, day as i8).ok()?;
    ["T", "t", " "].into_iter().find(|separator| text.skip(separator))?;
    let mut ms = date.duration_since(EPOCH.date()).as_millis() + i128::from(text.clock_ms(23)?);
    if text.skip("-") {
        ms += i128::from(text.clock_ms(25)?);
    } else if text.skip("+") {
        ms -= i128::from(text.clock_ms(25)?);
    } else if !(text.skip("Z") || text.skip("z")) {
        return None;
    }
    // The UTC offset already determines the time, so a zone name such as `[Europe/Paris]` is
    // ignored.
    let is_read = text.0.is_empty() || text.0.starts_with('[') && text.0.ends_with(']');
    u64::try_from(ms).ok().filter(|ms| is_read && *ms <= TIME_MS_MAX)
}

/// Writes a timestamp in UTC.
pub(super) fn write_time(unix_ms: u64) -> String {
    format!("{:.3}Z", EPOCH + SignedDuration::from_millis(unix_ms.min(TIME_MS_MAX) as i64))
}

/// The part of a text that has not been read yet.
struct TextCursor<'a>(&'a str);

impl<'a> TextCursor<'a> {
    fn skip(&mut self, prefix: &str) -> bool {
        self.0.strip_prefix(prefix).map(|rest| self.0 = rest).is_some()
    }

    /// Reads the ASCII characters for which `is_wanted` holds.
    fn take(&mut self, is_wanted: fn(&u8) -> bool) -> &'a str {
        let (taken, rest) = self.0.split_at(self.0.bytes().take_while(is_wanted).count());
        self.0 = rest;
        taken
    }

    /// Reads a number of up to 20 digits with an optional fraction, and returns it in billionths.
    fn number(&mut self) -> Option<u128> {
        let digits = Some(self.take(u8::is_ascii_digit)).filter(|digits| digits.len() <= 20)?;
        Some(digits.parse::<u128>().ok()? * BILLION + self.fraction()?)
    }

    /// Reads an optional fraction of up to nine digits, in billionths.
    fn fraction(&mut self) -> Option<u128> {
        if !(self.skip(".") || self.skip(",")) {
            return Some(0);
        }
        let digits = Some(self.take(u8::is_ascii_digit)).filter(|digits| digits.len() <= 9)?;
        Some((digits.len()..9).fold(digits.parse::<u128>().ok()?, |it, _| it * 10))
    }

    /// Reads an optional `separator`, followed by a two-digit number between `lowest` and
    /// `highest`. Consumes nothing if there is no such number.
    fn field(&mut self, separator: &str, lowest: u64, highest: u64) -> Option<u64> {
        let (digits, rest) = self.0.trim_prefix(separator).split_at_checked(2)?;
        let n = digits.parse().ok().filter(|n| (lowest..=highest).contains(n));
        let n = n.filter(|_| !digits.starts_with('+'))?;
        self.0 = rest;
        Some(n)
    }

    /// Reads a time of day or an offset, whose minutes and seconds are optional. A leap second counts
    /// as the second before it.
    fn clock_ms(&mut self, hours_max: u64) -> Option<u64> {
        let mut ms = self.field("", 0, hours_max)? * 3_600_000;
        if let Some(minutes) = self.field(":", 0, 59) {
            ms += minutes * 60_000;
            if let Some(seconds) = self.field(":", 0, 60) {
                ms += seconds.min(59) * 1_000 + u64::try_from(self.fraction()? / 1_000_000).ok()?;
            }
        }
        Some(ms)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn durations_and_timestamps_round_trip_through_text(ms in 0..=DURATION_MS_MAX, unit in 0..5_usize, time in 0..=TIME_MS_MAX) {
            let ms = ms - ms % UNITS[unit].1;
            prop_assert_eq!(parse_duration(&write_duration(ms)), Some(ms));
            prop_assert_eq!(parse_time(&write_time(time)), Some(time));
        }
    }

    #[test]
    fn out_of_range_values_are_clamped_when_written() {
        assert_eq!(write_duration(u64::MAX), "9223372036854ms");
        assert_eq!(write_time(u64::MAX), "9999-12-31T23:59:59.999Z");
        assert_eq!([0, 90_000, DAY_MS].map(write_duration), ["0ms", "90s", "1d"]);
    }
}
