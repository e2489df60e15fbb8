//! Ownership and permission checks on a pass directory and its files.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use super::error::OpenError;

/// Rejects a path owned by another user, who could truncate a file while it is mapped.
pub(super) fn check_owner(path: &Path, metadata: &fs::Metadata) -> Result<(), OpenError> {
    let uid = metadata.uid();
    if uid != rustix::process::geteuid().as_raw() {
        return Err(OpenError::Owner { path: path.to_owned(), uid });
    }
    Ok(())
}

/// Rejects a path that is writable by users other than its owner.
pub(super) fn check_permissions(path: &Path, metadata: &fs::Metadata) -> Result<(), OpenError> {
    let mode = metadata.mode() & 0o7777;
    if mode & 0o022 != 0 {
        return Err(OpenError::Directory { path: path.to_owned(), mode });
    }
    Ok(())
}
