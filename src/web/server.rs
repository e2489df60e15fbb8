//! A standalone HTTP server for the dashboard.
//!
//! The server uses one thread and a bounded number of file descriptors, so its clients cannot exhaust
//! the node's resources.

use std::io;
use std::net::{SocketAddr, TcpListener, ToSocketAddrs};
use std::time::Duration;

use actix_web::dev::ServerHandle;
use actix_web::http::KeepAlive;
use actix_web::middleware::from_fn;
use actix_web::{App, HttpServer};
use meshwork_actors::platform::network::limit_stalls;
use rustix::net::sockopt;

use super::request_limiter::{REQUESTS_MAX, RequestLimiter, limit_requests};
use crate::web::access::{Access, WebError};
use crate::web::connection::{answer_once, stop_reading_soon};
use crate::web::dashboard::Dashboard;
use crate::web::feed::READERS_MAX;
use crate::web::routes::scope;

/// The maximum number of open connections. Further ones wait in the kernel's backlog.
///
/// Each connection takes two of a process's usual 1,024 file descriptors. Event streams and API
/// requests have their own limits, so 32 connections remain for health checks and other short
/// requests.
const CONNECTIONS_MAX: usize = READERS_MAX + REQUESTS_MAX + 32;
/// The number of connections that may wait in the kernel.
const BACKLOG: i32 = 1_024;
/// The size of the kernel's send buffer. By default it would grow to megabytes for a slow reader,
/// which is minutes of events.
const SEND_BUFFER_BYTES: usize = 32 << 10;
/// The timeout after which a client that has stopped reading is disconnected.
const STALL_LIMIT_MS: u32 = 30_000;

/// A bound TCP socket on which [`serve`] can run the dashboard.
///
/// Bind it before starting the node, so that an unusable address is reported before any job runs.
#[derive(Debug)]
pub struct Listener(TcpListener);

impl Listener {
    /// Binds to `address`, given as `host:port`. Port 0 selects any free port.
    ///
    /// # Errors
    /// Returns [`WebError::Bind`] if the address is invalid or cannot be bound. Returns
    /// [`WebError::NotLoopback`] if `access` is [local](Access::local) but the address is not a loopback
    /// address.
    pub fn bind(address: &str, access: &Access) -> Result<Self, WebError> {
        let failed = |error| WebError::Bind { address: address.into(), error };
        let addresses: Vec<SocketAddr> = address.to_socket_addrs().map_err(failed)?.collect();
        match addresses.iter().find(|it| !it.ip().is_loopback()) {
            Some(open) if access.is_local() => Err(WebError::NotLoopback(open.ip())),
            _ => Self::with_limits(&addresses).map_err(failed),
        }
    }

    /// Binds a listener and sets the socket options that its connections inherit.
    fn with_limits(addresses: &[SocketAddr]) -> io::Result<Self> {
        let listener = TcpListener::bind(addresses)?;
        rustix::net::listen(&listener, BACKLOG)?;
        sockopt::set_socket_send_buffer_size(&listener, SEND_BUFFER_BYTES)?;
        limit_stalls(&listener, STALL_LIMIT_MS)?;
        Ok(Self(listener))
    }
}

/// A handle to a running dashboard server, returned by [`serve`]. Dropping it stops the server.
#[must_use = "dropping this stops the dashboard server"]
pub struct Serving {
    address: SocketAddr,
    dashboard: Dashboard,
    server: ServerHandle,
}

impl Serving {
    /// Returns the address on which the server listens.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Returns the URL to open in a browser, including the [`Access::fragment`].
    pub fn url(&self) -> String {
        format!("http://{}/{}", self.address, self.dashboard.0.access.fragment())
    }
}

impl Drop for Serving {
    fn drop(&mut self) {
        self.dashboard.close();
        // Calling `stop` sends the command. The returned future only waits for its completion.
        drop(self.server.stop(false));
    }
}

/// Starts a standalone HTTP server that serves the dashboard at `/`.
///
/// The server handles requests on its own thread and installs no signal handlers. It runs until the
/// returned [`Serving`] is dropped. See [`Dashboard`] for an example.
///
/// # Errors
/// Returns [`WebError::Io`] if the server cannot use the listener.
///
/// # Panics
/// Panics if called outside a tokio runtime. An actix `System` has one.
pub fn serve(dashboard: &Dashboard, Listener(listener): Listener) -> Result<Serving, WebError> {
    let (address, page) = (listener.local_addr()?, dashboard.clone());
    let app = move || {
        App::new()
            .app_data(RequestLimiter::new())
            .wrap(from_fn(limit_requests))
            .wrap(from_fn(answer_once))
            .service(scope("", &page))
    };
    let server = HttpServer::new(app)
        .workers(1)
        .on_connect(stop_reading_soon)
        .disable_signals()
        .max_connections(CONNECTIONS_MAX)
        .keep_alive(KeepAlive::Disabled)
        // Disable this timeout, because `stop_reading_soon` enforces its own.
        .client_request_timeout(Duration::ZERO)
        .listen(listener)?
        .run();
    let serving = Serving { address, dashboard: dashboard.clone(), server: server.handle() };
    tokio::runtime::Handle::current().spawn(server);
    Ok(serving)
}
