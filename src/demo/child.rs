//! Runs one demo node in a child process. The node reads requests from stdin, writes responses to stdout,
//! and exits when stdin closes.

use std::io::{self, BufReader};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use actix_rt::System;
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;

use crate::cli::database::Database;
use crate::cli::digest;
use crate::cli::output;
use crate::demo::regions;
use crate::node::control::ndjson::{read_line_blocking, write_line};
use crate::node::control::protocol::{Arrangement, ControlResponse, DemoPeer};
use crate::node::control::service::{ControlService, ResponseSender, addresses};
use crate::node::control::socket;
use crate::testing::{Link, LinkTable};
use crate::{Mesh, NodeId, StartError};

/// The capacity of the request queue. It is many times the number of requests that the parent keeps
/// in flight.
const REQUESTS_MAX: usize = 1_024;
/// The maximum number of response lines queued for the parent.
const LINES_MAX: usize = 1_024;

/// The configuration of a demo node.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Setup {
    pub(crate) id: NodeId,
    pub(crate) mesh: String,
    pub(crate) db: Database,
    pub(crate) socket: Option<PathBuf>,
    pub(crate) slots: usize,
    pub(crate) buffer: usize,
    pub(crate) steal_threshold: usize,
    pub(crate) max_steal_batch: usize,
    /// The maximum number of steals per second from one peer, or 0 for no limit.
    pub(crate) steal_rate_limit: u32,
    pub(crate) lease_ms: u64,
    pub(crate) protocol_period_ms: u64,
    /// Whether latency can be emulated on the links between regions.
    pub(crate) latency: bool,
}

/// Returns the path of a node's control socket, or `None` if it would be too long for a socket.
pub(super) fn socket_path(folder: &Path, name: &str) -> Option<PathBuf> {
    let path = folder.join(format!("{name}.sock"));
    (path.as_os_str().len() <= socket::SOCKET_PATH_BYTES_MAX).then_some(path)
}

/// Runs the node until its stdin ends.
pub(crate) fn run(setup: &str) -> ExitCode {
    let setup: Setup = match serde_json::from_str(setup) {
        Ok(setup) => setup,
        Err(e) => {
            output::err(&format!(
                "demo-node: invalid setup: {e}; this command is internal, run `meshwork demo` instead"
            ));
            return ExitCode::from(2);
        }
    };
    System::new().block_on(run_node(setup))
}

async fn run_node(setup: Setup) -> ExitCode {
    let mut requests = read_requests();
    let (outlet, lines) = mpsc::channel(LINES_MAX);
    actix_rt::spawn(write_lines(lines));
    let links = LinkTable::default();
    let mesh = match start(&setup, &links).await {
        Ok(mesh) => mesh,
        Err(e) => {
            output::err(&e.to_string());
            return ExitCode::FAILURE;
        }
    };
    let service = service(&setup, &mesh, links);
    if let Some(path) = &setup.socket {
        match socket::bind(path).await {
            Ok(socket) => {
                actix_rt::spawn(socket::serve(socket, service.clone()));
            }
            // The demo does not need the socket, which only serves manual `meshwork status` calls.
            Err(error) => {
                tracing::warn!(%error, "failed to bind the status socket; the node continues without it");
            }
        }
    }
    let (gossip, steal) = addresses(&mesh);
    // Wait until the node's actors have been polled once.
    mesh.liveness().await;
    let requeued = mesh.metrics().jobs_requeued;
    let ready = ControlResponse::Ready { id: setup.id.clone(), gossip, steal, requeued };
    if outlet.send(ready).await.is_err() {
        return ExitCode::FAILURE;
    }
    tokio::select! {
        () = answer(&service, &mut requests, &outlet) => ExitCode::SUCCESS,
        reason = mesh.stopped() => {
            output::err(&format!("the node has stopped: {reason}"));
            ExitCode::FAILURE
        }
    }
}

async fn start(setup: &Setup, links: &LinkTable) -> Result<Mesh, StartError> {
    let mut builder = Mesh::builder(setup.id.as_str())
        .status_socket(None)
        .mesh_name(&setup.mesh)
        .bind("127.0.0.1:0")
        .store(setup.db.store())
        .job(digest::handle)
        .slots(setup.slots)
        .buffer(setup.buffer)
        .steal_threshold(setup.steal_threshold)
        .max_steal_batch(setup.max_steal_batch)
        .steal_rate_limit(setup.steal_rate_limit)
        .lease_term(Duration::from_millis(setup.lease_ms))
        .protocol_period(Duration::from_millis(setup.protocol_period_ms));
    if setup.latency {
        builder = builder.links(Arc::new(links.clone()));
    }
    builder.start().await
}

/// Creates the control service. The node joins the mesh only when the parent sends its peers, so
/// that the emulated latency applies from the start.
fn service(setup: &Setup, mesh: &Mesh, links: LinkTable) -> ControlService {
    let me = setup.id.clone();
    let joiner = mesh.clone();
    let start = move |Arrangement { peers, seeds, latency, stealing }| {
        joiner.pause_stealing(!stealing);
        for DemoPeer { region, gossip, steal } in peers {
            let Some(one_way) = regions::one_way(me.as_str(), &region) else { continue };
            if region != me.as_str() {
                let both: [SocketAddr; 2] = [gossip, steal];
                let link = if latency { Link::far(one_way) } else { Link::WHOLE };
                both.into_iter().for_each(|addr| links.set(addr, link));
            }
        }
        if !seeds.is_empty()
            && let Err(error) = joiner.join(seeds)
        {
            tracing::error!(%error, "the demo supplied an invalid seed address; not joining");
        }
    };
    ControlService::with_start(mesh.clone(), Rc::new(start))
}

async fn answer(
    service: &ControlService,
    requests: &mut mpsc::Receiver<Vec<u8>>,
    outlet: &ResponseSender,
) {
    while let Some(line) = requests.recv().await {
        service.answer_line(&line, outlet).await;
    }
}

/// Reads requests on a dedicated thread, so that the process exits at the end of stdin even if the
/// node is busy.
fn read_requests() -> mpsc::Receiver<Vec<u8>> {
    let (sender, receiver) = mpsc::channel(REQUESTS_MAX);
    let read = move || {
        let mut stdin = BufReader::new(io::stdin());
        let mut line = Vec::new();
        let code = loop {
            match read_line_blocking(&mut stdin, &mut line) {
                Ok(Some(())) if sender.try_send(line.clone()).is_ok() => {}
                Ok(Some(())) => {
                    output::err(&format!("more than {REQUESTS_MAX} requests are pending; exiting"));
                    break 1;
                }
                Ok(None) => break 0,
                Err(e) => {
                    output::err(&format!("stdin: {e}"));
                    break 1;
                }
            }
        };
        output::flush();
        std::process::exit(code);
    };
    std::thread::Builder::new()
        .name("stdin".into())
        .spawn(read)
        .expect("a process that has just begun can start a thread");
    receiver
}

async fn write_lines(mut lines: mpsc::Receiver<ControlResponse>) {
    let mut stdout = tokio::io::stdout();
    while let Some(response) = lines.recv().await {
        if write_line(&mut stdout, &response).await.is_err() {
            // The parent has exited, which also closes stdin and so ends this process.
            return;
        }
    }
}
