//! Creates, validates and maps the pass file.
//!
//! The file is written under a temporary name and linked into place when complete, so no process
//! sees a partial file. It is validated before it is mapped, and never truncated while it may be
//! mapped.
//!
//! Space is allocated for the fixed part before mapping, and for each page of a buffer before its
//! first write ([`MappedFile::commit`]). A full filesystem therefore causes an error instead of a SIGBUS. A
//! filesystem without `fallocate` is rejected, because allocating by writing zeros could overwrite
//! concurrent writes from other processes.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use meshwork_protocol::passes::bounds::PASS_CREATION_WAIT;
use meshwork_protocol::passes::files::{CREATION_BYTE, FILE_NAME, LOCK_NAME, NEW_NAME};
use meshwork_protocol::passes::layout::{Geometry, Header, Layout, MAGIC};
use rustix::fs::FallocateFlags;

use super::error::{OpenError, io_error};
use super::locks::LockFile;
use super::map::Mapping;
use super::trust::{check_owner, check_permissions};

/// A memory-mapped pass file.
#[derive(Debug)]
pub struct MappedFile {
    map: Arc<Mapping>,
    file: File,
    path: PathBuf,
    header: Header,
    layout: Layout,
}

impl MappedFile {
    /// Opens the pass file of a directory. Creates the file if it is missing or dates from an
    /// earlier boot.
    ///
    /// # Errors
    ///
    /// Returns an [`OpenError`] if the file cannot be created, validated or mapped.
    pub fn open(
        directory: &Path,
        asked: Option<Geometry>,
        locks: &Arc<LockFile>,
    ) -> Result<Self, OpenError> {
        let path = directory.join(FILE_NAME);
        let boot_id = boot_id()?;
        let found = match read_own(&path)? {
            Some(found) if found.1.boot_id == boot_id => found,
            _ => make(directory, asked.unwrap_or_default(), boot_id, locks)?,
        };
        let (file, header, layout) = found;
        let lock_path = directory.join(LOCK_NAME);
        if !locks.is_of(header.instance_id).map_err(io_error("read", &lock_path))? {
            return Err(OpenError::LocksReplaced { path: lock_path });
        }
        if let Some(asked) = asked
            && asked != header.geometry
        {
            return Err(OpenError::Geometry { path, found: header.geometry, asked });
        }
        let mapped = Self::map(&path, file, header, layout)?;
        mapped.map.populate(layout.fixed_bytes);
        Ok(mapped)
    }

    /// Opens an existing pass file for inspection, without creating anything.
    ///
    /// # Errors
    ///
    /// Returns [`OpenError::Nothing`] if there is no current pass file, or another [`OpenError`] if
    /// it cannot be read.
    pub fn inspect(directory: &Path) -> Result<Self, OpenError> {
        let nothing = |missing| OpenError::Nothing { path: directory.to_owned(), missing };
        let path = directory.join(FILE_NAME);
        let Some((file, header, layout)) = read(&path)? else {
            return Err(nothing(match fs::metadata(directory) {
                Ok(_) => "no process has used this as a pass directory yet",
                Err(_) => {
                    "there is no such directory; use the path that the workers and clients open"
                }
            }));
        };
        if header.boot_id != boot_id()? {
            return Err(nothing(
                "the pass file dates from before the last reboot; it is recreated when a process \
                 opens the directory",
            ));
        }
        Self::map(&path, file, header, layout)
    }

    fn map(path: &Path, file: File, header: Header, layout: Layout) -> Result<Self, OpenError> {
        let map = Mapping::of_file(&file, layout.file_bytes).map_err(io_error("map", path))?;
        // Store an absolute path, because the process might change its working directory.
        let path = std::path::absolute(path).map_err(io_error("resolve", path))?;
        Ok(Self { map: Arc::new(map), file, path, header, layout })
    }

    /// Returns this process's mapping of the file.
    pub(super) fn mapping(&self) -> &Arc<Mapping> {
        &self.map
    }

    /// Returns the offsets and sizes of the file's sections.
    pub fn layout(&self) -> &Layout {
        &self.layout
    }

