//! Detects the type of filesystem that a path is on.
//!
//! File locks and shared memory mappings are reliable only among processes on the same kernel.

use std::io;
use std::path::Path;

/// The kind of storage behind a filesystem.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Medium {
    /// A local disk, as far as is known.
    Disk,
    /// Memory, so files are lost on reboot.
    Memory,
    /// Storage that is or may be remote. Contains the name of the filesystem type.
    Network(&'static str),
}

impl Medium {
    /// Returns the name of a filesystem type that is always remote. FUSE and 9P also serve local
    /// folders, as in containers.
    pub fn remote(self) -> Option<&'static str> {
        if let Self::Network(kind) = self {
            Some(kind).filter(|it| !["FUSE", "9P"].contains(it))
        } else {
            None
        }
    }

    /// Classifies a filesystem by the type name that `statfs(2)` returns on macOS.
    pub fn of_name(name: &[u8]) -> Self {
        match name.split(|byte| *byte == 0).next().unwrap_or_default() {
            b"tmpfs" => Self::Memory,
            b"nfs" => Self::Network("NFS"),
            b"smbfs" => Self::Network("SMB"),
            b"afpfs" => Self::Network("AFP"),
            b"webdav" => Self::Network("WebDAV"),
            b"macfuse" | b"osxfuse" => Self::Network("FUSE"),
            _ => Self::Disk,
        }
    }

    /// Classifies a filesystem by the magic number that `statfs(2)` returns on Linux.
    pub fn of_magic(magic: u32) -> Self {
        match magic {
            0x0102_1994 | 0x8584_58f6 => Self::Memory,
            0x6969 => Self::Network("NFS"),
            0x517b | 0xfe53_4d42 | 0xff53_4d42 => Self::Network("SMB"),
            0x0102_1997 => Self::Network("9P"),
            0x00c3_6400 => Self::Network("CephFS"),
            0x5346_414f | 0x6b41_4653 => Self::Network("AFS"),
            0x0bd0_0bd0 => Self::Network("Lustre"),
            0x6573_5546 => Self::Network("FUSE"),
            _ => Self::Disk,
        }
    }
}

/// A mounted filesystem.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Filesystem {
    /// The kind of storage behind the filesystem.
    pub medium: Medium,
    /// The space available to this user.
    pub free_bytes: u64,
    /// Whether the filesystem is mounted `noexec`. Detected only on Linux.
    pub is_noexec: bool,
}

impl Filesystem {
    /// Returns the filesystem of an existing file or folder.
    ///
    /// # Errors
    /// Returns the OS error if the path cannot be examined.
    pub fn of(path: &Path) -> io::Result<Self> {
        examine(path)
    }
}

#[cfg(target_vendor = "apple")]
fn examine(path: &Path) -> io::Result<Filesystem> {
    // Use `statfs`, because the block counts of `statvfs` have only 32 bits on macOS.
    let found = rustix::fs::statfs(path)?;
    let medium = Medium::of_name(&found.f_fstypename.map(i8::cast_unsigned));
    let free_bytes = found.f_bavail.saturating_mul(found.f_bsize.into());
    Ok(Filesystem { medium, free_bytes, is_noexec: false })
}

#[cfg(windows)]
fn examine(path: &Path) -> io::Result<Filesystem> {
    // This also resolves a mapped drive letter to its share.
    let path = path.canonicalize()?;
    let is_share = path.as_os_str().as_encoded_bytes().starts_with(br"\\?\UNC\");
    let medium = if is_share { Medium::Network("SMB") } else { Medium::Disk };
    Ok(Filesystem { medium, free_bytes: fs4::available_space(path)?, is_noexec: false })
}

#[cfg(all(unix, not(target_vendor = "apple")))]
fn examine(path: &Path) -> io::Result<Filesystem> {
    let room = rustix::fs::statvfs(path)?;
    #[cfg(target_os = "linux")]
    let (medium, is_noexec) = (
        Medium::of_magic(rustix::fs::statfs(path)?.f_type as u32),
        room.f_flag.contains(rustix::fs::StatVfsMountFlags::NOEXEC),
    );
    #[cfg(not(target_os = "linux"))]
    let (medium, is_noexec) = (Medium::Disk, false);
    Ok(Filesystem { medium, free_bytes: room.f_bavail.saturating_mul(room.f_frsize), is_noexec })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn filesystem_type_name_ends_at_its_first_nul_byte() {
        assert_eq!(Medium::of_name(b"nfs\0s\0"), Medium::Network("NFS"));
        assert_eq!(
            [0x6969, 0x6573_5546, 0xef53].map(|it| Medium::of_magic(it).remote()),
            [Some("NFS"), None, None]
        );
        assert_eq!(Medium::of_name(b"apfs\0\0"), Medium::Disk);
    }

    #[test]
    fn filesystem_lookup_succeeds_only_for_an_existing_path() {
        let folder = tempfile::tempdir().unwrap();
        assert!(Filesystem::of(folder.path()).unwrap().free_bytes > 0);
        let missing = Filesystem::of(&folder.path().join("missing"));
        assert_eq!(missing.unwrap_err().kind(), io::ErrorKind::NotFound);
    }
}
