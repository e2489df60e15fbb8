//! Checks the linked SQLite library, whose version the application chooses.

/// If the linked SQLite has the WAL-reset bug, returns a message that describes it and the remedy.
pub fn wal_reset_bug() -> Option<String> {
    has_wal_reset_bug(rusqlite::version_number()).then(|| {
        format!(
            "SQLite {} has the WAL-reset bug, which in rare cases corrupts a file that several \
             connections write; link SQLite 3.51.3 or later, which rusqlite bundles from 0.39 on",
            rusqlite::version()
        )
    })
}

/// Returns whether this SQLite version lacks the fix, which is in 3.51.3 and was backported to
/// 3.44.6 and 3.50.7.
fn has_wal_reset_bug(version: i32) -> bool {
    !matches!(version, 3_044_006..3_045_000 | 3_050_007..3_051_000 | 3_051_003..)
}

#[cfg(test)]
mod tests {
    use super::has_wal_reset_bug;

    #[test]
    fn wal_reset_bug_is_reported_only_for_sqlite_versions_without_the_fix() {
        let affected = [3_040_001, 3_044_005, 3_045_000, 3_050_006, 3_051_000, 3_051_002];
        assert_eq!(affected.map(has_wal_reset_bug), [true; 6]);
        assert_eq!([3_044_006, 3_050_007, 3_051_003, 3_053_000].map(has_wal_reset_bug), [false; 4]);
    }
}
