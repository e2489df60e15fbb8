//! Creates a node's control socket, restricts it to the current user, and serves its connections.

use std::cell::Cell;
use std::collections::VecDeque;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

use actix_rt::time::timeout;
use futures_util::FutureExt;
use meshwork_actors::platform::files;
use meshwork_actors::platform::local_socket::{self, Listener, ServerStream};
use meshwork_actors::runtime::task::spawn;
use meshwork_protocol::id::NodeId;
use tokio::io::BufReader;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

use crate::node::control::ndjson::{read_line, write_line};
use crate::node::control::service::ControlService;
use crate::node::handle::mesh::Mesh;

/// The maximum length of a socket path in bytes. Linux allows 107 and macOS 103, but the socket is
/// first bound under a longer temporary name that ends in the process id.
pub(crate) const SOCKET_PATH_BYTES_MAX: usize = 100;
/// The maximum number of concurrent connections. At the limit, the oldest connection that has sent
/// no request is closed. If every connection has sent a request, the new connection is closed
/// instead.
const CONNECTIONS_MAX: usize = 32;
/// The maximum number of response lines queued per connection.
const LINES_MAX: usize = 64;
/// How long to wait for the owner of an existing socket to accept a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// The reason why a node's control socket could not be created.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SocketError {
    #[error(
        "{path} is {bytes} bytes long, but a socket path is limited to {SOCKET_PATH_BYTES_MAX}"
    )]
    PathTooLong { path: PathBuf, bytes: usize },
    #[error("a running node answers at {0}")]
    Taken(PathBuf),
    #[error("{0} already exists and is not a socket; remove it or choose another path")]
    NotASocket(PathBuf),
    #[error(
        "{path} must be a directory owned by this user with mode 0700; set XDG_RUNTIME_DIR, or \
         choose another socket path"
    )]
    UnsafeFolder { path: PathBuf },
    #[error(
        "failed to create the control socket for `meshwork status` at {path}: {error}; set \
         XDG_RUNTIME_DIR to an existing directory, or choose another socket path"
    )]
    Io { path: PathBuf, error: io::Error },
}

fn at(path: &Path) -> impl FnOnce(io::Error) -> SocketError {
    let path = path.to_owned();
    |error| SocketError::Io { path, error }
}

/// Returns the folder for this user's sockets: `$XDG_RUNTIME_DIR/meshwork`, or a per-user folder in
/// the temporary directory.
pub(crate) fn runtime_folder() -> PathBuf {
    match std::env::var_os("XDG_RUNTIME_DIR") {
        Some(folder) if Path::new(&folder).is_absolute() => Path::new(&folder).join("meshwork"),
        _ => files::temporary_path_of_user("meshwork"),
    }
}

/// Returns the default socket path of the node `id`. Characters that are unsafe in a file name are
/// percent-encoded. If the path would be too long, a hash of the id is used instead.
pub(crate) fn default_path(id: &NodeId) -> PathBuf {
    path_in(&runtime_folder(), id.as_str())
}

fn path_in(folder: &Path, id: &str) -> PathBuf {
    let path = folder.join(file_name(id));
    if path.as_os_str().len() <= SOCKET_PATH_BYTES_MAX {
        return path;
    }
    folder.join(format!("{:016x}.sock", xxhash_rust::xxh3::xxh3_64(id.as_bytes())))
}

fn file_name(id: &str) -> String {
    let mut name = String::new();
    for (i, byte) in id.bytes().enumerate() {
        match byte {
            b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'-' | b'_' => name.push(char::from(byte)),
            b'.' if i > 0 => name.push('.'),
            _ => name.push_str(&format!("%{byte:02X}")),
        }
    }
    name + ".sock"
}

/// A listening socket whose file is removed on drop.
#[derive(Debug)]
pub(crate) struct BoundSocket {
    listener: Listener,
    path: PathBuf,
}

impl BoundSocket {
    pub(crate) fn path(&self) -> &Path {
        &self.path
    }
}

/// Binds a socket that only the current user can open. Replaces a stale socket file, but not one
/// that a process is listening on.
///
/// # Errors
///
/// Returns [`SocketError`] if the path is too long, in use or not writable.
pub(crate) async fn bind(path: &Path) -> Result<BoundSocket, SocketError> {
    let bytes = path.as_os_str().len();
    if bytes > SOCKET_PATH_BYTES_MAX {
        return Err(SocketError::PathTooLong { path: path.into(), bytes });
    }
    if path.parent() == Some(&runtime_folder()) {
        make_runtime_folder()?;
    }
    match local_socket::is_socket(path) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => {}
        Err(e) => return Err(at(path)(e)),
        Ok(false) => return Err(SocketError::NotASocket(path.into())),
        Ok(true) => {
            let answer = timeout(CONNECT_TIMEOUT, local_socket::connect(path)).await;
            match answer {
                Ok(Err(e)) if e.kind() == io::ErrorKind::ConnectionRefused => {
                    fs::remove_file(path).map_err(at(path))?;
                }
                Ok(Err(e)) if e.kind() == io::ErrorKind::NotFound => {}
                Ok(Err(e)) => return Err(at(path)(e)),
                // A timeout means that the owner is alive, but too busy to accept.
                Ok(Ok(_)) | Err(_) => return Err(SocketError::Taken(path.into())),
            }
        }
    }
    Ok(BoundSocket { listener: Listener::bind(path).map_err(at(path))?, path: path.into() })
}

