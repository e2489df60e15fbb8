//! Formats the figures in messages.

/// Formats a number with thousands separators. An estimate is rounded to two significant digits.
pub(super) fn number(n: u64, is_estimate: bool) -> String {
    let unit = if is_estimate { 10_u64.pow(n.max(1).ilog10().saturating_sub(1)) } else { 1 };
    let digits = (n.saturating_add(unit / 2) / unit * unit).to_string();
    let mut text = String::from(if is_estimate { "about " } else { "" });
    for (at, digit) in digits.chars().enumerate() {
        if at > 0 && (digits.len() - at).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

/// Writes a number with a noun that has a regular plural, such as `2 due jobs`.
pub(super) fn counted(n: u64, is_estimate: bool, noun: &str) -> String {
    format!("{} {noun}{}", number(n, is_estimate), if n == 1 { "" } else { "s" })
}

/// Formats a duration in the largest unit that gives a value of at least 2.
pub(super) fn span(ms: u64) -> String {
    let units = [(86_400_000, "day"), (3_600_000, "hour"), (60_000, "minute")];
    let (unit, name) =
        units.into_iter().find(|(unit, _)| ms >= 2 * unit).unwrap_or((1_000, "second"));
    counted(ms / unit, false, name)
}

/// Formats the period of a rate limit without rounding, for use after the word "per", as in
/// `per 90 seconds`.
pub(super) fn period(ms: u64) -> String {
    let units = [(3_600_000, "hour"), (60_000, "minute"), (1_000, "second")];
    match units.into_iter().find(|(unit, _)| ms.is_multiple_of(*unit)) {
        Some((unit, name)) if ms == unit => name.into(),
        Some((unit, name)) => counted(ms / unit, false, name),
        None => format!("{ms} ms"),
    }
}
