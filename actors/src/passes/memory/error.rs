//! The error returned when a pass directory cannot be opened.

use std::io;
use std::path::{Path, PathBuf};

use meshwork_protocol::passes::bounds::{PASS_CREATION_WAIT, PASS_LOCK_FILES_MAX};
use meshwork_protocol::passes::files::FILE_NAME;
use meshwork_protocol::passes::layout::{Geometry, GeometryError, HeaderError};

/// The error returned when a pass directory cannot be opened.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum OpenError {
    /// A filesystem operation failed.
    #[error("cannot {doing} {}: {source}", path.display())]
    Io {
        /// The operation that failed, such as `open`.
        doing: &'static str,
        /// The path that the operation was applied to.
        path: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// Other users can write to the directory or its pass file, so they could inject calls and
    /// results.
    #[error("{} is writable by other users (mode {mode:o}); run `chmod go-w` on it, or choose another path", path.display())]
    Directory {
        /// The path of the directory or file.
        path: PathBuf,
        /// The permission bits of the directory or file.
        mode: u32,
    },
    /// The pass file is damaged or has an unsupported format.
    #[error("{}: {source}; stop every process that uses it, and remove it", path.display())]
    File {
        /// The path of the pass file.
        path: PathBuf,
        /// The problem with the file's header.
        source: HeaderError,
    },
    /// The existing pass file has a different geometry than the one requested.
    #[error(
        "the pass file {} was created with the sizes {found:?}, but this process requested \
         {asked:?}; request the same sizes (the geometry) or use another directory",
        path.display()
    )]
    Geometry {
        /// The path of the pass file.
        path: PathBuf,
        /// The geometry of the existing file.
        found: Geometry,
        /// The requested geometry.
        asked: Geometry,
    },
    /// The requested geometry is invalid.
    #[error(transparent)]
    Numbers(#[from] GeometryError),
    /// The path exists but is not a directory.
    #[error("{} is not a directory", path.display())]
    NotADirectory {
        /// The path that was given as the directory.
        path: PathBuf,
    },
    /// The directory or one of its files belongs to another user, who could truncate the file while
    /// it is mapped.
    #[error(
        "{} is owned by another user (uid {uid}); choose a directory that this process's user owns",
        path.display()
    )]
    Owner {
        /// The path of the directory or file.
        path: PathBuf,
        /// The user id of the owner.
        uid: u32,
    },
    /// The lock file was deleted or replaced after the shared-memory file was created. Without the
    /// original lock file, there is no way to detect which processes are alive.
    #[error(
        "{} was removed while processes had it open; stop every process that uses the directory, \
         then remove {FILE_NAME} too",
        path.display()
    )]
    LocksReplaced {
        /// The path of the lock file.
        path: PathBuf,
    },
    /// The shared-memory file is in use, but was not created on this machine since its last boot.
    /// Another machine is probably using the same directory.
    #[error(
        "{} is in use by a process with a different boot id, probably on another machine; choose \
         a directory that machines do not share",
        path.display()
    )]
    OtherBoot {
        /// The path of the pass file.
        path: PathBuf,
    },
    /// Another process started to create the pass file and did not finish within 30 seconds.
    #[error(
        "timed out after {PASS_CREATION_WAIT:?} waiting for another process to create {}; check \
         whether that process is suspended",
        path.display()
    )]
    Stuck {
        /// The path of the pass file.
        path: PathBuf,
    },
    /// This process already has the maximum of 256 pass directories open.
    #[error(
        "this process already has {PASS_LOCK_FILES_MAX} pass directories open, which is the \
         limit; close one first"
    )]
    TooMany,
    /// The directory has no shared-memory file to inspect, or only a stale one.
    #[error("cannot read the pass directory {}: {missing}", path.display())]
    Nothing {
        /// The path of the directory.
        path: PathBuf,
        /// A description of what is missing and what to do about it.
        missing: &'static str,
    },
}

impl OpenError {
    /// Returns `true` if opening the directory later may succeed.
    pub fn is_retryable(&self) -> bool {
        matches!(self, Self::Stuck { .. } | Self::TooMany)
    }
}

/// Returns a function that wraps an OS error in [`OpenError::Io`].
pub(super) fn io_error(doing: &'static str, path: &Path) -> impl FnOnce(io::Error) -> OpenError {
    let path = path.to_owned();
    move |source| OpenError::Io { doing, path, source }
}
