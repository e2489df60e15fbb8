//! Shared memory mappings, OFD locks, their handling across `fork`, and the other system calls that
//! have no safe wrapper. This is one of the two modules with unsafe code.
//!
//! A mapping is accessed as [`Section`]s of records. Records consist of atomics, so any process may
//! write them at any time. Non-atomic bytes, in records and in the buffers after them, are exposed
//! only as raw pointers, and only to the tokens in [`bytes`](super::bytes).
//!
//! An open file description (OFD) lock belongs to the open file, which a forked child shares with
//! its parent. A `fork` handler therefore drops the child's copy. The child does not inherit the
//! mapping either, and every handle detects the fork through its [`ProcessMark`] and refuses to
//! work.

use std::cell::UnsafeCell;
use std::fs::File;
use std::io;
use std::mem::ManuallyDrop;
use std::ops::Deref;
use std::os::fd::{AsRawFd, IntoRawFd};
use std::path::Path;
use std::ptr::NonNull;
use std::sync::atomic::{AtomicBool, AtomicI32, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, Once};

use memmap2::{Advice, MmapOptions, MmapRaw};
use meshwork_protocol::passes::bounds::PASS_LOCK_FILES_MAX;

use super::error::{OpenError, io_error};
use super::rows::{
    ClientRow, ClosureRow, Extras, HeaderWords, PaddedWord, PassSlot, RingEnds, WorkerRow,
};

/// The number of forks between the original process and this one. The `fork` handler increments it
/// in the child.
static FORKS: AtomicU32 = AtomicU32::new(0);

/// The descriptors of this process's open lock files. Unused entries are -1.
static LOCK_FILES: [AtomicI32; PASS_LOCK_FILES_MAX] =
    [const { AtomicI32::new(-1) }; PASS_LOCK_FILES_MAX];

/// A descriptor of `/dev/null`, which replaces each lock file in a forked child.
static DEV_NULL: AtomicI32 = AtomicI32::new(-1);

/// Distinguishes a process from its forked children.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ProcessMark(u32);

impl ProcessMark {
    /// Returns the mark of the current process.
    pub(super) fn here() -> Self {
        Self(FORKS.load(Ordering::Relaxed))
    }

    /// Returns `true` in the process that created the mark, and `false` in a forked child.
    #[inline(always)]
    pub(super) fn is_here(self) -> bool {
        FORKS.load(Ordering::Relaxed) == self.0
    }
}

/// Runs in a forked child, before `fork` returns. Uses only atomics and `dup2`, because the child
/// of a multithreaded process is limited to async-signal-safe operations.
extern "C" fn forked() {
    FORKS.fetch_add(1, Ordering::Relaxed);
    let nothing = DEV_NULL.load(Ordering::Relaxed);
    for slot in &LOCK_FILES {
        let lock_file = slot.swap(-1, Ordering::Relaxed);
        if lock_file >= 0 {
            // SAFETY: both descriptors are open in this child: `DEV_NULL` is never closed, and a
            // descriptor leaves `LOCK_FILES` before its owner closes it. The descriptor number
            // stays in use, so the owner's later `close` cannot hit another file.
            unsafe { libc::dup2(nothing, lock_file) };
        }
    }
}

fn watch_forks() -> Result<(), OpenError> {
    static ONCE: Once = Once::new();
    let null = Path::new("/dev/null");
    if DEV_NULL.load(Ordering::Relaxed) < 0 {
        let file = File::open(null).map_err(io_error("open", null))?.into_raw_fd();
        // If another thread won the race, this leaks one descriptor, which is harmless.
        let _ = DEV_NULL.compare_exchange(-1, file, Ordering::Relaxed, Ordering::Relaxed);
    }
    // SAFETY: `forked` does only what is allowed in a forked child, and lives as long as the program.
    ONCE.call_once(|| unsafe {
        libc::pthread_atfork(None, None, Some(forked));
    });
    Ok(())
}

/// A flag that a signal handler can safely raise, together with a counter that threads poll to
/// notice changes.
#[derive(Debug, Default)]
pub(in crate::passes) struct Alarm {
    pub(in crate::passes) is_raised: AtomicBool,
    pub(in crate::passes) changes: AtomicU64,
}

impl Alarm {
    pub(in crate::passes) fn raise(&self) {
        self.is_raised.store(true, Ordering::SeqCst);
        self.changes.fetch_add(1, Ordering::SeqCst);
    }

