//! Detects database files that were deleted, moved, replaced or overwritten while open.
//!
//! SQLite does not check this. It keeps writing to a deleted, moved or replaced file, and those
//! writes are lost when the connection closes. An overwritten file becomes a mixture of two
//! databases.
//!
//! The paths are therefore checked after each batch and before any reply, which costs three system
//! calls. The database's content is checked too if its modification time or size has changed, as
//! happens after each checkpoint. A change counts as damage only if no checkpoint could have made
//! it, because a node must not stop merely because another process is writing.

use std::cell::Cell;
use std::fs::{File, Metadata};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};
use std::{io, thread};

use crate::platform::files;
use crate::store::sqlite::clock::Edition;
use crate::store::sqlite::layout::Layout;

/// How many times unexpected content is read before it counts as damage. Another process may be in
/// the middle of writing that page.
const CHECKS: usize = 5;
/// The delay between those reads. It is many times longer than a page write.
const RECHECK_DELAY: Duration = Duration::from_millis(2);

/// The paths of a database's three files, each with the identity that the file had when the
/// database was opened. The files are the database itself, its write-ahead log, and the log's
/// index, which holds the writers' locks.
#[derive(Debug)]
pub(crate) struct DatabaseFiles {
    files: [(PathBuf, FileIdentity); 3],
    log: File,
    layout: Layout,
    seen: Cell<FileSnapshot>,
}

/// Distinguishes a file from all other files that exist at the same time.
type FileIdentity = Option<(u64, u64)>;

/// The last observed state of the main database file, ignoring the log.
#[derive(Clone, Copy, Debug, Default)]
struct FileSnapshot {
    bytes: u64,
    modified: Option<SystemTime>,
    /// The edition at the last checkpoint, or `None` before the first checkpoint.
    edition: Option<Edition>,
}

impl DatabaseFiles {
    /// Records the files of the open database at `path`, whose write-ahead log is `log`.
    pub(crate) fn new(path: &Path, log: &File, layout: Layout) -> io::Result<Self> {
        // Later changes to the working directory or to symlinks must not matter.
        let path = path.canonicalize()?;
        let file = path.metadata()?;
        let edition = Edition::in_file(&path, layout).after(None).flatten();
        let seen = FileSnapshot { bytes: file.len(), modified: file.modified().ok(), edition };
        let logged = (log_of(&path), files::identity(&log.metadata()?));
        let index = beside(&path, "-shm");
        let index = (index.clone(), files::identity(&index.metadata()?));
        Ok(Self {
            files: [(path, files::identity(&file)), logged, index],
            log: log.try_clone()?,
            layout,
            seen: Cell::new(seen),
        })
    }

    /// Returns whether the main database file has no edition to identify it yet.
    pub(crate) fn is_unmarked(&self) -> bool {
        self.seen.get().edition.is_none()
    }

    /// Returns the size of the write-ahead log.
    pub(crate) fn log_bytes(&self) -> u64 {
        self.log.metadata().map_or(0, |log| log.len())
    }

    /// Describes the problem if one of the files was removed, replaced or overwritten.
    pub(crate) fn problem(&self) -> Option<String> {
        let [database, log, index] = &self.files;
        let found = look_up(database).and_then(|file| Ok((file, look_up(log)?, look_up(index)?)));
        match found {
            Err(trouble) => Some(trouble),
            Ok((_, found, _)) if found.len() > 0 && !has_log_header(&self.log) => {
                Some(format!("{} was overwritten", log.0.display()))
            }
            Ok((found, ..)) => self.overwritten(&found),
        }
    }

    /// Describes the problem if anything other than a checkpoint has changed the database's
    /// content.
    fn overwritten(&self, file: &Metadata) -> Option<String> {
        let seen = self.seen.get();
        let (bytes, modified) = (file.len(), file.modified().ok());
        if (bytes, modified) == (seen.bytes, seen.modified) {
            return None;
        }
        let path = &self.files[0].0;
        for check in 0..CHECKS {
            if check > 0 {
                thread::sleep(RECHECK_DELAY);
            }
            let mut found = Edition::in_file(path, self.layout);
            if self.layout == Layout::Shared {
                found = found.despite_moved_pages(seen.edition);
            }
            if let Some(edition) = found.after(seen.edition) {
                self.seen.set(FileSnapshot { bytes, modified, edition });
                return None;
            }
        }
        let path = path.display();
        Some(format!(
            "{path} was overwritten while it was in use; stop every node, then restore the file"
        ))
    }
}

/// Returns the metadata of `path`, or an error if the path no longer refers to the same file.
fn look_up((path, identity): &(PathBuf, FileIdentity)) -> Result<Metadata, String> {
    match path.metadata() {
        Ok(file) if files::identity(&file) == *identity => Ok(file),
        Ok(_) => Err(format!("{} was replaced by another file", path.display())),
        Err(e) => Err(format!("{} was removed or moved: {e}", path.display())),
    }
}

/// Returns whether a non-empty log has a valid header. Without one, SQLite cannot recover the log's
/// content.
fn has_log_header(log: &File) -> bool {
    /// The log's first four bytes, with the last bit cleared. That bit gives the byte order of the
    /// checksums.
    const MAGIC: u32 = 0x377f_0682;
    let mut magic = [0; 4];
    // The read fails if a checkpoint has emptied the log since its size was read.
    let read = files::read_start(log, &mut magic);
    read.is_err() || u32::from_be_bytes(magic) & !1 == MAGIC
}

/// Returns the path of the write-ahead log. `path` must contain no symlinks.
pub(crate) fn log_of(path: &Path) -> PathBuf {
    beside(path, "-wal")
}

pub(crate) fn beside(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.to_owned().into_os_string();
    name.push(suffix);
    name.into()
}
