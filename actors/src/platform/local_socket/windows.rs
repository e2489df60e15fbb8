//! Local streams as named pipes.
//!
//! Pipes have no path in the filesystem, so the file at the path holds the random name of a pipe. By
//! default, only the pipe's creator and administrators can write to it, and tokio rejects remote clients.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read};
use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::net::windows::named_pipe::{
    ClientOptions, NamedPipeClient, NamedPipeServer, ServerOptions,
};

const PREFIX: &str = r"\\.\pipe\meshwork-";
const NAME_BYTES_MAX: u64 = 256;
/// The error code for a pipe with no free instance. Another client has taken the last instance, and
/// the listener has not yet created the next.
const ERROR_PIPE_BUSY: i32 = 231;
const BUSY_BACKOFF: Duration = Duration::from_millis(10);

/// The client's end of a connection.
pub type ClientStream = NamedPipeClient;
/// The listener's end of a connection.
pub type ServerStream = NamedPipeServer;

/// A listening pipe.
#[derive(Debug)]
pub struct Listener {
    free: NamedPipeServer,
    name: String,
    path: PathBuf,
}

impl Listener {
    /// Listens at `path`, replacing any file there.
    pub fn bind(path: &Path) -> io::Result<Self> {
        let random = getrandom::u64().map_err(|error| io::Error::other(error.to_string()))?;
        let name = format!("{PREFIX}{random:016x}");
        let free = ServerOptions::new().first_pipe_instance(true).create(&name)?;
        // Write under a temporary name and then rename, because a partly written file would not be
        // recognized as a stale socket.
        let unnamed = path.with_extension(std::process::id().to_string());
        fs::write(&unnamed, &name)
            .and_then(|()| fs::rename(&unnamed, path))
            .inspect_err(|_| drop(fs::remove_file(&unnamed)))?;
        Ok(Self { free, name, path: path.into() })
    }

    /// Waits for the next connection.
    pub async fn accept(&mut self) -> io::Result<ServerStream> {
        let connected = self.free.connect().await;
        let stream = std::mem::replace(&mut self.free, ServerOptions::new().create(&self.name)?);
        connected.map(|()| stream)
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        if pipe_name(&self.path).is_ok_and(|name| name.as_ref() == Some(&self.name)) {
            // If the removal fails, the next listener replaces the file.
            let _ = fs::remove_file(&self.path);
        }
    }
}

/// Connects to the listener at `path`. This waits while the listener is busy, so set a timeout.
pub async fn connect(path: &Path) -> io::Result<ClientStream> {
    let name = pipe_name(path)?.ok_or_else(|| io::Error::other("the file is not a socket"))?;
    loop {
        match ClientOptions::new().open(&name) {
            Err(error) if is_busy(&error) => actix_rt::time::sleep(BUSY_BACKOFF).await,
            Err(error) if error.kind() == ErrorKind::NotFound => {
                return Err(ErrorKind::ConnectionRefused.into());
            }
            opened => return opened,
        }
    }
}

/// Returns whether a listener created the file at `path`.
pub fn is_socket(path: &Path) -> io::Result<bool> {
    Ok(fs::symlink_metadata(path)?.is_file() && pipe_name(path)?.is_some())
}

/// Returns whether a process listens at `path`.
pub fn is_listening(path: &Path) -> bool {
    let Ok(Some(name)) = pipe_name(path) else { return false };
    File::open(name).err().is_none_or(|error| is_busy(&error))
}

fn is_busy(error: &io::Error) -> bool {
    error.raw_os_error() == Some(ERROR_PIPE_BUSY)
}

fn pipe_name(path: &Path) -> io::Result<Option<String>> {
    let mut bytes = Vec::new();
    File::open(path)?.take(NAME_BYTES_MAX).read_to_end(&mut bytes)?;
    let is_hex = |id: &str| id.bytes().all(|byte| byte.is_ascii_hexdigit());
    Ok(String::from_utf8(bytes).ok().filter(|name| name.strip_prefix(PREFIX).is_some_and(is_hex)))
}