    /// Raises the alarm on SIGINT and SIGTERM, for the rest of the process's life. Other handlers
    /// of those signals keep working, but the signals do not terminate the process.
    pub(in crate::passes) fn raise_on_signals(self: &Arc<Self>) -> io::Result<()> {
        for signal in [libc::SIGINT, libc::SIGTERM] {
            let alarm = Arc::clone(self);
            // SAFETY: the handler only writes two atomics, which is async-signal-safe.
            unsafe { signal_hook_registry::register(signal, move || alarm.raise()) }?;
        }
        Ok(())
    }
}

/// Terminates this process at once, without running any of its code.
pub(in crate::passes) fn kill_this_process() -> ! {
    let _ = rustix::process::kill_process(rustix::process::getpid(), rustix::process::Signal::KILL);
    // The first process of a PID namespace ignores a SIGKILL from within that namespace.
    // SAFETY: `_exit` has no preconditions.
    unsafe { libc::_exit(128 + libc::SIGKILL) }
}

/// An open file that forked children do not keep, so that its locks belong only to this process.
#[derive(Debug)]
pub(super) struct LocalFile(File);

impl LocalFile {
    /// Registers a newly opened file with the `fork` handler.
    ///
    /// # Errors
    ///
    /// Returns [`OpenError::TooMany`] if too many files are registered, or [`OpenError::Io`] if the
    /// `fork` handler cannot be set up.
    pub(super) fn new(file: File) -> Result<Self, OpenError> {
        watch_forks()?;
        let descriptor = file.as_raw_fd();
        let is_taken = |slot: &AtomicI32| {
            slot.compare_exchange(-1, descriptor, Ordering::Relaxed, Ordering::Relaxed).is_ok()
        };
        if LOCK_FILES.iter().any(is_taken) { Ok(Self(file)) } else { Err(OpenError::TooMany) }
    }
}

impl Deref for LocalFile {
    type Target = File;

    fn deref(&self) -> &File {
        &self.0
    }
}

impl Drop for LocalFile {
    fn drop(&mut self) {
        let descriptor = self.0.as_raw_fd();
        for slot in &LOCK_FILES {
            let _ = slot.compare_exchange(descriptor, -1, Ordering::Relaxed, Ordering::Relaxed);
        }
    }
}

/// Applies an OFD lock command to `bytes` bytes from offset `byte`, and returns the `flock` as the
/// kernel left it. A length of 0 covers the rest of the file.
///
/// # Errors
///
/// Returns the error from `fcntl`.
pub(super) fn lock_bytes(
    file: &File,
    command: LockCommand,
    byte: u64,
    bytes: u64,
) -> io::Result<libc::flock> {
    let (command, kind) = match command {
        LockCommand::Query => (libc::F_OFD_GETLK, libc::F_WRLCK),
        LockCommand::Take => (libc::F_OFD_SETLK, libc::F_WRLCK),
        LockCommand::Free => (libc::F_OFD_SETLK, libc::F_UNLCK),
    };
    // SAFETY: `flock` consists of integers, so all zeros is a valid value.
    let mut lock: libc::flock = unsafe { std::mem::zeroed() };
    lock.l_type = kind as i16;
    lock.l_whence = libc::SEEK_SET as i16;
    lock.l_start = byte as i64;
    lock.l_len = bytes as i64;
    // SAFETY: the descriptor is open, and the lock outlives the call.
    match unsafe { libc::fcntl(file.as_raw_fd(), command, &raw mut lock) } {
        0 => Ok(lock),
        _ => Err(io::Error::last_os_error()),
    }
}

/// An operation on a lock.
#[derive(Clone, Copy, Debug)]
pub(super) enum LockCommand {
    /// Queries for a conflicting lock, without locking.
    Query,
    /// Acquires the lock, if it is free.
    Take,
    /// Releases the lock.
    Free,
}

/// This process's mapping of a pass file. The mapping never moves. It stays valid until every
/// reference to it and every [`Section`] of it has been dropped.
#[derive(Debug)]
pub(super) struct Mapping {
    base: NonNull<u8>,
    bytes: usize,
    backing: Backing,
    mark: ProcessMark,
}

/// The memory behind a mapping.
#[derive(Debug)]
enum Backing {
    /// A mapped file. A forked child does not inherit it, and must not unmap whatever now occupies
    /// its addresses.
    File(ManuallyDrop<MmapRaw>),
    /// Private heap memory, for tests and memory checkers.
    Heap(NonNull<[HeapPage]>),
}

