//! Identifies the process that holds a worker or client row, so that it can be watched or killed.

use std::collections::HashMap;
use std::fs;
use std::os::fd::OwnedFd;
use std::sync::atomic::Ordering::Relaxed;

use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal};

use crate::passes::memory::rows::Holder;
use crate::runtime::process::{namespace, start_of};

/// A process id, together with the start time and PID namespace that identify the process even if
/// the id is reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct ProcessIdentity {
    /// The process id, as seen in the process's own PID namespace.
    pub pid: u32,
    /// The process's start time in clock ticks since boot, or 0 if `/proc` does not provide it.
    pub start: u64,
    /// The inode number of the process's PID namespace, or 0 if `/proc` does not provide it.
    pub namespace: u64,
}

impl ProcessIdentity {
    /// Returns the identity of the current process.
    pub fn this() -> Self {
        let pid = std::process::id();
        Self { pid, start: start_of(pid), namespace: namespace("pid") }
    }

    /// Reads the process identity that is stored in a worker's or client's row.
    #[doc(hidden)]
    pub fn of(holder: &Holder) -> Self {
        Self {
            pid: holder.pid.load(Relaxed),
            start: holder.pid_start.load(Relaxed),
            namespace: holder.pid_namespace.load(Relaxed),
        }
    }

    /// Stores this identity in a worker's or client's row.
    #[doc(hidden)]
    pub fn write(&self, holder: &Holder) {
        holder.pid.store(self.pid, Relaxed);
        holder.pid_start.store(self.start, Relaxed);
        holder.pid_namespace.store(self.namespace, Relaxed);
    }

    /// Opens a pidfd, which becomes readable when the process exits. `here` is the identity of the
    /// calling process. Returns `None` if the process has exited, is in another PID namespace, or
    /// cannot be identified.
    pub fn open(&self, here: &Self) -> Option<OwnedFd> {
        if self.namespace == 0 || self.namespace != here.namespace || self.start == 0 {
            return None;
        }
        let pid = Pid::from_raw(i32::try_from(self.pid).ok()?)?;
        let opened = pidfd_open(pid, PidfdFlags::empty()).ok()?;
        // The PID may have been reused. Check after opening the pidfd, which keeps referring to the
        // same process.
        (start_of(self.pid) == self.start).then_some(opened)
    }

    /// Returns `true` if the process is known to have exited. `here` is the identity of the calling
    /// process. Returns `false` if the caller cannot identify the process, for example because the
    /// two are in different PID namespaces.
    pub(crate) fn is_gone(&self, here: &Self) -> bool {
        let is_known = self.namespace != 0 && self.namespace == here.namespace && self.start != 0;
        is_known && start_of(self.pid) != self.start
    }

    /// Sends SIGKILL to the process. Returns `false` if the process has exited, is the calling
    /// process `here`, or cannot be signalled.
    pub fn kill(&self, here: &Self) -> bool {
        self.pid != here.pid
            && self.open(here).is_some_and(|fd| pidfd_send_signal(&fd, Signal::KILL).is_ok())
    }
}

/// The maximum number of searches for descendant processes, in case one of them cannot be stopped
/// and keeps forking.
const SEARCHES_MAX: usize = 16;

/// Kills every descendant process that this process has permission to signal.
///
/// All descendants are suspended with SIGSTOP before any is killed. A running descendant could
/// fork, and the children of a killed one would get another parent and could no longer be found.
pub(in crate::passes) fn kill_descendants() {
    let here = ProcessIdentity::this();
    if !proc_shows_own_namespace() {
        return;
    }
    let mut stopped: Vec<ProcessIdentity> = Vec::new();
    for _ in 0..SEARCHES_MAX {
        let new: Vec<_> = descendants(&here).filter(|found| !stopped.contains(found)).collect();
        if new.is_empty() {
            break;
        }
        for pidfd in new.iter().filter_map(|process| process.open(&here)) {
            // The process may have exited, or belong to another user.
            let _ = pidfd_send_signal(&pidfd, Signal::STOP);
        }
        stopped.extend(new);
    }
    for process in stopped {
        process.kill(&here);
    }
}

/// Returns `false` if `/proc` belongs to an outer PID namespace. The process ids listed there would
/// refer to different processes in this namespace.
fn proc_shows_own_namespace() -> bool {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let ids = status.lines().find_map(|line| line.strip_prefix("NSpid:"));
    ids.is_some_and(|ids| ids.split_whitespace().count() == 1)
}

fn descendants(here: &ProcessIdentity) -> impl Iterator<Item = ProcessIdentity> + use<> {
    let mut children: HashMap<u32, Vec<ProcessIdentity>> = HashMap::new();
    for entry in fs::read_dir("/proc").into_iter().flatten().flatten() {
        let pid = entry.file_name().to_str().and_then(|name| name.parse().ok());
        if let Some((pid, (parent, start))) = pid.zip(pid.and_then(parent_and_start)) {
            children.entry(parent).or_default().push(ProcessIdentity { pid, start, ..*here });
        }
    }
    let mut unvisited = children.remove(&here.pid).unwrap_or_default();
    std::iter::from_fn(move || {
        let next = unvisited.pop()?;
        unvisited.extend(children.remove(&next.pid).unwrap_or_default());
        Some(next)
    })
}

/// Returns a process's parent id and start time. One read provides both, so they describe the same
/// process even if its id is reused.
fn parent_and_start(pid: u32) -> Option<(u32, u64)> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    // The program's name is the second field and may contain anything. The parent is the fourth
    // field, and the start time the 22nd.
    let mut fields = stat.rsplit_once(')')?.1.split_whitespace();
    Some((fields.nth(1)?.parse().ok()?, fields.nth(17)?.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn process_can_open_but_not_kill_its_own_identity() {
        let this = ProcessIdentity::this();
        assert!(this.start > 0 && this.namespace > 0);
        assert!(this.open(&this).is_some());
        assert!(!this.kill(&this));
    }

    #[test]
    fn same_pid_with_another_start_time_is_a_different_process() {
        let this = ProcessIdentity::this();
        let earlier = ProcessIdentity { start: this.start - 1, ..this };
        assert!(earlier.open(&this).is_none());
        assert!(earlier.is_gone(&this) && !this.is_gone(&this));
    }

    #[test]
    fn pid_of_another_namespace_is_neither_opened_nor_reported_gone() {
        let this = ProcessIdentity::this();
        let elsewhere = ProcessIdentity { namespace: this.namespace + 1, ..this };
        assert!(elsewhere.open(&this).is_none());
        assert!(!elsewhere.is_gone(&this));
    }
}
