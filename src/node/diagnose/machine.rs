//! Checks the local machine: its wall clock, its open-file limit and its filesystems.

use std::path::Path;

use meshwork_actors::platform::files;
use meshwork_actors::platform::filesystem::{Filesystem, Medium};
use meshwork_actors::runtime::clock::unix_ms;

use crate::node::control::socket::runtime_folder;
use crate::setup::finding::{Finding, Severity};

/// The start of 2025. A clock that shows an earlier time was never set.
const PLAUSIBLE_FROM_MS: u64 = 1_735_689_600_000;
/// The number of file descriptors that the node itself needs, allowing for connections to a few
/// hundred peers or dashboard clients.
const OWN_FILES: u64 = 768;
/// The file descriptors that one slot needs to run a command.
const FILES_PER_SLOT: u64 = 6;

pub(super) fn clock() -> Finding {
    if unix_ms() >= PLAUSIBLE_FROM_MS {
        return Severity::Ok.of(
            "clock",
            "the wall clock shows a plausible date; leases and delays do not depend on it",
        );
    }
    Severity::Warning.of(
        "clock",
        "the wall clock is years behind, so jobs scheduled for a fixed time will be late; run NTP",
    )
}

pub(super) fn open_files(slots: usize) -> Finding {
    let needed = FILES_PER_SLOT.saturating_mul(slots as u64).saturating_add(OWN_FILES);
    match files::open_files_max().unwrap_or(u64::MAX) {
        limit if limit >= needed => {
            Severity::Ok.of("files", format!("the open-file limit is {limit}"))
        }
        limit => Severity::Warning.of(
            "files",
            format!(
                "the open-file limit is {limit}, but the node may need {needed}; \
                 raise `ulimit -n`, or LimitNOFILE in systemd"
            ),
        ),
    }
}

/// Returns a warning if the folder for control sockets is unusable.
pub(super) fn status_socket() -> Option<Finding> {
    let folder = runtime_folder();
    let there = if folder.exists() { &folder } else { folder.parent()? };
    let reason = usable(there, 0).err()?;
    Some(Severity::Warning.of(
        "files",
        format!(
            "cannot create the socket for `meshwork status`: {reason}. \
             To use a different directory, set XDG_RUNTIME_DIR"
        ),
    ))
}

/// Checks that `folder` is writable, is local and has `bytes` free, and returns its filesystem.
pub(super) fn usable(folder: &Path, bytes: u64) -> Result<Filesystem, String> {
    let found = files::check_writable(folder).and_then(|()| Filesystem::of(folder));
    let found =
        found.map_err(|e| format!("{e}; create the directory and make it writable for this user"));
    found
        .and_then(|it| judge(it, bytes))
        .map_err(|reason| format!("{}: {reason}", folder.display()))
}

fn judge(filesystem: Filesystem, bytes: u64) -> Result<Filesystem, String> {
    match filesystem {
        Filesystem { medium: Medium::Network(kind), .. } => Err(format!(
            "the directory is on {kind}, where unreliable locks and shared memory can corrupt data; \
             use a local filesystem"
        )),
        Filesystem { free_bytes, .. } if free_bytes < bytes => Err(format!(
            "only {} KiB are free, but {} KiB are needed; free some space",
            free_bytes >> 10,
            bytes >> 10
        )),
        _ => Ok(filesystem),
    }
}

#[cfg(target_os = "linux")]
pub(super) fn passes(
    (directory, geometry): (&Path, Option<crate::passes::Geometry>),
) -> Vec<Finding> {
    let examined = examine_passes(directory, geometry.unwrap_or_default());
    examined.unwrap_or_else(|error| vec![Severity::Error.of("passes", error)])
}

#[cfg(target_os = "linux")]
fn examine_passes(
    directory: &Path,
    geometry: crate::passes::Geometry,
) -> Result<Vec<Finding>, String> {
    use meshwork_protocol::passes::layout::Layout;

    use crate::passes::{OpenError, PassHost};

    if directory.metadata().is_ok_and(|it| std::os::unix::fs::MetadataExt::mode(&it) & 0o022 != 0) {
        return Err(format!(
            "{} is writable by other users; run `chmod 700` on it",
            directory.display()
        ));
    }
    let seen = match PassHost::look(directory) {
        Ok(seen) => Some(seen),
        Err(OpenError::Nothing { .. }) => None,
        Err(_) if !directory.exists() => None,
        Err(error) => return Err(error.to_string()),
    };
    let layout =
        Layout::new(seen.as_ref().map_or(geometry, |it| it.geometry)).map_err(|e| e.to_string())?;
    let folder = directory.ancestors().find(|it| it.exists()).unwrap_or(Path::new("."));
    let filesystem = usable(folder, if seen.is_some() { 0 } else { layout.fixed_bytes as u64 })?;
    let state = seen.map_or("not in use yet; it can be created".into(), |it| {
        format!("{} workers", it.workers.len())
    });
    let mut found = vec![Severity::Ok.of("passes", format!("{}: {state}", directory.display()))];
    if filesystem.is_noexec {
        found.push(Severity::Ok.of(
            "passes",
            "the filesystem is mounted noexec; the directory is usable, but worker executables must be stored \
             elsewhere",
        ));
    }
    if filesystem.medium != Medium::Memory {
        found.push(Severity::Warning.of(
            "passes",
            "the directory is not on a memory filesystem, so calls to worker processes may wait \
             for disk I/O; use /dev/shm or /run",
        ));
    }
    let of_a_client = layout.file_bytes as u64 / u64::from(layout.geometry.clients);
    for (what, bytes) in
        [("disk space", Some(filesystem.free_bytes)), ("memory", available_memory())]
    {
        if let Some(bytes) = bytes.filter(|bytes| *bytes < of_a_client) {
            let (free, needed) = (bytes >> 20, of_a_client.div_ceil(1 << 20));
            let text = format!(
                "only {free} MiB of {what} are free, but the pass directory needs up to {needed} \
                 MiB for each client that sends large payloads; provide more space (--shm-size \
                 in a container), or reduce the sizes in the directory's Geometry"
            );
            found.push(Severity::Warning.of("passes", text));
        }
    }
    Ok(found)
}

#[cfg(target_os = "linux")]
fn available_memory() -> Option<u64> {
    let text = std::fs::read_to_string("/proc/meminfo").ok()?;
    let kib: u64 = text.split_once("MemAvailable:")?.1.split_whitespace().next()?.parse().ok()?;
    Some(kib << 10)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn network_filesystems_and_full_filesystems_are_reported_as_unusable() {
        let with = |magic, free_bytes| {
            judge(
                Filesystem { medium: Medium::of_magic(magic), free_bytes, is_noexec: false },
                2_048,
            )
        };
        assert!(with(0x6969, 1 << 40).unwrap_err().starts_with("the directory is on NFS"));
        assert_eq!(
            with(0xef53, 1_024).unwrap_err(),
            "only 1 KiB are free, but 2 KiB are needed; free some space"
        );
        assert!(with(0xef53, 2_048).is_ok());
    }
}
