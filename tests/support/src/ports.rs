//! Reserves ports for servers that need their address in advance, or restart on the same address.

use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::ops::Range;

use tokio::net::TcpSocket;

/// The ports to reserve from. They are below the range from which the kernel assigns ports, so no
/// other test's socket gets one by chance.
const PORTS: Range<u16> = 10_000..14_000;

/// Returns an unused loopback address, which no other test gets until this process exits.
///
/// A port from `bind("127.0.0.1:0")` is not safe for this purpose: once that socket is closed, any
/// other socket can take the port.
pub fn reserved() -> SocketAddr {
    let address = |port| SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    // Consecutive processes begin at different ports, because a server can outlive its test briefly.
    let first = std::process::id() as usize * 64 % PORTS.len();
    for port in PORTS.cycle().skip(first).take(PORTS.len()) {
        // Lock the port by binding the corresponding UDP port in the range above `PORTS`.
        let Ok(lock) = UdpSocket::bind(address(port + PORTS.len() as u16)) else { continue };
        // Check that the port is free without listening on it. If a forked child inherited a
        // listening socket, the server could not bind the port.
        let probe = TcpSocket::new_v4().unwrap();
        probe.set_reuseaddr(true).unwrap();
        if probe.bind(address(port)).is_ok() {
            std::mem::forget(lock);
            return address(port);
        }
    }
    panic!("all ports of {PORTS:?} are in use");
}
