//! Process groups on Windows, implemented as Win32 job objects. The kernel kills a job object's
//! processes when its last handle is closed.

use std::io;
use std::process::ExitStatus;

use process_wrap::tokio::{ChildWrapper, CommandWrap, CreationFlags, JobObject, KillOnDrop};
use tokio::process::{ChildStderr, ChildStdin, ChildStdout, Command};

/// Separates a process from this console, whose Ctrl-C and Ctrl-Break would otherwise reach it.
const CREATE_NO_WINDOW: u32 = 0x0800_0000;

/// Whether the shell runs every line of a script. `cmd.exe` runs only the first line, and then
/// reports success.
pub(crate) const RUNS_MANY_LINES: bool = false;

/// `cmd.exe` cannot give a program more than the three standard streams.
pub(crate) const WORKER_REDIRECTION: Option<&str> = None;

/// Returns 0, because only workers need this number.
pub(crate) fn unread_bytes(_: &ChildStdin) -> u64 {
    0
}

/// Fails, because only workers need this.
pub(crate) fn move_to_this_runtime(_: ChildStdout) -> io::Result<ChildStdout> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Returns a command that runs `script` in the system's shell.
pub(crate) fn shell(script: &str) -> Command {
    let mut shell = Command::new("cmd.exe");
    // /d skips the registry's AutoRun commands. /s removes the outer quotes and keeps all others.
    shell.args(["/d", "/s", "/c"]).raw_arg(format!("\"{}\"", script.trim()));
    shell
}

/// Keeps the console's events from reaching the command.
pub(crate) fn detach(command: &mut Command) -> &mut Command {
    command.creation_flags(CREATE_NO_WINDOW)
}

/// A command and its descendants.
pub(crate) struct Group(Box<dyn ChildWrapper>);

impl Group {
    pub(crate) async fn spawn(command: Command) -> io::Result<Self> {
        let mut command = CommandWrap::from(command);
        command.wrap(CreationFlags(CREATE_NO_WINDOW)).wrap(KillOnDrop).wrap(JobObject);
        command.spawn().map(Self)
    }

    pub(crate) fn take_pipes(&mut self) -> Option<(ChildStdin, ChildStdout, ChildStderr)> {
        Some((self.0.stdin().take()?, self.0.stdout().take()?, self.0.stderr().take()?))
    }

    /// Waits for the command, but not for its descendants. This is cancel safe.
    pub(crate) async fn wait(&mut self) -> io::Result<ExitStatus> {
        self.0.inner_mut().wait().await
    }

    /// Returns at once, because [`terminate`](Self::terminate) leaves no process to wait for.
    pub(crate) async fn wait_for_all(&mut self) {}

    /// Kills all processes, because Windows has no SIGTERM.
    pub(crate) fn terminate(&mut self) {
        self.kill();
    }

    pub(crate) fn kill(&mut self) {
        // Ignore the error, because all processes may have exited already.
        let _ = self.0.start_kill();
    }
}