fn make_runtime_folder() -> Result<(), SocketError> {
    let path = runtime_folder();
    match files::create_private_folder(&path) {
        Ok(()) => return Ok(()),
        Err(e) if e.kind() == io::ErrorKind::AlreadyExists => {}
        Err(e) => return Err(at(&path)(e)),
    }
    // In the shared temporary directory, another user may have created the folder first.
    let metadata = fs::symlink_metadata(&path).map_err(at(&path))?;
    if files::is_private_folder(&metadata) {
        Ok(())
    } else {
        Err(SocketError::UnsafeFolder { path })
    }
}

/// Serves the control socket of an embedded node until the node stops. If the socket cannot be
/// bound, the node runs without it.
pub(crate) async fn attach(mesh: &Mesh, path: &Path) {
    let socket = match bind(path).await {
        Ok(socket) => socket,
        Err(error) => {
            return tracing::info!(
                %error,
                "running without a control socket, so `meshwork status` cannot reach this node; \
                 see MeshBuilder::status_socket",
            );
        }
    };
    let mesh = mesh.clone();
    spawn(async move {
        tokio::select! {
            () = serve(socket, ControlService::new(mesh.clone(), None)) => {}
            _ = mesh.stopped() => {}
        }
    });
}

/// Serves the socket until the future is dropped.
pub(crate) async fn serve(mut socket: BoundSocket, service: ControlService) {
    let mut connections: VecDeque<ControlConnection> = VecDeque::new();
    loop {
        let stream = match socket.listener.accept().await {
            Ok(stream) => stream,
            Err(error) => {
                tracing::warn!(
                    %error,
                    runbook = "docs/runbook/nodes.md#system-limits",
                    "failed to accept a connection on the control socket; will retry",
                );
                actix_rt::time::sleep(Duration::from_millis(100)).await;
                continue;
            }
        };
        connections.retain(|connection| !connection.task.is_finished());
        if connections.len() >= CONNECTIONS_MAX {
            let Some(idle) = connections.iter().position(|it| !it.has_asked.get()) else {
                continue;
            };
            connections.remove(idle);
        }
        let (has_asked, service) = (Rc::new(Cell::new(false)), service.clone());
        let asks = has_asked.clone();
        let task = spawn(async move {
            if let Err(error) = serve_connection(stream, &service, &asks).await {
                tracing::debug!(%error, "a control socket connection closed with an error");
            }
        });
        connections.push_back(ControlConnection { task, has_asked });
    }
}

/// A connection's task, which is aborted when this is dropped.
struct ControlConnection {
    task: JoinHandle<()>,
    has_asked: Rc<Cell<bool>>,
}

impl Drop for ControlConnection {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn serve_connection(
    stream: ServerStream,
    service: &ControlService,
    has_asked: &Cell<bool>,
) -> io::Result<()> {
    let (reader, mut writer) = tokio::io::split(stream);
    let (outlet, mut lines) = mpsc::channel(LINES_MAX);
    let read = async move {
        let mut reader = BufReader::new(reader);
        let mut line = Vec::new();
        while let Some(()) = read_line(&mut reader, &mut line).await? {
            has_asked.set(true);
            service.answer_line(&line, &outlet).await;
        }
        Ok::<_, io::Error>(())
    };
    let write = async {
        while let Some(response) = lines.recv().await {
            write_line(&mut writer, &response).await?;
        }
        Ok::<_, io::Error>(())
    };
    // A client that has closed its write half may still be reading. Keep writing until its last
    // watch ends or it disconnects.
    tokio::try_join!(read.boxed_local(), write.boxed_local())?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_ids_are_escaped_in_file_names() {
        for (id, name) in [
            ("us-east-1", "us-east-1.sock"),
            ("..", "%2E..sock"),
            ("a/b", "a%2Fb.sock"),
            ("ü%", "%C3%BC%25.sock"),
        ] {
            assert_eq!(file_name(id), name);
        }
        let long = path_in(Path::new("/run/user/1000/meshwork"), &"ü".repeat(32));
        assert!(long.as_os_str().len() <= SOCKET_PATH_BYTES_MAX, "{}", long.display());
        assert_ne!(long, path_in(Path::new("/run/user/1000/meshwork"), &"ä".repeat(32)));
    }

    #[tokio::test]
    async fn socket_is_private_and_removed_on_drop() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("a.sock");
        let socket = bind(&path).await.unwrap();
        assert_eq!(files::mode(&fs::metadata(&path).unwrap()), cfg!(unix).then_some(0o600));
        assert!(matches!(bind(&path).await, Err(SocketError::Taken(_))));
        drop(socket);
        assert!(!path.exists());
    }

    #[cfg(unix)]
    #[tokio::test]
    async fn stale_socket_is_replaced_but_regular_file_is_not() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("a.sock");
        drop(std::os::unix::net::UnixListener::bind(&path).unwrap());
        assert!(path.exists());
        let socket = bind(&path).await.unwrap();
        assert!(local_socket::connect(&path).await.is_ok());
        fs::remove_file(&path).unwrap();
        fs::write(&path, "precious").unwrap();
        drop(socket);
        assert!(matches!(bind(&path).await, Err(SocketError::NotASocket(_))));
        assert_eq!(fs::read(&path).unwrap(), b"precious");
    }

    #[tokio::test]
    async fn overlong_socket_path_is_named_in_the_bind_error() {
        let path = PathBuf::from(format!("/tmp/{}", "x".repeat(110)));
        let error = bind(&path).await.unwrap_err().to_string();
        assert!(error.starts_with("/tmp/xxx"), "{error}");
        assert!(error.ends_with("115 bytes long, but a socket path is limited to 100"), "{error}");
    }
}
