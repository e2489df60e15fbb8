//! [`FairServer`], an HTTP server whose connections run on fair executors.
//!
//! `HttpServer` spawns each connection as an ordinary task and has no hook to change that, so this
//! server is assembled from the same parts, actix-server and actix-http.

use std::any::Any;
use std::net::{IpAddr, SocketAddr, TcpListener, ToSocketAddrs};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use std::{fmt, io};

use actix_http::{HttpService, Request};
use actix_server::ServerBuilder;
use actix_service::{IntoServiceFactory, ServiceFactoryExt, apply_fn_factory, map_config};
use actix_web::Error;
use actix_web::body::MessageBody;
use actix_web::dev::{AppConfig, Extensions, Server, Service, ServiceFactory, ServiceResponse};
use actix_web::http::KeepAlive;
use meshwork_actors::runtime::fair::{ExecutorOptions, FairExecutor};
use tokio::net::TcpStream;
use tokio::sync::oneshot;

use super::task::{MovableTask, TaskKind, TenantQueue};

/// The number of connections that may wait in the kernel, as for `HttpServer`.
const BACKLOG: i32 = 1_024;

/// A replacement for actix-web's `HttpServer` that charges socket work to tenants.
///
/// A connection runs on behalf of its client's IP address until the [`Tenants`](super::Tenants)
/// middleware assigns it to a tenant. Without that middleware, each IP address gets an equal share
/// of a worker, but bodies are not made to yield.
///
/// The methods have the same meanings and defaults as those of `HttpServer`. The differences are:
///
/// - The server speaks HTTP/1, including WebSockets, over plain TCP. For TLS or HTTP/2, put a proxy
///   in front of it, or use `Tenants` on an `HttpServer`.
/// - `TCP_NODELAY` is always set, because a body that yields is written in several parts.
/// - `HttpRequest::app_config` returns actix-web's default, `localhost:8080`, because actix-web has
///   no public way to set it. That value is used as the host of an HTTP/1.0 request without a
///   `Host` header.
///
/// See the [module documentation](super) for an example.
#[must_use = "a server does nothing until `run` is called"]
pub struct FairServer {
    /// Adds a listener that serves the app. It hides the app's type.
    add_listener: AddListener,
    builder: ServerBuilder,
    addresses: Vec<SocketAddr>,
    settings: ConnectionSettings,
    /// The settings at the time [`run`](Self::run) is called. Listeners read these values, so that
    /// a changed setting also applies to listeners that were added before the change.
    final_settings: Arc<OnceLock<ConnectionSettings>>,
}

/// The settings of each connection.
#[derive(Clone)]
struct ConnectionSettings {
    keep_alive: KeepAlive,
    request_timeout: Duration,
    disconnect_timeout: Duration,
    on_connect: Option<OnConnect>,
}

type AddListener = Box<dyn Fn(ServerBuilder, TcpListener) -> io::Result<ServerBuilder> + Send>;
type OnConnect = Arc<dyn Fn(&dyn Any, &mut Extensions) + Send + Sync>;

impl FairServer {
    /// Creates a server that calls `app` to build an `App` for each worker and listener.
    pub fn new<F, A, S, B>(app: F) -> Self
    where
        F: Fn() -> A + Send + Clone + 'static,
        A: IntoServiceFactory<S, Request>,
        S: ServiceFactory<Request, Config = AppConfig, Response = ServiceResponse<B>> + 'static,
        S::Error: Into<Error>,
        S::InitError: fmt::Debug,
        B: MessageBody + 'static,
    {
        let final_settings = Arc::<OnceLock<ConnectionSettings>>::default();
        let settings = final_settings.clone();
        let add_listener = move |builder: ServerBuilder, listener: TcpListener| {
            let address = listener.local_addr()?;
            let (app, settings) = (app.clone(), settings.clone());
            let shutdown = builder.graceful_shutdown_signal();
            builder.listen(format!("fair-server-{address}"), listener, move || {
                let settings = settings.get().expect("workers start after `run`").clone();
                let shutdown = shutdown.clone();
                let mut http = HttpService::build()
                    .graceful_shutdown_signal(move || {
                        let shutdown = shutdown.clone();
                        async move { shutdown.notified().await }
                    })
                    .local_addr(address)
                    .tcp_nodelay(true)
                    .keep_alive(settings.keep_alive)
                    .client_request_timeout(settings.request_timeout)
                    .client_disconnect_timeout(settings.disconnect_timeout);
                if let Some(on_connect) = settings.on_connect {
                    http = http.on_connect_ext(move |io: &TcpStream, data| on_connect(io, data));
                }
                let app = app().into_factory().map_err(|error| error.into().error_response());
                by_peer(http.finish(map_config(app, |()| AppConfig::default())).tcp())
            })
        };
        Self {
            add_listener: Box::new(add_listener),
            builder: ServerBuilder::new(),
            addresses: Vec::new(),
            settings: ConnectionSettings {
                keep_alive: KeepAlive::default(),
                request_timeout: Duration::from_secs(5),
                disconnect_timeout: Duration::from_secs(1),
                on_connect: None,
            },
            final_settings,
        }
    }

