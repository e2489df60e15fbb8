//! Why passes cannot be used in a directory.

use std::io;
use std::path::{Path, PathBuf};

use meshwork_protocol::limits::{PASS_LOCK_FILES_MAX, PASS_MAKING_WAIT};
use meshwork_protocol::passes::files::FILE_NAME;
use meshwork_protocol::passes::layout::{Geometry, GeometryError, HeaderError};

/// Why passes cannot be used in a directory.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum OpenError {
    /// The operating system refused.
    #[error("cannot {doing} {}: {source}", path.display())]
    Io {
        /// What was tried.
        doing: &'static str,
        /// With what.
        path: PathBuf,
        /// Why not.
        source: io::Error,
    },
    /// Others may write in the directory, or into its file, and so could hand this process calls and
    /// results.
    #[error("{} may be written by others (mode {mode:o}): chmod go-w it, or choose another", path.display())]
    Directory {
        /// The directory or the file.
        path: PathBuf,
        /// Its permissions.
        mode: u32,
    },
    /// The file is not one that this program reads.
    #[error("{}: {source}; stop every process that uses it, and remove it", path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        source: HeaderError,
    },
    /// The file was made for other numbers than were asked for.
    #[error(
        "{} was created with {found:?}, but {asked:?} was requested; request the same geometry or \
         use another directory",
        path.display()
    )]
    Geometry {
        /// The file.
        path: PathBuf,
        /// What it is for.
        found: Geometry,
        /// What was asked for.
        asked: Geometry,
    },
    /// Numbers that no file can be made for.
    #[error(transparent)]
    Numbers(#[from] GeometryError),
    /// The place of the directory is taken.
    #[error("{} is not a directory", path.display())]
    NotADirectory {
        /// What is there.
        path: PathBuf,
    },
    /// The directory, or the file, is another user's, who could cut the file while it is mapped.
    #[error(
        "{} is owned by another user (uid {uid}); choose a directory that this process's user owns",
        path.display()
    )]
    Owner {
        /// The directory or the file.
        path: PathBuf,
        /// The user that it belongs to.
        uid: u32,
    },
    /// The lock file is not the one that the file was made with, so nobody can tell who is alive.
    #[error(
        "{} was removed while processes had it open; stop every process that uses the directory, \
         then remove {FILE_NAME} too",
        path.display()
    )]
    LocksReplaced {
        /// The lock file.
        path: PathBuf,
    },
    /// The file is of another boot, and yet somebody uses it.
    #[error(
        "{} is in use by a process with a different boot id, probably on another machine; choose \
         a directory that machines do not share",
        path.display()
    )]
    OtherBoot {
        /// The file.
        path: PathBuf,
    },
    /// Another process has been making the file for too long.
    #[error(
        "timed out after {PASS_MAKING_WAIT:?} waiting for another process to create {}; check \
         whether that process is suspended",
        path.display()
    )]
    Stuck {
        /// The file.
        path: PathBuf,
    },
    /// Too many are open in this process.
    #[error(
        "this process already has {PASS_LOCK_FILES_MAX} pass directories open, which is the \
         limit; close one first"
    )]
    TooMany,
    /// There are no passes to look at.
    #[error("no passes at {}: {missing}", path.display())]
    Nothing {
        /// Where they were looked for.
        path: PathBuf,
        /// What is not there, and what to do.
        missing: &'static str,
    },
}

impl OpenError {
    /// Whether trying again later may help.
    pub fn is_retryable(&self) -> bool {
        matches!(self, Self::Stuck { .. } | Self::TooMany)
    }
}

/// What makes an [`OpenError::Io`] of the operating system's error.
pub(super) fn io_error(doing: &'static str, path: &Path) -> impl FnOnce(io::Error) -> OpenError {
    let path = path.to_owned();
    move |source| OpenError::Io { doing, path, source }
}
