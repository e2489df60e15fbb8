//! Files on Windows.
//!
//! Access control lists are neither set nor checked. A new file inherits the list of its folder, which
//! is private inside a user's profile.

use std::fs::{self, File, Metadata, OpenOptions, Permissions};
use std::io::{self, Read, Seek};
pub use std::os::windows::io::AsHandle as AsDescriptor;
use std::path::{Path, PathBuf};

/// Whether a lock on a file blocks the reads and writes of other handles.
pub const HAS_MANDATORY_LOCKS: bool = true;

/// Returns `None`. No identity is needed, because a file that SQLite has open cannot be replaced.
pub fn identity(_: &Metadata) -> Option<(u64, u64)> {
    None
}

/// Returns `None`, because there are no permission bits.
pub fn mode(_: &Metadata) -> Option<u32> {
    None
}

/// Returns `false`, because there is no root user.
pub fn is_provided_by_root(_: &Metadata) -> bool {
    false
}

/// Returns options that create a file which is as private as its folder.
pub fn private_file() -> OpenOptions {
    File::options()
}

/// Returns `None`, because a folder inherits its permissions.
pub fn private_folder_permissions() -> Option<Permissions> {
    None
}

/// Creates a folder that is as private as its parent.
pub fn create_private_folder(path: &Path) -> io::Result<()> {
    fs::create_dir(path)
}

/// Returns whether this is a folder, and not a link to one.
pub fn is_private_folder(folder: &Metadata) -> bool {
    folder.is_dir()
}

/// Returns a path in the temporary directory. On Windows, each user has a separate temporary
/// directory.
pub fn temporary_path_of_user(name: &str) -> PathBuf {
    std::env::temp_dir().join(name)
}

/// Checks that this user can create files in `folder`.
pub fn check_writable(folder: &Path) -> io::Result<()> {
    tempfile::tempfile_in(folder).map(drop)
}

/// Returns the kernel's fixed limit on the handles of a process.
pub fn open_files_max() -> Option<u64> {
    Some(1 << 24)
}

/// Fills `bytes` from the start of the file.
pub fn read_start(mut file: &File, bytes: &mut [u8]) -> io::Result<()> {
    file.rewind()?;
    file.read_exact(bytes)
}

/// Converts the result of `OsStr::as_encoded_bytes` back to a path, if it is Unicode.
pub fn path_from_bytes(bytes: Vec<u8>) -> Option<PathBuf> {
    String::from_utf8(bytes).ok().map(PathBuf::from)
}
