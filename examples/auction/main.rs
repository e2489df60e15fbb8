//! Holds an auction on three nodes, each of which serves a live web page.
//!
//! Run with `cargo run --release --example auction`, and open the printed addresses. Bids go to a durable
//! actor, its timer closes the auction, and a flow settles it while streaming its progress. `lot.rs` has the
//! actor and the flow, and `node.rs` streams both to browsers.
//!
//! With `-- --check`, the example bids through two nodes and kills the third, which owns the actor. It exits
//! with 0 only if both nodes stream the same winner and the complete output.

mod check;
mod http;
mod lot;
mod node;

use std::io::{self, BufRead, BufReader};
use std::net::SocketAddr;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use actix_rt::time::{sleep, timeout};
use anyhow::{Context, Result, bail};

/// The timeout, which only a failing run reaches.
const LIMIT: Duration = Duration::from_secs(120);

/// A child process. Dropping it is a `kill -9`.
struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

/// A node, which runs this program in a process of its own.
struct Node {
    name: &'static str,
    web: SocketAddr,
    gossip: String,
    _process: Process,
}

impl Node {
    fn start(name: &'static str, folder: &Path, seeds: &[Self]) -> Result<Self> {
        let mut program = Command::new(std::env::current_exe()?);
        program.args(["--node", name]).args(seeds.iter().map(|it| &it.gossip)).current_dir(folder);
        let mut process = Process(program.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?);
        let mut line = String::new();
        BufReader::new(process.0.stdout.as_mut().expect("it is piped")).read_line(&mut line)?;
        let (web, gossip) = line.trim().split_once(' ').context("a node failed to start")?;
        Ok(Self { name, web: web.parse()?, gossip: gossip.to_owned(), _process: process })
    }
}

/// Opens the auction, and waits until all nodes agree on which node runs the actor. Returns that
/// node's index.
async fn open(nodes: &[Node]) -> Result<usize> {
    loop {
        let mut hosts: Vec<String> = Vec::new();
        for node in nodes {
            hosts.push(http::post(node.web, "/open", &lot::Open).await?);
        }
        if let Some(owner) = nodes.iter().position(|node| hosts.iter().all(|it| it == node.name)) {
            return Ok(owner);
        }
        sleep(Duration::from_millis(100)).await;
    }
}

#[actix::main]
async fn main() -> Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let is_check = match arguments.as_slice() {
        [] => false,
        [flag] if flag == "--check" => true,
        [flag, name, seeds @ ..] if flag == "--node" => return node::run(name, seeds).await,
        _ => bail!("usage: auction [--check]"),
    };
    let folder = tempfile::tempdir()?;
    let mut nodes = Vec::new();
    for name in ["amsterdam", "berlin", "cairo"] {
        nodes.push(Node::start(name, folder.path(), &nodes)?);
    }
    let owner = timeout(LIMIT, open(&nodes)).await.context("the nodes did not form a mesh")??;
    let owner = nodes.remove(owner);
    for node in nodes.iter().chain([&owner]) {
        println!("{:<10} http://{}/", node.name, node.web);
    }
    let name = owner.name;
    let kill_owner = move || {
        drop(owner);
        println!("Killed {name}.");
    };
    if is_check {
        let check = check::run([nodes[0].web, nodes[1].web], kill_owner);
        return timeout(LIMIT, check).await.context("the auction was not settled")?;
    }
    println!("Press Enter to kill {name}, which owns the actor.");
    io::stdin().read_line(&mut String::new())?;
    kill_owner();
    println!("Press Enter to quit.");
    io::stdin().read_line(&mut String::new())?;
    Ok(())
}
