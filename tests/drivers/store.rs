//! Runs the stores' conformance suite with this workspace's versions of rusqlite and SQLite.

meshwork_test_support::conformance_tests!(Subject::sqlite_shared());
