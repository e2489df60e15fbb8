//! Runs the example's own program as a worker node, so that the example can kill it.

use std::io;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use meshwork::admin::JobState;
use meshwork::{Client, Mesh, MeshBuilder, Store};

/// A worker process. Dropping it is a `kill -9`.
pub(crate) struct Worker(pub(crate) Child);

impl Worker {
    pub(crate) fn start(name: &str, folder: &Path) -> io::Result<Self> {
        let mut program = Command::new(std::env::current_exe()?);
        program.env("WORKER", name).current_dir(folder).stdin(Stdio::piped()).spawn().map(Self)
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

/// In a worker process, runs a node until the parent exits. Otherwise returns at once.
pub(crate) async fn work_if_worker(register: fn(MeshBuilder) -> MeshBuilder) -> anyhow::Result<()> {
    let Ok(name) = std::env::var("WORKER") else { return Ok(()) };
    let node = Mesh::builder(name).bind("127.0.0.1:0").store(Store::sqlite("jobs.db"));
    let _node = register(node.lease_term(Duration::from_secs(3))).start().await?;
    actix_rt::task::spawn_blocking(|| io::copy(&mut io::stdin(), &mut io::sink())).await??;
    std::process::exit(0)
}

/// Waits until all jobs have finished.
pub(crate) async fn until_idle(client: &Client) -> anyhow::Result<()> {
    loop {
        let counts = client.counts().await?;
        if JobState::ALL.into_iter().all(|state| state.is_final() || counts.of(state) == 0) {
            return Ok(());
        }
        actix_rt::time::sleep(Duration::from_millis(100)).await;
    }
}