    /// Returns the file's header.
    pub fn header(&self) -> &Header {
        &self.header
    }

    /// Returns the file's absolute path.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns whether the path no longer leads to this file, because the file or a parent
    /// directory was removed or moved. A process that opens the directory then gets a different
    /// file.
    ///
    /// # Errors
    ///
    /// Returns the OS error if `stat` fails.
    pub fn is_removed(&self) -> io::Result<bool> {
        let own = self.file.metadata()?;
        match fs::metadata(&self.path) {
            Ok(found) => Ok((found.dev(), found.ino()) != (own.dev(), own.ino())),
            Err(error) => match error.kind() {
                io::ErrorKind::NotFound | io::ErrorKind::NotADirectory => Ok(true),
                _ => Err(error),
            },
        }
    }

    /// Allocates memory for a byte range of the sparse file, in case the range is still a hole.
    ///
    /// # Errors
    ///
    /// Returns an error if the filesystem is full or rejects the allocation.
    pub fn commit(&self, offset: usize, bytes: usize) -> io::Result<()> {
        if bytes == 0 { Ok(()) } else { allocate(&self.file, offset as u64, bytes as u64) }
    }

    /// Frees the memory of a byte range by punching a hole in the file. The bytes must not be in
    /// use.
    pub(super) fn release(&self, offset: usize, bytes: usize) {
        let flags = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
        // A filesystem that cannot punch holes keeps the memory, which is harmless.
        let _ = rustix::fs::fallocate(&self.file, flags, offset as u64, bytes as u64);
    }
}

/// Allocates space with `fallocate`. Any other method could overwrite concurrent writes, so a
/// filesystem without `fallocate` is rejected.
fn allocate(file: &File, at: u64, length: u64) -> io::Result<()> {
    loop {
        match rustix::fs::fallocate(file, FallocateFlags::empty(), at, length) {
            Ok(()) => return Ok(()),
            Err(rustix::io::Errno::INTR) => {}
            Err(rustix::io::Errno::OPNOTSUPP) => {
                let why = "its filesystem does not support fallocate; choose a directory on another filesystem, such as /dev/shm";
                return Err(io::Error::new(io::ErrorKind::Unsupported, why));
            }
            Err(error) => return Err(error.into()),
        }
    }
}

/// Opens the pass file like [`read`], and checks that the current user owns it.
fn read_own(path: &Path) -> Result<Option<(File, Header, Layout)>, OpenError> {
    let found = read(path)?;
    if let Some((file, ..)) = &found {
        let metadata = file.metadata().map_err(io_error("stat", path))?;
        check_owner(path, &metadata)?;
    }
    Ok(found)
}

/// Opens and validates the pass file without mapping it. Returns `None` if it does not exist.
fn read(path: &Path) -> Result<Option<(File, Header, Layout)>, OpenError> {
    let mut options = OpenOptions::new();
    let file = match options.read(true).write(true).custom_flags(libc::O_NOFOLLOW).open(path) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(io_error("open", path)(error)),
    };
    let metadata = file.metadata().map_err(io_error("stat", path))?;
    check_permissions(path, &metadata)?;
    let size = if metadata.is_file() { metadata.len() } else { 0 };
    let mut bytes = [0; 128];
    let beginning = &mut bytes[..size.min(128) as usize];
    file.read_exact_at(beginning, 0).map_err(io_error("read", path))?;
    let (header, layout) = Header::from_bytes(beginning, size)
        .map_err(|source| OpenError::File { path: path.to_owned(), source })?;
    Ok(Some((file, header, layout)))
}

