//! Runs `meshwork node` as systemd does, and receives its notifications.

use std::fs::{self, File};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::process::{Command, Stdio};
use std::sync::mpsc::{self, Receiver};

use rustix::process::{Pid, Signal, kill_process};

use crate::cli::shell_dir::ShellDir;
use crate::process::Process;
use crate::program::meshwork_path;
use crate::wait::{LIMIT, until};

/// The notification that feeds the watchdog.
pub const FED: &str = "WATCHDOG=1\n";
/// A sentinel that the test sends to mark the end of the node's notifications so far.
const MARK: &str = "mark";

/// A node under supervision, with the id `a`. Killed when it is dropped.
pub struct Service {
    // This field is declared first, so that the node is killed before its directory is removed.
    process: Process,
    /// The node's working directory.
    pub dir: ShellDir,
    address: SocketAddr,
    notifications: Receiver<String>,
}

impl Service {
    /// Starts the node with these flags and a watchdog timeout of 100 ms.
    pub fn start(flags: &[&str]) -> Self {
        Self::start_on("", flags)
    }

    /// Like [`start`](Self::start). With the `prefix` `@`, the socket is in the abstract namespace.
    pub fn start_on(prefix: &str, flags: &[&str]) -> Self {
        let dir = ShellDir::new();
        let path = dir.0.path().join("notify").display().to_string();
        let address = match prefix {
            "@" => SocketAddr::from_abstract_name(&path).unwrap(),
            _ => SocketAddr::from_pathname(&path).unwrap(),
        };
        let (socket, (sender, notifications)) =
            (UnixDatagram::bind_addr(&address).unwrap(), mpsc::channel());
        // Read continuously on a separate thread, because the node would block once the socket's
        // short queue is full.
        std::thread::spawn(move || {
            let mut bytes = [0; 4096];
            while let Ok(length) = socket.recv(&mut bytes)
                && sender.send(String::from_utf8_lossy(&bytes[..length]).into_owned()).is_ok()
            {
            }
        });
        let mut node = Command::new("/bin/sh");
        node.args(["-c", r#"export WATCHDOG_PID=$$; exec "$0" "$@""#]).arg(meshwork_path());
        node.args(["node", "--id", "a", "--bind", "127.0.0.1:0", "--poll-interval", "20ms"]);
        node.args(flags).current_dir(&dir.0).env_clear().env("PATH", "/usr/bin:/bin");
        node.env("XDG_RUNTIME_DIR", dir.0.path());
        node.env("NOTIFY_SOCKET", format!("{prefix}{path}")).env("WATCHDOG_USEC", "100000");
        node.stdout(Stdio::null()).stderr(File::create(dir.0.path().join("log")).unwrap());
        Self { process: Process::spawn(&mut node), dir, address, notifications }
    }

    pub fn pid(&self) -> u32 {
        self.process.id()
    }

    pub fn log(&self) -> String {
        fs::read_to_string(self.dir.0.path().join("log")).unwrap()
    }

    /// Waits for the next notification.
    #[track_caller]
    pub fn receive(&self) -> String {
        self.notifications.recv_timeout(LIMIT).unwrap_or_else(|e| panic!("{e}: {}", self.log()))
    }

    /// Returns the notifications that the node has sent and that were not yet received.
    pub fn pending(&self) -> Vec<String> {
        UnixDatagram::unbound().unwrap().send_to_addr(MARK.as_bytes(), &self.address).unwrap();
        std::iter::repeat_with(|| self.receive()).take_while(|text| text != MARK).collect()
    }

    /// Asserts that the node sends nothing but watchdog notifications, for at least two watchdog
    /// timeouts.
    #[track_caller]
    pub fn assert_is_fed(&self) {
        let pending = self.pending();
        assert!(pending.iter().all(|text| text == FED), "{pending:?}");
        for _ in 0..9 {
            assert_eq!(self.receive(), FED);
        }
    }

    /// Requests a graceful shutdown.
    pub fn terminate(&self) {
        kill_process(Pid::from_child(&self.process), Signal::TERM).unwrap();
    }

    /// Waits until the node has exited, and returns its exit status.
    pub fn wait(&mut self) -> Option<i32> {
        until("the node exits", || self.process.try_wait().unwrap().is_some());
        self.process.wait().unwrap().code()
    }
}
