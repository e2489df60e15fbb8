//! Fixtures that the tests and benchmarks of meshwork share: servers, child processes, stores and waiting.
#![allow(
    missing_docs,
    reason = "only tests use these items, and most are named after what they build"
)]
#![allow(clippy::unwrap_used, reason = "a test that cannot go on panics")]

#[cfg(all(feature = "node", windows))]
compile_error!(
    "the tests of whole nodes need Unix; run `cargo test -p meshwork-protocol -p meshwork-actors`"
);

#[cfg(feature = "node")]
pub mod cli;
#[cfg(feature = "node")]
pub mod client;
#[cfg(feature = "node")]
pub mod defaults;
#[cfg(feature = "node")]
pub mod generated;
#[cfg(all(feature = "actors", target_os = "linux"))]
pub mod harness;
pub mod manual;
pub mod network;
#[cfg(all(feature = "actors", target_os = "linux"))]
pub mod passes;
pub mod ports;
pub mod postgres;
pub mod process;
pub mod program;
pub mod released;
pub mod role;
#[cfg(feature = "node")]
pub mod schedules;
pub mod specimens;
#[cfg(feature = "actors")]
pub mod stores;
#[cfg(all(feature = "node", target_os = "linux"))]
pub mod systemd;
pub mod wait;
#[cfg(feature = "node")]
pub mod web;
#[cfg(all(feature = "node", target_os = "linux"))]
pub mod workers;

use std::io::Write;
use std::path::Path;

/// Returns the root of the repository.
pub fn workspace() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).unwrap()
}

/// Reports that the calling test cannot run on this machine. The caller then returns.
///
/// # Panics
/// Panics if the environment variable `CI` is set, because every test must run in CI.
#[track_caller]
pub fn skip(reason: impl std::fmt::Display) {
    let caller = std::panic::Location::caller();
    let is_ci = std::env::var_os("CI").is_some_and(|value| !value.is_empty() && value != "false");
    assert!(!is_ci, "a test must not be skipped in CI: {reason}");
    // Write to stderr directly, because the test harness hides the `eprintln!` output of a test
    // that passes.
    let _ = writeln!(std::io::stderr(), "SKIPPED at {caller}: {reason}");
}

/// Chooses the size of a long test: `quick` by default, and `full` under `./tests/run --full`.
pub fn sized<T>(quick: T, full: T) -> T {
    if std::env::var_os("MESHWORK_THOROUGH").is_some() { full } else { quick }
}

/// Returns `true` if tests should run their nodes unlinked, so that the nodes share only the store.
pub fn is_unlinked() -> bool {
    std::env::var_os("MESHWORK_UNLINKED").is_some()
}

/// Returns `seeds`, or nothing if [`is_unlinked`]. Use this in tests that must also pass without
/// links.
pub fn unless_unlinked<T>(seeds: impl IntoIterator<Item = T>) -> impl Iterator<Item = T> {
    seeds.into_iter().filter(|_| !is_unlinked())
}

/// Creates a temporary folder, in memory if possible: on a busy disk, one fsync can outlast a lease.
pub fn folder_in_memory() -> tempfile::TempDir {
    // Keep the folder's prefix and parent short, because the path of a Unix socket has at most 107
    // bytes.
    let root =
        ["/dev/shm", "/tmp"].map(Path::new).into_iter().find(|it| it.is_absolute() && it.is_dir());
    let root = root.map_or_else(std::env::temp_dir, Path::to_owned);
    tempfile::Builder::new().prefix("mw").tempdir_in(root).unwrap()
}
