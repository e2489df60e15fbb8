//! Converts numbers and names to and from SQLite columns, whose integers are signed and whose text
//! is unchecked.

use meshwork_protocol::store::clock::{ClockKind, DueTime};
use rusqlite::Row;
use rusqlite::types::Type;

/// Converts `n` to a SQLite integer. A value that is too large becomes -1, which matches no row.
pub(super) fn number(n: u64) -> i64 {
    i64::try_from(n).unwrap_or(-1)
}

/// Reads a non-negative number from column `at`.
pub(super) fn unsigned(row: &Row<'_>, at: usize) -> rusqlite::Result<u64> {
    let n: i64 = row.get(at)?;
    u64::try_from(n).map_err(|_| rusqlite::Error::IntegralValueOutOfRange(at, n))
}

/// Reads a clock from the lowest bit of column `at`, and its time from the next column.
pub(super) fn due_time(row: &Row<'_>, at: usize) -> rusqlite::Result<DueTime> {
    let is_monotonic = row.get::<_, i64>(at)? & ClockKind::Monotonic as i64 != 0;
    let clock = if is_monotonic { ClockKind::Monotonic } else { ClockKind::Wall };
    Ok(DueTime { clock, ms: unsigned(row, at + 1)? })
}

/// Reads a name from column `at`, and validates it with `parse`.
pub(super) fn name<'r, T, E>(
    row: &'r Row<'_>,
    at: usize,
    parse: impl FnOnce(&'r str) -> Result<T, E>,
) -> rusqlite::Result<T>
where
    E: std::error::Error + Send + Sync + 'static,
{
    let text = row.get_ref(at)?.as_str()?;
    parse(text).map_err(|e| rusqlite::Error::FromSqlConversionFailure(at, Type::Text, Box::new(e)))
}