    /// Sets the number of worker threads. Defaults to the number of CPUs.
    ///
    /// # Panics
    ///
    /// Panics if `workers` is 0.
    pub fn workers(self, workers: usize) -> Self {
        Self { builder: self.builder.workers(workers), ..self }
    }

    /// Limits the connections of each worker, across all tenants. Defaults to 25,600.
    pub fn max_connections(self, max: usize) -> Self {
        Self { builder: self.builder.max_concurrent_connections(max), ..self }
    }

    /// Sets how many seconds a graceful shutdown waits for open connections. Defaults to 30.
    pub fn shutdown_timeout(self, seconds: u64) -> Self {
        Self { builder: self.builder.shutdown_timeout(seconds), ..self }
    }

    /// Keeps the server from handling `SIGINT`, `SIGTERM` and `SIGQUIT`.
    pub fn disable_signals(self) -> Self {
        Self { builder: self.builder.disable_signals(), ..self }
    }

    /// Sets how long an idle connection stays open. Defaults to 5 seconds.
    pub fn keep_alive(mut self, keep_alive: impl Into<KeepAlive>) -> Self {
        self.settings.keep_alive = keep_alive.into();
        self
    }

    /// Sets how long a client has to send the head of its first request. Defaults to 5 seconds.
    pub fn client_request_timeout(mut self, timeout: Duration) -> Self {
        self.settings.request_timeout = timeout;
        self
    }

    /// Sets how long closing a connection may take. Defaults to 1 second.
    pub fn client_disconnect_timeout(mut self, timeout: Duration) -> Self {
        self.settings.disconnect_timeout = timeout;
        self
    }

    /// Calls `on_connect` with each new connection, which is an `actix_web::rt::net::TcpStream`.
    ///
    /// The values that it inserts are available from each request's `conn_data`.
    pub fn on_connect(
        mut self,
        on_connect: impl Fn(&dyn Any, &mut Extensions) + Send + Sync + 'static,
    ) -> Self {
        self.settings.on_connect = Some(Arc::new(on_connect));
        self
    }

    /// Resolves `addresses`, and listens on each resulting address that can be bound.
    ///
    /// # Errors
    ///
    /// Returns an error if no address can be bound.
    pub fn bind(mut self, addresses: impl ToSocketAddrs) -> io::Result<Self> {
        let bound_before = self.addresses.len();
        let mut error = io::Error::new(io::ErrorKind::InvalidInput, "no address to bind was given");
        for address in addresses.to_socket_addrs()? {
            match TcpListener::bind(address) {
                Ok(listener) => {
                    rustix::net::listen(&listener, BACKLOG)?;
                    self = self.listen(listener)?;
                }
                Err(failed) => error = failed,
            }
        }
        if self.addresses.len() == bound_before { Err(error) } else { Ok(self) }
    }

    /// Accepts connections from `listener`.
    ///
    /// # Errors
    ///
    /// Returns an error if the listener's address cannot be read or it cannot be made non-blocking.
    pub fn listen(mut self, listener: TcpListener) -> io::Result<Self> {
        self.addresses.push(listener.local_addr()?);
        self.builder = (self.add_listener)(self.builder, listener)?;
        Ok(self)
    }

    /// Returns the addresses on which the server listens.
    pub fn addrs(&self) -> Vec<SocketAddr> {
        self.addresses.clone()
    }

    /// Returns the server, which starts when it is awaited or spawned.
    ///
    /// # Panics
    ///
    /// Panics if the server has no listener.
    pub fn run(self) -> Server {
        self.final_settings.get_or_init(|| self.settings);
        self.builder.run()
    }
}

impl fmt::Debug for FairServer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FairServer").field("addresses", &self.addresses).finish_non_exhaustive()
    }
}

/// Starts each connection of `http` as a movable task, in the queue of its client's IP address.
fn by_peer<H>(http: H) -> impl ServiceFactory<TcpStream, Config = ()>
where
    H: ServiceFactory<TcpStream, Config = ()> + 'static,
{
    // The executor needs no limits, because the server limits the number of connections.
    let peers = FairExecutor::<Option<IpAddr>>::start(ExecutorOptions {
        tenant_max: usize::MAX,
        max: usize::MAX,
        ..ExecutorOptions::default()
    });
    apply_fn_factory(http, move |stream: TcpStream, http: &H::Service| {
        let queue = TenantQueue::new(&peers, stream.peer_addr().ok().map(|peer| peer.ip()));
        let connection = http.call(stream);
        let (open, closed) = oneshot::channel::<()>();
        // If the worker is stopping, the task is refused, which closes the connection.
        let _ = MovableTask::start(queue, TaskKind::Connection, async move {
            // As in `HttpServer`, an error only ends its connection.
            let _ = connection.await;
            drop(open);
        });
        // Until this future completes, the server counts the connection for its limit and for a
        // graceful shutdown.
        async move {
            let _ = closed.await;
            Ok::<(), H::Error>(())
        }
    })
}
