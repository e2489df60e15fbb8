//! Identifies the process that holds a worker or client row, so that it can be watched or killed.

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
    pub fn of(holder: &Holder) -> Self {
        Self {
            pid: holder.pid.load(Relaxed),
            start: holder.pid_start.load(Relaxed),
            namespace: holder.pid_namespace.load(Relaxed),
        }
    }

    /// Stores this identity in a worker's or client's row.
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
        // The number may be another's by now: a process that has it while the descriptor is open keeps it.
        (start_of(self.pid) == self.start).then_some(opened)
    }

    /// Returns `true` if the process is known to have exited. Returns `false` if it cannot be
    /// identified from `here`, the calling process, for example because it is in another PID
    /// namespace.
    pub fn is_gone(&self, here: &Self) -> bool {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_knows_itself_and_does_not_kill_itself() {
        let this = ProcessIdentity::this();
        assert!(this.start > 0 && this.namespace > 0);
        assert!(this.open(&this).is_some());
        assert!(!this.kill(&this));
    }

    #[test]
    fn a_later_process_of_the_same_number_is_another() {
        let this = ProcessIdentity::this();
        let earlier = ProcessIdentity { start: this.start - 1, ..this };
        assert!(earlier.open(&this).is_none());
        assert!(earlier.is_gone(&this) && !this.is_gone(&this));
    }

    #[test]
    fn a_number_of_another_namespace_means_nothing_here() {
        let this = ProcessIdentity::this();
        let elsewhere = ProcessIdentity { namespace: this.namespace + 1, ..this };
        assert!(elsewhere.open(&this).is_none());
        assert!(!elsewhere.is_gone(&this));
    }
}
