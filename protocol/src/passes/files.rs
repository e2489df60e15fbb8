//! The file names in a pass directory, and the meaning of each byte of the lock file.
//!
//! The first bytes of the lock file hold the instance id of the pass file. The other bytes are only
//! locked, and never read. Byte-range locks can extend past the end of a file, so there is room for
//! any number of workers and clients.

use super::bounds::{PASS_CLIENTS_MAX, PASS_WORKERS_MAX};
use super::ids::{ClientIndex, WorkerIndex};

/// The pass file's name in its directory.
pub const FILE_NAME: &str = "passes.map";
/// The temporary name of a pass file that is being created.
pub const NEW_NAME: &str = "passes.new";
/// The lock file's name.
pub const LOCK_NAME: &str = "passes.lock";

const WORKER_BYTES: u64 = 0;
const CLIENT_BYTES: u64 = 1 << 20;

/// The byte of the lock file that is locked while a pass file is created.
pub const CREATION_BYTE: u64 = 1 << 40;

const _: () = assert!(WORKER_BYTES + PASS_WORKERS_MAX as u64 <= CLIENT_BYTES);
const _: () = assert!(CLIENT_BYTES + PASS_CLIENTS_MAX as u64 <= CREATION_BYTE);

impl WorkerIndex {
    /// Returns the offset of the byte that this worker locks in the lock file.
    #[doc(hidden)]
    pub fn lock_byte(self) -> u64 {
        WORKER_BYTES + u64::from(self.0)
    }
}

impl ClientIndex {
    /// Returns the offset of the byte that this client locks in the lock file.
    #[doc(hidden)]
    pub fn lock_byte(self) -> u64 {
        CLIENT_BYTES + u64::from(self.0)
    }
}
