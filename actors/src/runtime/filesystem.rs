//! Detects the type of filesystem that a path is on.
//!
//! File locks and shared memory mappings are reliable only among processes on the same kernel.

use std::io;
use std::path::Path;

/// Where a filesystem keeps its files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Medium {
    /// On a disk of this machine, as far as is known.
    Disk,
    /// In memory: they are gone when the machine restarts.
    Memory,
    /// Elsewhere, or possibly so; with the name of the kind.
    Network(&'static str),
}

impl Medium {
    /// By the numbers of `statfs(2)` on Linux.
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
    /// Where it keeps its files; known on Linux alone.
    pub medium: Medium,
    /// What this user may still write.
    pub free_bytes: u64,
    /// Whether it is mounted `noexec`; known on Linux alone.
    pub is_noexec: bool,
}

impl Filesystem {
    /// That of a file or folder which is there.
    ///
    /// # Errors
    /// The system's.
    pub fn of(path: &Path) -> io::Result<Self> {
        let room = rustix::fs::statvfs(path)?;
        #[cfg(target_os = "linux")]
        let (medium, is_noexec) = (
            Medium::of_magic(rustix::fs::statfs(path)?.f_type as u32),
            room.f_flag.contains(rustix::fs::StatVfsMountFlags::NOEXEC),
        );
        #[cfg(not(target_os = "linux"))]
        let (medium, is_noexec) = (Medium::Disk, false);
        Ok(Self { medium, free_bytes: room.f_bavail.saturating_mul(room.f_frsize), is_noexec })
    }
}
