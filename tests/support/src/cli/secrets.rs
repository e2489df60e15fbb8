//! Runs the binary in the setting that is most likely to leak a secret: umask 0 and a trace-level log.

use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};

pub const SECRET: &str = "s3cret";

/// Returns a command that runs the binary with umask 0, trace logging, and all its files in
/// `folder`.
pub fn meshwork(folder: &Path, args: &[&str]) -> Command {
    let mut command = Command::new("/bin/sh");
    command
        .args(["-c", "umask 0; exec \"$0\" \"$@\""])
        .arg(crate::program::meshwork_path())
        .args(args)
        .env_clear()
        .envs([("XDG_RUNTIME_DIR", folder), ("TMPDIR", folder)])
        .env("RUST_LOG", "trace")
        .current_dir(folder)
        .stdin(Stdio::null());
    command
}

/// Runs a command, asserts that its output omits the password, and returns whether it succeeded.
pub fn run(folder: &Path, args: &[&str]) -> bool {
    let output = meshwork(folder, args).output().unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert!(!text.contains(SECRET), "{args:?}: {text}");
    output.status.success()
}

/// A process that is stopped when this is dropped. Its log is the file `log`.
pub struct Running(pub Child);

impl Running {
    pub fn start(folder: &Path, args: &[&str]) -> Self {
        let log = File::create(folder.join("log")).unwrap();
        Self(meshwork(folder, args).stdout(Stdio::piped()).stderr(log).spawn().unwrap())
    }

    pub fn node(folder: &Path, db: &str) -> Self {
        let mut node = Self::start(folder, &["node", "--id=a", "--bind=127.0.0.1:0", "--db", db]);
        let mut line = String::new();
        BufReader::new(node.0.stdout.as_mut().unwrap()).read_line(&mut line).unwrap();
        assert!(!line.is_empty(), "{:?}", fs::read_to_string(folder.join("log")));
        node
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        if let Ok(None) = self.0.try_wait() {
            let _ = kill_process(Pid::from_child(&self.0), Signal::TERM);
            let _ = self.0.wait();
        }
    }
}

pub fn mode(path: &Path) -> String {
    format!("{:o}", fs::metadata(path).unwrap().permissions().mode() & 0o7777)
}
