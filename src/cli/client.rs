//! Sends requests to a node on this machine over its control socket, for `status` and `reload`.

use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use actix_rt::time::timeout;
use meshwork_actors::platform::local_socket::{self, ClientStream};
use tokio::io::{AsyncWriteExt, BufReader};

use crate::cli::args::WhichNode;
use crate::cli::{hints, output};
use crate::node::control::ndjson::{read_line, to_line};
use crate::node::control::protocol::{ControlRequest, ControlResponse, RequestLine};
use crate::node::control::socket::{default_path, runtime_folder};

/// The timeout for a node to accept the connection and respond.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Runs a client command on a single-threaded runtime and returns its exit code.
pub(crate) fn run(command: impl Future<Output = Result<(), String>>) -> ExitCode {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    output::exit_code(runtime.map_err(|e| e.to_string()).and_then(|it| it.block_on(command)))
}

/// A control connection that has received its first response. `--watch` keeps reading events from
/// it.
pub(crate) struct ControlClient {
    path: PathBuf,
    stream: BufReader<ClientStream>,
}

impl ControlClient {
    /// Connects to the node and sends one request. An error response is returned as `Err`.
    pub(crate) async fn ask(
        node: &WhichNode,
        request: ControlRequest,
    ) -> Result<(Self, ControlResponse), String> {
        let path = match (&node.socket, &node.node) {
            (Some(path), _) => path.clone(),
            (None, Some(node)) => default_path(node),
            (None, None) => only_socket(&runtime_folder())?,
        };
        let no_response = |error: &dyn Display| no_response(&path, error);
        let job = node.node.as_ref().and_then(|name| name.as_str().parse().ok());
        let tip = job.map(|id| format!("\ntip: if this is a job, {}", hints::for_job(id)));
        let asked = async {
            let stream = local_socket::connect(&path).await;
            let mut stream = stream.map_err(|e| no_response(&e) + tip.as_deref().unwrap_or(""))?;
            let line = to_line(&RequestLine { id: 1, request });
            stream.write_all(&line).await.map_err(|e| no_response(&e))?;
            let mut client = Self { path: path.clone(), stream: BufReader::new(stream) };
            let line =
                client.line().await?.ok_or_else(|| no_response(&"the connection was closed"))?;
            match serde_json::from_slice(&line).map_err(|e| no_response(&e))? {
                ControlResponse::Error { message, .. } => Err(message),
                response => Ok((client, response)),
            }
        };
        timeout(RESPONSE_TIMEOUT, asked).await.map_err(|e| no_response(&e))?
    }

    /// Waits for the next line, without a timeout, and returns it with its newline. Returns `None`
    /// if the node closed the connection.
    pub(crate) async fn line(&mut self) -> Result<Option<Vec<u8>>, String> {
        let mut line = Vec::new();
        let read = read_line(&mut self.stream, &mut line).await;
        line.push(b'\n');
        Ok(read.map_err(|e| no_response(&self.path, &e))?.map(|()| line))
    }

    /// Returns the error message for a response that does not match the request.
    pub(crate) fn unexpected(&self, response: &ControlResponse) -> String {
        no_response(&self.path, &format_args!("unexpected response {response:?}"))
    }
}

fn no_response(path: &Path, error: &dyn Display) -> String {
    format!(
        "no node answers at {}: {error}; check that the node is running and that its name or socket path is correct",
        path.display()
    )
}

/// Returns the only socket in the runtime directory, or an error if there are none or several.
fn only_socket(folder: &Path) -> Result<PathBuf, String> {
    let shown = folder.display();
    let none = || {
        format!("no running node found: {shown} contains no socket; pass its path with --socket")
    };
    let entries = std::fs::read_dir(folder).map_err(|_| none())?;
    let mut sockets: Vec<_> = entries
        .filter_map(|entry| Some(entry.ok()?.path()))
        .filter(|path| path.extension().is_some_and(|e| e == "sock"))
        .collect();
    if sockets.len() > 1 {
        // A killed node leaves a stale socket file behind.
        sockets.retain(|path| local_socket::is_listening(path));
    }
    sockets.sort();
    match &sockets[..] {
        [] => Err(none()),
        [socket] => Ok(socket.clone()),
        several => {
            let names = several.iter().filter_map(|path| path.file_stem());
            let names: Vec<_> = names.map(|name| name.to_string_lossy()).collect();
            Err(format!("several nodes are running; name one of them: {}", names.join(", ")))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn socket_is_found_without_a_node_name_if_only_one_node_runs() {
        let dir = tempfile::tempdir().unwrap();
        assert!(
            only_socket(&dir.path().join("gone")).unwrap_err().starts_with("no running node found")
        );
        assert!(only_socket(dir.path()).unwrap_err().starts_with("no running node found"));
        for name in ["a.sock", "b.txt"] {
            std::fs::write(dir.path().join(name), "").unwrap();
        }
        assert_eq!(only_socket(dir.path()), Ok(dir.path().join("a.sock")));
        let bind = |name| local_socket::Listener::bind(&dir.path().join(name)).unwrap();
        let _c = bind("c.sock");
        assert_eq!(only_socket(dir.path()), Ok(dir.path().join("c.sock")), "nobody answers at a");
        let _d = bind("d.sock");
        let several = only_socket(dir.path()).unwrap_err();
        assert_eq!(several, "several nodes are running; name one of them: c, d");
    }
}
