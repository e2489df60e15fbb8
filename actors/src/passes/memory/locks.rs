//! The lock file, which shows which workers and clients are alive.
//!
//! Each worker and client holds an open file description (OFD) lock on the byte for its row. The
//! kernel releases the lock when the process exits for any reason, so a free lock proves that the
//! holder is gone. The file is never mapped.
//!
//! The lock file and the pass file contain the same instance id, and opening fails if the ids
//! differ. This detects a lock file that was deleted and recreated while in use, which would make
//! live processes look dead. Opening also fails if either file belongs to another user, or if the
//! pass file is from another boot and its locks are still held.

use std::collections::BTreeSet;
use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};

use super::error::{OpenError, io_error};
use super::map::{LocalFile, LockCommand, ProcessMark, lock_bytes};
use super::trust::check_owner;

/// The lock file, which has one lockable byte for each row of the worker and client tables.
#[derive(Debug)]
pub struct LockFile {
    file: OpenLocks,
    /// The bytes that are locked through this open file. The kernel would grant those locks a
    /// second time to the same open file, which would make their live holders look dead.
    held: Mutex<BTreeSet<u64>>,
    mark: ProcessMark,
}

/// The open file.
#[derive(Debug)]
enum OpenLocks {
    /// Opened for taking locks.
    Lockable(LocalFile),
    /// Opened only for querying locks.
    ReadOnly(File),
}

/// A lock on one byte of the lock file. It is released on drop, or when the process exits.
#[derive(Debug)]
pub struct ByteLock {
    file: Arc<LockFile>,
    byte: u64,
}

impl LockFile {
    /// Opens the lock file of a directory, creating it if necessary.
    ///
    /// # Errors
    ///
    /// Returns [`OpenError::Io`] if the file cannot be opened, or [`OpenError::TooMany`] if this
    /// process has too many lock files open.
    pub fn open(path: &Path) -> Result<Arc<Self>, OpenError> {
        let file = OpenOptions::new()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .mode(0o600)
            .custom_flags(libc::O_NOFOLLOW)
            .open(path)
            .map_err(io_error("open", path))?;
        check_owner(path, &file.metadata().map_err(io_error("stat", path))?)?;
        let file = OpenLocks::Lockable(LocalFile::new(file)?);
        Ok(Arc::new(Self { file, held: Mutex::default(), mark: ProcessMark::here() }))
    }

    /// Opens an existing lock file, only for querying locks.
    ///
    /// # Errors
    ///
    /// Returns [`OpenError::Io`] if the file cannot be opened.
    pub fn inspect(path: &Path) -> Result<Self, OpenError> {
        let file = File::open(path).map_err(io_error("open", path))?;
        let file = OpenLocks::ReadOnly(file);
        Ok(Self { file, held: Mutex::default(), mark: ProcessMark::here() })
    }

    /// Returns whether a byte is locked, through this open file or any other. Takes no lock, so it
    /// delays no other process.
    ///
    /// # Errors
    ///
    /// Returns the OS error if the query fails.
    pub fn is_held(&self, byte: u64) -> io::Result<bool> {
        if self.held.lock().unwrap_or_else(PoisonError::into_inner).contains(&byte) {
            return Ok(true);
        }
        self.has_conflict(byte, 1)
    }

    /// Writes the instance id of the matching pass file. See [`is_of`](Self::is_of).
    pub(super) fn write_instance_id(&self, instance_id: [u8; 16]) -> io::Result<()> {
        self.file().write_all_at(&instance_id, 0)
    }

    /// Tries to lock a byte. Returns `None` if it is already locked, even through this open file.
    /// Always returns `None` in a forked child.
    ///
    /// # Errors
    ///
    /// Returns any OS error other than a lock conflict.
    pub fn try_lock(self: &Arc<Self>, byte: u64) -> io::Result<Option<ByteLock>> {
        if !self.mark.is_here() {
            return Ok(None);
        }
        let mut held = self.held.lock().unwrap_or_else(PoisonError::into_inner);
        if held.contains(&byte) {
            return Ok(None);
        }
        match lock_bytes(self.file(), LockCommand::Take, byte, 1) {
            Ok(_) => {
                held.insert(byte);
                Ok(Some(ByteLock { file: Arc::clone(self), byte }))
            }
            Err(error) => match error.raw_os_error() {
                Some(libc::EAGAIN | libc::EACCES) => Ok(None),
                _ => Err(error),
            },
        }
    }

    /// Returns whether another open file has locked any of these bytes.
    fn has_conflict(&self, byte: u64, bytes: u64) -> io::Result<bool> {
        let found = lock_bytes(self.file(), LockCommand::Query, byte, bytes)?;
        Ok(i32::from(found.l_type) != libc::F_UNLCK)
    }

    fn file(&self) -> &File {
        match &self.file {
            OpenLocks::Lockable(file) => file,
            OpenLocks::ReadOnly(file) => file,
        }
    }

    /// Returns whether another open file has locked any byte.
    pub(super) fn is_any_held(&self) -> io::Result<bool> {
        // A length of zero covers the whole file.
        self.has_conflict(0, 0)
    }

    /// Returns whether this lock file contains the given pass file's instance id. A lock file that
    /// was removed and recreated would make live processes look dead.
    ///
    /// # Errors
    ///
    /// Returns an error if the file cannot be read.
    pub fn is_of(&self, instance_id: [u8; 16]) -> io::Result<bool> {
        let mut found = [0; 16];
        match self.file().read_exact_at(&mut found, 0) {
            Ok(()) => Ok(found == instance_id),
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(false),
            Err(error) => Err(error),
        }
    }
}

impl ByteLock {
    /// Returns `true` if this is the lock on the byte at offset `byte`.
    pub fn is_of(&self, byte: u64) -> bool {
        self.byte == byte
    }
}

impl Drop for ByteLock {
    fn drop(&mut self) {
        // A forked child may still share the open file with its parent, and must not release the
        // parent's locks.
        if self.file.mark.is_here() {
            let mut held = self.file.held.lock().unwrap_or_else(PoisonError::into_inner);
            held.remove(&self.byte);
            // A failure cannot be handled here. The kernel releases the lock when the process
            // exits.
            let _ = lock_bytes(self.file.file(), LockCommand::Free, self.byte, 1);
        }
    }
}
