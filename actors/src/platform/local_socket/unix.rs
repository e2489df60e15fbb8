//! Local streams as Unix sockets.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{FileTypeExt, PermissionsExt};
use std::path::{Path, PathBuf};

use tokio::net::{UnixListener, UnixSocket, UnixStream};

use crate::platform::files::identity;

/// The length of the accept queue. The kernel may cap it.
const BACKLOG: u32 = 4_096;

/// The client's end of a connection.
pub type ClientStream = UnixStream;
/// The listener's end of a connection.
pub type ServerStream = UnixStream;

/// A listening socket.
#[derive(Debug)]
pub struct Listener {
    socket: UnixListener,
    path: PathBuf,
    /// The socket file's device and inode. They show whether another file has replaced the socket
    /// by the time the listener is dropped.
    identity: Option<(u64, u64)>,
}

impl Listener {
    /// Listens at `path`, replacing any file there.
    pub fn bind(path: &Path) -> io::Result<Self> {
        // Set the socket's permissions before listening, so that no other user can connect,
        // whatever the umask. Listen before renaming the socket to its final path, so that it is
        // never mistaken for a stale socket.
        let unnamed = path.with_extension(std::process::id().to_string());
        let socket = UnixSocket::new_stream()?;
        socket.bind(&unnamed)?;
        let socket = fs::set_permissions(&unnamed, Permissions::from_mode(0o600))
            .and_then(|()| socket.listen(BACKLOG))
            .and_then(|socket| fs::rename(&unnamed, path).map(|()| socket))
            .inspect_err(|_| drop(fs::remove_file(&unnamed)))?;
        Ok(Self { socket, path: path.into(), identity: identity(&fs::symlink_metadata(path)?) })
    }

    /// Waits for the next connection.
    pub async fn accept(&mut self) -> io::Result<ServerStream> {
        Ok(self.socket.accept().await?.0)
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        if fs::symlink_metadata(&self.path).is_ok_and(|file| identity(&file) == self.identity) {
            // If the removal fails, the next listener replaces the file.
            let _ = fs::remove_file(&self.path);
        }
    }
}

/// Connects to the listener at `path`.
pub async fn connect(path: &Path) -> io::Result<ClientStream> {
    UnixStream::connect(path).await
}

/// Returns whether a listener created the file at `path`.
pub fn is_socket(path: &Path) -> io::Result<bool> {
    Ok(fs::symlink_metadata(path)?.file_type().is_socket())
}

/// Returns whether a process listens at `path`.
pub fn is_listening(path: &Path) -> bool {
    std::os::unix::net::UnixStream::connect(path).is_ok()
}