fn make(
    directory: &Path,
    geometry: Geometry,
    boot_id: [u8; 16],
    locks: &Arc<LockFile>,
) -> Result<(File, Header, Layout), OpenError> {
    let path = directory.join(FILE_NAME);
    let layout = Layout::new(geometry)?;
    let begun = Instant::now();
    let _making = loop {
        match locks.try_lock(CREATION_BYTE).map_err(io_error("lock", &directory.join(LOCK_NAME)))? {
            Some(lock) => break lock,
            None if begun.elapsed() > PASS_CREATION_WAIT => return Err(OpenError::Stuck { path }),
            None => std::thread::sleep(Duration::from_millis(1)),
        }
    };
    if let Some(found) = read_own(&path)? {
        if found.1.boot_id == boot_id {
            return Ok(found);
        }
        if locks
            .is_any_held()
            .map_err(io_error("inspect the locks of", &directory.join(LOCK_NAME)))?
        {
            return Err(OpenError::OtherBoot { path });
        }
        // The file is from an earlier boot, so no process has it mapped, and its passes died with
        // their clients.
        fs::remove_file(&path).map_err(io_error("remove", &path))?;
    }
    let new = directory.join(NEW_NAME);
    match fs::remove_file(&new) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            return Err(io_error("remove", &new)(error));
        }
        _ => {}
    }
    let made = write_new(&new, &layout, geometry, boot_id).and_then(|made| {
        let instance_id = made.1.instance_id;
        let named = locks.write_instance_id(instance_id);
        named.map_err(io_error("write", &directory.join(LOCK_NAME)))?;
        fs::hard_link(&new, &path).map(|()| made).map_err(io_error("link", &path))
    });
    // Remove the temporary name, whether or not creation succeeded.
    let _ = fs::remove_file(&new);
    made
}

fn write_new(
    new: &Path,
    layout: &Layout,
    geometry: Geometry,
    boot_id: [u8; 16],
) -> Result<(File, Header, Layout), OpenError> {
    let file = OpenOptions::new()
        .read(true)
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(new)
        .map_err(io_error("create", new))?;
    let mut instance_id = [0; 16];
    fastrand::fill(&mut instance_id);
    let header = Header { geometry, boot_id, instance_id };
    let written = || -> io::Result<()> {
        check_file_size_limit(layout.file_bytes as u64)?;
        file.set_len(layout.file_bytes as u64)?;
        allocate(&file, 0, layout.fixed_bytes as u64)?;
        file.write_all_at(&header.to_bytes(layout), 0)?;
        file.write_all_at(&MAGIC.to_ne_bytes(), 0)
    };
    written().map_err(io_error("write", new))?;
    Ok((file, header, *layout))
}

/// Checks the process's file size limit, because exceeding it would kill the process with a signal.
fn check_file_size_limit(bytes: u64) -> io::Result<()> {
    let limit = rustix::process::getrlimit(rustix::process::Resource::Fsize).current;
    match limit {
        Some(limit) if limit < bytes => Err(io::Error::other(format!(
            "the file size limit (ulimit -f) is {limit} bytes, but {bytes} are needed"
        ))),
        _ => Ok(()),
    }
}

/// Creates the directory, private to this user, if it is missing. Rejects a directory that other
/// users can write to.
///
/// # Errors
///
/// Returns [`OpenError::Io`] if creation fails, or [`OpenError::Directory`] if other users have
/// write access.
pub fn prepare_directory(directory: &Path) -> Result<(), OpenError> {
    let made = DirBuilder::new().recursive(true).mode(0o700).create(directory);
    made.map_err(|error| match error.kind() {
        io::ErrorKind::AlreadyExists => OpenError::NotADirectory { path: directory.to_owned() },
        _ => io_error("create the directory", directory)(error),
    })?;
    let metadata = fs::metadata(directory).map_err(io_error("stat", directory))?;
    check_permissions(directory, &metadata)?;
    check_owner(directory, &metadata)
}

/// Returns the id of this machine's current boot.
fn boot_id() -> Result<[u8; 16], OpenError> {
    let path = Path::new("/proc/sys/kernel/random/boot_id");
    let text = fs::read_to_string(path).map_err(io_error("read", path))?;
    let digits: Vec<u8> =
        text.chars().filter_map(|c| c.to_digit(16)).map(|digit| digit as u8).collect();
    let mut id = [0; 16];
    for (byte, pair) in id.iter_mut().zip(digits.chunks(2)) {
        *byte = pair.iter().fold(0, |byte, digit| byte << 4 | digit);
    }
    Ok(id)
}
