//! Code shared by the passes benchmark and the comparison in `benches/peers`.

pub(crate) mod echo;
pub(crate) mod floors;
pub(crate) mod pinning;
pub(crate) mod process;
pub(crate) mod scan;
pub(crate) mod scenario;

use std::time::Duration;

pub(crate) use crate::median::median;

/// How long a client lets the worker idle before a round trip.
pub(crate) const IDLE: Duration = Duration::from_millis(5);

/// Creates a temporary directory in shared memory.
pub(crate) fn shared_directory() -> tempfile::TempDir {
    tempfile::Builder::new()
        .prefix("meshwork-passes-")
        .tempdir_in("/dev/shm")
        .expect("/dev/shm can be written")
}
