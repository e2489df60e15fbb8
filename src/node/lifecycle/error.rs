//! Why a node did not start.

use std::io;
use std::net::SocketAddr;

use meshwork_actors::runtime::overseer::StopReason;
use meshwork_protocol::fair::OptionsError;
use meshwork_protocol::handlers::TooManyHandlers;
use meshwork_protocol::id::{NameError, NodeId};
use meshwork_protocol::store::StoreError;

use crate::node::config::ConfigError;
#[cfg(target_os = "linux")]
use crate::passes::PassesError;
use crate::wiring::node::WireError;

/// Why a node did not start. Nothing of it is left running.
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum StartError {
    /// There is no actix `System` on this thread.
    #[error(
        "no actix System runs on this thread: start the node under #[actix::main] or \
         #[actix_web::main], or call start_on_own_thread()"
    )]
    NoSystem,
    /// `start` was called on a thread of the `System` other than its first.
    #[error(
        "start() was called on a worker thread of the System. In the factory of HttpServer::new it \
         would start one node for each worker: start the mesh before HttpServer::new, and move a \
         clone into the factory. Elsewhere, call start_on_own_thread()"
    )]
    NotOnSystemArbiter,
    /// The configuration is wrong.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// A handler's name is not a name.
    #[error("handler `{name}`: {error}")]
    HandlerName {
        /// What was given.
        name: String,
        /// What the system says.
        error: NameError,
    },
    /// Two handlers have one name.
    #[error("handler `{0}` is registered twice")]
    DuplicateHandler(String),
    /// Two periodic jobs have one name.
    #[cfg(feature = "periodic")]
    #[error("periodic job `{0}` is given twice: each needs a name of its own")]
    DuplicatePeriodic(String),
    /// More handlers than a node can have.
    #[error(transparent)]
    TooManyHandlers(#[from] TooManyHandlers),
    /// The options of a handler give its jobs no attempt: `max_attempts(0)`.
    #[error("handler `{0}`: max_attempts is 0, must be at least 1")]
    NoAttempts(String),
    /// The limits of a handler cannot be met.
    #[error("handler `{name}`: {error}")]
    HandlerLimits {
        /// The handler's name.
        name: String,
        /// What is wrong with them.
        error: OptionsError,
    },
    /// A handler asks for data that was not given.
    #[error("handler `{handler}` takes Data<{missing}>, which was not given with .data(..)")]
    MissingData {
        /// Which handler.
        handler: String,
        /// Which type.
        missing: &'static str,
    },
    /// A handler takes a transaction of the store, and that has none.
    #[cfg(feature = "postgres")]
    #[error("handler `{0}` takes a PgTransaction: give the builder .store(Store::postgres(..)?)")]
    NoTransactions(String),
    /// A handler that blocks takes a transaction.
    #[cfg(feature = "postgres")]
    #[error(
        "handler `{0}` takes a PgTransaction, which only async handlers can: register it with .job(..), not \
         with .job_blocking(..)"
    )]
    BlockingTransaction(String),
    /// An address cannot be bound.
    #[error("{what} {addr}: {}", bind_text(source))]
    Bind {
        /// The name of it.
        what: &'static str,
        /// The address.
        addr: SocketAddr,
        /// What the system says.
        source: io::Error,
    },
    /// A thread for the node's actors cannot be made.
    #[error("a thread for the node's actors cannot be made: {0}")]
    Arbiter(io::Error),
    /// The store cannot be opened or used.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// Another live node has this id.
    #[error(
        "node id `{id}` is in use: the node at {holder} answers to it; choose another id, or stop \
         that node first"
    )]
    IdInUse {
        /// The id.
        id: NodeId,
        /// Where the other answers.
        holder: SocketAddr,
    },
    /// Every seed that answers is of another mesh.
    #[error("seed {seed}: {reason}")]
    SeedRefused {
        /// The first of them.
        seed: String,
        /// What it has otherwise.
        reason: String,
    },
    /// The passes of the node cannot be used.
    #[cfg(target_os = "linux")]
    #[error(transparent)]
    Passes(#[from] PassesError),
    /// A handler runs in worker processes, and the node has no passes to reach them.
    #[cfg(target_os = "linux")]
    #[error("handler `{0}` runs in worker processes: give the builder .passes(..) too")]
    NoPasses(String),
    /// The node stopped while it started.
    #[error("the node stopped while it started: {0}")]
    Stopped(StopReason),
}

/// Its text, for that is what `unwrap` and a `main` that returns it print.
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
            "this user may not bind it; ports under 1024 need privileges".into()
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
