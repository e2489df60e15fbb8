//! Process groups on Linux and macOS.
//!
//! The group's leader is a shell that waits for a pipe to close and then kills the group. The kernel closes
//! the pipe when the node exits, so even `kill -9` leaves no command running alongside the job's next
//! attempt. A parent-death signal would need unsafe code, and would reach only one process.

use std::io;
use std::process::{ExitStatus, Stdio};
use std::sync::Mutex;
use std::time::Duration;

use meshwork_actors::platform::procfs;
use meshwork_protocol::time::backoff::backoff;
use rustix::process::{Pid, Signal, kill_process_group};
use tokio::io::AsyncReadExt;
use tokio::process::{Child, ChildStderr, ChildStdin, ChildStdout, Command};

/// The script of the group's leader, which kills the group when its stdin is closed.
const KEEPER: &str = "trap '' TERM INT HUP; echo; read _; kill -KILL 0";
/// A script prefix that makes Linux kill the command rather than the node when memory runs out. The
/// prefix has no effect on other systems. The shell sets its own out-of-memory score, so that no
/// child can start before the score is set.
const EXPENDABLE: &str = "{ echo 1000 >/proc/self/oom_score_adj; } 2>/dev/null;";

/// The initial delay between checks of whether a group is empty. It doubles after each check.
const CHECK_BACKOFF: Duration = Duration::from_millis(10);
/// The maximum delay between checks. Each check lists all processes.
const CHECK_BACKOFF_MAX: Duration = Duration::from_millis(200);

/// Whether the shell runs every line of a script.
pub(crate) const RUNS_MANY_LINES: bool = true;

/// A script prefix that moves the pipes of stdin and stdout to the file descriptors 3 and 4. Stdin is
/// then empty, and stdout joins stderr. The shell does this because Rust would need unsafe code.
pub(crate) const WORKER_REDIRECTION: Option<&str> = Some("exec 3<&0 4>&1 </dev/null >&2;");

/// Returns the number of bytes that were written to `pipe` but not read. macOS always reports 0.
pub(crate) fn unread_bytes(pipe: &ChildStdin) -> u64 {
    rustix::io::ioctl_fionread(pipe).unwrap_or(0)
}

/// Makes the current thread's runtime wait for the data of `pipe`, instead of the one that did so far.
pub(crate) fn move_to_this_runtime(pipe: ChildStdout) -> io::Result<ChildStdout> {
    ChildStdout::from_std(pipe.into_owned_fd()?.into())
}

/// Returns a command that runs `script` in the system's shell.
pub(crate) fn shell(script: &str) -> Command {
    let mut shell = Command::new("/bin/sh");
    shell.arg("-c").arg(format!("{EXPENDABLE} {script}"));
    shell
}

/// Keeps the terminal's signals from reaching the command.
pub(crate) fn detach(command: &mut Command) -> &mut Command {
    command.process_group(0)
}

/// A command and its descendants.
pub(crate) struct Group {
    id: Pid,
    child: Child,
    /// The group's leader. It is never awaited, so that no other process can reuse the group's id.
    _keeper: Child,
}

impl Group {
    pub(crate) async fn spawn(mut command: Command) -> io::Result<Self> {
        let mut keeper = Command::new("/bin/sh");
        keeper.args(["-c", KEEPER]).env_clear();
        keeper.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
        let mut keeper = spawn(detach(&mut keeper))?;
        keeper.stdout.take().expect("it is piped").read_u8().await?;
        let id =
            keeper.id().and_then(|id| Pid::from_raw(id.cast_signed())).expect("it was not awaited");
        let child = spawn(command.process_group(id.as_raw_nonzero().get()).kill_on_drop(true))?;
        Ok(Self { id, child, _keeper: keeper })
    }

    pub(crate) fn take_pipes(&mut self) -> Option<(ChildStdin, ChildStdout, ChildStderr)> {
        Some((self.child.stdin.take()?, self.child.stdout.take()?, self.child.stderr.take()?))
    }

    /// Waits for the command, but not for its descendants. This is cancel safe.
    pub(crate) async fn wait(&mut self) -> io::Result<ExitStatus> {
        self.child.wait().await
    }

    /// Waits until the command's descendants have exited too. This polls, because the kernel sends
    /// no event when a process group becomes empty.
    pub(crate) async fn wait_for_all(&mut self) {
        let leader = self.id.as_raw_nonzero().get().to_string();
        let mut checks = 0_u32;
        // Require two empty listings in a row, because one listing can miss a process whose parent
        // forks and exits meanwhile.
        let mut was_empty = false;
        loop {
            let is_empty = has_only_leader(&leader).await;
            if is_empty && was_empty {
                return;
            }
            if !is_empty {
                actix_rt::time::sleep(backoff(CHECK_BACKOFF, checks, CHECK_BACKOFF_MAX)).await;
            }
            (was_empty, checks) = (is_empty, checks.saturating_add(1));
        }
    }

    /// Sends SIGTERM to all processes of the group.
    pub(crate) fn terminate(&mut self) {
        self.signal(Signal::TERM);
    }

    pub(crate) fn kill(&mut self) {
        self.signal(Signal::KILL);
    }

    fn signal(&self, signal: Signal) {
        // Ignore the error, because all processes may have exited already.
        let _ = kill_process_group(self.id, signal);
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Returns `true` if `leader` is the only process in its group. Returns `false` if the group's
/// processes cannot be listed.
async fn has_only_leader(leader: &str) -> bool {
    let group = leader.to_owned();
    let listed = actix_rt::task::spawn_blocking(move || procfs::group_members(&group)).await;
    if let Ok(Ok(members)) = listed {
        return members == [leader];
    }
    let mut pgrep = Command::new("/usr/bin/pgrep");
    pgrep.args(["-g", leader]).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null());
    let Ok(pgrep) = spawn(&mut pgrep) else { return false };
    pgrep.wait_with_output().await.is_ok_and(|it| it.stdout.trim_ascii() == leader.as_bytes())
}

/// Spawns a command, under a global lock on macOS.
///
/// macOS sets close-on-exec only after it has created a pipe. A command that another thread started
/// in between would inherit the pipe and keep it open. A lock prevents this. Debug builds take the
/// lock on all platforms, so that tests cover it.
fn spawn(command: &mut Command) -> io::Result<Child> {
    static SPAWNING: Mutex<()> = Mutex::new(());
    let _alone = cfg!(any(target_vendor = "apple", debug_assertions)).then(|| SPAWNING.lock());
    command.spawn()
}
