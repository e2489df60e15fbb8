//! The error type for a node that fails to start.

use std::io;
use std::net::SocketAddr;

use meshwork_actors::runtime::overseer::StopReason;
use meshwork_protocol::fair::OptionsError;
use meshwork_protocol::id::{NameError, NodeId};
use meshwork_protocol::job::handlers::TooManyHandlers;
use meshwork_protocol::store::StoreError;
use meshwork_protocol::store::limits::rules::{InvalidLimit, LimitTarget};

#[cfg(target_os = "linux")]
use crate::passes::PassesError;
use crate::setup::config::ConfigError;
use crate::wiring::node::WireError;

/// The reason why a node failed to start. No part of the node is left running.
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum StartError {
    /// No actix `System` is running on the calling thread.
    #[error(
        "no actix System runs on this thread: start the node under #[actix::main] or \
         #[actix_web::main], or call start_on_own_thread()"
    )]
    NoSystem,
    /// `start` was called on a worker thread instead of the `System`'s main thread.
    #[error(
        "start() was called on a worker thread of the System. If the call is in the \
         HttpServer::new closure, which runs once per worker, start the mesh before \
         HttpServer::new and move a clone into the closure. Otherwise, call start_on_own_thread()"
    )]
    NotOnSystemArbiter,
    /// The configuration is invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// A handler's name is invalid.
    #[error("handler `{name}`: {error}")]
    HandlerName {
        /// The rejected name.
        name: String,
        /// The reason why the name is invalid.
        error: NameError,
    },
    /// Two handlers have the same name.
    #[error("handler `{0}` is registered twice")]
    DuplicateHandler(String),
    /// Two periodic jobs have the same name.
    #[cfg(feature = "periodic")]
    #[error("periodic job `{0}` is registered twice: give each a different name")]
    DuplicatePeriodic(String),
    /// More handlers were registered than a node supports.
    #[error(transparent)]
    TooManyHandlers(#[from] TooManyHandlers),
    /// A handler was registered with `max_attempts(0)`.
    #[error("handler `{0}`: max_attempts is 0, must be at least 1")]
    NoAttempts(String),
    /// A handler's concurrency limit or rate limit is invalid.
    #[error("handler `{name}`: {error}")]
    HandlerLimits {
        /// The handler's name.
        name: String,
        /// The reason why the limit is invalid.
        error: OptionsError,
    },
    /// A default from [`MeshBuilder::limit`](crate::MeshBuilder::limit) is invalid.
    #[error("the limit of {target}: {error}")]
    Limit {
        /// The jobs that the limit applies to.
        target: LimitTarget,
        /// The reason why the limit is invalid.
        error: InvalidLimit,
    },
    /// A handler takes a [`Data`](crate::Data) argument whose value was not supplied to the
    /// builder.
    #[error(
        "handler `{handler}` takes Data<{missing}>, but no value of that type was supplied; add \
         one with .data(..)"
    )]
    MissingData {
        /// The handler's name.
        handler: String,
        /// The name of the missing type.
        missing: &'static str,
    },
    /// A handler takes a [`PgTransaction`](crate::PgTransaction), but the store is not PostgreSQL.
    #[cfg(feature = "postgres-no-provider")]
    #[error(
        "handler `{0}` takes a PgTransaction, which needs PostgreSQL: call .store(Store::postgres(..)?) on the builder"
    )]
    NoTransactions(String),
    /// A blocking handler takes a [`PgTransaction`](crate::PgTransaction), which only async
    /// handlers can use.
    #[cfg(feature = "postgres-no-provider")]
    #[error(
        "handler `{0}` takes a PgTransaction, which only async handlers can use: register it with .job(..), not \
         with .job_blocking(..)"
    )]
    BlockingTransaction(String),
    /// The node failed to bind one of its addresses.
    #[error("{what} {addr}: {}", bind_text(source))]
    Bind {
        /// The name of the setting: `bind` or `steal_bind`.
        what: &'static str,
        /// The address that could not be bound.
        addr: SocketAddr,
        /// The operating system's error.
        source: io::Error,
    },
    /// A thread for the node's actors could not be spawned.
    #[error("failed to spawn a thread for the node's actors: {0}")]
    Arbiter(io::Error),
    /// The store could not be opened, or a request to it failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// Another running node has the same id.
    #[error(
        "node id `{id}` is in use: the node at {holder} has the same id; choose another id, or stop \
         that node first. Identical replicas should set no id, so that each generates its own"
    )]
    IdInUse {
        /// The duplicate node id.
        id: NodeId,
        /// The gossip address of the other node.
        holder: SocketAddr,
    },
    /// Every seed (a node configured as an entry point to the mesh) rejected this node, because the
    /// two belong to different meshes or have incompatible settings.
    #[error("seed {seed}: {reason}")]
    SeedRefused {
        /// The first seed that refused the node.
        seed: String,
        /// A description of the mismatch between the seed and this node, such as a different mesh
        /// name.
        reason: String,
    },
    /// The node's passes (shared-memory calls to worker processes) could not be set up.
    #[cfg(target_os = "linux")]
    #[error(transparent)]
    Passes(#[from] PassesError),
    /// A job type was registered with `job_in_workers`, but passes were not enabled with
    /// `MeshBuilder::passes`.
    #[cfg(target_os = "linux")]
    #[error("handler `{0}` runs in worker processes: also call .passes(..) on the builder")]
    NoPasses(String),
    /// The node stopped before startup was complete.
    #[error("the node stopped during startup: {0}")]
    Stopped(StopReason),
    /// A flow, a batch handler, a message of a durable actor or a singleton is registered with invalid
    /// values, or two job types have the same name.
    #[error("cannot register `{name}`: {problem}")]
    Registration {
        /// The name of the handler or singleton.
        name: String,
        /// A description of the problem.
        problem: String,
    },
}

/// Prints the same message as `Display`, so that `unwrap` and an error returned from `main` are
/// readable.
impl std::fmt::Debug for StartError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{self}")
    }
}

fn bind_text(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::AddrInUse => {
            "the address is in use, by another node or program; choose another port".into()
        }
        io::ErrorKind::AddrNotAvailable => "this machine has no such address".into(),
        io::ErrorKind::PermissionDenied => {
            "permission denied; ports below 1024 need privileges".into()
        }
        _ => error.to_string(),
    }
}

impl From<WireError> for StartError {
    fn from(error: WireError) -> Self {
        match error {
            #[cfg(target_os = "linux")]
            WireError::Passes(error) => Self::Passes(error.into()),
        }
    }
}
