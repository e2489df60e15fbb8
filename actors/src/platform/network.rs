//! The differences between the systems' sockets.

use std::io;
use std::net::TcpListener;

/// Whether tokio can connect to Unix sockets.
pub const HAS_UNIX_SOCKETS: bool = cfg!(unix);

/// Returns the buffer size that is needed to receive the first `bytes` bytes of any datagram. Other
/// systems truncate a datagram that does not fit, but Windows returns an error.
pub(crate) const fn datagram_buffer_bytes(bytes: usize) -> usize {
    if cfg!(windows) { 1 << 16 } else { bytes }
}

/// Makes Linux close each connection whose peer accepts no data for `ms`. Other systems keep their
/// own timeouts.
///
/// # Errors
/// Returns the system's error.
#[cfg_attr(not(target_os = "linux"), expect(unused_variables))]
pub fn limit_stalls(listener: &TcpListener, ms: u32) -> io::Result<()> {
    #[cfg(target_os = "linux")]
    rustix::net::sockopt::set_tcp_user_timeout(listener, ms)?;
    Ok(())
}