/// A page of heap memory. Like a mapping, it is accessed only through raw pointers.
#[repr(C, align(4096))]
#[derive(Debug)]
struct HeapPage(UnsafeCell<[u8; 4_096]>);

// SAFETY: any thread may free the memory. It is accessed only through sections, which consist of
// atomics, and through raw pointers, whose users make their own safety arguments.
unsafe impl Send for Mapping {}
// SAFETY: as above.
unsafe impl Sync for Mapping {}

impl Mapping {
    /// Maps the first `bytes` of a file, which must never be truncated.
    ///
    /// A forked child does not inherit the mapping. A child with the mapping could outlive its
    /// parent. Another process would then take over the parent's slots, and write bytes that the
    /// child still refers to.
    ///
    /// # Errors
    ///
    /// Returns the error from `mmap` or `madvise`.
    pub(super) fn of_file(file: &File, bytes: usize) -> io::Result<Self> {
        let map = MmapOptions::new().len(bytes).map_raw(file)?;
        map.advise(Advice::DontFork)?;
        // Disable readahead. On a disk filesystem, readahead groups pages into large folios, and
        // writing one byte allocates disk blocks for the whole folio.
        map.advise(Advice::Random)?;
        // This is not expected to fail, because `mmap` returns a null address only if the caller
        // asks for that address.
        let base = NonNull::new(map.as_mut_ptr()).ok_or(io::ErrorKind::OutOfMemory)?;
        let backing = Backing::File(ManuallyDrop::new(map));
        Ok(Self { base, bytes, backing, mark: ProcessMark::here() })
    }

    /// Allocates `bytes` of private memory, rounded up to whole pages.
    pub(super) fn on_heap(bytes: usize) -> Self {
        let pages = bytes.div_ceil(size_of::<HeapPage>());
        let pages: Box<[HeapPage]> =
            (0..pages).map(|_| HeapPage(UnsafeCell::new([0; 4_096]))).collect();
        let pages = NonNull::from(Box::leak(pages));
        let backing = Backing::Heap(pages);
        Self { base: pages.cast(), bytes, backing, mark: ProcessMark::here() }
    }

    /// Returns the mark of the only process in which this mapping exists.
    pub(super) fn mark(&self) -> ProcessMark {
        self.mark
    }

    /// Prefaults the first `bytes`, so that their first use is fast. If the kernel lacks support,
    /// they are faulted in on demand.
    pub(super) fn populate(&self, bytes: usize) {
        if let Backing::File(map) = &self.backing {
            let _ = map.advise_range(Advice::PopulateWrite, 0, bytes);
        }
    }

    /// Returns a raw pointer to `offset`. The caller must ensure exclusive access before using it.
    #[inline(always)]
    pub(super) fn pointer(&self, offset: usize) -> *mut u8 {
        debug_assert!(offset <= self.bytes);
        self.base.as_ptr().wrapping_add(offset)
    }

    /// Returns a view of `count` records that start at `offset`.
    ///
    /// # Panics
    ///
    /// Panics if the records are out of bounds or misaligned.
    pub(super) fn section<T: SharedRecord>(
        self: &Arc<Self>,
        offset: usize,
        count: usize,
    ) -> Section<T> {
        let end = count.checked_mul(size_of::<T>()).and_then(|bytes| bytes.checked_add(offset));
        assert!(end.is_some_and(|end| end <= self.bytes), "records past the end of the memory");
        let first = self.base.map_addr(|base| base.saturating_add(offset)).cast::<T>();
        assert!(first.is_aligned(), "records off their places");
        Section { first, count, _memory: Arc::clone(self) }
    }
}

impl Drop for Mapping {
    fn drop(&mut self) {
        match &mut self.backing {
            Backing::File(map) => {
                if self.mark.is_here() {
                    // SAFETY: `map` is not used again.
                    unsafe { ManuallyDrop::drop(map) };
                }
            }
            // SAFETY: the pointer came from a `Box`, and no other reference to it remains.
            Backing::Heap(pages) => drop(unsafe { Box::from_raw(pages.as_ptr()) }),
        }
    }
}

/// A type that can be an element of a [`Section`].
///
/// # Safety
///
/// Every bit pattern must be a valid value. The type must consist of atomics, and of `UnsafeCell`s
/// that are accessed only through raw pointers. Threads can then share it while other processes
/// write to it.
pub(super) unsafe trait SharedRecord {}

