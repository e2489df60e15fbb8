//! The lock file, which shows which workers and clients are alive.
//!
//! Each worker and client holds an open file description (OFD) lock on the byte for its row. The
//! kernel releases the lock when the process exits for any reason, so a free lock proves that the
//! holder is gone. The file is never mapped.
//!
//! The lock file and the pass file contain the same instance id. A lock file that was deleted and
//! recreated while in use would make live processes look dead, so a mismatch is rejected. So is a
//! file that belongs to another user, and a pass file from another boot whose locks are still held.

use std::collections::BTreeSet;
use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};

use super::error::{OpenError, io_error};
use super::map::{LocalFile, LockCommand, ProcessMark, lock_bytes};
use super::trust::refuse_strangers;

/// The lock file: a byte for each row.
#[derive(Debug)]
pub struct LockFile {
    file: OpenLocks,
    /// What this open file holds: the kernel would grant it again, which proves nothing.
    held: Mutex<BTreeSet<u64>>,
    mark: ProcessMark,
}

/// The open file.
#[derive(Debug)]
enum OpenLocks {
    /// To be locked.
    Ours(LocalFile),
    /// To be looked at.
    Looked(File),
}

/// A lock on one byte of the lock file. It is released on drop, or when the process exits.
#[derive(Debug)]
pub struct ByteLock {
    file: Arc<LockFile>,
    byte: u64,
}

impl LockFile {
    /// Opens the lock file of a directory, and makes it if there is none.
    ///
    /// # Errors
    ///
    /// [`OpenError::Io`], [`OpenError::TooMany`].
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
        refuse_strangers(path, &file.metadata().map_err(io_error("stat", path))?)?;
        let file = OpenLocks::Ours(LocalFile::new(file)?);
        Ok(Arc::new(Self { file, held: Mutex::default(), mark: ProcessMark::here() }))
    }

    /// Opens a lock file that is there, to look at and not to lock.
    ///
    /// # Errors
    ///
    /// [`OpenError::Io`].
    pub fn look(path: &Path) -> Result<Self, OpenError> {
        let file = File::open(path).map_err(io_error("open", path))?;
        let file = OpenLocks::Looked(file);
        Ok(Self { file, held: Mutex::default(), mark: ProcessMark::here() })
    }

    /// Whether anyone holds a byte, this file included. Takes nothing, so nobody is held up.
    ///
    /// # Errors
    ///
    /// The kernel's.
    pub fn is_held(&self, byte: u64) -> io::Result<bool> {
        if self.held.lock().unwrap_or_else(PoisonError::into_inner).contains(&byte) {
            return Ok(true);
        }
        self.is_in_the_way(byte, 1)
    }

    /// Writes which pass file it is of: see [`is_of`](Self::is_of).
    pub(super) fn name(&self, instance_id: [u8; 16]) -> io::Result<()> {
        self.file().write_all_at(&instance_id, 0)
    }

    /// Takes a byte, if nobody has it. `None` if this file has it already, or another does; in a
    /// forked child always.
    ///
    /// # Errors
    ///
    /// Whatever the kernel says but "held".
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

    /// Whether another open file holds any of these bytes.
    fn is_in_the_way(&self, byte: u64, bytes: u64) -> io::Result<bool> {
        let found = lock_bytes(self.file(), LockCommand::Look, byte, bytes)?;
        Ok(i32::from(found.l_type) != libc::F_UNLCK)
    }

    fn file(&self) -> &File {
        match &self.file {
            OpenLocks::Ours(file) => file,
            OpenLocks::Looked(file) => file,
        }
    }

    /// Whether anyone else holds any byte.
    pub(super) fn is_any_held(&self) -> io::Result<bool> {
        // Zero stands for all bytes from the first on.
        self.is_in_the_way(0, 0)
    }

    /// Whether this is the lock file of the pass file with this number. What is written in it says so;
    /// a lock file that was removed and made again would show the living as dead.
    ///
    /// # Errors
    ///
    /// It cannot be read.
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
        // In a forked child the open file may be the parent's still: its locks are not the child's.
        if self.file.mark.is_here() {
            let mut held = self.file.held.lock().unwrap_or_else(PoisonError::into_inner);
            held.remove(&self.byte);
            // Fails for no reason that could be mended here; the kernel releases it at the end.
            let _ = lock_bytes(self.file.file(), LockCommand::Free, self.byte, 1);
        }
    }
}
