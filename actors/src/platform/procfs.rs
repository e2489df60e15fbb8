//! Reads Linux's `/proc`. On other systems that path is missing, or is an ordinary folder.

use std::{fs, io};

/// Returns the text of a file, such as `self/status`.
///
/// # Errors
/// Returns `Unsupported` on every system but Linux.
pub fn read(name: &str) -> io::Result<String> {
    fs::read_to_string(path(name)?)
}

/// Returns the ids of the processes in a process group, without zombies.
///
/// # Errors
/// Returns `Unsupported` on every system but Linux.
pub fn group_members(group: &str) -> io::Result<Vec<String>> {
    let is_member = |pid: &str| {
        let stat = fs::read(format!("/proc/{pid}/stat")).unwrap_or_default();
        let stat = String::from_utf8_lossy(&stat);
        // The program's name may hold any bytes. The state, the parent and the group follow it.
        let mut fields = stat.rsplit_once(')').map_or("", |(_, rest)| rest).split_whitespace();
        !matches!(fields.next(), Some("Z" | "X")) && fields.nth(1) == Some(group)
    };
    let names = fs::read_dir(path("")?)?.filter_map(|it| it.ok()?.file_name().into_string().ok());
    Ok(names.filter(|name| name.parse::<u32>().is_ok() && is_member(name)).collect())
}

pub(crate) fn metadata(name: &str) -> io::Result<fs::Metadata> {
    fs::metadata(path(name)?)
}

fn path(name: &str) -> io::Result<String> {
    let exists = cfg!(any(target_os = "linux", target_os = "android"));
    exists.then(|| format!("/proc/{name}")).ok_or_else(|| io::ErrorKind::Unsupported.into())
}