// SAFETY: every bit pattern is a valid atomic integer.
unsafe impl SharedRecord for AtomicU64 {}
// SAFETY: this struct and the next six contain only atomics.
unsafe impl SharedRecord for HeaderWords {}
// SAFETY: as above.
unsafe impl SharedRecord for WorkerRow {}
// SAFETY: as above.
unsafe impl SharedRecord for ClientRow {}
// SAFETY: as above.
unsafe impl SharedRecord for ClosureRow {}
// SAFETY: as above.
unsafe impl SharedRecord for PaddedWord {}
// SAFETY: as above.
unsafe impl SharedRecord for RingEnds {}
// SAFETY: as above.
unsafe impl SharedRecord for Extras {}
// SAFETY: a slot contains atomics, and two cells that only the tokens in `bytes` access.
unsafe impl SharedRecord for PassSlot {}

/// A slice of records in a mapping. It keeps the mapping alive.
///
/// A section must not be dereferenced in a forked child, which has no mapping. The section's owner
/// checks the [`ProcessMark`] first.
#[derive(Debug)]
pub(super) struct Section<T> {
    first: NonNull<T>,
    count: usize,
    _memory: Arc<Mapping>,
}

// SAFETY: both the records and the mapping are safe to share between threads.
unsafe impl<T: SharedRecord> Send for Section<T> {}
// SAFETY: as above.
unsafe impl<T: SharedRecord> Sync for Section<T> {}

impl<T: SharedRecord> Deref for Section<T> {
    type Target = [T];

    #[inline(always)]
    fn deref(&self) -> &[T] {
        // SAFETY: bounds and alignment were checked when the section was created, and the section
        // keeps the mapping alive. Every bit pattern is a valid record, and no `&mut` exists.
        unsafe { std::slice::from_raw_parts(self.first.as_ptr(), self.count) }
    }
}

/// Copies bytes. Avoids calling `memcpy` if three 16-byte moves suffice.
///
/// # Safety
///
/// `to` must be valid for writes of `from.len()` bytes, and must not overlap `from`.
#[inline(always)]
pub(super) unsafe fn copy(from: &[u8], to: *mut u8) {
    // SAFETY: slicing checks that each piece lies within `from`, so the piece also lies within
    // `to`.
    let piece = |at: usize, bytes: usize| unsafe {
        to.add(at).copy_from_nonoverlapping(from[at..at + bytes].as_ptr(), bytes);
    };
    match from.len() {
        bytes @ 16..=48 => {
            piece(0, 16);
            piece(bytes / 2 - 8, 16);
            piece(bytes - 16, 16);
        }
        bytes => piece(0, bytes),
    }
}

/// Prefetches a cache line for writing, so that the load overlaps with other work.
#[inline(always)]
pub(super) fn prefetch_line(word: &AtomicU64) {
    // SAFETY: a prefetch has no observable effect on memory. A CPU that lacks this instruction
    // treats it as a no-op.
    #[cfg(target_arch = "x86_64")]
    unsafe {
        std::arch::asm!(
            "prefetchw [{word}]",
            word = in(reg) word,
            options(nostack, preserves_flags, readonly)
        );
    }
    #[cfg(not(target_arch = "x86_64"))]
    let _ = word;
}

#[cfg(test)]
mod tests {
    use std::panic::{AssertUnwindSafe, catch_unwind};

    use super::*;

    #[test]
    fn section_rejects_out_of_bounds_and_misaligned_records() {
        let map = Arc::new(Mapping::on_heap(4_096));
        assert_eq!(map.section::<PaddedWord>(0, 32).len(), 32);
        let refused = |offset: usize, count: usize| {
            let map = Arc::clone(&map);
            let made = AssertUnwindSafe(move || map.section::<PaddedWord>(offset, count).len());
            catch_unwind(made).is_err()
        };
        assert!(refused(0, 33) && refused(4_096, 1) && refused(128, usize::MAX));
        assert!(refused(64, 1));
    }

    #[test]
    fn section_keeps_its_mapping_alive() {
        let map = Arc::new(Mapping::on_heap(4_096));
        let words = map.section::<AtomicU64>(8, 2);
        drop(map);
        words[1].store(7, Ordering::Relaxed);
        assert_eq!(words[1].load(Ordering::Relaxed), 7);
    }
}
