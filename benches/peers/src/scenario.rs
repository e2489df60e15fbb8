//! Parameters, waiting and port allocation shared by both sides of the comparison.

use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};

/// The mesh sizes at which convergence is measured. A mesh has converged when all its nodes see
/// each other.
pub(crate) const CONVERGE_NODES: [usize; 4] = [5, 16, 32, 64];
/// The time after which a mesh counts as never converging.
pub(crate) const CONVERGE_LIMIT: Duration = Duration::from_secs(12);
/// The probe period of every node.
pub(crate) const PERIOD: Duration = Duration::from_millis(100);

/// The number of nodes in the stealing scenario. One node has all the jobs, and the others have
/// none.
pub(crate) const STEAL_NODES: usize = 5;
/// The number of jobs on the busy node. They never finish, so only stealing moves them.
pub(crate) const STEAL_JOBS: usize = 60;
/// How long the idle nodes may steal.
pub(crate) const STEAL_WINDOW: Duration = Duration::from_secs(10);

/// The interval at which a scenario polls the nodes, and thus the resolution of its results.
pub(crate) const LOOK_EVERY: Duration = Duration::from_millis(5);

/// Returns the name of node `index`, which both libraries use.
pub(crate) fn node_name(index: usize) -> String {
    format!("node-{index:02}")
}

/// Polls until `done` returns `true`, and returns the time elapsed from `since`. Returns `None`
/// once that exceeds `limit`.
pub(crate) async fn wait_until(
    since: Instant,
    limit: Duration,
    mut done: impl FnMut() -> bool,
) -> Option<Duration> {
    loop {
        if done() {
            return Some(since.elapsed());
        }
        if since.elapsed() >= limit {
            return None;
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

/// The ports of one node: the UDP port of its gossip and the TCP port of its steals.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Ports {
    pub(crate) gossip: u16,
    pub(crate) steal: u16,
}

impl Ports {
    /// Returns the address that other nodes ping.
    pub(crate) fn gossip_address(self) -> SocketAddr {
        SocketAddr::from((Ipv4Addr::LOCALHOST, self.gossip))
    }

    fn bind(gossip: u16, steal: u16) -> std::io::Result<(UdpSocket, TcpListener)> {
        Ok((
            UdpSocket::bind((Ipv4Addr::LOCALHOST, gossip))?,
            TcpListener::bind((Ipv4Addr::LOCALHOST, steal))?,
        ))
    }
}

/// Returns currently unused ports for `nodes` nodes.
///
/// All ports stay bound until the last is found, so they are distinct.
pub(crate) fn fresh_ports(nodes: usize) -> anyhow::Result<Vec<Ports>> {
    let held: Vec<_> = (0..nodes)
        .map(|_| Ports::bind(0, 0))
        .collect::<Result<_, _>>()
        .context("no free ports on loopback")?;
    held.iter()
        .map(|(gossip, steal)| {
            Ok(Ports { gossip: gossip.local_addr()?.port(), steal: steal.local_addr()?.port() })
        })
        .collect()
}

/// Fails unless every one of `ports` can be bound again.
pub(crate) fn ensure_free(ports: &[Ports]) -> anyhow::Result<()> {
    for &ports in ports {
        ensure!(
            Ports::bind(ports.gossip, ports.steal).is_ok(),
            "a stopped node still holds one of {ports:?}"
        );
    }
    Ok(())
}
